/**
 * Keeps the segment files and the database's list of them in step. It creates a segment, from a spare if there is one. It
 * commits the batches that change the list, and then recycles or deletes the files that are no longer on it.
 *
 * Rule: a segment is deleted or recycled only after a checkpoint that does not list it. (L6)
 * Why safe: no pointer and no replay needs it then.
 *
 * The coroutines must run in the background queue.
 */
import type { Slot, WriteNumber } from '@kvd/paxos';
import { type Coroutine, failureOf, wait } from '../coroutines.js';
import { isDamage, StoreError } from '../errors.js';
import type { LogDatabase } from './log-database.js';
import { type DatabaseUpdate, recordsAfter, type WalPosition } from '../records/log-records.js';
import type { BackgroundQueue } from './background-queue.js';
import { OpenSegment } from './open-segment.js';
import { encodeSegmentHeader, SALT_BYTES } from './segment-format.js';
import { SegmentTable } from './segment-table.js';
import { SpareSegments } from './spare-segments.js';
import type { SegmentNumber, WalFiles } from './wal-files.js';

export class SegmentManager {
  readonly unsealed: SegmentTable;
  readonly spares: SpareSegments;

  constructor(
    private readonly database: LogDatabase,
    private readonly files: WalFiles,
    private readonly queue: BackgroundQueue,
  ) {
    this.unsealed = new SegmentTable(database.head.wal);
    this.spares = new SpareSegments(files.limits.spareSegments);
  }

  get listedNumbers(): ReadonlySet<SegmentNumber> {
    return new Set([...this.database.sealed.all.map(({ segment }) => segment), ...this.unsealed.numbers]);
  }

  get unusedNumber(): SegmentNumber {
    const { database, unsealed } = this;
    // After a close, the checkpoint names a segment that does not exist yet. Files before it may still have old frames.
    const lastUnsealed = Math.max(unsealed.last, (database.head.wal?.segment ?? 1) - 1);
    return database.sealed.all.reduce((last, { segment }) => Math.max(last, segment), lastUnsealed) + 1;
  }

  /** True if a checkpoint with this truncation would free a file. */
  freesFiles(active: SegmentNumber, truncatedThrough: Slot): boolean {
    const oldestSealed = this.database.sealed.all[0]?.lastSlot ?? Number.POSITIVE_INFINITY;
    return oldestSealed <= truncatedThrough || this.unsealed.obsolete(active, truncatedThrough).length > 0;
  }

  /** The next commit lists the new segment. */
  *create(): Coroutine<OpenSegment> {
    const { files } = this;
    const segment = this.unusedNumber;
    const salt = files.randomBytes(SALT_BYTES);
    const header = encodeSegmentHeader(segment, salt);
    const recycledBytes = yield* this.recycleSpare(segment, header);
    if (recycledBytes === 0) yield* wait((done) => files.writeEnd(segment, 0, header, done));
    this.unsealed.add(segment);
    return new OpenSegment(segment, salt, files.limits, recycledBytes);
  }

  /**
   * Returns the size of the file, or 0 if there was no spare to recycle.
   *
   * Rule: a spare gets its new header, and loses its first frame, before it gets its new name. (L20)
   * Why safe: a replay or a salvage takes the salt from one of these two, so it never finds an old frame under the new name.
   */
  private *recycleSpare(segment: SegmentNumber, header: Buffer): Coroutine<number> {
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

  /** Writes a checkpoint, and has the files recycled or deleted that it no longer lists. */
  *commit(update: DatabaseUpdate, lastWrite: WriteNumber, { segment, offset }: WalPosition): Coroutine {
    const { database, unsealed } = this;
    const { head, sealed } = database;
    const truncatedThrough = Math.max(head.truncatedThrough, update.truncatedThrough ?? 0);
    const obsolete = unsealed.obsolete(
      segment,
      Math.max(recordsAfter(head), truncatedThrough, update.sealed?.lastSlot ?? 0),
    );
    const freed = [...sealed.through(truncatedThrough).map((each) => each.segment), ...obsolete].filter(
      (each) => each !== update.sealed?.segment,
    );
    const replacesFile = update.sealed !== undefined && update.sealed.lastSlot <= head.sealedThrough;
    unsealed.drop(obsolete);
    const checkpoint = { lastWrite, segment, offset, segments: unsealed.toRecord() };
    yield* wait((done) => database.write(update, checkpoint, done));
    // A replay looks for frames in any file from the checkpoint's on, which a repair may have written.
    const recycled = freed.filter((each) => each < segment && this.spares.offer(each));
    if (replacesFile || recycled.length < freed.length) this.queueRemoval();
  }

  /** Changes the database, and leaves the checkpoint where it is. */
  *amend(update: DatabaseUpdate): Coroutine {
    const { wal: checkpoint } = this.database.head;
    // Without a checkpoint, each batch of the database counts as a write of the log.
    if (checkpoint === null) throw new StoreError('io', 'a log is repaired only once it has a segment');
    try {
      yield* this.commit(update, checkpoint.lastWrite, checkpoint);
    } catch (error) {
      throw this.queue.fail(error);
    }
  }

  /** A failure does no harm, and the next removal tries again. */
  queueRemoval(): void {
    this.queue.run(this.removeUnlisted());
  }

  *removeUnlisted(): Coroutine {
    const kept = new Set([...this.listedNumbers, ...this.spares.numbers]);
    yield* wait((done) => this.files.removeExcept(kept, done));
  }

  /** After a crash, these are the spares of the last process. The disk may have no other space. (L23) */
  *removeLeftovers(): Coroutine {
    const { listedNumbers, database, files } = this;
    const leftovers = files
      .list()
      .filter((each) => each < (database.head.wal?.segment ?? 0) && !listedNumbers.has(each));
    if (leftovers.length > 0) yield* failureOf((done) => files.remove(leftovers, done));
  }

  /** This also works after a failure, when the disk may be full. What it cannot delete is left to the next start. */
  deleteSpares(done: () => void = () => undefined): void {
    this.queue.runRegardless((release) => {
      const spares = this.spares.takeAll();
      const finish = (): void => {
        done();
        release();
      };
      if (spares.length === 0) finish();
      else this.files.remove(spares, finish);
    });
  }

  /** No file that exists now becomes a spare. (L22) */
  excludeFromRecycling(): void {
    this.spares.excludeBefore(this.unusedNumber);
  }
}
