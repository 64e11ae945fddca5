/** The definition of a scenario, and the fault generators, plan overrides and expectations that scenarios share. */
import { liveness } from '../checkers/violation.js';
import { ask, type FaultRandom } from '../plan/fault-random.js';
import type {
  ClientPlan,
  Fault,
  FaultAction,
  CrashTrigger,
  Plan,
  NetworkConditions,
  WritesAtCrash,
} from '../plan/plan.js';
import type { Cluster } from '../run/cluster.js';
import { times } from '../run/random.js';
import type { Operator } from '../workload/operator.js';

/** What a scenario can inspect after its run has ended. */
export interface EndedRun extends Cluster {
  readonly operator: Operator;
  /** The reasons for which processes refused to start. */
  readonly refusals: readonly string[];
}

/** Generates one or more faults. */
export type FaultGenerator = (dice: FaultRandom, plan: Plan) => Fault | Fault[];
/** Generates one or more faults for the `i`th of several points in time. */
export type TimedFaultGenerator = (dice: FaultRandom, atMs: number, i: number) => Fault | Fault[];

export interface Scenario {
  readonly name: string;
  /** A one-line description of the faults and the expected outcome, for --list. */
  readonly title: string;
  /** The smallest cluster size for which the scenario makes sense. Default: 3. */
  readonly replicasMin?: number;
  /** Returns overrides for the generated plan. Any operations that it returns are added to the generated ones. */
  readonly shape?: (plan: Plan) => Partial<Plan>;
  /** Scales the number of operations that use the data model. Default: chosen at random. */
  readonly data?: number;
  readonly faults: FaultGenerator;
  /** Moves the `i`th operation to another time. */
  readonly moves?: (atMs: number, plan: Plan, i: number) => number;
  /**
   * True if more disks are lost than the membership tolerates. The cluster need not recover; only safety is checked.
   */
  readonly isHopeless?: boolean;
  /** Throws if the expected outcome did not occur. Called after the run has passed all invariant checkers. */
  readonly expect?: (run: EndedRun) => void;
}

// Timing of faults

export function together(...draws: readonly FaultGenerator[]): FaultGenerator {
  return (dice, plan) => draws.flatMap((draw) => draw(dice, plan));
}

export function firstThree(draw: FaultGenerator): FaultGenerator {
  return (dice, plan) => [draw(dice, plan)].flat().slice(0, 3);
}

export function at(moments: readonly number[], draw: TimedFaultGenerator): FaultGenerator {
  return (dice) => moments.flatMap((atMs, i) => draw(dice, atMs, i));
}

/** Generates faults `count` times, periodically, starting once the cluster is bootstrapped. */
export function every(periodMs: number, count: number, draw: TimedFaultGenerator): FaultGenerator {
  return at(
    times(count, (i) => 1500 + i * periodMs),
    draw,
  );
}

/** Generates a fault `least` to `most` times, at random times. */
export function often(least: number, most: number, draw: (dice: FaultRandom) => FaultAction): FaultGenerator {
  return (dice, { calmMs }) =>
    times(dice.integer(least, most), () => ({ ...draw(dice), atMs: dice.between(1500, calmMs - 1000) }));
}

/** Generates single faults, far enough apart for a failover between them. */
export function apart(draw: (dice: FaultRandom) => FaultAction): FaultGenerator {
  return at([4000, 9000, 14_000], (dice, atMs) => ({ ...draw(dice), atMs: atMs + dice.between(0, 500) }));
}

// Faults

export function crashes(writes: WritesAtCrash, what: CrashTrigger['what'] | null): FaultGenerator {
  return often(4, 10, (dice) => ({
    kind: 'crash',
    replica: dice.anybody(),
    downMs: dice.elections(0.1, 4),
    writes,
    sideLags: dice.chance(0.5),
    fuse: what && { what, count: dice.integer(1, 8) },
  }));
}

export function add(atMs: number, replica: number, promote = true): Fault {
  return ask(atMs, { type: 'add', replica, promote });
}

export function replace(atMs: number, leaves: number, replica: number): Fault {
  return ask(atMs, { type: 'replace', replica, leaves });
}

// Plan overrides

export const GOOD_NETWORK: NetworkConditions = {
  loss: 0,
  duplication: 0,
  reordering: 0,
  delayMs: 0.5,
  jitterMs: 1,
};

export function clientsWith({ clients }: Plan, change: Partial<ClientPlan>): Partial<Plan> {
  return { clients: clients.map((client) => ({ ...client, ...change })) };
}

/** Truncates logs as early as possible, so that a lagging replica needs a snapshot. */
export function shortLogs(): Partial<Plan> {
  return { alpha: 2, snapshotSlots: 1, batchCommands: 1 };
}

/** Gives the cluster kvd's default timing and a good network. */
export function kvdTiming(plan: Plan): Partial<Plan> {
  return {
    tickMs: 20,
    heartbeatMs: 60,
    electionTimeoutMs: 400,
    drift: plan.drift.map(() => 1),
    weather: GOOD_NETWORK,
    syncMs: 0.5,
    ...clientsWith(plan, { attemptMs: 200, deadlineMs: 6000, loyalty: 0, slowMs: 0 }),
  };
}

// Expectations

/** Fails unless every founding member that lost its directory votes again with its new incarnation. */
export function expectReadmitted({ votes: { chain }, hosts }: EndedRun): void {
  for (const { replicaId, incarnation } of chain.founding?.members ?? []) {
    const host = hosts[replicaId - 1];
    if (host?.identity?.incarnation === incarnation) continue;
    const member = chain.members.find((one) => one.incarnation === host?.identity?.incarnation);
    if (member === undefined || member.role === 'learner' || host?.replica?.node.status().votes !== true)
      throw liveness('members', `replica ${replicaId} lost its disk and does not vote again`);
  }
}
