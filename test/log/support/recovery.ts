/** What the tests of backups and recovery share. */
import { spawn } from 'node:child_process';
import { once } from 'node:events';
import path from 'node:path';
import { buffer } from 'node:stream/consumers';
import type { ApplyContext, Log } from '@kvd/log-library';
import { root } from '../../support/cluster.js';
import { Counter, PATIENT } from './counters.js';

/** A counter with storage of its own, which holds `total` and `index` at the start. */
export class StoredCounter extends Counter {
  constructor(
    total = 0,
    private index = 0,
  ) {
    super();
    this.total = total;
  }

  durableIndex(): number {
    return this.index;
  }

  override apply(amount: number, context?: ApplyContext): number {
    this.index = context?.index ?? 0;
    return super.apply(amount);
  }
}

export async function backupOf(log: Log<number, number>, options: { stale?: boolean } = {}): Promise<Buffer> {
  return buffer(await log.backup({ ...PATIENT, ...options }));
}

/** Runs a program of this folder. Returns false if it ended by itself. @throws Error if it failed */
export async function runUntilKilled(program: string, ...args: (string | number)[]): Promise<boolean> {
  const file = path.join(root, 'test/log/support', program);
  const child = spawn(process.execPath, [file, ...args.map(String)], {
    stdio: ['ignore', 'ignore', 'inherit'],
  });
  const [code, signal] = await once(child, 'close');
  if (signal === null && code !== 0) throw new Error(`${program} has failed with ${code}`);
  return signal === 'SIGKILL';
}
