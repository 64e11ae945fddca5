/**
 * The codec for 128-bit identifiers, such as the ids of clusters and of data directories ("incarnations"). They are 32
 * hex digits in memory, and 16 raw bytes on the wire and on disk. Nearly every message contains one, and a cluster has
 * only a few, so encoding and decoding both cache them. The caches are bounded, because an unauthenticated peer may
 * send any bytes.
 */
import { KvdError } from '../errors.js';
import { type Codec, codec } from './codec.js';

const IDENTIFIER_BYTES = 16;
const IDENTIFIER_PATTERN = /^[0-9a-f]{32}$/;
const CACHED_MAX = 64;

const encodeCache = new Map<string, Uint8Array>();
/** The cache for decoding, newest first. */
const decodeCache: { readonly bytes: Uint8Array; readonly text: string }[] = [];

export function identifier(what: string): Codec<string> {
  return codec(
    (out, text) => out.bin(identifierBytes(text)),
    (reader) => {
      const bytes = reader.readBin(what, IDENTIFIER_BYTES);
      if (bytes.length !== IDENTIFIER_BYTES) reader.refuse(`${what}: 16 bytes expected, not ${bytes.length}`);
      return textOf(bytes);
    },
  );
}

function identifierBytes(text: string): Uint8Array {
  let bytes = encodeCache.get(text);
  if (bytes === undefined) {
    if (!IDENTIFIER_PATTERN.test(text)) {
      throw new KvdError('KVD_INTERNAL', `an identifier is 32 lower-case hex digits, not '${text}'`);
    }
    if (encodeCache.size === CACHED_MAX) encodeCache.clear();
    bytes = Uint8Array.from(Buffer.from(text, 'hex'));
    encodeCache.set(text, bytes);
  }
  return bytes;
}

function textOf(bytes: Uint8Array): string {
  for (const candidate of decodeCache) {
    if (sameBytes(candidate.bytes, bytes)) return candidate.text;
  }
  const text = Buffer.from(bytes.buffer, bytes.byteOffset, IDENTIFIER_BYTES).toString('hex');
  if (decodeCache.length === CACHED_MAX) decodeCache.pop();
  decodeCache.unshift({ bytes: bytes.slice(), text });
  return text;
}

function sameBytes(a: Uint8Array, b: Uint8Array): boolean {
  for (let i = 0; i < IDENTIFIER_BYTES; i += 1) {
    if (a[i] !== b[i]) return false;
  }
  return true;
}
