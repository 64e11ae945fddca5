/**
 * A hash table from 32-bit hashes to addresses, with linear probing, outside the JavaScript heap. It consists of shards
 * that grow independently, so that no insertion pauses for long. Nothing is deleted: a shard drops its obsolete addresses
 * when it is full.
 */

const SHARD_BITS = 8;
const SHARD_ENTRIES_MIN = 16;
/** A shard is rebuilt when it is this full. */
const LOAD_MAX = 0.7;
/** An entry is a hash and an address plus one, side by side so that a probe reads one cache line. Zero is empty. */
const ENTRY_WIDTH = 2;

interface Shard {
  readonly entries: Float64Array;
  readonly mask: number;
  used: number;
}

/** Entries in the order in which they were loaded. */
interface EntryList {
  entries: Float64Array;
  used: number;
}

/** A hash in the manner of MurmurHash3. It is never stored. */
export function hashOf(bytes: Uint8Array, start: number, end: number): number {
  let hash = end - start;
  let at = start;
  for (; at + 4 <= end; at += 4) {
    const low = (bytes[at] as number) | ((bytes[at + 1] as number) << 8);
    hash = mixed(hash ^ low ^ ((bytes[at + 2] as number) << 16) ^ ((bytes[at + 3] as number) << 24));
  }
  for (; at < end; at += 1) hash = mixed(hash ^ (bytes[at] as number));
  return mixed(hash) >>> 0;
}

function mixed(value: number): number {
  const product = Math.imul(value, 0x85ebca6b);
  return product ^ (product >>> 15);
}

export class IdIndex {
  private readonly shards: (Shard | undefined)[] = Array.from({ length: 2 ** SHARD_BITS });
  private readonly loaded: (EntryList | undefined)[] = Array.from({ length: 2 ** SHARD_BITS });

  /**
   * Like add(), but only before the first use. A shard is built from its list when it is first needed, at its final size
   * and within the processor's cache, which is several times faster.
   */
  load(hash: number, address: number): void {
    const number = hash >>> (32 - SHARD_BITS);
    const list = this.loaded[number] ?? { entries: new Float64Array(SHARD_ENTRIES_MIN), used: 0 };
    this.loaded[number] = list;
    if (list.used === list.entries.length) {
      const larger = new Float64Array(2 * list.used);
      larger.set(list.entries);
      list.entries = larger;
    }
    list.entries[list.used] = hash;
    list.entries[list.used + 1] = address + 1;
    list.used += ENTRY_WIDTH;
  }

  /** Returns the first result of `visit` that is not null, among the addresses with this hash. */
  find<T>(hash: number, visit: (address: number) => T | null): T | null {
    const shard = this.shardAt(hash >>> (32 - SHARD_BITS));
    if (shard === undefined) return null;
    const { entries, mask } = shard;
    for (let at = hash & mask; entries[ENTRY_WIDTH * at + 1] !== 0; at = (at + 1) & mask) {
      if (entries[ENTRY_WIDTH * at] !== hash) continue;
      const result = visit((entries[ENTRY_WIDTH * at + 1] as number) - 1);
      if (result !== null) return result;
    }
    return null;
  }

  /** Addresses below `firstAddress` are obsolete. */
  add(hash: number, address: number, firstAddress: number): void {
    const number = hash >>> (32 - SHARD_BITS);
    let shard = this.shardAt(number);
    if (shard === undefined || shard.used >= LOAD_MAX * shard.mask) {
      shard = rebuilt(shard?.entries ?? new Float64Array(0), firstAddress);
      this.shards[number] = shard;
    }
    insert(shard, hash, address + 1);
  }

  private shardAt(number: number): Shard | undefined {
    const list = this.loaded[number];
    if (list !== undefined) {
      this.shards[number] = rebuilt(list.entries.subarray(0, list.used), 0);
      this.loaded[number] = undefined;
    }
    return this.shards[number];
  }
}

function insert(shard: Shard, hash: number, value: number): void {
  const { entries, mask } = shard;
  let at = hash & mask;
  while (entries[ENTRY_WIDTH * at + 1] !== 0) at = (at + 1) & mask;
  entries[ENTRY_WIDTH * at] = hash;
  entries[ENTRY_WIDTH * at + 1] = value;
  shard.used += 1;
}

/** Returns a shard that is at most half full. */
function rebuilt(old: Float64Array, firstAddress: number): Shard {
  let count = 0;
  for (let at = 1; at < old.length; at += ENTRY_WIDTH) if ((old[at] as number) > firstAddress) count += 1;
  let size = SHARD_ENTRIES_MIN;
  while (size < 2 * count) size *= 2;
  const shard = { entries: new Float64Array(ENTRY_WIDTH * size), mask: size - 1, used: 0 };
  for (let at = 1; at < old.length; at += ENTRY_WIDTH)
    if ((old[at] as number) > firstAddress) insert(shard, old[at - 1] as number, old[at] as number);
  return shard;
}
