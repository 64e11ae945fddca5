/**
 * Simulator scenarios with process crashes and lagging replicas.
 *
 * A scenario customizes the plan (the seed-generated description) of a run. `title` states what happens and what must
 * hold. `shape` overrides settings of the plan, `faults` generates its faults, and `expect` is an extra check at the
 * end. scenario.ts and plan/plan.ts describe all fields and faults.
 *
 * The fault generators:
 * - `crashes(writes, during)`: 4 to 10 crashes. `writes` says how many of a dying process's unfinished writes reach the
 *   disk: none (`lost`), `some` or `all`. `during` makes it die in the middle of a `write` or a `send`.
 * - `atRandomTimes(min, max, fault)`: between `min` and `max` faults.
 * - `every(periodMs, count, fault)`: `count` faults at regular intervals.
 */
import { CLUSTER_VERSION, CLUSTER_VERSION_MIN } from '@kvd/store-protocol';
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

/** For `crashes()`: the crash does not wait for a write or a send. */
const AT_ANY_MOMENT = null;
/** A downtime so short that the process is back before its peers time out. */
const INSTANT_RESTART_MS = 1;
/** How long the follower of `far-behind` is partitioned. */
const FAR_BEHIND_PARTITION_MS = 3500;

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
    // The ack file records the last log write that was acknowledged.
    replicasMin: 1,
    faults: crashes('some', AT_ANY_MOMENT),
  },
  {
    name: 'crash-under-load',
    title: 'processes die between apply and flush, under load',
    replicasMin: 1,
    shape: () => ({ syncMs: 8, networkConditions: GOOD_NETWORK, alpha: 2, snapshotSlots: 4 }),
    faults: combine(
      crashes('some', 'write'),
      atRandomTimes(1, 4, () => ({ kind: 'crash-all', downMs: INSTANT_RESTART_MS, writes: 'some' })),
    ),
  },
  {
    name: 'quick-restarts',
    title: 'replicas restart faster than their peers notice',
    replicasMin: 2,
    shape: ({ networkConditions }) => ({
      networkConditions: { ...networkConditions, delayMs: 5, jitterMs: 20 },
    }),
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
      downMs: random.pick([INSTANT_RESTART_MS, random.plan.electionTimeoutMs]),
      atMs: atMs + random.between(0, 500),
    })),
  },
  {
    name: 'rolling-upgrade',
    title: 'founding members on the previous release are upgraded one after the other, while leaders die',
    replicasMin: 2,
    // `upgradedMs` is the time from which each replica runs the new release. The first generator restarts it then.
    shape: ({ replicas }) => ({ upgradedMs: times(replicas, (i) => 2000 + (i * 16_000) / replicas) }),
    dataOperationScale: 2,
    faults: combine(
      (random, { upgradedMs = [], electionTimeoutMs }) =>
        upgradedMs.map((atMs, i) => ({
          kind: 'stop',
          replica: i + 1,
          downMs: random.pick([INSTANT_RESTART_MS, electionTimeoutMs]),
          atMs,
        })),
      crashes('some', AT_ANY_MOMENT),
    ),
    expect: ({ initialHosts }) => {
      // The status field `level` is the cluster version.
      const versions = initialHosts.map(({ replica }) => replica?.status().level);
      if (versions.some((level) => level !== CLUSTER_VERSION))
        throw liveness('level', `the cluster version was not raised: ${versions.join(', ')}`);
    },
  },
  {
    name: 'old-cluster',
    title:
      'a cluster starts below the minimum version, in every second run with a held upgrade, while leaders die',
    shape: ({ seed }) => ({
      initialClusterVersion: seed % CLUSTER_VERSION_MIN,
      holdsUpgrade: seed % 2 === 1,
    }),
    faults: combine(
      // The first crashes come while the version is being raised.
      (random, { replicas, electionTimeoutMs }) =>
        times(replicas, (i) => ({
          kind: 'stop',
          replica: i + 1,
          downMs: random.pick([INSTANT_RESTART_MS, electionTimeoutMs]),
          atMs: random.between(0, 4 * electionTimeoutMs),
        })),
      crashes('some', AT_ANY_MOMENT),
    ),
    expect: ({ initialHosts, plan }) => {
      const expected = plan.holdsUpgrade === true ? CLUSTER_VERSION_MIN : CLUSTER_VERSION;
      const versions = initialHosts.map(({ replica }) => replica?.status().level);
      if (versions.some((level) => level !== expected))
        throw liveness('level', `the cluster version is not ${expected}: ${versions.join(', ')}`);
    },
  },
  {
    name: 'far-behind',
    title: 'a follower is too far behind for the log and needs a snapshot, with crashes at every step',
    shape: shortLogs,
    faults: atTimes([2000, 7000, 12_000], (random, atMs) => {
      const follower = random.initialMember();
      const crashed = random.chance(0.7) ? follower : 'leader';
      // The crash comes within 8 writes or sends, just after the partition heals. That is during the snapshot transfer.
      const survivingWrites = random.writes();
      const trigger = random.crashTrigger(8, ['write', 'send']);
      const crashAtMs = atMs + FAR_BEHIND_PARTITION_MS + random.between(0, 400);
      return [
        isolate(follower, FAR_BEHIND_PARTITION_MS, atMs),
        crash(crashed, INSTANT_RESTART_MS, survivingWrites, trigger, crashAtMs),
      ];
    }),
  },
];
