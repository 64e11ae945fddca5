/**
 * A bounded cache of the records (value and metadata) of keys, which saves reads from LevelDB (write-back.ts). The
 * records are packed into a few large buffers, because the garbage collector would be slow with a million objects.
 *
 * New entries are appended to a ring of segments, and overwrite whole segments when the ring is full. An index maps
 * each key to the position of its newest entry. Positions only increase, so an overwritten entry can be recognized by
 * its position. The index is set-associative: when a key's set is full, the oldest entry is evicted. An entry that is
 * read while in the oldest quarter of the ring is appended again, so entries in use stay cached.
 *
 *     entry:  length of the key (2 bytes) | length of the record (4 bytes) | key | record
 *
 * A position counts bytes since the cache was created; modulo the ring's size, it gives the place in the ring. As in a
 * CPU cache, a key's hash selects a set of WAYS index entries (ways). Keys are strings with one character per byte.
 */
import type { KvRecord } from '../kv/kv-record.js';

const SEGMENT_BYTES_MAX = 4 * 1024 * 1024;
const SEGMENTS_MIN = 8;
/** The number of ways (index entries) in a set. Their tags fill one cache line. */
const WAYS = 8;
/** The index has one way for this many bytes of the ring. */
const BYTES_PER_WAY = 128;
const HEADER_BYTES = 6;
/**
 * The length of a key is stored in 16 bits. A longer key is not cached. Such lookups do occur: job queues build keys
 * from stored values, which a client can make that long.
 */
const KEY_LENGTH_MAX = 0xffff;
/** Stored as the record's length to cache the fact that the key does not exist. */
const ABSENT = 0xffff_ffff;
const NOT_FOUND = -1;

export class RecordCache {
  private readonly segmentBytes: number;
  private readonly ringBytes: number;
  private readonly segments: Buffer[] = [];
  /** The position of the next entry. It starts at 1, because position 0 marks an unused way in the index. */
  private head = 1;
  /** Entries below this position are overwritten, or will be next. */
  private tail = 1;
  private readonly setMask: number;
  /** For each way of the index: the hash of its key (the tag), and the position of its entry. */
  private readonly tags: Uint32Array;
  private readonly positions: Float64Array;

  /** `bytesMax` limits the size of the entries. The index takes an additional eighth of that. */
  constructor(bytesMax: number) {
    this.segmentBytes = Math.max(1, Math.min(SEGMENT_BYTES_MAX, Math.floor(bytesMax / SEGMENTS_MIN)));
    this.ringBytes = this.segmentBytes * Math.max(SEGMENTS_MIN, Math.floor(bytesMax / this.segmentBytes));
    const sets = 2 ** Math.ceil(Math.log2(this.ringBytes / (BYTES_PER_WAY * WAYS) + 1));
    this.setMask = sets - 1;
    this.tags = new Uint32Array(sets * WAYS);
    this.positions = new Float64Array(sets * WAYS);
  }

  /** Returns a copy of the record, null if the key is known not to exist, or undefined on a cache miss. */
  get(key: string): KvRecord | null | undefined {
    const borrowed = this.peek(key);
    if (borrowed === null || borrowed === undefined) return borrowed;
    const record = Buffer.allocUnsafe(borrowed.length);
    borrowed.copy(record);
    return record;
  }

  /** Like `get()`, but without a copy. The result is valid until the next call to any method. */
  peek(key: string): KvRecord | null | undefined {
    const hash = hashOf(key);
    const way = this.find(key, hash);
    if (way === NOT_FOUND) return undefined;
    const position = this.positions[way] as number;
    const record = this.read(position, key.length);
    // An entry that is about to be overwritten is appended again, so that it stays cached.
    if (!this.isOld(position)) return record;
    // Copied first, because append may overwrite it.
    this.append(way, hash, key, record === null ? null : Buffer.from(record));
    return this.read(this.positions[way] as number, key.length);
  }

  /** Sets the record of the key; null means that the key is absent. */
  set(key: string, record: KvRecord | null): void {
    const hash = hashOf(key);
    const found = this.find(key, hash);
    if (found === NOT_FOUND) return this.append(this.wayToEvict(hash), hash, key, record);
    const position = this.positions[found] as number;
    if (this.isOld(position) || !this.overwrite(position, key.length, record))
      this.append(found, hash, key, record);
  }

  /** Evicts the key from the cache. */
  evict(key: string): void {
    const way = this.find(key, hashOf(key));
    if (way !== NOT_FOUND) this.positions[way] = 0;
  }

