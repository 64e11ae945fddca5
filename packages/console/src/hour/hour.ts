/**
 * Aggregates the last hour of metrics and incidents from all replicas (`GET /v1/hour`) into chart series and
 * descriptions. Pure functions.
 */
import { duration, shortTime } from '../parts/format.js';

export interface ReplicaHour {
  readonly id: number;
  readonly spanMs: number;
  readonly boundsMs: readonly number[];
  readonly rows: readonly {
    readonly at: number;
    readonly changes: number;
    readonly reads: number;
    /** Absent: the replica is of an older release. */
    readonly failed?: number;
    readonly times: readonly number[];
  }[];
  readonly disk: { readonly freeBytes: number; readonly totalBytes: number } | null;
  readonly freeBytes: readonly (readonly [atMs: number, bytes: number])[];
  readonly problems: readonly PastProblem[];
}

/** A time series. A sample is null if there is no data or there were no requests. */
export type Curve = readonly (number | null)[];

export interface Curves {
  readonly at: readonly number[];
  readonly changes: Curve;
  readonly reads: Curve;
  readonly failed: Curve;
  readonly p50: Curve;
  readonly p99: Curve;
}

const HOUR_MS = 3_600_000;
/** The minimum time span of a chart, even if the replicas have not been running that long. */
const SHOWN_MIN_MS = 120_000;

/**
 * `lostRows` holds the request metrics of replicas from before they crashed or restarted, as retained by the other
 * replicas.
 */
export function curvesOf(replicas: readonly ReplicaHour[], lostRows: ReplicaHour['rows'] = []): Curves {
  const [first] = replicas;
  const newest = Math.max(...replicas.map(({ rows }) => rows.at(-1)?.at ?? 0));
  if (first === undefined || newest === 0)
    return { at: [], changes: [], reads: [], failed: [], p50: [], p99: [] };
  const { spanMs, boundsMs } = first;
  const byTime = new Map<number, ReplicaHour['rows'][number][]>();
  for (const row of [...lostRows, ...replicas.flatMap(({ rows }) => rows)])
    byTime.set(row.at, [...(byTime.get(row.at) ?? []), row]);
  const oldest = Math.min(...byTime.keys());
  const length = Math.min(HOUR_MS, Math.max(SHOWN_MIN_MS, newest - oldest + spanMs)) / spanMs;
  const at = Array.from({ length }, (_, i) => newest - (length - 1 - i) * spanMs);
  const rows = at.map((time) => byTime.get(time) ?? []);
  const rate = (field: 'changes' | 'reads' | 'failed'): Curve =>
    rows.map((all) => (all.length === 0 ? null : (sum(all.map((row) => row[field] ?? 0)) * 1_000) / spanMs));
  const times = rows.map((all) => [...boundsMs, 0].map((_, i) => sum(all.map((row) => row.times[i] ?? 0))));
  return {
    at,
    changes: rate('changes'),
    reads: rate('reads'),
    failed: rate('failed'),
    p50: times.map((counts) => percentile(counts, boundsMs, 0.5)),
    p99: times.map((counts) => percentile(counts, boundsMs, 0.99)),
  };
}

/**
 * Estimates a latency percentile from histogram buckets: the time within which this fraction of the requests completed.
 * Returns null if there were no requests.
 */
export function percentile(
  counts: readonly number[],
  boundsMs: readonly number[],
  share: number,
): number | null {
  let left = sum(counts) * share;
  if (left === 0) return null;
  for (const [i, count] of counts.entries()) {
    const [from = 0, to = from] = [boundsMs[i - 1], boundsMs[i]];
    if (left <= count) return from + ((to - from) * left) / count;
    left -= count;
  }
  return boundsMs.at(-1) ?? null;
}

/** With fewer samples, every new file would look like a trend. */
const TREND_SAMPLES_MIN = 6;
const YEAR_MS = 365 * 86_400_000;

/**
 * Forecasts when a disk will be full at the current trend. Returns null if that is more than a year away, or if there
 * are too few samples. The trend is the median of the slopes between all pairs of samples (the Theil-Sen estimator), so
 * one large file does not create a trend.
 */
export function fullAt(
  { freeBytes, disk }: Pick<ReplicaHour, 'freeBytes' | 'disk'>,
  nowMs: number,
): number | null {
  if (disk === null || freeBytes.length < TREND_SAMPLES_MIN) return null;
  const slopes = freeBytes
    .flatMap(([at, bytes], i) => freeBytes.slice(i + 1).map(([later, then]) => (then - bytes) / (later - at)))
    .sort((a, b) => a - b);
  const slope = slopes[slopes.length >> 1] ?? 0;
  const leftMs = slope < 0 ? -disk.freeBytes / slope : Number.POSITIVE_INFINITY;
  return leftMs < YEAR_MS ? nowMs + leftMs : null;
}

function sum(numbers: readonly number[]): number {
  return numbers.reduce((total, one) => total + one, 0);
}

