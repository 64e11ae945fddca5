/**
 * The definition of a scenario, and the fault generators, plan overrides and expectations that scenarios share.
 *
 * A scenario is a named kind of simulator run that targets one situation. The seed still determines its timing and its
 * targets.
 *
 * Each run follows a plan (plan/plan.ts): the cluster's settings, its faults and its client operations, all generated
 * from the seed. Faults end at the plan's `faultsEndMs`.
 */
import type { StaleReadChecker } from '../checkers/stale-reads.js';
import { liveness } from '../checkers/violation.js';
import type { WorkflowChecker } from '../checkers/workflows.js';
import { memberChange, type FaultRandom } from '../plan/fault-random.js';
import type {
  ClientPlan,
  Fault,
  FaultAction,
  CrashTrigger,
  Plan,
  NetworkConditions,
  WritesAtCrash,
} from '../plan/plan.js';
import type { BitRot } from '../faults/bit-rot.js';
import type { SimCluster } from '../run/cluster.js';
import { times } from '../run/random.js';
import type { Operator } from '../workload/operator.js';

/** What a scenario can inspect after its run has ended. */
export interface EndedRun extends SimCluster {
  readonly operator: Operator;
  readonly bitRot: BitRot;
  readonly staleReads: StaleReadChecker;
  readonly workflows: WorkflowChecker;
  /** The reasons for which processes refused to start. */
  readonly refusals: readonly string[];
}

/** Generates one or more faults. */
export type FaultGenerator = (random: FaultRandom, plan: Plan) => Fault | Fault[];
/** Generates one or more faults for the `i`th of several points in time. */
export type TimedFaultGenerator = (random: FaultRandom, atMs: number, i: number) => Fault | Fault[];

export interface Scenario {
  readonly name: string;
  /** A one-line description of the faults and the expected outcome, for --list. */
  readonly title: string;
  /** The smallest cluster size for which the scenario makes sense. Default: 3. */
  readonly replicasMin?: number;
  /** Returns overrides for the generated plan. Any operations that it returns are added to the generated ones. */
  readonly shape?: (plan: Plan) => Partial<Plan>;
  /** Scales the number of operations beyond basic reads and writes, such as transactions. Default: random. */
  readonly dataOperationScale?: number;
  /** True if the run has only the operations that `shape` returns, and no generated ones. */
  readonly hasOwnOperations?: boolean;
  readonly faults: FaultGenerator;
  /** Returns a new start time for the plan's `i`th client operation, which was to start at `atMs`. */
  readonly retime?: (atMs: number, plan: Plan, i: number) => number;
  /**
   * True if more disks are lost than the membership tolerates. The cluster need not recover; only safety is checked.
   */
  readonly isUnrecoverable?: boolean;
  /** Throws if the expected outcome did not occur. Called after the run has passed all invariant checkers. */
  readonly expect?: (run: EndedRun) => void;
}

// Timing of faults

export function combine(...draws: readonly FaultGenerator[]): FaultGenerator {
  return (random, plan) => draws.flatMap((draw) => draw(random, plan));
}

export function firstThree(draw: FaultGenerator): FaultGenerator {
  return (random, plan) => [draw(random, plan)].flat().slice(0, 3);
}

export function atTimes(moments: readonly number[], draw: TimedFaultGenerator): FaultGenerator {
  return (random) => moments.flatMap((atMs, i) => draw(random, atMs, i));
}

/** Generates faults `count` times, periodically, starting once the cluster is bootstrapped. */
export function every(periodMs: number, count: number, draw: TimedFaultGenerator): FaultGenerator {
  return atTimes(
    times(count, (i) => 1500 + i * periodMs),
    draw,
  );
}

/** Generates a fault `min` to `max` times, at random times. */
export function atRandomTimes(
  min: number,
  max: number,
  draw: (random: FaultRandom) => FaultAction,
): FaultGenerator {
  return (random, { faultsEndMs }) =>
    times(random.integer(min, max), () => ({
      ...draw(random),
      atMs: random.between(1500, faultsEndMs - 1000),
    }));
}

/** Generates single faults, far enough apart for a failover between them. */
export function spacedOut(draw: (random: FaultRandom) => FaultAction): FaultGenerator {
  return atTimes([4000, 9000, 14_000], (random, atMs) => ({
    ...draw(random),
    atMs: atMs + random.between(0, 500),
  }));
}

// Faults

/**
 * Generates 4 to 10 crashes. `writes` says how many of the process's unfinished writes reach the disk. If `ioKind` is
 * set, each crash occurs in the middle of a send or a write.
 */
export function crashes(writes: WritesAtCrash, ioKind: CrashTrigger['ioKind'] | null): FaultGenerator {
  return atRandomTimes(4, 10, (random) => ({
    kind: 'crash',
    replica: random.anyReplica(),
    downMs: random.electionTimeouts(0.1, 4),
    writes,
    // Whether the ack file reverts to an older version, as in a power failure.
    revertsAckFile: random.chance(0.5),
    // Delays the crash until the process has sent or written `count` times.
    trigger: ioKind && { ioKind, count: random.integer(1, 8) },
  }));
}

/** Requests that `replica` join the cluster. If `promote` is false, it stays a non-voting learner. */
export function add(atMs: number, replica: number, promote = true): Fault {
  return memberChange(atMs, { type: 'add', replica, promote });
}

/** Requests that `replica` join, and that `oldMember` be removed once `replica` has caught up. */
export function replace(atMs: number, oldMember: number, replica: number): Fault {
  return memberChange(atMs, { type: 'replace', replica, replaces: oldMember });
}

// Plan overrides

export const GOOD_NETWORK: NetworkConditions = {
  loss: 0,
  duplication: 0,
  reordering: 0,
  delayMs: 0.5,
  jitterMs: 1,
};

/** Overrides these settings for every client of the plan. */
export function clientsWith({ clients }: Plan, change: Partial<ClientPlan>): Partial<Plan> {
  return { clients: clients.map((client) => ({ ...client, ...change })) };
}

/** Truncates logs as early as possible, so that a lagging replica needs a snapshot. */
export function shortLogs(): Partial<Plan> {
  return { alpha: 2, snapshotSlots: 1, batchCommands: 1 };
}

/** Gives the cluster kvd's default timing and a good network. */
export function defaultTiming(plan: Plan): Partial<Plan> {
  return {
    tickMs: 20,
    heartbeatMs: 60,
    electionTimeoutMs: 400,
    clockRates: plan.clockRates.map(() => 1),
    networkConditions: GOOD_NETWORK,
    syncMs: 0.5,
    ...clientsWith(plan, { attemptMs: 200, deadlineMs: 6000, stickiness: 0, responseDelayMs: 0 }),
  };
}

// Expectations

/**
 * Fails unless every initial member that lost its data directory votes again with its new incarnation (the identity of
 * its new directory). `chain` lists the configurations chosen in the run: `initial` is the first, and `members` are
 * those of the latest.
 */
export function expectReadmitted({ protocol: { chain }, hosts }: EndedRun): void {
  for (const { replicaId, incarnation } of chain.initial?.members ?? []) {
    const host = hosts[replicaId - 1];
    if (host?.identity?.incarnation === incarnation) continue;
    const member = chain.members.find((one) => one.incarnation === host?.identity?.incarnation);
    if (
      member === undefined ||
      member.role === 'learner' ||
      host?.replica?.log.internals.node.status().votes !== true
    )
      throw liveness('members', `replica ${replicaId} lost its disk and does not vote again`);
  }
}
