/** A lossless JSON parser. Integers that JavaScript would round become bigints, as protobuf integers have 64 bits. */
import { isNestedDeeperThan } from '@kvd/store-protocol';

/** As in etcd. */
const DEPTH_MAX = 10_000;

/** Finds numbers that may be too long. Most documents have none, and go to JSON.parse() as they are. */
const LONG_NUMBER = /[\s:[,]-?\d{16}/;
const STRINGS_AND_NUMBERS = /"[^"\\]*(?:\\.[^"\\]*)*"|-?\d[\d.eE+-]*/gs;
/** An integer of 16 to 20 digits. No 64-bit field needs more, and converting a million digits would take seconds. */
const LONG_INTEGER = /^-?[1-9]\d{15,19}$/;
/**
 * A long integer is turned into a string that starts with this NUL escape, so that `JSON.parse()` does not round it.
 */
const MARK = String.raw`\u0000`;
const MARKED = /^\0-?\d{1,20}$/;

/** @throws SyntaxError */
export function parseExactJson(text: string): unknown {
  if (isNestedDeeperThan(DEPTH_MAX, text)) throw new SyntaxError(`more than ${DEPTH_MAX} levels of nesting`);
  // Parsed first in any case: on a string that is never closed, STRINGS_AND_NUMBERS takes quadratic time.
  const json: unknown = JSON.parse(text);
  if (!LONG_NUMBER.test(text)) return json;
  const marked = text.replace(STRINGS_AND_NUMBERS, (each) =>
    LONG_INTEGER.test(each) ? `"${MARK}${each}"` : each,
  );
  return withBigints(JSON.parse(marked));
}

/**
 * Replaces the marked strings with bigints, in place. A reviver of JSON.parse() would overflow the stack on deep JSON,
 * and is slower.
 */
function withBigints(json: unknown): unknown {
  const root = [json];
  const containers: object[] = [root];
  while (containers.length > 0) {
    const container = containers.pop() as Record<string | number, unknown>;
    for (const name of Array.isArray(container) ? container.keys() : Object.keys(container)) {
      const value = container[name];
      if (typeof value === 'object' && value !== null) containers.push(value);
      else if (typeof value === 'string' && MARKED.test(value)) container[name] = BigInt(value.slice(1));
    }
  }
  return root[0];
}
