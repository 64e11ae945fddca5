/**
 * The write-ahead log (WAL), which makes the writes of the Paxos log durable and stores its entries (WAL.md has the
 * design and the rules L1 to L23). Each write is one frame that is appended to a segment file. A *checkpoint* gives the log's
 * database all writes since the last one, with pointers in place of the entries. It runs in the background, and so
 * does the *sealing* of a full segment, which moves those pointers into the file.
 *
 * Rule: the log is the database, followed by the frames after its last checkpoint. (S1)
 * Why safe: a write counts only when its frame is synced, and a checkpoint is one synced batch that names the place where
 *   its writes end.
 */
import type { Done } from '@kvd/log-core';
import type { SlotEntry, WriteNumber, Persist, Slot } from '@kvd/paxos';
import { type Coroutine, failureOf, run, runInSerialQueue, wait } from '../coroutines.js';
import { SerialQueue } from '../database/serial-queue.js';
import { asStoreError, isDamage, StoreError } from '../errors.js';
import { isInGap } from '../log/gaps.js';
import type { LogDatabase } from '../log/log-database.js';
import {
  type DatabaseUpdate,
  recordsAfter,
  type SealedSegment,
  type StoredEntry,
  type WalPosition,
} from '../log/log-records.js';
import { OpenSegment } from './open-segment.js';
import { purgeSegment } from './purge.js';
import { rewriteSegment, sealSegment } from './sealing.js';
import { encodeSegmentHeader, FIRST_FRAME_OFFSET, SALT_BYTES } from './segment-format.js';
import { SegmentTable } from './segment-table.js';
import { SpareSegments } from './spare-segments.js';
import type { SegmentNumber, WalFiles } from './wal-files.js';
import { WalTail } from './wal-tail.js';

/** Writes wait when this many checkpoints are overdue. That limits the work of a replay. */
const OVERDUE_CHECKPOINTS_MAX = 8;

export class WriteAheadLog {
  lastWrite: WriteNumber;
  /** The first failure. No write or checkpoint follows it. */
  failure: Error | null = null;
  /** False while the log must remain readable by release 0.8.0: frames are padded, and nothing is history. (L8) */
  maySeal = false;
  /** False while the log must remain readable by release 0.9.0. (L8) */
  mayRecordClose = false;
  tail = new WalTail();
  /** The writes of the checkpoint in flight. */
  private checkpointed: WalTail | null = null;
  /** Null until the first write. */
  active: OpenSegment | null = null;
  /** The next segment, once the database lists it. */
  private next: OpenSegment | null = null;
  readonly segments: SegmentTable;
  readonly spares: SpareSegments;
  /** Checkpoints, and everything else that changes the database or the set of files. */
  private readonly queue = new SerialQueue();
  private isCheckpointQueued = false;
  private isSealQueued = false;
  /** The last segment that was ended before it was full, because it may be damaged. */
  private retired: SegmentNumber | null = null;
  private historyThrough: Slot = 0;
  private isStopped = false;
  private isAppending = false;
  /** Set while a purge needs the active segment for itself. It is called when the frame in flight has been written. */
  private onAppended: (() => void) | null = null;

  constructor(
    readonly database: LogDatabase,
    readonly files: WalFiles,
  ) {
    this.lastWrite = database.lastWrite;
    this.segments = new SegmentTable(database.head.wal);
    this.spares = new SpareSegments(files.limits.spareSegments);
  }

  /** Looks up the entries that the database may not have yet. A later checkpoint does not affect the result. (L1) */
  recentEntries(): (slot: Slot) => StoredEntry | undefined {
    const { tail, checkpointed } = this;
    return (slot) => tail.entries.get(slot) ?? checkpointed?.entries.get(slot);
  }

  /** Writes the batch with the number `lastWrite + 1`. Only one write may be in flight. */
  write(batch: Persist, done: Done<void>): void {
    if (this.active === null) this.enqueue(this.begin(batch), done);
    else if (batch.gaps !== undefined) this.enqueue(this.writeWithGaps(batch, this.active), done);
    else if (this.onAppended !== null || this.isTailAbove(OVERDUE_CHECKPOINTS_MAX))
      this.whenIdle(() => this.append(batch, done));
    else this.append(batch, done);
  }

