/**
 * An in-memory cache of the events of the latest revisions, shared by all watchers. A watcher that is behind first
 * reads the history on disk, and finishes catching up from this cache. From disk alone it would never catch up under
 * continuous writes, because the next write arrives before a read ends.
 *
 * Rule: the cache returns no event that it held when an erasure was applied, so it returns no erased value. (E1)
 * Why safe: every method that adds or finds a revision first checks for new erasures. The state has already removed the
 *   erased values from the revisions that are added afterward.
 */
import { type ErasureId, eventBytes, type Revision, type RevisionEvents } from '@kvd/store-protocol';

const REVISIONS_MAX = 1_024;
const BYTES_MAX = 8 * 1024 * 1024;
/** The memory overhead of an event beyond its bytes, and of a revision without events. */
const OVERHEAD_BYTES = 64;

interface CachedRevision {
  readonly revision: RevisionEvents;
  readonly bytes: number;
}

export class RecentRevisions {
  /** Without gaps, from `first` on. */
  private readonly cache = new Map<Revision, CachedRevision>();
  private first: Revision = 0;
  private bytes = 0;
  /** The last erasure that the cached events reflect. */
  private erasureId: ErasureId = 0;

  constructor(private readonly lastErasureId: () => ErasureId) {}

  /** Adds the revision after the last one. */
  push(revision: RevisionEvents): void {
    this.clearAfterErasure();
    let bytes = OVERHEAD_BYTES;
    for (const event of revision.events) bytes += eventBytes(event);
    if (this.cache.size === 0) this.first = revision.revision;
    this.cache.set(revision.revision, { revision, bytes });
    this.bytes += bytes;
    while (this.cache.size > REVISIONS_MAX || this.bytes > BYTES_MAX) this.dropFirst();
  }

  has(revision: Revision): boolean {
    this.clearAfterErasure();
    return this.cache.has(revision);
  }

  /** All revisions from this one on, or none if some of them are not cached. */
  since(revision: Revision): readonly RevisionEvents[] {
    this.clearAfterErasure();
    const revisions: RevisionEvents[] = [];
    for (let at = revision, cached = this.cache.get(at); cached; at += 1, cached = this.cache.get(at))
      revisions.push(cached.revision);
    return revisions;
  }

  clear(): void {
    this.cache.clear();
    this.bytes = 0;
  }

  private clearAfterErasure(): void {
    const erasureId = this.lastErasureId();
    if (erasureId === this.erasureId) return;
    this.erasureId = erasureId;
    this.clear();
  }

  private dropFirst(): void {
    this.bytes -= this.cache.get(this.first)?.bytes ?? 0;
    this.cache.delete(this.first);
    this.first += 1;
  }
}
