/**
 * `kvctl status`: shows one line per replica with its role and replication lag, followed by sites, versions, health problems
 * and certificate expiry. It combines two sources: each replica's own status (a ReplicaReport), and the leader's notes,
 * which are short remarks about each member and also cover unreachable members.
 *
 * Progress is counted in slots, the positions of the Paxos log. `chosenThrough` is Raft's commit index, and
 * `appliedThrough` its applied index.
 */
import { lagText } from '@kvd/protocol';
import { KvdError, type TlsDialler } from '@kvd/client';
import { findings, historySentence, mebibytes } from '@kvd/diagnostics';
import type { SiteLayout } from '@kvd/store-protocol';
import { fetchProcessStates, type ProcessStates, UNKNOWN_PROCESSES } from '../cluster/process-states.js';
import type { Context } from '../context.js';
import { EXIT, type ExitCode } from '../errors.js';
import { fittedTable, tableOf, widthOf } from '../io/fitted-table.js';
import { objectsIn } from '../http.js';
import { MembersClient } from '../members/members-client.js';
import { layoutLines, leaderPlacementLines } from '../members/sites-text.js';
import { asTyped, clusterCommand } from '../paths.js';
import {
  fetchReplicaReports,
  clustersIn,
  isLogCluster,
  numberOf,
  type ReplicaReport,
  multipleClustersError,
  textOf,
} from '../replicas.js';
import { unlessAborted } from '../stop.js';

/**
 * Status fields that a replica reports only when they are relevant. `applyFailure`: a log command could not be applied.
 * `roomLeftBytes`: the free space of a nearly full disk (see freeSpaceText()). `twins`: several processes claim to be
 * the same replica. `copying`: a snapshot transfer is in progress. `busiest`: the most active auth tokens.
 */
const OPTIONAL_FIELDS = [
  'applyFailure',
  'roomLeftBytes',
  'twins',
  'clockOffsetMs',
  'timeAheadMs',
  'copying',
  'tls',
  'repairs',
  'history',
  'busiest',
] as const;
/**
 * The status fields that the JSON output always has, in this order. They are null for an unreachable replica.
 * `incarnation` identifies the data directory, `reason` says why the replica is not `ready`, `down` lists Paxos roles
 * stopped by fault injection, `level` is the cluster version, and `exposure` says why unauthenticated clients can use
 * the replica.
 */
const REQUIRED_FIELDS = [
  'role',
  'ballot',
  'clusterId',
  'chosenThrough',
  'appliedThrough',
  'revision',
  'stateHash',
  'incarnation',
  'compactRevision',
  'watches',
  'leader',
  'ready',
  'reason',
  'down',
  'level',
  'version',
  'exposure',
] as const;

/**
 * The fields that the JSON output has in addition for a kvd/log cluster. They are null for a witness and for an unreachable
 * replica. `machineVersion` is the newest version that the replica's machine has, and `activeMachineVersion` is in effect.
 */
const MACHINE_FIELDS = [
  'index',
  'firstIndex',
  'snapshotIndex',
  'snapshotError',
  'machineVersion',
  'activeMachineVersion',
] as const;

/** What the leader reports about a member. */
export interface LeaderNote {
  readonly note: string;
  /** How many slots the member's disk lags behind, or null if it has never reported. */
  readonly lag: number | null;
}

/** The leader's notes, by the id of the member. */
type LeaderNotes = ReadonlyMap<number, LeaderNote>;
const NO_NOTES: LeaderNotes = new Map();
/** The leader's note for an unreachable member about which it has no other information. */
const UNREACHABLE_NOTE = 'cannot be reached';
/** The error for an address with no listener. */
const CONNECTION_REFUSED = 'connection refused';
/** The notes only supplement the replicas' own responses, so they get a shorter timeout. */
const NOTES_MS_MAX = 1_000;
/** A few slots are always in flight. A replica that lags by more than this is shown as catching up. */
const LAG_TOLERANCE_SLOTS = 100;

/**
 * Shows all replicas. Exits with 3 if no leader responds, and with 4 if the replicas belong to several clusters. Prints
 * nothing once `signal` aborts.
 */
