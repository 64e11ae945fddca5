/** What a scenario is, and the draws, shapes and expectations that several scenarios share. */
import { liveness } from '../judges/violation.js';
import { ask, type Dice } from '../plan/dice.js';
import type { ClientPlan, Fault, FaultAction, Fuse, Plan, Weather, WritesAtCrash } from '../plan/plan.js';
import type { Cluster } from '../run/cluster.js';
import { times } from '../run/random.js';
import type { Operator } from '../workload/operator.js';

/** What a scenario can look at when its run has ended. */
export interface EndedRun extends Cluster {
  readonly operator: Operator;
  /** Reasons of the starts that were refused. */
  readonly refusals: readonly string[];
}

/** Draws one fault or several. */
export type Draw = (dice: Dice, plan: Plan) => Fault | Fault[];
/** The same for the `i`th of several moments. */
export type DrawAt = (dice: Dice, atMs: number, i: number) => Fault | Fault[];

export interface Scenario {
  readonly name: string;
  /** What happens and what must come of it, in a line for --list. */
  readonly title: string;
  /** The scenario makes no sense with fewer replicas. Absent: 3. */
  readonly replicasMin?: number;
  /** Says what is different from the drawn plan. Its operations are added to the drawn ones. */
  readonly shape?: (plan: Plan) => Partial<Plan>;
  /** How many operations use the data model. Absent: drawn. */
  readonly data?: number;
  readonly faults: Draw;
  /** Moves the `i`th operation to another time. */
  readonly moves?: (atMs: number, plan: Plan, i: number) => number;
  /**
   * True when more disks are lost than the members survive. The cluster need not recover; only its safety is
   * judged.
   */
  readonly isHopeless?: boolean;
  /** Throws when the expected result is missing. Called after every judge has passed the run. */
  readonly expect?: (run: EndedRun) => void;
}

// When faults strike

export function together(...draws: readonly Draw[]): Draw {
  return (dice, plan) => draws.flatMap((draw) => draw(dice, plan));
}

export function firstThree(draw: Draw): Draw {
  return (dice, plan) => [draw(dice, plan)].flat().slice(0, 3);
}

export function at(moments: readonly number[], draw: DrawAt): Draw {
  return (dice) => moments.flatMap((atMs, i) => draw(dice, atMs, i));
}

/** Draws faults `count` times, from when the cluster is founded. */
export function every(periodMs: number, count: number, draw: DrawAt): Draw {
  return at(
    times(count, (i) => 1500 + i * periodMs),
    draw,
  );
}

/** Draws a fault `least` to `most` times, at random moments. */
export function often(least: number, most: number, draw: (dice: Dice) => FaultAction): Draw {
  return (dice, { calmMs }) =>
    times(dice.integer(least, most), () => ({ ...draw(dice), atMs: dice.between(1500, calmMs - 1000) }));
}

/** Draws single faults, far enough apart for a failover between them. */
export function apart(draw: (dice: Dice) => FaultAction): Draw {
  return at([4000, 9000, 14_000], (dice, atMs) => ({ ...draw(dice), atMs: atMs + dice.between(0, 500) }));
}

// Faults

export function crashes(writes: WritesAtCrash, what: Fuse['what'] | null): Draw {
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

// Shapes

export const MILD: Weather = { loss: 0, duplication: 0, reordering: 0, delayMs: 0.5, jitterMs: 1 };

export function clientsWith({ clients }: Plan, change: Partial<ClientPlan>): Partial<Plan> {
  return { clients: clients.map((client) => ({ ...client, ...change })) };
}

/** Logs are cut as early as possible, so a replica that lags needs a snapshot. */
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
    weather: MILD,
    syncMs: 0.5,
    ...clientsWith(plan, { attemptMs: 200, deadlineMs: 6000, loyalty: 0, slowMs: 0 }),
  };
}

// Expectations

/** Fails unless every founder that lost its directory votes again with its new incarnation. */
export function expectReadmitted({ votes: { chain }, hosts }: EndedRun): void {
  for (const { replicaId, incarnation } of chain.founding?.members ?? []) {
    const host = hosts[replicaId - 1];
    if (host?.identity?.incarnation === incarnation) continue;
    const member = chain.members.find((one) => one.incarnation === host?.identity?.incarnation);
    if (member === undefined || member.role === 'learner' || host?.replica?.node.status().votes !== true)
      throw liveness('members', `replica ${replicaId} lost its disk and does not vote again`);
  }
}
