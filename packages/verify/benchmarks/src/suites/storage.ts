/**
 * Measures what a put costs one replica without the network, on a real data directory. It drives the storage layer as a
 * replica would, in three timed stages for each slot (a log position, which holds a batch of puts):
 *
 * - log write: appends the batch to the log;
 * - apply: applies the batch to the key-value state, where changed (dirty) keys stay in memory;
 * - flush: writes the dirty keys to LevelDB, once there are enough of them.
 *
 * The puts have random keys and incompressible values.
 */
import { openDirectory } from '@kvd/data-directory';
import type { Value } from '@kvd/paxos';
import { encodeCommand } from '@kvd/store-protocol';
import { encodeBatch } from '@kvd/log-core';
import { randomBytes } from 'node:crypto';
import { defineBenchmark, integerOption } from '../benchmark.js';
import { ownCpuUs } from '../harness/measure.js';
import { markdownTable } from '../harness/table.js';

const BALLOT = { counter: 1, replicaId: 1, incarnation: 'ab'.repeat(16) };
/** The log is truncated to this many recent slots. */
const RETAINED_SLOTS = 1_000;
const VALUE_POOL_BYTES = 1 << 20;

/** Accumulates the CPU time of all threads, and the elapsed time. */
class Stopwatch {
  cpuUs = 0;
  elapsedUs = 0;

  async measure(action: () => unknown): Promise<void> {
    const beforeUs = ownCpuUs();
    const startMs = performance.now();
    await action();
    this.cpuUs += ownCpuUs() - beforeUs;
    this.elapsedUs += (performance.now() - startMs) * 1000;
  }
}

export const benchmark = defineBenchmark({
  options: {
    puts: integerOption('number of puts', 300_000),
    keys: integerOption('number of keys, which are written before the measurement', 100_000),
    value: integerOption('value size in bytes', 100),
    batch: integerOption('puts per slot', 64),
    flushKeys: integerOption('number of dirty keys that triggers a flush', 1_000),
  },

  async run({ puts, keys, value: valueBytes, batch, flushKeys }, sandbox) {
    const directory = await openDirectory(sandbox.makeDirectory('data'), {
      replicaId: 1,
      // The initial members of the cluster: only this replica. The address is never used.
      initialCluster: '1=127.0.0.1:1',
    });
    try {
      const { log, state } = directory;
      // Narrows the type: a witness (a replica that votes but stores no keys) has a state without this method.
      if (!('openDurable' in state)) throw new Error('the data directory belongs to a witness');
      const pool = randomBytes(VALUE_POOL_BYTES + valueBytes);
      const newStages = () => ({
        'log write': new Stopwatch(),
        apply: new Stopwatch(),
        flush: new Stopwatch(),
      });
      let stages = newStages();
      let slot = 0;
      let sequence = 0;

      const commit = async (commands: readonly Uint8Array[]) => {
        slot += 1;
        // The two timestamps (the cluster's logical clock and the wall clock) are made up.
        const bytes = encodeBatch({ ballot: BALLOT, clusterMs: slot, wallMs: 1e12 + slot, commands });
        const value: Value = { type: 'batch', bytes };
        const write = {
          ...(slot === 1 && { promised: BALLOT }),
          entries: [{ slot, ballot: BALLOT, value, chosen: false }],
          chosenThrough: slot - 1,
          truncatedThrough: Math.max(0, slot - RETAINED_SLOTS),
        };
        await stages['log write'].measure(() => fromCallback((done) => log.write(write, done)));
        let results: ReturnType<typeof state.apply> = [];
        await stages.apply.measure(() => {
          results = state.apply(slot, value);
        });
        if (state.dirtyRecords >= flushKeys) {
          await stages.flush.measure(() => {
            // `captureSnapshot()` sets the current dirty keys apart, and `persistSnapshot()` writes them.
            state.captureSnapshot();
            return fromCallback((done) => state.persistSnapshot(done));
          });
        }
        return results;
      };

      // Like a real client, open a session. Each put's `origin` numbers it within that session, so that retries can be
      // detected. The state may discard its stored results for sequence numbers below `lowestUnanswered`.
      const [opened] = await commit([encodeCommand({ type: 'open-session' })]);
      if (opened?.type !== 'session') throw new Error('cannot open a session');
      const putBatch = (nextKey: () => number) =>
        commit(
          Array.from({ length: batch }, () => {
            sequence += 1;
            // Each value is a different slice of the random pool.
            const offset = (sequence * 131) % VALUE_POOL_BYTES;
            return encodeCommand({
              type: 'put',
              origin: { session: opened.session, sequence, lowestUnanswered: Math.max(1, sequence - batch) },
              key: Buffer.from(`key${nextKey()}`),
              value: pool.subarray(offset, offset + valueBytes),
            });
          }),
        );

      // Write every key once, then reset the stopwatches, so that only overwrites are measured.
      let loaded = 0;
      while (loaded < keys) await putBatch(() => loaded++);
      stages = newStages();
      const total = new Stopwatch();
      await total.measure(async () => {
        for (let done = 0; done < puts; done += batch) await putBatch(() => Math.floor(Math.random() * keys));
        // Include the work that LevelDB still has to do for the last puts, by waiting for a snapshot of the durable
        // state. The snapshot itself is not needed.
        await fromCallback((done) =>
          state.openDurable('all', (error, snapshot) => {
            snapshot?.close();
            done(error);
          }),
        );
      });

      console.log(
        `${puts} puts of ${valueBytes} B on ${keys} keys, ${batch} per slot, flushes of ${flushKeys} keys\n`,
      );
      const rows = Object.entries({ ...stages, 'total, with encoding': total }).map(([name, stopwatch]) => [
        name,
        (stopwatch.cpuUs / puts).toFixed(2),
        (stopwatch.elapsedUs / puts).toFixed(2),
      ]);
      console.log(markdownTable(['stage', 'CPU µs per put', 'elapsed µs per put'], rows));
    } finally {
      await directory.close();
    }
  },
});

function fromCallback(start: (done: (error?: Error | null) => void) => void): Promise<void> {
  return new Promise((resolve, reject) => start((error) => (error ? reject(error) : resolve())));
}
