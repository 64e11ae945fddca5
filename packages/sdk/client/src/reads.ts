/**
 * Implements the client's reads: get(), scan(), list(), count() and history() (past changes, revision by revision).
 * Ranges and the history are fetched page by page. All pages of a range are read at the revision of the first page, so
 * the result is a consistent snapshot.
 */
import { isDate } from 'node:util/types';
import {
  checkKey,
  checkOptions,
  expiredMsOf,
  type HistoryPage,
  type HistoryPosition,
  isExpiredBy,
  KvdError,
  operationId,
  PAGE_ENTRIES_MAX,
  RANGE_OPTIONS,
  rangeOfKey,
  type Response,
  type ScanPage,
  withoutExpired,
} from '@kvd/store-protocol';
import {
  type Bytes,
  copyBytes,
  isEmptyRange,
  type KeyRange,
  ownedBytes,
  toKeys,
  toRange,
  utf8,
} from './bytes.js';
import { type Caller, unexpectedResponse } from './requests/caller.js';
import { Entry } from './entry.js';
import type {
  CountOptions,
  GetOptions,
  HistoryOptions,
  OperationOptions,
  ReadOptions,
  ScanOptions,
} from './options.js';
import { badRequest, checkFlag, checkLimit, checkRevision, commonOptionsOf } from './checks.js';
import { WatchEvent } from './watch/watch-event.js';

export interface ClockReading {
  readonly nowMs: number;
  /** True in a test cluster whose clock moves only when the test advances it. */
  readonly isManual: boolean;
}

/** The number of entries per scan page. It is small because a replica does nothing else while it builds a page. */
const SCAN_PAGE_ENTRIES = 512;

/** The changes that one revision made to the requested keys. */
export interface HistoryRevision {
  /** The revision that made the changes. */
  readonly revision: number;
  /** The leader's wall-clock time in ms since 1970. For display only: nothing depends on it. */
  readonly wallMs: number;
  /**
   * Identifies the write as SESSION.SEQUENCE: its client's session and its number in that session. Undefined for HTTP
   * requests and for lease expiry.
   */
  readonly operationId: string | undefined;
  /** The Idempotency-Key header of the HTTP request that made the change, if any. */
  readonly idempotencyKey: string | undefined;
  /** The author of the change, as supplied by its client. Empty if none was given. */
  readonly principal: string;
  /** The reason for the change, as supplied by its client. Empty if none was given. */
  readonly reason: string;
  /** The changes, in the order of the revision's operations. */
  readonly events: readonly WatchEvent[];
}

/** A range that is read page by page, all at one revision. */
interface ScanCursor {
  range: KeyRange;
  /** 0 until the first page determines it. */
  revision: number;
  readonly consistency: 'linearizable' | 'stale';
  /** As in PointInTime. */
  readonly expiredMs: number;
}

/** What a read at a time reads. */
export interface PointInTime {
  /** 0 if nothing had been stored yet. */
  readonly revision: number;
  readonly madeMs: number;
  /** The keys that expire at or before this time are omitted (X4). 0 omits none. */
  readonly expiredMs: number;
}

/**
 * The options that each kind of read supports, besides those common to all calls (see checkOptions()). `lease` and
 * `keepLease` are accepted and ignored, so that an application can pass one options object to a put and a read.
 */
const GET_OPTIONS = ['revision', 'at', 'lease', 'keepLease'];
const COUNT_OPTIONS = [...GET_OPTIONS, ...RANGE_OPTIONS, 'reverse'];
const SCAN_OPTIONS = [...COUNT_OPTIONS, 'limit'];
const HISTORY_OPTIONS = [...RANGE_OPTIONS, 'key', 'fromRevision', 'limit', 'reverse', 'lease'];
/** The maximum number of entries that list() returns when no limit is given. */
const LIST_MAX = 10_000;

/** The lowest possible key. It is read when only the current revision is wanted. */
const ANY_KEY = new Uint8Array([0]);

export class Reads {
  constructor(private readonly caller: Caller) {}

