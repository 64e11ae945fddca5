/**
 * Holds the events of the compact revision in memory, in clusters without capability `stored-compact-revision`. Older
 * releases would not understand the records of compacted-revision.ts.
 */
import type { Revision } from '@kvd/protocol';
import type { RevisionPart } from '../history-records.js';

export class CompactedRevisionCache {
  private revision: Revision = 0;
  private readonly byIndex = new Map<number, RevisionPart>();

  /** Must be called before the part is removed, so that a reader finds it in at least one of the two places. */
  retain(part: RevisionPart): void {
    if (part.revision !== this.revision) this.byIndex.clear();
    this.revision = part.revision;
    this.byIndex.set(part.index, part);
  }

  partAt(revision: Revision, index: number): RevisionPart | undefined {
    return revision === this.revision ? this.byIndex.get(index) : undefined;
  }
}
