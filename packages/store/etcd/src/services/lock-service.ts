/**
 * etcd's Lock and Election services (v3lock.proto, v3election.proto). A call blocks until the client acquires the lock
 * or leadership, or disconnects.
 *
 * The key layout is that of etcd's client libraries, so locks taken through either exclude each other: each contender
 * puts a key NAME/LEASE, and the key that was created first holds the lock. A contender waits until all keys created
 * before its own are gone.
 *
 * An election works like a lock whose holder is the leader. That leader is a client, not the Paxos leader.
 *
 * Each method is declared as `unary(gRPC name, JSON path, request type, response type, handler)`. `blocking()` exempts
 * a method from the connection's limit on concurrent calls. In `bytes(1)`, the number is the protobuf field number.
 * `caller` is the context of the client's call. The last argument of `mutate()` is the expected type of the result.
 */
import { type Entry, prefixEnd, rangeOfKey, type Revision, type TxnOperation } from '@kvd/store-protocol';
import type { WatchSink } from '@kvd/store-service';
import {
  bytes,
  define,
  type DraftOf,
  type Int64,
  int64,
  message,
  type MessageOf,
  safeInteger,
} from '../codec/message.js';
import { keyValue } from '../kv/range.js';
import { type KeyRange, NO_BYTES } from '../kv/ranges.js';
import { readRange } from '../kv/reads.js';
import { mutate, transact } from '../kv/writes.js';
import { HeaderOnlyResponse, KeyValue, response } from '../codec/kv-messages.js';
import type { Caller } from '../ports.js';
import { etcdRevision, kvdRevision, leaseNumberOf } from './id-mapping.js';
import { type ResponseStream, stream, unary, blocking } from './method.js';
import { asStatus, CODE, isStatus, status, StatusError } from './status.js';

/** The lease TTL for a contender that specifies no lease, as in etcd. */
const DEFAULT_LEASE_TTL_MS = 60_000;
const SLASH = Buffer.from('/');
/** The delay before the contenders are read again after the replica has ended a watch. */
const RETRY_MS = 100;
/** Watch ids are per sink (receiver of watch messages). Each sink here has one watch, so any id will do. */
const WATCH_ID = 1;

/** The request fields that Lock and Campaign share. */
const LOCK = { name: bytes(1), lease: int64(2) };
const LeaderKey = define({ name: bytes(1), key: bytes(2), rev: safeInteger(3), lease: int64(4) });
const LeaderRequest = define({ name: bytes(1) });
const LeaderResponse = response({ kv: message(2, KeyValue) });

export const LOCKS = [
  blocking(
    unary(
      'v3lockpb.Lock/Lock',
      '/v3/lock/lock',
      define(LOCK),
      response({ key: bytes(2) }),
      async (caller, { name, lease }) => {
        const contender = await addContender(caller, name, lease, NO_BYTES);
        const revision = await waitUntilHolder(caller, name, contender);
        return { header: caller.headers.at(revision), key: contender.key };
      },
    ),
  ),
  unary(
    'v3lockpb.Lock/Unlock',
    '/v3/lock/unlock',
    define({ key: bytes(1) }),
    HeaderOnlyResponse,
    async (caller, { key }) => {
      const { revision } = await mutate(caller, { type: 'delete', key }, 'deleted');
      return { header: caller.headers.at(revision) };
    },
  ),
  blocking(
    unary(
      'v3electionpb.Election/Campaign',
      '/v3/election/campaign',
      define({ ...LOCK, value: bytes(3) }),
      response({ leader: message(2, LeaderKey) }),
      async (caller, { name, lease: requestedLease, value }) => {
        const contender = await addContender(caller, name, requestedLease, value);
        const { key, createRevision, lease, revision } = contender;
        await waitUntilHolder(caller, name, contender);
        return {
          header: caller.headers.at(revision),
          leader: { name, key, rev: etcdRevision(createRevision), lease },
        };
      },
    ),
  ),
  unary(
    'v3electionpb.Election/Proclaim',
    '/v3/election/proclaim',
    define({ leader: message(1, LeaderKey), value: bytes(2) }),
    HeaderOnlyResponse,
    async (caller, { leader, value }) => {
      const revision = await proclaim(caller, contenderOf(leader), value);
      if (revision === null) throw new StatusError(CODE.unknown, 'election: not leader');
      return { header: caller.headers.at(revision) };
    },
  ),
  unary(
    'v3electionpb.Election/Leader',
    '/v3/election/leader',
    LeaderRequest,
    LeaderResponse,
    async (caller, { name }) => {
      const { contenders, revision } = await readContenders(caller, name);
      const [leader] = contenders;
      if (leader === undefined) throw new StatusError(CODE.unknown, 'election: no leader');
      return { header: caller.headers.at(revision), kv: keyValue(leader) };
    },
  ),
  stream(
    'v3electionpb.Election/Observe',
    '/v3/election/observe',
    LeaderRequest,
    LeaderResponse,
    (caller, responses) => ({
      onMessage: ({ name }) =>
        void observe(caller, name, responses).catch((error: unknown) =>
          responses.end(asStatus(error, caller.userId)),
        ),
    }),
  ),
  unary(
    'v3electionpb.Election/Resign',
    '/v3/election/resign',
    define({ leader: message(1, LeaderKey) }),
    HeaderOnlyResponse,
    async (caller, { leader }) => ({
      header: caller.headers.at(await removeContender(caller, contenderOf(leader))),
    }),
  ),
];

