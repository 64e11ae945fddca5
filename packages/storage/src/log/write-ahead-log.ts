/**
 * The write-ahead log (WAL), which makes the writes of the Paxos log durable (ARCHITECTURE, "The write-ahead log"). A
 * small write goes to the WAL file (wal-file.ts) and is buffered in memory. The next write that does not fit triggers a
 * checkpoint: the database receives it and all buffered writes in one synced batch. That ends a round, and the next one
 * begins at the start of the file.
 *
 * Rule: the log is the database, followed by the writes in the WAL file that have the next numbers. (S1)
 * Why safe: a write is synced to one of the two before it counts. Every database batch is synced and includes all
 *   earlier writes, so the database never has a gap, and the file is overwritten only when nothing depends on it.
 */
import type { MarkerNumber } from '@kvd/paxos';
import type { Done } from '@kvd/replica';
import { keyText } from '../bytes/bytes.js';
import { seal } from '../bytes/record-envelope.js';
import type { OrderedStore, StoreOp } from '../database/ordered-store.js';
import { asStoreError, damaged } from '../errors.js';
import { WAL_KEY, type WalFile, encodeWalWrite, decodeWalWrites } from './wal-file.js';
import { readHead } from './log-loader.js';

/**
 * Older releases do not read the WAL file. They reject a directory at this cluster version, and below it there is no
 * WAL file.
 */
export const WAL_VERSION = 6;
/**
 * A write larger than this fraction of the file goes straight to the database, because it is not worth writing twice.
 */
const WRITE_FRACTION_MAX = 1 / 8;

export class WriteAheadLog {
  /**
   * Operations that are only in the WAL file, by key string. Each round has a new map, so that a reader can keep the
   * one it started with.
   */
  pendingOps = new Map<string, StoreOp>();
  /**
   * File offset of the next write; null if it goes to the database, as it does after every startup and every failure.
   * That way no write number appears in the file twice, and a replica whose disk was full records no vote until the
   * database has space again.
   */
  position: number | null = null;

  constructor(
    private readonly store: OrderedStore,
    readonly file: WalFile | undefined,
  ) {}

  get(key: Buffer): Buffer | undefined {
    const op = this.pendingOps.get(keyText(key));
    return op === undefined ? this.store.get(key) : (op.value ?? undefined);
  }

  /** Writes to the WAL file if the write fits. Only one write at a time, and none after a failed one. */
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
   * Checkpoint: writes `ops` to the database together with all buffered writes. `clusterVersion` is the one in the
   * identity file. The database records that there is a WAL file after the file is created, and before anything is
   * written to it.
   */
  checkpoint(number: MarkerNumber, ops: readonly StoreOp[], clusterVersion: number, done: Done<void>): void {
    const file = clusterVersion >= WAL_VERSION ? this.file : undefined;
    const all = [...this.pendingOps.values(), ...ops];
    if (file !== undefined && this.position === null && this.store.get(WAL_KEY) === undefined) {
      file.create();
      all.push({ key: WAL_KEY, value: seal(WAL_KEY, number, Buffer.of()) });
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
   * WAL replay: writes to the database whatever is only in the WAL file. Must be called after opening a log and before
   * reading it.
   *
   * Only the last write may lack a sector. The ack file shows whether that write was acknowledged (verify-log.ts).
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

  opsToReplay(): readonly StoreOp[] {
    const bytes = this.file?.read() ?? null;
    if (this.store.get(WAL_KEY) !== undefined && bytes?.length !== this.file?.bytes)
      throw damaged(`the WAL file ${bytes === null ? 'is missing' : `has ${bytes.length} bytes`}`);
    if (bytes === null) return [];
    let last = readHead(this.store).marker;
    return decodeWalWrites(bytes, last).flatMap(([number, ops]) => {
      if (number !== last + 1)
        throw damaged(`write ${last + 1} is missing: the WAL file continues with write ${number}`);
      if (ops !== null) last = number;
      return ops ?? [];
    });
  }
}

function bytesOf(ops: readonly StoreOp[]): number {
  return ops.reduce((sum, { key, value }) => sum + key.length + (value?.length ?? 0), 0);
}
