/** Scenarios with leaders and network links that fail and recover. */
import { liveness } from '../checkers/violation.js';
import { crash, cutOff } from '../plan/fault-random.js';
import { partialBroadcast, pausedLeader } from '../plan/generate-faults.js';
import { times } from '../run/random.js';
import { apart, at, clientsWith, type EndedRun, kvdTiming, often, type Scenario } from './scenario.js';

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
    shape: kvdTiming,
    faults: apart((dice) => cutOff('leader', 3000, 0, dice.chance(0.5))),
    expect: expectFailover,
  },
  {
    name: 'leader-paused',
    title: 'the leader is paused: the others elect a leader within 2 s',
    shape: kvdTiming,
    faults: apart(() => ({ kind: 'pause', replica: 'leader', forMs: 3000 })),
    expect: expectFailover,
  },
  {
    name: 'leader-wakes-up-alone',
    title: 'the leader is paused and resumes partitioned: no read is stale',
    faults: at([2000, 6000, 10_000, 14_000], pausedLeader),
  },
  {
    name: 'one-way-links',
    title: 'links work one way only: a proposer still makes progress',
    faults: often(3, 8, (dice) => ({
      kind: 'partition',
      side: [dice.anybody()],
      oneWay: true,
      noticed: dice.chance(0.3),
      forMs: dice.elections(1, 8),
    })),
  },
  {
    name: 'flapping-links',
    title: 'links go up and down: no livelock',
    faults: often(2, 5, (dice) => ({
      kind: 'flap',
      replica: dice.anybody(),
      periodMs: dice.elections(0.1, 2),
      forMs: dice.elections(4, 16),
    })),
  },
  {
    name: 'two-candidates',
    title: 'several replicas start elections at once: no livelock',
    faults: (dice, { replicas }) =>
      times(8, (i) => 1500 + i * 2000 + dice.between(0, 500)).flatMap((atMs) =>
        dice
          .sample(dice.ids, dice.integer(2, replicas))
          .map((replica) => ({ kind: 'campaign', replica, atMs: atMs + dice.between(0, 5) })),
      ),
  },
  {
    name: 'bad-network',
    title: 'messages are lost, duplicated, reordered and late',
    replicasMin: 2,
    shape: () => ({ weather: { loss: 0.1, duplication: 0.2, reordering: 0.4, delayMs: 1, jitterMs: 20 } }),
    faults: often(0, 3, ({ plan }) => ({
      kind: 'storm',
      weather: { loss: 0.4, duplication: 0.3, reordering: 0.6, delayMs: 1, jitterMs: 60 },
      forMs: plan.electionTimeoutMs * 4,
    })),
  },
  {
    name: 'two-leaders',
    title: 'a partitioned leader accepts alone and its successor dies early: the higher ballot wins',
    shape: (plan) => ({
      alpha: 32,
      inFlightSlots: 8,
      batchCommands: 1,
      ...clientsWith(plan, { concurrency: 4, loyalty: 0.2 }),
    }),
    faults: at([2000, 7000, 12_000, 17_000], (dice, atMs) => {
      const successorMs = dice.elections(1.1, 2.4);
      return [
        cutOff('leader', successorMs + dice.elections(0, 1), atMs, false),
        crash(
          'leader',
          dice.elections(3, 6),
          dice.loss(),
          { what: 'send', count: dice.integer(4, 24) },
          atMs + successorMs,
        ),
      ];
    }),
  },
  {
    name: 'read-after-election',
    title: 'a read right after an election waits until the leader has chosen a slot in its own ballot',
    shape: () => ({ inFlightSlots: 8, batchCommands: 1 }),
    faults: at([2000, 6000, 10_000, 14_000], partialBroadcast),
  },
];
