/**
 * The system keyspace: the keys under `kvd/`, which hold jobs, locks, elections, journals and permits. They change
 * constantly, so their history is retained for a shorter time than that of other keys, and has its own compact
 * revision.
 *
 * FROM and TO bound the range of these keys: `0` is the character after `/`.
 */
import type { KeyRange } from './operations/arguments.js';

const FROM = 'kvd/';
const TO = 'kvd0';
const FROM_BYTES = new TextEncoder().encode(FROM);
const TO_BYTES = new TextEncoder().encode(TO);

/** The ranges of all keys outside the system keyspace. An empty `to` means no upper bound. */
export const NON_SYSTEM_RANGES = [
  { from: '', to: FROM },
  { from: TO, to: '' },
] as const;

/** A key that is given as a string is in latin1: one character per byte. */
export function isSystemKey(key: string): boolean {
  return key.startsWith(FROM);
}

/** Whether the range from <= k < to can contain only system keys. */
export function hasOnlySystemKeys({ from, to }: { readonly from: string; readonly to: string }): boolean {
  return from >= FROM && to !== '' && to <= TO;
}

/** Whether the range from <= k < to can contain a system key. An empty `to` means no upper bound. */
export function overlapsSystemKeys({ from, to }: { readonly from: string; readonly to: string }): boolean {
  return from < TO && (to === '' || to > FROM);
}

/** Like isSystemKey(), for the bytes of a key or a prefix. */
export function hasSystemPrefix(key: Uint8Array): boolean {
  for (let i = 0; i < FROM_BYTES.length; i += 1) if (key[i] !== FROM_BYTES[i]) return false;
  return true;
}

/** Whether the range has room for both system keys and others, as that of the prefix `k` does. */
export function crossesSystemKeyspace(range: KeyRange): boolean {
  return extendsAround(range, FROM_BYTES) || extendsAround(range, TO_BYTES);
}

/**
 * The parts of a range that an operation on the user's keys covers, in ascending order (SYSTEM-KEYS.md).
 *
 * Rule K1: a range includes system keys only if it lies entirely in the system keyspace.
 */
export function scopedRanges(range: KeyRange): readonly KeyRange[] {
  if (!crossesSystemKeyspace(range)) return [range];
  return [
    ...(extendsAround(range, FROM_BYTES) ? [{ from: range.from, to: FROM_BYTES }] : []),
    ...(extendsAround(range, TO_BYTES) ? [{ from: TO_BYTES, to: range.to }] : []),
  ];
}

/** Whether scopedRanges() leaves out this key of the range. */
export function isOutOfScope(range: KeyRange, key: Uint8Array): boolean {
  return hasSystemPrefix(key) && crossesSystemKeyspace(range);
}

function extendsAround({ from, to }: KeyRange, bound: Uint8Array): boolean {
  return Buffer.compare(from, bound) < 0 && (to.length === 0 || Buffer.compare(bound, to) < 0);
}