/** A client that holds a lock or waits for it, identified by its key and that key's create revision. */
interface Contender {
  readonly key: Buffer;
  readonly createRevision: Revision;
  readonly lease: Int64;
}

/** The contender identified by the leader key that the client received when it won. */
function contenderOf(leader: MessageOf<typeof LeaderKey> | null): Contender {
  if (leader === null) throw new StatusError(CODE.unknown, '"leader" field must be provided');
  return { ...leader, createRevision: Math.max(0, kvdRevision(leader.rev)) };
}

/** The keys of all contenders. */
function contendersRangeOf(name: Uint8Array): KeyRange {
  const from = Buffer.concat([name, SLASH]);
  return { from, to: prefixEnd(from) };
}

/**
 * Puts the contender's key NAME/LEASE, or reuses the key if this lease is already a contender. Grants a lease if
 * `requestedLease` is 0. The returned `revision` is that of the last transaction that succeeded here.
 */
async function addContender(
  caller: Caller,
  name: Uint8Array,
  requestedLease: Int64,
  value: Uint8Array,
): Promise<Contender & { readonly revision: Revision }> {
  const lease =
    requestedLease === 0
      ? (await mutate(caller, { type: 'lease-grant', ttlMs: DEFAULT_LEASE_TTL_MS }, 'lease')).lease
      : requestedLease;
  const key = Buffer.concat([name, SLASH, Buffer.from(lease.toString(16))]);
  const ifAbsent = { compares: [{ key, target: 'exists', exists: false }] } as const;
  const thenPut = [{ type: 'put', key, value, lease: leaseNumberOf(lease) }] as const;
  const elseGet = [{ type: 'get', key }] as const;
  const { results, revision } = await transact(caller, ifAbsent, thenPut, elseGet);
  const [result] = results;
  const existing = result?.type === 'entry' ? result.entry : null;
  const contender = { key, createRevision: existing?.createRevision ?? revision, lease, revision };
  if (existing === null || Buffer.compare(existing.value, value) === 0) return contender;
  // The same lease campaigns again with a different value, so update the value.
  return { ...contender, revision: (await proclaim(caller, contender, value)) ?? revision };
}

/**
 * Executes an operation only if the contender's key still has its create revision, that is, if the key has not been
 * deleted or created anew since.
 */
function ifKeyUnchanged(
  caller: Caller,
  { key, createRevision }: Contender,
  operation: TxnOperation,
): ReturnType<typeof transact> {
  const isUnchanged = { key, target: 'create-revision', comparison: '=', number: createRevision } as const;
  return transact(caller, { compares: [isUnchanged] }, [operation]);
}

/** Updates the value of a contender. Returns the revision, or null if the contender's key is gone or was recreated. */
async function proclaim(caller: Caller, contender: Contender, value: Uint8Array): Promise<Revision | null> {
  const { key, createRevision, lease } = contender;
  // An absent key has create revision 0, so the comparison would succeed and the put would create the key.
  if (createRevision === 0) return null;
  const result = await ifKeyUnchanged(caller, contender, {
    type: 'put',
    key,
    value,
    lease: leaseNumberOf(lease),
  });
  return result.succeeded ? result.revision : null;
}

