/**
 * WAL replay: at startup and after a failure, gives the log's database the writes that only the write-ahead log has. It
 * must run before the log is loaded.
 *
 * Rule: the writes after the last checkpoint have consecutive numbers, and only the last may be incomplete. (L2)
 * Why safe: a write begins only when the one before it is on disk. So a later frame proves that an incomplete one is
 *   damaged, and not torn. For the last write, the ack file is that proof (verify-log.ts).
 */
import type { Done } from '@kvd/log-core';
import type { WriteNumber } from '@kvd/paxos';
import type { OrderedStore } from '../database/ordered-store.js';
import { asStoreError, damaged, isDamage } from '../errors.js';
import { LogDatabase } from './log-database.js';
import { loadLog, readHead } from './log-loader.js';
import {
  type LogUpdate,
  lastWriteOf,
  type StoredLogHead,
  type WalCheckpoint,
  type WalPosition,
} from '../records/log-records.js';
import { readEntriesSync } from './entry-runs.js';
import { migrateAheadFile } from './ahead-file.js';
import {
  FIRST_FRAME_OFFSET,
  type Frame,
  framesIn,
  SALT_BYTES,
  saltOf,
  wholeSectors,
} from './segment-format.js';
import { SegmentTable } from './segment-table.js';
import type { SegmentNumber, WalFiles } from './wal-files.js';
import { WalTail } from './wal-tail.js';

export class WalReplay {
  constructor(
    private readonly store: OrderedStore,
    readonly files: WalFiles,
  ) {}

  /** Errors: StoreError damaged; or a disk error. `done` may be called at once. */
  run(done: Done<void>): void {
    migrateAheadFile(this.store, this.files, (error) =>
      error === null ? this.replay(done) : done(error, undefined),
    );
  }

  private replay(done: Done<void>): void {
    const { store, files } = this;
    let missing: ReturnType<WalReplay['missingWrites']>;
    try {
      missing = this.missingWrites();
    } catch (error) {
      return store.defer(() => done(asStoreError(error), undefined));
    }
    if (missing === null) return done(null, undefined);
    const { update, checkpoint } = missing;
    loadLog(store, files, (error, loaded) => {
      if (loaded === null) done(error, undefined);
      else new LogDatabase(store, loaded).write(update, checkpoint, done);
    });
  }

  /**
   * Rule: the entries of the last write are copied into the database. (L3)
   * Why: its sync may have failed or been interrupted, so it may be only in the page cache.
   *
   * Rule: a log stays in the format of the release that wrote it. Only one of 0.8.0 has frames and no salts. (L8)
   * Why: verification replays the log before the directory's cluster version is raised, and the start may still be refused.
   */
  private missingWrites(): { readonly update: LogUpdate; readonly checkpoint: WalCheckpoint } | null {
    const stored = readHead(this.store);
    const frames = this.completeFrames(stored.head, lastWriteOf(stored));
    const last = frames.at(-1);
    if (last === undefined) return null;
    const segments = new SegmentTable(stored.head.wal);
    const tail = new WalTail();
    for (const frame of frames) {
      const { update, end } = frame;
      segments.add(end.segment, update.entries);
      // Release 0.8.0 cannot read a pointer with that checksum.
      const pointers =
        stored.head.salts.length > 0
          ? update.entries
          : update.entries.map((each) => ({ ...each, valueCrc: 0 }));
      tail.add(update, frame === last ? readEntriesSync(this.files, pointers) : pointers, 0);
    }
    // Nothing is appended to that segment again (L4), and release 0.8.0 expects a whole sector.
    const { segment, offset } = last.end;
    const checkpoint = {
      lastWrite: last.number,
      segment,
      offset: wholeSectors(offset),
      segments: segments.toRecord(),
    };
    return { update: tail.toUpdate(), checkpoint };
  }

  /** The frames of the writes after `lastWrite`. @throws StoreError damaged */
  completeFrames(head: StoredLogHead, lastWrite: WriteNumber): Frame[] {
    return [...this.framesAfter(head, lastWrite)];
  }

