/**
 * The segments of the write-ahead log in memory, for the simulator and for tests. Each sector is one record of a
 * MemoryContent, so the faults of a simulated database apply to them too. An empty record is an unreadable sector.
 * The methods are documented in wal-files.ts.
 */
import type { Done } from '@kvd/log-core';
import { numberKey, readU53, U53_BYTES } from '../bytes/bytes.js';
import { MemoryContent, MemoryStore } from '../database/memory-store.js';
import type { Pair, StoreOp } from '../database/ordered-store.js';
import { SerialQueue } from '../database/serial-queue.js';
import { asStoreError, damaged } from '../errors.js';
import { SECTOR_BYTES, wholeSectors } from './segment-format.js';
import {
  type ByteRange,
  MissingSegmentError,
  type SegmentNumber,
  type SegmentWrite,
  type WalFiles,
  type WalLimits,
} from './wal-files.js';

/** Kept small, so that simulations exercise many checkpoints and segments. */
const LIMITS: WalLimits = {
  segmentBytes: 24 * SECTOR_BYTES,
  segmentSlots: 12,
  preallocateBytes: 8 * SECTOR_BYTES,
  spareSegments: 2,
  blockBytes: 2 * SECTOR_BYTES,
  directBytesMin: SECTOR_BYTES,
  checkpointBytes: 16 * SECTOR_BYTES,
  checkpointWrites: 8,
};
/** A torn write is garbage from this byte of one of its sectors on, or from its last used byte if that comes first. */
const TORN_OFFSET = 32;

interface Sector {
  readonly key: Buffer;
  readonly value: Buffer;
}

/** Where the sectors are kept. */
export interface MemoryWalMedium {
  /** Undefined until the first call of `open()`. */
  content(): MemoryContent | undefined;
  open(): MemoryStore;
}

function mediumOf(content: MemoryContent): MemoryWalMedium {
  return { content: () => content, open: () => new MemoryStore(content) };
}

export class MemoryWalFiles implements WalFiles {
  readonly retryDelaysMs = [];
  private opened: MemoryStore | null = null;
  private readonly changes = new SerialQueue();
  private inFlight: {
    readonly segment: SegmentNumber;
    readonly offset: number;
    readonly bytes: Buffer;
  } | null = null;

  constructor(
    private readonly medium: MemoryWalMedium = mediumOf(new MemoryContent()),
    readonly limits: WalLimits = LIMITS,
  ) {}

  /** Of a write in flight, all bytes reach the disk, but those in one sector are garbled, or keep their old contents. */
  crash(): void {
    if (this.inFlight === null) return;
    const { segment, offset, bytes } = this.inFlight;
    // Garbage in the zeros after a frame would leave it intact.
    const usedBytes = bytes.findLastIndex((byte) => byte !== 0) + 1;
    const sector = Math.floor(offset / SECTOR_BYTES) % Math.ceil(usedBytes / SECTOR_BYTES);
    const start = Math.min(sector * SECTOR_BYTES + TORN_OFFSET, usedBytes - 1);
    const end = (sector + 1) * SECTOR_BYTES;
    const torn = Buffer.from(bytes.map((byte, i) => (i < start || i >= end ? byte : ~byte)));
    const garbled = this.sectorOps(segment, offset, torn);
    const isOld = ({ key }: Sector): boolean =>
      this.medium
        .content()
        ?.peek(key)
        ?.some((byte) => byte !== 0) === true;
    // In a recycled segment, the last sector that a frame fills may instead keep the frames of the file's earlier use.
    const lastFilled = garbled[Math.floor(((offset % SECTOR_BYTES) + usedBytes) / SECTOR_BYTES) - 1];
    const keepsOld = lastFilled !== undefined && lastFilled !== garbled[0] && isOld(lastFilled);
    const written = this.sectorOps(segment, offset, bytes);
    this.medium
      .content()
      ?.apply(keepsOld ? written.filter(({ key }) => !key.equals(lastFilled.key)) : garbled);
  }

  list(): readonly SegmentNumber[] {
    return [...new Set(this.medium.content()?.keys().map(segmentOf))];
  }

  sizeOf(segment: SegmentNumber): number {
    try {
      return this.readSync(segment, { start: 0, end: Number.POSITIVE_INFINITY }).length;
    } catch {
      return 0;
    }
  }

  readSync(segment: SegmentNumber, { start, end }: ByteRange): Buffer {
    const sectors = this.sectorsOf(segment);
    if (
      sectors.some(
        ([key, { length }]) => length === 0 && offsetOf(key) < end && start < offsetOf(key) + SECTOR_BYTES,
      )
    )
      throw damaged(`WAL segment ${segment} cannot be read`);
    const last = sectors.at(-1);
    if (last === undefined) throw new MissingSegmentError(segment);
    const file = Buffer.allocUnsafe(offsetOf(last[0]) + SECTOR_BYTES).fill(0);
    for (const [key, sector] of sectors) file.set(sector, offsetOf(key));
    return file.subarray(start, end);
  }

  read(segment: SegmentNumber, range: ByteRange, done: Done<Buffer>): void {
    this.store.defer(() => {
      let bytes: Buffer;
      try {
        bytes = this.readSync(segment, range);
      } catch (error) {
        return done(asStoreError(error), Buffer.of());
      }
      done(null, bytes);
    });
  }

