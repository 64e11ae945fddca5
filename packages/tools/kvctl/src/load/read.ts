/**
 * Reads a file for `kvctl load`, and yields its entries (keys and values), notes for the user, and problems. The format
 * comes from --format, else from the extension, else from the content. JSON Lines are streamed and may be of any size.
 * Other formats are read and validated as a whole.
 */
import { KvdError, readPlainText, TextError } from '@kvd/protocol';
import { isUtf8 } from 'node:buffer';
import type { Encoding } from '../io/bytes.js';
import { convert } from '../io/input.js';
import { suggestOtherFormat, readByExtension, readByContent } from './detect.js';
import { type BadEntry, isBadEntry, type LoadEntry, type LoadItem } from './entry.js';
import { formatOfName, type LoadFormat } from './formats.js';
import { isEntryLine, LINE_BYTES_MAX, readJsonLines } from './json.js';
import { parseAs, problemOf, type LoadSource } from './parse.js';
import { findPasteError, leadingFence } from './paste-errors.js';

/** Limit for all formats but JSON lines. */
const WHOLE_BYTES_MAX = 32 * 1024 * 1024;

export interface ReadOptions {
  readonly format?: LoadFormat;
  readonly encoding?: Encoding;
  /** The name of the file. Its extension decides the format, unless `format` is given. */
  readonly file?: string;
  /** Entries that begin before this line are skipped. */
  readonly fromLine?: number | undefined;
  /** Throws a KvdError for an entry that the cluster would reject, so that no part of the file is stored. */
  readonly validate?: (entry: LoadEntry) => void;
}

/** @param input the file as UTF-8, from openText(), with its original line endings */
export async function* readEntries(
  input: AsyncIterable<Buffer>,
  options: ReadOptions = {},
): AsyncGenerator<LoadItem> {
  const { format = 'auto', file = '', encoding = 'text', fromLine = 1 } = options;
  const formatByExtension = format === 'auto' ? formatOfName(file) : undefined;
  const chunks = input[Symbol.asyncIterator]();
  const mayBeJsonLines = format === 'auto' && (formatByExtension ?? 'json') === 'json';
  const { head, isJsonLines } = mayBeJsonLines
    ? await detectJsonLines(chunks)
    : { head: Buffer.alloc(0), isJsonLines: format === 'jsonl' };
  const wholeInput = prependHead(head, chunks);
  if (isJsonLines) {
    // convert() normalizes the line endings to LF.
    yield* readJsonLines(convert(wholeInput), encoding, fromLine);
    return;
  }
  yield* await readAllChunks(wholeInput)
    .then((bytes) => readWhole(bytes, formatByExtension, options))
    .catch((error: unknown) => [problemOf(error)]);
}

/** Reads just enough of the file to decide whether it is JSON Lines. `head` is the part that was read. */
async function detectJsonLines(
  chunks: AsyncIterator<Buffer>,
): Promise<{ head: Buffer; isJsonLines: boolean }> {
  let head = Buffer.alloc(0);
  for (;;) {
    const { done, value } = await chunks.next();
    const isWholeFile = done === true;
    if (!isWholeFile) head = Buffer.concat([head, value as Buffer]);
    const verdict = beginsWithEntry(head, isWholeFile);
    if (verdict !== undefined || isWholeFile) return { head, isJsonLines: verdict === true };
  }
}

/**
 * Returns all entries of a file, or only its first problem: one bad entry means that nothing is stored.
 *
 * @throws TextError when the bytes are not text
 */
