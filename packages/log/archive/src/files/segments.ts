/**
 * Writes and reads the segments (`.part` files) of the log that is archived for point-in-time recovery.
 *
 * A segment holds the slots `first` to `last` as a sequence of items (log-format.ts): `origin` names the replica that
 * sent them, `entry` is a slot and its value, and `state` is the replica's revision and state hash at that point. The
 * last item, `end`, summarizes the file and has its SHA-256.
 */
import { createHash } from 'node:crypto';
import type { Slot } from '@kvd/paxos';
import { decodeBlock } from '@kvd/storage';
import { ArchiveError } from '../errors.js';
import { type ArchiveDirectory, segmentName, type SegmentName } from './archive-directory.js';
import {
  damagedLog,
  decodeLogItem,
  encodeLogItem,
  END_BYTES,
  LOG_FILE,
  LOG_MAGIC,
  LogDecoder,
  type LogEnd,
  type LogItem,
  type DecodedLogItem,
  stampOf,
} from './log-format.js';

/** Buffers log items until there are enough for a segment file. */
export class SegmentBuilder {
  first: Slot = 0;
  last: Slot = 0;
  bytes = 0;
  #chunks: Buffer[] = [];
  /** The latest time at which a leader proposed one of the entries. */
  #latestMs = 0;
  /** The revision after slot `last`. It is 0 (unknown) unless a `state` item has followed that slot's entry. */
  #revision = 0;

  /** @param origin the encoded origin of the items that follow */
  constructor(private readonly origin: Buffer) {
    this.#chunks.push(origin);
  }

  /** Returns a builder for the next segment. */
  next(): SegmentBuilder {
    return new SegmentBuilder(this.origin);
  }

  get isEmpty(): boolean {
    return this.first === 0;
  }

  /** Slots must be added in order and without gaps. */
  add({ item, bytes }: DecodedLogItem): void {
    if (item.type === 'entry') {
      if (this.isEmpty) this.first = item.slot;
      this.last = item.slot;
      this.#revision = 0;
      this.#latestMs = Math.max(this.#latestMs, stampOf(item.value)?.wallMs ?? 0);
    }
    if (item.type === 'state') this.#revision = item.revision;
    this.#chunks.push(bytes);
    this.bytes += bytes.length;
  }

  /**
   * Writes the segment file.
   * @param completeMs everything chosen up to this time is in the archive
   */
  async write(directory: ArchiveDirectory, completeMs: number): Promise<SegmentName> {
    const name = segmentName(this.first, this.last);
    const content = Buffer.concat([LOG_MAGIC, ...this.#chunks]);
    const end: LogEnd = {
      lastSlot: this.last,
      latestMs: this.#latestMs,
      completeMs,
      revision: this.#revision,
      sha256: createHash('sha256').update(content).digest(),
    };
    await directory.write(name, [content, encodeLogItem({ type: 'end', ...end })]);
    return { name, first: this.first, last: this.last };
  }
}

/**
 * Writes the slots of a segment that follow `afterSlot` as a new segment. The original is left in place.
 * @throws ArchiveError damaged, newer-format
 */
export async function writeSegmentTail(
  directory: ArchiveDirectory,
  segment: SegmentName,
  afterSlot: Slot,
): Promise<void> {
  let tail: SegmentBuilder | undefined;
  let completeMs = 0;
  for await (const decoded of readSegmentBlocks(directory, segment)) {
    const { item } = decoded;
    // A merged segment has several origins. The last one before the first entry that is kept applies to that entry.
    if (item.type === 'origin' && (tail?.isEmpty ?? true)) tail = new SegmentBuilder(decoded.bytes);
    else if (item.type === 'end') ({ completeMs } = item);
    else if (!('slot' in item) || item.slot > afterSlot) tail?.add(decoded);
  }
  await tail?.write(directory, completeMs);
}

/**
 * Reads only the end block of a segment.
 * @throws ArchiveError damaged
 */
export async function endOfSegment(directory: ArchiveDirectory, segment: SegmentName): Promise<LogEnd> {
  const tail = await directory.tail(segment.name, END_BYTES);
  try {
    const item = tail.length === END_BYTES ? decodeLogItem(decodeBlock(tail, LOG_FILE)) : null;
    if (item?.type === 'end' && item.lastSlot === segment.last) return item;
  } catch (error) {
    throw withFileName(segment, error);
  }
  throw withFileName(segment, damagedLog('its end block is missing'));
}

export async function* readSegment(
  directory: ArchiveDirectory,
  segment: SegmentName,
): AsyncGenerator<LogItem> {
  for await (const { item } of readSegmentBlocks(directory, segment)) yield item;
}

/**
 * Yields the items of a segment. Its integrity is confirmed only once the last item has been yielded.
 * @throws ArchiveError damaged, newer-format
 */
export async function* readSegmentBlocks(
  directory: ArchiveDirectory,
  segment: SegmentName,
): AsyncGenerator<DecodedLogItem> {
  const hash = createHash('sha256').update(LOG_MAGIC);
  const decoder = new LogDecoder();
  let next = segment.first;
  let hasEnded = false;
  try {
    for await (const chunk of directory.read(segment.name)) {
      for (const { item, bytes } of decoder.push(chunk)) {
        if (hasEnded) throw damagedLog('it has trailing data');
        if (item.type === 'entry') {
          if (item.slot !== next) throw damagedLog(`slot ${next} is missing`);
          next += 1;
        }
        if (item.type === 'end') {
          hasEnded = true;
          if (next !== segment.last + 1 || !item.sha256.equals(hash.digest()))
            throw damagedLog('its hash does not match');
        } else hash.update(bytes);
        yield { item, bytes };
      }
    }
    if (!hasEnded || decoder.isMidItem) throw damagedLog('it is truncated');
  } catch (error) {
    throw withFileName(segment, error);
  }
}

/** Adds the name of the file to an error about its content. A wrong magic number (`no-archive`) becomes `damaged`. */
export function withFileName({ name }: { readonly name: string }, error: unknown): unknown {
  if (!(error instanceof ArchiveError)) return error;
  return new ArchiveError(error.kind === 'no-archive' ? 'damaged' : error.kind, `${name}: ${error.message}`);
}
