/**
 * The write-ahead log (WAL), which makes the writes of the Paxos log durable and stores its entries (WAL.md has the
 * design and the rules L1 to L25). Each write is one frame that is appended to a segment file. A *checkpoint* gives the log's
 * database all writes since the last one, with pointers in place of the entries. This file appends the frames, and
 * decides when a checkpoint is due. Checkpoints run in the background (background-queue.ts), and so do the creation and
 * deletion of files (segment-manager.ts), and the *sealing* of a full segment, which moves the pointers into it (sealer.ts).
 *
 * Rule: the log is the database, followed by the frames after its last checkpoint. (S1)
 * Why safe: a write counts only when its frame is synced, and a checkpoint is one synced batch that names the place where
 *   its writes end.
 */
import type { Done } from '@kvd/log-core';
import type { SlotEntry, WriteNumber, Persist, Slot } from '@kvd/paxos';
import { type Coroutine, run, wait } from '../coroutines.js';
import type { LogDatabase } from './log-database.js';
import type { DatabaseUpdate, StoredEntry } from '../records/log-records.js';
import { BackgroundQueue } from './background-queue.js';
import type { OpenSegment } from './open-segment.js';
import { purgeSegment } from './purge.js';
import { Sealer } from './sealer.js';
import { FIRST_FRAME_OFFSET } from './segment-format.js';
import { SegmentManager } from './segment-manager.js';
import type { SegmentNumber, WalFiles } from './wal-files.js';
import { WalTail } from './wal-tail.js';

/** Writes wait when this many checkpoints are overdue. That limits the work of a replay. */
const OVERDUE_CHECKPOINTS_MAX = 8;

export class WriteAheadLog {
  lastWrite: WriteNumber;
  tail = new WalTail();
  /** The writes of the checkpoint in flight. */
  private checkpointed: WalTail | null = null;
  /** Null until the first write. */
  active: OpenSegment | null = null;
  /** The next segment, once the database lists it. */
  private next: OpenSegment | null = null;
  readonly queue: BackgroundQueue;
  readonly segments: SegmentManager;
  private readonly sealer: Sealer;
  private isCheckpointQueued = false;
  /** The last segment that was ended before it was full, because it may be damaged. */
  private retired: SegmentNumber | null = null;
  private historyThrough: Slot = 0;
  private isAppending = false;
  /** Set while a purge needs the active segment for itself. It is called when the frame in flight has been written. */
  private onAppended: (() => void) | null = null;

  constructor(
    readonly database: LogDatabase,
    readonly files: WalFiles,
  ) {
    this.lastWrite = database.lastWrite;
    this.queue = new BackgroundQueue(database.store);
    this.segments = new SegmentManager(database, files, this.queue);
    this.sealer = new Sealer(database, files, this.segments, this.queue);
  }

  /** Looks up the entries that the database may not have yet. A later checkpoint does not affect the result. (L1) */
  recentEntries(): (slot: Slot) => StoredEntry | undefined {
    const { tail, checkpointed } = this;
    return (slot) => tail.entries.get(slot) ?? checkpointed?.entries.get(slot);
  }

  /** Writes the batch with the number `lastWrite + 1`. Only one write may be in flight. */
  write(batch: Persist, done: Done<void>): void {
    if (this.active === null) this.queue.run(this.begin(batch), done);
    else if (batch.gaps !== undefined) this.queue.run(this.writeWithGaps(batch, this.active), done);
    else if (this.onAppended !== null || this.isTailAbove(OVERDUE_CHECKPOINTS_MAX))
      this.queue.whenIdle(() => this.append(batch, done));
    else this.append(batch, done);
  }

  /** See LogMaintenance. The slot must be chosen by a write that has completed. */
  markHistory(throughSlot: Slot): void {
    this.historyThrough = Math.max(this.historyThrough, throughSlot);
    if (this.hasUnrecordedHistory) this.queueCheckpoint();
  }

  /** See LogMaintenance. */
  repair(copies: readonly SlotEntry[], done: Done<void>): void {
    this.queue.run(this.storeCopies(copies), done);
  }

  /** Ends the active segment if it may have this slot. If its file is gone, the frames that follow would be lost with it. */
  onDamage(slot: Slot): void {
    this.segments.deleteSpares();
    this.segments.excludeFromRecycling();
    if (this.active === null || slot < this.active.firstSlot) return;
    this.retired = this.active.segment;
    this.queueCheckpoint();
  }

  /** Removes the bytes of truncated and overwritten entries from the segments. */
  purge(done: Done<void>): void {
    run(this.database.store, this.purgeInSteps(), done);
  }

  /** While this is off, there are no spare segments. (L23) */
  setRecycling(isEnabled: boolean): void {
    this.segments.spares.isEnabled = isEnabled;
    if (!isEnabled) this.segments.deleteSpares();
  }