  /** Like write(), for a log that must remain readable by releases without segments: only the database gets the batch. */
  bypass(batch: Persist, done: Done<void>): void {
    this.database.write(batch, null, (error) => {
      if (error === null) this.lastWrite += 1;
      done(error, undefined);
    });
  }

  /** See LogHistory. The slot must be chosen by a write that has completed. */
  markHistory(throughSlot: Slot): void {
    this.historyThrough = Math.max(this.historyThrough, throughSlot);
    if (this.hasUnrecordedHistory) this.queueCheckpoint();
  }

  /** See LogHistory. */
  repair(copies: readonly SlotEntry[], done: Done<void>): void {
    this.enqueue(this.storeCopies(copies), done);
  }

  /** Ends the active segment if it may have this slot. If its file is gone, the frames that follow would be lost with it. */
  onDamage(slot: Slot): void {
    this.deleteSpares(() => undefined);
    this.spares.excludeBefore(this.unusedNumber);
    if (this.active === null || slot < this.active.firstSlot) return;
    this.retired = this.active.segment;
    this.queueCheckpoint();
  }

  /** Removes the bytes of truncated and overwritten entries from the segments, and their pointers from the database. */
  purge(done: Done<void>): void {
    run(this.database.store, this.purgeInSteps(), done);
  }

  /** While this is off, there are no spare segments. (L23) */
  setRecycling(isEnabled: boolean): void {
    this.spares.isEnabled = isEnabled;
    if (!isEnabled) this.deleteSpares(() => undefined);
  }

  /** No write may follow. After a failure, the next start replays the segment as usual. */
  recordClose(): void {
    if (this.mayRecordClose) this.enqueue(this.leaveActiveSegment(), () => undefined);
  }

  /** Calls `done` when the step in progress and those queued so far have ended. No further one begins. */
  stop(done: () => void): void {
    this.whenIdle(() => {
      this.isStopped = true;
    });
    this.deleteSpares(done);
  }

  /** This also works after a failure, when the disk may be full. What it cannot delete is left to the next start. */
  private deleteSpares(done: () => void): void {
    this.queue.run((release) => {
      const spares = this.spares.takeAll();
      const finish = (): void => {
        done();
        release();
      };
      if (spares.length === 0) finish();
      else this.files.remove(spares, finish);
    });
  }

  /** Runs `task` when the background work that has been queued so far is done. At once if there is none. */
  whenIdle(task: () => void): void {
    this.queue.run((release) => {
      task();
      release();
    });
  }

  /**
   * Rule: the first write after a start or a failure goes to the database, and begins a new segment. (L4)
   * Why: no write number then appears in the WAL twice, and nothing is appended after a torn frame. A replica whose disk
   *   was full also records no vote until its database has space again.
   */
  private *begin(batch: Persist): Coroutine {
    try {
      // After a crash, these are the spares of the last process. The disk may have no other space.
      const { leftoverFiles } = this;
      if (leftoverFiles.length > 0) yield* failureOf((done) => this.files.remove(leftoverFiles, done));
      const first = yield* this.createSegment();
      yield* this.commit({ ...batch, ...this.saltsOf(first) }, this.lastWrite + 1, first);
      this.lastWrite += 1;
      this.active = first;
    } catch (error) {
      throw this.fail(error);
    }
    this.enqueue(this.removeUnlistedFiles(), () => undefined);
    this.queueSeal();
    if (this.hasUnrecordedHistory) this.queueCheckpoint();
  }

  /**
   * Rule: a write with a gap is a checkpoint of its own, and has no frame. (L15)
   * Why safe: the database then has all earlier writes, so one batch records the gap and deletes the votes in it.
   */
  private *writeWithGaps(batch: Persist, active: OpenSegment): Coroutine {
    yield* this.checkpoint();
    try {
      yield* this.commit(batch, this.lastWrite + 1, active);
      this.lastWrite += 1;
    } catch (error) {
      throw this.fail(error);
    }
  }

  /**
   * Rule: if the segments of a log that is closed have only history, its checkpoint moves past them. (L19)
   * Why safe: no frame follows until the database lists a new segment (L4). So a start needs no file to know that it has
   *   every vote, and the loss of the last segment is damaged history like any other.
   */
  private *leaveActiveSegment(): Coroutine {
    const segments = this.segments.toRecord();
    const hasLeft = segments.every(({ segment }) => segment !== this.database.head.wal?.segment);
    const historyThrough = Math.max(this.historyThrough, this.database.head.historyThrough);
    if ((this.active === null && hasLeft) || segments.some(({ lastSlot }) => lastSlot > historyThrough))
      return;
    yield* this.checkpoint();
    this.active = null;
    const next = { segment: this.unusedNumber, offset: FIRST_FRAME_OFFSET };
    yield* this.commit({ entries: [] }, this.lastWrite, next);
  }

