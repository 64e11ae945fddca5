/** Scenarios with membership changes: members that join, leave, lose their disks and return. */
import { liveness, safety } from '../checkers/violation.js';
import { ask, crash, cutOff, type FaultRandom, wipe } from '../plan/fault-random.js';
import type { Fault, PlannedMemberChange, Plan } from '../plan/plan.js';
import { times } from '../run/random.js';
import {
  add,
  at,
  type FaultGenerator,
  type TimedFaultGenerator,
  type EndedRun,
  every,
  expectReadmitted,
  kvdTiming,
  replace,
  type Scenario,
  together,
} from './scenario.js';

/** Fails unless a change of each of these types was completed, if the plan requests one. */
function expectDone(...types: readonly PlannedMemberChange['type'][]): (run: EndedRun) => void {
  return ({ operator, plan }) => {
    for (const type of types) {
      const wanted = plan.faults.some((fault) => fault.kind === 'members' && fault.ask.type === type);
      const name = type === 'replace' ? 'add' : type;
      const done = operator.finished.some(({ change, refused }) => change.type === name && refused === '');
      if (wanted && !done) throw liveness('members', `no ${type} change was completed`);
    }
  };
}

/** Adds spare machines. A change takes alpha slots, so alpha is small. */
function withSpares(spares: number): (plan: Plan) => Partial<Plan> {
  return ({ alpha }) => ({ spares, alpha: Math.min(alpha, 8) });
}

/** Generates faults at three points in time, early in each third of the fault phase. */
function thrice(draw: TimedFaultGenerator): FaultGenerator {
  return at([2500, 9000, 15_500], (dice, atMs, i) => draw(dice, atMs + dice.between(0, 500), i));
}

/** The leader dies soon after `atMs`, in the middle of its work. */
function crashOfLeader(dice: FaultRandom, atMs: number): Fault {
  return crash('leader', dice.elections(0.2, 4), dice.writes(), dice.fuse(30), atMs + dice.elections(0, 1));
}

