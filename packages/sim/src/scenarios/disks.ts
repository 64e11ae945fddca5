/** Scenarios with disks that are full, slow, damaged, swapped or wiped. */
import { safety } from '../checkers/violation.js';
import { crash, cutOff, wipe } from '../plan/fault-random.js';
import type { Fault } from '../plan/plan.js';
import {
  apart,
  at,
  clientsWith,
  type EndedRun,
  expectReadmitted,
  kvdTiming,
  often,
  type Scenario,
  shortLogs,
} from './scenario.js';

/** Fails unless the replica whose directory was rolled back has given up its identity, and votes with a new one. */
function expectRollbackDetected(run: EndedRun): void {
  expectReadmitted(run);
  run.rollbacks.judge(run.machines.map(({ identity }) => identity));
}

export const DISKS: readonly Scenario[] = [
  {
    name: 'flipped-bits',
    title: 'bits flip in the log, the state, the ack file or the identity file',
    faults: often(2, 6, (dice) => ({
      kind: 'flip-bit',
      replica: dice.anybody(),
      part: dice.pick(['log', 'state', 'side', 'identity']),
      where: dice.next(),
      live: dice.chance(0.3),
      downMs: dice.elections(0.1, 3),
    })),
  },
  {
    name: 'late-disks',
    title: 'after a power failure the disks are slow to respond: startup waits, and nothing is quarantined',
    replicasMin: 1,
    faults: at([2000, 11_000], (dice, atMs) => [
      { kind: 'crash-all', downMs: 1, writes: 'some', atMs },
      ...dice.ids.map(
        (replica): Fault => ({
          kind: 'stuck-disk',
          replica,
          forMs: dice.between(200, 5000),
          atMs: atMs + dice.between(0, 3),
        }),
      ),
    ]),
  },
  {
    name: 'damaged-source',
    title: 'a bit flips in the log or state of a leader from which a new member must catch up',
    replicasMin: 5,
    // With even seeds, the leader has truncated the slots from its log, so the new replica needs a snapshot. With odd
    // seeds, the log is never truncated.
    shape: ({ seed }) => ({ ...shortLogs(), snapshotSlots: seed % 2 === 0 ? 1 : 10_000 }),
    faults: (dice, { seed }) => [
      {
        kind: 'flip-bit',
        replica: 'leader',
        part: seed % 2 === 0 ? 'state' : 'log',
        where: dice.next(),
        live: true,
        downMs: 1,
        atMs: dice.between(5000, 8000),
      },
      wipe(dice.founder(), 1, dice.between(8000, 14_000)),
    ],
  },
  {
    name: 'damaged-record',
    title: 'bits flip in a state that is then reloaded: the damage is noticed when it is read',
    shape: () => ({ keys: 8 }),
    faults: (dice) => {
      const replica = dice.founder();
      return [3000, 7000, 11_000].flatMap((atMs) => [
        { kind: 'flip-bit', replica, part: 'state', where: dice.next(), live: true, downMs: 1, atMs },
        { kind: 'kill-role', replica, role: 'learner', downMs: 50, atMs: atMs + 20 },
      ]);
    },
  },
  {
    name: 'lost-tail',
    title: 'the log or the state loses its last writes, as on a disk that lied about syncs',
    faults: often(1, 4, (dice) => ({
      kind: 'lose-tail',
      replica: dice.anybody(),
      part: dice.part(),
      batches: dice.integer(1, 30),
      downMs: dice.elections(0.1, 3),
    })),
  },
  {
    name: 'wiped-directory',
    title: 'data directories are wiped: their replicas are readmitted as new incarnations',
    faults: often(1, 4, (dice) => ({
      kind: 'wipe',
      replica: dice.anybody(),
      downMs: dice.elections(0.1, 3),
    })),
    expect: expectReadmitted,
  },
  {
    name: 'rolled-back-directory',
    title: 'a directory is replaced by an older copy: peers notice it, and the disk counts as lost',
    shape: kvdTiming,
    faults: (dice) => ({
      kind: 'roll-back',
      replica: 'leader',
      ageMs: dice.between(500, 4000),
      downMs: dice.elections(0.1, 3),
      atMs: dice.between(4000, 12_000),
    }),
    expect: expectRollbackDetected,
  },
  {
    name: 'rolled-back-without-leader',
    title: 'the leader dies while a directory is replaced by an older copy: a follower notices it',
    shape: kvdTiming,
    faults: (dice) => {
      const replica = dice.founder();
      const atMs = dice.between(4000, 8000);
      const ageMs = dice.between(2000, 4000);
      return [
        { kind: 'roll-back', replica, ageMs, downMs: dice.elections(0.1, 1), atMs },
        crash('leader', dice.elections(5, 10), 'all', null, atMs + ageMs),
      ];
    },
    expect: (run) => {
      expectRollbackDetected(run);
      if (!run.rollbacks.wasNoticeable)
        throw safety('S5', 'no follower had seen a write that the restored directory lacks');
    },
  },
  {
    name: 'state-diverges',
    title: 'the state of a replica diverges: the replica distrusts it and rebuilds it (S12)',
    shape: (plan) => ({ ...kvdTiming(plan), digestSlots: 2 ** (plan.seed % 3) }),
    faults: apart((dice) => ({ kind: 'diverge', replica: dice.anybody() })),
    expect: ({ states }) => {
      const [replica] = states.unrepaired;
      if (replica !== undefined) throw safety('S12', `replica ${replica} continues with a diverged state`);
    },
  },
  {
    name: 'foreign-directory',
    title: 'a replica refuses to start with the directory of another one',
    faults: (dice) => {
      const [replica = 1, other = 2] = dice.sample(dice.ids, 2);
      return { kind: 'swap-disks', replica, other, forMs: 3000, atMs: dice.between(2000, 12_000) };
    },
    expect: ({ refusals }) => {
      if (!refusals.some((message) => message.includes('belongs to replica')))
        throw safety('start', 'no replica refused to start with the directory of another one');
    },
  },
  {
    name: 'disk-full',
    title: 'disks are full: nothing is lost, and replicas recover when there is space',
    replicasMin: 1,
    faults: often(2, 6, (dice) => ({
      kind: 'write-error',
      replica: dice.anybody(),
      part: dice.part(),
      error: 'no-space',
      extent: 'always',
      forMs: dice.elections(0.5, 6),
    })),
  },
  {
    name: 'write-error-once',
    title: 'single writes fail',
    replicasMin: 1,
    faults: often(3, 8, (dice) => ({
      kind: 'write-error',
      replica: dice.anybody(),
      part: dice.part(),
      error: dice.pick(['no-space', 'io']),
      extent: 'once',
      forMs: dice.elections(0.5, 3),
    })),
  },
  {
    name: 'snapshot-write-errors',
    title: 'a write of the state fails while a follower installs a snapshot',
    shape: shortLogs,
    faults: at([2000, 7000, 12_000], (dice, atMs) => {
      const replica = dice.founder();
      return [
        cutOff(replica, 3500, atMs),
        // The disk is slow, so the error can occur at any step of the installation, even the last.
        { kind: 'slow-disk', replica, factor: 50, forMs: 2500, atMs: atMs + 3400 },
        {
          kind: 'write-error',
          replica,
          part: 'state',
          error: dice.pick(['no-space', 'io']),
          extent: 'once',
          forMs: 2500,
          atMs: atMs + dice.between(3400, 4400),
        },
      ];
    }),
  },
  {
    name: 'read-error',
    title: 'reads fail',
    replicasMin: 1,
    faults: often(2, 6, (dice) => ({
      kind: 'read-error',
      replica: dice.anybody(),
      part: dice.part(),
      forMs: dice.elections(0.5, 4),
    })),
  },
  {
    name: 'snapshots-given-up',
    title: 'two followers with full disks abandon their snapshots, then a new member needs one',
    replicasMin: 4,
    shape: (plan) => ({ ...kvdTiming(plan), ...shortLogs() }),
    faults: (dice, { calmMs }) =>
      dice.sample(dice.ids, 3).map((replica, i) =>
        i === 0
          ? wipe(replica, 1, calmMs - 500)
          : {
              kind: 'write-error',
              replica,
              part: 'state',
              error: 'no-space',
              extent: 'always',
              forMs: 7000,
              atMs: calmMs - 8000,
            },
      ),
    // Some operations must arrive while the disks are full.
    moves: (atMs, { calmMs }, i) => (i % 2 === 0 ? atMs : calmMs - 8000 + i * 50),
  },
  {
    name: 'read-error-and-laggard',
    title: 'a leader cannot read its state while a follower needs a snapshot',
    shape: shortLogs,
    faults: at([2000, 8000, 14_000], (dice, atMs) => {
      const side = dice.sample(dice.ids, Math.floor((dice.plan.replicas - 1) / 2));
      return [
        { kind: 'partition', side, oneWay: false, noticed: true, forMs: 3500, atMs },
        { kind: 'read-error', replica: 'leader', part: 'state', forMs: 3000, atMs: atMs + 3400 },
      ];
    }),
  },
  {
    name: 'slow-everything',
    title: 'disks are slow or stuck, processes are paused and clients are slow: the others make progress',
    shape: (plan) => clientsWith(plan, { slowMs: 100 }),
    faults: often(3, 8, (dice) => {
      const replica = dice.anybody();
      const kind = dice.pick(['slow-disk', 'stuck-disk', 'pause'] as const);
      if (kind === 'slow-disk') return { kind, replica, factor: dice.pick([20, 200]), forMs: 3000 };
      return { kind, replica, forMs: kind === 'pause' ? 2000 : dice.between(500, 3000) };
    }),
  },
];
