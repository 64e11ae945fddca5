/** Merges the incidents that each replica observed, and describes them in sentences. Pure functions. */
import { duration, shortTime } from '../ui/format.js';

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
    until === null ? `${who} has been ${how} since then.` : `${who} was ${how} for ${lasted}.`;
  switch (what) {
    case 'no-leader':
      return until === null
        ? 'There has been no leader since then.'
        : `There was no leader for ${lasted}.${leader === 0 ? '' : ` Then replica ${leader} became the leader${because}.`}`;
    case 'apart':
      return until === null
        ? `Replicas ${replica} and ${other} have been unable to reach each other since then.`
        : `Replicas ${replica} and ${other} could not reach each other for ${lasted}.`;
    case 'new-leader':
      return `Replica ${replica} became the leader${because}.`;
    case 'full-disk':
      return state(`The disk of replica ${replica}`, 'full');
    case 'slow-disk':
      return state(`Replica ${replica}`, 'slow');
    case 'silent':
      return state(`Replica ${replica}`, 'unreachable');
    case 'started':
      return `Replica ${replica} started.`;
    default:
      return state(`Replica ${replica}`, what);
  }
}
