/**
 * Caches the events of the compact revision itself after the compactor has removed them from disk. etcd clients may
 * start a watch at that revision (key-changes.ts). The events are held in parts, as they were stored: a part is a run
 * of consecutive events of one revision.
 */
import type { Revision } from '@kvd/protocol';
import type { RevisionPart } from './history-records.js';

/** A revision with more events than this is not kept in memory, and not returned. */
export const EVENTS_MAX = 10_000;

export class CompactedRevision {
  private revision: Revision = 0;
  private readonly byIndex = new Map<number, RevisionPart>();

  /** Must be called before the part is removed, so that a reader finds it in at least one of the two places. */
  retain(part: RevisionPart): void {
    if (part.revision !== this.revision) this.byIndex.clear();
    this.revision = part.revision;
    if (part.index < EVENTS_MAX) this.byIndex.set(part.index, part);
  }

  /** The parts that are kept of this revision, in order. */
  partsOf(revision: Revision): readonly RevisionPart[] {
    return revision === this.revision ? [...this.byIndex.values()] : [];
  }
}
