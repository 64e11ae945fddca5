/**
 * etcd's KV service (Range, RangeStream, Put, DeleteRange, Txn and Compact), implemented with kvd's own commands.
 *
 * `caller` is the client that sent the request. The last argument of `mutate()` and `sendIdempotent()` is the type of
 * result that the command must return. Revisions in the etcd API are one higher than kvd's: `kvdRevision()` converts a
 * request's, and `caller.headers.at()` builds a response header from a kvd revision.
 */
import { rangeOfKey, type Revision } from '@kvd/store-protocol';
import {
  DeleteRangeRequest,
  DeleteRangeResponse,
  HeaderOnlyResponse,
  PutRequest,
  PutResponse,
  RangeRequest,
  RangeResponse,
  RangeStreamResponse,
  RequestOp,
  TxnRequest,
  TxnResponse,
} from '../codec/kv-messages.js';
import { define, type DraftOf, safeInteger } from '../codec/message.js';
import { rangeStream } from '../kv/range-stream.js';
import { keyValue, range } from '../kv/range.js';
import { isEmpty, isSingleKey, rangeOf, SMALLEST_KEY } from '../kv/ranges.js';
import { checkReadable, currentRevision, readKey, readRevisionBounds } from '../kv/reads.js';
import { entriesBeforeDeletion } from '../kv/state-before-write.js';
import { checkPut } from '../kv/txn-validation.js';
import { preservesValueOrLease } from '../kv/txn-writes.js';
import { txn } from '../kv/txn.js';
import { mutate, guarded, readAfterChange, transact } from '../kv/writes.js';
import type { Caller } from '../ports.js';
import { kvdRevision, leaseNumberOf } from './id-mapping.js';
import { serverStream, unary } from './method.js';
import { status } from './status.js';

/** Each method has a gRPC name, a JSON gateway path (unless it streams), request and response types, and a handler. */
export const KV = [
  unary('etcdserverpb.KV/Range', '/v3/kv/range', RangeRequest, RangeResponse, range),
  serverStream(
    'etcdserverpb.KV/RangeStream',
    RangeRequest,
    RangeStreamResponse,
    async function* (caller, request) {
      for await (const chunk of rangeStream(caller, request)) yield { range_response: chunk };
    },
  ),
  unary('etcdserverpb.KV/Put', '/v3/kv/put', PutRequest, PutResponse, put),
  unary(
    'etcdserverpb.KV/DeleteRange',
    '/v3/kv/deleterange',
    DeleteRangeRequest,
    DeleteRangeResponse,
    deleteRange,
  ),
  unary('etcdserverpb.KV/Txn', '/v3/kv/txn', TxnRequest, TxnResponse, txn),
  unary(
    'etcdserverpb.KV/Compact',
    '/v3/kv/compaction',
    // CompactionRequest. 1 is the protobuf field number.
    define({ revision: safeInteger(1) }),
    HeaderOnlyResponse,
    async (caller, { revision }) => ({
      header: caller.headers.at(await compact(caller, kvdRevision(revision))),
    }),
  ),
];

/**
 * Compacts the history, and returns the current revision. kvd's own command accepts a revision that is already
 * compacted, but etcd rejects it. etcd's clients rely on that error to learn that another client compacted first.
 */
async function compact(caller: Caller, revision: Revision): Promise<Revision> {
  const command = { type: 'compact', revision } as const;
  // A guarded command has a precondition that is checked atomically when the command is applied. Here it fails with
  // "compacted" if `revision` is already compacted.
  if (revision > 0)
    return (await mutate(caller, guarded(command, { historyFrom: revision }), 'applied')).revision;
  // A guard cannot express the revision 0. A new etcd can be compacted up to its first revision, where there is nothing to
  // compact. The key does not matter, and every user may read SMALLEST_KEY.
  const bounds = await readRevisionBounds(caller, SMALLEST_KEY);
  if (bounds.compactRevision > 0) throw status('compacted');
  return bounds.revision;
}

export async function put(caller: Caller, request: PutRequest): Promise<DraftOf<typeof PutResponse>> {
  checkPut(request);
  // `ignore_value` and `ignore_lease` depend on the existing key, so such a put runs as an etcd transaction.
  if (preservesValueOrLease(request)) {
    const success = [{ ...RequestOp.defaults(), request_put: request }];
    const { header, responses } = await txn(caller, { compare: [], success, failure: [] });
    return { header, prev_kv: responses?.[0]?.response_put?.prev_kv };
  }
  const { key, value, lease } = request;
  // Check the read permission first: after the write, it is too late to reject the request.
  if (request.prev_kv) await checkReadable(caller, [rangeOfKey(key)]);
  // Lease 0 means none. A put with a lease is sent as a transaction without conditions.
  const { revision } = await (lease === 0
    ? mutate(caller, { type: 'put', key, value }, 'put')
    : transact(caller, { compares: [] }, [{ type: 'put', key, value, lease: leaseNumberOf(lease) }]));
  const header = caller.headers.at(revision);
  if (!request.prev_kv) return { header };
  // Read the previous value from the history. If that fails, `readAfterChange()` reports a timeout, because other
  // errors would imply that nothing was written.
  const { entry } = await readAfterChange(readKey(caller, key, revision - 1));
  return { header, prev_kv: entry && keyValue(entry) };
}

export async function deleteRange(
  caller: Caller,
  request: DeleteRangeRequest,
): Promise<DraftOf<typeof DeleteRangeResponse>> {
  const keys = rangeOf(request);
  if (isEmpty(keys)) return { header: caller.headers.at(await currentRevision(caller)) };
  if (request.prev_kv) await checkReadable(caller, [keys]);
  const { revision, deleted } = await mutate(
    caller,
    isSingleKey(request) ? { type: 'delete', key: request.key } : { type: 'delete-range', ...keys },
    'deleted',
  );
  const header = caller.headers.at(revision);
  if (!request.prev_kv || deleted === 0) return { header, deleted };
  const entries = await readAfterChange(entriesBeforeDeletion(caller, keys, revision));
  return { header, deleted, prev_kvs: entries.map((entry) => keyValue(entry)) };
}
