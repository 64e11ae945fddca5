/**
 * A format for the snapshot of a machine in memory: a sequence of records, each a value as in a command (values.ts).
 *
 *     signature | frame…           frame: type (1 byte) | length of the body (4 bytes, big-endian) | body
 *
 * The body of a `list` frame is a JSON array of consecutive records, so that one call of JSON.parse() reads many. That of
 * a `single` frame is one record. A signature is a frame too, so the results of several calls of writeRecords() may follow
 * each other. There are no checksums, because a snapshot has its own.
 */
import { isUint8Array } from 'node:util/types';
import { KvdError, MsgpackWriter } from '@kvd/protocol';
import {
  decodeValue,
  type PreparedValue,
  prepareValue,
  type ValueLimits,
  writeValue,
} from '@kvd/protocol/machine';
import type { SnapshotChunks } from './machine.js';

const KIB = 1024;
/** A record often wraps a command's value, or collects many. Even with JSON's escapes, this many bytes fit into a string. */
const RECORD_LIMITS: ValueLimits = { bytesMax: 64 * KIB * KIB, depthMax: 200 };
const LIST_BYTES = 32 * KIB;
const CHUNK_BYTES = 256 * KIB;

/** The first is a byte that occurs in no UTF-8 text. */
const FRAME = { signature: 0xfb, list: 1, single: 2 } as const;
const HEADER_BYTES = 5;
const SIGNATURE = 'kvd records 1';

/**
 * Encodes records as the result of a machine's `snapshot()`. They may be any iterable, such as a Map, whose records are
 * its entries. A record may hold what a command may hold, in up to 64 MiB and 200 levels.
 *
 * All records are encoded when it returns, so later commands do not change the snapshot. That blocks the event loop, and
 * takes as much memory as the snapshot has bytes. It makes no string or buffer of the whole, so their limits do not apply.
 *
 * @example
 * snapshot() {
 *   return writeRecords(this.balances);
 * }
 *
 * @throws KvdError KVD_BAD_REQUEST if `records` is not iterable or a record cannot be encoded, KVD_TOO_LARGE
 */
export function writeRecords(records: Iterable<unknown>): Uint8Array[] {
  if (typeof records !== 'object' || records === null || !(Symbol.iterator in records))
    throw new KvdError(
      'KVD_BAD_REQUEST',
      'writeRecords() needs a synchronous iterable, such as an array or a Map; pass a single value as [value]',
    );
  const frames = new FrameWriter();
  for (const record of records) frames.add(prepareValue(record, 'a record', RECORD_LIMITS));
  return frames.finish();
}

/**
 * Yields the records that {@link writeRecords} has encoded, in their order. Pass it the chunks of a machine's `restore()`.
 * `Value` states their type, which is not checked.
 *
 * @example
 * async restore(chunks) {
 *   this.balances = new Map(await Array.fromAsync(readRecords(chunks)));
 * }
 *
 * @throws KvdError KVD_BAD_REQUEST if the bytes have another format, or end within a record
 */
export async function* readRecords<Value = unknown>(chunks: SnapshotChunks): AsyncGenerator<Value, void> {
  const frames = new FrameReader();
  for await (const chunk of chunks)
    for (const { type, body } of frames.read(chunk)) {
      if (type === FRAME.single) yield decodeBody(body) as Value;
      else for (const record of decodeBody(body) as Value[]) yield record;
    }
  frames.finish();
}

function decodeBody(body: Uint8Array): unknown {
  try {
    return decodeValue(body);
  } catch (cause) {
    throw Object.assign(notRecords('a record is malformed'), { cause });
  }
}

const notRecords = (problem: string): KvdError =>
  new KvdError('KVD_BAD_REQUEST', `readRecords() reads only what writeRecords() has written, but ${problem}`);

class FrameWriter {
  private readonly chunks: Uint8Array[] = [];
  private readonly out = new MsgpackWriter();
  private readonly header = Buffer.alloc(HEADER_BYTES);
  /** The JSON records that no frame has yet, and their size with a separator each. */
  private list: string[] = [];
  private listBytes = 0;