async function readWhole(
  bytes: Buffer,
  formatByExtension: LoadFormat | undefined,
  { format = 'auto', encoding = 'text', fromLine = 1, validate }: ReadOptions,
): Promise<LoadItem[]> {
  // A .properties file that is not UTF-8 is read as ISO 8859-1, as Java's resource bundles do.
  const isLatin1 = (formatByExtension ?? format) === 'properties' && !isUtf8(bytes);
  const text = readPlainText(isLatin1 ? Buffer.from(bytes.toString('latin1')) : bytes);
  // `rawText` keeps the original line endings, unless the file has no LF at all: classic Mac OS ends lines with CR.
  const rawText = bytes.includes('\n') ? bytes.toString() : text;
  const source: LoadSource = { text, rawText, encoding, isAutoDetected: format === 'auto' };
  const parseSource = async (candidate: LoadSource): Promise<LoadItem[]> => {
    const items = await parseInFormat(format, formatByExtension, candidate);
    // --from-line skips the earlier items, except for a problem that makes the whole file unreadable.
    return items.filter((item) => item.line >= fromLine || (isBadEntry(item) && item.isFatal));
  };
  // A Markdown code fence (```) that was pasted along with the content.
  const fence = leadingFence(text);
  if (fence !== undefined && fence.line >= fromLine) return [fence];
  const items = await parseSource(source);
  const firstBadEntry = items.find(isBadEntry);
  if (firstBadEntry !== undefined) {
    // Check whether a copy-and-paste error, such as a no-break space, is the real cause.
    const pasteError = await findPasteError(text, firstBadEntry, async (repaired) =>
      (await parseSource({ ...source, text: repaired, rawText: repaired })).find(isBadEntry),
    );
    if (pasteError !== undefined) return [pasteError];
    if (!formatByExtension) return [firstBadEntry];
    const suggestion = await suggestOtherFormat(formatByExtension, source);
    return [{ ...firstBadEntry, problem: firstBadEntry.problem + suggestion }];
  }
  const rejectedEntry = validate && firstRejected(items, validate);
  if (rejectedEntry !== undefined) return [rejectedEntry];
  return isLatin1 ? [{ line: 1, note: 'it is not UTF-8, so it was read as ISO 8859-1' }, ...items] : items;
}

/** Parses in the format that --format gives, else in that of the extension, else in the one the content suggests. */
async function parseInFormat(
  format: LoadFormat,
  formatByExtension: LoadFormat | undefined,
  source: LoadSource,
): Promise<LoadItem[]> {
  if (format !== 'auto') return parseAs(format, source);
  return formatByExtension ? readByExtension(formatByExtension, source) : readByContent(source);
}

function firstRejected(
  items: readonly LoadItem[],
  validate: (entry: LoadEntry) => void,
): BadEntry | undefined {
  for (const item of items) {
    try {
      if ('key' in item) validate(item);
    } catch (error) {
      if (!(error instanceof KvdError)) throw error;
      return { line: item.line, problem: error.message, code: error.code };
    }
  }
  return undefined;
}

/**
 * True when the first line that is not blank is an entry in the format of `kvctl dump`. Undefined when more input is
 * needed. `head` is the part of the file that has been read so far.
 */
function beginsWithEntry(head: Buffer, isWholeFile: boolean): boolean | undefined {
  const text = head.toString('utf8').trimStart().replace(/\r\n?/g, '\n');
  if (text === '') return isWholeFile || head.length > LINE_BYTES_MAX ? true : undefined;
  if (!text.startsWith('{')) return false;
  const end = text.indexOf('\n');
  if (end < 0 && !isWholeFile && head.length <= LINE_BYTES_MAX) return undefined;
  return isEntryLine(end < 0 ? text : text.slice(0, end));
}

/** Yields the bytes that were read ahead (`head`), and then the remaining chunks. */
async function* prependHead(head: Buffer, chunks: AsyncIterator<Buffer>): AsyncGenerator<Buffer> {
  try {
    if (head.length > 0) yield head;
    for (let piece = await chunks.next(); piece.done !== true; piece = await chunks.next()) yield piece.value;
  } finally {
    await chunks.return?.();
  }
}

/** @throws TextError when it is too large */
async function readAllChunks(input: AsyncIterable<Buffer>): Promise<Buffer> {
  const chunks: Buffer[] = [];
  let length = 0;
  for await (const chunk of input) {
    chunks.push(chunk);
    length += chunk.length;
    if (length > WHOLE_BYTES_MAX)
      throw new TextError(
        `only JSON lines, {"key","value"} each, may be larger than ${WHOLE_BYTES_MAX} bytes`,
      );
  }
  return Buffer.concat(chunks);
}