export async function status(context: Context, signal = context.stop): Promise<ExitCode> {
  const { endpoints, timeoutMs, stragglersMs, tls } = context;
  const reports = await unlessAborted(fetchReplicaReports(endpoints, timeoutMs, stragglersMs, tls), signal);
  // A replica that requires a token gives other callers only a reduced status, without `revision`.
  const reachable = reports.filter((report) => report.reachable);
  if (
    reachable.length > 0 &&
    reachable.every((report) => report.status.needsToken === true && report.status.revision === undefined)
  )
    throw new KvdError(
      'KVD_UNAUTHENTICATED',
      'this cluster requires authentication: use --token-file or KVCTL_TOKEN',
    );
  const isNothingListening = reports.every(({ error }) => error === CONNECTION_REFUSED);
  if (context.out.format === 'text' && isNothingListening) {
    // negative() prints an error on stderr.
    context.out.negative('KVD_UNAVAILABLE', context.noListenerMessage);
    return EXIT.unavailable;
  }
  // Group the reports by cluster, since the endpoints may by mistake belong to different clusters.
  const clusters = clustersIn(reports);
  for (const cluster of clusters) await showCluster(context, cluster, signal);
  if (clusters.length > 1) throw multipleClustersError(clusters);
  if (reports.some(isLeader)) return EXIT.done;
  const hint = isNothingListening ? `; ${context.noListenerMessage}` : '';
  context.out.negative('KVD_UNAVAILABLE', `no leader can be reached${hint}`);
  return EXIT.unavailable;
}

function isLeader({ status: { role } }: ReplicaReport): boolean {
  return role === 'leader';
}

async function showCluster(
  { timeoutMs, tls, out }: Context,
  reports: readonly ReplicaReport[],
  signal: AbortSignal | undefined,
): Promise<void> {
  const leader = reports.find(isLeader);
  const notes =
    leader === undefined
      ? NO_NOTES
      : await unlessAborted(fetchLeaderNotes(leader.address, timeoutMs, tls), signal);
  // For a cluster started by `kvctl cluster up`, this tells whether an unreachable replica is stopped or paused.
  const processes = await unlessAborted(fetchProcessStates(reports, timeoutMs, tls), signal);
  // Says how much history of past revisions is retained. May be empty.
  const historyText = historySentence(leader?.status ?? {});
  if (out.format !== 'text') {
    for (const report of reports) await out.result(statusLine(report, reports, notes));
    return;
  }
  const sections = [
    `${statusText(reports, notes, out.columns)}\n`,
    sitesText(reports),
    versionText(reports),
    historyText && `${historyText}\n`,
    findingsText(reports, notes, Date.now(), processes),
    expiryText(reports),
  ];
  await out.write(sections.join(''));
}

async function fetchLeaderNotes(
  leader: string,
  timeoutMs: number,
  tls: TlsDialler | null,
): Promise<LeaderNotes> {
  try {
    const { members } = await new MembersClient([leader], Math.min(timeoutMs, NOTES_MS_MAX), tls).list();
    return new Map(members.map(({ id, note, lag }) => [id, { note, lag }]));
  } catch {
    // Without a quorum there are no notes.
    return NO_NOTES;
  }
}

/** Builds the JSON output for one replica. Its lag is computed from `allReports`. */
export function statusLine(
  report: ReplicaReport,
  allReports: readonly ReplicaReport[],
  notes = NO_NOTES,
): Record<string, unknown> {
  const { id, address, reachable } = report;
  const fields: Record<string, unknown> = { id, address, role: 'unreachable', reachable };
  for (const field of REQUIRED_FIELDS) fields[field] = report.status[field] ?? null;
  fields.note = notes.get(id)?.note ?? '';
  for (const field of OPTIONAL_FIELDS)
    if (report.status[field] !== undefined) fields[field] = report.status[field];
  if (isLogCluster(allReports)) {
    fields.service = 'kvd/log';
    for (const field of MACHINE_FIELDS) fields[field] = report.status[field] ?? null;
    fields.lagCommands = lagCommandsOf(report, allReports);
  }
  if (hasSites(allReports)) {
    const { preferredSites, leaderPinned, layout } = siteFieldsOf(report);
    Object.assign(fields, { site: siteOf(report, allReports), preferredSites, leaderPinned, layout });
  }
  if (reachable) return { ...fields, lag: lagOf(report, allReports) };
  return { ...fields, role: 'unreachable', lag: notes.get(id)?.lag ?? null, error: report.error };
}

/** How many commands a replica of kvd/log has yet to apply. If it is unreachable, the leader has its last report. */
function lagCommandsOf(
  { id, status: { index } }: ReplicaReport,
  allReports: readonly ReplicaReport[],
): unknown {
  if (typeof index === 'number')
    return Math.max(...allReports.map((other) => numberOf(other, 'index'))) - index;
  const members = objectsIn(allReports.find(isLeader)?.status['members']);
  return members.find((member) => member['id'] === id)?.['lagCommands'] ?? null;
}

interface SiteFields {
  readonly site?: string;
  readonly preferredSites?: readonly string[];
  readonly leaderPinned?: boolean;
  readonly layout?: SiteLayout;
  readonly members?: readonly { readonly id: number; readonly site?: string }[];
}

