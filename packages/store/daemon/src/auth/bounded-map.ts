/** A size limit for the caches of logins and passwords. */

const ENTRIES_MAX = 10_000;

/** Inserts into a bounded map that unauthenticated clients can fill. Evicts the oldest entry when the map is full. */
export function setBounded<Key, Value>(map: Map<Key, Value>, key: Key, value: Value): void {
  map.delete(key);
  map.set(key, value);
  const [oldest] = map.keys();
  if (map.size > ENTRIES_MAX && oldest !== undefined) map.delete(oldest);
}
