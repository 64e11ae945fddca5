/**
 * The HTTP handlers for /v1/kv: GET, PUT and DELETE of one key, and DELETE of a prefix. A write with a condition, a lease
 * or a TTL is submitted as a transaction with one operation. As in etcd, lease 0 means no lease, revision 0 means the
 * current revision, and an absent key has mod revision 0.
 */
import { type HttpResponse, jsonResponse } from '@kvd/host';
import {
  type Compare,
  type Entry,
  ERRORS,
  isExpiredBy,
  KEY_BYTES_MAX,
  KvdError,
  type KeyRange,
  prefixEnd,
  scopedRanges,
  resultJson,
  type Revision,
  type TxnOperation,
} from '@kvd/store-protocol';
import { type HttpCall, expectResponse } from '../../call.js';
import { type Mutation, prepareMutation, type SuccessResult } from '../../mutations.js';
import { badRequest, percentDecode, type Query } from '../../query.js';
import { httpErrorResponse } from '../../respond.js';
import { scanOf } from './scan-routes.js';

function decodeKey(rawKey: string): Uint8Array {
  const key = percentDecode(rawKey);
  if (key.length === 0) {
    throw badRequest('the key is empty; for the keys "." and ".." use /v1/kv?key=..');
  }
  if (key.length > KEY_BYTES_MAX) {
    throw new KvdError('KVD_TOO_LARGE', `the key has ${key.length} bytes; the limit is ${KEY_BYTES_MAX}`);
  }
  return key;
}

/** PUT /v1/kv/KEY, or /v1/kv?key=KEY: [?lease=ID | keep_lease | ttl_ms=N | expires_ms=T][&if_absent | if_revision=N]. */
export async function putKey(call: HttpCall<Buffer>): Promise<HttpResponse> {
  const key = decodeKey(call.rawKey);
  const { query } = call;
  const expectedModRevision = readExpectedModRevision(query);
  const lease = query.lease();
  const keepLease = query.flag('keep_lease');
  if (keepLease && lease !== 0) throw badRequest('lease and keep_lease are mutually exclusive');
  const expiry = readExpiry(query);
  if (expiry !== null && (keepLease || lease !== 0))
    throw badRequest('ttl_ms and expires_ms cannot be combined with lease or keep_lease');
  const mutate = prepareMutation(call);
  const value = call.body;
  if (expectedModRevision === null && lease === 0 && !keepLease && expiry === null)
    return mutate({ type: 'put', key, value });
  const put = { type: 'put', key, value, lease, ...(keepLease && { keepLease }), ...expiry } as const;
  const command = compareAndSwap(key, expectedModRevision, put);
  return mutate(command, (result) =>
    conditionalResponse(result, expectedModRevision, ({ revision }) => ({ revision })),
  );
}

/** DELETE /v1/kv/KEY[?if_revision=N]. */
export async function deleteKey(call: HttpCall): Promise<HttpResponse> {
  const key = decodeKey(call.rawKey);
  const expectedModRevision = readExpectedModRevision(call.query);
  const mutate = prepareMutation(call);
  if (expectedModRevision === null) return mutate({ type: 'delete', key });
  const command = compareAndSwap(key, expectedModRevision, { type: 'delete', key });
  return mutate(command, (result) =>
    conditionalResponse(result, expectedModRevision, ({ revision, results: [deleteResult] }) => ({
      revision,
      deleted: deleteResult?.type === 'deleted' ? deleteResult.deleted : 0,
    })),
  );
}

/**
 * DELETE /v1/kv?prefix=P[&limit=N]. With a limit, only the first N keys are deleted, and `more` indicates whether
 * others remain.
 */
export async function deletePrefix(call: HttpCall): Promise<HttpResponse> {
  const { query } = call;
  const from = query.bytes('prefix');
  if (from === undefined || from.length === 0) {
    throw badRequest('DELETE /v1/kv needs a prefix of at least one byte');
  }
  const limit = query.integer('limit');
  if (limit === 0) throw badRequest('limit: must be at least 1; omit it to delete all keys with the prefix');
  const to = prefixEnd(from);
  const mutate = prepareMutation(call);
  if (limit === undefined) {
    const response = await mutate({ type: 'delete-range', from, to });
    return response.status === ERRORS.KVD_TOO_LARGE.httpStatus
      ? httpErrorResponse('KVD_TOO_LARGE', TOO_MANY_KEYS)
      : response;
  }
  if (call.headers.idempotencyKey !== undefined) {
    // A retry would delete the next batch of keys.
    throw badRequest('a DELETE with a limit cannot have an Idempotency-Key: repeat it until "more" is false');
  }
  const next = await firstKeyToKeep(call, { from, to }, limit);
  return mutate({ type: 'delete-range', from, to: next ?? to }, (result) => {
    const { revision, deleted } = result as Extract<SuccessResult, { type: 'deleted' }>;
    return jsonResponse(200, { revision, deleted, more: next !== null });
  });
}

