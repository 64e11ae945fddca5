/**
 * The write-ahead log (WAL), which makes the writes of the Paxos log durable and stores its entries (WAL.md has the
 * design and the rules L1 to L8). Each write is one frame that is appended to a segment file. A *checkpoint* gives the log's
 * database all writes since the last one, with pointers in place of the entries. It runs in the background.
 *
 * Rule: the log is the database, followed by the frames after its last checkpoint. (S1)
 * Why safe: a write counts only when its frame is synced, and a checkpoint is one synced batch that names the place where
 *   its writes end.
 */
import type { Done } from '@kvd/log-core';
import type { MarkerNumber, Persist, Slot } from '@kvd/paxos';
import { type Coroutine, run, runInSerialQueue, wait } from '../coroutines.js';
import { SerialQueue } from '../database/serial-queue.js';
import { asStoreError, StoreError } from '../errors.js';
import type { LogDatabase } from '../log/log-database.js';
import type { LogUpdate, StoredEntry, WalPosition } from '../log/log-records.js';
import { planPurge, purgeSegment, type SegmentPurge } from './purge.js';
import { encodeSegmentHeader, FIRST_FRAME_OFFSET, FrameEncoder, SALT_BYTES } from './segment-format.js';
import { SegmentTable } from './segment-table.js';
import type { SegmentNumber, WalFiles } from './wal-files.js';
import { WalTail } from './wal-tail.js';

/** Writes wait when this many checkpoints are overdue. That limits the work of a replay. */
const OVERDUE_CHECKPOINTS_MAX = 8;
/** A frame that is larger than this fraction of the preallocation gains too little from it to be written twice. */
const PREALLOCATED_FRACTION_MAX = 1 / 8;
/** The preallocation doubles from this size on, so that a replica that restarts often leaves only small segments. */
const FIRST_PREALLOCATION_BYTES = 4096;

/** A segment that this process has created. `offset` is where the next frame goes. */
interface OpenSegment extends WalPosition {
  readonly salt: Buffer;
  offset: number;
  fileBytes: number;
}

export class WriteAheadLog {
  lastWrite: MarkerNumber;
  /** The first failure. No write or checkpoint follows it. */
  failure: Error | null = null;
  /** Counts the checkpoints. After one, a pointer that was read before it may lead to deleted bytes. */
  checkpoints = 0;
  tail = new WalTail();
  /** The writes of the checkpoint in flight. */
  private checkpointed: WalTail | null = null;
  /** Null until the first write. */
  active: OpenSegment | null = null;
  /** The next segment, once the database lists it. */
  private spare: OpenSegment | null = null;
  readonly segments: SegmentTable;
  private readonly encoder = new FrameEncoder();
  /** Checkpoints, and everything else that changes the database or the set of files. */
  private readonly queue = new SerialQueue();
  private isCheckpointQueued = false;
  private isStopped = false;

  constructor(
    readonly database: LogDatabase,
    readonly files: WalFiles,
  ) {
    this.lastWrite = database.lastWrite;
    this.segments = new SegmentTable(database.head.wal);
  }

  /** Looks up the entries that the database may not have yet. A later checkpoint does not affect the result. (L1) */
  recentEntries(): (slot: Slot) => StoredEntry | undefined {
    const { tail, checkpointed } = this;
    return (slot) => tail.entries.get(slot) ?? checkpointed?.entries.get(slot);
  }

  /** Writes the batch with the number `lastWrite + 1`. Only one write may be in flight. */
  write(batch: Persist, done: Done<void>): void {
    if (this.active === null) this.enqueue(this.begin(batch), done);
    else if (this.isTailAbove(OVERDUE_CHECKPOINTS_MAX)) this.whenIdle(() => this.append(batch, done));
    else this.append(batch, done);
  }

  /** Like write(), for a log that must remain readable by releases without segments: only the database gets the batch. */
  bypass(batch: Persist, done: Done<void>): void {
    this.database.write(batch, null, (error) => {
      if (error === null) this.lastWrite += 1;
      done(error, undefined);
    });
  }

  /** Removes the bytes of truncated and overwritten entries from the segments, and their pointers from the database. */
  purge(done: Done<void>): void {
    run(this.database.store, this.purgeInSteps(), done);
  }

