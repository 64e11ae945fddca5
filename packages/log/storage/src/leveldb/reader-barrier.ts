/**
 * Works around a LevelDB compaction bug by delaying certain writes while older readers (snapshots) are open. LevelStore
 * reports every reader and every write to its ReaderBarrier. A reader is "stale" if a write has completed since the
 * reader was created. The memtable is LevelDB's in-memory write buffer, and "WAL file" means one of LevelDB's own log
 * files. DoCompactionWork and MakeRoomForWrite are functions in LevelDB's source.
 *
 * The bug: LevelDB 1.20, which classic-level bundles, can resurrect deleted or overwritten values (google/leveldb#320).
 * While a reader is open, a compaction keeps two versions of a key. It may end one table after the newer version and
 * start the next with the older one. A later compaction may then move only the first table down a level. From then on
 * LevelDB finds the older version first. If the newer one was a deletion, it is dropped on the last level, and the old
 * value reappears permanently.
 *
 * Rule: a write that may find the memtable full, or a manual compaction, starts only when every open reader was created
 *   after the last write completed.
 * Why safe: no compaction then keeps two versions of a key.
 * - DoCompactionWork drops a version if there is a newer one that the oldest reader can see. So it keeps two versions
 *   only if a table contains data newer than some reader.
 * - A table is built from a memtable that was replaced. Only MakeRoomForWrite replaces it: at the start of a write that
 *   finds it full (memtable-estimate.ts), or for a manual compaction. By the rule, every open reader then sees
 *   everything in it. Later readers see more.
 * - When a database opens, its WAL files become tables before any read.
 * - A new table may hold several versions of a key, but it moves down the levels as a whole until a compaction leaves
 *   one version. In level 0, LevelDB compacts overlapping tables together.
 *
 * To bound the write stall, a reader that is still open after `READER_WAIT_MS` continues on a copy of the database
 * (level-copy.ts). The copy matches the reader's snapshot: by the same rule, everything written since is still in the
 * newest WAL file and can be left out.
 */
import { readFile } from 'node:fs/promises';
import { join } from 'node:path';
import { clearTimeout, setTimeout } from '@kvd/socket/timers';
import type { StoreOp } from '../database/ordered-store.js';
import { asStoreError } from '../errors.js';
import { LevelCopy } from './level-copy.js';
import type { Database } from './level-database.js';
import { type LevelRangeReader, readInterruptedError } from './level-range-reader.js';
import { MemtableEstimate } from './memtable-estimate.js';
import { batchFromEnd, operationsOf, levelLogFiles } from './level-log-file.js';

/**
 * How long a write waits for stale readers to close before they are moved to a copy. A page of a scan takes a few
 * milliseconds.
 */
const READER_WAIT_MS = 200;
/** The further wait if no copy can be made, for instance on a full disk. Readers still open after it fail. */
const READER_WAIT_WITHOUT_COPY_MS = 5_000;

/** The position of a reader's snapshot in the sequence of writes. */
interface ReaderPosition {
  /** Number of writes that had completed when the reader was created. */
  readonly writes: number;
  /** True if a write was in flight, which the reader may or may not see. */
  readonly wasWriteInFlight: boolean;
}

export class ReaderBarrier {
  private readonly positions = new Map<LevelRangeReader, ReaderPosition>();
  private readonly copies = new Set<LevelCopy>();
  /** Number of writes that have completed. */
  private completedWrites = 0;
  private isWriting = false;
  private readonly memtable: MemtableEstimate;
  /** The newest WAL file; tracked only while the memtable may be full. */
  private logFile: string | null = null;
  /** Set while a write waits for readers to finish. Called whenever a reader is removed. */
  private onRemoved: (() => void) | null = null;

  /** `openCopy` opens a copy of the database in another directory. */
  constructor(
    private readonly location: string,
    writeBufferBytes: number,
    private readonly openCopy: (directory: string) => Promise<Database>,
  ) {
    this.memtable = new MemtableEstimate(writeBufferBytes);
  }

  add(reader: LevelRangeReader): void {
    this.positions.set(reader, { writes: this.completedWrites, wasWriteInFlight: this.isWriting });
  }

  remove(reader: LevelRangeReader): void {
    this.positions.delete(reader);
    this.onRemoved?.();
  }

  /** Calls `task` as soon as the rule allows a write, usually immediately. No other write may be in flight. */
  beforeWrite(task: () => void): void {
    if (this.memtable.mayBeFull) this.beforeMemtableSwitch(task);
    else task();
  }

  /** Calls `task` as soon as the rule allows an operation that replaces the memtable. */
  beforeMemtableSwitch(task: () => void): void {
    if (this.staleReaders().length === 0) task();
    else void this.drainStaleReaders().then(task);
  }

  onWriteStart(): void {
    this.isWriting = true;
    if (this.memtable.mayBeFull) this.logFile ??= lastLevelLogFile(this.location);
  }

