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
import { status, statusOf } from '../services/status.js';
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
 * Reads something that never changes, such as a past revision. The state of this replica will do if it is new
 * enough. Otherwise this waits until it is.
 */
function readPast<Type extends Response['type']>(
  caller: Caller,
  request: Untimed<Extract<Request, { type: 'get' | 'scan' }>>,
  type: Type,
): Promise<Success<Type>> {
  return read(caller, { ...request, consistency: 'stale' }, type).catch(() =>
    read(caller, { ...request, consistency: 'linearizable' }, type),
  );
}

/** Reads one key after a revision; null: now. Revision 0 is the state before the first change. */
export async function readKey(
  caller: Caller,
  key: Uint8Array,
  revision: Revision | null,
  consistency: Consistency = 'linearizable',
): Promise<{ readonly entry: Entry | null; readonly revision: Revision }> {
  if (revision !== 0)
    return (revision === null ? read : readPast)(
      caller,
      { type: 'get', consistency, key, revision: revision ?? 0 },
      'entry',
    );
  if ((await readLimits(caller, key)).compactRevision > 0) throw status('compacted');
  return { entry: null, revision };
}

/** The present revision, and the compacted one. To learn them, any key will do that the token may read. */
export function readLimits(caller: Caller, key: Uint8Array): Promise<Success<'history'>> {
  const start = { revision: 0, index: 0 };
  return read(
    caller,
    { type: 'history', consistency: 'linearizable', ...rangeOfKey(key), start, limit: 1 },
    'history',
  );
}

/** Reads a range, as readKey() does a key. All pages are of one revision. */
export async function readRange(
  caller: Caller,
  query: RangeQuery,
  at: Revision | null,
  consistency: Consistency = 'linearizable',
): Promise<Found> {
  if (at === 0 || isEmpty(query)) {
    const { revision } = await readKey(caller, query.from, at, consistency);
    return { entries: [], count: 0, revision };
  }
  const first = { type: 'scan', consistency, ...WHOLE, ...query, revision: at ?? 0 } as const;
  const page = await (at === null ? read : readPast)(caller, first, 'page');
  const { revision, entries, count, next } = page;
  // Revision 0 would mean the present state.
  if (next === null || revision === 0) return { entries, count, revision };
  return inTurn(caller, () => readRest(caller, first, page));
}

/** Reads the pages after the first one. `query` asked for the first one. */
async function readRest(caller: Caller, query: Untimed<ScanRequest>, first: Success<'page'>): Promise<Found> {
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
    const next = { ...query, ...rest, revision, countOnly: isCounted, limit: isCounted ? 0 : left };
    page = await readPast(caller, next, 'page');
    for (const entry of page.entries) entries.push(entry);
    count += page.count;
  }
  const lastKey = entries.at(-1)?.key;
  // The next page begins with the first key that may come after this one.
  if (isPage && lastKey !== undefined && count > entries.length)
    rememberCount(asker, nameOf(revision, { from: rangeOfKey(lastKey).to, to }), count - entries.length);
  return { entries, count, revision };
}

/** The revision of the present state, as a linearizable read sees it. Every token may read this key. */
export async function presentRevision(caller: Caller): Promise<Revision> {
  return (await readKey(caller, SMALLEST_KEY, null)).revision;
}

/**
 * Checks that the client may read these ranges. To be called before a change that returns what is in them: afterwards it
 * is too late to refuse.
 * @throws StatusError
 */
export async function checkReadable(caller: Caller, ranges: readonly KeyRange[]): Promise<void> {
  if (caller.token === NO_TOKEN) return;
  const first = {
    type: 'scan',
    consistency: 'stale',
    ...WHOLE,
    limit: 1,
    keysOnly: true,
    revision: 0,
  } as const;
  for (const range of ranges) if (!isEmpty(range)) await readPast(caller, { ...first, ...range }, 'page');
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
