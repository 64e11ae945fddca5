/**
 * Finds the keys whose past has been erased, so that a restore does not mistake them for keys that did not exist. It
 * needs only the history, which a token that may restore the keys can read anyway.
 * The keys that have expired are found in the same way.
 *
 * Rule: a key that a scan of a past revision omits was erased if its first event after that revision is a deletion
 *   without a previous value.
 * Why safe: a key that did not exist cannot be deleted before it is put. An erasure hides all puts of the key up to
 *   itself, and keeps the deletions, but not their previous values (rule E1). An erased key that existed at the revision
 *   has such a deletion: that by the erasure, or an earlier one. A scan also omits a key that had expired by then, but
 *   the deletion of that key has a previous value.
 */

/** An event of the history, without its values. */
export interface KeyChange {
  readonly type: 'put' | 'delete';
  readonly key: Uint8Array;
  readonly hasPrevious: boolean;
  /** The reason in the note of its revision. */
  readonly reason: string;
}

/**
 * Returns the function `isPastErased` of a RestoreSource. `changes` are the events after the past revision, oldest
 * first. They are read only as far as necessary, and not at all by a restore that would delete no key.
 */
export function erasedPastFinder(changes: AsyncIterator<KeyChange>): (key: Uint8Array) => Promise<boolean> {
  return verdictFinder(changes, ({ type, hasPrevious }) => type === 'delete' && !hasPrevious);
}

/** Likewise, returns the function `hasExpiredSince`: whether the key's first deletion was its expiry. */
export function expiredKeyFinder(changes: AsyncIterator<KeyChange>): (key: Uint8Array) => Promise<boolean> {
  return verdictFinder(changes, ({ type, reason }) => (type === 'delete' ? reason === 'expired' : undefined));
}

/** The first verdict on any change of a key counts. Without one, the answer is false. */
function verdictFinder(
  changes: AsyncIterator<KeyChange>,
  verdictOn: (change: KeyChange) => boolean | undefined,
): (key: Uint8Array) => Promise<boolean> {
  const verdicts = new Map<string, boolean>();
  return async (key) => {
    const wanted = latin1(key);
    while (!verdicts.has(wanted)) {
      const next = await changes.next();
      if (next.done === true) return false;
      const changed = latin1(next.value.key);
      const verdict = verdicts.get(changed) ?? verdictOn(next.value);
      if (verdict !== undefined) verdicts.set(changed, verdict);
    }
    return verdicts.get(wanted) === true;
  };
}

function latin1(key: Uint8Array): string {
  return Buffer.from(key.buffer, key.byteOffset, key.length).toString('latin1');
}
