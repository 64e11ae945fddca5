/**
 * The liveness checks of the scenarios with sites (sites.ts): where the leader is, and how long clients have to wait.
 * Sites are given by their index in the plan. Client N is at site N.
 */
import { liveness } from '../checkers/violation.js';
import type { EndedRun } from './scenario.js';

/** A period of virtual time. */
export interface Period {
  readonly fromMs: number;
  readonly untilMs: number;
}

/** A read that takes less than this was served at the client's own site. The nearest other one is 30 ms away. */
const LOCAL_READ_MS = 30;

/** The replicas that became leader during the period, in order. */
export function electedDuring({ leaderships }: EndedRun, { fromMs, untilMs }: Period): number[] {
  return leaderships.filter(({ atMs }) => atMs > fromMs && atMs <= untilMs).map(({ id }) => id);
}

/** Fails unless the leader is at the site when the period begins, and no election is won until it ends. */
export function expectLeaderAt(run: EndedRun, site: number, period: Period): void {
  const { sites } = run.plan;
  const leader = run.leaderships.findLast(({ atMs }) => atMs <= period.fromMs)?.id ?? 0;
  const successors = electedDuring(run, period);
  if (sites?.placement[leader - 1] === site && successors.length === 0) return;
  throw liveness(
    'leader-preference',
    `one leader at site ${sites?.names[site]} was expected ${describe(period)}, ` +
      `but the leaders were ${[leader, ...successors].join(', ')}`,
  );
}

/** Fails unless the client completed a write that it began during the period, before the period ended. */
export function expectWrite({ staleReads }: EndedRun, client: number, period: Period): void {
  const hasWritten = staleReads.acknowledgments.some(
    (write) => write.client === client && write.beganMs >= period.fromMs && write.atMs <= period.untilMs,
  );
  if (!hasWritten) throw liveness('failover', `client ${client} completed no write ${describe(period)}`);
}

/** Fails unless every selected stale read that the client began during the period was served at its own site. */
export function expectLocalReads(
  { staleReads }: EndedRun,
  client: number,
  selection: 'with-bound' | 'without-bound',
  period: Period,
): void {
  const reads = staleReads.reads.filter(
    (read) =>
      read.client === client &&
      (read.maxStalenessMs !== null) === (selection === 'with-bound') &&
      read.beganMs >= period.fromMs &&
      read.beganMs < period.untilMs,
  );
  if (reads.length === 0)
    throw liveness('stale-reads', `client ${client} completed no stale read ${describe(period)}`);
  const slow = reads.find((read) => !read.isServed || read.endedMs - read.beganMs >= LOCAL_READ_MS);
  if (slow === undefined) return;
  throw liveness(
    'stale-reads',
    `the stale read that client ${client} began at ${slow.beganMs.toFixed(0)} ms ` +
      `${slow.isServed ? 'was served' : 'failed'} after ${(slow.endedMs - slow.beganMs).toFixed(0)} ms`,
  );
}

function describe({ fromMs, untilMs }: Period): string {
  return `from ${fromMs.toFixed(0)} to ${untilMs.toFixed(0)} ms`;
}