  /**
   * Called after each write, including a failed one, which may be partly on disk. `bytes` is the space that the write
   * takes in the memtable (`memtableBytesOf()`).
   */
  onWriteEnd(bytes: number): void {
    this.isWriting = false;
    // An empty batch is not written.
    if (bytes > 0) this.completedWrites += 1;
    // LevelDB starts a new WAL file with each new memtable.
    if (this.logFile !== null && (lastLevelLogFile(this.location) ?? this.logFile) !== this.logFile)
      this.onMemtableReplaced();
    this.memtable.add(bytes);
  }

  /** Called when LevelDB has switched to a new memtable. */
  onMemtableReplaced(): void {
    this.memtable.reset();
    this.logFile = null;
  }

  /** Called when the database is closed. */
  async close(): Promise<void> {
    this.positions.clear();
    await Promise.all([...this.copies].map((copy) => copy.close()));
  }

  /** Readers whose snapshots are older than the last write. */
  private staleReaders(): readonly LevelRangeReader[] {
    if (this.positions.size === 0) return [];
    return [...this.positions]
      .filter(([, { writes }]) => writes < this.completedWrites)
      .map(([reader]) => reader);
  }

  /** Resolves once no stale reader holds a snapshot: each has closed, moved to a copy, or been made to fail. */
  private async drainStaleReaders(): Promise<void> {
    await this.waitForStaleReaders(READER_WAIT_MS);
    const stale = this.staleReaders();
    if (stale.length === 0) return;
    try {
      await this.moveToCopies(stale);
    } catch (error) {
      await this.waitForStaleReaders(READER_WAIT_WITHOUT_COPY_MS);
      await Promise.all(
        this.staleReaders().map((reader) => reader.fail(readInterruptedError(asStoreError(error)))),
      );
    }
  }

  private waitForStaleReaders(timeoutMs: number): Promise<void> {
    return new Promise((resolve) => {
      const end = (): void => {
        clearTimeout(timer);
        this.onRemoved = null;
        resolve();
      };
      const timer = setTimeout(end, timeoutMs);
      this.onRemoved = () => {
        if (this.staleReaders().length === 0) end();
      };
    });
  }

  /** Groups the readers by how many writes they see, and moves each group to a copy with exactly those writes. */
  private async moveToCopies(stale: readonly LevelRangeReader[]): Promise<void> {
    const walName = lastLevelLogFile(this.location);
    const walBytes = walName === null ? Buffer.alloc(0) : await readFile(join(this.location, walName));
    const readersByVisibleWrites = new Map<number, LevelRangeReader[]>();
    for (const reader of stale) {
      const position = this.positions.get(reader);
      if (position === undefined) continue;
      // `nextWrite` is the first write that completed after the reader's creation. If that write was in flight at the
      // time, the snapshot may include it. To find out, read the write's keys through the reader.
      const nextWrite = batchFromEnd(walBytes, this.completedWrites - position.writes);
      const visibleWrites =
        position.writes +
        (position.wasWriteInFlight && (await seesWrite(reader, operationsOf(nextWrite))) ? 1 : 0);
      this.positions.set(reader, { writes: visibleWrites, wasWriteInFlight: false });
      // The reader has seen all writes, so it needs no copy.
      if (visibleWrites === this.completedWrites) continue;
      readersByVisibleWrites.set(visibleWrites, [
        ...(readersByVisibleWrites.get(visibleWrites) ?? []),
        reader,
      ]);
    }
    for (const [visibleWrites, readers] of readersByVisibleWrites) {
      const copy = await LevelCopy.create(
        this.location,
        this.completedWrites - visibleWrites,
        this.openCopy,
        (closed) => this.copies.delete(closed),
      );
      this.copies.add(copy);
      // Hold a reference while the readers move, so that the copy is removed if they were all closed in the meantime.
      copy.retain();
      await Promise.all(readers.map((reader) => reader.moveTo(copy)));
      copy.release();
    }
  }
}

/**
 * True if the reader sees the effects of a write. Also true if the write changed nothing, which makes no difference.
 */
async function seesWrite(reader: LevelRangeReader, writtenOps: readonly StoreOp[]): Promise<boolean> {
  const lastOpByKey = new Map<string, StoreOp>();
  for (const op of writtenOps) lastOpByKey.set(op.key.toString('latin1'), op);
  const ops = [...lastOpByKey.values()];
  const keys = ops.map(({ key }) => key);
  const visibleValues = await new Promise<readonly (Buffer | undefined)[]>((resolve, reject) => {
    reader.getMany(keys, (error, records) => {
      if (error === null) resolve(records);
      // The reader was closed, so the result does not matter.
      else if (reader.isClosed) resolve([]);
      else reject(error);
    });
  });
  return ops.every(({ value }, i) =>
    value === null ? visibleValues[i] === undefined : visibleValues[i]?.equals(value),
  );
}

/** The name of the newest WAL file. Null if there is none, or if the directory cannot be read. */
export function lastLevelLogFile(location: string): string | null {
  try {
    return levelLogFiles(location).at(-1) ?? null;
  } catch {
    return null;
  }
}
