/**
 * GET /v1/kv returns the entries of a range as JSON lines, page by page, no faster than the client reads. All
 * pages have the revision of the first one (Kvd-Revision), so the client sees one state, unless that revision
 * is compacted meanwhile.
 */
import { isUtf8 } from 'node:buffer';
import { bytesField, type Entry, entryJson, prefixEnd, type ScanPage, type ScanRequest } from '@kvd/protocol';
import { asBuffer, PLAIN_SCAN } from '@kvd/store';
import type { Call } from './call.js';
import { sendJsonLines } from './json-lines.js';
import { bad, type Query } from './query.js';
import { type Answer, jsonAnswer } from './respond.js';

/** Larger pages would make more garbage than a leader can collect while dozens of clients scan. */
const PAGE_ENTRIES = 1024;

export async function scan(call: Call): Promise<Answer | void> {
  const query = call.query(
    'prefix',
    'from',
    'to',
    'limit',
    'reverse',
    'keys_only',
    'count_only',
    'consistency',
    'revision',
  );
  const first = scanOf(call, {
    ...askedIn(query),
    limit: query.limit(),
    keysOnly: query.flag('keys_only'),
    countOnly: query.flag('count_only'),
    reverse: query.flag('reverse'),
  });
  const page = await firstPage(call, first);
  const pages = (): AsyncGenerator<ScanPage> => followPages(call, first, page);
  if (!first.countOnly) return sendJsonLines(call, page.revision, () => linesOf(pages(), first.keysOnly));
  let count = 0;
  for await (const each of pages()) count += each.count;
  return jsonAnswer(200, { count }, { 'Kvd-Revision': String(page.revision) });
}

/** A linearizable scan of everything, but for what is given. */
export function scanOf({ timeoutMs }: Call, given: Partial<ScanRequest>): ScanRequest {
  return { ...PLAIN_SCAN, timeoutMs, consistency: 'linearizable', ...given };
}

/** What every query of a range may say. */
export function askedIn(query: Query): Partial<ScanRequest> {
  return { consistency: query.consistency(), ...query.range(), revision: query.revision() };
}

/** `left` is the number of entries that are still wanted. 0: all. */
function onePage(scan: ScanRequest, left: number): ScanRequest {
  return scan.countOnly
    ? { ...scan, limit: left }
    : { ...scan, limit: Math.min(left || PAGE_ENTRIES, PAGE_ENTRIES) };
}

/** The first page of entries, for followPages(). */
export function firstPage(call: Call, scan: ScanRequest): Promise<ScanPage> {
  return call.read('page', onePage(scan, scan.limit));
}

/** Yields the first page and the following ones, until the end or the limit. */
export async function* followPages(
  call: Call,
  first: ScanRequest,
  firstPage: ScanPage,
): AsyncGenerator<ScanPage, void, undefined> {
  let page = firstPage;
  let left = first.limit;
  for (;;) {
    yield page;
    if (page.next === null) return;
    if (first.limit > 0) {
      left -= first.countOnly ? page.count : page.entries.length;
      if (left <= 0) return;
    }
    const rest = first.reverse ? { to: page.next } : { from: page.next };
    page = await call.read('page', { ...onePage(first, left), ...rest, revision: page.revision });
  }
}

async function* linesOf(pages: AsyncIterable<ScanPage>, keysOnly: boolean): AsyncGenerator<Iterable<object>> {
  for await (const { entries } of pages) yield jsonOf(entries, keysOnly);
}

/** Makes one line at a time, because a page of small entries is many times larger as JSON. */
function* jsonOf(entries: ScanPage['entries'], keysOnly: boolean): Generator<object> {
  for (const entry of entries) yield entryJson(entry, keysOnly);
}

/**
 * Reads on at the revision of the first page. This replica mostly knows it, which saves asking the leader for
 * each page.
 */
export async function readOn(call: Call, scan: ScanRequest): Promise<ScanPage> {
  const here = await call.requester.request({ ...scan, consistency: 'stale' });
  return here.type === 'page' ? here : call.read('page', scan);
}

