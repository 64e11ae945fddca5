/**
 * Scenarios with witnesses. Two data replicas and a third replica that only votes survive the loss of any one of the
 * three.
 */
import { crash, cutOff, type FaultRandom, wipe } from '../plan/fault-random.js';
import type { Plan } from '../plan/plan.js';
import { times } from '../run/random.js';
import { add, at, expectReadmitted, replace, type Scenario, shortLogs, together } from './scenario.js';

/** Makes the last replicas witnesses: as many as possible without the witnesses alone forming a quorum. */
function withWitnesses({ replicas, seed }: Plan): Partial<Plan> {
  const witnesses = times(Math.floor((replicas - 1) / 2), (i) => replicas - i);
  return { witnesses, ...shortLogs(), snapshotSlots: seed % 4 === 0 ? 16 : 1 };
}

function dataReplica(dice: FaultRandom): number {
  return dice.integer(1, dice.plan.replicas - dice.plan.witnesses.length);
}

export const WITNESSES: readonly Scenario[] = [
  {
    name: 'witness-each-in-turn',
    title: 'two data replicas and a witness lose their disks in turn',
    shape: withWitnesses,
    faults: (dice) =>
      dice
        .sample(dice.ids, 4)
        .map((replica, i) => wipe(replica, dice.elections(0, 2), 2500 + i * 5000 + dice.between(0, 1000))),
    expect: expectReadmitted,
  },
  {
    name: 'witness-holds-the-rest',
    title:
      'a data replica is away while the other one writes and then loses its disk: the witness has the rest',
    shape: withWitnesses,
    faults: at([2000, 9000, 15_000], (dice, atMs) => {
      const replica = dataReplica(dice);
      const forMs = dice.between(1500, 3500);
      const backMs = atMs + forMs + dice.elections(-0.3, 1);
      return [cutOff(replica, forMs, atMs), wipe('leader', dice.elections(0.5, 4), backMs)];
    }),
    expect: expectReadmitted,
  },
  {
    name: 'witness-far-behind',
    title:
      'a witness is away until the logs are truncated past it, while data replicas return and lose disks',
    shape: withWitnesses,
    faults: at([2000, 9000, 15_000], (dice, atMs) => {
      const witness = dice.plan.replicas;
      const other = dataReplica(dice);
      const forMs = dice.between(1800, 2500);
      return [
        cutOff(witness, forMs, atMs),
        // The logs are truncated beyond what the witness has, but not beyond what this replica has.
        cutOff(other, dice.between(1500, 3000), atMs + dice.between(700, 1500)),
        wipe(
          dice.pick([witness, dataReplica(dice), dataReplica(dice)]),
          dice.elections(0, 2),
          atMs + forMs + (dice.chance(0.5) ? -dice.between(300, 900) : dice.between(0, 1500)),
        ),
      ];
    }),
    expect: expectReadmitted,
  },
  {
    name: 'witness-and-snapshots',
    title: 'a data replica dies while it sends a snapshot, and the other one and the witness lag',
    shape: (plan) => ({ ...withWitnesses(plan), spares: 1, snapshotSlots: plan.seed % 3 === 0 ? 4 : 1 }),
    faults: together(
      // The spare stays a learner.
      ({ spare }) => add(1500, spare, false),
      at([4000, 10_000, 16_000], (dice, atMs) => {
        const witness = dice.plan.replicas;
        return [
          cutOff(dataReplica(dice), dice.between(1500, 3000), atMs),
          cutOff(witness, dice.between(200, 900), atMs + dice.between(100, 900)),
          wipe(dice.spare, 1, atMs + dice.between(0, 1500)),
          crash('leader', 1, 'some', dice.fuse(9, ['write', 'send']), atMs + dice.between(300, 1800)),
          wipe('leader', dice.elections(0, 3), atMs + dice.between(2500, 4500)),
        ];
      }),
    ),
  },
  {
    name: 'witness-joins',
    title: 'a witness joins, or replaces a data replica, while another one lags and the logs are truncated',
    shape: ({ replicas }) => ({ spares: 1, witnesses: [replicas + 1], ...shortLogs() }),
    faults: (dice) => {
      const beginMs = dice.between(5000, 7000);
      const { spare: witness } = dice;
      const leaves = dice.founder();
      return [
        cutOff(dice.founder(), dice.elections(3, 8), beginMs - 1500),
        dice.chance(0.5) ? add(beginMs, witness) : replace(beginMs, leaves, witness),
        ...[5000, 9000].map((laterMs) =>
          wipe(dice.pick(['leader', witness]), dice.elections(0, 3), beginMs + laterMs),
        ),
      ];
    },
  },
  {
    name: 'witness-names-members',
    title: 'all data replicas are replaced while one is away: it comes back, knows only witnesses, and stops',
    shape: (plan) => ({
      ...withWitnesses(plan),
      spares: Math.min(Math.floor(plan.replicas / 2) + 1, 9 - plan.replicas),
    }),
    faults: (dice, { witnesses, spares }) => {
      const leavers = dice.sample(
        dice.ids.filter((id) => !witnesses.includes(id)),
        spares,
      );
      return [
        cutOff(leavers[0] ?? 1, dice.between(14_000, 17_000), 3500),
        ...leavers.map((leaves, i) =>
          replace(4000 + i * 4000 + dice.between(0, 500), leaves, dice.spare + i),
        ),
      ];
    },
  },
];