/** All are absent from the status of an unreachable replica. */
function siteFieldsOf({ status }: ReplicaReport): SiteFields {
  return status;
}

function hasSites(reports: readonly ReplicaReport[]): boolean {
  return reports.some((report) => siteFieldsOf(report).layout !== undefined);
}

/** The site of a replica, or ''. If the replica is unreachable, the others know it. */
function siteOf(report: ReplicaReport, allReports: readonly ReplicaReport[]): string {
  const members = allReports.flatMap((other) => siteFieldsOf(other).members ?? []);
  return siteFieldsOf(report).site ?? members.find(({ id, site }) => id === report.id && site)?.site ?? '';
}

/** Shows the sites and the leader preference. The health findings cover the layout's warnings and a pinned leader. */
function sitesText(reports: readonly ReplicaReport[]): string {
  const leader = reports.find(isLeader);
  const source = [leader ?? [], reports].flat().find((report) => hasSites([report]));
  if (source === undefined) return '';
  const { layout, preferredSites = [] } = siteFieldsOf(source);
  const leaderSite = leader === undefined ? '' : siteOf(leader, reports);
  const placement = { preferredSites, leader: leader?.id ?? 0, leaderSite, leaderPinned: false };
  return `${[...layoutLines(layout), ...leaderPlacementLines(placement)].join('\n')}\n`;
}

/** Lists which build each replica runs, one line per build. */
export function versionText(reports: readonly ReplicaReport[]): string {
  const versions = new Set(reports.map((report) => textOf(report, 'version')));
  versions.delete('');
  return [...versions]
    .map((version) => {
      const ids = reports.filter((report) => textOf(report, 'version') === version).map(({ id }) => id);
      return `kvd ${version}: ${ids.length === 1 ? 'replica' : 'replicas'} ${ids.join(', ')}\n`;
    })
    .join('');
}

/** Lists health findings, most severe first, each with a command that fixes it. Empty if the cluster is healthy. */
export function findingsText(
  reports: readonly ReplicaReport[],
  notes: LeaderNotes,
  nowMs: number,
  { directory, states }: ProcessStates = UNKNOWN_PROCESSES,
): string {
  // Id 0 means that the replica's id is unknown. Leave such replicas out, because the suggested commands need an id.
  const identifiedReports = reports.filter(({ id }) => id !== 0);
  const replicas = identifiedReports.map(({ id, address, error, status }) => ({
    id,
    address,
    error,
    status,
    process: states.get(id),
    note: notes.get(id)?.note ?? '',
  }));
  return findings({ replicas, nowMs })
    .map(({ severity, sentence, command }) => {
      // A suggested `kvctl cluster …` command may need --dir to address this local cluster.
      const [, subcommand] = /^kvctl cluster (.+)$/.exec(command) ?? [];
      const suggestedCommand =
        subcommand === undefined || directory === '' ? command : clusterCommand(subcommand, directory);
      const help = suggestedCommand === '' ? '' : `\n  ${asTyped(suggestedCommand)}`;
      return `${severity}: ${sentence}${help}\n`;
    })
    .join('');
}

/** Lists when the certificates of the replicas expire, earliest first. Empty without TLS. */
function expiryText(reports: readonly ReplicaReport[]): string {
  const lines = reports.flatMap(({ id, status: { tls } }) => {
    if (typeof tls !== 'object' || tls === null) return [];
    const dateOf = (name: string): string => String(Reflect.get(tls, name)).slice(0, 10);
    const problem = String(Reflect.get(tls, 'problem') ?? '');
    const text = `replica ${id}: the certificate expires on ${dateOf('certExpires')}, the CA on ${dateOf('caExpires')}`;
    return [{ at: dateOf('certExpires'), text: `${text}${problem === '' ? '' : `; ${problem}`}\n` }];
  });
  return lines
    .sort((a, b) => a.at.localeCompare(b.at))
    .map(({ text }) => text)
    .join('');
}

/**
 * Formats the replicas as one table. If that table is wider than `width`, splits it into one with the columns up to
 * `note` and one with the id and the numeric columns.
 */
export function statusText(reports: readonly ReplicaReport[], notes: LeaderNotes, width: number): string {
  const singleTable = statusTable(reports, notes);
  if (widthOf(singleTable) <= width) return singleTable;
  const rows = reports.map((report) => cellsOf(report, reports, notes));
  const head = columnNamesOf(reports);
  const numericCount = Object.keys(numericColumnsOf(reports)).length;
  const leadingColumns = (row: readonly string[]): string[] => row.slice(0, -numericCount);
  const idAndNumericColumns = (row: readonly string[]): string[] => [
    row[0] ?? '',
    ...row.slice(-numericCount),
  ];
  const firstTable = fittedTable(leadingColumns(head), rows.map(leadingColumns), width);
  if (!reports.some((report) => report.reachable)) return firstTable;
  const secondTable = tableOf(idAndNumericColumns(head), rows.map(idAndNumericColumns)).toString();
  return `${firstTable}\n${secondTable}`;
}

