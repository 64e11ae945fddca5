/**
 * GET /v1/search finds a byte string in keys and values. It reads page by page, scheduled fairly with other streaming
 * responses, and stops after a bounded amount of work, returning the key to continue from.
 *
 * `?text=T` is the string to find. With `words`, T is split at spaces, and an entry must contain every word. `in`
 * restricts the search to keys or to values. The response has one JSON line per matching entry (a "hit").
 */
import {
  bytesField,
  type Entry,
  entryJson,
  rejectField,
  type ScanPage,
  type ScanRequest,
  type ScanPrefilter,
} from '@kvd/store-protocol';
import type { HttpCall } from '../../call.js';
import { ListSummary, sendJsonLines } from '../../json-lines.js';
import { badRequest } from '../../query.js';
import { rangeParamsOf, firstPage, readNextPage, scanOf } from './scan-routes.js';
import { yieldToOtherStreams } from '../../../flow-control/stream-scheduler.js';
import { type Matcher, matcherOf, excerptOf } from './text-search.js';

/** Keys per page. The replica does nothing else while it builds a page. */
const PAGE_ENTRIES = 1024;
const DEFAULT_LIMIT = 100;
const WORDS_MAX = 16;
/** Search time grows with the length of the search text, and the event loop is blocked in the meantime. */
const TEXT_BYTES_MAX = 1024;
const IGNORE_CASE_BYTES_MAX = 256;
/** The maximum number of keys that one request examines, and of bytes that it reads. */
const KEYS_MAX = 50_000;
const BYTES_MAX = 64 * 1024 * 1024;

type SearchScope = 'keys' | 'values' | 'both';

interface SearchParams {
  readonly scan: ScanRequest;
  /** All of these must match, in the key or in the value. */
  readonly matchers: readonly Matcher[];
  /** Whether every hit includes an excerpt of its value. */
  readonly showsValues: boolean;
  readonly scope: SearchScope;
  /** The maximum number of hits. */
  readonly limit: number;
}

export async function search(call: HttpCall): Promise<void> {
  const params = readSearch(call);
  const page = await firstPage(call, params.scan);
  await sendJsonLines(call, page.revision, () => linesOf(call, params, page));
}

function readSearch(call: HttpCall): SearchParams {
  const { query } = call;
  const text = query.bytes('text');
  if (text === undefined || text.length === 0) throw badRequest('the text parameter is missing or empty');
  const ignoresCase = query.flag('ignore_case');
  const bytesMax = ignoresCase ? IGNORE_CASE_BYTES_MAX : TEXT_BYTES_MAX;
  if (text.length > bytesMax) rejectField('text', `must have at most ${bytesMax} bytes`);
  const scope = query.text('in') ?? 'both';
  if (scope !== 'keys' && scope !== 'values' && scope !== 'both')
    rejectField('in', 'must be keys, values or both');
  const scan = scanOf(call, { ...rangeParamsOf(query), limit: PAGE_ENTRIES, keysOnly: scope === 'keys' });
  const splitsIntoWords = query.flag('words');
  // The longest word is the most selective, so it is matched first.
  const searchTerms = splitsIntoWords ? splitWords(text).sort((a, b) => b.length - a.length) : [text];
  const findLongest = matcherOf(searchTerms[0] ?? text, ignoresCase);
  const matchers = [findLongest, ...searchTerms.slice(1).map((each) => matcherOf(each, ignoresCase))];
  // Lets the scan skip entries that lack the longest word. A page's `entries` are therefore only candidates, while its
  // `count` is the number of keys examined.
  const prefilter: ScanPrefilter = {
    inKeys: scope !== 'values',
    inValues: scope !== 'keys',
    matches: (bytes, start) => findLongest(bytes, start) !== null,
  };
  const showsValues = splitsIntoWords && scope !== 'keys';
  return {
    scan: { ...scan, prefilter },
    matchers,
    showsValues,
    scope,
    limit: query.limit() || DEFAULT_LIMIT,
  };
}

const SPACE = 32;

