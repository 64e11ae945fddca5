/**
 * Decides when a LevelDB may be written to while there are readers.
 *
 * The fault: LevelDB 1.20, which classic-level contains, can bring back deleted or overwritten values
 * (google/leveldb#320). While a reader is open, a compaction keeps two versions of a key. It may end one
 * table after the newer version and begin the next with the older one. A later compaction may then move only
 * the first table down a level. From then on LevelDB finds the older version first. If the newer one was a
 * deletion, it disappears on the last level, and the old value is back for good.
 *
 * Rule: a write that may find the memory table full, or a compaction that we ask for, begins only when every
 *   open reader was made after the last write had ended.
 * Why safe: then no compaction keeps two versions of a key.
 *   - DoCompactionWork drops a version if there is a newer one that the oldest reader can see. So it keeps
 *     two versions only if a table has something newer than a reader.
 *   - A table is made of a memory table that was replaced. Only MakeRoomForWrite replaces it: at the
 *     beginning of a write that finds it full (memory-table.ts), or for a compaction that was asked for. By
 *     the rule, every open reader then sees everything in it. Later readers see more.
 *   - When a database opens, its write-ahead files become tables before anybody reads.
 *   - A new table may hold several versions of a key, but it moves down the levels as a whole until a
 *     compaction leaves one version. In level 0, LevelDB compacts overlapping tables together.
 *
 * So that writes do not wait long, a reader that is still open after PATIENCE_MS goes on in a copy of the
 * database (level-copy.ts). The copy shows what the reader saw: by the same rule, everything written since is
 * still in the last write-ahead file and can be left out.
 */
import { readFile } from 'node:fs/promises';
import { join } from 'node:path';
import type { StoreOp } from '../database/ordered-store.js';
import { asStoreError } from '../errors.js';
import { LevelCopy } from './level-copy.js';
import type { Database } from './level-database.js';
import { type LevelRangeReader, lostPlace } from './level-reader.js';
import { MemoryTable } from './memory-table.js';
import { batchFromEnd, operationsOf, writeAheadFiles } from './write-ahead-file.js';

/** A page of a scan takes some milliseconds. */
const PATIENCE_MS = 200;
/** Used if no copy can be made, for instance on a full disk. */
const PATIENCE_WITHOUT_COPY_MS = 5_000;

/** Where a reader reads: in the database itself, or in a copy. */
interface Place {
  /** Number of writes that had ended when it was made. */
  readonly writes: number;
  /** True if a write was under way: the reader may see it or not. */
  readonly isUnsure: boolean;
}

export class LevelReaders {
  private readonly open = new Map<LevelRangeReader, Place>();
  private readonly copies = new Set<LevelCopy>();
  private writes = 0;
  private isWriting = false;
  private readonly memory: MemoryTable;
  /** The last write-ahead file; only known while the memory table may be full. */
  private file: string | null = null;
  /** Called when a reader was removed, while a write waits for that. */
  private onRemoved: (() => void) | null = null;

  /** `openCopy` opens the database in another folder. */
  constructor(
    private readonly location: string,
    writeBufferBytes: number,
    private readonly openCopy: (place: string) => Promise<Database>,
  ) {
    this.memory = new MemoryTable(writeBufferBytes);
  }

  add(reader: LevelRangeReader): void {
    this.open.set(reader, { writes: this.writes, isUnsure: this.isWriting });
  }

  remove(reader: LevelRangeReader): void {
    this.open.delete(reader);
    this.onRemoved?.();
  }

  /** Calls `task` as soon as the rule allows a write, usually at once. No other write may be under way. */
  beforeWrite(task: () => void): void {
    if (this.memory.mayBeFull) this.beforeReplacing(task);
    else task();
  }

  /** Calls `task` as soon as the rule allows an operation that replaces the memory table. */
  beforeReplacing(task: () => void): void {
    if (this.late().length === 0) task();
    else void this.clear().then(task);
  }

  writeBegins(): void {
    this.isWriting = true;
    if (this.memory.mayBeFull) this.file ??= lastWriteAheadFile(this.location);
  }

