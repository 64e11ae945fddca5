/**
 * Decides which expiry time a restored key gets.
 *
 * Rule: a restore neither brings back a key that has expired, nor expires one that was renewed in time.
 */
import type { Entry } from '../commands/commands.js';

/** An expiry time that is this close may pass before the restore has been committed. */
const COMMIT_MARGIN_MS = 1_000;
/** A long restore reads the time again after this many keys with an expiry time. */
const KEYS_PER_CLOCK_READING = 512;

export class RestoredExpiry {
  private keys = 0;
  private nowMs = 0;

  constructor(private readonly readTimeMs: () => Promise<number>) {}

  /** The entry to restore, or null if its time is over. */
  async entryToRestore(past: Entry, present: Entry | null): Promise<Entry | null> {
    const { expiresMs } = past;
    if (expiresMs === undefined) return past;
    if (this.keys % KEYS_PER_CLOCK_READING === 0) this.nowMs = await this.readTimeMs();
    this.keys += 1;
    if (present === null) return expiresMs > this.nowMs ? past : null;
    if (expiresMs > this.nowMs + COMMIT_MARGIN_MS) return past;
    return withPresentLifetime(past, present);
  }
}

/**
 * For a past entry whose TTL or lease is over. If the key has outlived it, this returns the past value with the key's
 * present lifetime. Otherwise it returns null.
 */
export function withPresentLifetime(past: Entry, present: Entry | null): Entry | null {
  // A key that was created again is another key, and one with a lease belongs to the holder of that lease.
  if (present === null || present.createRevision !== past.createRevision || present.lease !== 0) return null;
  const { expiresMs: _, ...permanent } = { ...past, lease: 0 };
  return present.expiresMs === undefined ? permanent : { ...permanent, expiresMs: present.expiresMs };
}
