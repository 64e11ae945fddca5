/**
 * The reads behind kvd's etcd-compatible API: sends native `get` and `scan` requests to the local replica on behalf of
 * an etcd client (`caller`). A scan returns one page, whose `next` is the key at which to continue, or null at the end.
 * Pages are concatenated, because etcd responds with a single message.
 *
 * Revisions here are kvd's, which are one lower than etcd's: 0 is the empty store before the first write. A `revision`
 * or `atRevision` argument of null means the current state. A request to the replica encodes that as 0
 * (CURRENT_IN_REQUEST), so it cannot name the empty store, and such reads are answered here.
 *
 * The consistency `stale` reads the replica's local state, like etcd's serializable.
 */
import {
  type CommandResult,
  type Consistency,
  type Entry,
  NO_TOKEN,
  rangeOfKey,
  type Request,
  type Response,
  type Revision,
  type ScanRequest,
  type TokenId,
} from '@kvd/store-protocol';
import type { Caller } from '../ports.js';
import { isStatus, status, statusOf } from '../services/status.js';
import { cacheCount, cachedCount, type CountedView } from './count-cache.js';
import { withLongReadPermit } from './long-read-limiter.js';
import { isEmpty, type KeyRange, SMALLEST_KEY } from './ranges.js';

export interface RangeResult {
  readonly entries: readonly Entry[];
  /** The number of keys in the range, regardless of the limit. */
  readonly count: number;
  /** The revision that was read. */
  readonly revision: Revision;
}

/** A `limit` of 0, or none, means all keys. */
type RangeQuery = KeyRange & Partial<Pick<ScanRequest, 'limit' | 'keysOnly' | 'countOnly' | 'reverse'>>;
type Selection = (entries: readonly Entry[]) => readonly Entry[];
/** A request without its timeout, which is taken from the caller. */
type Untimed<R> = R extends Request ? Omit<R, 'timeoutMs'> : never;
type WithoutConsistency<R> = R extends object ? Omit<R, 'consistency'> : never;
/** The response or command result with this `type`. */
export type SuccessOf<Type> = Extract<Response | CommandResult, { type: Type }>;

/** The revision of a store that was never written to. */
const EMPTY_STORE: Revision = 0;
/** The `revision` with which a `get` or `scan` request asks for the current state. */
const CURRENT_IN_REQUEST: Revision = 0;

const SCAN_DEFAULTS = { limit: 0, keysOnly: false, countOnly: false, reverse: false };

/**
 * Returns the response, or the command result inside it, which must have the given `type`.
 * @throws StatusError if it is an error instead
 */
export function successOf<Type>(response: Response, type: Type, userId: TokenId): SuccessOf<Type> {
  const result = response.type === 'result' ? response.result : response;
  if (result.type === type) return result as SuccessOf<Type>;
  if (result.type === 'error') throw statusOf(result, userId);
  throw new Error(`unexpected response: expected "${String(type)}", got "${result.type}"`);
}

/** Sends a read. `type` is the type that the response must have. @throws StatusError */
export async function read<Type extends Response['type']>(
  { replicaClient, userId, timeoutMs }: Caller,
  request: Untimed<Request>,
  type: Type,
): Promise<SuccessOf<Type>> {
  return successOf(await replicaClient.request({ timeoutMs, ...request }), type, userId);
}

/**
 * Sends a read with the given consistency. If none is given, a read of the current state is linearizable, and a read of
 * a past revision is served locally if this replica has reached it. That is correct only if the calling code obtained
 * the revision from a linearizable read or from its own write, not from the client.
 */
