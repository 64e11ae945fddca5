/**
 * Signed 64-bit integers. They are represented as decimal text, in values and on the wire.
 *
 * Errors raised here while a command is decoded can become its result, which is replicated state. All releases must
 * agree on those messages byte for byte, including the field names in them, so they must not be reworded.
 */
import { codec, type Codec, KvdError } from '@kvd/protocol';

/** The length of the longest 64-bit decimal integer, including its sign. */
const DECIMAL_BYTES_MAX = 20;
const DECIMAL = /^(0|-?[1-9][0-9]*)$/;
const INT64_MIN = -(2n ** 63n);
const INT64_MAX = 2n ** 63n - 1n;

/** Parses an integer. Returns null unless the text is the canonical decimal form of a 64-bit integer. */
export function parseInt64(text: string): bigint | null {
  if (text.length > DECIMAL_BYTES_MAX || !DECIMAL.test(text)) return null;
  const value = BigInt(text);
  return isInt64(value) ? value : null;
}

export function isInt64(value: bigint): boolean {
  return value >= INT64_MIN && value <= INT64_MAX;
}

/** Written as text in decimal form. */
export function int64(what: string): Codec<bigint> {
  return codec(
    (out, value) => {
      if (!isInt64(value)) throw new KvdError('KVD_BAD_REQUEST', `${what}: ${value} has more than 64 bits`);
      out.str(value.toString(), DECIMAL_BYTES_MAX);
    },
    (reader) =>
      parseInt64(reader.readStr(what, DECIMAL_BYTES_MAX)) ??
      reader.refuse(`a ${what} is a decimal number of 64 bits`),
  );
}
