/**
 * Simulator scenarios with membership changes: members that join, leave, lose their disks and return.
 *
 * A scenario customizes the plan (the seed-generated description) of a run. `title` states what happens and what must
 * hold. `shape` overrides settings of the plan, `faults` generates its faults and membership changes, and `expect` is
 * an extra check at the end. Faults end at `faultsEndMs`. scenario.ts and plan/plan.ts describe all fields and faults.
 *
 * The initial members have the ids `random.ids`. Spares are machines that may join later; `random.spare` is the id of
 * the first. A replica that loses its disk votes again only after the cluster has readmitted it.
 *
 * The faults are `add(atMs, joiner)`, `replace(atMs, leaver, joiner)`, and `wipe(replica, downMs, atMs)`, the loss of a
 * disk. `atMs` is when a fault happens, `forMs` how long it lasts, and `downMs` how long the process stays down.
 * `random.electionTimeouts(1, 8)` is a duration of 1 to 8 election timeouts.
 */
import { liveness, safety } from '../checkers/violation.js';
import { memberChange, crash, isolate, type FaultRandom, wipe } from '../plan/fault-random.js';
import type { Fault, PlannedMemberChange, Plan } from '../plan/plan.js';
import { times } from '../run/random.js';
import {
  add,
  atTimes,
  type FaultGenerator,
  type TimedFaultGenerator,
  type EndedRun,
  every,
  expectReadmitted,
  defaultTiming,
  replace,
  type Scenario,
  combine,
} from './scenario.js';

/** The `downMs` of a replica that restarts at once. */
const INSTANT_RESTART_MS = 1;

/** Fails unless a change of each of these types was completed, if the plan requests one. */
function expectCompleted(...types: readonly PlannedMemberChange['type'][]): (run: EndedRun) => void {
  return ({ operator, plan }) => {
    for (const type of types) {
      const isPlanned = plan.faults.some((fault) => fault.kind === 'members' && fault.change.type === type);
      // The operator requests a replacement as an `add` that names the leaver. An empty `refused` means success.
      const name = type === 'replace' ? 'add' : type;
      const done = operator.finished.some(({ change, refused }) => change.type === name && refused === '');
      if (isPlanned && !done) throw liveness('members', `no ${type} change was completed`);
    }
  };
}

/** Adds spare machines. A membership change takes effect after alpha slots, so alpha is kept small. */
function withSpares(spares: number): (plan: Plan) => Partial<Plan> {
  return ({ alpha }) => ({ spares, alpha: Math.min(alpha, 8) });
}

/** Generates faults at three points in time, early in each third of the fault phase. */
function atThreeTimes(draw: TimedFaultGenerator): FaultGenerator {
  return atTimes([2500, 9000, 15_500], (random, atMs, i) => draw(random, atMs + random.between(0, 500), i));
}

/** The leader dies soon after `atMs`, in the middle of its work. */
function crashOfLeader(random: FaultRandom, atMs: number): Fault {
  const downMs = random.electionTimeouts(0.2, 4);
  const writesReachingDisk = random.writes();
  // Delays the crash until the leader's Nth send or disk write, with N at most 30.
  const trigger = random.crashTrigger(30);
  return crash('leader', downMs, writesReachingDisk, trigger, atMs + random.electionTimeouts(0, 1));
}