function splitWords(text: Uint8Array): Uint8Array[] {
  const words: Uint8Array[] = [];
  for (let start = 0; start < text.length;) {
    const spaceIndex = text.indexOf(SPACE, start);
    const end = spaceIndex < 0 ? text.length : spaceIndex;
    if (end > start) words.push(text.subarray(start, end));
    start = end + 1;
  }
  if (words.length === 0 || words.length > WORDS_MAX)
    throw badRequest(`a search must have 1 to ${WORDS_MAX} words`);
  return words;
}

/**
 * Yields the response lines, page by page. The search stops at the end of the range, at the limit on hits, or at
 * KEYS_MAX or BYTES_MAX. Unless the end was reached, the last line has the key to continue from.
 */
async function* linesOf(
  call: HttpCall,
  params: SearchParams,
  initialPage: ScanPage,
): AsyncGenerator<Iterable<object>> {
  const { scan, limit } = params;
  let page = initialPage;
  let { from } = scan;
  let hitsLeft = limit;
  let keysExamined = 0;
  let bytesRead = 0;
  for (;;) {
    const { hits, unexamined } = findHits(page.entries, params, hitsLeft);
    hitsLeft -= hits.length;
    if (hitsLeft === 0) {
      // The client continues at the next hit in this page, or else at the next page.
      const nextHit = unexamined.find((entry) => hitLineOf(entry, params) !== null);
      const next = nextHit?.key ?? page.next;
      if (next === null) return yield hits;
      // If the search stops inside the page, count only the keys before that point as examined.
      const countRequest = { ...scan, from, to: next, revision: page.revision, countOnly: true, limit: 0 };
      const { count } = nextHit === undefined ? page : await readNextPage(call, countRequest);
      return yield [...hits, continuationLine(next, keysExamined + count)];
    }
    if (page.next === null) return yield hits;
    keysExamined += page.count;
    for (const { key, value } of page.entries) bytesRead += key.length + value.length;
    if (keysExamined >= KEYS_MAX || bytesRead >= BYTES_MAX)
      return yield [...hits, continuationLine(page.next, keysExamined)];
    yield hits;
    await yieldToOtherStreams();
    if (call.response.destroyed) return;
    from = page.next;
    page = await readNextPage(call, { ...scan, from, revision: page.revision });
  }
}

/** Returns the lines of the first `hitsMax` hits. If there are that many, `unexamined` has the entries after them. */
function findHits(
  entries: readonly Entry[],
  params: SearchParams,
  hitsMax: number,
): { readonly hits: readonly object[]; readonly unexamined: readonly Entry[] } {
  const hits: object[] = [];
  for (const [i, entry] of entries.entries()) {
    const hit = hitLineOf(entry, params);
    if (hit !== null) hits.push(hit);
    if (hits.length === hitsMax) return { hits, unexamined: entries.slice(i + 1) };
  }
  return { hits, unexamined: [] };
}

/** `keys` is the number of keys examined. */
function continuationLine(next: Uint8Array, keys: number): ListSummary {
  return new ListSummary({ more: true, keys, ...bytesField('next', next) });
}

/**
 * Returns the line for a hit: the entry without its value, plus an excerpt if a match is in the value. With
 * `showsValues`, a hit that matches only in its key gets the start of its value. Returns null if the entry does not
 * match.
 */
function hitLineOf(entry: Entry, { scope, matchers, showsValues }: SearchParams): object | null {
  // For each word, where it occurs in the value, or null.
  const valueMatches = scope === 'keys' ? [] : matchers.map((find) => find(entry.value));
  const isHit = matchers.every(
    (find, i) => (valueMatches[i] ?? null) !== null || (scope !== 'values' && find(entry.key) !== null),
  );
  if (!isHit) return null;
  const excerptMatch =
    valueMatches.find((match) => match !== null) ?? (showsValues ? { start: 0, end: 0 } : null);
  const omitsValue = true;
  const line = entryJson(entry, omitsValue);
  return excerptMatch === null
    ? line
    : { ...line, ...bytesField('excerpt', excerptOf(entry.value, excerptMatch)) };
}
