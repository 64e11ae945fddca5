/**
 * Health checks for a single replica: reachability, replication lag, disk, throttled tokens, clock skew and TLS.
 *
 * findings.ts calls `checkReplica()` for each replica. The checks read the replica's status JSON with `stringIn()` and
 * the like, which give '' or 0 for an absent field. `alarm()`, `warning()` and `note()` create a finding from the
 * replica id, a message, and optionally the command that fixes the problem.
 */
import { isStuck } from './apply-findings.js';
import {
  alarm,
  fieldsIn,
  type Finding,
  hasBadCertificate,
  type Health,
  isDiskFull,
  listIn,
  note,
  numberIn,
  type ReplicaHealth,
  roleOf,
  stringIn,
  warning,
  WHOLE_CLUSTER,
} from './health.js';

/** A few slots (log positions) are always in flight. A replica that lags by more than this is catching up. */
export const LAG_SLOTS_MAX = 100;
/** Well above the 80 MiB that a replica reserves in a file, and releases when its disk is full. */
const FREE_BYTES_ALARM = 512 * 1024 * 1024;
const FREE_BYTES_WARNING = 4 * 1024 * 1024 * 1024;
const SLOW_SYNC_MS = 200;
/** Two clocks that are each this far from their median disagree, so that short TTLs are refused. */
const CLOCK_WARNING_MS = 500;
/** Above the corrections that NTP makes in normal operation. */
const LOG_TIME_WARNING_MS = 2_000;
const DAY_MS = 86_400_000;
const EXPIRY_WARNING_DAYS = 30;
const EXPIRY_ALARM_DAYS = 3;
/** The expiry dates in the `tls` object of a status, and what a message calls each certificate. */
const EXPIRY_FIELD_LABELS = { certExpires: 'certificate chain', caExpires: 'CA' };
export const RENEW_COMMAND = 'kvctl cert renew --dir tls';

/** The cluster-wide information that the checks of a replica need. */
export interface ClusterHealthContext extends Health {
  /** True for a local cluster started by `kvctl cluster` or `npm start`. */
  readonly isLocal: boolean;
  readonly voters: number[];
  /** The voters that cannot vote at the moment. */
  readonly missingVoters: number[];
  /** The number of voters that can vote. */
  readonly availableVoters: number;
  /** The quorum size. */
  readonly majority: number;
}

export function* checkReplica(replica: ReplicaHealth, cluster: ClusterHealthContext): Iterable<Finding> {
  if (replica.error !== '') return yield unreachableFinding(replica, cluster);
  // A replica that is stuck on a command that it cannot apply gets its own alarm (apply-findings.ts).
  if (!isStuck(replica)) yield* checkProgress(replica, cluster);
  yield* checkDisk(replica, cluster);
  yield* checkThrottledTokens(replica);
  yield* checkClockSkew(replica);
  yield* checkTls(replica, cluster);
}

/** By process state: why a replica of a local development cluster does not respond, and the command that helps. */
const LOCAL_PROCESS_ADVICE: Readonly<Record<string, readonly [why: string, command: string]>> = {
  running: [
    'is running but silent: either it or the reporting replica is partitioned, or has lost its disk',
    'status',
  ],
  stopped: ['is not running. Restart it', 'cluster restart ID'],
  paused: ['is paused. Resume it', 'cluster resume ID'],
  'cut-off': ['is partitioned from the others. Reconnect it', 'cluster reconnect ID'],
};

function unreachableFinding(
  replica: ReplicaHealth,
  { isLocal, voters, availableVoters, majority }: ClusterHealthContext,
): Finding {
  // `error` is why the status request failed. `leaderNote` is what the leader reports about this replica.
  const { id, address, error, process: processState = '', note: leaderNote = '' } = replica;
  // The id is 0 if only the address is known.
  const name = id === 0 ? address : `Replica ${id}`;
  // KVD_UNAVAILABLE: the replica did respond, with the reason why it cannot report its status yet.
  const [, startupMessage] = /^KVD_UNAVAILABLE: (.*)$/.exec(error) ?? [];
  if (startupMessage !== undefined) return warning(id, `${name}: ${startupMessage}.`);
  if (hasBadCertificate(replica))
    return alarm(id, `${name} is running at ${address}, but ${error}. Issue it a new one.`, RENEW_COMMAND);
  const [explanation, command] = LOCAL_PROCESS_ADVICE[processState] ?? [];
  if (command !== undefined)
    return warning(id, `Replica ${id} ${explanation}.`, `kvctl ${command.replace('ID', String(id))}`);
  const leaderSuffix =
    leaderNote === '' || leaderNote === 'cannot be reached' ? '' : ` The leader reports: ${leaderNote}.`;
  if (isLocal)
    return warning(
      id,
      `${name} is not responding (${error}). Restart it.${leaderSuffix}`,
      `kvctl cluster restart ${id}`,
    );
  const message = `${name} is not responding at ${address} (${error}). Restart it on its machine.`;
  // Without a majority, do not suggest a replacement: that membership change could not be committed.
  if (voters.length > 0 && availableVoters < majority) return warning(id, message + leaderSuffix);
  return warning(
    id,
    `${message} If the machine is permanently lost, replace it with a new one.${leaderSuffix}`,
    `kvctl member replace ${id} NEW`,
  );
}