/** The last columns, which can go into a second table: the status field of each, by its heading. */
function numericColumnsOf(reports: readonly ReplicaReport[]): Readonly<Record<string, string>> {
  const slots = { chosen: 'chosenThrough', applied: 'appliedThrough' };
  return isLogCluster(reports)
    ? { index: 'index', 'machine version': 'machineVersion', ...slots, ballot: 'ballot' }
    : { ...slots, revision: 'revision', ballot: 'ballot', 'state hash': 'stateHash' };
}

function columnNamesOf(reports: readonly ReplicaReport[]): string[] {
  return [
    'id',
    'address',
    'role',
    ...(hasSites(reports) ? ['site'] : []),
    'lag',
    'note',
    ...Object.keys(numericColumnsOf(reports)),
  ];
}

/**
 * Formats the replicas as one table. The most important columns come first, because a narrow terminal may cut
 * off the others.
 */
export function statusTable(reports: readonly ReplicaReport[], notes = NO_NOTES): string {
  return tableOf(
    columnNamesOf(reports),
    reports.map((report) => cellsOf(report, reports, notes)),
  ).toString();
}

function cellsOf(report: ReplicaReport, reports: readonly ReplicaReport[], notes: LeaderNotes): string[] {
  const id = report.id === 0 ? '?' : String(report.id);
  const lag = report.reachable ? lagOf(report, reports) : (notes.get(report.id)?.lag ?? null);
  // Empty for a replica that cannot be reached.
  const numericFields = Object.values(numericColumnsOf(reports));
  return [
    id,
    report.address,
    report.reachable ? textOf(report, 'role') : 'unreachable',
    ...(hasSites(reports) ? [siteOf(report, reports)] : []),
    lag === null ? '' : lagText(lag),
    noteOf(report, reports, notes),
    ...numericFields.map((field) => textOf(report, field)),
  ];
}

/** The number of slots that the replica has not applied, out of those that any replica knows to be chosen. */
function lagOf(report: ReplicaReport, allReports: readonly ReplicaReport[]): number {
  const highestChosen = Math.max(0, ...allReports.map((other) => numberOf(other, 'chosenThrough')));
  return Math.max(0, highestChosen - numberOf(report, 'appliedThrough'));
}

/** Builds the `note` column from the replica's own status and the leader's note about it. */
function noteOf(
  report: ReplicaReport,
  allReports: readonly ReplicaReport[],
  leaderNotes: LeaderNotes,
): string {
  const leaderNote = leaderNotes.get(report.id)?.note ?? '';
  if (!report.reachable) {
    const addsInformation = leaderNote !== '' && leaderNote !== UNREACHABLE_NOTE;
    return addsInformation ? `${report.error}; ${leaderNote}` : report.error;
  }
  const remarks: string[] = [];
  const { down, ready } = report.status;
  const reason = textOf(report, 'reason');
  if (report.status.applyFailure !== undefined) return `not ready: ${reason}`;
  // Prefer the leader's note to the replica's own `reason`, because the note may also say what is being done about the
  // problem. The exception is a replica that has stopped itself, which knows best why.
  const isStopped = textOf(report, 'role') === 'stopped' && reason !== '';
  const explanation = leaderNote === '' || isStopped ? reason : leaderNote;
  if (ready === false) remarks.push(explanation === '' ? 'not ready' : `not ready: ${explanation}`);
  else if (explanation !== '') remarks.push(explanation);
  if (Array.isArray(down) && down.length > 0) remarks.push(`down: ${down.join(', ')}`);
  if (report.status.roomLeftBytes !== undefined) remarks.push(freeSpaceText(report));
  if (lagOf(report, allReports) > LAG_TOLERANCE_SLOTS) remarks.push('catching up');
  return remarks.join('; ');
}

/**
 * Formats the free space of a nearly full disk. Each replica keeps a reserve file, which it deletes when the disk fills
 * up so that it can continue for a while. Only then does it report `roomLeftBytes`.
 */
function freeSpaceText(report: ReplicaReport): string {
  const freeSpace = `${mebibytes(numberOf(report, 'roomLeftBytes'))} of disk space left`;
  return textOf(report, 'role') === 'stopped'
    ? `${freeSpace}: its disk is full`
    : `${freeSpace}: it is using its disk reserve`;
}
