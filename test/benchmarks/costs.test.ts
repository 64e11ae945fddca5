/**
 * Performance regression test: the cost of a put in messages, frames, bytes, syncs and records written, on three
 * replicas with the daemon's settings. Costs are counted, not timed, so they do not depend on the machine. If a change
 * lowers a cost, lower the figure here; if it raises one, explain why.
 */
import { test } from 'tap';
import { defaultOptions } from '../replication/support/default-options.js';
import { CountedCluster, type Counts } from '../replication/support/counted-cluster.js';

const COMMANDS = 4_000;
/** Totals over all three replicas, for 1,000 puts of 100 B. */
const PER_1000: Record<number, Counts> = {
  1: {
    messages: 4_320,
    frames: 4_080,
    frameBytes: 459_450,
    logSyncs: 3_000,
    logRecords: 9_000,
    // One sector of the WAL for each write, the zeros that it overwrites, and later its pointer in the database.
    logBytes: 3_335_736,
    stateSyncs: 12,
    stateRecords: 6_084,
    stateBytes: 1_207_875,
  },
  64: {
    messages: 69,
    frames: 65,
    frameBytes: 264_846,
    logSyncs: 47,
    logRecords: 142,
    logBytes: 826_584,
    stateSyncs: 1,
    stateRecords: 3_027,
    stateBytes: 669_400,
  },
  1024: {
    messages: 4,
    frames: 4,
    frameBytes: 262_166,
    logSyncs: 3,
    logRecords: 10,
    logBytes: 474_408,
    stateSyncs: 1,
    stateRecords: 3_029,
    stateBytes: 667_647,
  },
};
/** Figures may grow by this factor without failing the test. */
const SLACK = 1.02;

for (const [inFlight, allowed] of Object.entries(PER_1000)) {
  test(`1,000 puts at ${inFlight} in flight cost no more messages, bytes, syncs and records than the baseline`, async (t) => {
    const cluster = await CountedCluster.start(await defaultOptions());
    const load = { keys: 2_000, valueBytes: 100, inFlight: Number(inFlight) };
    cluster.put({ ...load, commands: COMMANDS });
    const counts = cluster.put({ ...load, commands: COMMANDS });
    for (const [name, count] of Object.entries(counts)) {
      const cost = Math.round((1000 * count) / COMMANDS);
      const most = Math.ceil(allowed[name as keyof Counts] * SLACK);
      t.ok(cost <= most, `${name}: ${cost}, at most ${most}`);
    }
  });
}

/**
 * The same, with a watch open at each follower. Each slot costs one more message for each follower, which learns at once that
 * the slot is chosen, and so applies it at the same time as the leader.
 */
const WATCHED_PER_1000: Record<number, Pick<Counts, 'messages' | 'frames'>> = {
  1: { messages: 6_320, frames: 6_080 },
  64: { messages: 99, frames: 97 },
  1024: { messages: 6, frames: 6 },
};

for (const [inFlight, allowed] of Object.entries(WATCHED_PER_1000)) {
  test(`1,000 puts at ${inFlight} in flight with a watch at each follower cost no more than the baseline`, async (t) => {
    const cluster = await CountedCluster.start(await defaultOptions());
    const load = { keys: 2_000, valueBytes: 100, inFlight: Number(inFlight) };
    cluster.put({ ...load, commands: COMMANDS });
    const watches = cluster.watchAtFollowers();
    const counts = cluster.put({ ...load, commands: COMMANDS });
    for (const [name, most] of Object.entries(allowed)) {
      const cost = Math.round((1000 * counts[name as keyof Counts]) / COMMANDS);
      t.ok(cost <= Math.ceil(most * SLACK), `${name}: ${cost}, at most ${most}`);
    }
    cluster.rest(500);
    t.ok(watches.every(({ events }) => events === COMMANDS));
  });
}

/**
 * Totals over all three replicas, for 1,000 puts of 10 KB, 64 in flight: each value is written once to the log and once
 * to the state.
 */
const LARGE_PER_1000 = { logBytes: 32_077_994, stateBytes: 26_356_280 };

test('a large value is written once to the log and once to the state', async (t) => {
  const cluster = await CountedCluster.start(await defaultOptions());
  const load = { keys: 500, valueBytes: 10_240, inFlight: 64, commands: 2_000 };
  cluster.put(load);
  const counts = cluster.put(load);
  for (const [name, allowed] of Object.entries(LARGE_PER_1000)) {
    const found = Math.round((1000 * counts[name as keyof Counts]) / load.commands);
    t.ok(found <= allowed * SLACK, `${name}: ${found} for 1,000 puts, ${allowed} are allowed`);
    t.ok(found >= allowed / 2, `${name}: ${found}, so the values are counted`);
  }
});

test('an idle cluster becomes quiescent, and wakes up for a put', async (t) => {
  const options = await defaultOptions();
  const cluster = await CountedCluster.start(options);
  cluster.put({ commands: 10, keys: 10, valueBytes: 100, inFlight: 1 });
  t.strictSame(cluster.quiet, [false, false, false]);
  // Each step is one millisecond.
  cluster.rest(2_000);
  t.strictSame(cluster.quiet, [true, true, true]);
  t.equal(cluster.rest(5_000).logSyncs, 3, 'each replica records once that the slots are history');
  const { messages, frames, logSyncs, stateSyncs } = cluster.rest(10_000);
  t.strictSame({ logSyncs, stateSyncs }, { logSyncs: 0, stateSyncs: 0 }, 'nothing is written');
  t.ok(frames <= 400, `${frames} frames in ten seconds: a heartbeat each 100 ms to and from each follower`);
  t.ok(messages <= 800, `${messages} messages in them`);
  cluster.put({ commands: 1, keys: 10, valueBytes: 100, inFlight: 1 });
  t.strictSame(cluster.quiet, [false, false, false]);
});