  private append(batch: Persist, done: Done<void>): void {
    try {
      if (this.failure !== null) throw this.failure;
      if (this.next !== null && this.fullnessOf(this.active as OpenSegment) >= 1) {
        this.active = this.next;
        this.next = null;
      }
      const active = this.active as OpenSegment;
      const write = active.nextWrite(this.lastWrite + 1, batch, !this.maySeal);
      this.files.write(write, (error) => {
        this.isAppending = false;
        // A checkpoint may have failed meanwhile.
        const failure = error === null ? this.failure : this.fail(error);
        if (failure === null) {
          this.lastWrite += 1;
          this.segments.add(active.segment, write.pointers);
          this.tail.add(batch, write.pointers, write.nextOffset - active.offset);
          active.onWritten(write);
        }
        this.onAppended?.();
        done(failure, undefined);
        if (failure === null && this.isCheckpointDue(batch, active.segment)) this.queueCheckpoint();
      });
      this.isAppending = true;
    } catch (error) {
      this.database.store.defer(() => done(this.fail(error), undefined));
    }
  }

  /** 1 or more if the segment should end. */
  private fullnessOf({ segment, offset, entries }: OpenSegment): number {
    const { segmentBytes, segmentSlots } = this.files.limits;
    return Math.max(
      offset / segmentBytes,
      this.maySeal ? entries / segmentSlots : 0,
      Number(segment === this.retired),
    );
  }

  private isCheckpointDue({ truncatedThrough = 0 }: Persist, active: SegmentNumber): boolean {
    if (this.isTailAbove(1) || this.tail.entries.size >= this.files.limits.segmentSlots / 2) return true;
    // A replay would still read the segment that has just been retired.
    if (this.retired !== active && this.retired === this.database.head.wal?.segment) return true;
    return truncatedThrough > 0 && this.freesFiles(active, truncatedThrough);
  }

  private freesFiles(active: SegmentNumber, truncatedThrough: Slot): boolean {
    const oldestSealed = this.database.sealed.all[0]?.lastSlot ?? Number.POSITIVE_INFINITY;
    return oldestSealed <= truncatedThrough || this.segments.obsolete(active, truncatedThrough).length > 0;
  }

  private isTailAbove(checkpoints: number): boolean {
    const { checkpointBytes, checkpointWrites } = this.files.limits;
    const { bytes, writes } = this.tail;
    return bytes >= checkpoints * checkpointBytes || writes >= checkpoints * checkpointWrites;
  }

  private get hasUnrecordedHistory(): boolean {
    const { wal, historyThrough } = this.database.head;
    return this.maySeal && wal !== null && this.historyThrough > historyThrough;
  }