  get(key: Bytes, options: GetOptions | undefined): Promise<Entry | undefined> {
    if (hasTime(options)) return this.getAtTime(ownedBytes(key), options);
    const found = this.getAtRevision(key, checkRevision('revision', options?.revision), options);
    if (options?.revision !== 0) return found;
    return found.then((entry) => (entry === undefined ? undefined : refuseRevisionZero()));
  }

  private async getAtTime(key: Uint8Array, options: TimeOptions): Promise<Entry | undefined> {
    checkKey(key);
    checkOptions(options, GET_OPTIONS);
    const { revision, expiredMs } = await this.pointInTime(options);
    const entry = revision === 0 ? undefined : await this.getAtRevision(key, revision, options);
    return entry !== undefined && isExpiredBy(entry, expiredMs) ? undefined : entry;
  }

  private getAtRevision(
    key: Bytes,
    revision: number,
    options: GetOptions | undefined,
  ): Promise<Entry | undefined> {
    const consistency = this.caller.consistency(options);
    const task = { type: 'get', consistency, key: ownedBytes(key), revision } as const;
    checkKey(task.key);
    // Avoid decoding the key from its bytes again.
    const keyText = typeof key === 'string' ? key : undefined;
    return this.caller.submit(task, (response) => asEntry(response, keyText), options, GET_OPTIONS);
  }

  /** Reads an entry, and the revision at which it was read. */
  getWithRevision(
    key: Uint8Array,
    options: ReadOptions | undefined,
  ): Promise<{ entry: Entry | undefined; revision: number }> {
    const consistency = this.caller.consistency(options);
    const interpret = (response: Response) => {
      const entry = asEntry(response);
      return { entry, revision: response.type === 'entry' ? response.revision : 0 };
    };
    return this.caller.submit({ type: 'get', consistency, key, revision: 0 }, interpret, options);
  }

  async revision(options: ReadOptions | undefined): Promise<number> {
    return (await this.getWithRevision(ANY_KEY, options)).revision;
  }

  async now(options: OperationOptions | undefined): Promise<number> {
    return (await this.clock(options)).nowMs;
  }

  /** Reads the wall-clock time on which the replicas agree. It comes with the cluster version. */
  clock(options: OperationOptions | undefined): Promise<ClockReading> {
    const interpret = (response: Response): ClockReading => {
      if (response.type !== 'cluster-version') throw unexpectedResponse(response, 'not-done');
      return { nowMs: response.nowMs, isManual: response.isClockManual };
    };
    return this.caller.submit({ type: 'cluster-version' }, interpret, options);
  }

  /** Finds the revision that was current at a wall-clock time. `madeMs` is when that revision was written. */
  async revisionAt(
    time: Date | number,
    options: ReadOptions | undefined,
  ): Promise<{ revision: number; madeMs: number }> {
    return this.lookUpTime(checkTime(time), options);
  }

  /** Resolves the option `at`. */
  async pointInTime(options: TimeOptions): Promise<PointInTime> {
    const { at } = options;
    if (options.revision !== undefined) throw badRequest('at and revision cannot be combined');
    if (typeof at !== 'number' && !isDate(at)) throw badRequest('at: expected a Date, or ms since 1970');
    const atMs = checkTime(at);
    const consistency = this.caller.consistency(options);
    // A stale read never waits for the log, so it goes by the time alone.
    const current =
      consistency === 'stale'
        ? Number.POSITIVE_INFINITY
        : await this.revision({ ...commonOptionsOf(options), consistency });
    const found = await this.lookUpTime(atMs, options, SCAN_OPTIONS);
    return { ...found, expiredMs: expiredMsOf(atMs, found.revision, current) };
  }

  private lookUpTime(
    atMs: number,
    options: ReadOptions | undefined,
    supportedOptions?: readonly string[],
  ): Promise<{ revision: number; madeMs: number }> {
    const consistency = this.caller.consistency(options);
    const task = { type: 'revision-at', consistency, atMs, nowMs: Date.now() } as const;
    const interpret = (response: Response) => {
      if (response.type !== 'revision-at') throw unexpectedResponse(response, 'not-done');
      const { revision, madeMs } = response;
      return { revision, madeMs };
    };
    return this.caller.submit(task, interpret, options, supportedOptions);
  }

