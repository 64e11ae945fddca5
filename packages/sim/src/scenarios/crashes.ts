/** Scenarios with process crashes and lagging replicas. */
import { LEVEL } from '@kvd/protocol';
import { liveness } from '../checkers/violation.js';
import { crash, cutOff } from '../plan/fault-random.js';
import { rapidRestarts } from '../plan/generate-faults.js';
import { times } from '../run/random.js';
import {
  at,
  clientsWith,
  crashes,
  every,
  GOOD_NETWORK,
  often,
  type Scenario,
  shortLogs,
  together,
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
    faults: often(2, 6, (dice) => ({ kind: 'crash-all', downMs: dice.elections(0.1, 2), writes: 'lost' })),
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
    shape: () => ({ syncMs: 8, weather: GOOD_NETWORK, alpha: 2, snapshotSlots: 4 }),
    faults: together(
      crashes('some', 'write'),
      often(1, 4, () => ({ kind: 'crash-all', downMs: 1, writes: 'some' })),
    ),
  },
  {
    name: 'quick-restarts',
    title: 'replicas restart faster than their peers notice',
    replicasMin: 2,
    shape: ({ weather }) => ({ weather: { ...weather, delayMs: 5, jitterMs: 20 } }),
    faults: every(2200, 8, (dice, atMs) => rapidRestarts(dice, atMs + dice.between(0, 1000))),
  },
  {
    name: 'rolling-restart',
    title: 'replicas are restarted one after the other; clients have no sessions',
    replicasMin: 2,
    shape: (plan) => ({ syncMs: 8, ...clientsWith(plan, { session: false, concurrency: 4 }) }),
    faults: every(1100, 16, (dice, atMs, i) => ({
      kind: 'stop',
      replica: (i % dice.plan.replicas) + 1,
      downMs: dice.pick([1, dice.plan.electionTimeoutMs]),
      atMs: atMs + dice.between(0, 500),
    })),
  },
  {
    name: 'rolling-upgrade',
    title: 'founding members on an older release are upgraded one after the other, while leaders die',
    replicasMin: 2,
    shape: ({ replicas }) => ({ upgradedMs: times(replicas, (i) => 2000 + (i * 16_000) / replicas) }),
    data: 2,
    faults: together(
      (dice, { upgradedMs = [], electionTimeoutMs }) =>
        upgradedMs.map((atMs, i) => ({
          kind: 'stop',
          replica: i + 1,
          downMs: dice.pick([1, electionTimeoutMs]),
          atMs,
        })),
      crashes('some', null),
    ),
    expect: ({ founders }) => {
      const levels = founders.map(({ replica }) => replica?.status().level);
      if (levels.some((level) => level !== LEVEL))
        throw liveness('level', `the cluster version was not raised: ${levels.join(', ')}`);
    },
  },
  {
    name: 'far-behind',
    title: 'a follower is too far behind for the log and needs a snapshot, with crashes at every step',
    shape: shortLogs,
    faults: at([2000, 7000, 12_000], (dice, atMs) => {
      const replica = dice.founder();
      const victim = dice.chance(0.7) ? replica : 'leader';
      return [
        cutOff(replica, 3500, atMs),
        crash(victim, 1, dice.writes(), dice.fuse(8, ['write', 'send']), atMs + 3500 + dice.between(0, 400)),
      ];
    }),
  },
];
