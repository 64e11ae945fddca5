/**
 * Builds the console's list of past incidents, such as a lost leader or a full disk. Each replica reports the incidents
 * that it observed, so one incident is often reported several times, and a partitioned replica wrongly blames its
 * peers. This file drops the reports that other replicas contradict, merges duplicates, and describes each incident in
 * a sentence. No I/O.
 */
import { formatDuration, formatLatency } from '../ui/format.js';

export interface Incident {
  /**
   * The kind of incident: `no-leader`, `new-leader`, `silent` (unreachable), `full-disk`, `slow-disk` or `started`.
   * This file adds `apart`: two replicas could not reach each other.
   */
  readonly what: string;
  /** The affected replica, or 0 for the whole cluster. */
  readonly replica: number;
  /** When it began, in ms. */
  readonly at: number;
  /** When it ended, or null if it is ongoing. */
  readonly until: number | null;
  /** `leader` is the leader after the incident, and `why` is the reason for which that leader campaigned. */
  readonly leader?: number;
  readonly why?: string;
  /** For `apart`: the replica that lost contact with `replica`, in both directions. */
  readonly other?: number;
}

interface ReportedIncident extends Incident {
  /** The replica that observed the incident. */
  readonly reporter: number;
}

/** Replicas observe the same incident at slightly different times. */
const OVERLAP_TOLERANCE_MS = 5_000;

function overlapInTime(a: Incident, b: Incident): boolean {
  const end = ({ until }: Incident): number => (until ?? Number.POSITIVE_INFINITY) + OVERLAP_TOLERANCE_MS;
  return a.at <= end(b) && b.at <= end(a);
}

/** Merges the incidents (`problems`) that the replicas report into one list, newest first. */
export function mergeIncidents(
  replicas: readonly { readonly id: number; readonly problems: readonly Incident[] }[],
): Incident[] {
  const allReports: ReportedIncident[] = replicas.flatMap(({ id, problems }) =>
    problems.map((incident) => ({ ...incident, reporter: id })),
  );
  const reporters = replicas.map(({ id }) => id);
  const corroborated = allReports.flatMap((incident) => {
    const contradictingCount = reporters.filter((id) => contradicts(id, incident, allReports)).length;
    return corroborate(incident, allReports, contradictingCount);
  });
  return mergeDuplicates(corroborated).reverse();
}

/** Merges the reports of each incident into one. Returns the incidents oldest first. */
function mergeDuplicates(reports: readonly ReportedIncident[]): Incident[] {
  const merged: Incident[] = [];
  for (const { reporter: _, ...incident } of reports.toSorted((a, b) => a.at - b.at)) {
    const duplicateIndex = merged.findLastIndex(
      (report) =>
        report.what === incident.what &&
        report.replica === incident.replica &&
        report.other === incident.other &&
        overlapInTime(report, incident),
    );
    const duplicate = merged[duplicateIndex];
    if (duplicate === undefined) merged.push(incident);
    else merged[duplicateIndex] = mergeReports(duplicate, incident);
  }
  return merged;
}

/**
 * Checks one report against the other replicas' reports, because a partitioned replica sees no leader and all its peers
 * as silent. `contradictingCount` is the number of replicas that were running and did not see the incident. Returns the
 * report, nothing if it is rejected, or an `apart` incident if only one link seems to have failed.
 */
function corroborate(
  incident: ReportedIncident,
  allReports: readonly ReportedIncident[],
  contradictingCount: number,
): readonly ReportedIncident[] {
  const { what, replica, reporter } = incident;
  const isSameIncident = (report: ReportedIncident): boolean =>
    report.what === what && report.replica === replica && overlapInTime(report, incident);
  const confirmingCount = new Set(allReports.filter(isSameIncident).map((report) => report.reporter)).size;
  if (what === 'no-leader') return confirmingCount > contradictingCount ? [incident] : [];
  if (what !== 'silent') return [incident];
  const countUnreachableReports = (id: number): number =>
    allReports.filter(
      (report) => report.what === 'silent' && report.replica === id && overlapInTime(report, incident),
    ).length;
  // If the reporter was reported unreachable more often than the replica that it blames, the reporter was cut off.
  if (countUnreachableReports(reporter) > countUnreachableReports(replica)) return [];
  if (confirmingCount > contradictingCount) return [incident];
  // Enough others could reach the blamed replica, so only the link between these two failed.
  return [
    { ...incident, what: 'apart', replica: Math.min(reporter, replica), other: Math.max(reporter, replica) },
  ];
}

/**
 * True if replica `id` was already running and did not observe the incident. A replica cannot contradict an incident
 * about itself.
 */
function contradicts(
  id: number,
  incident: ReportedIncident,
  allReports: readonly ReportedIncident[],
): boolean {
  const ownReports = allReports.filter(({ reporter }) => reporter === id);
  const wasRunning = ownReports.every(
    ({ what, at }) => what !== 'started' || at + OVERLAP_TOLERANCE_MS < incident.at,
  );
  const wasObserved = ownReports.some(
    (report) => overlapInTime(report, incident) && confirms(report, incident),
  );
  return wasRunning && !wasObserved && id !== incident.replica;
}

/** True if a report from the same time shows the incident. A new leader shows that there had been no leader. */
function confirms(report: Incident, incident: Incident): boolean {
  if (report.what === incident.what) return report.replica === incident.replica;
  return incident.what === 'no-leader' && report.what === 'new-leader';
}

function mergeReports(a: Incident, b: Incident): Incident {
  const until = a.until === null || b.until === null ? null : Math.max(a.until, b.until);
  // Only the new leader knows why it campaigned, so prefer the report that has `why`.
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
  const durationText =
    until === null ? '' : until - at < 1_000 ? formatLatency(until - at) : formatDuration(until - at);
  const because = why === '' ? '' : `, because ${why}`;
  const conditionSentence = (subject: string, condition: string): string =>
    until === null
      ? `${subject} has been ${condition} since then.`
      : `${subject} was ${condition} for ${durationText}.`;
  switch (what) {
    case 'no-leader':
      return until === null
        ? 'There has been no leader since then.'
        : `There was no leader for ${durationText}.${leader === 0 ? '' : ` Then replica ${leader} became the leader${because}.`}`;
    case 'apart':
      return until === null
        ? `Replicas ${replica} and ${other} have been unable to reach each other since then.`
        : `Replicas ${replica} and ${other} could not reach each other for ${durationText}.`;
    case 'new-leader':
      return `Replica ${replica} became the leader${because}.`;
    case 'full-disk':
      return conditionSentence(`The disk of replica ${replica}`, 'full');
    case 'slow-disk':
      return conditionSentence(`Replica ${replica}`, 'slow');
    case 'silent':
      return conditionSentence(`Replica ${replica}`, 'unreachable');
    case 'started':
      return `Replica ${replica} started.`;
    default:
      return conditionSentence(`Replica ${replica}`, what);
  }
}
