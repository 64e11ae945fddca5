/**
 * GET /v1/search finds a byte string in keys and values. It reads page by page, scheduled fairly with other streaming
 * responses, and stops after a bounded amount of work, returning the key to continue from.
 */
import {
  bytesField,
  type Entry,
  entryJson,
  refuseAt,
  type ScanPage,
  type ScanRequest,
  type ScanPrefilter,
} from '@kvd/protocol';
import type { Call } from '../../call.js';
import { sendJsonLines } from '../../json-lines.js';
import { bad } from '../../query.js';
import { rangeParamsOf, firstPage, readNextPage, scanOf } from './scan-routes.js';
import { yieldToOtherStreams } from '../../../flow-control/stream-scheduler.js';
import { type Find, finderOf, excerptOf } from './text-search.js';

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
  readonly finds: readonly Find[];
  /** Whether every hit includes an excerpt of its value. */
  readonly showsValues: boolean;
  readonly place: SearchScope;
  /** The maximum number of hits. */
  readonly limit: number;
}

export async function search(call: Call): Promise<void> {
  const params = readSearch(call);
  const page = await firstPage(call, params.scan);
  await sendJsonLines(call, page.revision, () => linesOf(call, params, page));
}

function readSearch(call: Call): SearchParams {
  const query = call.query(
    'text',
    'words',
    'prefix',
    'in',
    'ignore_case',
    'from',
    'limit',
    'revision',
    'consistency',
  );
  const text = query.bytes('text');
  if (text === undefined || text.length === 0) throw bad('the text parameter is missing or empty');
  const ignoresCase = query.flag('ignore_case');
  const bytesMax = ignoresCase ? IGNORE_CASE_BYTES_MAX : TEXT_BYTES_MAX;
  if (text.length > bytesMax) refuseAt('text', `must have at most ${bytesMax} bytes`);
  const place = query.text('in') ?? 'both';
  if (place !== 'keys' && place !== 'values' && place !== 'both')
    refuseAt('in', 'must be keys, values or both');
  const scan = scanOf(call, { ...rangeParamsOf(query), limit: PAGE_ENTRIES, keysOnly: place === 'keys' });
  const isWords = query.flag('words');
  // The longest word is the most selective, so it is matched first.
  const texts = isWords ? wordsIn(text).sort((a, b) => b.length - a.length) : [text];
  const findLongest = finderOf(texts[0] ?? text, ignoresCase);
  const finds = [findLongest, ...texts.slice(1).map((each) => finderOf(each, ignoresCase))];
  const sieve: ScanPrefilter = {
    inKeys: place !== 'values',
    inValues: place !== 'keys',
    finds: (bytes, start) => findLongest(bytes, start) !== null,
  };
  const showsValues = isWords && place !== 'keys';
  return { scan: { ...scan, sieve }, finds, showsValues, place, limit: query.limit() || DEFAULT_LIMIT };
}

const SPACE = 32;

function wordsIn(text: Uint8Array): Uint8Array[] {
  const words: Uint8Array[] = [];
  for (let start = 0; start < text.length; ) {
    const blank = text.indexOf(SPACE, start);
    const end = blank < 0 ? text.length : blank;
    if (end > start) words.push(text.subarray(start, end));
    start = end + 1;
  }
  if (words.length === 0 || words.length > WORDS_MAX) throw bad(`a search must have 1 to ${WORDS_MAX} words`);
  return words;
}

/** Yields the hits. Unless the end was reached, the last line has the key to continue from. */
async function* linesOf(
  call: Call,
  params: SearchParams,
  firstOne: ScanPage,
): AsyncGenerator<Iterable<object>> {
  const { scan, limit } = params;
  let page = firstOne;
  let { from } = scan;
  let left = limit;
  let keys = 0;
  let bytes = 0;
  for (;;) {
    const hits: object[] = [];
    for (const [i, entry] of page.entries.entries()) {
      bytes += entry.key.length + entry.value.length;
      const hit = hitIn(entry, params);
      if (hit === null) continue;
      hits.push(hit);
      left -= 1;
      if (left > 0) continue;
      const more = page.entries.slice(i + 1).find((each) => hitIn(each, params) !== null);
      const next = more?.key ?? page.next;
      if (next === null) return yield hits;
      const before = { ...scan, from, to: next, revision: page.revision, countOnly: true, limit: 0 };
      const { count } = more === undefined ? page : await readNextPage(call, before);
      return yield [...hits, continuationLine(next, keys + count)];
    }
    keys += page.count;
    if (page.next === null) return yield hits;
    if (keys >= KEYS_MAX || bytes >= BYTES_MAX) return yield [...hits, continuationLine(page.next, keys)];
    yield hits;
    await yieldToOtherStreams();
    if (call.response.destroyed) return;
    from = page.next;
    page = await readNextPage(call, { ...scan, from, revision: page.revision });
  }
}

/** `keys` is the number of keys examined. */
function continuationLine(next: Uint8Array, keys: number): object {
  return { more: true, keys, ...bytesField('next', next) };
}

/**
 * Returns the entry without its value, plus an excerpt around the match if that is in the value. Returns null if the
 * entry does not match.
 */
function hitIn(entry: Entry, { place, finds, showsValues }: SearchParams): object | null {
  const inValue = place === 'keys' ? [] : finds.map((find) => find(entry.value));
  const isHit = finds.every(
    (find, i) => (inValue[i] ?? null) !== null || (place !== 'values' && find(entry.key) !== null),
  );
  if (!isHit) return null;
  const at = inValue.find((hit) => hit !== null) ?? (showsValues ? { start: 0, end: 0 } : null);
  const line = entryJson(entry, true);
  return at === null ? line : { ...line, ...bytesField('excerpt', excerptOf(entry.value, at)) };
}
