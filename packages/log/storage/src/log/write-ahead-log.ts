/**
 * The write-ahead log (WAL), which makes the writes of the Paxos log durable (ARCHITECTURE, "The write-ahead log").
 * Writes are numbered consecutively. A small write goes to the WAL file (wal-file.ts) and is buffered in memory. The
 * next write that does not fit triggers a checkpoint: the log's database (LevelDB) receives that write and all buffered
 * writes in one synced batch. The file is then reused from its start.
 *
 * S1 is the safety rule in PROTOCOL.md that a promise or vote must be on disk before it is sent.
 *
 * Rule: the log is the database, followed by the writes in the WAL file that have the next numbers. (S1)
 * Why safe: a write is synced to one of the two before it counts. Every database batch is synced and includes all
 *   earlier writes, so the database never has a gap, and the file is overwritten only when nothing depends on it.
 */
import type { MarkerNumber } from '@kvd/paxos';
import { supports } from '@kvd/protocol/base';
import type { Done } from '@kvd/log-core';
import { keyText } from '../bytes/bytes.js';
import { addChecksum } from '../bytes/record-envelope.js';
import type { OrderedStore, StoreOp } from '../database/ordered-store.js';
import { asStoreError, damaged } from '../errors.js';
import { WAL_KEY, type WalFile, encodeWalWrite, decodeWalWrites } from './wal-file.js';
import { readHead } from './log-loader.js';

/**
 * A write larger than this fraction of the file goes straight to the database, because it is not worth writing twice.
 */
const WRITE_FRACTION_MAX = 1 / 8;

export class WriteAheadLog {
  /**
   * Operations that are only in the WAL file, by key. A checkpoint replaces the map instead of clearing it, so that a
   * reader can keep the map that it started with.
   */
  pendingOps = new Map<string, StoreOp>();
  /**
   * File offset of the next write; null if the next write must be a checkpoint, as after every startup and every
   * failure. That way no write number appears in the file twice, and a replica whose disk was full records no vote
   * until the database has space again.
   */
  position: number | null = null;

  constructor(
    /** The log's database. */
    private readonly store: OrderedStore,
    /** If undefined, every write is a checkpoint. */
    readonly file: WalFile | undefined,
  ) {}

  /** Reads a record, including changes that are only in the WAL file. */
  get(key: Buffer): Buffer | undefined {
    const op = this.pendingOps.get(keyText(key));
    return op === undefined ? this.store.get(key) : (op.value ?? undefined);
  }

  /**
   * Writes to the WAL file if the write fits, and otherwise makes a checkpoint. `number` is the write's sequence number
   * (its marker). Only one write may be in flight, and none may follow a failed write.
   */
  write(number: MarkerNumber, ops: readonly StoreOp[], clusterVersion: number, done: Done<void>): void {
    const { file, position } = this;
    if (file === undefined || position === null || bytesOf(ops) > file.bytes * WRITE_FRACTION_MAX)
      return this.checkpoint(number, ops, clusterVersion, done);
    const sectors = encodeWalWrite(number, ops);
    if (position + sectors.length > file.bytes) return this.checkpoint(number, ops, clusterVersion, done);
    file.write(sectors, position, (error) => {
      if (error === null) {
        for (const op of ops) this.pendingOps.set(keyText(op.key), op);
        this.position = position + sectors.length;
      }
      done(error, undefined);
    });
  }

  /**
   * Writes `ops` to the database together with all buffered writes. `clusterVersion` is the version recorded in the
   * data directory. Once it allows a WAL file, the file is created here, and the same batch stores the record WAL_KEY.
   * So that record exists only if the file does, and before anything is written to the file.
   */
  checkpoint(number: MarkerNumber, ops: readonly StoreOp[], clusterVersion: number, done: Done<void>): void {
    const file = supports(clusterVersion, 'wal') ? this.file : undefined;
    const all = [...this.pendingOps.values(), ...ops];
    if (file !== undefined && this.position === null && this.store.get(WAL_KEY) === undefined) {
      file.create();
      all.push({ key: WAL_KEY, value: addChecksum(WAL_KEY, number, Buffer.of()) });
    }
    this.store.batch(all, (error) => {
      if (error === null) {
        this.pendingOps = new Map();
        this.position = file === undefined ? null : 0;
      }
      done(error, undefined);
    });
  }

  /**
   * Overwrites the writes of earlier rounds, for a purge. No write may be in flight, and none may have failed.
   *
   * Why safe: the sectors from `position` on hold only writes that the database has, so replay ignores them whether a
   *   power failure leaves them old, zeroed or torn. Before the first checkpoint, replay has made that true of all.
   */
  clearEarlierRounds(): void {
    if (this.store.get(WAL_KEY) !== undefined) this.file?.clearFrom(this.position ?? 0);
  }

  /**
   * WAL replay: writes to the database whatever is only in the WAL file. Must be called after opening a log and before
   * reading it.
   *
   * Only the last write may be incomplete, and it is then skipped. The ack file (ack-file.ts) shows whether that write
   * had been acknowledged, which would mean that data was lost (verify-log.ts).
   * Errors: StoreError damaged, in which case nothing was written; or a disk error.
   */
  replay(done: Done<void>): void {
    let ops: readonly StoreOp[];
    try {
      ops = this.opsToReplay();
    } catch (error) {
      return this.store.defer(() => done(asStoreError(error), undefined));
    }
    if (ops.length > 0) this.store.batch(ops, done);
    else done(null, undefined);
  }

  /**
   * The operations of the writes that are in the WAL file but not in the database, in order.
   * @throws StoreError damaged: the file is missing or has the wrong size, or there is a gap in the writes
   */
  opsToReplay(): readonly StoreOp[] {
    const bytes = this.file?.read() ?? null;
    const mustHaveFile = this.store.get(WAL_KEY) !== undefined;
    if (mustHaveFile && bytes?.length !== this.file?.bytes)
      throw damaged(`the WAL file ${bytes === null ? 'is missing' : `has ${bytes.length} bytes`}`);
    if (bytes === null) return [];
    // The number of the last complete write. It starts as the last one in the database, which the head record names.
    let last = readHead(this.store).marker;
    return decodeWalWrites(bytes, last).flatMap(([number, ops]) => {
      if (number !== last + 1)
        throw damaged(`write ${last + 1} is missing: the WAL file continues with write ${number}`);
      // An incomplete (torn) write is skipped. If another write follows it, the check above reports the gap.
      if (ops === null) return [];
      last = number;
      return ops;
    });
  }
}

function bytesOf(ops: readonly StoreOp[]): number {
  return ops.reduce((sum, { key, value }) => sum + key.length + (value?.length ?? 0), 0);
}