  /** A simulation must be repeatable, and its clients do not guess. */
  randomBytes(length: number): Buffer {
    return Buffer.alloc(length, `salt${this.list().at(-1) ?? 0}`.slice(-length));
  }

  writeEnd(segment: SegmentNumber, offset: number, bytes: Buffer, done: Done<void>): void {
    const deletions = this.deletions((each, at) => each === segment && at >= offset);
    const padded = Buffer.concat([bytes], wholeSectors(offset + bytes.length) - offset);
    this.store.batch([...deletions, ...this.sectorOps(segment, offset, padded)], done);
  }

  recycle(from: SegmentNumber, to: SegmentNumber, header: Buffer, done: Done<number>): void {
    if (!this.list().includes(from)) return this.store.defer(() => done(new MissingSegmentError(from), 0));
    this.batch(
      () => this.sectorOps(from, 0, header),
      (error) => (error === null ? this.rename(from, to, done) : done(error, 0)),
    );
  }

  rename(from: SegmentNumber, to: SegmentNumber, done: Done<number>): void {
    // A rename reads nothing, so it does not fail on a disk that cannot be read.
    const content = this.medium.content();
    const moved = (content?.keys() ?? [])
      .filter((key) => segmentOf(key) === from)
      .map((key) => ({ key: keyOf(to, offsetOf(key)), value: content?.peek(key) as Buffer }));
    const size = Math.max(0, ...moved.map(({ key }) => offsetOf(key) + SECTOR_BYTES));
    const deletions = this.deletions((segment) => segment === from || segment === to);
    this.store.batch([...deletions, ...moved], (error) => done(error, size));
  }

  write({ segment, offset, chunks }: SegmentWrite, done: Done<void>): void {
    const bytes = Buffer.concat(chunks);
    this.inFlight = { segment, offset, bytes };
    this.batch(
      () => this.sectorOps(segment, offset, bytes),
      (error) => {
        this.inFlight = null;
        done(error, undefined);
      },
    );
  }

  clear(segment: SegmentNumber, ranges: readonly ByteRange[], done: Done<void>): void {
    const content = this.medium.content();
    const cleared = (key: Buffer): Sector[] => {
      const at = offsetOf(key);
      const hits = ranges.filter(({ start, end }) => at < end && start < at + SECTOR_BYTES);
      const value = Buffer.concat([content?.peek(key) ?? Buffer.of()], SECTOR_BYTES);
      for (const { start, end } of hits)
        value.fill(0, Math.max(0, start - at), Math.min(SECTOR_BYTES, end - at));
      return hits.length > 0 ? [{ key, value }] : [];
    };
    this.batch(
      () =>
        content
          ?.keys()
          .filter((key) => segmentOf(key) === segment)
          .flatMap(cleared) ?? [],
      done,
    );
  }

  remove(segments: readonly SegmentNumber[], done: Done<void>): void {
    this.store.batch(
      this.deletions((segment) => segments.includes(segment)),
      done,
    );
  }

  removeExcept(segments: ReadonlySet<SegmentNumber>, done: Done<void>): void {
    this.store.batch(
      this.deletions((segment) => !segments.has(segment)),
      done,
    );
  }

  readAheadFile(): null {
    return null;
  }

  removeAheadFile(): void {}

  close(): void {
    this.opened = null;
  }

  private get store(): MemoryStore {
    this.opened ??= this.medium.open();
    return this.opened;
  }

  /** A frame and a purge may change different bytes of one sector. So each reads it when the other has ended. */
  private batch(sectors: () => readonly Sector[], done: Done<void>): void {
    this.changes.run((release) =>
      this.store.batch(sectors(), (error) => {
        release();
        done(error, undefined);
      }),
    );
  }

  /** The sectors with these bytes in them. */
  private sectorOps(segment: SegmentNumber, offset: number, bytes: Buffer): Sector[] {
    const sectors: Sector[] = [];
    for (let at = offset - (offset % SECTOR_BYTES); at < offset + bytes.length; at += SECTOR_BYTES) {
      const key = keyOf(segment, at);
      const value = Buffer.concat([this.medium.content()?.peek(key) ?? Buffer.of()], SECTOR_BYTES);
      bytes.copy(value, Math.max(0, offset - at), Math.max(0, at - offset));
      sectors.push({ key, value });
    }
    return sectors;
  }

  private sectorsOf(segment: SegmentNumber): readonly Pair[] {
    return this.medium.content()?.slice({ gte: keyOf(segment, 0), lt: keyOf(segment + 1, 0) }) ?? [];
  }

  private deletions(isDeleted: (segment: SegmentNumber, offset: number) => boolean): StoreOp[] {
    const keys = this.medium.content()?.keys() ?? [];
    return keys
      .filter((key) => isDeleted(segmentOf(key), offsetOf(key)))
      .map((key) => ({ key, value: null }));
  }
}

const keyOf = (segment: SegmentNumber, offset: number): Buffer =>
  Buffer.concat([numberKey('', segment), numberKey('', offset)]);
const segmentOf = (key: Buffer): SegmentNumber => readU53(key, 0);
const offsetOf = (key: Buffer): number => readU53(key, U53_BYTES);
