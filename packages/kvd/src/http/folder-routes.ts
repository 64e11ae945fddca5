/**
 * GET /v1/folders shows keys as if they were paths: those directly in a folder, and one line for each folder in
 * it. What is inside of a folder is skipped, so that the cost does not depend on how many keys it has.
 */
import { bytesField, type Entry, entryJson, prefixEnd, type ScanPage, type ScanRequest } from '@kvd/protocol';
import { asBuffer } from '@kvd/store';
import type { Call } from './call.js';
import { sendJsonLines } from './json-lines.js';
import { bad } from './query.js';
import { askedIn, readOn, scanOf } from './scan-routes.js';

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
  const query = call.query('prefix', 'delimiter', 'from', 'to', 'limit', 'revision', 'consistency');
  const delimiter = query.bytes('delimiter') ?? Buffer.from('/');
  if (delimiter.length === 0) throw bad('the delimiter is empty');
  const scan = scanOf(call, { ...askedIn(query), limit: PAGE_MIN, keysOnly: true });
  const limit = query.limit() || Number.POSITIVE_INFINITY;
  const asked = { scan, start: query.bytes('prefix')?.length ?? 0, delimiter, limit };
  const page = await call.read('page', scan);
  await sendJsonLines(call, page.revision, () => linesOf(call, asked, page));
}

/** Yields what is in the folder. If the limit leaves something out, the last line says where to go on. */
async function* linesOf(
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
      if (folder === null) lines.push(entryJson(entry, true));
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