  /** No write may follow. After a failure, the next start replays the segment as usual. */
  recordClose(): void {
    // The tools that only read a log leave it as it is.
    const wasOnlyRead = this.active === null && this.historyThrough === 0;
    if (!wasOnlyRead) this.queue.run(this.leaveActiveSegment());
  }

  /** Calls `done` when the step in progress and those queued so far have ended. No further one begins. */
  stop(done: () => void): void {
    this.queue.stop();
    this.segments.deleteSpares(done);
  }

  /**
   * Rule: the first write after a start or a failure goes to the database, and begins a new segment. (L4)
   * Why: no write number then appears in the WAL twice, and nothing is appended after a torn frame. A replica whose disk
   *   was full also records no vote until its database has space again.
   */
  private *begin(batch: Persist): Coroutine {
    try {
      yield* this.segments.removeLeftovers();
      const first = yield* this.segments.create();
      yield* this.segments.commit({ ...batch, salts: saltsOf(first) }, this.lastWrite + 1, first);
      this.lastWrite += 1;
      this.active = first;
    } catch (error) {
      throw this.queue.fail(error);
    }
    this.segments.queueRemoval();
    this.sealer.sealInBackground();
    if (this.hasUnrecordedHistory) this.queueCheckpoint();
  }

  /**
   * Rule: a write with a gap is a checkpoint of its own, and has no frame. (L15)
   * Why safe: the database then has all earlier writes, so one batch records the gap and deletes the votes in it.
   */
  private *writeWithGaps(batch: Persist, active: OpenSegment): Coroutine {
    yield* this.checkpoint();
    try {
      yield* this.segments.commit(batch, this.lastWrite + 1, active);
      this.lastWrite += 1;
    } catch (error) {
      throw this.queue.fail(error);
    }
  }

  /**
   * Rule: if the segments of a log that is closed have only history, its checkpoint moves past them. (L19)
   * Why safe: no frame follows until the database lists a new segment (L4). So a start needs no file to know that it has
   *   every vote, and the loss of the last segment is damaged history like any other.
   */
  private *leaveActiveSegment(): Coroutine {
    const segments = this.segments.unsealed.toRecord();
    const hasLeft = segments.every(({ segment }) => segment !== this.database.head.wal?.segment);
    const historyThrough = Math.max(this.historyThrough, this.database.head.historyThrough);
    if ((this.active === null && hasLeft) || segments.some(({ lastSlot }) => lastSlot > historyThrough))
      return;
    yield* this.checkpoint();
    this.active = null;
    const next = { segment: this.segments.unusedNumber, offset: FIRST_FRAME_OFFSET };
    yield* this.segments.commit({ entries: [] }, this.lastWrite, next);
  }

  private append(batch: Persist, done: Done<void>): void {
    try {
      if (this.queue.failure !== null) throw this.queue.failure;
      if (this.next !== null && this.fullnessOf(this.active as OpenSegment) >= 1) {
        this.active = this.next;
        this.next = null;
      }
      const active = this.active as OpenSegment;
      const write = active.nextWrite(this.lastWrite + 1, batch);
      this.files.write(write, (error) => {
        this.isAppending = false;
        // A checkpoint may have failed meanwhile.
        const failure = error === null ? this.queue.failure : this.queue.fail(error);
        if (failure === null) {
          this.lastWrite += 1;
          this.segments.unsealed.add(active.segment, write.pointers);
          this.tail.add(batch, write.pointers, write.nextOffset - active.offset);
          active.onWritten(write);
        }
        this.onAppended?.();
        done(failure, undefined);
        if (failure === null && this.isCheckpointDue(batch, active.segment)) this.queueCheckpoint();
      });
      this.isAppending = true;
    } catch (error) {
      this.database.store.defer(() => done(this.queue.fail(error), undefined));
    }
  }

  /** 1 or more if the segment should end. */
  private fullnessOf({ segment, offset, entries }: OpenSegment): number {
    const { segmentBytes, segmentSlots } = this.files.limits;
    return Math.max(offset / segmentBytes, entries / segmentSlots, Number(segment === this.retired));
  }

  private isCheckpointDue({ truncatedThrough = 0 }: Persist, active: SegmentNumber): boolean {
    if (this.isTailAbove(1) || this.tail.entries.size >= this.files.limits.segmentSlots / 2) return true;
    // A replay would still read the segment that has just been retired.
    if (this.retired !== active && this.retired === this.database.head.wal?.segment) return true;
    return truncatedThrough > 0 && this.segments.freesFiles(active, truncatedThrough);
  }