  async *scan(options: ScanOptions): AsyncGenerator<Entry, void, void> {
    for await (const { entries } of this.pages(options)) yield* entries;
  }

  async list(options: ScanOptions): Promise<Entry[]> {
    const { entries } = await this.all({ ...options, limit: options.limit ?? LIST_MAX + 1 });
    if (options.limit !== undefined || entries.length <= LIST_MAX) return entries;
    throw new KvdError(
      'KVD_TOO_LARGE',
      `the range has more than ${LIST_MAX} keys: pass a limit to list(), or use scan()`,
    );
  }

  /**
   * Reads all entries that `selection` selects, and the revision at which they were read. `commonOptions` passes on the
   * application's general options, such as a timeout; a condition or a key range in it is rejected.
   */
  async all(
    selection: ScanOptions,
    commonOptions?: ReadOptions,
  ): Promise<{ entries: Entry[]; revision: number }> {
    checkOptions(commonOptions);
    const found = { entries: [] as Entry[], revision: 0 };
    for await (const { entries, revision } of this.pages({ ...commonOptions, ...selection })) {
      found.entries.push(...entries);
      found.revision = revision;
    }
    return found;
  }

  /** Reads a range page by page, all at one revision. There is a first page even when no key matches. */
  private async *pages(
    options: ScanOptions,
  ): AsyncGenerator<{ entries: Entry[]; revision: number }, void, void> {
    checkOptions(options, SCAN_OPTIONS);
    let remaining = options.limit === undefined ? Number.POSITIVE_INFINITY : checkLimit(options.limit);
    const { keysOnly = false, reverse = false } = options;
    const cursor = hasTime(options) ? await this.cursorAtTime(options) : this.newCursor(options);
    if (cursor === null) return;
    let limit = Math.min(remaining, SCAN_PAGE_ENTRIES);
    while (remaining > 0 && !isEmptyRange(cursor.range)) {
      const read = await this.readPage(cursor, options, { limit, keysOnly, countOnly: false, reverse });
      if (options.revision === 0 && read.entries.length > 0) refuseRevisionZero();
      const page = withoutExpired(read, cursor.expiredMs, remaining);
      yield { entries: page.entries.map((entry) => new Entry(entry)), revision: page.revision };
      remaining -= page.entries.length;
      // With a small limit, a run of expired keys would take a request for each.
      limit = cursor.expiredMs > 0 ? SCAN_PAGE_ENTRIES : Math.min(remaining, SCAN_PAGE_ENTRIES);
      if (page.next === null) return;
    }
  }

  async count(options: CountOptions): Promise<number> {
    checkOptions(options, COUNT_OPTIONS);
    const cursor = hasTime(options) ? await this.cursorAtTime(options) : this.newCursor(options);
    if (cursor === null) return 0;
    let count = 0;
    // Only the entries tell which keys had expired. A limit of 0 means no limit.
    const countOnly = cursor.expiredMs === 0;
    const pageOptions = {
      limit: countOnly ? 0 : SCAN_PAGE_ENTRIES,
      keysOnly: true,
      countOnly,
      reverse: false,
    };
    while (!isEmptyRange(cursor.range)) {
      const page = withoutExpired(await this.readPage(cursor, options, pageOptions), cursor.expiredMs);
      count += page.count;
      if (page.next === null) break;
    }
    return options.revision === 0 && count > 0 ? refuseRevisionZero() : count;
  }

