/** Scenarios in which Paxos roles are killed and restored while other faults affect the same machines. */
import { ask, crash, cutOff, type FaultRandom } from '../plan/fault-random.js';
import type { Fault, Target } from '../plan/plan.js';
import { add, every, type Scenario } from './scenario.js';

/** Generates a disk-full write error that ends before anything times out. */
function noSpace(
  dice: FaultRandom,
  replica: number,
  parts: readonly ('log' | 'state')[],
  atMs: number,
): Fault {
  return {
    kind: 'write-error',
    replica,
    part: dice.pick(parts),
    error: 'no-space',
    extent: dice.pick(['once', 'always']),
    forMs: dice.between(10, 500),
    atMs,
  };
}

export const ROLE_KILLS: readonly Scenario[] = [
  {
    name: 'roles-on-a-full-disk',
    title: 'roles are killed and restored while their log has no space',
    faults: every(2000, 10, (dice, atMs) => {
      const replica = dice.founder();
      return [
        { kind: 'kill-role', replica, downMs: dice.elections(0.1, 3), role: dice.role(), atMs },
        noSpace(dice, replica, ['log'], atMs + dice.between(-200, 500)),
        crash('leader', dice.elections(0.5, 3), dice.writes(), null, atMs + dice.between(200, 1500)),
      ];
    }),
  },
  {
    name: 'snapshots-and-roles',
    title:
      'roles are killed, states fail, leaders stop and messages are duplicated during snapshot transfers',
    shape: ({ weather }) => ({
      alpha: 2,
      inFlightSlots: 2,
      snapshotSlots: 1,
      weather: { ...weather, duplication: 0.3, reordering: 0.3, jitterMs: 20 },
    }),
    faults: every(3000, 7, (dice, atMs) => {
      const replica = dice.founder();
      const backMs = atMs + 1200;
      const laterMs = backMs + dice.between(0, 600);
      return [
        cutOff(replica, backMs - atMs, atMs, dice.chance(0.5)),
        { kind: 'slow-disk', replica, factor: dice.pick([10, 50, 300]), forMs: 600, atMs: backMs },
        {
          kind: 'kill-role',
          replica: dice.chance(0.7) ? 'leader' : dice.founder(),
          role: dice.pick(['learner', 'learner', 'acceptor']),
          downMs: dice.elections(0.05, 1),
          atMs: backMs + dice.between(0, 400),
        },
        dice.chance(0.5)
          ? { kind: 'stop', replica: 'leader', downMs: dice.plan.electionTimeoutMs, atMs: laterMs }
          : noSpace(dice, dice.founder(), ['state'], laterMs),
      ];
    }),
  },
  {
    name: 'members-and-roles',
    title: 'members change while roles are killed, leadership moves and disks are full',
    shape: ({ seed }) => ({ spares: 1, alpha: seed % 3 === 0 ? 8 : 2, inFlightSlots: 2, snapshotSlots: 4 }),
    faults: every(2600, 8, (dice, atMs, i) => {
      const founder = dice.founder();
      const type = ([null, 'remove', 'move-leader', 'demote', 'promote'] as const)[i % 5];
      const kill = (replica: Target): Fault => ({
        kind: 'kill-role',
        replica,
        role: dice.role(),
        downMs: dice.elections(0.01, 2),
        atMs: atMs + dice.between(0, 1500),
      });
      return [
        // The spare joins and leaves. Then a founding member is made leader, demoted and promoted.
        type ? ask(atMs, { type, replica: type === 'remove' ? dice.spare : founder }) : add(atMs, dice.spare),
        kill(dice.founder()),
        kill('leader'),
        noSpace(dice, dice.founder(), ['log', 'state'], atMs + dice.between(0, 1000)),
      ];
    }),
  },
];
