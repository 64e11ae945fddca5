/**
 * The segments of the write-ahead log in memory, for the simulator and for tests. Each sector is one record of a
 * MemoryContent, so the faults of a simulated database apply to them too. The methods are documented in wal-files.ts.
 */
import type { Done } from '@kvd/log-core';
import { numberKey, readU53, U53_BYTES } from '../bytes/bytes.js';
import { MemoryContent, MemoryStore } from '../database/memory-store.js';
import type { Pair, StoreOp } from '../database/ordered-store.js';
import { asStoreError, damaged } from '../errors.js';
import { SECTOR_BYTES } from './segment-format.js';
import type { ByteRange, SegmentNumber, WalFiles, WalLimits } from './wal-files.js';

/** Kept small, so that simulations exercise many checkpoints and segments. */
const LIMITS: WalLimits = {
  segmentBytes: 24 * SECTOR_BYTES,
  preallocateBytes: 8 * SECTOR_BYTES,
  checkpointBytes: 16 * SECTOR_BYTES,
  checkpointWrites: 8,
};
/** A torn sector is garbage from this byte on, or from its last used byte if that comes first. */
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
  private opened: MemoryStore | null = null;
  /** The sectors of the write in flight. */
  private inFlight: readonly Sector[] = [];

  constructor(
    private readonly medium: MemoryWalMedium = mediumOf(new MemoryContent()),
    readonly limits: WalLimits = LIMITS,
  ) {}

  /** Of a write in flight, all sectors reach the disk, but one is garbled. */
  crash(): void {
    const { inFlight } = this;
    // Garbage in the zeros after a frame would leave it intact.
    const used = inFlight.filter(({ value }) => value.some((byte) => byte !== 0));
    if (used[0] === undefined) return;
    const torn = used[(offsetOf(used[0].key) / SECTOR_BYTES) % used.length];
    const sectors = inFlight.map((op) => (op === torn ? { key: op.key, value: garbled(op.value) } : op));
    this.medium.content()?.apply(sectors);
  }

  list(): readonly SegmentNumber[] {
    return [...new Set(this.medium.content()?.keys().map(segmentOf))];
  }

  readSync(segment: SegmentNumber, { start, end }: ByteRange): Buffer {
    const sectors = this.sectorsOf(segment);
    const last = sectors.at(-1);
    if (last === undefined) throw damaged(`WAL segment ${segment} is missing`);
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

  create(segment: SegmentNumber, header: Buffer, done: Done<void>): void {
    this.store.batch([...this.deletions((each) => each === segment), ...sectorOps(segment, 0, header)], done);
  }

  write(segment: SegmentNumber, offset: number, bytes: Buffer, done: Done<void>): void {
    const ops = sectorOps(segment, offset, bytes);
    this.inFlight = ops;
    this.store.batch(ops, (error) => {
      this.inFlight = [];
      done(error, undefined);
    });
  }

  clear(segment: SegmentNumber, ranges: readonly ByteRange[], done: Done<void>): void {
    const file = this.readSync(segment, { start: 0, end: Number.POSITIVE_INFINITY });
    for (const { start, end } of ranges) file.fill(0, start, Math.min(end, file.length));
    // A write in flight may change the other sectors.
    const ops = sectorOps(segment, 0, file).filter(({ key }) =>
      ranges.some(({ start, end }) => offsetOf(key) < end && start < offsetOf(key) + SECTOR_BYTES),
    );
    this.store.batch(ops, done);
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

  private sectorsOf(segment: SegmentNumber): readonly Pair[] {
    return this.medium.content()?.slice({ gte: keyOf(segment, 0), lt: keyOf(segment + 1, 0) }) ?? [];
  }

  private deletions(isDeleted: (segment: SegmentNumber) => boolean): StoreOp[] {
    const keys = this.medium.content()?.keys() ?? [];
    return keys.filter((key) => isDeleted(segmentOf(key))).map((key) => ({ key, value: null }));
  }
}

function garbled(sector: Buffer): Buffer {
  const start = Math.min(
    TORN_OFFSET,
    sector.findLastIndex((byte) => byte !== 0),
  );
  return Buffer.from(sector.map((byte, i) => (i < start ? byte : ~byte)));
}

const keyOf = (segment: SegmentNumber, offset: number): Buffer =>
  Buffer.concat([numberKey('', segment), numberKey('', offset)]);
const segmentOf = (key: Buffer): SegmentNumber => readU53(key, 0);
const offsetOf = (key: Buffer): number => readU53(key, U53_BYTES);

function sectorOps(segment: SegmentNumber, offset: number, bytes: Buffer): Sector[] {
  return Array.from({ length: bytes.length / SECTOR_BYTES }, (_, i) => ({
    key: keyOf(segment, offset + i * SECTOR_BYTES),
    value: bytes.subarray(i * SECTOR_BYTES, (i + 1) * SECTOR_BYTES),
  }));
}