export const MEMBERS: readonly Scenario[] = [
  {
    name: 'members-come-and-go',
    title: 'members join and leave under load, with crashes and elections in between',
    shape: ({ alpha }) => ({ spares: 2, inFlightSlots: 8, alpha: Math.max(8, Math.min(alpha, 32)) }),
    faults: together(
      // In any order, one at a time or several at once.
      (dice, { replicas, spares, calmMs }) => {
        let atMs = 1500;
        return times(10, (i) => {
          atMs = Math.min(atMs + dice.pick([5, 600, 2500]), calmMs - 2500);
          const replica = dice.integer(1, replicas + spares);
          return i % 2 === 0
            ? add(atMs, replica)
            : ask(atMs, { type: 'remove', replica: dice.pick(['leader', replica]) });
        });
      },
      (dice, { calmMs }) =>
        times(dice.integer(0, 4), () => {
          const atMs = dice.between(2000, calmMs - 2000);
          return dice.chance(0.3)
            ? { kind: 'campaign', replica: dice.founder(), atMs }
            : { ...crashOfLeader(dice, atMs), atMs };
        }),
    ),
  },
  {
    name: 'leader-wiped',
    title: 'one leader after the other loses its disk: each is readmitted automatically',
    faults: thrice((dice, atMs) => wipe('leader', dice.elections(0, 3), atMs)),
    expect: expectReadmitted,
  },
  {
    name: 'wiped-again',
    title: 'one replica loses its disk again and again, even while it is being readmitted',
    shape: ({ seed }) => (seed % 2 === 0 ? { alpha: 2, snapshotSlots: 4 } : {}),
    faults: (dice, { calmMs }) => {
      const replica = dice.founder();
      let atMs = 2000;
      return times(12, () => {
        atMs += dice.elections(0.2, 5);
        return wipe(replica, 1, Math.min(atMs, calmMs - 1000));
      });
    },
    expect: expectReadmitted,
  },
  {
    name: 'slow-newcomer',
    title: 'a replica gets a new disk that hardly writes: it votes only after it has caught up',
    faults: thrice((dice, atMs) => {
      const replica = dice.founder();
      const forMs = dice.elections(3, 6);
      return [
        wipe(replica, 1, atMs),
        { kind: 'stuck-disk', replica, forMs, atMs: atMs + dice.between(60, 250) },
        { kind: 'slow-disk', replica, factor: dice.pick([10, 50]), forMs, atMs: atMs + forMs },
      ];
    }),
    expect: expectReadmitted,
  },
  {
    name: 'leader-removed',
    title: 'the leader is removed while its proposals are in flight; a spare replaces it',
    replicasMin: 4,
    shape: withSpares(1),
    faults: (dice, plan) => {
      const dies = dice.chance(0.5);
      return thrice((_, atMs) => [
        ask(atMs, { type: 'remove', replica: 'leader' }),
        ...(dies ? [crashOfLeader(dice, atMs)] : []),
        add(atMs + 3000, dice.spare),
      ])(dice, plan);
    },
    expect: expectDone('remove', 'add'),
  },
  {
    name: 'two-changes',
    title: 'two membership changes are requested at once and applied in sequence',
    shape: withSpares(2),
    faults: thrice((dice, atMs) => [
      add(atMs, dice.spare),
      dice.pick([add(atMs, dice.spare + 1), ask(atMs, { type: 'remove', replica: dice.integer(1, 3) })]),
      ask(atMs + 1, { type: 'move-leader', replica: dice.founder() }),
    ]),
    expect: expectDone('add'),
  },
  {
    name: 'joiner-crashes',
    title: 'a joining replica dies again and again, and is a voter at the end',
    shape: ({ seed }) => ({ spares: 1, alpha: 2, snapshotSlots: seed % 2 === 0 ? 1 : 10_000 }),
    faults: (dice) => {
      const beginMs = dice.between(2000, 5000);
      return [
        add(beginMs, dice.spare),
        ...times(
          6,
          (): Fault => ({
            kind: 'crash',
            replica: dice.spare,
            downMs: dice.elections(0, 2),
            writes: dice.writes(),
            sideLags: dice.chance(0.3),
            fuse: dice.chance(0.7) ? dice.fuse(8, ['write', 'send']) : null,
            atMs: beginMs + dice.elections(0, 8),
          }),
        ),
      ];
    },
    expect: expectDone('add'),
  },
  {
    name: 'quorums-change',
    title: 'the accept quorum changes again and again while leaders are cut off, die and lose disks',
    shape: ({ seed, replicas }) => ({ acceptQuorum: seed % (replicas + 1), inFlightSlots: 8 }),
    faults: every(3000, 6, (dice, atMs) => {
      const later = (): number => atMs + dice.elections(-1, 4);
      const forMs = dice.elections(0.5, 4);
      const noticed = dice.chance(0.5);
      return [
        ask(atMs, { type: 'accept-quorum', size: dice.integer(0, dice.plan.replicas) }),
        cutOff('leader', forMs, later(), noticed),
        { ...crashOfLeader(dice, atMs), atMs: later() },
        wipe('leader', dice.elections(0, 2), later() + 800),
      ];
    }),
  },
  {
    name: 'all-replaced',
    title: 'every founding member is replaced, one after the other, while leaders die',
    shape: (plan) => withSpares(Math.min(3, 9 - plan.replicas))(plan),
    faults: (dice, { replicas }) =>
      dice.ids.slice(0, 4).flatMap((leaves) => {
        const atMs = 1000 + leaves * 3800;
        const dies = { ...crashOfLeader(dice, atMs), atMs: atMs + dice.elections(0, 5) };
        return [replace(atMs, leaves, replicas + leaves), ...(dice.chance(0.6) ? [dies] : [])];
      }),
    expect: expectDone('replace'),
  },
  {
    name: 'moved',
    title: 'members change, and then all machines restart with swapped addresses: they find each other',
    shape: withSpares(1),
    faults: (dice) => {
      const move = (atMs: number): Fault => ({ kind: 'move', downMs: dice.elections(0, 4), atMs });
      return [
        replace(1500, 1, dice.spare),
        move(dice.between(3000, 7000)),
        move(dice.between(10_000, 15_000)),
      ];
    },
  },
  {
    name: 'replaced-in-a-partition',
    title: 'a member is replaced while partitions come and go',
    shape: withSpares(1),
    faults: thrice((dice, atMs) => [
      replace(atMs, dice.founder(), dice.spare),
      ...times(
        3,
        (): Fault => ({
          kind: 'partition',
          side: dice.sample([...dice.ids, dice.spare], dice.integer(1, Math.ceil(dice.plan.replicas / 2))),
          forMs: dice.elections(0.5, 4),
          atMs: atMs + dice.elections(-0.5, 6),
          oneWay: dice.chance(0.3),
          noticed: dice.chance(0.5),
        }),
      ),
    ]),
  },
  {
    name: 'old-disk-returns',
    title: 'a replaced disk returns beside its successor and then in its place: its votes do not count',
    shape: withSpares(0),
    faults: (dice) => {
      const replica = dice.founder();
      const atMs = dice.between(3000, 5000);
      const afterMs = dice.chance(0.3) ? dice.elections(0, 3) : dice.elections(6, 9) + 1500;
      return [
        { kind: 'twin', replica, disk: 'old', afterMs, forMs: 6000, atMs },
        crash(replica, dice.elections(2, 6), 'some', null, atMs + afterMs + dice.elections(-0.5, 0.5)),
      ];
    },
    expect: expectReadmitted,
  },
  {
    name: 'second-process',
    title: 'a second process with the id of a running replica is not admitted',
    faults: (dice) => ({
      kind: 'twin',
      replica: dice.pick(['leader', dice.founder()]),
      disk: 'empty',
      afterMs: 0,
      forMs: 10_000,
      atMs: dice.between(2000, 9000),
    }),
    expect: ({ votes, machines, hosts }) => {
      for (const { id, identity } of machines.slice(hosts.length)) {
        if (identity === null) throw liveness('members', 'the second process never started');
        if (votes.chain.everNamed(identity))
          throw safety('S5', `a second process of replica ${id} was admitted`);
      }
    },
  },
  {
    name: 'majority-lost',
    title: 'a majority loses its disks: no replica is readmitted, and nothing more is chosen',
    isHopeless: true,
    shape: kvdTiming,
    faults: (dice, { replicas }) => {
      const lost = dice.sample(dice.ids, Math.floor(replicas / 2) + 1);
      const atMs = dice.between(17_000, 21_000);
      return lost.map((replica) => wipe(replica, dice.between(1, 2000), atMs + dice.between(0, 5)));
    },
    // The cluster must make some progress before the disks are lost.
    moves: (atMs) => atMs * 0.6,
    expect: ({ votes }) => {
      if (votes.chain.all.length > 1) throw safety('S5', 'a minority admitted a replica');
    },
  },
];