/** Reports a replica that has stopped participating, is not ready, or is behind the others. */
function* checkProgress(
  { id, status, note: leaderNote = '' }: ReplicaHealth,
  { replicas }: Health,
): Iterable<Finding> {
  const isStopped = stringIn(status, 'role') === 'stopped';
  const ownReason = stringIn(status, 'reason');
  // Prefer the leader's explanation, unless the replica has stopped and gives its own.
  const reason = leaderNote === '' || (isStopped && ownReason !== '') ? ownReason : leaderNote;
  // `down` lists the replica's Paxos roles that fault injection has killed.
  const { down, ready } = status;
  if (isStopped) yield alarm(id, `Replica ${id} is not participating: ${reason}.`);
  else if (reason !== '') yield (ready === false ? warning : note)(id, `Replica ${id}: ${reason}.`);
  if (Array.isArray(down) && down.length > 0)
    yield warning(
      id,
      `Replica ${id} is running without its ${down.join(' and ')}, which fault injection has stopped.`,
      `kvctl chaos show --replica ${id}`,
    );
  // The status has `copying` while the replica is receiving a snapshot.
  const copying = fieldsIn(status, 'copying');
  const applied = numberIn(status, 'appliedThrough');
  const lag = Math.max(...replicas.map((other) => numberIn(other.status, 'chosenThrough'))) - applied;
  if ('from' in copying)
    yield note(
      id,
      `Replica ${id} is receiving a snapshot from replica ${numberIn(copying, 'from')}: ${transferProgressText(copying)}.`,
    );
  // Without a token, a replica leaves this field out of its status.
  else if (lag > LAG_SLOTS_MAX && 'appliedThrough' in status)
    yield note(
      id,
      `Replica ${id} ${applied === 0 ? 'has no data yet' : `is ${lag} slots behind the others`}, and is catching up automatically.`,
    );
}

function transferProgressText(copying: Readonly<Record<string, unknown>>): string {
  const receivedText = mebibytes(numberIn(copying, 'bytes'));
  if (typeof copying.ofBytes !== 'number') return `${receivedText} so far`;
  return `${receivedText} of about ${mebibytes(copying.ofBytes)}, ${formatDuration(numberIn(copying, 'leftMs'))} left`;
}

export function mebibytes(bytes: number): string {
  return `${Math.floor(bytes / 1024 ** 2)} MiB`;
}

/** Reports the auth tokens, among the replica's `busiest`, that fair scheduling is throttling (`heldBack`). */
function* checkThrottledTokens({ id, status }: ReplicaHealth): Iterable<Finding> {
  for (const usage of listIn(status, 'busiest').filter(({ heldBack }) => heldBack === true))
    yield note(
      id,
      `The token ${stringIn(usage, 'token')} sends ${numberIn(usage, 'requestsPerSecond')} requests and ${Math.ceil(numberIn(usage, 'bytesPerSecond') / 1024)} KiB per second. It is being throttled so that other clients are not starved. Limit it with --rate and --rate-bytes.`,
      'kvctl token update --help',
    );
}

function* checkDisk(replica: ReplicaHealth, { availableVoters }: ClusterHealthContext): Iterable<Finding> {
  const { id, status, load } = replica;
  if (isDiskFull(replica)) {
    const consequence =
      roleOf(replica) === 'stopped' ? 'and it will resume automatically' : 'before it stops voting';
    yield alarm(
      id,
      `The disk of replica ${id} is full: ${mebibytes(numberIn(status, 'roomLeftBytes'))} are left, and it is using its reserved space. Free up disk space, ${consequence}.`,
    );
  }
  const unrepairedDamage = stringIn(status, 'unrepairedDamage');
  if (unrepairedDamage !== '')
    yield warning(
      id,
      `The log of replica ${id} is damaged: ${unrepairedDamage}. Such a member may have the only copy, so replace it only if its disk is lost.`,
    );
  // `repairs` lists the corruption that the replica has found, oldest first. That includes history which it has lost.
  const repairs = listIn(status, 'repairs');
  const dateOf = (repair: (typeof repairs)[number]): string =>
    new Date(numberIn(repair, 'atMs')).toISOString().slice(0, 10);
  const howToClear = 'To clear this warning, delete the file repairs in its data directory.';
  const divergence = repairs.findLast((each) => stringIn(each, 'part') === 'divergence');
  if (divergence !== undefined)
    yield warning(
      id,
      `Replica ${id} diverged on ${dateOf(divergence)}: ${stringIn(divergence, 'reason')}. ${howToClear}`,
    );
  const repair = repairs.findLast((each) => stringIn(each, 'part') !== 'divergence');
  if (repair !== undefined)
    yield warning(
      id,
      `Replica ${id} found its ${stringIn(repair, 'part').replace('history', 'log')} corrupted on ${dateOf(repair)}: ${stringIn(repair, 'reason')}. Its disk may fail soon, so check it. ${howToClear}`,
    );
  // `load` has the disk measurements, if the caller fetched them. Free space 0 means unknown.
  if (!load) return;
  const freeBytes = numberIn(load, 'diskFreeBytes');
  if (freeBytes > 0 && freeBytes < FREE_BYTES_WARNING && !isDiskFull(replica))
    yield (freeBytes < FREE_BYTES_ALARM ? alarm : warning)(
      id,
      `The disk of replica ${id} has ${mebibytes(freeBytes)} left. Free up disk space, or retain less history.`,
      'kvctl compact --help',
    );
  const syncMs = numberIn(load, 'syncMs');
  if (syncMs <= SLOW_SYNC_MS) return;
  const slowDiskText = `The disk of replica ${id} is slow: a write takes ${Math.round(syncMs)} ms.`;
  if (roleOf(replica) !== 'leader')
    yield warning(id, `${slowDiskText} It is not the leader, so the others do not wait for it.`);
  else if (availableVoters === 1) yield warning(id, `${slowDiskText} All writes wait for it.`);
  else
    yield warning(
      id,
      `${slowDiskText} It is the leader, so all requests may be delayed. Transfer leadership to another replica.`,
      'kvctl member move-leader',
    );
}

