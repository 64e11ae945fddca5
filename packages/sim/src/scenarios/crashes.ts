/**
 * Simulator scenarios with process crashes and lagging replicas.
 *
 * A scenario customizes the plan (the seed-generated description) of a run. `title` states what happens and what must
 * hold. `shape` overrides settings of the plan, `faults` generates its faults, and `expect` is an extra check at the
 * end. scenario.ts and plan/plan.ts describe all fields and faults.
 *
 * In `crashes(writes, during)`, `writes` says how many of a dying process's unfinished writes reach the disk: none
 * (`lost`), `some` or `all`. `during` makes it die in the middle of a `write` or a `send`; null means at any moment.
 */
import { CLUSTER_VERSION } from '@kvd/protocol';
import { liveness } from '../checkers/violation.js';
import { crash, isolate } from '../plan/fault-random.js';
import { rapidRestarts } from '../plan/generate-faults.js';
import { times } from '../run/random.js';
import {
  atTimes,
  clientsWith,
  crashes,
  every,
  GOOD_NETWORK,
  atRandomTimes,
  type Scenario,
  shortLogs,
  combine,
} from './scenario.js';

export const CRASHES: readonly Scenario[] = [
  {
    name: 'kill-before-sync',
    title: 'processes die between receiving a prepare or accept and syncing it',
    replicasMin: 1,
    faults: crashes('lost', 'write'),
  },
  {
    name: 'kill-after-sync',
    title: 'processes die after the sync and before the response',
    replicasMin: 1,
    faults: crashes('all', 'write'),
  },
  {
    name: 'power-cut',
    title: 'all processes die at once and lose every unsynced byte',
    replicasMin: 1,
    faults: atRandomTimes(2, 6, (random) => ({
      kind: 'crash-all',
      downMs: random.electionTimeouts(0.1, 2),
      writes: 'lost',
    })),
  },
  {
    name: 'torn-tail',
    title: 'processes die during a write, which may or may not be on disk; the ack file may be stale',
    replicasMin: 1,
    faults: crashes('some', null),
  },
  {
    name: 'crash-under-load',
    title: 'processes die between apply and flush, under load',
    replicasMin: 1,
    shape: () => ({ syncMs: 8, networkConditions: GOOD_NETWORK, alpha: 2, snapshotSlots: 4 }),
    faults: combine(
      crashes('some', 'write'),
      atRandomTimes(1, 4, () => ({ kind: 'crash-all', downMs: 1, writes: 'some' })),
    ),
  },
  {
    name: 'quick-restarts',
    title: 'replicas restart faster than their peers notice',
    replicasMin: 2,
    shape: ({ networkConditions }) => ({
      networkConditions: { ...networkConditions, delayMs: 5, jitterMs: 20 },
    }),
    // 8 rounds, 2,200 ms apart.
    faults: every(2200, 8, (random, atMs) => rapidRestarts(random, atMs + random.between(0, 1000))),
  },
  {
    name: 'rolling-restart',
    title: 'replicas are restarted one after the other; clients have no sessions',
    replicasMin: 2,
    shape: (plan) => ({ syncMs: 8, ...clientsWith(plan, { session: false, concurrency: 4 }) }),
    faults: every(1100, 16, (random, atMs, i) => ({
      kind: 'stop',
      replica: (i % random.plan.replicas) + 1,
      downMs: random.pick([1, random.plan.electionTimeoutMs]),
      atMs: atMs + random.between(0, 500),
    })),
  },
  {
    name: 'rolling-upgrade',
    title: 'founding members on an older release are upgraded one after the other, while leaders die',
    replicasMin: 2,
    // `upgradedMs` is the time from which each replica runs the new release. The first generator restarts it then.
    shape: ({ replicas }) => ({ upgradedMs: times(replicas, (i) => 2000 + (i * 16_000) / replicas) }),
    dataOperationScale: 2,
    faults: combine(
      (random, { upgradedMs = [], electionTimeoutMs }) =>
        upgradedMs.map((atMs, i) => ({
          kind: 'stop',
          replica: i + 1,
          downMs: random.pick([1, electionTimeoutMs]),
          atMs,
        })),
      crashes('some', null),
    ),
    expect: ({ initialHosts }) => {
      // The status field `level` is the cluster version.
      const versions = initialHosts.map(({ replica }) => replica?.status().level);
      if (versions.some((level) => level !== CLUSTER_VERSION))
        throw liveness('level', `the cluster version was not raised: ${versions.join(', ')}`);
    },
  },
  {
    name: 'far-behind',
    title: 'a follower is too far behind for the log and needs a snapshot, with crashes at every step',
    shape: shortLogs,
    faults: atTimes([2000, 7000, 12_000], (random, atMs) => {
      const replica = random.initialMember();
      const target = random.chance(0.7) ? replica : 'leader';
      return [
        // Cut the follower off for 3.5 s. Just after it returns, crash it or the leader for 1 ms, within the next 8
        // writes or sends, which is during the snapshot transfer.
        isolate(replica, 3500, atMs),
        crash(
          target,
          1,
          random.writes(),
          random.crashTrigger(8, ['write', 'send']),
          atMs + 3500 + random.between(0, 400),
        ),
      ];
    }),
  },
];
