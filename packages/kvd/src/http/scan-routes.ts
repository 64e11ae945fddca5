/**
 * GET /v1/kv returns the entries of a range as JSON lines, page by page, no faster than the client reads. All
 * pages have the revision of the first one (Kvd-Revision), so the client sees one state, unless that revision
 * is compacted meanwhile.
 */
import { entryJson, type ScanPage, type ScanRequest } from '@kvd/protocol';
import { PLAIN_SCAN } from '@kvd/store';
import type { Call } from './call.js';
import { sendJsonLines } from './json-lines.js';
import type { Query } from './query.js';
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
