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
  listed,
  listIn,
  note,
  numberIn,
  type ReplicaHealth,
  roleOf,
  type Severity,
  textIn,
  warning,
} from './health.js';
import { checkReplica, RENEW, type ClusterHealthContext } from './replica-findings.js';

const ORDER: readonly Severity[] = ['alarm', 'warning', 'note'];
const RECOVER = 'kvctl recover plan DIRECTORY';

/** Returns the findings, most severe first. An empty list means that the cluster is healthy. */
export function findings({ replicas, nowMs }: Health): Finding[] {
  const duplicates = duplicateIncarnationsIn(replicas);
  const voters = votersIn(replicas);
  const missing = voters.filter((id) => !replicas.some((each) => each.id === id && canVote(each)));
  const isLocal = replicas.some(({ status }) => status['local'] === true);
  const majority = Math.floor(voters.length / 2) + 1;
  const up = voters.length - missing.length;
  const cluster = { replicas, nowMs, isLocal, voters, missing, up, majority };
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
  ].sort((a, b) => ORDER.indexOf(a.severity) - ORDER.indexOf(b.severity));
}

/** Checks that there is a leader, and how many more replica failures the quorum can tolerate. */
function checkQuorum({ replicas, isLocal, voters, missing, up, majority }: ClusterHealthContext): Finding[] {
  const which = (isSo: (replica: ReplicaHealth) => boolean, ids = missing): number[] =>
    ids.filter((id) => replicas.some((each) => each.id === id && isSo(each)));
  const hasLeader = replicas.some((replica) => leads(replica) || follows(replica));
  const wiped = which(hasLostDisk, voters);
  if (!hasLeader && voters.length - wiped.length < majority && voters.length > 0)
    return [
      alarm(
        0,
        `Reads and writes are unavailable: ${listed(wiped)} lost their disks, and too few others remain to determine what was acknowledged. Recover a new cluster from the remaining data.`,
        RECOVER,
      ),
    ];
  if (voters.length > 0 && up < majority) {
    const [full, ended] = [which(isDiskFull), which(hasBadCertificate)];
    const away = missing.filter((id) => !full.includes(id) && !ended.includes(id));
    const remedies = [
      away.length > 0 && `start ${listed(away)}`,
      ended.length > 0 && `renew the certificate of ${listed(ended)}`,
      full.length > 0 &&
        `free up space on the full ${full.length === 1 ? 'disk' : 'disks'} of ${listed(full)}`,
    ].filter(Boolean);
    const sentence = `Reads and writes are unavailable: only ${up} of ${voters.length} voting replicas ${away.length < missing.length ? 'can vote' : 'are running'}, and a quorum needs ${majority}. No data is lost as long as their disks are intact: ${remedies.join(', and ')}.`;
    if (isLocal && away.length > 0) return [alarm(0, sentence, 'kvctl cluster up')];
    if (voters.length - away.length >= majority) return [alarm(0, sentence, ended.length > 0 ? RENEW : '')];
    return [
      alarm(
        0,
        `${sentence} If they are permanently lost, recover a new cluster from the remaining data.`,
        RECOVER,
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
  if (missing.length === 0 || up > majority) return [];
  return [
    warning(
      0,
      `The cluster is available, but cannot tolerate another failure: ${up} of ${voters.length} voting replicas are running, and a quorum needs ${majority}.`,
    ),
  ];
}

function votersIn(replicas: readonly ReplicaHealth[]): number[] {
  const members = replicas.map(({ status }) => listIn(status, 'members')).find((each) => each.length > 0);
  return (members ?? [])
    .filter((member) => textIn(member, 'role') !== 'learner')
    .map((member) => numberIn(member, 'id'));
}

/**
 * True if the replica's incarnation differs from the one recorded in the membership, meaning that it runs on a
 * different disk.
 */
function hasLostDisk({ id, status }: ReplicaHealth): boolean {
  const own = textIn(status, 'incarnation');
  const known = listIn(status, 'members').find((member) => numberIn(member, 'id') === id);
  return own !== '' && known !== undefined && ![own, ''].includes(textIn(known, 'incarnation'));
}

function leads(replica: ReplicaHealth): boolean {
  return roleOf(replica) === 'leader';
}

/** True if the replica is in contact with a leader, even if no other replica is. */
function follows(replica: ReplicaHealth): boolean {
  return canVote(replica) && roleOf(replica) === 'follower' && numberIn(replica.status, 'leader') > 0;
}

function canVote({ error, status }: ReplicaHealth): boolean {
  return error === '' && !['stopped', 'founding'].includes(textIn(status, 'role'));
}

/** Returns the replicas that are running twice (duplicate incarnations), with the addresses of both processes. */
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
    const hash = textIn(status, 'stateHash');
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
  const leader = replicas.find(leads);
  if (leader === undefined) return [];
  const levelOf = ({ status }: ReplicaHealth): number => numberIn(status, 'ownLevel');
  const own = levelOf(leader);
  if (own === 0 || !replicas.some((each) => levelOf(each) > own)) return [];
  const sentence = `Replica ${leader.id}, the leader, runs an older release than other replicas. The cluster version stays at ${numberIn(leader.status, 'level')} until it is upgraded, too.`;
  return [note(leader.id, sentence)];
}

/** Reports the replicas that are exposed to unauthenticated clients, with one finding for each reason. */
function checkExposure(replicas: readonly ReplicaHealth[]): Finding[] {
  const byReason = new Map<string, number[]>();
  for (const { id, status } of replicas) {
    const reason = textIn(status, 'exposure');
    if (reason !== '') byReason.set(reason, [...(byReason.get(reason) ?? []), id]);
  }
  return [...byReason].map(([reason, ids]) =>
    warning(
      ids.length === 1 ? (ids[0] ?? 0) : 0,
      `Unauthenticated clients can use ${listed(ids)}: ${reason}.`,
    ),
  );
}
