/**
 * POST /v1/restore restores the keys of a range to their state at a revision (restore.ts in @kvd/store-protocol). With `plan`
 * it is a dry run that only shows what would change.
 *
 * A restore scans the range twice: at the target revision (`past`), and at a base revision (`present`), which is the
 * current one unless `ifUnchangedSince` is given. restoreParts() turns the differences into transactions of puts and
 * deletes. A transaction fails if one of its keys has changed after the base revision. There is a single transaction,
 * unless the request sets `parts`, which allows several.
 */
import { type HttpResponse, jsonResponse, OK } from '@kvd/host';
import {
  changedKeysMessage,
  checkKey,
  type Entry,
  type ErrorCode,
  type HistoryPage,
  type HistoryPosition,
  emptyRestoreCounts,
  erasedPastFinder,
  expiredKeyFinder,
  type KeyChange,
  prefixEnd,
  rangeOfKey,
  rejectField,
  restoreChangeJson,
  type RestoreCounts,
  restoreCountsJson,
  restoreParts,
  restoreReason,
  type RestoreSource,
  type Revision,
  type ScanPage,
  type ScanRequest,
} from '@kvd/store-protocol';
import { type HttpCall, expectResponse } from '../../call.js';
import { type BytesField, bytesOf } from '../../check-json.js';
import { ListSummary, sendJsonLines } from '../../json-lines.js';
import {
  prepareMutation,
  revisionOfFirstAttempt,
  storedResultOf,
  type SuccessResult,
} from '../../mutations.js';
import { revisionAt } from './point-in-time.js';
import { badRequest, type KeyRange } from '../../query.js';
import { httpErrorResponse } from '../../respond.js';
import { firstPage, followPages, scanOf } from './scan-routes.js';

interface RestoreRequest extends BytesField<'key' | 'prefix'>, Partial<Omit<RestoreParams, 'range'>> {
  readonly at?: string;
  readonly empty?: boolean;
}

interface RestoreParams {
  readonly range: KeyRange;
  /** 0 is the empty state. */
  readonly revision: Revision;
  /** The restore fails if a key of the range was modified after this revision. 0: not given. */
  readonly ifUnchangedSince: Revision;
  /** A dry run. */
  readonly plan: boolean;
  /** Allows a large restore to be split into several transactions. */
  readonly parts: boolean;
}

export async function restore(call: HttpCall<RestoreRequest>): Promise<HttpResponse | void> {
  const params = await readParams(call);
  if (call.listFormat === 'object' && !params.plan)
    throw badRequest(
      'this path only lists the changes of a dry run: add "plan": true, or restore with POST /v1/restore',
    );
  const { scanBoth, baseRevision } = await openSource(call, params);
  return params.plan
    ? sendJsonLines(call, baseRevision, () => planLines(scanBoth(), baseRevision))
    : applyRestore(call, params, baseRevision, scanBoth());
}

async function readParams(call: HttpCall<RestoreRequest>): Promise<RestoreParams> {
  const { body } = call;
  const { at, ifUnchangedSince = 0, plan = false, parts = false } = body;
  const range = rangeOf(body);
  if (body.ifUnchangedSince === 0)
    rejectField('ifUnchangedSince', 'must be at least 1; omit it for no condition');
  if (body.empty === true) {
    if (at !== undefined || body.revision !== undefined)
      rejectField('empty', 'cannot be combined with revision or at');
    return { range, revision: 0, ifUnchangedSince, plan, parts };
  }
  if (at !== undefined && body.revision !== undefined) rejectField('at', 'cannot be combined with revision');
  const revision = at === undefined ? body.revision : await revisionAt(call, at);
  if (revision === undefined) rejectField('revision', 'is missing');
  if (revision === 0) rejectField('at', 'nothing had been stored yet');
  return { range, revision, ifUnchangedSince, plan, parts };
}

function rangeOf(body: RestoreRequest): KeyRange {
  if ((body.key ?? body.keyBase64) === undefined) {
    const prefix = bytesOf(body, 'prefix');
    return { from: prefix, to: prefixEnd(prefix) };
  }
  if ((body.prefix ?? body.prefixBase64) !== undefined) rejectField('key', 'cannot be combined with prefix');
  const key = bytesOf(body, 'key');
  checkKey(key);
  return rangeOfKey(key);
}

/**
 * Reads the first page at the target revision and at the base revision, so that a compacted revision fails before the
 * response begins. Returns the base revision, and `scanBoth`, which starts both scans from the beginning on each call.
 */
