/**
 * The file `log/AHEAD`, and its format (write-ahead.ts says how it is used). All its room is written when it is
 * made. So a sync has no new size to record, which is most of its cost on a file system with a journal.
 *
 * A write of the log takes whole sectors. Each is sealed (sealed.ts) with the number of the write and the length of
 * its operations. So a sector of an earlier round is never taken for a part of a later write, and neither are
 * the bytes of a value, which never begin a sector.
 */
import { bin, type Codec, encodeAs, list, optional, record } from '@kvd/protocol';
import type { Done } from '@kvd/replica';
import { closeSync, constants, openSync, write } from 'node:fs';
import { dirname, join } from 'node:path';
import { asBuffer, readU53, U53_BYTES } from '../../bytes/bytes.js';
import { decodeRecord, sealNumbered, unseal } from '../../bytes/sealed.js';
import type { StoreOp } from '../../database/ordered-store.js';
import { type Durability, DURABILITY } from '../../durability.js';
import { StoreError } from '../../errors.js';
import { readBytes } from '../../readable.js';
import { syncDirectory, writeSynced } from '../../synced-files.js';

export const SECTOR_BYTES = 512;
/** What a sector has room for, after its envelope and the length. */
const PIECE_BYTES = 491;
/** The database is written once for 512 small writes. Far fewer would show in the 99th percentile of puts. */
const FILE_BYTES = 512 * SECTOR_BYTES;
/** The key of the database's record that says that the file is in use. Sectors are sealed with it, too. */
export const AHEAD_KEY = Buffer.from('a');

const OPS: Codec<readonly { readonly key: Uint8Array; readonly value: Uint8Array | null }[]> = list(
  'operations',
  FILE_BYTES,
  record('operation', { key: bin('key', FILE_BYTES), value: optional(bin('value', FILE_BYTES)) }),
);

export interface AheadFile {
  /** Its size, once it is made. */
  readonly bytes: number;
  /** Null if there is no file. @throws StoreError damaged: the disk cannot read it */
  read(): Buffer | null;
  /** Makes the file anew, full of zeros. Synced. */
  make(): void;
  /** The sectors are on disk when `done` is called. */
  write(sectors: Buffer, position: number, done: Done<void>): void;
  close(): void;
}

export class DiskAheadFile implements AheadFile {
  readonly bytes = FILE_BYTES;
  private readonly path: string;
  private fd: number | null = null;

  /** `folder` is that of the log's database. So whatever copies, moves or removes a log takes the file with it. */
  constructor(
    folder: string,
    private readonly durability: Durability = DURABILITY,
  ) {
    this.path = join(folder, 'AHEAD');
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

  make(): void {
    writeSynced(this.path, Buffer.alloc(this.bytes));
    syncDirectory(dirname(this.path));
  }

  /** In a thread of the pool, so that a replica whose disk hangs can still say so, and hand over. */
  write(sectors: Buffer, position: number, done: Done<void>): void {
    const { isDsyncEnough, flush } = this.durability;
    this.fd ??= openSync(this.path, isDsyncEnough ? constants.O_WRONLY | constants.O_DSYNC : 'r+');
    const { fd } = this;
    write(fd, sectors, 0, sectors.length, position, (error, written) => {
      // A file system that copies on write needs new room all the same.
      if (error !== null || written < sectors.length)
        done(error ?? new StoreError('no-space', 'AHEAD took only a part of a write'), undefined);
      else if (isDsyncEnough) done(null, undefined);
      else flush(fd, (failure) => done(failure, undefined));
    });
  }

  close(): void {
    if (this.fd !== null) closeSync(this.fd);
    this.fd = null;
  }
}

/** The sectors of the write with this number. */
export function sectorsOf(number: number, ops: readonly StoreOp[]): Buffer {
  const bytes = encodeAs(OPS, ops);
  const sectors: Buffer[] = [];
  const piece = Buffer.allocUnsafe(PIECE_BYTES);
  for (let at = 0; at < bytes.length; at += PIECE_BYTES) {
    piece.fill(0).set(bytes.subarray(at, at + PIECE_BYTES));
    sectors.push(sealNumbered(AHEAD_KEY, number, bytes.length, piece));
  }
  return Buffer.concat(sectors);
}

/** The writes in the file whose numbers are above `after`, in order. One that lacks a sector has null. */
export function writesIn(file: Buffer, after: number): (readonly [number, readonly StoreOp[] | null])[] {
  const bodies = new Map<number, Buffer[]>();
  for (let at = 0; at < file.length; at += SECTOR_BYTES) {
    try {
      const { marker, body } = unseal(AHEAD_KEY, file.subarray(at, at + SECTOR_BYTES));
      if (marker > after) bodies.set(marker, [...(bodies.get(marker) ?? []), body]);
    } catch {
      // The sector was never written, or is torn or damaged. What is missing then is judged by the caller.
    }
  }
  return [...bodies].sort(([a], [b]) => a - b).map(([number, some]) => [number, opsIn(some)]);
}

function opsIn(bodies: readonly Buffer[]): readonly StoreOp[] | null {
  const length = readU53(bodies[0] as Buffer, 0);
  const bytes = Buffer.concat(bodies.map((body) => body.subarray(U53_BYTES)));
  if (bytes.length < length) return null;
  const ops = decodeRecord(AHEAD_KEY, bytes.subarray(0, length), OPS);
  return ops.map(({ key, value }) => ({ key: asBuffer(key), value: value && asBuffer(value) }));
}
