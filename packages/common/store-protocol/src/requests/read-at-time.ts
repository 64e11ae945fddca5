/**
 * Hides the keys that a read at a time must not return. Such a read is served by the last revision up to that time, and a
 * revision keeps the keys that expire after its own time (X4). The client, kvctl and the HTTP API share this.
 *
 * Rule X4: a read at a time omits the keys whose expiry time is at or before it, if a later revision exists.
 * Why safe: every renewal up to that time is then part of the revision that is read. Without a later revision, the time
 *   may still be ahead, and a key may yet be renewed. That is a read of the present, which the log decides (X6).
 */
import type { Revision } from '../commands/base-types.js';
import type { ScanPage } from './responses.js';

/**
 * Returns the time up to which keys count as expired, or 0 if the revision is read as it is.
 * @param found the revision that `atMs` selects
 * @param current the result of a linearizable read of the revision, which must have ended before `found` was looked up
 */
export function expiredMsOf(atMs: number, found: Revision, current: Revision): number {
  return found < current ? atMs : 0;
}

export function isExpiredBy(
  { expiresMs }: { readonly expiresMs?: number | undefined },
  expiredMs: number,
): boolean {
  return expiresMs !== undefined && expiresMs <= expiredMs;
}

/** Removes the expired entries, and those beyond `limit`. The page may become empty although it is not the last. */
export function withoutExpired(
  page: ScanPage,
  expiredMs: number,
  limit = Number.POSITIVE_INFINITY,
): ScanPage {
  if (expiredMs === 0) return page;
  const entries = page.entries.filter((entry) => !isExpiredBy(entry, expiredMs)).slice(0, limit);
  return { ...page, entries, count: page.count - (page.entries.length - entries.length) };
}