  /** Counts the keys of a range up to `keysMax`. `next` is the first key that was not counted. */
  async countFirst(
    range: KeyRange,
    keysMax: number,
    callOptions: OperationOptions,
  ): Promise<{ count: number; next: Uint8Array | null }> {
    const options = commonOptionsOf(callOptions);
    const cursor: ScanCursor = {
      range,
      revision: 0,
      consistency: 'linearizable',
      expiredMs: 0,
    };
    let count = 0;
    while (!isEmptyRange(cursor.range)) {
      const pageOptions = { limit: keysMax - count, keysOnly: true, countOnly: true, reverse: false };
      const page = await this.readPage(cursor, options, pageOptions);
      count += page.count;
      if (page.next === null) break;
      if (count >= keysMax) return { count, next: cursor.range.from };
    }
    return { count, next: null };
  }

  async *history(options: HistoryOptions): AsyncGenerator<HistoryRevision, void, void> {
    checkOptions(options, HISTORY_OPTIONS);
    const consistency = this.caller.consistency(options);
    const range = options.key === undefined ? toRange(options) : toKeys('history', options);
    let remaining = options.limit === undefined ? Number.POSITIVE_INFINITY : checkLimit(options.limit);
    const reverse = checkFlag('reverse', options.reverse);
    const oldest = checkRevision('fromRevision', options.fromRevision);
    /** The revision at which the first page was read. Later ones are left out, or the history might never end. */
    let newest = Number.POSITIVE_INFINITY;
    /** Where the next page starts. Revision 0 stands for the end of the history at which reading begins. */
    let position: HistoryPosition = { revision: reverse ? 0 : oldest, index: 0 };
    /** What has been read of a revision that may continue on the next page. */
    let partial: HistoryRevision | undefined;
    while (remaining > 0) {
      // A limit of 0 means no limit.
      const query = { consistency, ...range, limit: Number.isFinite(remaining) ? remaining : 0 };
      const page: HistoryPage = await this.caller.submit(
        reverse
          ? { type: 'history-back', ...query, before: position }
          : { type: 'history', ...query, start: position },
        asHistory,
        options,
        HISTORY_OPTIONS,
        'history',
      );
      const { next, compactRevision } = page;
      // Backward, a replica ends the pages at compacted history without an error.
      if (reverse && oldest > 0 && oldest <= compactRevision)
        throw new KvdError(
          'KVD_COMPACTED',
          `revision ${oldest} is compacted, the oldest that can be read is ${compactRevision + 1}`,
        );
      newest = Math.min(newest, page.revision);
      const isWanted = (revision: number): boolean =>
        reverse ? revision >= oldest && revision > compactRevision : revision <= newest;

      const revisions = joinPartial(partial, page.revisions.map(toHistoryRevision), reverse);
      const endsWithinRevision =
        next !== null && next.index > 0 && next.revision === revisions.at(-1)?.revision;
      partial = endsWithinRevision ? revisions.pop() : undefined;
      const complete = revisions.filter(({ revision }) => isWanted(revision)).slice(0, remaining);
      yield* complete;
      remaining -= complete.length;
      if (next === null || !isWanted(next.revision)) return;
      position = next;
    }
  }

  /** Yields the pages of the history at and before `revision`, newest first. The first has one revision, and they grow. */
  async *pagesBack(
    keys: { readonly key: string } | { readonly prefix: string },
    revision: number,
    options: ReadOptions,
  ): AsyncGenerator<readonly HistoryRevision[], void, void> {
    const range = 'key' in keys ? rangeOfKey(Buffer.from(keys.key)) : toRange(keys);
    const consistency = this.caller.consistency(options);
    let before: HistoryPosition | null = { revision: revision + 1, index: 0 };
    for (let limit = 1; before !== null; limit = Math.min(2 * limit, PAGE_ENTRIES_MAX)) {
      const task = { type: 'history-back', consistency, ...range, limit } as const;
      const page: HistoryPage = await this.caller.submit(
        { ...task, before },
        asHistory,
        options,
        undefined,
        'history',
      );
      yield page.revisions.map(toHistoryRevision);
      before = page.next;
    }
  }

  /** Returns the oldest revision at which a key can be read, or 0 if nothing has been compacted. */
  async compactRevisionOf(key: Uint8Array, options: ReadOptions): Promise<number> {
    const consistency = this.caller.consistency(options);
    const start = { revision: 0, index: 0 };
    const task = { type: 'history', consistency, ...rangeOfKey(key), start, limit: 1 } as const;
    return (await this.caller.submit(task, asHistory, options)).compactRevision;
  }

