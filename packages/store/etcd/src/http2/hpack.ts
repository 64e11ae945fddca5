/** HPACK header compression for HTTP/2 (RFC 7541): a decoder, and an encoder that uses no table. */
import { ERROR, Http2Error } from './frames.js';
import { HeaderFields } from './header-rules.js';
import { CODE_LENGTHS, STATIC_TABLE } from './hpack-tables.js';

const COMPRESSION_ERROR = 9;
/** Limit for the headers of one request. */
export const HEADER_BYTES_MAX = 64 * 1024;
/** The maximum size of the dynamic table. It is the protocol default, and the server never advertises more. */
const TABLE_BYTES_MAX = 4_096;
/** The size overhead of each entry, according to RFC 7541 (4.1). */
const ENTRY_OVERHEAD_BYTES = 32;
/** The maximum number of cached header blocks, and the maximum size of each. */
const CACHED_BLOCKS_MAX = 16;
const CACHED_BLOCK_BYTES_MAX = 512;
/** The shortest and the longest Huffman code, in bits. */
const SHORTEST_CODE = 5;
const LONGEST_CODE = 30;

export type HeaderMap = ReadonlyMap<string, string>;
type HeaderEntry = readonly [string, string];

function compressionError(message: string): never {
  throw new Http2Error(COMPRESSION_ERROR, message);
}

export class HpackReader {
  /** The dynamic table, newest entry first. */
  #dynamicTable: HeaderEntry[] = [];
  #tableBytes = 0;
  #tableBytesMax = TABLE_BYTES_MAX;
  /** A cache of the blocks decoded since the dynamic table last changed. Clients send the same blocks repeatedly. */
  readonly #cache = new Map<string, HeaderFields>();
  /** The block that is being decoded, and the position in it. */
  #block: Buffer = Buffer.alloc(0);
  #offset = 0;

  /**
   * Decodes a complete header block. If several headers have the same name, the last one wins.
   * @throws Http2Error
   */
  read(block: Buffer): HeaderFields {
    const cacheKey = block.toString('latin1');
    const cached = this.#cache.get(cacheKey);
    if (cached !== undefined) return cached;
    this.#block = block;
    this.#offset = 0;
    let changesTable = false;
    const headers = new HeaderFields();
    let isBeforeFirstField = true;
    while (this.#offset < block.length) {
      const firstByte = block[this.#offset] as number;
      // The top bits say what follows (RFC 7541, 6). 1: a table index. 01: a literal to add to the dynamic table. 001:
      // a table size update. 000: a literal not to add. The bits that remain (7, 6, 5 or 4) begin an integer.
      if (firstByte >= 0x80) {
        const [name, value] = this.#entryAt(this.#readInteger(7));
        headers.add(name, value);
      } else if (firstByte >= 0x40) {
        const entry = this.#readLiteral(6);
        this.#add(entry);
        changesTable = true;
        headers.add(entry[0], entry[1]);
      } else if (firstByte >= 0x20) {
        if (!isBeforeFirstField)
          compressionError('dynamic table size update in the middle of a header block');
        this.#resize(this.#readInteger(5));
        changesTable = true;
        continue;
      } else {
        const [name, value] = this.#readLiteral(4);
        headers.add(name, value);
      }
      isBeforeFirstField = false;
      if (headers.bytes > HEADER_BYTES_MAX)
        throw new Http2Error(ERROR.enhanceYourCalm, 'header block is too large');
    }
    if (changesTable || this.#cache.size >= CACHED_BLOCKS_MAX) this.#cache.clear();
    if (!changesTable && cacheKey.length <= CACHED_BLOCK_BYTES_MAX) this.#cache.set(cacheKey, headers);
    return headers;
  }

  #readLiteral(prefixBits: number): HeaderEntry {
    const index = this.#readInteger(prefixBits);
    const name = index === 0 ? this.#readString() : this.#entryAt(index)[0];
    return [name, this.#readString()];
  }

  #entryAt(index: number): HeaderEntry {
    const entry =
      index <= STATIC_TABLE.length
        ? STATIC_TABLE[index - 1]
        : this.#dynamicTable[index - STATIC_TABLE.length - 1];
    return entry ?? compressionError(`invalid header table index ${index}`);
  }

  #add(entry: HeaderEntry): void {
    this.#dynamicTable.unshift(entry);
    this.#tableBytes += bytesOf(entry);
    this.#evict();
  }

