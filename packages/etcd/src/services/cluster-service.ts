/**
 * etcd's Cluster and Maintenance services (etcdserverpb/rpc.proto), and gRPC's Health service
 * (grpc/health/v1/health.proto).
 *
 * Member ids are replica ids. A new kvd replica announces its own id and address, then waits to be added. So a member
 * is added after it has started, whereas etcd adds it before. The maintenance that etcd needs for its own files is
 * automatic in kvd, so little is left for these calls to do.
 */
import { crc32 } from 'node:zlib';
import type { MemberChange, MemberReport, MembersReport, Revision } from '@kvd/protocol';
import {
  bool,
  define,
  type DraftOf,
  type Int64,
  int64,
  message,
  messages,
  oneOf,
  short,
  string,
  strings,
  whole,
} from '../codec/message.js';
import { inTurn } from '../kv/large-response-limiter.js';
import { presentRevision, read } from '../kv/reads.js';
import { ById, HeaderOnlyResponse, Empty, response } from '../codec/kv-messages.js';
import type { Caller, KeysHash } from '../ports.js';
import { ETCD_VERSION, etcdRevision, kvdRevision, termOf } from './id-mapping.js';
import { allowUnauthenticated, type Method, stream, unary } from './method.js';
import { CODE, status, StatusError, statusOf } from './status.js';

/** The member fields common to a replica's status and the leader's report. */
type MemberSummary = Pick<MemberReport, 'id' | 'address' | 'role'>;

const Member = define({
  ID: int64(1),
  name: string(2),
  peerURLs: strings(3),
  clientURLs: strings(4),
  isLearner: bool(5),
});
const Members = response({ members: messages(2, Member) });

export const CLUSTER = [
  unary(
    'etcdserverpb.Cluster/MemberList',
    '/v3/cluster/member/list',
    define({ linearizable: bool(1) }),
    Members,
    async (caller, { linearizable }) => {
      if (linearizable) await catchUp(caller);
      return { members: membersOf(caller) };
    },
  ),
  unary(
    'etcdserverpb.Cluster/MemberAdd',
    '/v3/cluster/member/add',
    define({ peerURLs: strings(1), isLearner: bool(2) }),
    response({ member: message(2, Member), members: messages(3, Member) }),
    async (caller, { peerURLs, isLearner }) => {
      const addresses = peerURLs.map(addressIn);
      const matchesPeerUrl = ({ address }: Pick<MemberSummary, 'address'>): boolean =>
        addresses.includes(address);
      const report = await requestMembers(caller, null);
      if (report.members.some(matchesPeerUrl)) throw status('peerUrlExists');
      const replicaId = report.waiting.find(matchesPeerUrl)?.id;
      if (replicaId === undefined)
        throw new StatusError(CODE.failedPrecondition, howToAdd(addresses, report));
      const added = await requestMembers(caller, {
        type: 'add',
        replicaId,
        promote: !isLearner,
        replaces: 0,
      });
      const members = membersOf(caller, added.members);
      return { member: members.find(({ ID }) => ID === replicaId), members };
    },
  ),
  unary(
    'etcdserverpb.Cluster/MemberUpdate',
    '/v3/cluster/member/update',
    define({ ID: int64(1), peerURLs: strings(2) }),
    Members,
    async (caller, { ID, peerURLs }) => {
      await checkAdmin(caller);
      const { id, address } = await memberOf(caller, ID);
      const addresses = peerURLs.map(addressIn);
      if (addresses.includes(address)) return { members: membersOf(caller) };
      const instead = `start replica ${id} again, on its directory, with --advertise ${addresses[0] ?? 'HOST:PORT'}`;
      throw new StatusError(CODE.failedPrecondition, `a replica tells its address itself: ${instead}`);
    },
  ),
  unary(
    'etcdserverpb.Cluster/MemberRemove',
    '/v3/cluster/member/remove',
    ById,
    Members,
    async (caller, { ID }) => {
      const { id } = await memberOf(caller, ID);
      await requestMembers(caller, { type: 'remove', replicaId: id });
      return { members: membersOf(caller).filter((member) => member.ID !== id) };
    },
  ),
  unary(
    'etcdserverpb.Cluster/MemberPromote',
    '/v3/cluster/member/promote',
    ById,
    Members,
    async (caller, { ID }) => {
      const { id, role } = await memberOf(caller, ID);
      if (role !== 'learner') throw status('memberNotLearner');
      await requestMembers(caller, { type: 'promote', replicaId: id });
      return { members: membersOf(caller) };
    },
  ),
];

