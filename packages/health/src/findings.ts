/**
 * Cluster health checks. Reports a cluster's problems, most severe first, in messages that require no knowledge of
 * Paxos, each with the command that fixes it. `kvctl status` and the console show the same findings. The checks are
 * pure: the caller passes in everything that is known about the cluster.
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
} from './health.js';
import { checkReplica, RENEW_COMMAND, type ClusterHealthContext } from './replica-findings.js';

const SEVERITY_ORDER: readonly Severity[] = ['alarm', 'warning', 'note'];
const RECOVER_COMMAND = 'kvctl recover plan DIRECTORY';

/** Returns the findings, most severe first. An empty list means that the cluster is healthy. */
export function findings({ replicas, nowMs }: Health): Finding[] {
  const duplicates = duplicateIncarnationsIn(replicas);
  const voters = votersIn(replicas);
  const missingVoters = voters.filter((id) => !replicas.some((each) => each.id === id && canVote(each)));
  const isLocal = replicas.some(({ status }) => status['local'] === true);
  const majority = Math.floor(voters.length / 2) + 1;
  const availableVoters = voters.length - missingVoters.length;
  const cluster = { replicas, nowMs, isLocal, voters, missingVoters, availableVoters, majority };
  return [
    ...checkApplyFailures(replicas),
    ...checkQuorum(cluster),
    ...checkStateHashes(replicas),
    ...checkExposure(replicas),
    ...checkClusterVersion(replicas),
    ...[...duplicates].map(duplicateIncarnationAlarm),
    ...replicas
      .filter(({ id }) => !duplicates.has(id))
      .flatMap((replica) => [...checkReplica(replica, cluster)]),
  ].sort((a, b) => SEVERITY_ORDER.indexOf(a.severity) - SEVERITY_ORDER.indexOf(b.severity));
}

/** Checks that there is a leader, and how many more replica failures the quorum can tolerate. */
function checkQuorum({
  replicas,
  isLocal,
  voters,
  missingVoters,
  availableVoters,
  majority,
}: ClusterHealthContext): Finding[] {
  const idsWhere = (predicate: (replica: ReplicaHealth) => boolean, ids = missingVoters): number[] =>
    ids.filter((id) => replicas.some((each) => each.id === id && predicate(each)));
  const hasLeader = replicas.some((replica) => isLeader(replica) || isConnectedFollower(replica));
  const withLostDisk = idsWhere(hasLostDisk, voters);
  if (!hasLeader && voters.length - withLostDisk.length < majority && voters.length > 0)
    return [
      alarm(
        0,
        `Reads and writes are unavailable: ${formatReplicaIds(withLostDisk)} lost their disks, and too few others remain to determine what was acknowledged. Recover a new cluster from the remaining data.`,
        RECOVER_COMMAND,
      ),
    ];
  if (voters.length > 0 && availableVoters < majority) {
    const [withFullDisk, withBadCertificate] = [idsWhere(isDiskFull), idsWhere(hasBadCertificate)];
    const unreachable = missingVoters.filter(
      (id) => !withFullDisk.includes(id) && !withBadCertificate.includes(id),
    );
    const remedies = [
      unreachable.length > 0 && `start ${formatReplicaIds(unreachable)}`,
      withBadCertificate.length > 0 && `renew the certificate of ${formatReplicaIds(withBadCertificate)}`,
      withFullDisk.length > 0 &&
        `free up space on the full ${withFullDisk.length === 1 ? 'disk' : 'disks'} of ${formatReplicaIds(withFullDisk)}`,
    ].filter(Boolean);
    const sentence = `Reads and writes are unavailable: only ${availableVoters} of ${voters.length} voting replicas ${unreachable.length < missingVoters.length ? 'can vote' : 'are running'}, and a quorum needs ${majority}. No data is lost as long as their disks are intact: ${remedies.join(', and ')}.`;
    if (isLocal && unreachable.length > 0) return [alarm(0, sentence, 'kvctl cluster up')];
    if (voters.length - unreachable.length >= majority)
      return [alarm(0, sentence, withBadCertificate.length > 0 ? RENEW_COMMAND : '')];
    return [
      alarm(
        0,
        `${sentence} If they are permanently lost, recover a new cluster from the remaining data.`,
        RECOVER_COMMAND,
      ),
    ];
  }
  // Stuck replicas cannot be leader, and are reported in a separate finding.
  if (!hasLeader && replicas.some(isStuck)) return [];
  if (replicas.length > 0 && !hasLeader)
    return [
      alarm(
        0,
        'There is no leader, so nothing can be written. An election usually takes less than a second. If this persists, the replicas cannot reach each other.',
      ),
    ];
  if (missingVoters.length === 0 || availableVoters > majority) return [];
  return [
    warning(
      0,
      `The cluster is available, but cannot tolerate another failure: ${availableVoters} of ${voters.length} voting replicas are running, and a quorum needs ${majority}.`,
    ),
  ];
}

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
  const ownValue = stringIn(status, 'incarnation');
  const member = listIn(status, 'members').find((member) => numberIn(member, 'id') === id);
  return ownValue !== '' && member !== undefined && ![ownValue, ''].includes(stringIn(member, 'incarnation'));
}