  private queueCheckpoint(): void {
    if (this.isCheckpointQueued) return;
    this.isCheckpointQueued = true;
    this.enqueue(this.checkpoint(), () => undefined);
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
      const next = needsNext ? yield* this.createSegment() : null;
      const { tail, active } = this;
      this.isCheckpointQueued = false;
      this.checkpointed = tail;
      this.tail = new WalTail();
      // A replay reads only the frames after this checkpoint, so it needs no byte of history. (L9)
      const history = this.maySeal && {
        historyThrough: this.historyThrough,
        ...this.saltsOf(active, this.next ?? next),
      };
      yield* this.commit({ ...tail.toUpdate(), ...history }, this.lastWrite, active);
      this.checkpointed = null;
      this.next ??= next;
    } catch (error) {
      throw this.fail(error);
    }
    this.queueSeal();
  }

  /** The replay has left no frame after the checkpoint. In a quiet cluster, no write may follow for weeks. */
  private *recordHistoryBeforeFirstWrite(): Coroutine {
    if (this.hasUnrecordedHistory) yield* this.amend({ entries: [], historyThrough: this.historyThrough });
  }

  private saltsOf(...open: readonly (OpenSegment | null)[]): Pick<DatabaseUpdate, 'salts'> {
    return this.maySeal
      ? { salts: open.flatMap((each) => (each === null ? [] : [{ segment: each.segment, salt: each.salt }])) }
      : {};
  }

  /** Writes a checkpoint, and has the files recycled or deleted that it no longer lists. */
  *commit(update: DatabaseUpdate, lastWrite: WriteNumber, { segment, offset }: WalPosition): Coroutine {
    const { database, segments } = this;
    const { head, sealed } = database;
    const truncatedThrough = Math.max(head.truncatedThrough, update.truncatedThrough ?? 0);
    const obsolete = segments.obsolete(
      segment,
      Math.max(recordsAfter(head), truncatedThrough, update.sealed?.lastSlot ?? 0),
    );
    const freed = [...sealed.through(truncatedThrough).map((each) => each.segment), ...obsolete].filter(
      (each) => each !== update.sealed?.segment,
    );
    const replacesFile = update.sealed !== undefined && update.sealed.lastSlot <= head.sealedThrough;
    segments.drop(obsolete);
    const checkpoint = { lastWrite, segment, offset, segments: segments.toRecord() };
    yield* wait((done) => database.write(update, checkpoint, done));
    // A replay looks for frames in any file from the checkpoint's on, which a repair may have written.
    const recycled = freed.filter((each) => each < segment && this.spares.offer(each));
    // A failure does no harm, and the next deletion tries again.
    if (replacesFile || recycled.length < freed.length)
      this.enqueue(this.removeUnlistedFiles(), () => undefined);
  }

  /** Changes the database, and leaves the checkpoint where it is. */
  private *amend(update: DatabaseUpdate): Coroutine {
    const { wal: checkpoint } = this.database.head;
    // Without a checkpoint, each batch of the database counts as a write of the log.
    if (checkpoint === null) throw new StoreError('io', 'a log is repaired only from cluster version 10 on');
    try {
      yield* this.commit(update, checkpoint.lastWrite, checkpoint);
    } catch (error) {
      throw this.fail(error);
    }
  }

  private queueSeal(): void {
    if (this.isSealQueued || this.nextToSeal === undefined) return;
    this.isSealQueued = true;
    // After a failure, the next checkpoint tries again.
    this.enqueue(this.seal(), (error) => {
      this.isSealQueued = false;
      if (error === null) this.queueSeal();
    });
  }

  /** The oldest segment that no replay reads, if its slots are all chosen, and the database has many records. */
  private get nextToSeal(): { readonly segment: SegmentNumber; readonly lastSlot: Slot } | undefined {
    const { head, slotCount } = this.database;
    if (!this.maySeal || head.wal === null || slotCount <= this.files.limits.segmentSlots) return undefined;
    const { segment: active, segments } = head.wal;
    const oldest = segments.find(
      ({ segment, lastSlot }) => segment < active && lastSlot > recordsAfter(head),
    );
    return oldest !== undefined && oldest.lastSlot <= head.chosenThrough ? oldest : undefined;
  }

  private *seal(): Coroutine {
    const { nextToSeal, database, files } = this;
    if (nextToSeal === undefined) return;
    yield* this.storeSealed(sealSegment(database, files, nextToSeal, this.unusedNumber));
  }

  private *storeSealed(write: Coroutine<SealedSegment>): Coroutine {
    try {
      yield* this.amend({ entries: [], sealed: yield* write });
    } catch (error) {
      // An unfinished file may have taken the space that votes need.
      this.enqueue(this.removeUnlistedFiles(), () => undefined);
      throw error;
    }
  }

  /**
   * Rule: a repair stores no slot that is truncated. (L13)
   * Why safe: a purge follows its truncation in this queue, so it finds any copy that was stored before.
   */
  private *storeCopies(copies: readonly SlotEntry[]): Coroutine {
    const { database, files } = this;
    // No replay may meet the damaged frames, and no later checkpoint may point to them.
    yield* this.checkpoint();
    const { truncatedThrough, sealedThrough, gaps } = database.head;
    const wanted = copies
      .filter(({ slot }) => slot > truncatedThrough && !isInGap(gaps, slot))
      .map((entry) => ({ ...entry, chosen: true }));
    for (const old of new Set(wanted.flatMap(({ slot }) => database.sealed.find(slot) ?? [])))
      yield* this.storeSealed(rewriteSegment(files, old, truncatedThrough, wanted, this.unusedNumber));
    const entries = wanted.filter(({ slot }) => slot > sealedThrough);
    if (entries.length > 0) yield* this.amend({ entries });
  }

  private get listedNumbers(): ReadonlySet<SegmentNumber> {
    return new Set([...this.database.sealed.all.map(({ segment }) => segment), ...this.segments.numbers]);
  }

  private get leftoverFiles(): SegmentNumber[] {
    const { listedNumbers, database } = this;
    return this.files
      .list()
      .filter((each) => each < (database.head.wal?.segment ?? 0) && !listedNumbers.has(each));
  }

  private get unusedNumber(): SegmentNumber {
    const { database, segments } = this;
    // After a close, the checkpoint names a segment that does not exist yet. Files before it may still have old frames.
    const lastUnsealed = Math.max(segments.last, (database.head.wal?.segment ?? 1) - 1);
    return database.sealed.all.reduce((last, { segment }) => Math.max(last, segment), lastUnsealed) + 1;
  }

  private *createSegment(): Coroutine<OpenSegment> {
    const { files, segments } = this;
    const segment = this.unusedNumber;
    const salt = files.randomBytes(SALT_BYTES);
    const header = encodeSegmentHeader(segment, salt);
    const recycledBytes = yield* this.recycleSpare(segment, header);
    if (recycledBytes === 0) yield* wait((done) => files.writeEnd(segment, 0, header, done));
    segments.add(segment);
    return new OpenSegment(segment, salt, files.limits, recycledBytes);
  }

  /**
   * Returns the size of the file, or 0 if there was no spare to recycle.
   *
   * Rule: a spare gets its new header, and loses its first frame, before it gets its new name. (L20)
   * Why safe: a replay or a salvage takes the salt from one of these two, so it never finds an old frame under the new name.
   */
  *recycleSpare(segment: SegmentNumber, header: Buffer): Coroutine<number> {
    const { files } = this;
    const spare = this.spares.take();
    if (spare === undefined) return 0;
    try {
      const firstBlock = Buffer.concat([header], files.limits.blockBytes);
      return yield* wait<number>((done) => files.recycle(spare, segment, firstBlock, done));
    } catch (error) {
      if (isDamage(error)) return 0;
      throw error;
    }
  }

  /** Rule: a segment is deleted or recycled only after a checkpoint that does not list it. (L6) */
  private *removeUnlistedFiles(): Coroutine {
    const kept = new Set([...this.listedNumbers, ...this.spares.numbers]);
    yield* wait((done) => this.files.removeExcept(kept, done));
  }

  /** Checkpoints can run between the steps, so a long purge delays no write. */
  private *purgeInSteps(): Coroutine {
    const segments = yield* wait<ReadonlySet<SegmentNumber>>((done) => this.enqueue(this.beginPurge(), done));
    // A repair or a sealing may meanwhile copy entries into a new file, but only those that are in use.
    for (const segment of segments) yield* wait((done) => this.enqueue(this.purgeStep(segment), done));
    yield* wait((done) => this.enqueue(this.removeUnlistedFiles(), done));
  }

  /**
   * Returns the segments to purge.
   *
   * Rule: a purge gives up the spares, recycles no file that exists when it begins, and truncates the open segments that were recycled. (L22)
   * Why safe: what is left of a file's earlier use then lies before the checkpoint, where it is cleared like all unused bytes. (L7)
   */
  private *beginPurge(): Coroutine<ReadonlySet<SegmentNumber>> {
    this.spares.excludeBefore(this.unusedNumber);
    this.spares.takeAll();
    yield* this.truncateOpenSegments();
    yield* this.checkpoint();
    return this.listedNumbers;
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
      throw this.fail(error);
    } finally {
      this.onAppended = null;
    }
  }

  private *purgeStep(segment: SegmentNumber): Coroutine {
    yield* purgeSegment(this.database, this.files, segment, this.active !== null);
  }

  /** Runs the steps when no checkpoint is running. */
  enqueue<T>(steps: Coroutine<T>, done: Done<T>): void {
    runInSerialQueue(this.queue, this.database.store, this.unlessEnded(steps), done);
  }

  private *unlessEnded<T>(steps: Coroutine<T>): Coroutine<T> {
    if (this.failure !== null) throw this.failure;
    if (this.isStopped) throw new StoreError('closed', 'the log is closed');
    return yield* steps;
  }

  private fail(error: unknown): Error {
    this.failure ??= asStoreError(error);
    return this.failure;
  }
}