export const MEMBERS: readonly Scenario[] = [
  {
    name: 'members-come-and-go',
    title: 'members join and leave under load, with crashes and elections in between',
    shape: ({ alpha }) => ({ spares: 2, inFlightSlots: 8, alpha: Math.max(8, Math.min(alpha, 32)) }),
    faults: combine(
      // Ten changes, alternately adding and removing a machine. Some follow each other so fast that they overlap.
      (random, { replicas, spares, faultsEndMs }) => {
        let atMs = 1500;
        return times(10, (i) => {
          atMs = Math.min(atMs + random.pick([5, 600, 2500]), faultsEndMs - 2500);
          const replica = random.integer(1, replicas + spares);
          return i % 2 === 0
            ? add(atMs, replica)
            : memberChange(atMs, { type: 'remove', replica: random.pick(['leader', replica]) });
        });
      },
      // Up to four forced elections or crashes of the leader.
      (random, { faultsEndMs }) =>
        times(random.integer(0, 4), () => {
          const atMs = random.between(2000, faultsEndMs - 2000);
          return random.chance(0.3)
            ? { kind: 'campaign', replica: random.initialMember(), atMs }
            : { ...crashOfLeader(random, atMs), atMs };
        }),
    ),
  },
  {
    name: 'leader-wiped',
    title: 'one leader after the other loses its disk: each is readmitted automatically',
    faults: atThreeTimes((random, atMs) => wipe('leader', random.electionTimeouts(0, 3), atMs)),
    expect: expectReadmitted,
  },
  {
    name: 'wiped-again',
    title: 'one replica loses its disk again and again, even while it is being readmitted',
    // With even seeds, logs are truncated early, so that the new disk needs a snapshot.
    shape: ({ seed }) => (seed % 2 === 0 ? { alpha: 2, snapshotSlots: 4 } : {}),
    faults: (random, { faultsEndMs }) => {
      const replica = random.initialMember();
      let atMs = 2000;
      return times(12, () => {
        atMs += random.electionTimeouts(0.2, 5);
        return wipe(replica, INSTANT_RESTART_MS, Math.min(atMs, faultsEndMs - 1000));
      });
    },
    expect: expectReadmitted,
  },
  {
    name: 'slow-newcomer',
    title: 'a replica gets a new disk that hardly writes: it votes only after it has caught up',
    faults: atThreeTimes((random, atMs) => {
      const replica = random.initialMember();
      const forMs = random.electionTimeouts(3, 6);
      return [
        wipe(replica, INSTANT_RESTART_MS, atMs),
        { kind: 'stuck-disk', replica, forMs, atMs: atMs + random.between(60, 250) },
        { kind: 'slow-disk', replica, factor: random.pick([10, 50]), forMs, atMs: atMs + forMs },
      ];
    }),
    expect: expectReadmitted,
  },
  {
    name: 'leader-removed',
    title: 'the leader is removed while its proposals are in flight; a spare replaces it',
    replicasMin: 4,
    shape: withSpares(1),
    faults: (random, plan) => {
      const leaderDies = random.chance(0.5);
      return atThreeTimes((_, atMs) => [
        memberChange(atMs, { type: 'remove', replica: 'leader' }),
        ...(leaderDies ? [crashOfLeader(random, atMs)] : []),
        add(atMs + 3000, random.spare),
      ])(random, plan);
    },
    expect: expectCompleted('remove', 'add'),
  },
  {
    name: 'two-changes',
    title: 'two membership changes are requested at once and applied in sequence',
    shape: withSpares(2),
    faults: atThreeTimes((random, atMs) => [
      add(atMs, random.spare),
      random.pick([
        add(atMs, random.spare + 1),
        memberChange(atMs, { type: 'remove', replica: random.integer(1, 3) }),
      ]),
      memberChange(atMs + 1, { type: 'move-leader', replica: random.initialMember() }),
    ]),
    expect: expectCompleted('add'),
  },
  {
    name: 'joiner-crashes',
    title: 'a joining replica dies again and again, and is a voter at the end',
    shape: ({ seed }) => ({ spares: 1, alpha: 2, snapshotSlots: seed % 2 === 0 ? 1 : 10_000 }),
    faults: (random) => {
      const beginMs = random.between(2000, 5000);
      return [
        add(beginMs, random.spare),
        ...times(
          6,
          (): Fault => ({
            kind: 'crash',
            replica: random.spare,
            downMs: random.electionTimeouts(0, 2),
            // How many of the writes in flight reach the disk.
            writes: random.writes(),
            // Whether the file that records the last acknowledged log write reverts, as in a power failure.
            revertsAckFile: random.chance(0.3),
            // A `trigger` delays the crash until the Nth write or send.
            trigger: random.chance(0.7) ? random.crashTrigger(8, ['write', 'send']) : null,
            atMs: beginMs + random.electionTimeouts(0, 8),
          }),
        ),
      ];
    },
    expect: expectCompleted('add'),
  },
  {
    name: 'quorums-change',
    title: 'the accept quorum changes again and again while leaders are cut off, die and lose disks',
    // The accept quorum is the Phase 2 quorum size of Flexible Paxos. 0 means a majority.
    shape: ({ seed, replicas }) => ({ acceptQuorum: seed % (replicas + 1), inFlightSlots: 8 }),
    // Six rounds, 3 s apart.
    faults: every(3000, 6, (random, atMs) => {
      const aroundTheChange = (): number => atMs + random.electionTimeouts(-1, 4);
      const forMs = random.electionTimeouts(0.5, 4);
      const isDetected = random.chance(0.5);
      return [
        memberChange(atMs, { type: 'accept-quorum', size: random.integer(0, random.plan.replicas) }),
        isolate('leader', forMs, aroundTheChange(), isDetected),
        { ...crashOfLeader(random, atMs), atMs: aroundTheChange() },
        wipe('leader', random.electionTimeouts(0, 2), aroundTheChange() + 800),
      ];
    }),
  },
  {
    name: 'all-replaced',
    title: 'every founding member is replaced, one after the other, while leaders die',
    // Up to 3 spares, and at most 9 machines in all.
    shape: (plan) => withSpares(Math.min(3, 9 - plan.replicas))(plan),
    faults: (random, { replicas }) =>
      random.ids.slice(0, 4).flatMap((oldMember) => {
        const atMs = 1000 + oldMember * 3800;
        const leaderCrash = { ...crashOfLeader(random, atMs), atMs: atMs + random.electionTimeouts(0, 5) };
        return [replace(atMs, oldMember, replicas + oldMember), ...(random.chance(0.6) ? [leaderCrash] : [])];
      }),
    expect: expectCompleted('replace'),
  },
  {
    name: 'moved',
    title: 'members change, and then all machines restart with swapped addresses: they find each other',
    shape: withSpares(1),
    faults: (random) => {
      const move = (atMs: number): Fault => ({ kind: 'move', downMs: random.electionTimeouts(0, 4), atMs });
      return [
        replace(1500, 1, random.spare),
        move(random.between(3000, 7000)),
        move(random.between(10_000, 15_000)),
      ];
    },
  },
  {
    name: 'replaced-in-a-partition',
    title: 'a member is replaced while partitions come and go',
    shape: withSpares(1),
    faults: atThreeTimes((random, atMs) => [
      replace(atMs, random.initialMember(), random.spare),
      ...times(
        3,
        (): Fault => ({
          kind: 'partition',
          isolated: random.sample(
            [...random.ids, random.spare],
            random.integer(1, Math.ceil(random.plan.replicas / 2)),
          ),
          forMs: random.electionTimeouts(0.5, 4),
          atMs: atMs + random.electionTimeouts(-0.5, 6),
          oneWay: random.chance(0.3),
          // If `isDetected` is false, connections go silent instead of breaking.
          isDetected: random.chance(0.5),
        }),
      ),
    ]),
  },
  {
    name: 'old-disk-returns',
    title: 'a replaced disk returns beside its successor and then in its place: its votes do not count',
    shape: withSpares(0),
    faults: (random) => {
      const replica = random.initialMember();
      const atMs = random.between(3000, 5000);
      const afterMs = random.chance(0.3)
        ? random.electionTimeouts(0, 3)
        : random.electionTimeouts(6, 9) + 1500;
      const downMs = random.electionTimeouts(2, 6);
      const crashAtMs = atMs + afterMs + random.electionTimeouts(-0.5, 0.5);
      const writesReachingDisk = 'some';
      const noTrigger = null;
      return [
        // A `twin` is a second process with the same replica id. The replica gets an empty disk, and `afterMs` later
        // the twin starts with the old disk. At about that time, the replica itself crashes.
        { kind: 'twin', replica, disk: 'old', afterMs, forMs: 6000, atMs },
        crash(replica, downMs, writesReachingDisk, noTrigger, crashAtMs),
      ];
    },
    expect: expectReadmitted,
  },
  {
    name: 'second-process',
    title: 'a second process with the id of a running replica is not admitted',
    faults: (random) => ({
      kind: 'twin',
      replica: random.pick(['leader', random.initialMember()]),
      disk: 'empty',
      afterMs: 0,
      forMs: 10_000,
      atMs: random.between(2000, 9000),
    }),
    expect: ({ protocol, machines, hosts }) => {
      // The machines after `hosts` are the second processes. `protocol.chain` lists every configuration chosen.
      for (const { id, identity } of machines.slice(hosts.length)) {
        if (identity === null) throw liveness('members', 'the second process never started');
        if (protocol.chain.everIncluded(identity))
          // Safety rule S5 in PROTOCOL.md: votes belong to an incarnation, that is, to one data directory.
          throw safety('S5', `a second process of replica ${id} was admitted`);
      }
    },
  },
  {
    name: 'majority-lost',
    title: 'a majority loses its disks: no replica is readmitted, and nothing more is chosen',
    isUnrecoverable: true,
    shape: defaultTiming,
    faults: (random, { replicas }) => {
      const lost = random.sample(random.ids, Math.floor(replicas / 2) + 1);
      const atMs = random.between(17_000, 21_000);
      return lost.map((replica) => wipe(replica, random.between(1, 2000), atMs + random.between(0, 5)));
    },
    // Moves the client operations earlier, so that the cluster makes some progress before the disks are lost.
    retime: (atMs) => atMs * 0.6,
    expect: ({ protocol }) => {
      // Only the initial configuration may have been chosen.
      if (protocol.chain.all.length > 1) throw safety('S5', 'a minority admitted a replica');
    },
  },
];