  constructor() {
    this.writeFrame(FRAME.signature, { type: 'json', length: SIGNATURE.length, text: SIGNATURE });
  }

  add(record: PreparedValue): void {
    if (record.type !== 'json' || record.length > LIST_BYTES) {
      this.endList();
      this.writeFrame(FRAME.single, record);
      return;
    }
    this.list.push(record.text);
    this.listBytes += record.length + 1;
    if (this.listBytes >= LIST_BYTES) this.endList();
  }

  finish(): Uint8Array[] {
    this.endList();
    return [...this.chunks, this.out.finish()];
  }

  private endList(): void {
    if (this.list.length === 0) return;
    this.writeFrame(FRAME.list, {
      type: 'json',
      length: this.listBytes + 1,
      text: `[${this.list.join(',')}]`,
    });
    this.list = [];
    this.listBytes = 0;
  }

  private writeFrame(type: number, body: PreparedValue): void {
    const { out, header } = this;
    const frameBytes = HEADER_BYTES + body.length;
    if (out.length > 0 && out.length + frameBytes > CHUNK_BYTES) {
      this.chunks.push(out.finish());
      // A chunk gets room for a whole number of such frames, so that large records waste none.
      out.begin(Math.max(1, Math.floor(CHUNK_BYTES / frameBytes)) * frameBytes);
    }
    header.writeUInt8(type, 0);
    header.writeUInt32BE(body.length, 1);
    out.raw(header);
    writeValue(out, body);
  }
}

interface Frame {
  readonly type: number;
  readonly body: Uint8Array;
}

/** Finds the frames in chunks of any size. It keeps no chunk, whose memory the source may reuse. */
class FrameReader {
  private hasSignature = false;
  /** The type of the frame whose body comes next, or null if a header does. */
  private type: number | null = null;
  private neededBytes = HEADER_BYTES;
  /** The beginning of a header or a body that spans chunks. */
  private partial: { readonly bytes: Uint8Array; length: number } | null = null;

  /** Yields the frames with records that end in this chunk. */
  *read(chunk: Uint8Array): Generator<Frame> {
    if (!isUint8Array(chunk)) throw notRecords(`a chunk is of type ${typeof chunk}`);
    for (let offset = 0; offset < chunk.length;) {
      const part = chunk.subarray(offset, offset + this.neededBytes - (this.partial?.length ?? 0));
      offset += part.length;
      const bytes = this.complete(part);
      if (bytes === null) return;
      const { type } = this;
      if (type === null) {
        this.onHeader(bytes);
        continue;
      }
      this.type = null;
      this.neededBytes = HEADER_BYTES;
      if (type === FRAME.signature) this.onSignature(bytes);
      else yield { type, body: bytes };
    }
  }

  finish(): void {
    if (!this.hasSignature) throw notRecords('the bytes have another format');
    if (this.type !== null || this.partial !== null) throw notRecords('the bytes end within a record');
  }

  /** Returns the header or the body if this part completes it. */
  private complete(part: Uint8Array): Uint8Array | null {
    if (part.length === this.neededBytes) return part;
    const partial = this.partial ?? { bytes: Buffer.allocUnsafe(this.neededBytes), length: 0 };
    partial.bytes.set(part, partial.length);
    partial.length += part.length;
    this.partial = partial.length < this.neededBytes ? partial : null;
    return this.partial === null ? partial.bytes : null;
  }

  private onHeader(header: Uint8Array): void {
    const type = header[0] as number;
    const length = new DataView(header.buffer, header.byteOffset).getUint32(1);
    const isValid =
      type === FRAME.signature
        ? length === SIGNATURE.length
        : this.hasSignature && (type === FRAME.list || type === FRAME.single);
    if (!isValid || length === 0 || length > RECORD_LIMITS.bytesMax)
      throw notRecords('the bytes have another format');
    this.type = type;
    this.neededBytes = length;
  }

  private onSignature(body: Uint8Array): void {
    if (String.fromCharCode(...body) !== SIGNATURE) throw notRecords('the bytes have another format');
    this.hasSignature = true;
  }
}
