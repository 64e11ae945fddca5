/**
 * etcd's Maintenance service (etcdserverpb/rpc.proto): status, leadership transfer, alarms and hashes. kvd reclaims
 * disk space and clears alarms automatically, so Defragment and alarm changes only check that the caller is an admin.
 *
 * `caller.ports` gives access to the local replica. In message definitions, the number in `string(2)` is the protobuf
 * field number.
 */
import { crc32 } from 'node:zlib';
import type { Revision } from '@kvd/store-protocol';
import { Empty, HeaderOnlyResponse, response } from '../codec/kv-messages.js';
import {
  bool,
  define,
  int64,
  message,
  messages,
  enumeration,
  int32,
  string,
  strings,
  safeInteger,
} from '../codec/message.js';
import { withLongReadPermit } from '../kv/long-read-limiter.js';
import type { Caller, KeysHash } from '../ports.js';
import { catchUp, checkAdmin, requestMembers } from './admin-requests.js';
import { ETCD_VERSION, etcdRevision, kvdRevision, termOf } from './id-mapping.js';
import { type Method, unary } from './method.js';
import { CODE, status, StatusError } from './status.js';

/** The value of GET in the `action` enum of an Alarm request. */
const GET_ALARMS = 0;
/** The alarm types. Requesting NONE lists all alarms. */
const ALARMS = ['NONE', 'NOSPACE', 'CORRUPT'];
const [NONE, NOSPACE] = [0, 1];
/** The compact revision that etcd reports if nothing was ever compacted. */
const NEVER_COMPACTED = -1;

const StatusResponse = response({
  version: string(2),
  dbSize: safeInteger(3),
  leader: int64(4),
  raftIndex: safeInteger(5),
  raftTerm: safeInteger(6),
  raftAppliedIndex: safeInteger(7),
  errors: strings(8),
  dbSizeInUse: safeInteger(9),
  isLearner: bool(10),
  storageVersion: string(11),
  dbSizeQuota: safeInteger(12),
  downgradeInfo: message(13, Empty),
});
export const HashKVRequest = define({ revision: safeInteger(1) });
export const HashKVResponse = response({
  hash: int32(2),
  compact_revision: safeInteger(3),
  hash_revision: safeInteger(4),
});

export const MAINTENANCE = [
  unary('etcdserverpb.Maintenance/Status', '/v3/maintenance/status', Empty, StatusResponse, ({ ports }) => {
    const { id, leader, ballot, chosenThrough, appliedThrough, members, ready } = ports.replica.status();
    // Never report 0, because etcdctl divides by the size.
    const dbSize = Math.max(1, ports.diskBytes());
    return {
      version: ETCD_VERSION,
      storageVersion: ETCD_VERSION,
      dbSize,
      dbSizeInUse: dbSize,
      dbSizeQuota: dbSize + ports.diskFreeBytes(),
      leader,
      raftTerm: termOf(ballot),
      // A slot is kvd's log index. These are the last slot known to be chosen (committed), and the last one applied.
      raftIndex: chosenThrough,
      raftAppliedIndex: appliedThrough,
      isLearner: members.find((member) => member.id === id)?.role === 'learner',
      errors: [
        ...(ready ? [] : [status('noLeader').message]),
        ...ports.membersWithFullDisk().map((member) => `memberID:${member} alarm:NOSPACE`),
      ],
      downgradeInfo: {},
    };
  }),
  unary(
    'etcdserverpb.Maintenance/MoveLeader',
    '/v3/maintenance/transfer-leadership',
    define({ targetID: safeInteger(1) }),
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
      action: enumeration(1, ['GET', 'ACTIVATE', 'DEACTIVATE']),
      memberID: int64(2),
      alarm: enumeration(3, ALARMS),
    }),
    response({ alarms: messages(2, define({ memberID: int64(1), alarm: enumeration(2, ALARMS) })) }),
    (caller, { action, alarm }) => {
      // An alarm clears automatically when space is available again. It cannot be raised or cleared manually.
      if (action !== GET_ALARMS) return checkAdmin(caller);
      const full = alarm === NONE || alarm === NOSPACE ? caller.ports.membersWithFullDisk() : [];
      return { alarms: full.map((memberID) => ({ memberID, alarm: NOSPACE })) };
    },
  ),
  // kvd reclaims space continuously. As in etcd, this response has no header.
  unary('etcdserverpb.Maintenance/Defragment', '/v3/maintenance/defragment', Empty, Empty, checkAdmin),
  unary(
    'etcdserverpb.Maintenance/Hash',
    '/v3/maintenance/hash',
    Empty,
    response({ hash: int32(2) }),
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
        // Revision 0 means the current one. A null header is filled in with the current revision.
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
    'install the older kvd on one replica at a time',
  ),
];

/** Defines a call that has no meaning in kvd. Its error message names the alternative. */
function unsupported(name: string, path: string, alternative: string): Method {
  return unary(name, path, Empty, Empty, () => {
    throw new StatusError(CODE.unimplemented, `not supported by kvd: ${alternative}`);
  });
}

/** Hashes the keys of this replica at a kvd revision, or at the current one if it is null. @throws StatusError */
async function hashKeys(caller: Caller, revision: Revision | null): Promise<KeysHash> {
  const { ports } = caller;
  await checkAdmin(caller);
  const { role, revision: appliedRevision } = ports.replica.status();
  // A witness is a member that votes but stores no keys.
  if (role === 'witness')
    throw new StatusError(CODE.failedPrecondition, 'a witness has no keys to hash: use another member');
  // The callback says whether the hash is still wanted. Hashing is abandoned once it returns false.
  if (revision === null) return ports.hashKeys(null, () => true);
  // A follower may not have applied the revision yet.
  if (revision > appliedRevision) await catchUp(caller);
  const deadlineMs = performance.now() + caller.timeoutMs;
  // Hashing an older revision shares the concurrency limit of long reads.
  return withLongReadPermit(caller, () =>
    ports.hashKeys(revision, () => !caller.isDisconnected() && performance.now() < deadlineMs),
  );
}
