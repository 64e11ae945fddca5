/** Binds a replica's port, retrying transient errors and reporting why binding failed. */
import { sleep } from '@kvd/socket';
import { badUsage, StartError } from '../start-error.js';
import { formatAddress, type HostPort } from '../addresses.js';
import type { HostTrace } from '../warn.js';
import type { ProtectedMode } from './protected-mode.js';

const RETRY_DELAY_MS = 500;
/** The errors that may pass by themselves. */
const TRANSIENT_CODES = ['EAI_AGAIN', 'ENOTFOUND', 'EADDRNOTAVAIL'];

export interface BindOptions {
  /** Ends the wait. */
  readonly signal?: AbortSignal | undefined;
  /** Called once, when the wait begins. By default, the trace prints the reason. */
  readonly onWait?: (reason: string) => void;
}

/**
 * A machine's address may come up after its replica does, and so may the name of a pod. This waits for them.
 * @throws StartError if the address cannot be bound, or protected mode forbids it
 */
export async function bindPort<Bound>(
  server: { listen(address: HostPort): Promise<Bound> },
  listenAddress: HostPort,
  protectedMode: ProtectedMode,
  trace: HostTrace,
  { signal, onWait = (reason) => trace.printWarning?.(reason) }: BindOptions = {},
): Promise<Bound> {
  const { host } = listenAddress;
  const address = formatAddress(listenAddress);
  for (let attempt = 0; ; attempt += 1) {
    signal?.throwIfAborted();
    try {
      const addressToBind = await protectedMode.addressToBind(listenAddress);
      signal?.throwIfAborted();
      return await server.listen(addressToBind);
    } catch (cause) {
      if (cause instanceof StartError || signal?.aborted) throw cause;
      const code = cause instanceof Error && 'code' in cause ? String(cause.code) : '';
      if (code === 'EADDRINUSE')
        throw new StartError('portTaken', `${address} is already in use by another process`);
      if (!TRANSIENT_CODES.includes(code)) throw badUsage(`cannot listen on ${address}: ${code}`, { cause });
      const isResolved = code === 'EADDRNOTAVAIL';
      trace.event('warn', isResolved ? 'own-address-missing' : 'own-name-unknown', {
        host,
        reason: String(cause),
      });
      const problem = isResolved ? 'is not an address of this machine' : 'does not resolve';
      if (attempt === 0) onWait(`waiting to listen on ${address}: ${host} ${problem} yet (${code})`);
      await sleep(RETRY_DELAY_MS);
    }
  }
}
