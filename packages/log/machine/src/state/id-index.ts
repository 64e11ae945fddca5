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

export class IdIndex {
  private readonly shards: (Shard | undefined)[] = Array.from({ length: 2 ** SHARD_BITS });

  /** Returns the first result of `visit` that is not null, among the addresses with this hash. */
  find<T>(hash: number, visit: (address: number) => T | null): T | null {
    const shard = this.shards[hash >>> (32 - SHARD_BITS)];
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
    let shard = this.shards[number];
    if (shard === undefined || shard.used >= LOAD_MAX * shard.mask) {
      shard = rebuilt(shard?.entries ?? new Float64Array(0), firstAddress);
      this.shards[number] = shard;
    }
    insert(shard, hash, address + 1);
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