  protected *framesAfter(
    { wal: checkpoint, salts }: StoredLogHead,
    lastWrite: WriteNumber,
  ): Generator<Frame> {
    const existing = this.files.list();
    const listed = new Set(checkpoint?.segments.map(({ segment }) => segment));
    // An earlier segment is needed only if it has votes, which verification reads.
    const lost = [...listed].find(
      (segment) => segment >= (checkpoint?.segment ?? 0) && !existing.includes(segment),
    );
    if (lost !== undefined) throw damaged(`WAL segment ${lost} is missing`);
    let expected = lastWrite + 1;
    // A segment that is not listed has frames only if the database has lost checkpoints.
    for (const segment of existing.filter((each) => each >= (checkpoint?.segment ?? 0))) {
      const offset = segment === checkpoint?.segment ? checkpoint.offset : FIRST_FRAME_OFFSET;
      const salt = salts.find((each) => each.segment === segment)?.salt;
      const found = listed.has(segment)
        ? readFrames(this.files, segment, offset, salt)
        : this.framesOfUnlisted(segment);
      if (found === null && listed.has(segment))
        throw damaged(`the header of WAL segment ${segment} is corrupt`);
      for (const frame of found ?? []) {
        if (frame.number !== expected)
          throw damaged(`write ${expected} is missing: the WAL continues with write ${frame.number}`);
        if (!frame.isComplete) continue;
        expected += 1;
        yield frame;
      }
    }
  }

  /** The file may be a sealed segment that a repair has written. Its damage is no reason to distrust the votes. */
  private framesOfUnlisted(segment: SegmentNumber): Frame[] | null {
    try {
      return readFrames(this.files, segment, FIRST_FRAME_OFFSET);
    } catch (error) {
      if (isDamage(error)) return null;
      throw error;
    }
  }
}

/** Replays the writes before the first damaged one. The log is then as it once was, so it may be read, but must not vote. */
export class PartialWalReplay extends WalReplay {
  override completeFrames(head: StoredLogHead, lastWrite: WriteNumber): Frame[] {
    const frames: Frame[] = [];
    try {
      for (const frame of this.framesAfter(head, lastWrite)) frames.push(frame);
    } catch (error) {
      if (!isDamage(error)) throw error;
    }
    return frames;
  }
}

/** The frames of a segment from `offset` on. Null if the salt is unknown, and the header is not intact. @throws StoreError */
export function readFrames(
  files: WalFiles,
  segment: SegmentNumber,
  offset: number,
  knownSalt?: Uint8Array,
): Frame[] | null {
  const salt = knownSalt ?? saltOf(segment, files.readSync(segment, { start: 0, end: FIRST_FRAME_OFFSET }));
  if (salt === null) return null;
  try {
    const bytes = files.readSync(segment, { start: offset, end: Number.POSITIVE_INFINITY });
    return [...framesIn(bytes, { segment, offset }, salt)];
  } catch (error) {
    const frames = isDamage(error) ? framesBeforeUnreadableBlock(files, { segment, offset }, salt) : null;
    if (frames === null) throw error;
    return frames;
  }
}

/**
 * Returns null if the block may have a frame.
 *
 * Rule: an unreadable block is no damage if it lies beyond the place of the next frame, and no frame begins there. (L24)
 * Why safe: a frame begins where the last one ends, or at the next block. So nothing was written further on.
 * Why it matters: the rest of a recycled segment has not been written since the file was history.
 */
function framesBeforeUnreadableBlock(files: WalFiles, start: WalPosition, salt: Uint8Array): Frame[] | null {
  const { blockBytes } = files.limits;
  const nextBlock = (offset: number): number => (Math.floor(offset / blockBytes) + 1) * blockBytes;
  const blocks: Buffer[] = [];
  try {
    for (let at = start.offset; blocks.at(-1)?.length !== 0; at = nextBlock(at))
      blocks.push(files.readSync(start.segment, { start: at, end: nextBlock(at) }));
  } catch (error) {
    if (!isDamage(error)) throw error;
  }
  const bytes = Buffer.concat(blocks);
  const frames = [...framesIn(bytes, start, salt)];
  const end = frames.at(-1)?.end.offset ?? start.offset;
  const hasNextPlace = start.offset + bytes.length >= nextBlock(end) + blockBytes;
  return hasNextPlace && !bytes.includes(salt, end - start.offset) ? frames : null;
}

/** For salvage. If the segment's header is damaged, it takes the salt from the first frame. @throws StoreError */
export function salvageFrames(
  files: WalFiles,
  segment: SegmentNumber,
  offset: number,
  knownSalt?: Uint8Array,
): Frame[] {
  const frames = readFrames(files, segment, offset, knownSalt);
  if (frames !== null) return frames;
  const bytes = files.readSync(segment, { start: offset, end: Number.POSITIVE_INFINITY });
  const salt = files.readSync(segment, { start: FIRST_FRAME_OFFSET, end: FIRST_FRAME_OFFSET + SALT_BYTES });
  return salt.some((byte) => byte !== 0) ? [...framesIn(bytes, { segment, offset }, salt)] : [];
}
