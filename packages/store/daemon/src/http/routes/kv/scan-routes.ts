/**
 * Range scans. GET /v1/kv streams the entries of a range as JSON lines, page by page, with backpressure. All pages are
 * read at the revision of the first (Kvd-Revision), so the client sees one consistent state, unless that revision is
 * compacted in the meantime.
 *
 * Other routes reuse the paging helpers. In a scan request, a `limit` of 0 means no limit. In a page, `next` is the key
 * at which the scan continues, or null at the end.
 */
import { type HttpResponse, jsonResponse } from '@kvd/host';
import { entryJson, type ScanPage, type ScanRequest, withoutExpired } from '@kvd/store-protocol';
import { PLAIN_SCAN } from '@kvd/state';
import type { HttpCall } from '../../call.js';
import { ListSummary, sendJsonLines } from '../../json-lines.js';
import { continuedAt, type Query } from '../../query.js';

/** With dozens of clients scanning, larger pages would create more garbage than a leader can collect. */
const PAGE_ENTRIES = 1024;

export async function scan(call: HttpCall): Promise<HttpResponse | void> {
  const { query } = call;
  const wantsCount = query.flag('count_only');
  // Only the entries tell which keys had expired.
  const countsEntries = wantsCount && call.expiredMs > 0;
  const request = scanOf(call, {
    ...rangeParamsOf(query),
    limit: query.limit(),
    keysOnly: query.flag('keys_only') || countsEntries,
    countOnly: wantsCount && !countsEntries,
    reverse: query.flag('reverse'),
  });
  const page = await firstPage(call, request);
  const pages = (): AsyncGenerator<ScanPage> => followPages(call, request, page);
  if (!wantsCount) return sendJsonLines(call, page.revision, () => linesOf(pages(), request.keysOnly));
  let count = 0;
  for await (const countedPage of pages()) count += countedPage.count;
  if (call.listFormat === 'object')
    return sendJsonLines(call, page.revision, () => [[new ListSummary({ count })]]);
  return jsonResponse(200, { count }, { 'Kvd-Revision': String(page.revision) });
}

/** Builds a scan request. It is linearizable and covers all keys, unless `overrides` says otherwise. */
export function scanOf({ timeoutMs }: HttpCall, overrides: Partial<ScanRequest>): ScanRequest {
  return { ...PLAIN_SCAN, timeoutMs, consistency: 'linearizable', ...overrides };
}

/** Parses the parameters that all range queries accept. */
export function rangeParamsOf(query: Query): Partial<ScanRequest> {
  return { ...query.consistency(), ...query.range(), revision: query.revision() };
}

/**
 * The request for one page. A count returns no entries, so it needs no page size.
 * @param remaining the number of entries still wanted, or 0 for all
 */
function pageRequestOf(scan: ScanRequest, remaining: number): ScanRequest {
  return scan.countOnly
    ? { ...scan, limit: remaining }
    : { ...scan, limit: Math.min(remaining || PAGE_ENTRIES, PAGE_ENTRIES) };
}

/** The first page of entries, for followPages(). */
export async function firstPage(call: HttpCall, scan: ScanRequest): Promise<ScanPage> {
  return withoutExpired(await call.read('page', pageRequestOf(scan, scan.limit)), call.expiredMs);
}

/** Yields `initialPage` and then the following pages of the scan `request`, until its end or its limit. */
export async function* followPages(
  call: HttpCall,
  request: ScanRequest,
  initialPage: ScanPage,
): AsyncGenerator<ScanPage, void, undefined> {
  let page = initialPage;
  let remaining = request.limit;
  for (;;) {
    yield page;
    if (page.next === null) return;
    if (request.limit > 0) {
      remaining -= request.countOnly ? page.count : page.entries.length;
      if (remaining <= 0) return;
    }
    const remainingRange = request.reverse ? { to: page.next } : { from: page.next };
    const read = await call.read('page', {
      // With a small limit, a run of expired keys would take a request for each.
      ...pageRequestOf(request, call.expiredMs > 0 ? 0 : remaining),
      ...remainingRange,
      ...continuedAt(page.revision, request),
      revision: page.revision,
    });
    page = withoutExpired(read, call.expiredMs, remaining || undefined);
  }
}

async function* linesOf(pages: AsyncIterable<ScanPage>, keysOnly: boolean): AsyncGenerator<Iterable<object>> {
  for await (const { entries } of pages) yield jsonOf(entries, keysOnly);
}

/** Generates one line at a time, because a page of small entries is many times larger as JSON. */
function* jsonOf(entries: ScanPage['entries'], keysOnly: boolean): Generator<object> {
  for (const entry of entries) yield entryJson(entry, keysOnly);
}

/**
 * Reads a further page of a scan whose revision is already fixed. A local ("stale") read at that revision gives the
 * same result and saves a round trip to the leader, so it is tried first. It fails if this replica is behind.
 */
export async function readNextPage(call: HttpCall, scan: ScanRequest): Promise<ScanPage> {
  const request = { ...scan, ...continuedAt(scan.revision, scan) };
  const localPage = await call.requester.request({ ...request, consistency: 'stale' });
  const page = localPage.type === 'page' ? localPage : await call.read('page', request);
  return withoutExpired(page, call.expiredMs);
}
