/** What a stream of commands costs an application with a large heap (BUFFERS.md). It is counted, and not timed. */
import { connectLog } from '@kvd/client';
import { test } from 'tap';
import { forkReplicas } from './support/forked-replicas.js';

interface Counts {
  readonly fullCollections: number;
  /** The system calls with which the main thread has written to files and sockets. */
  readonly writes: number;
}

test('commands provoke no full collection, and few system calls', {
  skip: process.platform !== 'linux',
}, async (t) => {
  // A busy machine must not cause an election. V8's memory reducer collects by the clock.
  const options = { electionTimeoutMs: 3_000, slowLeaderMs: 0 };
  const replicas = await forkReplicas<Counts>(t, 'large-heap.mjs', options, ['--no-memory-reducer']);
  const [leader] = replicas;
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

  await using client = await connectLog({ endpoints: leader.address, timeoutMs: 60_000 });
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
