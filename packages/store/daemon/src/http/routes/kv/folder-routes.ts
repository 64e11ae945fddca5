/**
 * GET /v1/folders lists keys as if they were paths, like an S3 listing with a delimiter: the keys directly in a folder,
 * and one line per subfolder. The contents of subfolders are skipped, so the cost does not depend on how many keys they
 * hold.
 *
 * With the keys `a/x`, `a/b/1` and `a/b/2`, ?prefix=a/ returns a line for the subfolder `a/b/` and one for the key
 * `a/x`.
 */
import { isUtf8 } from 'node:buffer';
import {
  bytesField,
  type Entry,
  entryJson,
  prefixEnd,
  type ScanPage,
  type ScanRequest,
} from '@kvd/store-protocol';
import { asBuffer } from '@kvd/storage';
import type { HttpCall } from '../../call.js';
import { ListSummary, sendJsonLines } from '../../json-lines.js';
import { badRequest } from '../../query.js';
import { firstPage, scanOf, rangeParamsOf, readNextPage } from './scan-routes.js';

/**
 * The bounds of the scan's page size, in keys. A page that yields at most one line lay in a single subfolder and was
 * mostly wasted, so the next page has PAGE_KEYS_MIN keys. Otherwise the size doubles, because each request costs as
 * much as reading a hundred keys.
 */
const PAGE_KEYS_MIN = 128;
const PAGE_KEYS_MAX = 1024;
/** The number of lines that are sent together. */
const CHUNK_LINES = 256;

interface FolderListingParams {
  readonly scan: ScanRequest;
  /** The length of the prefix. The search for the delimiter in a key starts at this offset. */
  readonly prefixLength: number;
  readonly delimiter: Buffer;
  /** The maximum number of lines. */
  readonly limit: number;
}

export async function listFolder(call: HttpCall): Promise<void> {
  const { query } = call;
  const delimiter = query.bytes('delimiter') ?? Buffer.from('/');
  if (delimiter.length === 0) throw badRequest('the delimiter is empty');
  const scan = scanOf(call, {
    ...rangeParamsOf(query),
    limit: PAGE_KEYS_MIN,
    keysOnly: !query.flag('details'),
  });
  const limit = query.limit() || Number.POSITIVE_INFINITY;
  const params = { scan, prefixLength: query.bytes('prefix')?.length ?? 0, delimiter, limit };
  const page = await firstPage(call, scan);
  await sendJsonLines(call, page.revision, () => folderLines(call, params, page));
}

/**
 * Yields the contents of the folder. If the limit cuts the listing short, the last line has the key to continue from.
 */
async function* folderLines(
  call: HttpCall,
  { scan, prefixLength, delimiter, limit }: FolderListingParams,
  initialPage: ScanPage,
): AsyncGenerator<Iterable<object>> {
  let page = initialPage;
  let remaining = limit;
  let pageSize = scan.limit;
  /** The end of the most recently listed subfolder. Keys below this bound are in that subfolder, and are skipped. */
  let subfolderEnd: Uint8Array = new Uint8Array(0);
  let lines: object[] = [];
  for (;;) {
    let linesInPage = 0;
    // True if a subfolder reaches to the end of the range, so that nothing can follow it.
    let isRangeExhausted = false;
    for (const entry of page.entries) {
      if (Buffer.compare(entry.key, subfolderEnd) < 0) continue;
      if (remaining === 0) {
        yield [...lines, new ListSummary({ more: true, ...bytesField('next', entry.key) })];
        return;
      }
      remaining -= 1;
      linesInPage += 1;
      const folder = folderOf(entry, prefixLength, delimiter);
      if (folder === null) lines.push(keyLine(entry, scan));
      else {
        lines.push(bytesField('folder', folder));
        subfolderEnd = prefixEnd(folder);
        isRangeExhausted = isPastEndOfRange(subfolderEnd, scan);
        if (isRangeExhausted) break;
      }
    }
    if (page.next === null || isRangeExhausted) {
      yield lines;
      return;
    }
    if (lines.length >= CHUNK_LINES) {
      yield lines;
      lines = [];
    }
    pageSize = linesInPage > 1 ? Math.min(pageSize * 2, PAGE_KEYS_MAX) : PAGE_KEYS_MIN;
    // `page.next` is where the scan would continue. Jump past the subfolder if that is further.
    const from = Buffer.compare(page.next, subfolderEnd) < 0 ? subfolderEnd : page.next;
    page = await readNextPage(call, { ...scan, from, limit: pageSize, revision: page.revision });
  }
}

/** The line for a key. It never has the value: with ?details, values are read only to report their size and format. */
function keyLine(entry: Entry, { keysOnly }: ScanRequest): object {
  const omitsValue = true;
  return { ...entryJson(entry, omitsValue), ...(!keysOnly && detailsOf(entry.value)) };
}

/**
 * Whether the scan's range has no keys after a subfolder.
 * @param subfolderEnd the end of the subfolder; empty if no key can follow it, as with a prefix of 0xff bytes
 */
function isPastEndOfRange(subfolderEnd: Uint8Array, { to }: ScanRequest): boolean {
  return subfolderEnd.length === 0 || (to.length > 0 && Buffer.compare(subfolderEnd, to) >= 0);
}

/** Returns the subfolder that contains the key, including its delimiter, or null if the key is in none. */
function folderOf({ key }: Entry, prefixLength: number, delimiter: Buffer): Uint8Array | null {
  const delimiterIndex = asBuffer(key).indexOf(delimiter, prefixLength);
  return delimiterIndex < 0 ? null : key.subarray(0, delimiterIndex + delimiter.length);
}

/** The size of a value, and a guess at its format. */
function detailsOf(value: Uint8Array): object {
  const isText = isUtf8(value) && !value.includes(0);
  // Starts like a JSON object or array.
  const isJson = /^\s*(\{\s*["}]|\[)/.test(asBuffer(value).toString('utf8', 0, 64));
  return { valueBytes: value.length, kind: !isText ? 'bytes' : isJson ? 'json' : 'text' };
}