async function openSource(
  call: HttpCall,
  { range, revision, ifUnchangedSince }: RestoreParams,
): Promise<{ readonly scanBoth: () => RestoreSource; readonly baseRevision: Revision }> {
  const scanAt = (at: Revision): ScanRequest => scanOf(call, { ...range, revision: at });
  // A scan at revision 0 would read the current state.
  const targetPage = revision === 0 ? null : await firstPage(call, scanAt(revision));
  // If `ifUnchangedSince` was not given, it is 0, which scans at the current revision.
  const basePage = await firstPage(call, scanAt(ifUnchangedSince));
  // Whether a lease of the past still exists, so that a restored key can be attached to it.
  const hasLease = async (lease: number): Promise<boolean> => {
    const { requester, timeoutMs } = call;
    const response = await requester.request({
      type: 'leases',
      timeoutMs,
      consistency: 'linearizable',
      lease,
      after: 0,
    });
    // The token may not attach keys to another token's lease.
    if (response.type === 'error' && response.code === 'KVD_FORBIDDEN') return false;
    return expectResponse(response, 'leases').leases.length > 0;
  };
  const scanBoth = (): RestoreSource => ({
    range,
    past: entriesOf(targetPage === null ? [] : followPages(call, scanAt(revision), targetPage)),
    present: entriesOf(followPages(call, scanAt(basePage.revision), basePage)),
    hasLease,
    hasExpiredSince: expiredKeyFinder(changesAfter(call, range, revision)),
    readTimeMs: async () => (await call.read('cluster-version', { type: 'cluster-version' })).nowMs,
    isPastErased: erasedPastFinder(changesAfter(call, range, revision)),
  });
  return { scanBoth, baseRevision: basePage.revision };
}

async function* changesAfter(call: HttpCall, range: KeyRange, revision: Revision): AsyncGenerator<KeyChange> {
  for (let start: HistoryPosition | null = { revision: revision + 1, index: 0 }; start !== null;) {
    const page: HistoryPage = await call.read('history', { type: 'history', ...range, start, limit: 0 });
    for (const { events, note } of page.revisions)
      for (const event of events)
        yield {
          type: event.type,
          key: event.type === 'put' ? event.entry.key : event.key,
          hasPrevious: event.previous !== null,
          reason: note.reason,
        };
    start = page.next;
  }
}

async function* entriesOf(
  pages: AsyncIterable<ScanPage> | readonly ScanPage[],
): AsyncGenerator<Entry, void, void> {
  for await (const { entries } of pages) yield* entries;
}

/**
 * Yields the keys of the range that were modified after a revision. Yields none if one of the modifications has this
 * request's idempotency key, and `isOwnKey` confirms it: the request is then a retry, and gets its original response.
 */
async function* keysChangedAfter(
  call: HttpCall,
  range: KeyRange,
  baseRevision: Revision,
  isOwnKey: () => Promise<boolean>,
): AsyncGenerator<Uint8Array, void, void> {
  const idempotencyKey = call.headers.idempotencyKey;
  const keys: Uint8Array[] = [];
  for (let start: HistoryPosition | null = { revision: baseRevision + 1, index: 0 }; start !== null;) {
    const page: HistoryPage = await call.read('history', { type: 'history', ...range, start, limit: 0 });
    for (const { note, events } of page.revisions) {
      const hasSameKey =
        idempotencyKey !== undefined && Buffer.compare(note.idempotencyKey, idempotencyKey) === 0;
      if (hasSameKey && (await isOwnKey())) return;
      keys.push(...events.map((event) => (event.type === 'put' ? event.entry.key : event.key)));
    }
    // With an idempotency key, hold the keys back: a later page may still show that this request is a retry.
    if (idempotencyKey === undefined) yield* keys.splice(0);
    start = page.next;
  }
  yield* keys;
}

/** Yields one line per key that would change, followed by a line with the totals. */
async function* planLines(source: RestoreSource, baseRevision: Revision): AsyncGenerator<Iterable<object>> {
  const counts = emptyRestoreCounts();
  let transactions = 0;
  // A dry run may always plan several transactions.
  const allowsSeveral = true;
  for await (const { keys } of restoreParts(source, counts, allowsSeveral)) {
    transactions += 1;
    yield keys.map(restoreChangeJson);
  }
  yield [new ListSummary({ ...restoreCountsJson(counts), transactions, ifUnchangedSince: baseRevision })];
}

