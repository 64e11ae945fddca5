/**
 * Reads the state after a log slot from disk as a stream of chunks (a snapshot), and decodes such chunks. The receiving
 * replica installs it atomically, as safety rule S10 of PROTOCOL.md demands (snapshot-installer.ts). The stream
 * consists of these items, each beginning with a type byte. Sizes in bytes are in parentheses.
 *
 *     1 | length (4) | head                                          first
 *     2 | key length (2) | record length (4) | key | record          records by unprefixed key, out-of-line values last
 *     3 | number of records (8)                                      last
 *
 * A chunk contains only complete items. Records are in their on-disk form, with their checksums, and the head (the
 * state's metadata record) holds the content hash of the whole state. Keys are sent without their generation prefix
 * (state-records.ts).
 *
 * On disk, a large value is stored out of line: under its own key, while its record, called a stub, has only the
 * metadata. A snapshot for a replica (the extent `all`) keeps that form, and includes the history. A snapshot for a
 * backup (the extent `present`) has only the current state, with all values inlined in their records.
 */
import type { ConfigurationAt, Slot } from '@kvd/paxos';
import { decodeAs, encodeAs, PAGE_BYTES_MAX } from '@kvd/store-protocol';
import type { Done, SnapshotReader } from '@kvd/log-core';
import {
  asBuffer,
  damaged,
  type KeyRange,
  nextPairs,
  type OrderedStore,
  type Pair,
  type RangeReader,
  readU53,
  run,
  type Coroutine,
  U53_BYTES,
  writeU53,
} from '@kvd/storage';
import { inlineRecord, isStub, type KvRecord, sizeOf } from '../kv/kv-record.js';
import { yieldToScheduler } from '../persistence/read-coroutines.js';
import { consistentRange, StateRecords } from '../persistence/state-loader.js';
import {
  KIND_KEY,
  PREFIX_BYTES,
  currentRecordsRanges,
  type StateHead,
  stateHeadCodec,
} from '../persistence/state-records.js';
import { loadValues } from '../persistence/out-of-line-values.js';
import { withoutErasedPayload } from '../result-store/erased-payloads.js';

const HEAD = 1;
const RECORD = 2;
const END = 3;
const RECORD_HEADER_BYTES = 7;
const READ_AHEAD_PAIRS = 2048;

export type SnapshotItem =
  | { readonly type: 'head'; readonly head: StateHead }
  | { readonly type: 'record'; readonly key: Buffer; readonly record: Buffer }
  | { readonly type: 'end'; readonly records: number };

/** `all` includes the history of the keys. `present` has only the current state. */
export type SnapshotExtent = 'all' | 'present';

/**
 * Reads the state as it is on disk now; later flushes do not affect it. It verifies every record, and verifies the
 * whole state before it sends the end marker. A replica with a corrupt state therefore detects the corruption itself,
 * and can be rebuilt from other replicas.
 */
export class StateSnapshot implements SnapshotReader {
  readonly slot: Slot;
  readonly configurations: readonly ConfigurationAt[];

  private readonly reader: RangeReader;
  readonly head: StateHead;
  /** The pairs that were read ahead from disk. Those before the index `position` have been sent. */
  private pending: readonly Pair[] = [];
  private position = 0;
  /** Verifies each record and sums up the hashes, for the final comparison with the head. */
  private readonly verifier = new StateRecords();
  private recordsSent = 0;
  private stage: 'head' | 'records' | 'finished' = 'head';

  constructor(
    readonly store: OrderedStore,
    private readonly extent: SnapshotExtent,
  ) {
    const currentRanges = ({ generation }: StateHead): KeyRange[] => currentRecordsRanges(generation);
    const { head, reader } = consistentRange(store, extent === 'present' ? currentRanges : undefined);

    this.head = head;
    this.reader = reader;
    this.slot = head.appliedThrough;
    this.configurations = head.configurations;
  }

  next(bytesMax: number, done: Done<Uint8Array | null>): void {
    run(this.store, this.chunk(Math.min(bytesMax, PAGE_BYTES_MAX)), (error, chunk) => {
      if (error !== null) this.close();
      done(error, chunk);
    });
  }

  close(): void {
    this.stage = 'finished';
    this.reader.close();
  }

  /** Builds the next chunk, of about `bytesMax` bytes. Returns null after the last one. */
  private *chunk(bytesMax: number): Coroutine<Buffer | null> {
    if (this.stage === 'finished') return null;
    const parts = this.stage === 'head' ? [encodeHead(this.head)] : [];
    this.stage = 'records';
    let size = 0;
    do {
      const chunkPairs: Pair[] = [];
      for (; this.position < this.pending.length && size < bytesMax; this.position += 1) {
        const [diskKey, record] = this.pending[this.position] as Pair;
        const unprefixedKey = diskKey.subarray(PREFIX_BYTES);
        this.verifier.add(unprefixedKey, record);
        size += this.itemBytes(unprefixedKey, record);
        // A backup does not wait for the vacuum. The erasures sort before the payloads, so they are all known. (E2)
        chunkPairs.push([unprefixedKey, withoutErasedPayload(unprefixedKey, record, this.verifier.erasures)]);
      }
      this.recordsSent += chunkPairs.length;
      parts.push(encodeRecords(yield* this.withValues(chunkPairs)));
      if (size >= bytesMax) {
        yield* yieldToScheduler(this.store);
        return Buffer.concat(parts);
      }
      this.pending = yield* nextPairs(this.reader, READ_AHEAD_PAIRS);
      this.position = 0;
    } while (this.pending.length > 0);
    // All records have been read. Compare them with the head before the end marker is sent.
    if (this.extent === 'all') this.verifier.check(this.head);
    else this.verifier.checkCurrent(this.head);
    if (this.extent === 'all') this.verifier.expiryIndex.check();
    this.close();
    return Buffer.concat([...parts, encodeEnd(this.recordsSent)]);
  }