  private isTailAbove(checkpoints: number): boolean {
    const { checkpointBytes, checkpointWrites } = this.files.limits;
    const { bytes, writes } = this.tail;
    return bytes >= checkpoints * checkpointBytes || writes >= checkpoints * checkpointWrites;
  }

  private get hasUnrecordedHistory(): boolean {
    const { wal, historyThrough } = this.database.head;
    return wal !== null && this.historyThrough > historyThrough;
  }

  private queueCheckpoint(): void {
    if (this.isCheckpointQueued) return;
    this.isCheckpointQueued = true;
    this.queue.run(this.checkpoint());
  }

  /**
   * Rule: frames are written only to a segment that the database lists. (L5)
   * Why: a segment that is lost is then noticed, also if the ack file is behind.
   */
  private *checkpoint(): Coroutine {
    this.isCheckpointQueued = false;
    if (this.active === null) return yield* this.recordHistoryBeforeFirstWrite();
    const needsNext = this.next === null && this.fullnessOf(this.active) >= 1 / 2;
    // A purge clears the end of a segment only once the checkpoint has left that segment. (L22)
    const hasMoved = this.database.head.wal?.segment !== this.active.segment;
    if (this.tail.writes === 0 && !this.hasUnrecordedHistory && !needsNext && !hasMoved) return;
    try {
      // The writes that complete while the segment is created are part of this checkpoint, and need no other.
      this.isCheckpointQueued = true;
      const next = needsNext ? yield* this.segments.create() : null;
      const { tail, active } = this;
      this.isCheckpointQueued = false;
      this.checkpointed = tail;
      this.tail = new WalTail();
      // A replay reads only the frames after this checkpoint, so it needs no byte of history. (L9)
      const history = { historyThrough: this.historyThrough, salts: saltsOf(active, this.next ?? next) };
      yield* this.segments.commit({ ...tail.toUpdate(), ...history }, this.lastWrite, active);
      this.checkpointed = null;
      this.next ??= next;
    } catch (error) {
      throw this.queue.fail(error);
    }
    this.sealer.sealInBackground();
  }

  /** The replay has left no frame after the checkpoint. In a quiet cluster, no write may follow for weeks. */
  private *recordHistoryBeforeFirstWrite(): Coroutine {
    if (this.hasUnrecordedHistory)
      yield* this.segments.amend({ entries: [], historyThrough: this.historyThrough });
  }

  private *storeCopies(copies: readonly SlotEntry[]): Coroutine {
    // No replay may meet the damaged frames, and no later checkpoint may point to them.
    yield* this.checkpoint();
    yield* this.sealer.storeCopies(copies);
  }

  /** Checkpoints can run between the steps, so a long purge delays no write. */
  private *purgeInSteps(): Coroutine {
    const segments = yield* wait<ReadonlySet<SegmentNumber>>((done) =>
      this.queue.run(this.beginPurge(), done),
    );
    // A repair or a sealing may meanwhile copy entries into a new file, but only those that are in use.
    for (const segment of segments) yield* wait((done) => this.queue.run(this.purgeStep(segment), done));
    yield* wait((done) => this.queue.run(this.segments.removeUnlisted(), done));
  }

  /**
   * Returns the segments to purge.
   *
   * Rule: a purge gives up the spares, recycles no file that exists when it begins, and truncates the open segments that were recycled. (L22)
   * Why safe: what is left of a file's earlier use then lies before the checkpoint, where it is cleared like all unused bytes. (L7)
   */
  private *beginPurge(): Coroutine<ReadonlySet<SegmentNumber>> {
    this.segments.excludeFromRecycling();
    this.segments.spares.takeAll();
    yield* this.truncateOpenSegments();
    yield* this.checkpoint();
    return this.segments.listedNumbers;
  }

  /** No frame is written meanwhile. */
  *truncateOpenSegments(): Coroutine {
    if (this.active?.hasOldBytes !== true && this.next?.hasOldBytes !== true) return;
    try {
      yield* wait((done) => {
        this.onAppended = () => done(null, undefined);
        if (!this.isAppending) this.onAppended();
      });
      for (const open of [this.active, this.next]) {
        if (open?.hasOldBytes !== true) continue;
        yield* wait((done) => this.files.writeEnd(open.segment, open.offset, Buffer.alloc(0), done));
        open.onTruncated();
      }
    } catch (error) {
      throw this.queue.fail(error);
    } finally {
      this.onAppended = null;
    }
  }

  private *purgeStep(segment: SegmentNumber): Coroutine {
    yield* purgeSegment(this.database, this.files, segment, this.active !== null);
  }
}

function saltsOf(...open: readonly (OpenSegment | null)[]): NonNullable<DatabaseUpdate['salts']> {
  return open.flatMap((each) => (each === null ? [] : [{ segment: each.segment, salt: each.salt }]));
}
