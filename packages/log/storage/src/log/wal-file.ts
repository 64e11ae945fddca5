/**
 * The write-ahead log (WAL) file `log/AHEAD` and its format. A small write of the Paxos log is made durable here, and
 * reaches the log's database later, in a "checkpoint" (write-ahead-log.ts). The file is preallocated by writing it in
 * full when it is created. So a sync has no size change to record, which is most of its cost on a journaling file
 * system.
 *
 * Writes are numbered, and each takes whole sectors. Each sector is wrapped in a checksummed envelope
 * (record-envelope.ts) with the number of its write (`marker`) and the total length of the write's operations.
 *
 * The file is overwritten from its start after each checkpoint. A leftover sector has an older number, so it is never
 * mistaken for part of a later write. A user's value cannot imitate a sector, because it never starts one.
 */
import { bin, type Codec, encodeAs, list, optional, record } from '@kvd/protocol/base';
import type { Done } from '@kvd/log-core';
import { closeSync, constants, fdatasyncSync, openSync, write, writeSync } from 'node:fs';
import { dirname, join } from 'node:path';
import { asBuffer, readU53, U53_BYTES } from '../bytes/bytes.js';
import { decodeRecord, addChecksumWithNumber, verifyChecksum } from '../bytes/record-envelope.js';
import type { StoreOp } from '../database/ordered-store.js';
import { type Durability, DURABILITY } from '../durability.js';
import { StoreError } from '../errors.js';
import { readBytes, withFile } from '../read-retry.js';
import { syncDirectory, writeSynced } from '../synced-files.js';

export const SECTOR_BYTES = 512;
/** The payload of a sector: 512 bytes less its envelope (13) and the length (8). */
const SECTOR_PAYLOAD_BYTES = 491;
/** Room for 512 small writes between checkpoints. With a much smaller file, checkpoints would show in p99 latency. */
const FILE_BYTES = 512 * SECTOR_BYTES;
/** The key of the database record which marks the WAL file as in use. Sector checksums also cover this key. */
export const WAL_KEY = Buffer.from('a');

const OPS: Codec<readonly { readonly key: Uint8Array; readonly value: Uint8Array | null }[]> = list(
  'operations',
  FILE_BYTES,
  record('operation', { key: bin('key', FILE_BYTES), value: optional(bin('value', FILE_BYTES)) }),
);

export interface WalFile {
  /** The size of the file once it has been created. */
  readonly bytes: number;
  /** Null if there is no file. @throws StoreError damaged: the disk cannot read it */
  read(): Buffer | null;
  /** Creates or recreates the file, filled with zeros. Synced. */
  create(): void;
  /** The sectors are on disk when `done` is called. */
  write(sectors: Buffer, position: number, done: Done<void>): void;
  /** Overwrites the file with zeros from `position` to its end. Synced. No write may be in flight. */
  clearFrom(position: number): void;
  close(): void;
}

export class DiskWalFile implements WalFile {
  readonly bytes = FILE_BYTES;
  private readonly path: string;
  private fd: number | null = null;

  /** `directory` is the directory of the log's database, so copying, moving or removing a log includes the WAL file. */
  constructor(
    directory: string,
    private readonly durability: Durability = DURABILITY,
  ) {
    this.path = join(directory, 'AHEAD');
  }

  read(): Buffer | null {
    try {
      return readBytes('AHEAD', this.path);
    } catch (error) {
      // Any other error is no proof that the file is missing.
      if ((error as NodeJS.ErrnoException).code === 'ENOENT') return null;
      throw error;
    }
  }

  create(): void {
    writeSynced(this.path, Buffer.alloc(this.bytes));
    syncDirectory(dirname(this.path));
  }

  /** Runs in the thread pool, so that a replica whose disk hangs can still report that and transfer leadership. */
  write(sectors: Buffer, position: number, done: Done<void>): void {
    const { isDsyncEnough, flush } = this.durability;
    this.fd ??= openSync(this.path, isDsyncEnough ? constants.O_WRONLY | constants.O_DSYNC : 'r+');
    const { fd } = this;
    write(fd, sectors, 0, sectors.length, position, (error, written) => {
      // A copy-on-write file system needs new space even for a preallocated file.
      if (error !== null || written < sectors.length)
        done(error ?? new StoreError('no-space', 'short write to the WAL file AHEAD'), undefined);
      else if (isDsyncEnough) done(null, undefined);
      else flush(fd, (failure) => done(failure, undefined));
    });
  }

  clearFrom(position: number): void {
    withFile(this.path, 'r+', (fd) => {
      const zeros = Buffer.alloc(this.bytes - position);
      if (writeSync(fd, zeros, 0, zeros.length, position) < zeros.length)
        throw new StoreError('no-space', 'short write to the WAL file AHEAD');
      fdatasyncSync(fd);
    });
  }

  close(): void {
    if (this.fd !== null) closeSync(this.fd);
    this.fd = null;
  }
}

/** Encodes the write with this number as sectors. */
export function encodeWalWrite(number: number, ops: readonly StoreOp[]): Buffer {
  const bytes = encodeAs(OPS, ops);
  const sectors: Buffer[] = [];
  const payload = Buffer.allocUnsafe(SECTOR_PAYLOAD_BYTES);
  for (let at = 0; at < bytes.length; at += SECTOR_PAYLOAD_BYTES) {
    payload.fill(0).set(bytes.subarray(at, at + SECTOR_PAYLOAD_BYTES));
    sectors.push(addChecksumWithNumber(WAL_KEY, number, bytes.length, payload));
  }
  return Buffer.concat(sectors);
}

/**
 * The writes in the file whose numbers are above `after`, in order, as [number, operations]. The operations are null if
 * a sector of the write is missing.
 */
export function decodeWalWrites(
  file: Buffer,
  after: number,
): (readonly [number, readonly StoreOp[] | null])[] {
  const bodies = new Map<number, Buffer[]>();
  for (let at = 0; at < file.length; at += SECTOR_BYTES) {
    try {
      const { marker, body } = verifyChecksum(WAL_KEY, file.subarray(at, at + SECTOR_BYTES));
      if (marker > after) bodies.set(marker, [...(bodies.get(marker) ?? []), body]);
    } catch {
      // The sector was never written, or is torn or corrupt. The caller decides whether the missing write matters.
    }
  }
  return [...bodies].sort(([a], [b]) => a - b).map(([number, sectorBodies]) => [number, opsIn(sectorBodies)]);
}

function opsIn(bodies: readonly Buffer[]): readonly StoreOp[] | null {
  const length = readU53(bodies[0] as Buffer, 0);
  const bytes = Buffer.concat(bodies.map((body) => body.subarray(U53_BYTES)));
  if (bytes.length < length) return null;
  const ops = decodeRecord(WAL_KEY, bytes.subarray(0, length), OPS);
  return ops.map(({ key, value }) => ({ key: asBuffer(key), value: value && asBuffer(value) }));
}
