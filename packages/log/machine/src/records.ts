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
  const chunks: Uint8Array[] = [];
  const out = new MsgpackWriter();
  const header = Buffer.alloc(HEADER_BYTES);
  /** The JSON records that no frame has yet, and their size with a separator each. */
  const list: string[] = [];
  let listBytes = 0;
  const writeFrame = (type: number, body: PreparedValue): void => {
    const frameBytes = HEADER_BYTES + body.length;
    if (out.length > 0 && out.length + frameBytes > CHUNK_BYTES) {
      chunks.push(out.finish());
      // A chunk gets room for a whole number of such frames, so that large records waste none.
      out.begin(Math.max(1, Math.floor(CHUNK_BYTES / frameBytes)) * frameBytes);
    }
    header.writeUInt8(type, 0);
    header.writeUInt32BE(body.length, 1);
    out.raw(header);
    writeValue(out, body);
  };
  const endList = (): void => {
    if (list.length === 0) return;
    writeFrame(FRAME.list, { type: 'json', length: listBytes + 1, text: `[${list.splice(0).join(',')}]` });
    listBytes = 0;
  };
  writeFrame(FRAME.signature, { type: 'json', length: SIGNATURE.length, text: SIGNATURE });
  for (const each of records) {
    const record = prepareValue(each, 'a record', RECORD_LIMITS);
    if (record.type === 'json' && record.length <= LIST_BYTES) {
      list.push(record.text);
      listBytes += record.length + 1;
      if (listBytes >= LIST_BYTES) endList();
    } else {
      endList();
      writeFrame(FRAME.single, record);
    }
  }
  endList();
  return [...chunks, out.finish()];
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
  const header = Buffer.alloc(HEADER_BYTES);
  let hasSignature = false;
  // The header or the body that comes next. No chunk is kept, because its source may reuse the memory.
  let part = header;
  let filled = 0;
  for await (const chunk of chunks) {
    if (!isUint8Array(chunk)) throw notRecords(`a chunk is of type ${typeof chunk}`);
    for (let offset = 0; offset < chunk.length;) {
      const piece = chunk.subarray(offset, offset + part.length - filled);
      part.set(piece, filled);
      offset += piece.length;
      filled = (filled + piece.length) % part.length;
      if (filled > 0) break;
      if (part === header) {
        part = Buffer.allocUnsafe(bodyBytesOf(header, hasSignature));
        continue;
      }
      if (header[0] === FRAME.single) yield decodeBody(part) as Value;
      else if (header[0] === FRAME.list) for (const record of decodeBody(part) as Value[]) yield record;
      else if (part.toString('latin1') === SIGNATURE) hasSignature = true;
      else throw notRecords('the bytes have another format');
      part = header;
    }
  }
  if (!hasSignature) throw notRecords('the bytes have another format');
  if (part !== header || filled > 0) throw notRecords('the bytes end within a record');
}

function bodyBytesOf(header: Buffer, hasSignature: boolean): number {
  const [type, length] = [header[0], header.readUInt32BE(1)];
  const isValid =
    type === FRAME.signature
      ? length === SIGNATURE.length
      : hasSignature && (type === FRAME.list || type === FRAME.single);
  if (isValid && length > 0 && length <= RECORD_LIMITS.bytesMax) return length;
  throw notRecords('the bytes have another format');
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
