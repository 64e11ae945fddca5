/**
 * Decides when a segment is sealed, or rewritten for a repair, and commits the result. sealing.ts writes the files
 * (WAL.md, "History" and "Repair").
 */
import type { SlotEntry, Slot } from '@kvd/paxos';
import type { Coroutine } from '../coroutines.js';
import { isInGap } from '../records/gaps.js';
import type { LogDatabase } from './log-database.js';
import { recordsAfter, type SealedSegment } from '../records/log-records.js';
import type { BackgroundQueue } from './background-queue.js';
import { rewriteSegment, sealSegment } from './sealing.js';
import type { SegmentManager } from './segment-manager.js';
import type { SegmentNumber, WalFiles } from './wal-files.js';

export class Sealer {
  private isQueued = false;

  constructor(
    private readonly database: LogDatabase,
    private readonly files: WalFiles,
    private readonly segments: SegmentManager,
    private readonly queue: BackgroundQueue,
  ) {}

  /** Seals the segments that are due, each in a task of its own. After a failure, the next call tries again. */
  sealInBackground(): void {
    if (this.isQueued || this.nextToSeal === undefined) return;
    this.isQueued = true;
    this.queue.run(this.sealNext(), (error) => {
      this.isQueued = false;
      if (error === null) this.sealInBackground();
    });
  }

  /**
   * Replaces damaged slots. It must run in the background queue, after a checkpoint.
   *
   * Rule: a repair stores no slot that is truncated. (L13)
   * Why safe: a purge follows its truncation in that queue, so it finds any copy that was stored before.
   */
  *storeCopies(copies: readonly SlotEntry[]): Coroutine {
    const { database, files, segments } = this;
    const { truncatedThrough, sealedThrough, gaps } = database.head;
    const wanted = copies
      .filter(({ slot }) => slot > truncatedThrough && !isInGap(gaps, slot))
      .map((entry) => ({ ...entry, chosen: true }));
    for (const old of new Set(wanted.flatMap(({ slot }) => database.sealed.find(slot) ?? [])))
      yield* this.store(rewriteSegment(files, old, truncatedThrough, wanted, segments.unusedNumber));
    const entries = wanted.filter(({ slot }) => slot > sealedThrough);
    if (entries.length > 0) yield* segments.amend({ entries });
  }

  /** The oldest segment that no replay reads, if its slots are all chosen, and the database has many records. */
  private get nextToSeal(): { readonly segment: SegmentNumber; readonly lastSlot: Slot } | undefined {
    const { head, slotCount } = this.database;
    if (head.wal === null || slotCount <= this.files.limits.segmentSlots) return undefined;
    const { segment: active, segments } = head.wal;
    const oldest = segments.find(
      ({ segment, lastSlot }) => segment < active && lastSlot > recordsAfter(head),
    );
    return oldest !== undefined && oldest.lastSlot <= head.chosenThrough ? oldest : undefined;
  }

  private *sealNext(): Coroutine {
    const { nextToSeal, database, files, segments } = this;
    if (nextToSeal === undefined) return;
    yield* this.store(sealSegment(database, files, nextToSeal, segments.unusedNumber));
  }

  private *store(write: Coroutine<SealedSegment>): Coroutine {
    try {
      yield* this.segments.amend({ entries: [], sealed: yield* write });
    } catch (error) {
      // An unfinished file may have taken the space that votes need.
      this.segments.queueRemoval();
      throw error;
    }
  }
}