/** The key that follows the first `limit` keys that a deletion of the range covers (K1), or null if there is none. */
async function firstKeyToKeep(call: HttpCall, range: KeyRange, limit: number): Promise<Uint8Array | null> {
  let left = limit;
  for (const { from, to } of scopedRanges(range)) {
    const scan = scanOf(call, { from, to, limit: Math.max(1, left), keysOnly: true, countOnly: true });
    const { count, next } = await call.read('page', scan);
    if (left === 0 && count > 0) return from;
    if (next !== null) return next;
    left -= count;
  }
  return null;
}

const TOO_MANY_KEYS =
  'more than 100,000 keys or 64 MiB have this prefix, and nothing was deleted. &limit=10000 deletes the first 10,000 ' +
  'of them; repeat it until the response has "more":false';

export async function getKey(call: HttpCall): Promise<HttpResponse> {
  const key = decodeKey(call.rawKey);
  const { query } = call;
  const consistency = query.consistency();
  const revision = query.revision();
  const request = { type: 'get', timeoutMs: call.timeoutMs, ...consistency, key, revision } as const;
  const { entry } = expectResponse(
    // The socket only supplies the address for the audit log. A disconnect does not cancel the read.
    await call.requester.request(request, undefined, call.request.socket),
    'entry',
  );
  if (entry !== null && !isExpiredBy(entry, call.expiredMs)) return entryResponse(entry);
  return httpErrorResponse(
    'KVD_NOT_FOUND',
    revision === 0 ? 'key not found' : 'key not found at that revision',
  );
}

function entryResponse(entry: Entry): HttpResponse {
  const lease: Record<string, string> = entry.lease === 0 ? {} : { 'Kvd-Lease': String(entry.lease) };
  return {
    status: 200,
    headers: {
      'Content-Type': 'application/octet-stream',
      'Kvd-Create-Revision': String(entry.createRevision),
      'Kvd-Mod-Revision': String(entry.modRevision),
      'Kvd-Version': String(entry.version),
      ...lease,
      ...(entry.expiresMs !== undefined && { 'Kvd-Expires-Ms': String(entry.expiresMs) }),
    },
    body: entry.value,
  };
}

/** Returns the field of a put that makes the key expire, or null if the query has none. */
function readExpiry(query: Query): { readonly ttlMs: number } | { readonly expiresMs: number } | null {
  const ttlMs = query.integer('ttl_ms');
  const expiresMs = query.integer('expires_ms');
  if (ttlMs === undefined) return expiresMs === undefined ? null : { expiresMs };
  if (expiresMs !== undefined) throw badRequest('ttl_ms and expires_ms are mutually exclusive');
  return { ttlMs };
}

/** Returns the mod revision that the key must have, 0 if it must be absent, or null if there is no condition. */
function readExpectedModRevision(query: Query): Revision | null {
  const revision = query.integer('if_revision');
  if (!query.flag('if_absent')) return revision ?? null;
  if (revision !== undefined) {
    throw badRequest('if_absent and if_revision are mutually exclusive');
  }
  return 0;
}

/** Wraps `operation` in a transaction that checks `expectedModRevision`, as readExpectedModRevision() returns it. */
function compareAndSwap(
  key: Uint8Array,
  expectedModRevision: Revision | null,
  operation: TxnOperation,
): Mutation {
  const compares: Compare[] =
    expectedModRevision === null
      ? []
      : [{ key, target: 'mod-revision', comparison: '=', number: expectedModRevision }];
  return { type: 'txn', compares, success: [operation], failure: [] };
}

function conditionalResponse(
  result: SuccessResult,
  expectedModRevision: Revision | null,
  toJson: (txn: Extract<SuccessResult, { type: 'txn' }>) => object,
): HttpResponse {
  if (result.type !== 'txn') return jsonResponse(200, resultJson(result));
  if (result.succeeded) return jsonResponse(200, toJson(result));
  const message =
    expectedModRevision === 0
      ? 'the key already exists'
      : `the mod revision of the key is not ${expectedModRevision}`;
  return httpErrorResponse('KVD_CONDITION_FALSE', message);
}
