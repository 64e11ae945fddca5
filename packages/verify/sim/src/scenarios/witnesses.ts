/**
 * Simulator scenarios with witnesses. A witness is a member that votes and stores the Paxos log, but holds no keys. Two
 * data replicas and a witness survive the loss of any one of the three.
 *
 * A scenario customizes the plan (the seed-generated description) of a run. `title` states what happens and what must
 * hold. `shape` overrides settings of the plan, `faults` generates its faults, and `expect` is an extra check at the
 * end. scenario.ts and plan/plan.ts describe all fields and faults.
 *
 * `isolate()` partitions a replica from the others ("away" in the titles), and `wipe()` empties its disk. The last
 * argument of both is the time of the fault. A wiped replica must be readmitted before it votes again. A spare is a
 * machine that may join later. `random.electionTimeouts(a, b)` draws a duration of a to b election timeouts.
 */
import { crash, isolate, type FaultRandom, wipe } from '../plan/fault-random.js';
import type { Fault, FaultTarget, Plan } from '../plan/plan.js';
import { times } from '../run/random.js';
import { add, atTimes, expectReadmitted, replace, type Scenario, shortLogs, combine } from './scenario.js';

/** The downtime of a process that restarts at once. */
const QUICK_RESTART_MS = 1;

/**
 * Makes the last replicas witnesses: as many as possible without the witnesses alone forming a quorum. Logs are kept
 * short: they retain 1 applied slot (`snapshotSlots`), or 16 in a quarter of the runs.
 */
function withWitnesses({ replicas, seed }: Plan): Partial<Plan> {
  const witnesses = times(Math.floor((replicas - 1) / 2), (i) => replicas - i);
  return { witnesses, ...shortLogs(), snapshotSlots: seed % 4 === 0 ? 16 : 1 };
}

function dataReplica(random: FaultRandom): number {
  return random.integer(1, random.plan.replicas - random.plan.witnesses.length);
}

function addSpareAsLearner({ spare }: FaultRandom): Fault {
  const atMs = 1500;
  const promote = false;
  return add(atMs, spare, promote);
}

/**
 * While a data replica and a witness are partitioned, the spare loses its disk and so needs a snapshot. The leader
 * crashes in the middle of its work, and later loses its disk too.
 */
function loseSnapshotSender(random: FaultRandom, atMs: number): Fault[] {
  const witness = random.plan.replicas;
  const dataReplicaLags = isolate(dataReplica(random), random.between(1500, 3000), atMs);
  const witnessLags = isolate(witness, random.between(200, 900), atMs + random.between(100, 900));
  const spareLosesDisk = wipe(random.spare, QUICK_RESTART_MS, atMs + random.between(0, 1500));
  // The crash happens at one of the leader's next 9 writes or sends. Only some of its unfinished writes reach the disk.
  const trigger = random.crashTrigger(9, ['write', 'send']);
  const survivingWrites = 'some';
  const crashAtMs = atMs + random.between(300, 1800);
  const leaderCrashes = crash('leader', QUICK_RESTART_MS, survivingWrites, trigger, crashAtMs);
  const leaderDownMs = random.electionTimeouts(0, 3);
  const leaderLosesDisk = wipe('leader', leaderDownMs, atMs + random.between(2500, 4500));
  return [dataReplicaLags, witnessLags, spareLosesDisk, leaderCrashes, leaderLosesDisk];
}

export const WITNESSES: readonly Scenario[] = [
  {
    name: 'witness-each-in-turn',
    title: 'two data replicas and a witness lose their disks in turn',
    shape: withWitnesses,
    faults: (random) =>
      random.sample(random.ids, 4).map((replica, i) => {
        const downMs = random.electionTimeouts(0, 2);
        const atMs = 2500 + i * 5000 + random.between(0, 1000);
        return wipe(replica, downMs, atMs);
      }),
    expect: expectReadmitted,
  },
  {
    name: 'witness-holds-the-rest',
    title:
      'a data replica is away while the other one writes and then loses its disk: the witness has the rest',
    shape: withWitnesses,
    faults: atTimes([2000, 9000, 15_000], (random, atMs) => {
      const replica = dataReplica(random);
      const isolatedMs = random.between(1500, 3500);
      // The leader loses its disk at about the time when the partition ends.
      const wipeAtMs = atMs + isolatedMs + random.electionTimeouts(-0.3, 1);
      const downMs = random.electionTimeouts(0.5, 4);
      return [isolate(replica, isolatedMs, atMs), wipe('leader', downMs, wipeAtMs)];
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
      const laggard = dataReplica(random);
      const witnessIsolatedMs = random.between(1800, 2500);
      // The laggard is partitioned later, so the logs are truncated beyond what the witness has, but not beyond what
      // the laggard has.
      const laggardIsolatedMs = random.between(1500, 3000);
      const laggardAtMs = atMs + random.between(700, 1500);
      // A disk is lost shortly before or after the witness returns.
      const wiped = random.pick([witness, dataReplica(random), dataReplica(random)]);
      const downMs = random.electionTimeouts(0, 2);
      const afterReturnMs = random.chance(0.5) ? -random.between(300, 900) : random.between(0, 1500);
      return [
        isolate(witness, witnessIsolatedMs, atMs),
        isolate(laggard, laggardIsolatedMs, laggardAtMs),
        wipe(wiped, downMs, atMs + witnessIsolatedMs + afterReturnMs),
      ];
    }),
    expect: expectReadmitted,
  },
  {
    name: 'witness-and-snapshots',
    title: 'a data replica dies while it sends a snapshot, and the other one and the witness lag',
    shape: (plan) => ({ ...withWitnesses(plan), spares: 1, snapshotSlots: plan.seed % 3 === 0 ? 4 : 1 }),
    faults: combine(addSpareAsLearner, atTimes([4000, 10_000, 16_000], loseSnapshotSender)),
  },
  {
    name: 'witness-joins',
    title: 'a witness joins, or replaces a data replica, while another one lags and the logs are truncated',
    shape: ({ replicas }) => ({ spares: 1, witnesses: [replicas + 1], ...shortLogs() }),
    faults: (random) => {
      const beginMs = random.between(5000, 7000);
      const { spare: witness } = random;
      const oldMember = random.initialMember();
      const memberLags = isolate(random.initialMember(), random.electionTimeouts(3, 8), beginMs - 1500);
      const witnessJoins = random.chance(0.5) ? add(beginMs, witness) : replace(beginMs, oldMember, witness);
      const diskLosses = [5000, 9000].map((laterMs) => {
        const wiped = random.pick<FaultTarget>(['leader', witness]);
        const downMs = random.electionTimeouts(0, 3);
        return wipe(wiped, downMs, beginMs + laterMs);
      });
      return [memberLags, witnessJoins, ...diskLosses];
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
      // The first of them is partitioned from before the first replacement on, for 14 to 17 s.
      const isolatedAtMs = 3500;
      const isolatedMs = random.between(14_000, 17_000);
      const replacements = replaced.map((oldMember, i) => {
        const atMs = 4000 + i * 4000 + random.between(0, 500);
        return replace(atMs, oldMember, random.spare + i);
      });
      return [isolate(replaced[0] ?? 1, isolatedMs, isolatedAtMs), ...replacements];
    },
  },
];
