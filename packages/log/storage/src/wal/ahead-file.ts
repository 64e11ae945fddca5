/**
 * Reads `log/AHEAD`, the write-ahead log of releases 0.4.0 to 0.7.0, and moves its writes into the log's database.
 *
 * The file has a fixed size, and holds the database operations of numbered writes. Each write takes whole sectors. Each
 * sector is a checksummed envelope (record-envelope.ts) with the number of its write and the total length of the write's
 * operations. The file was overwritten from its start once the database had its writes, so it also has older sectors.
 */
import type { Done } from '@kvd/log-core';
import { bin, type Codec, list, optional, record } from '@kvd/protocol';
import { asBuffer, readU53, U53_BYTES } from '../bytes/bytes.js';
import { decodeRecord, verifyChecksum } from '../bytes/record-envelope.js';
import type { OrderedStore, StoreOp } from '../database/ordered-store.js';
import { asStoreError, damaged } from '../errors.js';
import { readHead } from './log-loader.js';
import type { WalFiles } from './wal-files.js';

const SECTOR_BYTES = 512;
const FILE_BYTES = 512 * SECTOR_BYTES;
/** The key of the database record which marks the file as in use. Sector checksums also cover this key. */
const IN_USE_KEY = Buffer.from('a');

const OPS: Codec<readonly { readonly key: Uint8Array; readonly value: Uint8Array | null }[]> = list(
  'operations',
  FILE_BYTES,
  record('operation', { key: bin('key', FILE_BYTES), value: optional(bin('value', FILE_BYTES)) }),
);

/**
 * Rule: the file is removed only when the database has its writes, and no longer marks it as in use. (L8)
 * Why safe: both are one synced batch. A file that survives a power failure after it has nothing left to replay. The
 *   earlier releases accept a log without the file and its record, which they meet if this start is refused.
 *
 * Errors: StoreError damaged, in which case nothing was changed; or a disk error. `done` may be called at once.
 */
export function migrateAheadFile(store: OrderedStore, files: WalFiles, done: Done<void>): void {
  let ops: readonly StoreOp[] | null;
  try {
    ops = opsToReplay(store, files.readAheadFile());
  } catch (error) {
    return store.defer(() => done(asStoreError(error), undefined));
  }
  if (ops === null) return done(null, undefined);
  store.batch([...ops, { key: IN_USE_KEY, value: null }], (error) => {
    try {
      if (error === null) files.removeAheadFile();
    } catch (thrown) {
      return done(asStoreError(thrown), undefined);
    }
    done(error, undefined);
  });
}

/** Null if there is no file. Only the last write may be incomplete, and it is then skipped. @throws StoreError damaged */
function opsToReplay(store: OrderedStore, file: Buffer | null): readonly StoreOp[] | null {
  if (store.get(IN_USE_KEY) !== undefined && file?.length !== FILE_BYTES)
    throw damaged(`the WAL file ${file === null ? 'is missing' : `has ${file.length} bytes`}`);
  if (file === null) return null;
  let last = readHead(store).commitNumber;
  return decodeAheadFile(file, last).flatMap(([number, ops]) => {
    if (number !== last + 1)
      throw damaged(`write ${last + 1} is missing: the WAL file continues with write ${number}`);
    if (ops === null) return [];
    last = number;
    return ops;
  });
}

/**
 * The writes in the file whose numbers are above `after`, in order, as [number, operations]. The operations are null if
 * a sector of the write is missing.
 */
export function decodeAheadFile(
  file: Buffer,
  after: number,
): (readonly [number, readonly StoreOp[] | null])[] {
  const bodies = new Map<number, Buffer[]>();
  for (let at = 0; at < file.length; at += SECTOR_BYTES) {
    try {
      const { commitNumber, body } = verifyChecksum(IN_USE_KEY, file.subarray(at, at + SECTOR_BYTES));
      if (commitNumber > after) bodies.set(commitNumber, [...(bodies.get(commitNumber) ?? []), body]);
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
  const ops = decodeRecord(IN_USE_KEY, bytes.subarray(0, length), OPS);
  return ops.map(({ key, value }) => ({ key: asBuffer(key), value: value && asBuffer(value) }));
}
