/**
 * Cluster health checks. Turns the status JSON of all replicas into findings: problems described without Paxos terms,
 * each with the command that fixes it. `kvctl status` and the web console show the same findings. No I/O.
 *
 * `alarm()`, `warning()` and `note()` create a finding from a replica id, a message and an optional command.
 * `stringIn()`, `numberIn()` and `listIn()` read a status field, giving '', 0 or [] if it is absent.
 */
import { isStuck, checkApplyFailures } from './apply-findings.js';
import {
  alarm,
  type Finding,
  hasBadCertificate,
  type Health,
  isDiskFull,
  formatReplicaIds,
  listIn,
  note,
  numberIn,
  type ReplicaHealth,
  roleOf,
  type Severity,
  stringIn,
  warning,
  WHOLE_CLUSTER,
} from './health.js';
import { checkLogTime, checkReplica, RENEW_COMMAND, type ClusterHealthContext } from './replica-findings.js';
import { checkSites } from './site-findings.js';

const SEVERITY_ORDER: readonly Severity[] = ['alarm', 'warning', 'note'];
const RECOVER_COMMAND = 'kvctl recover plan DIRECTORY';

/** Returns the findings, most severe first. An empty list means that the cluster is healthy. */
export function findings({ replicas, nowMs }: Health): Finding[] {
  const duplicates = duplicateIncarnationsIn(replicas);
  const voters = votersIn(replicas);
  const missingVoters = voters.filter((id) => !replicas.some((each) => each.id === id && canVote(each)));
  // A local cluster is a development cluster on one machine, managed by `kvctl cluster`.
  const isLocal = replicas.some(({ status }) => status['local'] === true);
  const majority = Math.floor(voters.length / 2) + 1;
  const availableVoters = voters.length - missingVoters.length;
  const cluster = { replicas, nowMs, isLocal, voters, missingVoters, availableVoters, majority };
  return [
    ...checkApplyFailures(replicas),
    ...checkQuorum(cluster),
    ...checkSites(replicas),
    ...checkStateHashes(replicas),
    ...checkUnauthenticatedAccess(replicas),
    ...checkClusterVersion(replicas),
    ...checkHeldUpgrade(replicas),
    ...checkLogTime(replicas),
    ...[...duplicates].map(duplicateIncarnationAlarm),
    ...replicas
      .filter(({ id }) => !duplicates.has(id))
      .flatMap((replica) => [...checkReplica(replica, cluster)]),
  ].sort((a, b) => SEVERITY_ORDER.indexOf(a.severity) - SEVERITY_ORDER.indexOf(b.severity));
}

/** Checks that there is a leader, and how many more replica failures the quorum can tolerate. */
function checkQuorum(cluster: ClusterHealthContext): Finding[] {
  const { replicas, voters, missingVoters, availableVoters, majority } = cluster;
  const hasLeader = replicas.some((replica) => isLeader(replica) || isConnectedFollower(replica));
  const withLostDisk = idsWhere(voters, replicas, hasLostDisk);
  if (!hasLeader && voters.length - withLostDisk.length < majority && voters.length > 0)
    return [
      alarm(
        WHOLE_CLUSTER,
        `Reads and writes are unavailable: ${formatReplicaIds(withLostDisk)} lost their disks, and too few others remain to determine what was acknowledged. Recover a new cluster from the remaining data.`,
        RECOVER_COMMAND,
      ),
    ];
  if (voters.length > 0 && availableVoters < majority) return [noQuorumAlarm(cluster)];
  // A replica that is stuck on a command that it cannot apply cannot lead. `checkApplyFailures()` reports that.
  if (!hasLeader && replicas.some(isStuck)) return [];
  if (replicas.length > 0 && !hasLeader)
    return [
      alarm(
        WHOLE_CLUSTER,
        'There is no leader, so nothing can be written. An election usually takes less than a second. If this persists, the replicas cannot reach each other.',
      ),
    ];
  if (missingVoters.length === 0 || availableVoters > majority) return [];
  return [
    warning(
      WHOLE_CLUSTER,
      `The cluster is available, but cannot tolerate another failure: ${availableVoters} of ${voters.length} voting replicas are running, and a quorum needs ${majority}.`,
    ),
  ];
}

