/**
 * Finds the keys whose past has been erased, so that a restore does not mistake them for keys that did not exist. It
 * needs only the history, which a token that may restore the keys can read anyway.
 *
 * Rule: a key that a scan of a past revision omits was erased if its first event after that revision is a deletion.
 * Why safe: a key that did not exist cannot be deleted before it is put. An erasure hides all puts of the key up to
 *   itself, and keeps the deletions (rule E1). An erased key that existed at the revision has such a deletion: that by
 *   the erasure, or an earlier one.
 */

/** An event of the history, without its values. */
export interface KeyChange {
  readonly type: 'put' | 'delete';
  readonly key: Uint8Array;
}

/**
 * Returns the function `isPastErased` of a RestoreSource. `changes` are the events after the past revision, oldest
 * first. They are read only as far as necessary, and not at all by a restore that would delete no key.
 */
export function erasedPastFinder(changes: AsyncIterator<KeyChange>): (key: Uint8Array) => Promise<boolean> {
  const firstChanges = new Map<string, KeyChange['type']>();
  return async (key) => {
    const wanted = latin1(key);
    while (!firstChanges.has(wanted)) {
      const next = await changes.next();
      if (next.done === true) return false;
      const changed = latin1(next.value.key);
      if (!firstChanges.has(changed)) firstChanges.set(changed, next.value.type);
    }
    return firstChanges.get(wanted) === 'delete';
  };
}

function latin1(key: Uint8Array): string {
  return Buffer.from(key.buffer, key.byteOffset, key.length).toString('latin1');
}
