/**
 * The system keyspace: the keys under `kvd/`, which hold jobs, locks, elections, journals and permits. They change
 * constantly, so their history is retained for a shorter time than that of other keys, and has its own compact
 * revision.
 *
 * FROM and TO bound the range of these keys: `0` is the character after `/`.
 */
const FROM = 'kvd/';
const TO = 'kvd0';

/** The ranges of all keys outside the system keyspace. An empty `to` means no upper bound. */
export const NON_SYSTEM_RANGES = [
  { from: '', to: FROM },
  { from: TO, to: '' },
] as const;

/** Here and in the rest of this file, keys are latin1 strings: one character per byte. */
export function isSystemKey(key: string): boolean {
  return key.startsWith(FROM);
}

/** Whether the range from <= k < to can contain a system key. An empty `to` means no upper bound. */
export function overlapsSystemKeys({ from, to }: { readonly from: string; readonly to: string }): boolean {
  return from < TO && (to === '' || to > FROM);
}
