/**
 * Simulator scenarios in which a replica's Paxos roles (proposer, acceptor, learner) are killed and restored while
 * other faults affect the same machines. Killing a role stops only that part of the replica; its process keeps running.
 *
 * A scenario customizes the plan (the seed-generated description) of a run. `title` states what happens, `shape`
 * overrides settings of the plan, and `faults` generates its faults. `every(periodMs, count, draw)` generates `count`
 * rounds of faults. A spare is a machine that may join later.
 * scenario.ts and plan/plan.ts describe all fields and faults.
 */
import { memberChange, crash, isolate, type FaultRandom } from '../plan/fault-random.js';
import type { Fault, FaultTarget } from '../plan/plan.js';
import { add, every, type Scenario } from './scenario.js';

/**
 * Generates a disk-full write error that ends before anything times out. It hits one of `parts`: the Paxos log, or the
 * state machine's database.
 */
function noSpace(
  random: FaultRandom,
  replica: number,
  parts: readonly ('log' | 'state')[],
  atMs: number,
): Fault {
  return {
    kind: 'write-error',
    replica,
    part: random.pick(parts),
    error: 'no-space',
    extent: random.pick(['once', 'always']),
    forMs: random.between(10, 500),
    atMs,
  };
}

/** Generates a crash of the leader, 0.2 to 1.5 seconds after `roundMs`. */
function leaderCrashAfter(random: FaultRandom, roundMs: number): Fault {
  const downMs = random.electionTimeouts(0.5, 3);
  const survivingWrites = random.writes();
  const noTrigger = null;
  const atMs = roundMs + random.between(200, 1500);
  return crash('leader', downMs, survivingWrites, noTrigger, atMs);
}

/** The membership changes of `members-and-roles`, one for each round, repeated in this order. */
const MEMBER_CHANGES = ['add', 'remove', 'move-leader', 'demote', 'promote'] as const;

/** The spare joins and leaves. Then `initialMember` is made leader, demoted and promoted. */
function memberChangeOf(round: number, spare: number, initialMember: number, atMs: number): Fault {
  const type = MEMBER_CHANGES[round % MEMBER_CHANGES.length] ?? 'add';
  if (type === 'add') return add(atMs, spare);
  return memberChange(atMs, { type, replica: type === 'remove' ? spare : initialMember });
}

export const ROLE_KILLS: readonly Scenario[] = [
  {
    name: 'roles-on-a-full-disk',
    title: 'roles are killed and restored while their log has no space',
    faults: every(2000, 10, (random, atMs) => {
      const replica = random.initialMember();
      return [
        { kind: 'kill-role', replica, downMs: random.electionTimeouts(0.1, 3), role: random.role(), atMs },
        noSpace(random, replica, ['log'], atMs + random.between(-200, 500)),
        leaderCrashAfter(random, atMs),
      ];
    }),
  },
  {
    name: 'snapshots-and-roles',
    title:
      'roles are killed, states fail, leaders stop and messages are duplicated during snapshot transfers',
    shape: ({ networkConditions }) => ({
      // Logs are truncated so early that the isolated replica needs a snapshot when it returns at `backMs`.
      // `alpha` is the delay of a membership change in slots. At least that many slots stay in the log.
      alpha: 2,
      inFlightSlots: 2,
      snapshotSlots: 1,
      networkConditions: { ...networkConditions, duplication: 0.3, reordering: 0.3, jitterMs: 20 },
    }),
    faults: every(3000, 7, (random, atMs) => {
      const replica = random.initialMember();
      const backMs = atMs + 1200;
      const laterMs = backMs + random.between(0, 600);
      // Whether the partition breaks the connections, or only silences them.
      const isDetected = random.chance(0.5);
      return [
        isolate(replica, backMs - atMs, atMs, isDetected),
        { kind: 'slow-disk', replica, factor: random.pick([10, 50, 300]), forMs: 600, atMs: backMs },
        {
          kind: 'kill-role',
          replica: random.chance(0.7) ? 'leader' : random.initialMember(),
          role: random.pick(['learner', 'learner', 'acceptor']),
          downMs: random.electionTimeouts(0.05, 1),
          atMs: backMs + random.between(0, 400),
        },
        random.chance(0.5)
          ? { kind: 'stop', replica: 'leader', downMs: random.plan.electionTimeoutMs, atMs: laterMs }
          : noSpace(random, random.initialMember(), ['state'], laterMs),
      ];
    }),
  },
  {
    name: 'members-and-roles',
    title: 'members change while roles are killed, leadership moves and disks are full',
    shape: ({ seed }) => ({ spares: 1, alpha: seed % 3 === 0 ? 8 : 2, inFlightSlots: 2, snapshotSlots: 4 }),
    faults: every(2600, 8, (random, atMs, round) => {
      const initialMember = random.initialMember();
      const kill = (replica: FaultTarget): Fault => ({
        kind: 'kill-role',
        replica,
        role: random.role(),
        downMs: random.electionTimeouts(0.01, 2),
        atMs: atMs + random.between(0, 1500),
      });
      return [
        memberChangeOf(round, random.spare, initialMember, atMs),
        kill(random.initialMember()),
        kill('leader'),
        noSpace(random, random.initialMember(), ['log', 'state'], atMs + random.between(0, 1000)),
      ];
    }),
  },
];
