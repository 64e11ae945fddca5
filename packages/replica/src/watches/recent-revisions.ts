/**
 * An in-memory cache of the latest revisions, shared by all watchers. A watcher that reads the history finishes
 * catching up from here. From the history alone it would never catch up under continuous writes, because a read takes
 * longer than the next write.
 */
import { eventBytes, type Revision, type RevisionEvents } from '@kvd/protocol';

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
  private readonly kept = new Map<Revision, CachedRevision>();
  private first: Revision = 0;
  private bytes = 0;

  /** Adds the revision after the last one. */
  push(revision: RevisionEvents): void {
    let bytes = OVERHEAD_BYTES;
    for (const event of revision.events) bytes += eventBytes(event);
    if (this.kept.size === 0) this.first = revision.revision;
    this.kept.set(revision.revision, { revision, bytes });
    this.bytes += bytes;
    while (this.kept.size > REVISIONS_MAX || this.bytes > BYTES_MAX) this.dropFirst();
  }

  has(revision: Revision): boolean {
    return this.kept.has(revision);
  }

  /** All revisions from this one on, or none if some of them are not cached. */
  since(revision: Revision): readonly RevisionEvents[] {
    const revisions: RevisionEvents[] = [];
    for (let at = revision, kept = this.kept.get(at); kept; at += 1, kept = this.kept.get(at))
      revisions.push(kept.revision);
    return revisions;
  }

  clear(): void {
    this.kept.clear();
    this.bytes = 0;
  }

  private dropFirst(): void {
    this.bytes -= this.kept.get(this.first)?.bytes ?? 0;
    this.kept.delete(this.first);
    this.first += 1;
  }
}