  /** Returns the way that points to the key's entry, or NOT_FOUND. */
  private find(key: string, hash: number): number {
    const first = (hash & this.setMask) * WAYS;
    for (let way = first; way < first + WAYS; way += 1) {
      if (this.tags[way] !== hash) continue;
      const position = this.positions[way] as number;
      if (position >= this.tail && this.entryHasKey(position, key)) return way;
    }
    return NOT_FOUND;
  }

  /** Returns the way with the lowest position in the hash's set: an unused or overwritten one, or else the oldest. */
  private wayToEvict(hash: number): number {
    const first = (hash & this.setMask) * WAYS;
    let oldest = first;
    for (let way = first + 1; way < first + WAYS; way += 1) {
      if ((this.positions[way] as number) < (this.positions[oldest] as number)) oldest = way;
    }
    return oldest;
  }

  private entryHasKey(position: number, key: string): boolean {
    const segment = this.segmentOf(position);
    const offset = position % this.segmentBytes;
    if (segment.readUInt16BE(offset) !== key.length) return false;
    const start = offset + HEADER_BYTES;
    for (let i = 0; i < key.length; i += 1) if (segment[start + i] !== key.charCodeAt(i)) return false;
    return true;
  }

  private read(position: number, keyLength: number): KvRecord | null {
    const segment = this.segmentOf(position);
    const offset = position % this.segmentBytes;
    const length = segment.readUInt32BE(offset + 2);
    if (length === ABSENT) return null;
    const start = offset + HEADER_BYTES + keyLength;
    return segment.subarray(start, start + length);
  }

  /** Replaces the entry's record in place. Does nothing and returns false if the new record has a different length. */
  private overwrite(position: number, keyLength: number, record: KvRecord | null): boolean {
    const segment = this.segmentOf(position);
    const offset = position % this.segmentBytes;
    if (segment.readUInt32BE(offset + 2) !== (record?.length ?? ABSENT)) return false;
    record?.copy(segment, offset + HEADER_BYTES + keyLength);
    return true;
  }

  private append(way: number, hash: number, key: string, record: KvRecord | null): void {
    const size = HEADER_BYTES + key.length + (record?.length ?? 0);
    if (size > this.segmentBytes || key.length > KEY_LENGTH_MAX) {
      // Too large for the cache. Clear the way, because it may point to an outdated record of this key.
      this.positions[way] = 0;
      return;
    }
    const position = this.allocate(size);
    const segment = this.segmentOf(position);
    const offset = position % this.segmentBytes;
    segment.writeUInt16BE(key.length, offset);
    segment.writeUInt32BE(record?.length ?? ABSENT, offset + 2);
    const start = offset + HEADER_BYTES;
    for (let i = 0; i < key.length; i += 1) segment[start + i] = key.charCodeAt(i);
    record?.copy(segment, start + key.length);
    this.tags[way] = hash;
    this.positions[way] = position;
  }

  /** Allocates space for an entry within a single segment. */
  private allocate(size: number): number {
    const left = this.segmentBytes - (this.head % this.segmentBytes);
    if (size > left) this.head += left;
    const position = this.head;
    this.head += size;
    // The segment that is being filled has lost all its former entries.
    const begin = position - (position % this.segmentBytes);
    this.tail = Math.max(this.tail, begin + this.segmentBytes - this.ringBytes);
    return position;
  }

  /** True in the quarter of the ring that is overwritten next. */
  private isOld(position: number): boolean {
    return position < this.head - 0.75 * this.ringBytes;
  }

  private segmentOf(position: number): Buffer {
    const index = Math.floor(position / this.segmentBytes) % (this.ringBytes / this.segmentBytes);
    this.segments[index] ??= Buffer.allocUnsafeSlow(this.segmentBytes);
    return this.segments[index];
  }
}

/** FNV-1a, mixed once more as MurmurHash3 does, because the lowest bits choose the set. */
function hashOf(key: string): number {
  let hash = 0x811c9dc5;
  for (let i = 0; i < key.length; i += 1) hash = Math.imul(hash ^ key.charCodeAt(i), 0x01000193);
  hash = Math.imul(hash ^ (hash >>> 16), 0x85ebca6b);
  hash = Math.imul(hash ^ (hash >>> 13), 0xc2b2ae35);
  return (hash ^ (hash >>> 16)) >>> 0;
}