/**
 * Checks for clock skew. Changes are timestamped with the leader's clock, and each replica validates certificates
 * against its own clock.
 */
function checkClockSkew({ id, status }: ReplicaHealth): Finding[] {
  const offsetMs = numberIn(status, 'clockOffsetMs');
  if (Math.abs(offsetMs) < CLOCK_WARNING_MS) return [];
  const message = `The clock of replica ${id} is ${formatDuration(Math.abs(offsetMs))} ${offsetMs > 0 ? 'ahead of' : 'behind'} those of the others. Times in the history may be wrong, short TTLs may be refused, and certificates may appear expired or not yet valid. Correct the clock, and keep it synchronized with NTP.`;
  return [warning(id, message)];
}

/** The time of kvd/log never goes back, so it stays ahead of clocks that were fast and have been corrected. */
export function checkLogTime(replicas: readonly ReplicaHealth[]): Finding[] {
  const aheadMs = Math.max(0, ...replicas.map(({ status }) => numberIn(status, 'timeAheadMs')));
  if (aheadMs < LOG_TIME_WARNING_MS) return [];
  const message = `The log's time is ${formatDuration(aheadMs)} ahead of the replicas' clocks, and needs ten times as long to meet them. Until then, commands get times in the future, timers fire early by the clocks, and a recovery to a time lacks commands, so recover to an index. Keep the clocks synchronized with NTP.`;
  return [warning(WHOLE_CLUSTER, message)];
}

/** Describes how far back the replica retains old revisions. Empty if its status does not say. */
export function historySentence(status: ReplicaHealth['status']): string {
  if (status['compactRevision'] === undefined) return '';
  const compactRevision = numberIn(status, 'compactRevision');
  const history = fieldsIn(status, 'history');
  // The system keyspace (`programs` in the status) is the keys below kvd/, which hold queues, journals and locks. Its
  // history may be compacted further than that of other keys.
  const [historyAgeMs, systemCompactRevision] = [
    numberIn(history, 'ms'),
    numberIn(history, 'programsCompactRevision'),
  ];
  const age = historyAgeMs > 0 ? `, ${formatDuration(historyAgeMs)} or more ago` : '';
  const systemSentence =
    systemCompactRevision > compactRevision
      ? ` For the system keyspace (kvd/), and for reads of all keys at once, it goes back to revision ${systemCompactRevision + 1}.`
      : '';
  return `The history goes back to ${compactRevision === 0 ? 'the first revision' : `revision ${compactRevision + 1}${age}`}.${systemSentence}`;
}

function formatDuration(ms: number): string {
  const seconds = Math.round(ms / 1000);
  if (seconds < 120) return `${seconds} s`;
  const minutes = Math.round(seconds / 60);
  if (minutes < 120) return `${minutes} minutes`;
  return minutes < 2_880 ? `${Math.round(minutes / 60)} hours` : `${Math.round(minutes / 1_440)} days`;
}

function* checkTls({ id, status }: ReplicaHealth, { nowMs }: Health): Iterable<Finding> {
  const tls = fieldsIn(status, 'tls');
  const problem = stringIn(tls, 'problem');
  if (problem !== '') yield alarm(id, `The certificate of replica ${id}: ${problem}.`, RENEW_COMMAND);
  for (const [field, name] of Object.entries(EXPIRY_FIELD_LABELS)) {
    const days = Math.floor((Date.parse(stringIn(tls, field)) - nowMs) / DAY_MS);
    // Without TLS there is no date, so `days` is NaN and nothing is reported.
    if (days < EXPIRY_WARNING_DAYS)
      yield (days < EXPIRY_ALARM_DAYS ? alarm : warning)(
        id,
        `The ${name} of replica ${id} ${days < 0 ? 'has expired' : `expires in ${days} ${days === 1 ? 'day' : 'days'}`}.`,
        RENEW_COMMAND,
      );
  }
}