async function readAt<Type extends Response['type']>(
  caller: Caller,
  request: WithoutConsistency<Untimed<Extract<Request, { type: 'get' | 'scan' }>>>,
  type: Type,
  consistency?: Consistency,
): Promise<SuccessOf<Type>> {
  if (consistency === undefined && request.revision !== CURRENT_IN_REQUEST) {
    try {
      return await read(caller, { ...request, consistency: 'stale' }, type);
    } catch (error) {
      // After any other error, for example if this replica is behind, fall back to the linearizable read below.
      if (isStatus(error, 'compacted')) throw error;
    }
  }
  return read(caller, { ...request, consistency: consistency ?? 'linearizable' }, type);
}

/**
 * Retries a read whose revision was chosen by the server and was compacted before the read finished. The client
 * requested the current state, which is never compacted. `isFinal` identifies errors about a revision that the client
 * specified, which are not retried.
 * @throws StatusError
 */
export async function retryIfCompacted<Result>(
  caller: Caller,
  attempt: () => Promise<Result>,
  isFinal: (error: unknown) => boolean = () => false,
): Promise<Result> {
  const deadlineMs = performance.now() + caller.timeoutMs;
  for (;;) {
    try {
      return await caller.memory.attempt(attempt);
    } catch (error) {
      if (!isStatus(error, 'compacted') || isFinal(error)) throw error;
      if (caller.isDisconnected() || performance.now() >= deadlineMs) throw status('timedOut');
    }
  }
}

/** Reads one key as of a revision, or in the current state if that is null. */
export async function readKey(
  caller: Caller,
  key: Uint8Array,
  revision: Revision | null,
  consistency?: Consistency,
): Promise<{ readonly entry: Entry | null; readonly revision: Revision }> {
  if (revision !== EMPTY_STORE)
    return readAt(
      caller,
      { type: 'get', key, revision: revision ?? CURRENT_IN_REQUEST },
      'entry',
      consistency,
    );
  // The empty store has no keys, so only check that its revision has not been compacted.
  if ((await readRevisionBounds(caller, key, consistency ?? 'stale')).compactRevision > 0)
    throw status('compacted');
  return { entry: null, revision };
}

/**
 * Reads the current revision and the compact revision, which come with every response to a `history` request. `key` may
 * be any key that the caller is allowed to read.
 */
export function readRevisionBounds(
  caller: Caller,
  key: Uint8Array,
  consistency: Consistency = 'linearizable',
): Promise<SuccessOf<'history'>> {
  const start = { revision: 0, index: 0 };
  return read(caller, { type: 'history', consistency, ...rangeOfKey(key), start, limit: 1 }, 'history');
}

/** Reads the first page of a non-empty range, at the current revision or at one above 0. */
export function readPage(
  caller: Caller,
  query: RangeQuery,
  atRevision: Revision | null,
  consistency?: Consistency,
): Promise<SuccessOf<'page'>> {
  return readAt(
    caller,
    { type: 'scan', ...SCAN_DEFAULTS, ...query, revision: atRevision ?? CURRENT_IN_REQUEST },
    'page',
    consistency,
  );
}

/**
 * Reads a range, as `readKey()` reads a key. All pages are read at the same revision, and count toward the call's memory.
 * After each, `select` may drop those of the entries so far that are not needed.
 */
export async function readRange(
  caller: Caller,
  query: RangeQuery,
  atRevision: Revision | null,
  consistency?: Consistency,
  select?: Selection,
): Promise<RangeResult> {
  if (atRevision === EMPTY_STORE || isEmpty(query)) {
    // There can be no entries. One key is read anyway, to get the revision or the error that a scan would have had.
    const { revision } = await readKey(caller, query.from, atRevision, consistency);
    return { entries: [], count: 0, revision };
  }
  const readAll = async (): Promise<RangeResult> => {
    const page = await readPage(caller, query, atRevision, consistency);
    return readRest(caller, { ...SCAN_DEFAULTS, ...query }, page, select);
  };
  return atRevision === null ? retryIfCompacted(caller, readAll) : readAll();
}

/**
 * Continues after the first page of `query`. Entries are collected up to its limit, and the rest of the range is only
 * counted, because etcd reports the size of the whole range.
 */