  /** The size that a record adds to a chunk, including a value that is still to be inlined. */
  private itemBytes(unprefixedKey: Buffer, record: Buffer): number {
    const recordBytes = this.lacksValue(unprefixedKey, record) ? sizeOf(record) : record.length;
    return RECORD_HEADER_BYTES + unprefixedKey.length + recordBytes;
  }

  /** True for a stub whose value must be fetched and inlined, as a snapshot of the extent `present` requires. */
  private lacksValue(unprefixedKey: Buffer, record: Buffer): boolean {
    return this.extent === 'present' && unprefixedKey[0] === KIND_KEY && isStub(record);
  }

  /** Returns the pairs in the same order, with the missing values inlined in their records. */
  private *withValues(chunkPairs: readonly Pair[]): Coroutine<readonly Pair[]> {
    const stubPairs = chunkPairs.filter((pair) => this.lacksValue(...pair));
    if (stubPairs.length === 0) return chunkPairs;
    // The first byte of an unprefixed key is the record's kind, and the rest is the user's key.
    const stubs = stubPairs.map(([unprefixedKey, record]) => [unprefixedKey.subarray(1), record] as const);
    // One record for each stub, in the same order.
    const loadedRecords = yield* loadValues(this.reader, this.head.generation, stubs);
    let loadedIndex = 0;
    return chunkPairs.map((pair) =>
      this.lacksValue(...pair) ? [pair[0], inlineRecord(loadedRecords[loadedIndex++] as KvRecord)] : pair,
    );
  }
}

/** The items of a chunk. @throws StoreError damaged, or KvdError if the head cannot be read */
export function decodeChunk(chunk: Uint8Array): SnapshotItem[] {
  const bytes = asBuffer(chunk);
  const items: SnapshotItem[] = [];
  let offset = 0;
  const readBytes = (length: number): Buffer => {
    if (offset + length > bytes.length) throw damaged('a snapshot chunk is truncated');
    offset += length;
    return bytes.subarray(offset - length, offset);
  };
  while (offset < bytes.length) {
    switch (readBytes(1).readUInt8(0)) {
      case HEAD: {
        const headLength = readBytes(4).readUInt32BE();
        items.push({ type: 'head', head: decodeAs(stateHeadCodec, readBytes(headLength), 'snapshot head') });
        break;
      }
      case RECORD: {
        const keyLength = readBytes(2).readUInt16BE();
        const recordLength = readBytes(4).readUInt32BE();
        items.push({ type: 'record', key: readBytes(keyLength), record: readBytes(recordLength) });
        break;
      }
      case END:
        items.push({ type: 'end', records: readU53(readBytes(U53_BYTES), 0) });
        break;
      default:
        throw damaged('a snapshot chunk has an item of an unknown type');
    }
  }
  return items;
}

/** The bytes of an item, for decodeChunk. */
export function encodeItem(item: SnapshotItem): Buffer {
  switch (item.type) {
    case 'head':
      return encodeHead(item.head);
    case 'record':
      return encodeRecords([[item.key, item.record]]);
    case 'end':
      return encodeEnd(item.records);
  }
}

function encodeHead(head: StateHead): Buffer {
  const body = encodeAs(stateHeadCodec, head);
  const bytes = Buffer.alloc(5);
  bytes.writeUInt8(HEAD, 0);
  bytes.writeUInt32BE(body.length, 1);
  return Buffer.concat([bytes, body]);
}

/** Encodes records under their unprefixed keys. */
function encodeRecords(records: readonly Pair[]): Buffer {
  let size = 0;
  for (const [unprefixedKey, record] of records)
    size += RECORD_HEADER_BYTES + unprefixedKey.length + record.length;
  const bytes = Buffer.allocUnsafe(size);
  let offset = 0;
  for (const [unprefixedKey, record] of records) {
    bytes.writeUInt8(RECORD, offset);
    bytes.writeUInt16BE(unprefixedKey.length, offset + 1);
    bytes.writeUInt32BE(record.length, offset + 3);
    offset += RECORD_HEADER_BYTES;
    offset += unprefixedKey.copy(bytes, offset);
    offset += record.copy(bytes, offset);
  }
  return bytes;
}

function encodeEnd(records: number): Buffer {
  const bytes = Buffer.alloc(1 + U53_BYTES);
  bytes.writeUInt8(END, 0);
  writeU53(bytes, records, 1);
  return bytes;
}
