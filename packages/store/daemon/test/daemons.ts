/** Starts daemons in the test's own process. */
import type { Test } from 'tap';
import type { Daemon } from '../src/daemon/daemon-types.js';
import { createLog } from '../src/logging/log.js';
import type { KvdOptions } from '../src/options/kvd-options.js';
import { parseCommandLine } from '../src/options/options.js';

export const ports = { log: await createLog('silent', {}), version: '1.2.3' };

/** In a daemon that is started directly, `--ephemeral` only saves writing the reserve file of 80 MiB. */
export function optionsOf(id: number, peers: string, data: string): Promise<KvdOptions> {
  return optionsFrom('--id', `${id}`, '--peers', peers, '--data', data, '--ephemeral');
}

export async function optionsFrom(...argv: readonly string[]): Promise<KvdOptions> {
  const parsed = await parseCommandLine(argv, {}, '1.2.3');
  if (parsed.type !== 'run') throw new Error('nothing to run');
  return parsed.options;
}

export async function untilReady(t: Test, daemon: Daemon): Promise<void> {
  const deadline = performance.now() + 60_000;
  while (!daemon.status().ready) {
    if (performance.now() > deadline) t.bailout(`never ready: ${JSON.stringify(daemon.status())}`);
    await new Promise((resolve) => setTimeout(resolve, 20));
  }
}