function isLeader(replica: ReplicaHealth): boolean {
  return roleOf(replica) === 'leader';
}

/** True if the replica is in contact with a leader, even if no other replica is. */
function isConnectedFollower(replica: ReplicaHealth): boolean {
  return canVote(replica) && roleOf(replica) === 'follower' && numberIn(replica.status, 'leader') > 0;
}

function canVote({ error, status }: ReplicaHealth): boolean {
  return error === '' && !['stopped', 'founding'].includes(stringIn(status, 'role'));
}

/**
 * Returns the replicas that are running twice on copies of one data directory (`twins` in the status), with the
 * addresses of both processes.
 */
function duplicateIncarnationsIn(replicas: readonly ReplicaHealth[]): ReadonlyMap<number, readonly string[]> {
  const found = replicas.flatMap(({ status }) => listIn(status, 'twins'));
  return new Map(
    found.map((duplicate) => [
      numberIn(duplicate, 'id'),
      (duplicate.addresses as string[] | undefined) ?? [],
    ]),
  );
}

function duplicateIncarnationAlarm([id, addresses]: readonly [number, readonly string[]]): Finding {
  const where = addresses.length > 1 ? `, at ${addresses.join(' and ')}` : '';
  return alarm(
    id,
    `Replica ${id} is running twice, on copies of one data directory${where}. Neither process can vote until one of them is stopped. Stop one, and delete its data directory.`,
  );
}

/** Replicas that applied the same slots must have the same state. */
function checkStateHashes(replicas: readonly ReplicaHealth[]): Finding[] {
  const seen = new Map<number, { id: number; hash: string }>();
  for (const { id, status } of replicas) {
    const applied = numberIn(status, 'appliedThrough');
    const hash = stringIn(status, 'stateHash');
    if (applied === 0 || hash === '') continue;
    const other = seen.get(applied);
    if (other !== undefined && other.hash !== hash)
      return [
        alarm(
          id,
          `Replicas ${other.id} and ${id} have different data after the same changes. The diverged replica will automatically fetch a snapshot from the others. Save a backup now.`,
          'kvctl snapshot save backup.kvd',
        ),
      ];
    seen.set(applied, { id, hash });
  }
  return [];
}

/**
 * Reports a leader that holds back the cluster version. A leader that supports a lower version than the other replicas
 * cannot detect this itself.
 */
function checkClusterVersion(replicas: readonly ReplicaHealth[]): Finding[] {
  const leader = replicas.find(isLeader);
  if (leader === undefined) return [];
  // In a status, `ownLevel` is the highest cluster version that the replica supports, and `level` the current one.
  const supportedClusterVersionOf = ({ status }: ReplicaHealth): number => numberIn(status, 'ownLevel');
  const ownValue = supportedClusterVersionOf(leader);
  if (ownValue === 0 || !replicas.some((each) => supportedClusterVersionOf(each) > ownValue)) return [];
  const sentence = `Replica ${leader.id}, the leader, runs an older release than other replicas. The cluster version stays at ${numberIn(leader.status, 'level')} until it is upgraded, too.`;
  return [note(leader.id, sentence)];
}

/** Reports the replicas that are exposed to unauthenticated clients, with one finding for each reason. */
function checkExposure(replicas: readonly ReplicaHealth[]): Finding[] {
  const byReason = new Map<string, number[]>();
  for (const { id, status } of replicas) {
    const reason = stringIn(status, 'exposure');
    if (reason !== '') byReason.set(reason, [...(byReason.get(reason) ?? []), id]);
  }
  return [...byReason].map(([reason, ids]) =>
    warning(
      ids.length === 1 ? (ids[0] ?? 0) : 0,
      `Unauthenticated clients can use ${formatReplicaIds(ids)}: ${reason}.`,
    ),
  );
}
