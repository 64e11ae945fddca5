/**
 * Reads the state through the replica: now, or as it was after a revision. Pages are put together, since etcd
 * answers in one message.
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
} from '@kvd/protocol';
import type { Asker, Caller } from '../ports.js';
import { isStatus, status, statusOf } from '../services/status.js';
import { inTurn } from './long-answers.js';
import { isEmpty, type KeyRange, SMALLEST_KEY } from './ranges.js';

export interface Found {
  readonly entries: readonly Entry[];
  /** How many keys the range has, whatever the limit. */
  readonly count: number;
  /** The revision that was read. */
  readonly revision: Revision;
}

/** `limit` 0, as without one: all. */
type RangeQuery = KeyRange & Partial<Pick<ScanRequest, 'limit' | 'keysOnly' | 'countOnly' | 'reverse'>>;
/** Requests without their time-out, which is the caller's. */
type Untimed<R> = R extends Request ? Omit<R, 'timeoutMs'> : never;
type WithoutConsistency<R> = R extends object ? Omit<R, 'consistency'> : never;
export type Success<Type> = Extract<Response | CommandResult, { type: Type }>;

const WHOLE = { limit: 0, keysOnly: false, countOnly: false, reverse: false };

/** The response, or the result of the command in it. @throws StatusError when it is an error */
export function successOf<Type>(response: Response, type: Type, token: TokenId): Success<Type> {
  const answer = response.type === 'result' ? response.result : response;
  if (answer.type === type) return answer as Success<Type>;
  if (answer.type === 'error') throw statusOf(answer, token);
  throw new Error(`a request was answered with "${answer.type}", not "${String(type)}"`);
}

/** Sends a read. @throws StatusError */
export async function read<Type extends Response['type']>(
  { asker, token, timeoutMs }: Caller,
  request: Untimed<Request>,
  type: Type,
): Promise<Success<Type>> {
  return successOf(await asker.request({ timeoutMs, ...request }), type, token);
}

/**
 * Sends a read with the given consistency. Without one, a read of the present is linearizable, and a read of a past
 * revision is local if this replica has reached it. That is right only if the caller has learned the revision from a
 * linearizable read or from a change of its own, and not from the client.
 */
async function readAt<Type extends Response['type']>(
  caller: Caller,
  request: WithoutConsistency<Untimed<Extract<Request, { type: 'get' | 'scan' }>>>,
  type: Type,
  consistency?: Consistency,
): Promise<Success<Type>> {
  if (consistency === undefined && request.revision !== 0) {
    try {
      return await read(caller, { ...request, consistency: 'stale' }, type);
    } catch (error) {
      if (isStatus(error, 'compacted')) throw error;
    }
  }
  return read(caller, { ...request, consistency: consistency ?? 'linearizable' }, type);
}

/**
 * Repeats a read whose revision was chosen here and compacted before the read ended. The client asked for the present,
 * which is never compacted. `isFinal` tells an error that is about a revision that the client named.
 * @throws StatusError
 */
export async function retryIfCompacted<Answer>(
  caller: Caller,
  attempt: () => Promise<Answer>,
  isFinal: (error: unknown) => boolean = () => false,
): Promise<Answer> {
  const endMs = performance.now() + caller.timeoutMs;
  for (;;) {
    try {
      return await attempt();
    } catch (error) {
      if (!isStatus(error, 'compacted') || isFinal(error)) throw error;
      if (caller.isGone() || performance.now() >= endMs) throw status('timedOut');
    }
  }
}

/** Reads one key after a revision; null: now. Revision 0 is the state before the first change. */
export async function readKey(
  caller: Caller,
  key: Uint8Array,
  revision: Revision | null,
  consistency?: Consistency,
): Promise<{ readonly entry: Entry | null; readonly revision: Revision }> {
  if (revision !== 0)
    return readAt(caller, { type: 'get', key, revision: revision ?? 0 }, 'entry', consistency);
  if ((await readLimits(caller, key, consistency ?? 'stale')).compactRevision > 0) throw status('compacted');
  return { entry: null, revision };
}

/** The present revision, and the compacted one. To learn them, any key will do that the token may read. */
export function readLimits(
  caller: Caller,
  key: Uint8Array,
  consistency: Consistency = 'linearizable',
): Promise<Success<'history'>> {
  const start = { revision: 0, index: 0 };
  return read(caller, { type: 'history', consistency, ...rangeOfKey(key), start, limit: 1 }, 'history');
}

/** Reads the first page of a range that is not empty, now or after a revision above 0. */
export function readPage(
  caller: Caller,
  query: RangeQuery,
  at: Revision | null,
  consistency?: Consistency,
): Promise<Success<'page'>> {
  return readAt(caller, { type: 'scan', ...WHOLE, ...query, revision: at ?? 0 }, 'page', consistency);
}