async function readRest(
  caller: Caller,
  query: Required<RangeQuery>,
  firstPage: SuccessOf<'page'>,
  select?: Selection,
): Promise<RangeResult> {
  const { from, to, limit, countOnly, reverse } = query;
  const { revision } = firstPage;
  let entries: readonly Entry[] = [];
  let count = 0;
  for (let page = firstPage; ;) {
    count += page.count;
    entries = entries.concat(page.entries);
    await caller.memory.add(page.entries);
    if (select !== undefined) {
      caller.memory.remove(entries);
      entries = select(entries);
      await caller.memory.add(entries);
    }
    // A request cannot name the empty store, so no further pages can be read at that revision.
    if (page.next === null || revision === EMPTY_STORE) return { entries, count, revision };
    if (caller.isDisconnected()) throw status('canceled');
    const unread = reverse ? { from, to: page.next } : { from: page.next, to };
    if (countOnly || (limit > 0 && count >= limit)) {
      const total = reverse
        ? count + (await countKeys(caller, unread, revision))
        : await countAfterPage(caller, query, revision, { count, restFrom: page.next });
      return { entries, count: total, revision };
    }
    page = await readPage(caller, { ...query, ...unread, limit: limit === 0 ? 0 : limit - count }, revision);
  }
}

async function countKeys(caller: Caller, { from, to }: KeyRange, revision: Revision): Promise<number> {
  let count = 0;
  for (let next: Uint8Array | null = from; next !== null && !isEmpty({ from: next, to });) {
    const query = { from: next, to, countOnly: true };
    const page: SuccessOf<'page'> = await withLongReadPermit(caller, () => readPage(caller, query, revision));
    count += page.count;
    next = page.next;
  }
  return count;
}

/**
 * Counts all keys of a range, given that `count` of them lie before the key `restFrom`. For a client that paginates, only
 * the first page counts the rest of the range. Each later one counts the keys since the start of the page before it.
 */
export async function countAfterPage(
  caller: Caller,
  { from, to }: KeyRange,
  revision: Revision,
  { count, restFrom }: { readonly count: number; readonly restFrom: Uint8Array },
): Promise<number> {
  const view = { revision, erasureId: caller.ports.lastErasureId() };
  const total =
    (await countFromCache(caller, view, { from, to })) ??
    count + (await countKeys(caller, { from: restFrom, to }, revision));
  cacheCount(caller.replicaClient, view, { from, to }, total);
  return total;
}

async function countFromCache(caller: Caller, view: CountedView, range: KeyRange): Promise<number | null> {
  const known = cachedCount(caller.replicaClient, view, range);
  if (known === null) return null;
  try {
    return known.count - (await countKeys(caller, { from: known.from, to: range.from }, view.revision));
  } catch (error) {
    // The client may have lost its permission for the keys before its range.
    if (isStatus(error, 'permissionDenied')) return null;
    throw error;
  }
}

/** Returns the current revision, by reading a key that every user may read. */
export async function currentRevision(caller: Caller, consistency?: Consistency): Promise<Revision> {
  return (await readKey(caller, SMALLEST_KEY, null, consistency)).revision;
}

/**
 * Checks that the client may read these ranges, by reading one key of each. Must be called before a write that returns
 * their contents, because afterward it is too late to reject the request.
 * @throws StatusError
 */
export async function checkReadable(caller: Caller, ranges: readonly KeyRange[]): Promise<void> {
  // A client without a user gets this far only if authentication is disabled.
  if (caller.userId === NO_TOKEN) return;
  for (const range of ranges) {
    if (isEmpty(range)) continue;
    const query = { ...range, limit: 1, keysOnly: true };
    // If the local read fails, retry linearizably: this replica may not yet have applied a newly granted permission.
    await readPage(caller, query, null, 'stale').catch(() => readPage(caller, query, null));
  }
}
