/** Three replicas in processes of their own, whose program answers each message `[name, argument]` with the result of that call. */
import { fork } from 'node:child_process';
import { once } from 'node:events';
import { mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import path from 'node:path';
import type { Test } from 'tap';
import { root } from '../../support/cluster.js';
import { freeAddress } from './counters.js';

export interface ForkedReplica<Result> {
  readonly address: string;
  readonly call: (name: string, argument?: object) => Promise<Result>;
}

/** `program` is a file in this folder. It gets the options of openLog() as JSON, and sends a first message once the log is open. */
export async function forkReplicas<Result>(
  t: Test,
  program: string,
  options: object,
  execArgv: string[] = [],
): Promise<[ForkedReplica<Result>, ...ForkedReplica<Result>[]]> {
  const data = mkdtempSync(path.join(tmpdir(), 'kvd-log-'));
  const addresses = [await freeAddress(), await freeAddress(), await freeAddress()];
  const peers = Object.fromEntries(addresses.map((address, at) => [at + 1, address]));
  const replicas = addresses.map((address, at) => {
    const own = JSON.stringify({ ...options, id: at + 1, peers, data: path.join(data, `${at + 1}`) });
    // V8 counts the calls only of functions that it has compiled in this process.
    const env = { ...process.env, NODE_DISABLE_COMPILE_CACHE: '1' };
    const child = fork(path.join(root, 'test/log/support', program), [own], { execArgv, env });
    const exited = once(child, 'exit');
    const answer = (): Promise<unknown[]> =>
      Promise.race([
        once(child, 'message'),
        exited.then(() => Promise.reject(new Error(`replica ${at + 1} has exited`))),
      ]);
    const call = async (name: string, argument?: object): Promise<Result> => {
      child.send([name, argument]);
      return (await answer())[0] as Result;
    };
    return { address, child, exited, started: answer(), call };
  });
  t.teardown(async () => {
    for (const { child } of replicas) child.kill('SIGKILL');
    await Promise.all(replicas.map(({ exited }) => exited));
    rmSync(data, { recursive: true });
  });
  await Promise.all(replicas.map(({ started }) => started));
  return replicas as [(typeof replicas)[number]];
}