/** Reads a range, as readKey() does a key. All pages are of one revision. */
export async function readRange(
  caller: Caller,
  query: RangeQuery,
  at: Revision | null,
  consistency?: Consistency,
): Promise<Found> {
  if (at === 0 || isEmpty(query)) {
    const { revision } = await readKey(caller, query.from, at, consistency);
    return { entries: [], count: 0, revision };
  }
  const readAll = async (): Promise<Found> => {
    const page = await readPage(caller, query, at, consistency);
    const { revision, entries, count, next } = page;
    // Revision 0 would mean the present state.
    if (next === null || revision === 0) return { entries, count, revision };
    return inTurn(caller, () => readRest(caller, { ...WHOLE, ...query }, page));
  };
  return at === null ? retryIfCompacted(caller, readAll) : readAll();
}

/** Reads the pages after the first one. `query` asked for the first one. */
async function readRest(caller: Caller, query: Required<RangeQuery>, first: Success<'page'>): Promise<Found> {
  const { from, to, countOnly, reverse } = query;
  const { revision } = first;
  const { asker } = caller;
  const entries: Entry[] = [...first.entries];
  const isPage = query.limit > 0 && !countOnly && !reverse;
  const known = isPage ? counts.get(asker)?.get(nameOf(revision, query)) : undefined;
  let { count } = first;
  let page = first;
  while (page.next !== null) {
    if (known !== undefined && entries.length >= query.limit) {
      count = known;
      break;
    }
    const rest = reverse ? { from, to: page.next } : { from: page.next, to };
    const left = query.limit === 0 ? 0 : query.limit - count;
    // Once there are enough entries, the others are only counted.
    const isCounted = countOnly || (query.limit > 0 && left <= 0);
    const next = { ...query, ...rest, countOnly: isCounted, limit: isCounted ? 0 : left };
    page = await readPage(caller, next, revision);
    for (const entry of page.entries) entries.push(entry);
    count += page.count;
  }
  const lastKey = entries.at(-1)?.key;
  // The next page begins with the first key that may come after this one.
  if (isPage && lastKey !== undefined && count > entries.length)
    rememberCount(asker, nameOf(revision, { from: rangeOfKey(lastKey).to, to }), count - entries.length);
  return { entries, count, revision };
}

/** Counts all keys of a range, given how many of them lie before `restFrom`. */
export async function countAfterPage(
  caller: Caller,
  range: KeyRange,
  revision: Revision,
  { count, restFrom }: { readonly count: number; readonly restFrom: Uint8Array },
): Promise<number> {
  const rest = { from: restFrom, to: range.to };
  const total =
    counts.get(caller.asker)?.get(nameOf(revision, range)) ??
    count + (await readRange(caller, { ...rest, countOnly: true }, revision)).count;
  rememberCount(caller.asker, nameOf(revision, rest), total - count);
  return total;
}

/** The revision of the present state. Every token may read this key. */
export async function presentRevision(caller: Caller, consistency?: Consistency): Promise<Revision> {
  return (await readKey(caller, SMALLEST_KEY, null, consistency)).revision;
}

/**
 * Checks that the client may read these ranges. To be called before a change that returns what is in them: afterwards it
 * is too late to refuse.
 * @throws StatusError
 */
export async function checkReadable(caller: Caller, ranges: readonly KeyRange[]): Promise<void> {
  if (caller.token === NO_TOKEN) return;
  for (const range of ranges) {
    if (isEmpty(range)) continue;
    const query = { ...range, limit: 1, keysOnly: true };
    // This replica may not have heard yet of a permission that was granted.
    await readPage(caller, query, null, 'stale').catch(() => readPage(caller, query, null));
  }
}

/**
 * Remembers how many keys are left behind a page. etcd tells with each page how many keys the whole range has, so a
 * client that reads page by page would have all of them counted each time. The past does not change.
 */
const REMEMBERED_MAX = 256;

/** Askers belong to one replica, so counts of several clusters in one process do not mix. */
const counts = new WeakMap<Asker, Map<string, number>>();

function rememberCount(asker: Asker, name: string, count: number): void {
  const known = counts.get(asker) ?? new Map<string, number>();
  counts.set(asker, known);
  known.set(name, count);
  const [oldest] = known.keys();
  if (known.size > REMEMBERED_MAX && oldest !== undefined) known.delete(oldest);
}

function nameOf(revision: Revision, { from, to }: KeyRange): string {
  return `${revision} ${Buffer.from(from).toString('base64')} ${Buffer.from(to).toString('base64')}`;
}
