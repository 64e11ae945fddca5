/**
 * Simulator scenarios with disks that are full, slow, damaged, swapped or wiped.
 *
 * A scenario customizes the plan (the seed-generated description) of a run. `title` states what happens and what must
 * hold. `shape` overrides settings of the plan, `faults` generates its faults, and `expect` is an extra check at the
 * end. Faults end at `faultsEndMs`. scenario.ts and plan/plan.ts describe all fields and faults.
 *
 * A data directory holds the Paxos `log` and the `state` (the applied keys). Its identity is called an incarnation. A
 * replica that loses its directory gets a new incarnation, and votes again only after the cluster has readmitted it.
 *
 * `atRandomTimes(min, max, draw)` draws `min` to `max` faults, and `atTimes(timesMs, draw)` draws faults for each of
 * the times. `random.electionTimeouts(low, high)` draws a duration of `low` to `high` election timeouts, and
 * `random.part()` draws `log` or `state`. `shortLogs()` truncates logs early, so that a lagging replica needs a
 * snapshot. `wipe(replica, downMs, atMs)` empties a directory, and `isolate(replica, forMs, atMs)` partitions a
 * replica from the others.
 */
import { safety } from '../checkers/violation.js';
import { drawBitRot, isolate, wipe } from '../plan/fault-random.js';
import type { Fault } from '../plan/plan.js';
import {
  spacedOut,
  atTimes,
  clientsWith,
  type EndedRun,
  expectReadmitted,
  defaultTiming,
  atRandomTimes,
  type Scenario,
  shortLogs,
} from './scenario.js';

/** As a fault's `downMs`: the process restarts at once. */
const RESTART_AT_ONCE_MS = 1;
/** How long a replica is partitioned so that it falls behind the leader's log, and needs a snapshot. */
const PARTITION_MS = 3500;
/** The time from the start of such a partition until just before it heals. */
const BEFORE_HEAL_MS = 3400;

/** Fails unless the replica whose directory was rolled back has given up its identity, and votes with a new one. */
function expectRollbackDetected(run: EndedRun): void {
  expectReadmitted(run);
  run.rollbacks.checkAtEnd(run.machines.map(({ identity }) => identity));
}