/** The alarm for a cluster in which too few voters can vote, with the remedy for each voter that cannot. */
function noQuorumAlarm(cluster: ClusterHealthContext): Finding {
  const { replicas, isLocal, voters, missingVoters, availableVoters, majority } = cluster;
  const withFullDisk = idsWhere(missingVoters, replicas, isDiskFull);
  const withBadCertificate = idsWhere(missingVoters, replicas, hasBadCertificate);
  const unreachable = missingVoters.filter(
    (id) => !withFullDisk.includes(id) && !withBadCertificate.includes(id),
  );
  const remedies = [
    unreachable.length > 0 && `start ${formatReplicaIds(unreachable)}`,
    withBadCertificate.length > 0 && `renew the certificate of ${formatReplicaIds(withBadCertificate)}`,
    withFullDisk.length > 0 &&
      `free up space on the full ${withFullDisk.length === 1 ? 'disk' : 'disks'} of ${formatReplicaIds(withFullDisk)}`,
  ].filter(Boolean);
  const condition = unreachable.length < missingVoters.length ? 'can vote' : 'are running';
  const message = `Reads and writes are unavailable: only ${availableVoters} of ${voters.length} voting replicas ${condition}, and a quorum needs ${majority}. No data is lost as long as their disks are intact: ${remedies.join(', and ')}.`;
  if (isLocal && unreachable.length > 0) return alarm(WHOLE_CLUSTER, message, 'kvctl cluster up');
  // Enough voters are running, so freeing disk space or renewing certificates restores the quorum.
  if (voters.length - unreachable.length >= majority)
    return alarm(WHOLE_CLUSTER, message, withBadCertificate.length > 0 ? RENEW_COMMAND : '');
  return alarm(
    WHOLE_CLUSTER,
    `${message} If they are permanently lost, recover a new cluster from the remaining data.`,
    RECOVER_COMMAND,
  );
}

/** Returns those of `ids` whose replica satisfies the predicate. */
function idsWhere(
  ids: readonly number[],
  replicas: readonly ReplicaHealth[],
  predicate: (replica: ReplicaHealth) => boolean,
): number[] {
  return ids.filter((id) => replicas.some((replica) => replica.id === id && predicate(replica)));
}

/** The ids of the voting members, according to the first replica that reports a membership. */
function votersIn(replicas: readonly ReplicaHealth[]): number[] {
  const members = replicas.map(({ status }) => listIn(status, 'members')).find((each) => each.length > 0);
  return (members ?? [])
    .filter((member) => stringIn(member, 'role') !== 'learner')
    .map((member) => numberIn(member, 'id'));
}

/**
 * True if the replica's incarnation (the identity of its data directory) differs from the one recorded in the
 * membership, meaning that it runs on a different disk.
 */
function hasLostDisk({ id, status }: ReplicaHealth): boolean {
  const ownIncarnation = stringIn(status, 'incarnation');
  const member = listIn(status, 'members').find((each) => numberIn(each, 'id') === id);
  const listedIncarnation = member === undefined ? '' : stringIn(member, 'incarnation');
  return ownIncarnation !== '' && listedIncarnation !== '' && listedIncarnation !== ownIncarnation;
}

function isLeader(replica: ReplicaHealth): boolean {
  return roleOf(replica) === 'leader';
}

/** True if the replica follows a leader. That shows that a leader exists, even if its own status is unavailable. */
function isConnectedFollower(replica: ReplicaHealth): boolean {
  return canVote(replica) && roleOf(replica) === 'follower' && numberIn(replica.status, 'leader') > 0;
}

/** True if the replica responded, and has neither stopped participating nor is still bootstrapping (`founding`). */
function canVote({ error, status }: ReplicaHealth): boolean {
  return error === '' && !['stopped', 'founding'].includes(stringIn(status, 'role'));
}

/**
 * Returns the replicas that are running twice on copies of one data directory (`twins` in the status), with the
 * addresses of both processes.
 */
function duplicateIncarnationsIn(replicas: readonly ReplicaHealth[]): ReadonlyMap<number, readonly string[]> {
  const duplicates = replicas.flatMap(({ status }) => listIn(status, 'twins'));
  return new Map(
    duplicates.map((duplicate) => [
      numberIn(duplicate, 'id'),
      (duplicate.addresses as string[] | undefined) ?? [],
    ]),
  );
}

