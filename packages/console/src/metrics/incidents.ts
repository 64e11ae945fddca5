/** Merges the incidents that each replica observed, and describes them in sentences. Pure functions. */
import { formatDuration, formatLatency } from '../ui/format.js';

export interface Incident {
  /**
   * The kind of incident: `no-leader`, `new-leader`, `silent` (unreachable), `full-disk`, `slow-disk` or `started`.
   * This file adds `apart`: two replicas could not reach each other.
   */
  readonly what: string;
  /** The affected replica, or 0 for the whole cluster. */
  readonly replica: number;
  readonly at: number;
  /** When it ended, or null if it is ongoing. */
  readonly until: number | null;
  /** The leader after the incident, and in `why` the reason for its campaign. */
  readonly leader?: number;
  readonly why?: string;
  /** For `apart`: the replica that lost contact with `replica`, in both directions. */
  readonly other?: number;
}

interface ReportedIncident extends Incident {
  readonly reporter: number;
}

/** Replicas observe the same incident at slightly different times. */
const OVERLAP_TOLERANCE_MS = 5_000;

function overlap(a: Incident, b: Incident): boolean {
  const end = ({ until }: Incident): number => (until ?? Number.POSITIVE_INFINITY) + OVERLAP_TOLERANCE_MS;
  return a.at <= end(b) && b.at <= end(a);
}

/** Merges the incidents (`problems`) that the replicas report into one list, newest first. */
export function mergeIncidents(
  replicas: readonly { readonly id: number; readonly problems: readonly Incident[] }[],
): Incident[] {
  const all: ReportedIncident[] = replicas.flatMap(({ id, problems }) =>
    problems.map((incident) => ({ ...incident, reporter: id })),
  );
  const reporters = replicas.map(({ id }) => id);
  const corroborated = all.flatMap((incident) => {
    const contradicting = reporters.filter((id) => contradicts(id, incident, all)).length;
    return corroborate(incident, all, contradicting);
  });
  const merged: Incident[] = [];
  for (const { reporter: _, ...incident } of corroborated.sort((a, b) => a.at - b.at)) {
    const i = merged.findLastIndex(
      (each) =>
        each.what === incident.what &&
        each.replica === incident.replica &&
        each.other === incident.other &&
        overlap(each, incident),
    );
    const known = merged[i];
    if (known === undefined) merged.push(incident);
    else merged[i] = mergeReports(known, incident);
  }
  return merged.reverse();
}

/**
 * Weighs one replica's report against the others. A partitioned replica sees all its peers as silent and no leader, so
 * the reports of the others take precedence.
 */
function corroborate(
  incident: ReportedIncident,
  all: readonly ReportedIncident[],
  contradicting: number,
): readonly ReportedIncident[] {
  const { what, replica, reporter } = incident;
  const same = (each: ReportedIncident): boolean =>
    each.what === what && each.replica === replica && overlap(each, incident);
  const confirming = new Set(all.filter(same).map((each) => each.reporter)).size;
  if (what === 'no-leader') return confirming > contradicting ? [incident] : [];
  if (what !== 'silent') return [incident];
  const countUnreachableReports = (id: number): number =>
    all.filter((each) => each.what === 'silent' && each.replica === id && overlap(each, incident)).length;
  if (countUnreachableReports(reporter) > countUnreachableReports(replica)) return [];
  if (confirming > contradicting) return [incident];
  return [
    { ...incident, what: 'apart', replica: Math.min(reporter, replica), other: Math.max(reporter, replica) },
  ];
}

/** True if this replica was running throughout and did not observe the incident. */
function contradicts(id: number, incident: ReportedIncident, all: readonly ReportedIncident[]): boolean {
  const ownReports = all.filter(({ reporter }) => reporter === id);
  const wasRunning = ownReports.every(
    ({ what, at }) => what !== 'started' || at + OVERLAP_TOLERANCE_MS < incident.at,
  );
  const wasObserved = ownReports.some(
    (each) =>
      overlap(each, incident) &&
      (each.what === incident.what
        ? each.replica === incident.replica
        : incident.what === 'no-leader' && each.what === 'new-leader'),
  );
  return wasRunning && !wasObserved && id !== incident.replica;
}

function mergeReports(a: Incident, b: Incident): Incident {
  const until = a.until === null || b.until === null ? null : Math.max(a.until, b.until);
  // Only the leader has the reason for its campaign.
  return { ...a, ...(b.why ? b : {}), at: Math.min(a.at, b.at), until };
}

/** What happened, and how it ended. */
export function describeIncident({
  what,
  replica,
  at,
  until,
  leader = 0,
  why = '',
  other,
}: Incident): string {
  const lasted =
    until === null ? '' : until - at < 1_000 ? formatLatency(until - at) : formatDuration(until - at);
  const because = why === '' ? '' : `, because ${why}`;
  const state = (subject: string, condition: string): string =>
    until === null
      ? `${subject} has been ${condition} since then.`
      : `${subject} was ${condition} for ${lasted}.`;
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