  /** Returns null if nothing had been stored yet at the time. */
  private async cursorAtTime(options: CountOptions & TimeOptions): Promise<ScanCursor | null> {
    const cursor = this.newCursor(options);
    const { revision, expiredMs } = await this.pointInTime(options);
    return revision === 0 ? null : { ...cursor, revision, expiredMs };
  }

  private newCursor(options: GetOptions & CountOptions): ScanCursor {
    const revision = checkRevision('revision', options.revision);
    return {
      range: toRange(options),
      revision,
      consistency: this.caller.consistency(options),
      expiredMs: 0,
    };
  }

  /** Reads the next page, and advances `cursor` past it. */
  private async readPage(
    cursor: ScanCursor,
    options: ReadOptions,
    pageOptions: { limit: number; keysOnly: boolean; countOnly: boolean; reverse: boolean },
  ): Promise<ScanPage> {
    const task = { type: 'scan', ...cursor.range, revision: cursor.revision, ...pageOptions } as const;
    const { consistency } = cursor;
    const page = await this.caller.submit({ ...task, consistency }, asPage, options, SCAN_OPTIONS);
    cursor.revision = page.revision;
    if (page.next !== null) {
      const next = copyBytes(page.next);
      const { from, to } = cursor.range;
      cursor.range = pageOptions.reverse ? { from, to: next } : { from: next, to };
    }
    return page;
  }
}

type TimeOptions = GetOptions & { readonly at: Date | number };

/** As in `checkOptions()`, an option that is false counts as not set. */
function hasTime(options: GetOptions | undefined): options is TimeOptions {
  const at: unknown = options?.at;
  return at !== undefined && at !== false;
}

/** Returns the time in ms since 1970. */
function checkTime(time: Date | number): number {
  const atMs = Math.floor(Number(time));
  if (Number.isSafeInteger(atMs) && atMs >= 0) return atMs;
  throw badRequest(`invalid time ${String(time)}: expected a Date, or ms since 1970`);
}

function asEntry(response: Response, key?: string): Entry | undefined {
  if (response.type !== 'entry') throw unexpectedResponse(response, 'not-done');
  return response.entry === null ? undefined : new Entry(response.entry, key);
}

function asPage(response: Response): ScanPage {
  if (response.type !== 'page') throw unexpectedResponse(response, 'not-done');
  return response;
}

function asHistory(response: Response): HistoryPage {
  if (response.type !== 'history') throw unexpectedResponse(response, 'not-done');
  return response;
}

/** Puts the revision that was held back from the previous page before a page's revisions, joined with its rest. */
function joinPartial(
  partial: HistoryRevision | undefined,
  revisions: HistoryRevision[],
  reverse: boolean,
): HistoryRevision[] {
  if (partial === undefined) return revisions;
  const [first, ...others] = revisions;
  if (first?.revision !== partial.revision) return [partial, ...revisions];
  const events = reverse ? [...first.events, ...partial.events] : [...partial.events, ...first.events];
  return [{ ...first, events }, ...others];
}

function toHistoryRevision({ revision, note, events }: HistoryPage['revisions'][number]): HistoryRevision {
  const { wallMs, session, sequence, idempotencyKey, principal, reason } = note;
  return {
    revision,
    wallMs,
    operationId: session === 0 ? undefined : operationId(session, sequence),
    idempotencyKey: idempotencyKey.length === 0 ? undefined : utf8(idempotencyKey),
    principal,
    reason,
    events: events.map((event) => new WatchEvent(event)),
  };
}

/**
 * Revision 0 is that of the empty store, but on the wire it means the present, as in etcd. A read at 0 is therefore
 * answered only if it finds nothing, which is right in both senses.
 */
function refuseRevisionZero(): never {
  throw badRequest(
    'revision: nothing had been stored yet at revision 0; omit the option to read the current state',
  );
}