function duplicateIncarnationAlarm([id, addresses]: readonly [number, readonly string[]]): Finding {
  const addressesText = addresses.length > 1 ? `, at ${addresses.join(' and ')}` : '';
  return alarm(
    id,
    `Replica ${id} is running twice, on copies of one data directory${addressesText}. Neither process can vote until one of them is stopped. Stop one, and delete its data directory.`,
  );
}

/** Replicas that have applied the log through the same slot (log position) must report the same hash of their data. */
function checkStateHashes(replicas: readonly ReplicaHealth[]): Finding[] {
  const hashByAppliedSlot = new Map<number, { id: number; hash: string }>();
  for (const { id, status } of replicas) {
    const appliedSlot = numberIn(status, 'appliedThrough');
    const hash = stringIn(status, 'stateHash');
    if (appliedSlot === 0 || hash === '') continue;
    const other = hashByAppliedSlot.get(appliedSlot);
    if (other !== undefined && other.hash !== hash)
      return [
        alarm(
          id,
          `Replicas ${other.id} and ${id} have different data after the same changes. The diverged replica will automatically fetch a snapshot from the others. Save a backup now.`,
          'kvctl snapshot save backup.kvd',
        ),
      ];
    hashByAppliedSlot.set(appliedSlot, { id, hash });
  }
  return [];
}

/**
 * Reports a leader on an older release. The cluster version (the feature set that all members support) cannot rise
 * until that leader is upgraded, and the leader cannot detect this itself.
 */
function checkClusterVersion(replicas: readonly ReplicaHealth[]): Finding[] {
  const leader = replicas.find(isLeader);
  if (leader === undefined) return [];
  // In a status, `ownLevel` is the highest cluster version that the replica supports, and `level` the current one.
  const supportedClusterVersionOf = ({ status }: ReplicaHealth): number => numberIn(status, 'ownLevel');
  const leaderVersionMax = supportedClusterVersionOf(leader);
  // 0 means that the leader's status lacks the field.
  if (leaderVersionMax === 0 || !replicas.some((each) => supportedClusterVersionOf(each) > leaderVersionMax))
    return [];
  const finalized = replicas.some(holdsUpgrade) ? ', and the upgrade is finalized' : '';
  const message = `Replica ${leader.id}, the leader, runs an older release than other replicas. The cluster version stays at ${numberIn(leader.status, 'level')} until it is upgraded, too${finalized}.`;
  return [note(leader.id, message)];
}

/** Reports an upgrade that only waits to be finalized. --hold-upgrade is no finding while there is nothing to hold. */
function checkHeldUpgrade(replicas: readonly ReplicaHealth[]): Finding[] {
  const level = Math.max(...replicas.map(({ status }) => numberIn(status, 'level')));
  const isUpgraded = replicas.every(({ status }) => numberIn(status, 'ownLevel') > level);
  if (!isUpgraded || !replicas.some(holdsUpgrade)) return [];
  const message = `The upgrade is held at cluster version ${level}, so replicas can still return to the previous release. The new features are disabled until you finalize it.`;
  return [note(WHOLE_CLUSTER, message, 'kvctl upgrade finalize')];
}

function holdsUpgrade({ status }: ReplicaHealth): boolean {
  return status['holdsUpgrade'] === true;
}

/** Reports the replicas that are exposed to unauthenticated clients, with one finding for each reason. */
function checkUnauthenticatedAccess(replicas: readonly ReplicaHealth[]): Finding[] {
  const byReason = new Map<string, number[]>();
  for (const { id, status } of replicas) {
    const reason = stringIn(status, 'exposure');
    if (reason !== '') byReason.set(reason, [...(byReason.get(reason) ?? []), id]);
  }
  return [...byReason].map(([reason, ids]) =>
    warning(
      ids.length === 1 ? (ids[0] ?? WHOLE_CLUSTER) : WHOLE_CLUSTER,
      `Unauthenticated clients can use ${formatReplicaIds(ids)}: ${reason}.`,
    ),
  );
}