  /**
   * Called after each write, also after a failed one, which may be on disk in part. `bytes`: sum of memoryOf.
   */
  writeEnded(bytes: number): void {
    this.isWriting = false;
    // An empty batch is not written.
    if (bytes > 0) this.writes += 1;
    // LevelDB begins a new write-ahead file with each new memory table.
    if (this.file !== null && (lastWriteAheadFile(this.location) ?? this.file) !== this.file) this.replaced();
    this.memory.add(bytes);
  }

  /** Called when LevelDB has a new memory table. */
  replaced(): void {
    this.memory.replaced();
    this.file = null;
  }

  /** Called when the database is closed. */
  async close(): Promise<void> {
    this.open.clear();
    await Promise.all([...this.copies].map((copy) => copy.close()));
  }

  /** Readers that do not see everything that was written. */
  private late(): readonly LevelRangeReader[] {
    if (this.open.size === 0) return [];
    return [...this.open].filter(([, { writes }]) => writes < this.writes).map(([reader]) => reader);
  }

  private async clear(): Promise<void> {
    await this.untilClear(PATIENCE_MS);
    const late = this.late();
    if (late.length === 0) return;
    try {
      await this.move(late);
    } catch (error) {
      await this.untilClear(PATIENCE_WITHOUT_COPY_MS);
      await Promise.all(this.late().map((reader) => reader.fail(lostPlace(asStoreError(error)))));
    }
  }

  private untilClear(patienceMs: number): Promise<void> {
    return new Promise((resolve) => {
      const end = (): void => {
        clearTimeout(timer);
        this.onRemoved = null;
        resolve();
      };
      const timer = setTimeout(end, patienceMs);
      this.onRemoved = () => {
        if (this.late().length === 0) end();
      };
    });
  }

  private async move(late: readonly LevelRangeReader[]): Promise<void> {
    const name = lastWriteAheadFile(this.location);
    const written = name === null ? Buffer.alloc(0) : await readFile(join(this.location, name));
    const byPlace = new Map<number, LevelRangeReader[]>();
    for (const reader of late) {
      const place = this.open.get(reader);
      if (place === undefined) continue;
      const next = batchFromEnd(written, this.writes - place.writes);
      const writes = place.writes + (place.isUnsure && (await sees(reader, operationsOf(next))) ? 1 : 0);
      this.open.set(reader, { writes, isUnsure: false });
      // The reader has seen all writes, so it needs no copy.
      if (writes === this.writes) continue;
      byPlace.set(writes, [...(byPlace.get(writes) ?? []), reader]);
    }
    for (const [writes, readers] of byPlace) {
      const copy = await LevelCopy.make(this.location, this.writes - writes, this.openCopy, (closed) =>
        this.copies.delete(closed),
      );
      this.copies.add(copy);
      // Held while readers move, so that it is removed if all of them were closed meanwhile.
      copy.hold();
      await Promise.all(readers.map((reader) => reader.moveTo(copy)));
      copy.release();
    }
  }
}

/** True if the reader sees what a write did. Also if the write changed nothing, which makes no difference. */
async function sees(reader: LevelRangeReader, written: readonly StoreOp[]): Promise<boolean> {
  const last = new Map<string, StoreOp>();
  for (const op of written) last.set(op.key.toString('latin1'), op);
  const ops = [...last.values()];
  const keys = ops.map(({ key }) => key);
  const found = await new Promise<readonly (Buffer | undefined)[]>((resolve, reject) => {
    reader.getMany(keys, (error, records) => {
      if (error === null) resolve(records);
      // The reader was closed, so the answer does not matter.
      else if (reader.isClosed) resolve([]);
      else reject(error);
    });
  });
  return ops.every(({ value }, i) => (value === null ? found[i] === undefined : found[i]?.equals(value)));
}

/** Null if the folder cannot be read, or the database is closed. */
export function lastWriteAheadFile(location: string): string | null {
  try {
    return writeAheadFiles(location).at(-1) ?? null;
  } catch {
    return null;
  }
}
