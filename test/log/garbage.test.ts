/** What a stream of commands costs an application with a large heap (BUFFERS.md). It is counted, and not timed. */
import { fork } from 'node:child_process';
import { once } from 'node:events';
import { mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import path from 'node:path';
import { connectLog } from '@kvd/client';
import { test } from 'tap';
import { root } from '../support/cluster.js';
import { freeAddress } from './support/counters.js';

interface Counts {
  readonly fullCollections: number;
  /** The system calls with which the main thread has written to files and sockets. */
  readonly writes: number;
}

test('commands provoke no full collection, and few system calls', {
  skip: process.platform !== 'linux',
}, async (t) => {
  const data = mkdtempSync(path.join(tmpdir(), 'kvd-log-'));
  const peers = { 1: await freeAddress(), 2: await freeAddress(), 3: await freeAddress() };
  const replicas = [1, 2, 3].map((id) => {
    // A busy machine must not cause an election. V8's memory reducer collects by the clock.
    const options = { id, peers, data: path.join(data, `${id}`), electionTimeoutMs: 3_000, slowLeaderMs: 0 };
    const child = fork(path.join(root, 'test/log/support/large-heap.mjs'), [JSON.stringify(options)], {
      execArgv: ['--no-memory-reducer'],
    });
    const exited = once(child, 'exit');
    const answer = (): Promise<unknown[]> =>
      Promise.race([
        once(child, 'message'),
        exited.then(() => Promise.reject(new Error(`replica ${id} has exited`))),
      ]);
    const call = async (name: string, argument?: object): Promise<Counts> => {
      child.send([name, argument]);
      return (await answer())[0] as Counts;
    };
    return { child, exited, started: answer(), call };
  });
  t.teardown(async () => {
    for (const { child } of replicas) child.kill('SIGKILL');
    await Promise.all(replicas.map(({ exited }) => exited));
    rmSync(data, { recursive: true });
  });
  await Promise.all(replicas.map(({ started }) => started));
  const [leader] = replicas as [(typeof replicas)[number]];
  await leader.call('lead');
  async function count(load: object): Promise<Counts[]> {
    await Promise.all(replicas.map(({ call }) => call('begin')));
    await leader.call('submit', load);
    return Promise.all(replicas.map(({ call }) => call('end')));
  }

  // A burst of small commands makes the young generation grow, so that scavenges are rare afterward.
  await leader.call('submit', { commands: 50_000, inFlight: 1024, bytes: 100 });
  await leader.call('submit', { commands: 2_000, inFlight: 64, bytes: 16_384 });
  const large = await count({ commands: 12_800, inFlight: 64, bytes: 16_384 });
  // V8 would make one for every 64 MiB of buffers. The pool of a replica that falls behind may grow by that much once.
  const collections = large.map(({ fullCollections }) => fullCollections);
  t.ok(Math.max(...collections) <= 1, `full collections for 200 MiB: ${collections.join()}`);
  t.equal(Math.min(...collections), 0);

  await using client = await connectLog({ endpoints: peers[1], timeoutMs: 60_000 });
  await leader.call('begin');
  const command = new Uint8Array(16_384);
  await Promise.all(
    Array.from({ length: 64 }, async () => {
      for (let n = 0; n < 200; n += 1) await client.submit(command);
    }),
  );
  const { fullCollections: forClient } = await leader.call('end');
  t.ok(forClient <= 1, `full collections for 200 MiB from a client: ${forClient}`);
  await client.close();

  // The leader sends two accepts, and writes the ack file and the journal. A follower writes the ack file, and votes.
  const commands = 300;
  const writes = (await count({ commands, inFlight: 1, bytes: 100 })).map((each) => each.writes / commands);
  t.ok(
    writes.every((each, at) => each < (at === 0 ? 5.5 : 3.5)),
    `writes for each command: ${writes.join()}`,
  );
  t.comment(`full collections: ${collections.join()}; writes for each command: ${writes.join()}`);
});