/**
 * The admin check for calls that this replica serves locally. If authentication is disabled, every client is an admin.
 * @throws StatusError
 */
async function checkAdmin({ token, ports }: Caller): Promise<void> {
  const refusal = await ports.adminRefusalOf(token);
  if (refusal !== null) throw statusOf(refusal, token);
}

/**
 * Requests the member list from the leader, after applying `change` if there is one.
 * @throws StatusError
 */
async function requestMembers(caller: Caller, change: MemberChange | null): Promise<MembersReport> {
  return (await read(caller, { type: 'members', change, plan: false, force: false }, 'members')).report;
}

/** Waits until this replica has applied what was acknowledged before the call. @throws StatusError */
async function catchUp(caller: Caller): Promise<void> {
  await presentRevision(caller);
}

/** HOST:PORT of a URL. */
function addressIn(url: string): string {
  return url.replace(/^\w+:\/\/|\/+$/g, '');
}

function howToAdd([address = 'HOST:PORT']: readonly string[], { members, waiting }: MembersReport): string {
  const none = `no replica waits at ${address} to be added`;
  const [other] = waiting;
  if (other !== undefined)
    return `${none}, but replica ${other.id} does at ${other.address}: kvctl member add ${other.id}`;
  const contacts = members.map((member) => member.address).join(',');
  return `${none}: start it with a new number as ID, kvd --id ID --join ${contacts} --listen ${address} --data DIRECTORY, and then repeat this, or: kvctl member add ID`;
}

function membersOf(
  { ports }: Caller,
  members: readonly MemberSummary[] = ports.replica.status().members,
): DraftOf<typeof Member>[] {
  return members.map(({ id, address, role }) => ({
    ID: id,
    name: `replica-${id}`,
    peerURLs: [ports.peerUrlOf(address)],
    clientURLs: ports.clientUrlsOf(id),
    isLearner: role === 'learner',
  }));
}

/** @throws StatusError when there is no such member */
async function memberOf(caller: Caller, id: Int64): Promise<MemberSummary> {
  await catchUp(caller);
  const member = caller.ports.replica.status().members.find((each) => each.id === id);
  if (member === undefined) throw status('memberNotFound');
  return member;
}

const GET_ALARMS = 0;
/** The alarm types. Requesting NONE lists all alarms. */
const ALARMS = ['NONE', 'NOSPACE', 'CORRUPT'];
const [NONE, NOSPACE] = [0, 1];
/** The compact revision that etcd reports if nothing was ever compacted. */
const NEVER_COMPACTED = -1;

const StatusResponse = response({
  version: string(2),
  dbSize: whole(3),
  leader: int64(4),
  raftIndex: whole(5),
  raftTerm: whole(6),
  raftAppliedIndex: whole(7),
  errors: strings(8),
  dbSizeInUse: whole(9),
  isLearner: bool(10),
  storageVersion: string(11),
  dbSizeQuota: whole(12),
  downgradeInfo: message(13, Empty),
});
export const HashKVRequest = define({ revision: whole(1) });
export const HashKVResponse = response({
  hash: short(2),
  compact_revision: whole(3),
  hash_revision: whole(4),
});

