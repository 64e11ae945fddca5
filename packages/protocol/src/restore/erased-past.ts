/**
 * Finds the keys whose past has been erased, so that a restore does not mistake them for keys that did not exist. It
 * needs only the history, which a token that may restore the keys can read anyway.
 *
 * Rule: a key that a scan of a past revision omits was erased if its first event after that revision is a deletion
 *   without a previous value.
 * Why safe: a key that did not exist cannot be deleted before it is put. An erasure hides all puts of the key up to
 *   itself, and keeps the deletions, but not their previous values (rule E1). An erased key that existed at the revision
 *   has such a deletion: that by the erasure, or an earlier one. A scan also omits a key that has expired since, but
 *   the deletion of that key has a previous value.
 */

/** An event of the history, without its values. */
export interface KeyChange {
  readonly type: 'put' | 'delete';
  readonly key: Uint8Array;
  readonly hasPrevious: boolean;
}

/**
 * Returns the function `isPastErased` of a RestoreSource. `changes` are the events after the past revision, oldest
 * first. They are read only as far as necessary, and not at all by a restore that would delete no key.
 */
export function erasedPastFinder(changes: AsyncIterator<KeyChange>): (key: Uint8Array) => Promise<boolean> {
  const isErasedByKey = new Map<string, boolean>();
  return async (key) => {
    const wanted = latin1(key);
    while (!isErasedByKey.has(wanted)) {
      const next = await changes.next();
      if (next.done === true) return false;
      const { type, hasPrevious } = next.value;
      const changed = latin1(next.value.key);
      if (!isErasedByKey.has(changed)) isErasedByKey.set(changed, type === 'delete' && !hasPrevious);
    }
    return isErasedByKey.get(wanted) === true;
  };
}

function latin1(key: Uint8Array): string {
  return Buffer.from(key.buffer, key.byteOffset, key.length).toString('latin1');
}