// GET /v1/folders shows keys as if they were paths: those directly in a folder, and one line for each folder in
// it. What is inside of a folder is skipped, so that the cost does not depend on how many keys it has.

/**
 * After the end of a large folder, few keys are read next, since they may be in another folder. If a page showed
 * more folders than that, the next page is longer: asking for it costs as much as reading a hundred keys.
 */
const PAGE_MIN = 128;
const PAGE_MAX = 1024;
/** Lines that are sent together. */
const PIECE_LINES = 256;

interface Asked {
  readonly scan: ScanRequest;
  /** Where the names in the folder begin. */
  readonly start: number;
  readonly delimiter: Buffer;
  /** How many lines to show. */
  readonly limit: number;
}

export async function folders(call: Call): Promise<void> {
  const query = call.query(
    'prefix',
    'delimiter',
    'details',
    'from',
    'to',
    'limit',
    'revision',
    'consistency',
  );
  const delimiter = query.bytes('delimiter') ?? Buffer.from('/');
  if (delimiter.length === 0) throw bad('the delimiter is empty');
  const scan = scanOf(call, { ...askedIn(query), limit: PAGE_MIN, keysOnly: !query.flag('details') });
  const limit = query.limit() || Number.POSITIVE_INFINITY;
  const asked = { scan, start: query.bytes('prefix')?.length ?? 0, delimiter, limit };
  const page = await call.read('page', scan);
  await sendJsonLines(call, page.revision, () => folderLines(call, asked, page));
}

/** Yields what is in the folder. If the limit leaves something out, the last line says where to go on. */
async function* folderLines(
  call: Call,
  { scan, start, delimiter, limit }: Asked,
  firstPage: ScanPage,
): AsyncGenerator<Iterable<object>> {
  let page = firstPage;
  let left = limit;
  let size = scan.limit;
  /** The first key after the last folder. */
  let after: Uint8Array = new Uint8Array(0);
  let lines: object[] = [];
  for (;;) {
    let found = 0;
    let hasFolder = false;
    for (const entry of page.entries) {
      if (Buffer.compare(entry.key, after) < 0) continue;
      if (left === 0) {
        yield [...lines, { more: true, ...bytesField('next', entry.key) }];
        return;
      }
      left -= 1;
      found += 1;
      const folder = folderOf(entry, start, delimiter);
      if (folder === null)
        lines.push({ ...entryJson(entry, true), ...(!scan.keysOnly && detailsOf(entry.value)) });
      else {
        lines.push(bytesField('folder', folder));
        after = prefixEnd(folder);
        hasFolder = true;
        if (isBeyond(after, scan)) break;
      }
    }
    const isLast = page.next === null || (hasFolder && isBeyond(after, scan));
    if (isLast || lines.length >= PIECE_LINES) {
      yield lines;
      lines = [];
    }
    if (page.next === null || isLast) return;
    size = found > 1 ? Math.min(size * 2, PAGE_MAX) : PAGE_MIN;
    const from = Buffer.compare(page.next, after) < 0 ? after : page.next;
    page = await readOn(call, { ...scan, from, limit: size, revision: page.revision });
  }
}

/** @param after the first key after a folder; empty: there is none, as after bytes 0xff */
function isBeyond(after: Uint8Array, { to }: ScanRequest): boolean {
  return after.length === 0 || (to.length > 0 && Buffer.compare(after, to) >= 0);
}

/** The folder that has the key, with its delimiter; null: the key is in none. */
function folderOf({ key }: Entry, start: number, delimiter: Buffer): Uint8Array | null {
  const at = asBuffer(key).indexOf(delimiter, start);
  return at < 0 ? null : key.subarray(0, at + delimiter.length);
}

/** The size of a value, and what it looks like. */
function detailsOf(value: Uint8Array): object {
  const isText = isUtf8(value) && !value.includes(0);
  const isJson = /^\s*(\{\s*["}]|\[)/.test(asBuffer(value).toString('utf8', 0, 64));
  return { valueBytes: value.length, kind: !isText ? 'bytes' : isJson ? 'json' : 'text' };
}