async function removeContender(caller: Caller, contender: Contender): Promise<Revision> {
  return (await ifKeyUnchanged(caller, contender, { type: 'delete', key: contender.key })).revision;
}

/**
 * Waits until no other contender is ahead of this one. Returns the revision at which that was observed.
 * @throws StatusError if its key is gone, or if the client has disconnected, in which case the key is deleted
 */
async function waitUntilHolder(
  caller: Caller,
  name: Uint8Array,
  contender: Contender & { readonly revision: Revision },
): Promise<Revision> {
  // The first read is at the revision of the contender's own write, which this replica serves without a read round.
  // That is recent enough: later contenders queue behind this one.
  let listing = await readContenders(caller, name, contender.revision).catch((error: unknown) => {
    if (!isStatus(error, 'compacted')) throw error;
    return readContenders(caller, name);
  });
  for (;;) {
    const { contenders, revision } = listing;
    const ownEntry = contenders.find(({ key }) => contender.key.equals(key));
    // The key is gone, usually because its lease has expired.
    if (ownEntry?.createRevision !== contender.createRevision) throw status('sessionExpired');
    const predecessor = contenders.findLast(
      ({ createRevision }) => createRevision < contender.createRevision,
    );
    if (caller.isDisconnected()) {
      await removeContender(caller, contender);
      throw status('canceled');
    }
    if (predecessor === undefined) return revision;
    await nextChange(caller, rangeOfKey(predecessor.key), revision);
    listing = await readContenders(caller, name);
  }
}

/** Streams the current leader's key, and then the leader's key again whenever the leader or its value changes. */
async function observe(
  caller: Caller,
  name: Uint8Array,
  responses: ResponseStream<DraftOf<typeof LeaderResponse>>,
): Promise<void> {
  let lastSentRevision = 0;
  while (!caller.isDisconnected()) {
    const { contenders, revision } = await readContenders(caller, name);
    const [leader] = contenders;
    if (leader !== undefined && leader.modRevision !== lastSentRevision)
      responses.send({ header: caller.headers.at(revision), kv: keyValue(leader) });
    lastSentRevision = leader?.modRevision ?? 0;
    await nextChange(caller, contendersRangeOf(name), revision);
  }
}

/** All contenders, the holder first, and the revision that was read. Null reads the current state. */
async function readContenders(
  caller: Caller,
  name: Uint8Array,
  atRevision: Revision | null = null,
): Promise<{ readonly contenders: readonly Entry[]; readonly revision: Revision }> {
  const { entries, revision } = await caller.memory.discarding(() =>
    readRange(caller, contendersRangeOf(name), atRevision),
  );
  return { contenders: entries.toSorted((a, b) => a.createRevision - b.createRevision), revision };
}

/** Waits until something changes in the range after a revision, the watch ends, or the client is gone. */
function nextChange(
  { ports, userId, remoteAddress, onDisconnect }: Caller,
  range: KeyRange,
  revision: Revision,
): Promise<void> {
  return new Promise((resolve) => {
    let isSettled = false;
    // Unregisters the disconnect callback, once there is one.
    let removeDisconnectListener = (): void => undefined;
    const finish = (delayMs: number): void => {
      isSettled = true;
      ports.replica.dropWatches(sink);
      removeDisconnectListener();
      setTimeout(resolve, delayMs);
    };
    const sink: WatchSink = {
      token: userId,
      // No events are forwarded to the client, so this sink is never a slow reader.
      bufferedBytes: 0,
      // Keep the watch open even while the cluster has no Paxos leader.
      staysWithoutLeader: true,
      notify: (_, { type }) => {
        // If the replica ended the watch, pause first: a new watch would probably end at once, too.
        if (type === 'events' || type === 'ended') finish(type === 'ended' ? RETRY_MS : 0);
      },
    };
    const request = { ...range, fromRevision: revision + 1, previous: false };
    ports.onWatch(userId, remoteAddress, request);
    ports.replica.watch(sink, WATCH_ID, request);
    // The client may wait a long time and through many changes, so the callback has to be unregistered each time.
    removeDisconnectListener = onDisconnect(() => finish(0));
    // `finish()` may already have run synchronously, before `removeDisconnectListener` was assigned.
    if (isSettled) removeDisconnectListener();
  });
}