async function applyRestore(
  call: HttpCall,
  params: RestoreParams,
  baseRevision: Revision,
  source: RestoreSource,
): Promise<HttpResponse> {
  const { range, revision: targetRevision, parts, ifUnchangedSince } = params;
  // Without ifUnchangedSince, a retry would compute a different plan, and therefore a different transaction.
  if (call.headers.idempotencyKey !== undefined && (parts || ifUnchangedSince === 0))
    throw badRequest('an Idempotency-Key requires ifUnchangedSince, and cannot be combined with parts');
  const mutate = prepareMutation(call, (clientReason) => clientReason || restoreReason(targetRevision));
  const checksRetries = call.headers.idempotencyKey !== undefined;
  // The history also has the idempotency keys of other tokens, and those that have expired.
  const isOwnKey = async (): Promise<boolean> => (await storedResultOf(call)) !== null;
  const findConflict = (): Promise<HttpResponse | null> =>
    conflictResponse(range, baseRevision, keysChangedAfter(call, range, baseRevision, isOwnKey));
  const earlyConflict = ifUnchangedSince === 0 ? null : await findConflict();
  if (earlyConflict !== null) return earlyConflict;
  const counts = emptyRestoreCounts();
  let transactions = 0;
  let latestRevision = baseRevision;
  let hasConflict = false;
  // mutate() calls this with the result of each transaction. It also updates the two variables above.
  const onResult = (result: SuccessResult): HttpResponse => {
    if (result.type !== 'txn' || !result.succeeded) {
      hasConflict = true;
      return httpErrorResponse('KVD_CONDITION_FALSE', CONFLICT_MESSAGE);
    }
    latestRevision = result.revision;
    return OK;
  };
  for await (const { txn } of restoreParts(source, counts, parts)) {
    const firstAttempt = checksRetries ? await revisionOfFirstAttempt(call, parametersOf(params)) : null;
    let response = await mutate({ type: 'txn', ...txn }, onResult);
    if (
      firstAttempt !== null &&
      response.status !== 200 &&
      errorOf(response).code === 'KVD_IDEMPOTENCY_CONFLICT'
    )
      return (await originalResponse(call, firstAttempt, counts)) ?? response;
    // Prefer an error that names the conflicting keys to the general CONFLICT_MESSAGE.
    if (hasConflict) response = (await findConflict()) ?? response;
    if (response.status !== 200)
      return transactions === 0 ? response : partialFailureResponse(response, transactions);
    transactions += 1;
  }
  return jsonResponse(200, {
    revision: latestRevision,
    ...restoreCountsJson(counts),
    ...(parts && { transactions }),
  });
}

function parametersOf({ range, revision, ifUnchangedSince }: RestoreParams): string {
  return JSON.stringify([[...range.from], [...range.to], revision, ifUnchangedSince]);
}

/**
 * The response to a retry whose transaction differs from that of the first attempt, because a key has expired, lost its
 * lease or been erased in between. Returns null if the idempotency key does belong to another request: the write that
 * has it then precedes the first attempt of this one.
 */
async function originalResponse(
  call: HttpCall,
  firstAttempt: Revision,
  { same }: RestoreCounts,
): Promise<HttpResponse | null> {
  const result = await storedResultOf(call);
  if (result?.type !== 'txn' || !result.succeeded || result.revision <= firstAttempt) return null;
  const put = result.results.filter(({ type }) => type === 'put').length;
  return jsonResponse(200, { revision: result.revision, put, deleted: result.results.length - put, same });
}

/** The error response that names the keys `changed` after `baseRevision`, or null if there are none. */
async function conflictResponse(
  range: KeyRange,
  baseRevision: Revision,
  changed: AsyncIterable<Uint8Array>,
): Promise<HttpResponse | null> {
  const conflictMessage = await changedKeysMessage(baseRevision, changed, range);
  if (conflictMessage === null) return null;
  return httpErrorResponse('KVD_CONDITION_FALSE', `${conflictMessage}; nothing was done`);
}

const CONFLICT_MESSAGE = 'one of the keys was changed since the plan was made; this transaction did nothing';

function errorOf(response: HttpResponse): { readonly code: ErrorCode; readonly message: string } {
  return JSON.parse(response.body.toString()) as { code: ErrorCode; message: string };
}

/** Adds to an error response that earlier transactions of this restore were applied. */
function partialFailureResponse(response: HttpResponse, transactions: number): HttpResponse {
  const { code, message } = errorOf(response);
  return httpErrorResponse(
    code,
    `${message}; ${transactions} transactions were already applied: repeat the request to restore the rest`,
  );
}
