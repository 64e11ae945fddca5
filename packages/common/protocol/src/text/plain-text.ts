/**
 * Detects and normalizes the encoding of text files: UTF-8 or UTF-16, with or without a byte-order mark, and with LF,
 * CRLF or CR line endings. kvd and kvctl read all files this way, so a file means the same however it was saved. No
 * I/O.
 */
import { isUtf8 } from 'node:buffer';
import { TextDecoder } from 'node:util';

/** Bytes that are not text. `why` says what they are and what to do. */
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

/** The number of bytes needed to detect the encoding. */
const HEAD_BYTES = 4;
const [CR, LF] = [13, 10];

/**
 * A streaming converter. Takes the bytes of a text in chunks of any size, and returns them as UTF-8 without a
 * byte-order mark and with LF line endings.
 */
export class TextNormalizer {
  /** The first bytes, buffered until there are enough to detect the encoding. */
  private head = Buffer.alloc(0);
  private isEncodingKnown = false;
  /** Set only for UTF-16. UTF-8 needs no decoding. */
  private decoder: TextDecoder | null = null;
  /** The previous chunk ended with CR. An LF at the start of the next one belongs to the same line end. */
  private endedWithCr = false;

  /** `keepsLineEnds`: preserve the file's line endings. */
  constructor(private readonly keepsLineEnds = false) {}

  /** @throws TextError The bytes are not text */
  push(chunk: Uint8Array): Buffer {
    if (this.isEncodingKnown) return this.convert(chunk, true);
    this.head = Buffer.concat([this.head, chunk]);
    return this.head.length < HEAD_BYTES ? Buffer.alloc(0) : this.begin();
  }

  /** Call after the last chunk. Returns the output that was still buffered. @throws TextError The bytes are not text */
  end(): Buffer {
    const rest = this.isEncodingKnown ? Buffer.alloc(0) : this.begin();
    return Buffer.concat([rest, this.convert(Buffer.alloc(0), false)]);
  }

  /** Detects the encoding from the buffered first bytes, and converts them. */
  private begin(): Buffer {
    const { encoding, bomBytes } = detect(this.head);
    this.decoder = encoding === 'utf-8' ? null : new TextDecoder(encoding, { fatal: true });
    this.isEncodingKnown = true;
    return this.convert(this.head.subarray(bomBytes), true);
  }

  private convert(chunk: Uint8Array, hasMore: boolean): Buffer {
    if (!this.decoder) return this.withLineFeeds(Buffer.from(chunk.buffer, chunk.byteOffset, chunk.length));
    try {
      return this.withLineFeeds(Buffer.from(this.decoder.decode(chunk, { stream: hasMore })));
    } catch {
      throw new TextError(`it starts as UTF-16, but is not valid UTF-16; ${SAVE_AS_UTF8}`);
    }
  }

  private withLineFeeds(bytes: Buffer): Buffer {
    if (bytes.length === 0 || this.keepsLineEnds) return bytes;
    const rest = this.endedWithCr && bytes[0] === LF ? bytes.subarray(1) : bytes;
    this.endedWithCr = bytes.at(-1) === CR;
    // As latin1 every byte is one character, which makes this the fastest way to replace the line endings.
    return rest.includes(CR) ? Buffer.from(rest.toString('latin1').replace(/\r\n?/g, '\n'), 'latin1') : rest;
  }
}

/** The Windows-1252 characters of the bytes 0x80 to 0x9f (`?`: unassigned). Higher bytes are as in latin1. */
const WINDOWS_1252 = '€?‚ƒ„…†‡ˆ‰Š‹Œ?Ž??‘’“”•–—˜™š›œ?žŸ';

const SAVE_AS_UTF8 = 'save it as UTF-8';

/** Converts a whole text as TextNormalizer does. @throws TextError The bytes are not text */
export function readPlainText(bytes: Uint8Array): string {
  const text = new TextNormalizer();
  return decodePlain(Buffer.concat([text.push(bytes), text.end()]));
}

/** Decodes the bytes that TextNormalizer returns. @throws TextError Names the first line that is not UTF-8 */
export function decodePlain(normalized: Buffer): string {
  if (isUtf8(normalized)) return normalized.toString('utf8');
  for (let [line, start] = [1, 0]; ; line++) {
    const lineEnd = normalized.indexOf(LF, start);
    const bytes = normalized.subarray(start, lineEnd < 0 ? normalized.length : lineEnd);
    if (!isUtf8(bytes)) throw new TextError(describeInvalidUtf8(bytes), line);
    start = lineEnd + 1;
  }
}

/** Explains a line that is not UTF-8. Most such files are in Windows-1252, so the byte is shown in that encoding. */
export function describeInvalidUtf8(line: Uint8Array): string {
  const byte = line[firstInvalidOffset(line)] ?? 0;
  // Not TextDecoder: some versions of Node.js decode Windows-1252 as latin1.
  const shown = WINDOWS_1252[byte - 0x80] ?? String.fromCharCode(byte);
  return `not UTF-8: byte 0x${byte.toString(16)}, "${shown}" in Windows-1252; ${SAVE_AS_UTF8} (iconv -f WINDOWS-1252 -t UTF-8)`;
}

/** The offset of the first byte that does not start a valid UTF-8 sequence. */
function firstInvalidOffset(bytes: Uint8Array): number {
  const text = new TextDecoder('utf-8', { ignoreBOM: true }).decode(bytes);
  let at = 0;
  for (const [index, part] of text.split(REPLACEMENT).entries()) {
    // The decoder turned each invalid sequence into U+FFFD. Skip a U+FFFD (3 bytes) that the input really contained.
    if (index > 0) {
      if (!isReplacement(bytes.subarray(at, at + 3))) return at;
      at += 3;
    }
    at += Buffer.byteLength(part);
  }
  return at;
}

const REPLACEMENT = '\uFFFD';

function isReplacement(bytes: Uint8Array): boolean {
  return Buffer.from(REPLACEMENT).equals(bytes);
}

interface Detected {
  readonly encoding: 'utf-8' | 'utf-16le' | 'utf-16be';
  /** Length of the byte-order mark. */
  readonly bomBytes: number;
}

/**
 * Detects the encoding from the first bytes. Without a byte-order mark, a zero byte next to the first character means
 * UTF-16.
 */
function detect(head: Uint8Array): Detected {
  const [a = -1, b = -1, c = -1, d = -1] = head;
  // The magic numbers of gzip and of zip, then the byte-order marks of UTF-32, UTF-8 and UTF-16.
  if (a === 0x1f && b === 0x8b) throw new TextError('it is compressed: unpack it first (gunzip)');
  if (a === 0x50 && b === 0x4b && c === 3 && d === 4)
    throw new TextError('it is a spreadsheet workbook or a zip archive: save it as text (CSV), or unpack it');
  if ((a === 0xff && b === 0xfe && c === 0 && d === 0) || (a === 0 && b === 0 && c === 0xfe && d === 0xff))
    throw new TextError(`it is UTF-32; ${SAVE_AS_UTF8}`);
  if (a === 0xef && b === 0xbb && c === 0xbf) return { encoding: 'utf-8', bomBytes: 3 };
  if (a === 0xff && b === 0xfe) return { encoding: 'utf-16le', bomBytes: 2 };
  if (a === 0xfe && b === 0xff) return { encoding: 'utf-16be', bomBytes: 2 };
  if (a > 0 && b === 0) return { encoding: 'utf-16le', bomBytes: 0 };
  if (a === 0 && b > 0) return { encoding: 'utf-16be', bomBytes: 0 };
  return { encoding: 'utf-8', bomBytes: 0 };
}
