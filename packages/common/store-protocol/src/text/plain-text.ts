/**
 * Turns the bytes of a text file into text. A file is UTF-8, unless a byte order mark says that it is UTF-16. Nothing is
 * guessed, and no byte is replaced: two different keys must not become the same text. No I/O.
 */
import { TextDecoder } from 'node:util';
// oxlint-disable-next-line import/default -- it is the `export =` of a CommonJS module
import libraries from './libraries.cjs';

/** A text that cannot be read. `why` says what is wrong with it, and what to do. */
export class TextError extends Error {
  override name = 'TextError';

  constructor(
    readonly why: string,
    /** The line, from 1, if it is known. */
    readonly line?: number,
  ) {
    super(line === undefined ? why : `line ${line}: ${why}`);
  }
}

/** A line without its line ending. */
export interface TextLine {
  /** Counted from 1. */
  readonly line: number;
  readonly text: string;
}

const NOT_TEXT = 'not UTF-8 text; save it as UTF-8, or as UTF-16 with a byte order mark';
const BOM_BYTES = 2;
const LF = 10;

/** Decodes a whole file, and keeps its line endings. @throws TextError */
export function decodeText(bytes: Uint8Array): string {
  const text = decode(decoderFor(bytes), bytes, false);
  if (text !== undefined) return text;
  const lossy = decoderFor(bytes, { fatal: false }).decode(bytes);
  throw new TextError(NOT_TEXT, 1 + countLineEndings(lossy.slice(0, lossy.search(/[\0\ufffd]/))));
}

/**
 * Decodes a file of any size line by line. All lines before one that does not decode are yielded. Lines end with LF,
 * CRLF or CR.
 *
 * @param lineBytesMax keeps a file without line endings from exhausting the memory
 * @throws TextError
 */
export async function* decodeLines(
  chunks: AsyncIterable<Uint8Array>,
  lineBytesMax: number,
): AsyncGenerator<TextLine> {
  let decoder: TextDecoder | undefined;
  let line = 1;
  let text = '';
  let textBytes = 0;
  let isAfterCr = false;
  for await (const chunk of withWholeBom(chunks)) {
    decoder ??= decoderFor(chunk);
    // Decoding up to one line at a time tells which line is invalid. In UTF-16LE, an LF ends one byte later.
    const lfBytes = decoder.encoding === 'utf-16le' ? 2 : 1;
    for (let start = 0, end = 0; start < chunk.length; start = end) {
      const lf = chunk.indexOf(LF, start);
      end = lf < 0 ? chunk.length : lf + lfBytes;
      const decoded = decode(decoder, chunk.subarray(start, end), true);
      if (decoded === undefined) throw new TextError(NOT_TEXT, line);
      const parts = (isAfterCr ? decoded.replace(/^\n/, '') : decoded).split(/\r\n?|\n/);
      if (decoded !== '') isAfterCr = decoded.endsWith('\r');
      for (const [index, part] of parts.entries()) {
        text += part;
        textBytes += Buffer.byteLength(part);
        if (textBytes > lineBytesMax)
          throw new TextError(`longer than the ${lineBytesMax} bytes allowed`, line);
        if (index === parts.length - 1) break;
        yield { line: line++, text };
        text = '';
        textBytes = 0;
      }
    }
  }
  // The file may end in the middle of a character.
  if (decoder !== undefined && decode(decoder, new Uint8Array(), false) === undefined)
    throw new TextError(NOT_TEXT, line);
  if (text !== '') yield { line, text };
}

export function countLineEndings(text: string): number {
  const lineEnding = /\r\n?|\n/g;
  let count = 0;
  while (lineEnding.test(text)) count++;
  return count;
}

function decoderFor(firstBytes: Uint8Array, options = { fatal: true }): TextDecoder {
  return new TextDecoder(libraries.encoding().getBOMEncoding(firstBytes) ?? 'utf-8', options);
}

/** Undefined if the bytes are not text. Text has no NUL, but UTF-32 and UTF-16 without a mark would decode to many. */
function decode(decoder: TextDecoder, bytes: Uint8Array, hasMore: boolean): string | undefined {
  try {
    const text = decoder.decode(bytes, { stream: hasMore });
    return text.includes('\0') ? undefined : text;
  } catch {
    return undefined;
  }
}

/** Joins the first chunks, so that a byte order mark of UTF-16 is not split. */
async function* withWholeBom(chunks: AsyncIterable<Uint8Array>): AsyncGenerator<Uint8Array> {
  let head: Uint8Array = new Uint8Array();
  for await (const chunk of chunks) {
    if (head.length >= BOM_BYTES) yield chunk;
    else if ((head = Buffer.concat([head, chunk])).length >= BOM_BYTES) yield head;
  }
  if (head.length < BOM_BYTES) yield head;
}
