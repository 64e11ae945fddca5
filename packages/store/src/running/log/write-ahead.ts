/**
 * Makes the writes of the log durable (ARCHITECTURE, "The write-ahead file"). A small write goes to the file
 * (ahead-file.ts) and waits in memory. The database gets all that waits with the next write that does not fit, in one
 * synced batch. That ends a round, and the next one begins at the start of the file.
 *
 * Rule: the log is the database, followed by the writes of the file that have the next numbers. (S1)
 * Why safe: a write is synced in one of the two before it counts. Every batch of the database is synced and has all
 *   earlier writes, so the database never has a gap, and the file is written over only when nothing rests on it.
 */
import type { MarkerNumber } from '@kvd/paxos';
import type { Done } from '@kvd/replica';
import { keyText } from '../../bytes/bytes.js';
import { seal } from '../../bytes/sealed.js';
import type { OrderedStore, StoreOp } from '../../database/ordered-store.js';
import { asStoreError, damaged } from '../../errors.js';
import { AHEAD_KEY, type AheadFile, sectorsOf, writesIn } from './ahead-file.js';
import { readHead } from './log-loader.js';

/** Older releases do not read the file. They refuse a directory of this level, and until then there is no file. */
export const WRITE_AHEAD_LEVEL = 6;
/** A write that would take more of the file than this goes to the database: it is not worth being written twice. */
const SHARE_MAX = 1 / 8;

export class WriteAhead {
  /** What only the file has, by keyText. Each round has a new map, so that a reader can keep the one it began with. */
  waiting = new Map<string, StoreOp>();
  /**
   * Where the next write goes; null: to the database. So it is after every start and every failure. Then no number is
   * in the file twice, and a disk that was full takes no vote before the database has found room.
   */
  private position: number | null = null;

  constructor(
    private readonly store: OrderedStore,
    private readonly file: AheadFile | undefined,
  ) {}

  get(key: Buffer): Buffer | undefined {
    const op = this.waiting.get(keyText(key));
    return op === undefined ? this.store.get(key) : (op.value ?? undefined);
  }

  /** Writes to the file if there is room. One write at a time, and none after a failed one. */
  write(number: MarkerNumber, ops: readonly StoreOp[], level: number, done: Done<void>): void {
    const { file, position } = this;
    if (file === undefined || position === null || bytesOf(ops) > file.bytes * SHARE_MAX)
      return this.endRound(number, ops, level, done);
    const sectors = sectorsOf(number, ops);
    if (position + sectors.length > file.bytes) return this.endRound(number, ops, level, done);
    file.write(sectors, position, (error) => {
      if (error === null) {
        for (const op of ops) this.waiting.set(keyText(op.key), op);
        this.position = position + sectors.length;
      }
      done(error, undefined);
    });
  }

  /**
   * Writes to the database, with all that waits. `level` is the one in the identity file. The database notes that
   * there is a file after it was made, and before anything is written to it.
   */
  endRound(number: MarkerNumber, ops: readonly StoreOp[], level: number, done: Done<void>): void {
    const file = level >= WRITE_AHEAD_LEVEL ? this.file : undefined;
    const all = [...this.waiting.values(), ...ops];
    if (file !== undefined && this.position === null && this.store.get(AHEAD_KEY) === undefined) {
      file.make();
      all.push({ key: AHEAD_KEY, value: seal(AHEAD_KEY, number, Buffer.of()) });
    }
    this.store.batch(all, (error) => {
      if (error === null) {
        this.waiting = new Map();
        this.position = file === undefined ? null : 0;
      }
      done(error, undefined);
    });
  }

  /**
   * Gives the database the writes that only the file has. Whoever opens a log does this before reading it.
   *
   * Only the last write may lack a sector. The side file tells whether that one was acknowledged (verify-log.ts).
   * Errors: StoreError damaged, and nothing was written; or the disk's.
   */
  replay(done: Done<void>): void {
    let ops: readonly StoreOp[];
    try {
      ops = this.unwritten();
    } catch (error) {
      return this.store.defer(() => done(asStoreError(error), undefined));
    }
    if (ops.length > 0) this.store.batch(ops, done);
    else done(null, undefined);
  }

  private unwritten(): readonly StoreOp[] {
    const bytes = this.file?.read() ?? null;
    if (this.store.get(AHEAD_KEY) !== undefined && bytes?.length !== this.file?.bytes)
      throw damaged(`the write-ahead file ${bytes === null ? 'is missing' : `has ${bytes.length} bytes`}`);
    if (bytes === null) return [];
    let last = readHead(this.store).marker;
    return writesIn(bytes, last).flatMap(([number, ops]) => {
      if (number !== last + 1)
        throw damaged(`write ${last + 1} is missing, the write-ahead file has ${number}`);
      if (ops !== null) last = number;
      return ops ?? [];
    });
  }
}

function bytesOf(ops: readonly StoreOp[]): number {
  return ops.reduce((sum, { key, value }) => sum + key.length + (value?.length ?? 0), 0);
}
