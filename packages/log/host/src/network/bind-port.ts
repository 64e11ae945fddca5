/** Binds a replica's port, retrying transient errors and reporting why binding failed. */
import { setTimeout as sleep } from 'node:timers/promises';
import type { Trace } from '@kvd/log-core';
import { performance } from '@kvd/socket';
import { badUsage, StartError } from '../start-error.js';
import { formatAddress, type HostPort } from '../options/addresses.js';

const RETRY_DELAY_MS = 500;
/** How long to keep retrying after each of these transient errors. */
const RETRY_MS_BY_CODE: ReadonlyMap<string, number> = new Map([
  ['EAI_AGAIN', 30_000],
  // The address may be assigned to the machine at any time.
  ['EADDRNOTAVAIL', Number.POSITIVE_INFINITY],
]);

/**
 * At boot, DNS and the machine's addresses may come up after this replica does, so this waits for them.
 * @throws StartError if the address cannot be bound
 */
export async function bindPort(
  server: { listen(address: HostPort): Promise<HostPort> },
  listenAddress: HostPort,
  trace: Trace,
): Promise<HostPort> {
  const startMs = performance.now();
  for (;;) {
    try {
      return await server.listen(listenAddress);
    } catch (error) {
      const code = error instanceof Error && 'code' in error ? String(error.code) : '';
      if (performance.now() - startMs >= (RETRY_MS_BY_CODE.get(code) ?? 0))
        throw bindError(error, code, listenAddress);
      trace.event('warn', code === 'EAI_AGAIN' ? 'own-name-unknown' : 'own-address-missing', {
        host: listenAddress.host,
        reason: String(error),
      });
      await sleep(RETRY_DELAY_MS);
    }
  }
}

export function bindError(cause: unknown, code: string, listenAddress: HostPort): StartError {
  const address = formatAddress(listenAddress);
  if (code === 'EADDRINUSE')
    return new StartError('portTaken', `${address} is already in use by another process`);
  return badUsage(`cannot listen on ${address}: ${code}`, { cause });
}
