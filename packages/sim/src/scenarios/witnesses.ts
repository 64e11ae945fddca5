/**
 * Simulator scenarios with witnesses. A witness is a member that votes and stores the Paxos log, but holds no keys. Two
 * data replicas and a witness survive the loss of any one of the three.
 *
 * A scenario customizes the plan (the seed-generated description) of a run. `title` states what happens and what must
 * hold. `shape` overrides settings of the plan, `faults` generates its faults, and `expect` is an extra check at the
 * end. scenario.ts and plan/plan.ts describe all fields and faults.
 *
 * `isolate(replica, forMs, atMs)` cuts a replica off, and `wipe(replica, downMs, atMs)` empties its disk. A wiped
 * replica must be readmitted before it votes again. A spare is a machine that may join later.
 */
import { crash, isolate, type FaultRandom, wipe } from '../plan/fault-random.js';
import type { Plan } from '../plan/plan.js';
import { times } from '../run/random.js';
import { add, atTimes, expectReadmitted, replace, type Scenario, shortLogs, combine } from './scenario.js';

/** Makes the last replicas witnesses: as many as possible without the witnesses alone forming a quorum. */
function withWitnesses({ replicas, seed }: Plan): Partial<Plan> {
  const witnesses = times(Math.floor((replicas - 1) / 2), (i) => replicas - i);
  return { witnesses, ...shortLogs(), snapshotSlots: seed % 4 === 0 ? 16 : 1 };
}

function dataReplica(random: FaultRandom): number {
  return random.integer(1, random.plan.replicas - random.plan.witnesses.length);
}

export const WITNESSES: readonly Scenario[] = [
  {
    name: 'witness-each-in-turn',
    title: 'two data replicas and a witness lose their disks in turn',
    shape: withWitnesses,
    faults: (random) =>
      random
        .sample(random.ids, 4)
        .map((replica, i) =>
          wipe(replica, random.electionTimeouts(0, 2), 2500 + i * 5000 + random.between(0, 1000)),
        ),
    expect: expectReadmitted,
  },
  {
    name: 'witness-holds-the-rest',
    title:
      'a data replica is away while the other one writes and then loses its disk: the witness has the rest',
    shape: withWitnesses,
    faults: atTimes([2000, 9000, 15_000], (random, atMs) => {
      const replica = dataReplica(random);
      const forMs = random.between(1500, 3500);
      const backMs = atMs + forMs + random.electionTimeouts(-0.3, 1);
      return [isolate(replica, forMs, atMs), wipe('leader', random.electionTimeouts(0.5, 4), backMs)];
    }),
    expect: expectReadmitted,
  },
  {
    name: 'witness-far-behind',
    title:
      'a witness is away until the logs are truncated past it, while data replicas return and lose disks',
    shape: withWitnesses,
    faults: atTimes([2000, 9000, 15_000], (random, atMs) => {
      // Witnesses have the highest ids.
      const witness = random.plan.replicas;
      const other = dataReplica(random);
      const forMs = random.between(1800, 2500);
      return [
        isolate(witness, forMs, atMs),
        // The logs are truncated beyond what the witness has, but not beyond what this replica has.
        isolate(other, random.between(1500, 3000), atMs + random.between(700, 1500)),
        wipe(
          random.pick([witness, dataReplica(random), dataReplica(random)]),
          random.electionTimeouts(0, 2),
          atMs + forMs + (random.chance(0.5) ? -random.between(300, 900) : random.between(0, 1500)),
        ),
      ];
    }),
    expect: expectReadmitted,
  },
  {
    name: 'witness-and-snapshots',
    title: 'a data replica dies while it sends a snapshot, and the other one and the witness lag',
    shape: (plan) => ({ ...withWitnesses(plan), spares: 1, snapshotSlots: plan.seed % 3 === 0 ? 4 : 1 }),
    faults: combine(
      // The spare stays a learner.
      ({ spare }) => add(1500, spare, false),
      atTimes([4000, 10_000, 16_000], (random, atMs) => {
        const witness = random.plan.replicas;
        return [
          isolate(dataReplica(random), random.between(1500, 3000), atMs),
          isolate(witness, random.between(200, 900), atMs + random.between(100, 900)),
          wipe(random.spare, 1, atMs + random.between(0, 1500)),
          crash(
            'leader',
            1,
            'some',
            random.crashTrigger(9, ['write', 'send']),
            atMs + random.between(300, 1800),
          ),
          wipe('leader', random.electionTimeouts(0, 3), atMs + random.between(2500, 4500)),
        ];
      }),
    ),
  },
  {
    name: 'witness-joins',
    title: 'a witness joins, or replaces a data replica, while another one lags and the logs are truncated',
    shape: ({ replicas }) => ({ spares: 1, witnesses: [replicas + 1], ...shortLogs() }),
    faults: (random) => {
      const beginMs = random.between(5000, 7000);
      const { spare: witness } = random;
      const oldMember = random.initialMember();
      return [
        isolate(random.initialMember(), random.electionTimeouts(3, 8), beginMs - 1500),
        random.chance(0.5) ? add(beginMs, witness) : replace(beginMs, oldMember, witness),
        ...[5000, 9000].map((laterMs) =>
          wipe(random.pick(['leader', witness]), random.electionTimeouts(0, 3), beginMs + laterMs),
        ),
      ];
    },
  },
  {
    name: 'witness-names-members',
    title: 'all data replicas are replaced while one is away: it comes back, knows only witnesses, and stops',
    shape: (plan) => ({
      ...withWitnesses(plan),
      // One spare for each data replica, but at most 9 machines in all.
      spares: Math.min(Math.floor(plan.replicas / 2) + 1, 9 - plan.replicas),
    }),
    faults: (random, { witnesses, spares }) => {
      const replaced = random.sample(
        random.ids.filter((id) => !witnesses.includes(id)),
        spares,
      );
      return [
        isolate(replaced[0] ?? 1, random.between(14_000, 17_000), 3500),
        ...replaced.map((oldMember, i) =>
          replace(4000 + i * 4000 + random.between(0, 500), oldMember, random.spare + i),
        ),
      ];
    },
  },
];
