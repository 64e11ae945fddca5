/** Clusters of `kvd/log` in this process, on real ports and directories, with a machine that records its calls. */
import { mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import path from 'node:path';
import { json } from 'node:stream/consumers';
import { setTimeout as sleep } from 'node:timers/promises';
import type { ApplyContext, Machine } from '@kvd/machine';
import { openLog, type OpenLogOptions, Rejection } from '@kvd/log-library';
import { freePorts } from '@kvd/processes';
import type { Test } from 'tap';

export const PATIENT = { timeoutMs: 60_000 };

/** Adds positive numbers, and rejects others. */
export class Counter implements Machine<number, number> {
  state = { total: 0, index: 0 };
  applied: ApplyContext[] = [];
  restores = 0;

  apply(amount: number, context: ApplyContext): number {
    this.applied.push(context);
    if (amount <= 0) throw new Rejection(`${amount} is not positive`);
    this.state = { total: this.state.total + amount, index: context.index };
    return this.state.total;
  }

  snapshot(): Iterable<Uint8Array> {
    return [Buffer.from(JSON.stringify(this.state))];
  }

  async restore(chunks: AsyncIterable<Uint8Array>): Promise<void> {
    this.restores += 1;
    this.state = (await json(chunks)) as Counter['state'];
  }
}

export async function until(isDone: () => boolean | Promise<boolean>): Promise<void> {
  while (!(await isDone())) await sleep(10);
}

/** `open()` opens a replica, for the first time or again. A cluster of one has no port. */
export async function logCluster(
  t: Test,
  size: number,
  settings: Omit<OpenLogOptions, 'data' | 'machine'> = {},
) {
  const root = mkdtempSync(path.join(tmpdir(), 'kvd-log-'));
  const ports = await freePorts(size);
  const peers = Object.fromEntries(ports.map((port, at) => [at + 1, `127.0.0.1:${port}`]));
  const opened: { close(): Promise<void> }[] = [];
  const closeAll = () => Promise.all(opened.splice(0).map((log) => log.close()));
  const dataOf = (id: number) => path.join(root, String(id));
  const optionsOf = (id: number) => ({ id, ...(size > 1 && { peers }), data: dataOf(id), ...settings });
  t.teardown(async () => {
    await closeAll();
    rmSync(root, { recursive: true });
  });
  async function open<Command, Result>(machine: Machine<Command, Result>, id = 1) {
    const log = await openLog({ ...optionsOf(id), machine });
    opened.push(log);
    return log;
  }
  const openThree = <Command, Result>(machineOf: (id: number) => Machine<Command, Result>) =>
    Promise.all([open(machineOf(1), 1), open(machineOf(2), 2), open(machineOf(3), 3)]);
  return { open, openThree, closeAll, dataOf, optionsOf };
}
