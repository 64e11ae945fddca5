/**
 * The events of commands as bytes. One command's events may exceed any entry, block or frame, so they are stored and sent in *parts*:
 *
 *     events   bin(value) bin(value) …                         each as values.ts encodes it
 *     chunk    [index, timeMs, offset, isLast, bytes] …        either whole commands, or one part of a large one
 */
import { KvdError } from '../errors.js';
import { VALUE_BYTES_MAX } from '../limits.js';
import { bin } from '../msgpack/codec.js';
import { MsgpackReader } from '../msgpack/msgpack-reader.js';
import { MsgpackWriter } from '../msgpack/msgpack-writer.js';
import { decodeValueWithAnyNames, prepareValue, type ValueLimits, writeValue } from './values.js';

/** An event can contain its command, whose encoding may be nine times as long there, and which as JSON may have any field names. */
const EVENT_LIMITS: ValueLimits = { bytesMax: 16 * VALUE_BYTES_MAX, depthMax: 200, hasAnyNames: true };
const COMMAND_EVENTS_BYTES_MAX = 256 * 1024 * 1024;
const CHUNK_BYTES = 512 * 1024;
/** What a part takes at most besides its bytes. */
const PART_OVERHEAD_BYTES = 32;

export const eventChunkCodec = bin('events', CHUNK_BYTES + PART_OVERHEAD_BYTES);

/** The events of one command, of which there is at least one. */
export interface EncodedEvents {
  readonly index: number;
  readonly timeMs: number;
  readonly bytes: Uint8Array;
  /** The decoded events, once a filter has needed them. Readers that keep up share them, and they are never sent. */
  values?: readonly unknown[] | undefined;
}

export interface Chunk {
  readonly bytes: Uint8Array;
  readonly firstIndex: number;
  /** The last command whose events end in this chunk, or 0. */
  readonly lastIndex: number;
}

/** Collects the events of one command at a time. */
export class EventWriter {
  count = 0;
  private readonly writer = new MsgpackWriter();

  /** @throws KvdError KVD_BAD_REQUEST, KVD_TOO_LARGE */
  add(event: unknown): void {
    const value = prepareValue(event, 'the event', EVENT_LIMITS);
    this.begin(value.length);
    writeValue(this.writer, value);
  }

  addEncoded(event: Uint8Array): void {
    this.begin(event.length);
    this.writer.raw(event);
  }

  finish(): Uint8Array {
    this.count = 0;
    return this.writer.finish();
  }

  private begin(length: number): void {
    const { writer } = this;
    if (this.count === 0) writer.begin();
    if (writer.length + length > COMMAND_EVENTS_BYTES_MAX)
      throw new KvdError(
        'KVD_TOO_LARGE',
        `the events of one command have more than the limit of ${COMMAND_EVENTS_BYTES_MAX} bytes`,
      );
    this.count += 1;
    writer.binHeader(length);
  }
}

/** Each event, as a view. */
export function splitEvents(bytes: Uint8Array): Uint8Array[] {
  const events: Uint8Array[] = [];
  for (const reader = new MsgpackReader(bytes); reader.remaining > 0;)
    events.push(reader.readBin('event', EVENT_LIMITS.bytesMax));
  return events;
}

export const decodeEvent = decodeValueWithAnyNames;

export function decodeEvents({ index, timeMs, bytes }: EncodedEvents) {
  return { index, timeMs, events: splitEvents(bytes).map(decodeEvent) };
}

const chunkWriter = new MsgpackWriter();

export function* chunksOf(commands: readonly EncodedEvents[]): Generator<Chunk, undefined> {
  for (let at = 0; at < commands.length;) {
    const first = commands[at] as EncodedEvents;
    let end = at + 1;
    let size = first.bytes.length;
    for (; end < commands.length; end += 1) {
      const added = PART_OVERHEAD_BYTES + (commands[end] as EncodedEvents).bytes.length;
      if (size + added > CHUNK_BYTES) break;
      size += added;
    }
    const whole = commands.slice(at, end);
    for (let offset = 0; offset < size; offset += CHUNK_BYTES) {
      chunkWriter.begin(Math.min(size, CHUNK_BYTES) + PART_OVERHEAD_BYTES);
      for (const command of whole) writePart(command, offset);
      const isLast = offset + CHUNK_BYTES >= size;
      const lastIndex = isLast ? (whole.at(-1) as EncodedEvents).index : 0;
      yield { bytes: chunkWriter.finish(), firstIndex: first.index, lastIndex };
    }
    at = end;
  }
}

function writePart({ index, timeMs, bytes }: EncodedEvents, offset: number): void {
  chunkWriter.array(5);
  chunkWriter.uint(index);
  chunkWriter.uint(timeMs);
  chunkWriter.uint(offset);
  chunkWriter.bool(offset + CHUNK_BYTES >= bytes.length);
  chunkWriter.bin(bytes.length > CHUNK_BYTES ? bytes.subarray(offset, offset + CHUNK_BYTES) : bytes);
}

/** Joins parts. A part at offset 0 begins its command anew, and one that does not continue the previous part is ignored. */
export class ChunkReader {
  private parts: Uint8Array[] = [];
  private expected = { index: 0, offset: 0 };

  /** The commands that end in this chunk. It keeps views of the chunk, and returns some. */
  read(chunk: Uint8Array): EncodedEvents[] {
    const commands: EncodedEvents[] = [];
    for (const reader = new MsgpackReader(chunk); reader.remaining > 0;) {
      reader.expectArray(5, 'part');
      const index = reader.readUint('index');
      const timeMs = reader.readUint('time');
      const offset = reader.readUint('offset');
      const isLast = reader.readBool('is last');
      const part = reader.readBin('part', CHUNK_BYTES);
      const bytes = offset === 0 && isLast ? part : this.join(index, offset, isLast, part);
      if (bytes !== null) commands.push({ index, timeMs, bytes, values: undefined });
    }
    return commands;
  }

  private join(index: number, offset: number, isLast: boolean, part: Uint8Array): Uint8Array | null {
    if (offset === 0) this.parts = [];
    else if (index !== this.expected.index || offset !== this.expected.offset) return null;
    this.parts.push(part);
    this.expected = { index, offset: offset + part.length };
    return isLast ? Buffer.concat(this.parts.splice(0)) : null;
  }
}