  /** Calls `done` when the step in progress and those queued so far have ended. No further one begins. */
  stop(done: () => void): void {
    this.whenIdle(() => {
      this.isStopped = true;
      done();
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
      const first = yield* this.createSegment();
      yield* this.commit(batch, this.lastWrite + 1, first);
      this.lastWrite += 1;
      this.active = first;
    } catch (error) {
      throw this.fail(error);
    }
    this.enqueue(this.removeUnlistedFiles(), () => undefined);
  }

  private append(batch: Persist, done: Done<void>): void {
    const { files, encoder } = this;
    const { segmentBytes, preallocateBytes } = files.limits;
    try {
      if (this.failure !== null) throw this.failure;
      if (this.spare !== null && (this.active as OpenSegment).offset >= segmentBytes) {
        this.active = this.spare;
        this.spare = null;
      }
      const active = this.active as OpenSegment;
      const frame = encoder.encode(this.lastWrite + 1, batch, active, active.salt);
      // When a file grows, its sync also has to write the new size, which doubles the time of a small write.
      const preallocates =
        active.offset + frame.length > active.fileBytes &&
        frame.length <= preallocateBytes * PREALLOCATED_FRACTION_MAX;
      const zeroBytes = Math.min(preallocateBytes, Math.max(FIRST_PREALLOCATION_BYTES, active.offset));
      const bytes = encoder.bytesOf(frame, preallocates ? zeroBytes : 0);
      files.write(active.segment, active.offset, bytes, (error) => {
        // A checkpoint may have failed meanwhile.
        if (error !== null || this.failure !== null) return done(this.fail(error), undefined);
        active.fileBytes = Math.max(active.fileBytes, active.offset + bytes.length);
        active.offset += frame.length;
        this.lastWrite += 1;
        this.segments.add(active.segment, frame.pointers);
        this.tail.add(batch, frame.pointers, frame.length);
        done(null, undefined);
        if (this.isCheckpointDue(batch, active.segment)) this.queueCheckpoint();
      });
    } catch (error) {
      this.database.store.defer(() => done(this.fail(error), undefined));
    }
  }

  private isCheckpointDue({ truncatedThrough = 0 }: Persist, active: SegmentNumber): boolean {
    return (
      this.isTailAbove(1) ||
      (truncatedThrough > 0 && this.segments.obsolete(active, truncatedThrough).length > 0)
    );
  }

  private isTailAbove(checkpoints: number): boolean {
    const { checkpointBytes, checkpointWrites } = this.files.limits;
    const { bytes, writes } = this.tail;
    return bytes >= checkpoints * checkpointBytes || writes >= checkpoints * checkpointWrites;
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
    if (this.active === null || this.tail.writes === 0) return;
    try {
      const needsSpare = this.spare === null && this.active.offset >= this.files.limits.segmentBytes / 2;
      const spare = needsSpare ? yield* this.createSegment() : null;
      const { tail } = this;
      this.isCheckpointQueued = false;
      this.checkpointed = tail;
      this.tail = new WalTail();
      const dropsSegments = yield* this.commit(tail.toUpdate(), this.lastWrite, this.active);
      this.checkpointed = null;
      this.spare ??= spare;
      // A failure does no harm, and the next deletion tries again.
      if (dropsSegments) this.enqueue(this.removeUnlistedFiles(), () => undefined);
    } catch (error) {
      throw this.fail(error);
    }
  }

  /** Writes a checkpoint. Returns true if it no longer lists some segments. */
  *commit(update: LogUpdate, lastWrite: MarkerNumber, { segment, offset }: WalPosition): Coroutine<boolean> {
    const { database, segments } = this;
    const truncatedThrough = Math.max(database.head.truncatedThrough, update.truncatedThrough ?? 0);
    const obsolete = segments.obsolete(segment, truncatedThrough);
    segments.drop(obsolete);
    const checkpoint = { lastWrite, segment, offset, segments: segments.toRecord() };
    yield* wait((done) => database.write(update, checkpoint, done));
    this.checkpoints += 1;
    return obsolete.length > 0;
  }

  private *createSegment(): Coroutine<OpenSegment> {
    const { files, segments } = this;
    const segment = segments.next;
    const salt = files.randomBytes(SALT_BYTES);
    yield* wait((done) => files.create(segment, encodeSegmentHeader(segment, salt), done));
    segments.add(segment);
    return { segment, salt, offset: FIRST_FRAME_OFFSET, fileBytes: FIRST_FRAME_OFFSET };
  }

  /** Rule: a segment is deleted only after a checkpoint that does not list it. (L6) */
  private *removeUnlistedFiles(): Coroutine {
    yield* wait((done) => this.files.removeExcept(this.segments.numbers, done));
  }

  /** Checkpoints can run between the steps, so a long purge delays no write. */
  private *purgeInSteps(): Coroutine {
    yield* wait((done) => this.enqueue(this.checkpoint(), done));
    const purges = yield* wait<SegmentPurge[]>((done) => this.enqueue(this.planPurge(), done));
    for (const purge of purges) yield* wait((done) => this.enqueue(this.purgeIfListed(purge), done));
    yield* wait((done) => this.enqueue(this.removeUnlistedFiles(), done));
  }

  private *planPurge(): Coroutine<SegmentPurge[]> {
    return yield* planPurge(this.database, this.active !== null);
  }

  private *purgeIfListed(purge: SegmentPurge): Coroutine {
    if (this.segments.numbers.has(purge.segment)) yield* purgeSegment(this.files, purge);
  }

  private enqueue<T>(steps: Coroutine<T>, done: Done<T>): void {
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