export const DISKS: readonly Scenario[] = [
  {
    name: 'flipped-bits',
    title: 'bits flip in the log, the state, the ack file or the identity file',
    faults: atRandomTimes(2, 6, (random) => ({
      kind: 'flip-bit',
      replica: random.anyReplica(),
      // `side` is the ack file. `position` selects the bit. Unless `keepsRunning`, the process restarts.
      part: random.pick(['log', 'state', 'side', 'identity']),
      position: random.next(),
      keepsRunning: random.chance(0.3),
      downMs: random.electionTimeouts(0.1, 3),
    })),
  },
  {
    name: 'bit-rot',
    title:
      'the history of all replicas is damaged at once, also while they are down: all keep their votes and repair it',
    replicasMin: 1,
    shape: (plan) => ({
      alpha: Math.min(plan.alpha, 8),
      inFlightSlots: Math.min(plan.inFlightSlots, 8),
      snapshotSlots: 40,
      scrubIntervalMs: 2000,
    }),
    // Slots that no member has are given up only after five seconds, which the calm phase alone does not leave.
    faults: (random, plan) => drawBitRot(random, plan.faultsEndMs - 7000),
    expect: ({ bitRot }) => {
      if (bitRot.whyNotRepaired !== '') throw safety('L12', bitRot.whyNotRepaired);
    },
  },
  {
    name: 'late-disks',
    title: 'after a power failure the disks are slow to respond: startup waits, and nothing is quarantined',
    replicasMin: 1,
    faults: atTimes([2000, 11_000], (random, atMs) => [
      { kind: 'crash-all', downMs: RESTART_AT_ONCE_MS, writes: 'some', atMs },
      ...random.ids.map(
        (replica): Fault => ({
          kind: 'stuck-disk',
          replica,
          forMs: random.between(200, 5000),
          atMs: atMs + random.between(0, 3),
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
    faults: (random, { seed }) => [
      {
        kind: 'flip-bit',
        replica: 'leader',
        part: seed % 2 === 0 ? 'state' : 'log',
        position: random.next(),
        keepsRunning: true,
        downMs: RESTART_AT_ONCE_MS,
        atMs: random.between(5000, 8000),
      },
      wipe(random.initialMember(), RESTART_AT_ONCE_MS, random.between(8000, 14_000)),
    ],
  },
  {
    name: 'damaged-record',
    title: 'bits flip in a state that is then reloaded: the damage is noticed when it is read',
    shape: () => ({ keys: 8 }),
    faults: (random) => {
      const replica = random.initialMember();
      return [3000, 7000, 11_000].flatMap((atMs) => [
        {
          kind: 'flip-bit',
          replica,
          part: 'state',
          position: random.next(),
          keepsRunning: true,
          downMs: RESTART_AT_ONCE_MS,
          atMs,
        },
        // Restarting the learner role reloads the state from disk.
        { kind: 'kill-role', replica, role: 'learner', downMs: 50, atMs: atMs + 20 },
      ]);
    },
  },
  {
    name: 'lost-tail',
    title: 'the log or the state loses its last writes, as on a disk that lied about syncs',
    faults: atRandomTimes(1, 4, (random) => ({
      kind: 'lose-tail',
      replica: random.anyReplica(),
      part: random.part(),
      batches: random.integer(1, 30),
      downMs: random.electionTimeouts(0.1, 3),
    })),
  },
  {
    name: 'wiped-directory',
    title: 'data directories are wiped: their replicas are readmitted as new incarnations',
    faults: atRandomTimes(1, 4, (random) => ({
      kind: 'wipe',
      replica: random.anyReplica(),
      downMs: random.electionTimeouts(0.1, 3),
    })),
    expect: expectReadmitted,
  },
  {
    name: 'rolled-back-directory',
    title: 'a directory is replaced by an older copy: peers notice it, and the disk counts as lost',
    shape: defaultTiming,
    faults: (random) => ({
      kind: 'roll-back',
      replica: 'leader',
      ageMs: random.between(500, 4000),
      downMs: random.electionTimeouts(0.1, 3),
      atMs: random.between(4000, 12_000),
    }),
    expect: expectRollbackDetected,
  },
  {
    name: 'rolled-back-without-leader',
    title: 'the leader dies while a directory is replaced by an older copy: a follower notices it',
    shape: defaultTiming,
    faults: (random) => {
      const replica = random.initialMember();
      const atMs = random.between(4000, 8000);
      const ageMs = random.between(2000, 4000);
      // The directory is copied at `atMs`, and the copy replaces it `ageMs` later. The leader crashes at that moment.
      return [
        { kind: 'roll-back', replica, ageMs, downMs: random.electionTimeouts(0.1, 1), atMs },
        {
          kind: 'crash',
          replica: 'leader',
          downMs: random.electionTimeouts(5, 10),
          writes: 'all',
          revertsAckFile: false,
          trigger: null,
          atMs: atMs + ageMs,
        },
      ];
    },
    expect: (run) => {
      expectRollbackDetected(run);
      if (!run.rollbacks.wasDetectable)
        // Safety rule S5 in PROTOCOL.md: votes belong to an incarnation.
        throw safety('S5', 'no follower had seen a write that the restored directory lacks');
    },
  },
  {
    name: 'state-diverges',
    title: 'the state of a replica diverges: the replica distrusts it and rebuilds it (S12)',
    shape: defaultTiming,
    faults: spacedOut((random) => ({ kind: 'diverge', replica: random.anyReplica() })),
    expect: ({ states }) => {
      const [replica] = states.unrepaired;
      if (replica !== undefined) throw safety('S12', `replica ${replica} continues with a diverged state`);
    },
  },
  {
    name: 'foreign-directory',
    title: 'a replica refuses to start with the directory of another one',
    faults: (random) => {
      const [replica = 1, other = 2] = random.sample(random.ids, 2);
      return { kind: 'swap-disks', replica, other, forMs: 3000, atMs: random.between(2000, 12_000) };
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
    faults: atRandomTimes(2, 6, (random) => ({
      kind: 'write-error',
      replica: random.anyReplica(),
      part: random.part(),
      error: 'no-space',
      extent: 'always',
      forMs: random.electionTimeouts(0.5, 6),
    })),
  },
  {
    name: 'all-disks-full',
    title: 'the states of all replicas fail together, so that none has a snapshot for another',
    faults: (random) => {
      const atMs = random.between(2000, 6000);
      return random.ids.map((replica) => ({
        kind: 'write-error',
        replica,
        part: 'state',
        error: 'no-space',
        extent: 'always',
        forMs: random.between(6000, 9000),
        atMs,
      }));
    },
  },
  {
    name: 'write-error-once',
    title: 'single writes fail',
    replicasMin: 1,
    faults: atRandomTimes(3, 8, (random) => ({
      kind: 'write-error',
      replica: random.anyReplica(),
      part: random.part(),
      error: random.pick(['no-space', 'io']),
      extent: 'once',
      forMs: random.electionTimeouts(0.5, 3),
    })),
  },
  {
    name: 'snapshot-write-errors',
    title: 'a write of the state fails while a follower installs a snapshot',
    shape: shortLogs,
    faults: atTimes([2000, 7000, 12_000], (random, atMs) => {
      const replica = random.initialMember();
      return [
        isolate(replica, PARTITION_MS, atMs),
        // The disk is slow, so the error can occur at any step of the installation, even the last.
        { kind: 'slow-disk', replica, factor: 50, forMs: 2500, atMs: atMs + BEFORE_HEAL_MS },
        {
          kind: 'write-error',
          replica,
          part: 'state',
          error: random.pick(['no-space', 'io']),
          extent: 'once',
          forMs: 2500,
          atMs: atMs + random.between(BEFORE_HEAL_MS, BEFORE_HEAL_MS + 1000),
        },
      ];
    }),
  },
  {
    name: 'read-error',
    title: 'reads fail',
    replicasMin: 1,
    faults: atRandomTimes(2, 6, (random) => ({
      kind: 'read-error',
      replica: random.anyReplica(),
      part: random.part(),
      forMs: random.electionTimeouts(0.5, 4),
    })),
  },
  {
    name: 'snapshots-given-up',
    title: 'two followers with full disks abandon their snapshots, then a new member needs one',
    replicasMin: 4,
    shape: (plan) => ({ ...defaultTiming(plan), ...shortLogs() }),
    faults: (random, { faultsEndMs }) =>
      // Pick three replicas. The last two have full disks for 7 s. Then the first is wiped, and so needs a snapshot.
      random.sample(random.ids, 3).map((replica, i) =>
        i === 0
          ? wipe(replica, RESTART_AT_ONCE_MS, faultsEndMs - 500)
          : {
              kind: 'write-error',
              replica,
              part: 'state',
              error: 'no-space',
              extent: 'always',
              forMs: 7000,
              atMs: faultsEndMs - 8000,
            },
      ),
    // Some operations must arrive while the disks are full, so move every other one there, 100 ms apart.
    retime: (atMs, { faultsEndMs }, i) => (i % 2 === 0 ? atMs : faultsEndMs - 8000 + i * 50),
  },
  {
    name: 'read-error-and-laggard',
    title: 'a leader cannot read its state while a follower needs a snapshot',
    shape: shortLogs,
    faults: atTimes([2000, 8000, 14_000], (random, atMs) => {
      // Partition a minority. The leader's reads start to fail just before the partition heals.
      const isolated = random.sample(random.ids, Math.floor((random.plan.replicas - 1) / 2));
      return [
        { kind: 'partition', isolated, oneWay: false, isDetected: true, forMs: PARTITION_MS, atMs },
        { kind: 'read-error', replica: 'leader', part: 'state', forMs: 3000, atMs: atMs + BEFORE_HEAL_MS },
      ];
    }),
  },
  {
    name: 'slow-everything',
    title: 'disks are slow or stuck, processes are paused and clients are slow: the others make progress',
    shape: (plan) => clientsWith(plan, { responseDelayMs: 100 }),
    faults: atRandomTimes(3, 8, (random) => {
      const replica = random.anyReplica();
      const kind = random.pick(['slow-disk', 'stuck-disk', 'pause'] as const);
      if (kind === 'slow-disk') return { kind, replica, factor: random.pick([20, 200]), forMs: 3000 };
      return { kind, replica, forMs: kind === 'pause' ? 2000 : random.between(500, 3000) };
    }),
  },
];