export const MAINTENANCE = [
  unary('etcdserverpb.Maintenance/Status', '/v3/maintenance/status', Empty, StatusResponse, ({ ports }) => {
    const { id, leader, ballot, chosenThrough, appliedThrough, members, ready } = ports.replica.status();
    // etcdctl divides by it.
    const dbSize = Math.max(1, ports.diskBytes());
    return {
      version: ETCD_VERSION,
      storageVersion: ETCD_VERSION,
      dbSize,
      dbSizeInUse: dbSize,
      dbSizeQuota: dbSize + ports.diskFreeBytes(),
      leader,
      raftTerm: termOf(ballot),
      raftIndex: chosenThrough,
      raftAppliedIndex: appliedThrough,
      isLearner: members.find((member) => member.id === id)?.role === 'learner',
      errors: [
        ...(ready ? [] : [status('noLeader').message]),
        ...ports.fullMembers().map((member) => `memberID:${member} alarm:NOSPACE`),
      ],
      downgradeInfo: {},
    };
  }),
  unary(
    'etcdserverpb.Maintenance/MoveLeader',
    '/v3/maintenance/transfer-leadership',
    define({ targetID: whole(1) }),
    HeaderOnlyResponse,
    async (caller, { targetID: replicaId }) => {
      const { id, leader, members } = caller.ports.replica.status();
      // etcd's clients find the leader themselves and send this call to it.
      if (id !== leader) throw status('notLeader');
      if (!members.some((member) => member.id === replicaId)) throw status('badTransferee');
      await requestMembers(caller, { type: 'move-leader', replicaId });
    },
  ),
  unary(
    'etcdserverpb.Maintenance/Alarm',
    '/v3/maintenance/alarm',
    define({
      action: oneOf(1, ['GET', 'ACTIVATE', 'DEACTIVATE']),
      memberID: int64(2),
      alarm: oneOf(3, ALARMS),
    }),
    response({ alarms: messages(2, define({ memberID: int64(1), alarm: oneOf(2, ALARMS) })) }),
    (caller, { action, alarm }) => {
      // An alarm clears automatically when space is available again. It cannot be raised or cleared manually.
      if (action !== GET_ALARMS) return checkAdmin(caller);
      const full = alarm === NONE || alarm === NOSPACE ? caller.ports.fullMembers() : [];
      return { alarms: full.map((memberID) => ({ memberID, alarm: NOSPACE })) };
    },
  ),
  // kvd reclaims space continuously. As in etcd, this response has no header.
  unary('etcdserverpb.Maintenance/Defragment', '/v3/maintenance/defragment', Empty, Empty, checkAdmin),
  unary(
    'etcdserverpb.Maintenance/Hash',
    '/v3/maintenance/hash',
    Empty,
    response({ hash: short(2) }),
    async (caller) => {
      const { hash, revision } = await hashKeys(caller, null);
      return { header: caller.headers.at(revision), hash: crc32(hash) };
    },
  ),
  unary(
    'etcdserverpb.Maintenance/HashKV',
    '/v3/maintenance/hashkv',
    HashKVRequest,
    HashKVResponse,
    async (caller, { revision: requested }) => {
      const { hash, revision, compactRevision } = await hashKeys(
        caller,
        requested === 0 ? null : kvdRevision(requested),
      );
      return {
        header: requested === 0 ? caller.headers.at(revision) : null,
        hash: crc32(hash),
        compact_revision: compactRevision === 0 ? NEVER_COMPACTED : etcdRevision(compactRevision),
        hash_revision: etcdRevision(revision),
      };
    },
  ),
  unsupported(
    'etcdserverpb.Maintenance/Snapshot',
    '/v3/maintenance/snapshot',
    'use kvctl snapshot save FILE',
  ),
  unsupported(
    'etcdserverpb.Maintenance/Downgrade',
    '/v3/maintenance/downgrade',
    'install the older kvd on one replica after the other',
  ),
];

/** Defines a call that has no meaning in kvd. Its error message names the alternative. */
function unsupported(name: string, path: string, instead: string): Method {
  return unary(name, path, Empty, Empty, () => {
    throw new StatusError(CODE.unimplemented, `kvd does not offer this: ${instead}`);
  });
}

/** Hashes the keys of this replica at a revision of kvd; null: now. @throws StatusError */
async function hashKeys(caller: Caller, revision: Revision | null): Promise<KeysHash> {
  const { ports } = caller;
  await checkAdmin(caller);
  const { role, revision: reached } = ports.replica.status();
  if (role === 'witness')
    throw new StatusError(CODE.failedPrecondition, 'a witness has no keys to hash: ask another member');
  if (revision === null) return ports.hashKeys(null, () => true);
  // A follower may not have applied the revision yet.
  if (revision > reached) await catchUp(caller);
  const endMs = performance.now() + caller.timeoutMs;
  return inTurn(caller, () => ports.hashKeys(revision, () => !caller.isGone() && performance.now() < endMs));
}

const HEALTH_POLL_MS = 1_000;
const SERVING_STATUS = ['UNKNOWN', 'SERVING', 'NOT_SERVING', 'SERVICE_UNKNOWN'];
const HealthResponse = define({ status: oneOf(1, SERVING_STATUS) });

export const HEALTH = [
  unary('grpc.health.v1.Health/Check', '', Empty, HealthResponse, (caller) => ({ status: healthOf(caller) })),
  stream('grpc.health.v1.Health/Watch', '', Empty, HealthResponse, (caller, answers) => {
    let lastSent = -1;
    const sendIfChanged = (): void => {
      const present = healthOf(caller);
      if (present !== lastSent) answers.send({ status: present });
      lastSent = present;
    };
    const timer = setInterval(sendIfChanged, HEALTH_POLL_MS);
    return { onMessage: sendIfChanged, onClosed: () => clearInterval(timer) };
  }),
].map(allowUnauthenticated);

function healthOf({ ports }: Caller): number {
  return SERVING_STATUS.indexOf(ports.replica.status().ready ? 'SERVING' : 'NOT_SERVING');
}