// Merges the incidents that each replica observed, and describes them in sentences. Pure functions.

export interface PastProblem {
  readonly what: string;
  readonly replica: number;
  readonly at: number;
  /** When it ended, or null if it is ongoing. */
  readonly until: number | null;
  readonly leader?: number;
  readonly why?: string;
  /** For `apart`: the replica that lost contact with `replica`, in both directions. */
  readonly other?: number;
}

interface ReportedProblem extends PastProblem {
  readonly by: number;
}

/** Replicas observe the same incident at slightly different times. */
const OVERLAP_TOLERANCE_MS = 5_000;

function overlap(a: PastProblem, b: PastProblem): boolean {
  const end = ({ until }: PastProblem): number => (until ?? Number.POSITIVE_INFINITY) + OVERLAP_TOLERANCE_MS;
  return a.at <= end(b) && b.at <= end(a);
}

/** The newest first. */
export function pastProblems(
  replicas: readonly { readonly id: number; readonly problems: readonly PastProblem[] }[],
): PastProblem[] {
  const all: ReportedProblem[] = replicas.flatMap(({ id, problems }) =>
    problems.map((problem) => ({ ...problem, by: id })),
  );
  const reporters = replicas.map(({ id }) => id);
  const corroborated = all.flatMap((problem) => {
    const against = reporters.filter((id) => contradicts(id, problem, all)).length;
    return corroborate(problem, all, against);
  });
  const merged: PastProblem[] = [];
  for (const { by: _, ...problem } of corroborated.sort((a, b) => a.at - b.at)) {
    const i = merged.findLastIndex(
      (each) =>
        each.what === problem.what &&
        each.replica === problem.replica &&
        each.other === problem.other &&
        overlap(each, problem),
    );
    const known = merged[i];
    if (known === undefined) merged.push(problem);
    else merged[i] = joined(known, problem);
  }
  return merged.reverse();
}

/**
 * Weighs one replica's report against the others. A partitioned replica sees all its peers as silent and no leader, so
 * the reports of the others take precedence.
 */
function corroborate(
  problem: ReportedProblem,
  all: readonly ReportedProblem[],
  against: number,
): readonly ReportedProblem[] {
  const { what, replica, by } = problem;
  const same = (each: ReportedProblem): boolean =>
    each.what === what && each.replica === replica && overlap(each, problem);
  const saying = new Set(all.filter(same).map((each) => each.by)).size;
  if (what === 'no-leader') return saying > against ? [problem] : [];
  if (what !== 'silent') return [problem];
  const sayingSilent = (id: number): number =>
    all.filter((each) => each.what === 'silent' && each.replica === id && overlap(each, problem)).length;
  if (sayingSilent(by) > sayingSilent(replica)) return [];
  if (saying > against) return [problem];
  return [{ ...problem, what: 'apart', replica: Math.min(by, replica), other: Math.max(by, replica) }];
}

/** True if this replica was running throughout and did not observe the incident. */
function contradicts(id: number, problem: ReportedProblem, all: readonly ReportedProblem[]): boolean {
  const own = all.filter(({ by }) => by === id);
  const wasThere = own.every(({ what, at }) => what !== 'started' || at + OVERLAP_TOLERANCE_MS < problem.at);
  const isSeen = own.some(
    (each) =>
      overlap(each, problem) &&
      (each.what === problem.what
        ? each.replica === problem.replica
        : problem.what === 'no-leader' && each.what === 'new-leader'),
  );
  return wasThere && !isSeen && id !== problem.replica;
}

function joined(a: PastProblem, b: PastProblem): PastProblem {
  const until = a.until === null || b.until === null ? null : Math.max(a.until, b.until);
  // Only the leader has the reason for its campaign.
  return { ...a, ...(b.why ? b : {}), at: Math.min(a.at, b.at), until };
}

/** What happened, and how it ended. */
export function told({ what, replica, at, until, leader = 0, why = '', other }: PastProblem): string {
  const lasted = until === null ? '' : until - at < 1_000 ? shortTime(until - at) : duration(until - at);
  const because = why === '' ? '' : `, because ${why}`;
  const state = (who: string, how: string): string =>
    until === null ? `${who} has been ${how} since.` : `${who} was ${how} for ${lasted}.`;
  switch (what) {
    case 'no-leader':
      return until === null
        ? 'No replica has led since.'
        : `No replica led for ${lasted}.${leader === 0 ? '' : ` Then replica ${leader} took over${because}.`}`;
    case 'apart':
      return until === null
        ? `Replicas ${replica} and ${other} have not heard each other since.`
        : `Replicas ${replica} and ${other} did not hear each other for ${lasted}.`;
    case 'new-leader':
      return `Replica ${replica} took over${because}.`;
    case 'full-disk':
      return state(`The disk of replica ${replica}`, 'full');
    case 'slow-disk':
      return state(`Replica ${replica}`, 'slow');
    case 'started':
      return `Replica ${replica} started.`;
    default:
      return state(`Replica ${replica}`, what);
  }
}
