/**
 * Simulator scenarios with leaders and network links that fail and recover.
 *
 * A scenario customizes the plan (the seed-generated description) of a run. `title` states what happens and what must
 * hold. `shape` overrides settings of the plan, `faults` generates its faults, and `expect` is an extra check at the
 * end. scenario.ts and plan/plan.ts describe all fields and faults.
 *
 * In a fault, `atMs` is when it happens, `forMs` how long it lasts, and `downMs` how long a crashed process stays down.
 * If a partition's `isDetected` is false, connections go silent instead of breaking. `random.electionTimeouts(1, 8)` is
 * a duration of 1 to 8 election timeouts, and `atRandomTimes(3, 8, fault)` injects a fault 3 to 8 times.
 */
import { liveness } from '../checkers/violation.js';
import { crash, isolate } from '../plan/fault-random.js';
import { partialBroadcast, pausedLeader } from '../plan/generate-faults.js';
import { times } from '../run/random.js';
import {
  spacedOut,
  atTimes,
  clientsWith,
  type EndedRun,
  defaultTiming,
  atRandomTimes,
  type Scenario,
} from './scenario.js';

/**
 * The maximum failover time: with kvd's default timing, the cluster has a new leader this soon after losing the old
 * one.
 */
const FAILOVER_MS = 2000;

/** Fails unless another replica became leader soon after each fault. All the faults target the leader. */
function expectFailover({ plan, leaderships }: EndedRun): void {
  for (const { atMs } of plan.faults) {
    const next = leaderships.find((leadership) => leadership.atMs > atMs);
    if (next !== undefined && next.atMs <= atMs + FAILOVER_MS) continue;
    const when = next === undefined ? 'never' : `${(next.atMs - atMs).toFixed(0)} ms later`;
    throw liveness('failover', `the leader failed at ${atMs.toFixed(0)} ms; next election won: ${when}`);
  }
}

export const NETWORKS: readonly Scenario[] = [
  {
    name: 'leader-cut-off',
    title:
      'the leader is partitioned: it serves no linearizable read, and the others elect a leader within 2 s',
    shape: defaultTiming,
    faults: spacedOut((random) => {
      const forMs = 3000;
      // A placeholder: spacedOut() chooses the time.
      const atMs = 0;
      const isDetected = random.chance(0.5);
      return isolate('leader', forMs, atMs, isDetected);
    }),
    expect: expectFailover,
  },
  {
    name: 'leader-paused',
    title: 'the leader is paused: the others elect a leader within 2 s',
    shape: defaultTiming,
    faults: spacedOut(() => ({ kind: 'pause', replica: 'leader', forMs: 3000 })),
    expect: expectFailover,
  },
  {
    name: 'leader-wakes-up-alone',
    title: 'the leader is paused and resumes partitioned: no read is stale',
    faults: atTimes([2000, 6000, 10_000, 14_000], pausedLeader),
  },
  {
    name: 'one-way-links',
    title: 'links work one way only: a proposer still makes progress',
    faults: atRandomTimes(3, 8, (random) => ({
      kind: 'partition',
      isolated: [random.anyReplica()],
      oneWay: true,
      isDetected: random.chance(0.3),
      forMs: random.electionTimeouts(1, 8),
    })),
  },
  {
    name: 'flapping-links',
    title: 'links go up and down: no livelock',
    faults: atRandomTimes(2, 5, (random) => ({
      kind: 'flap',
      replica: random.anyReplica(),
      periodMs: random.electionTimeouts(0.1, 2),
      forMs: random.electionTimeouts(4, 16),
    })),
  },
  {
    name: 'two-candidates',
    title: 'several replicas start elections at once: no livelock',
    // Eight rounds, about 2 s apart. In each, two or more replicas campaign within 5 ms.
    faults: (random, { replicas }) =>
      times(8, (i) => 1500 + i * 2000 + random.between(0, 500)).flatMap((atMs) =>
        random
          .sample(random.ids, random.integer(2, replicas))
          .map((replica) => ({ kind: 'campaign', replica, atMs: atMs + random.between(0, 5) })),
      ),
  },
  {
    name: 'bad-network',
    title: 'messages are lost, duplicated, reordered and late',
    replicasMin: 2,
    shape: () => ({
      networkConditions: { loss: 0.1, duplication: 0.2, reordering: 0.4, delayMs: 1, jitterMs: 20 },
    }),
    faults: atRandomTimes(0, 3, ({ plan }) => ({
      // For a while, the network conditions are even worse.
      kind: 'storm',
      conditions: { loss: 0.4, duplication: 0.3, reordering: 0.6, delayMs: 1, jitterMs: 60 },
      forMs: plan.electionTimeoutMs * 4,
    })),
  },
  {
    name: 'two-leaders',
    title: 'a partitioned leader accepts alone and its successor dies early: the higher ballot wins',
    shape: (plan) => ({
      // One command per slot and a deep pipeline, so that the isolated leader accepts values in many slots.
      alpha: 32,
      inFlightSlots: 8,
      batchCommands: 1,
      ...clientsWith(plan, { concurrency: 4, stickiness: 0.2 }),
    }),
    faults: atTimes([2000, 7000, 12_000, 17_000], (random, atMs) => {
      const failoverMs = random.electionTimeouts(1.1, 2.4);
      const partitionMs = failoverMs + random.electionTimeouts(0, 1);
      const isDetected = false;
      const downMs = random.electionTimeouts(3, 6);
      const writesReachingDisk = random.lossyWrites();
      const afterFewSends = { ioKind: 'send', count: random.integer(4, 24) } as const;
      return [
        isolate('leader', partitionMs, atMs, isDetected),
        // By this time, `leader` is the successor.
        crash('leader', downMs, writesReachingDisk, afterFewSends, atMs + failoverMs),
      ];
    }),
  },
  {
    name: 'read-after-election',
    title: 'a read right after an election waits until the leader has chosen a slot in its own ballot',
    shape: () => ({ inFlightSlots: 8, batchCommands: 1 }),
    faults: atTimes([2000, 6000, 10_000, 14_000], partialBroadcast),
  },
];