  #resize(bytes: number): void {
    if (bytes > TABLE_BYTES_MAX) compressionError('dynamic table size exceeds the limit');
    this.#tableBytesMax = bytes;
    this.#evict();
  }

  #evict(): void {
    while (this.#tableBytes > this.#tableBytesMax) {
      const oldest = this.#dynamicTable.pop();
      if (oldest === undefined) return;
      this.#tableBytes -= bytesOf(oldest);
    }
  }

  /** Reads an integer that starts in the low `prefixBits` bits of the current byte (RFC 7541, 5.1). */
  #readInteger(prefixBits: number): number {
    const max = 2 ** prefixBits - 1;
    let value = this.#readByte() & max;
    if (value < max) return value;
    for (let scale = 1; scale <= 2 ** 21; scale *= 128) {
      const byte = this.#readByte();
      value += (byte & 0x7f) * scale;
      if (byte < 0x80) return value;
    }
    return compressionError('integer overflow in a header block');
  }

  #readByte(): number {
    const byte = this.#block[this.#offset];
    if (byte === undefined) return compressionError('truncated header block');
    this.#offset += 1;
    return byte;
  }

  #readString(): string {
    const isHuffmanCoded = (this.#block[this.#offset] ?? 0) >= 0x80;
    const length = this.#readInteger(7);
    const start = this.#offset;
    if (length > this.#block.length - start) compressionError('truncated header block');
    this.#offset += length;
    return isHuffmanCoded
      ? decodeHuffman(this.#block, start, this.#offset)
      : this.#block.toString('latin1', start, this.#offset);
  }
}

function bytesOf([name, value]: HeaderEntry): number {
  return name.length + value.length + ENTRY_OVERHEAD_BYTES;
}

/**
 * The Huffman decoding tables. HPACK's code is canonical: the codes of one length are consecutive numbers.
 * SYMBOLS lists the bytes in code order. For each code length, FIRST_CODES has its first
 * code, and OFFSETS the index in SYMBOLS of its first byte.
 */
const SYMBOLS: number[] = [];
const FIRST_CODES: number[] = [];
const OFFSETS: number[] = [];
for (let length = 1, code = 0; length <= LONGEST_CODE; length += 1, code *= 2) {
  FIRST_CODES[length] = code;
  OFFSETS[length] = SYMBOLS.length;
  // CODE_LENGTHS gives the code length of each byte as a letter: A (character 65) is 5 bits, B is 6, and so on.
  const letter = String.fromCharCode(65 + length - SHORTEST_CODE);
  for (let byte = 0; byte < CODE_LENGTHS.length; byte += 1)
    if (CODE_LENGTHS[byte] === letter) SYMBOLS.push(byte);
  code += SYMBOLS.length - (OFFSETS[length] ?? 0);
}

function decodeHuffman(block: Buffer, start: number, end: number): string {
  const decoded: number[] = [];
  let code = 0;
  let length = 0;
  for (let at = start; at < end; at += 1) {
    const byte = block[at] as number;
    for (let bit = 7; bit >= 0; bit -= 1) {
      code = code * 2 + ((byte >> bit) & 1);
      length += 1;
      if (length > LONGEST_CODE) compressionError('invalid Huffman code');
      const codeIndex = code - (FIRST_CODES[length] ?? 0);
      const offset = OFFSETS[length] ?? 0;
      // If the bits so far are not a code of this length, read another bit.
      if (codeIndex < 0 || offset + codeIndex >= (OFFSETS[length + 1] ?? SYMBOLS.length)) continue;
      decoded.push(SYMBOLS[offset + codeIndex] as number);
      code = 0;
      length = 0;
    }
  }
  // What is left is padding: less than a byte, all ones.
  if (length > 7 || code !== 2 ** length - 1) compressionError('invalid Huffman padding');
  return Buffer.from(decoded).toString('latin1');
}

/** Encodes headers as literals, which need no table. A zero byte announces each pair of name and value. */
export function encodeHeaders(headers: readonly HeaderEntry[]): Buffer {
  const encodeString = (value: string): Buffer => {
    const bytes = Buffer.from(value, 'latin1');
    return Buffer.concat([encodeInteger(bytes.length, 7), bytes]);
  };
  return Buffer.concat(
    headers.flatMap(([name, value]) => [Buffer.alloc(1), encodeString(name), encodeString(value)]),
  );
}

function encodeInteger(value: number, prefixBits: number): Buffer {
  const max = 2 ** prefixBits - 1;
  if (value < max) return Buffer.from([value]);
  const bytes = [max];
  let rest = value - max;
  for (; rest >= 128; rest = Math.floor(rest / 128)) bytes.push((rest % 128) + 128);
  return Buffer.from([...bytes, rest]);
}
