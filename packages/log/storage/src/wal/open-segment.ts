/** A segment that this process has begun, and where in it the next frame goes. No I/O. */
import type { Persist, Slot, WriteNumber } from '@kvd/paxos';
import type { EntryPointer, WalPosition } from '../records/log-records.js';
import { encodeFrame, FIRST_FRAME_OFFSET } from './segment-format.js';
import type { SegmentNumber, SegmentWrite, WalLimits } from './wal-files.js';

/** A frame that is larger than this fraction of the preallocation gains too little from it to be written twice. */
const PREALLOCATED_FRACTION_MAX = 1 / 8;
/** The preallocation doubles from this size on, so that a replica that restarts often leaves only small segments. */
const FIRST_PREALLOCATION_BYTES = 4096;

let zeros = new Uint8Array(0);

export interface FrameWrite extends SegmentWrite {
  readonly pointers: readonly EntryPointer[];
  /** Where the frame after it goes. */
  readonly nextOffset: number;
  /** Where the write ends, with the zeros after the frame. */
  readonly end: number;
}

export class OpenSegment implements WalPosition {
  /** Where the next frame goes. */
  offset = FIRST_FRAME_OFFSET;
  entries = 0;
  /** The lowest slot that it has. */
  firstSlot: Slot = Number.POSITIVE_INFINITY;
  private fileBytes: number;

  /** @param recycledBytes the size that the file had when it was recycled, or 0 */
  constructor(
    readonly segment: SegmentNumber,
    readonly salt: Buffer,
    private readonly limits: WalLimits,
    private recycledBytes: number,
  ) {
    this.fileBytes = Math.max(FIRST_FRAME_OFFSET, recycledBytes);
  }

  /** True if the file may have bytes of its earlier use. They all lie after `offset`. */
  get hasOldBytes(): boolean {
    return this.offset < this.recycledBytes;
  }

  nextWrite(number: WriteNumber, batch: Persist): FrameWrite {
    const { segment, salt } = this;
    // Salvage finds the salt of a damaged header in the first frame, so that one is never moved.
    const isAligned =
      this.hasOldBytes &&
      this.offset > FIRST_FRAME_OFFSET &&
      valueBytesOf(batch) >= this.limits.directBytesMin;
    const offset = isAligned ? this.blockEnd(this.offset) : this.offset;
    const { chunks, length, pointers } = encodeFrame(number, batch, { segment, offset }, salt);
    const frameEnd = offset + length;
    const end = this.writeEnd(offset, frameEnd);
    // A direct write that makes its file grow is slower than a buffered one.
    const isDirect = isAligned && end <= this.recycledBytes;
    return {
      segment,
      offset,
      chunks: end > frameEnd ? [...chunks, zerosOf(end - frameEnd)] : chunks,
      isDirect,
      pointers,
      nextOffset: isDirect ? end : frameEnd,
      end,
    };
  }

  onWritten({ pointers, nextOffset, end }: FrameWrite): void {
    this.fileBytes = Math.max(this.fileBytes, end);
    this.offset = nextOffset;
    this.entries += pointers.length;
    for (const { slot } of pointers) this.firstSlot = Math.min(this.firstSlot, slot);
  }

  /** The file now ends at `offset`. */
  onTruncated(): void {
    this.recycledBytes = 0;
    this.fileBytes = this.offset;
  }

  /** Up to where zeros follow a frame. */
  private writeEnd(offset: number, frameEnd: number): number {
    const { preallocateBytes } = this.limits;
    // When a file grows, its sync also has to write the new size, which doubles the time of a small write.
    if (frameEnd > this.fileBytes && frameEnd - offset <= preallocateBytes * PREALLOCATED_FRACTION_MAX)
      return frameEnd + Math.min(preallocateBytes, Math.max(FIRST_PREALLOCATION_BYTES, offset));
    // Writing only a part of an old block would make the operating system read it first.
    const beginsOldBlock = this.hasOldBytes && this.blockEnd(frameEnd) > this.blockEnd(offset);
    return beginsOldBlock ? this.blockEnd(frameEnd) : frameEnd;
  }

  private blockEnd(offset: number): number {
    const { blockBytes } = this.limits;
    return Math.ceil(offset / blockBytes) * blockBytes;
  }
}

function valueBytesOf({ entries }: Persist): number {
  return entries.reduce((sum, { value }) => sum + (value.type === 'batch' ? value.bytes.length : 0), 0);
}

function zerosOf(length: number): Uint8Array {
  if (zeros.length < length) zeros = new Uint8Array(2 * length);
  return zeros.subarray(0, length);
}
