/**
 * An interval map from keys to the revision of the latest erasure that covers them.
 *
 * The keyspace is divided at *boundaries*. Each boundary holds the revision for the keys from it up to the next one, or
 * 0 if no erasure covers them. The sorted boundaries are split into blocks, so that adding one moves only its block.
 */
import type { Revision } from '@kvd/store-protocol';
import type { KeyStringRange } from '../kv/key-range.js';

/** A block that has more boundaries than this is split. */
const BLOCK_BOUNDARIES_MAX = 128;

interface Boundary {
  readonly key: string;
  readonly revision: Revision;
}

export class ErasureIndex {
  /** No block is empty, and the first boundary is always the empty key. */
  private readonly blocks: Boundary[][] = [[{ key: '', revision: 0 }]];

  /** The revision of the latest erasure that covers the key, or 0. */
  at(key: string): Revision {
    const block = this.blocks[this.blockIndexOf(key)] as Boundary[];
    return (block[lastNotAbove(block, key, keyOfBoundary)] as Boundary).revision;
  }

  /** The revision of the latest erasure that covers any key of the range, or 0. */
  latestIn({ from, to }: KeyStringRange): Revision {
    let latest = this.at(from);
    const lastBlock = this.lastBlockIndexOf(to);
    for (let i = this.blockIndexOf(from); i <= lastBlock; i += 1) {
      for (const { key, revision } of this.blocks[i] as Boundary[])
        if (revision > latest && key > from && (to === '' || key < to)) latest = revision;
    }
    return latest;
  }

  /** Covers a range, which must not be empty. Revisions must be added in ascending order. */
  add({ from, to }: KeyStringRange, revision: Revision): void {
    const { blocks } = this;
    const firstBlock = this.blockIndexOf(from);
    const lastBlock = this.lastBlockIndexOf(to);
    const replacement = (blocks[firstBlock] as Boundary[]).filter(({ key }) => key < from);
    replacement.push({ key: from, revision });
    if (to !== '') {
      replacement.push({ key: to, revision: this.at(to) });
      replacement.push(...(blocks[lastBlock] as Boundary[]).filter(({ key }) => key > to));
    }
    const half = replacement.length >>> 1;
    const newBlocks =
      replacement.length > BLOCK_BOUNDARIES_MAX
        ? [replacement.slice(0, half), replacement.slice(half)]
        : [replacement];
    blocks.splice(firstBlock, lastBlock - firstBlock + 1, ...newBlocks);
  }

  /** Uncovers the keys whose latest erasure has at most this revision. */
  removeThrough(lastRevision: Revision): void {
    const remaining: Boundary[] = [];
    for (const block of this.blocks.splice(0)) {
      for (const boundary of block) {
        if (boundary.revision > lastRevision) remaining.push(boundary);
        else if (remaining.at(-1)?.revision !== 0) remaining.push({ key: boundary.key, revision: 0 });
      }
    }
    for (let i = 0; i < remaining.length; i += BLOCK_BOUNDARIES_MAX)
      this.blocks.push(remaining.slice(i, i + BLOCK_BOUNDARIES_MAX));
  }

  private blockIndexOf(key: string): number {
    return lastNotAbove(this.blocks, key, keyOfBlock);
  }

  /** The block in which a range ends. An empty `to` means no upper bound. */
  private lastBlockIndexOf(to: string): number {
    return to === '' ? this.blocks.length - 1 : this.blockIndexOf(to);
  }
}

const keyOfBoundary = ({ key }: Boundary): string => key;
const keyOfBlock = (block: readonly Boundary[]): string => (block[0] as Boundary).key;

/** Binary search for the index of the last item whose key is at most `key`. Returns -1 if there is none. */
export function lastNotAbove<Item, Key extends string | number>(
  sorted: readonly Item[],
  key: Key,
  keyOf: (item: Item) => Key,
): number {
  let low = 0;
  let high = sorted.length;
  while (low < high) {
    const middle = (low + high) >>> 1;
    if (keyOf(sorted[middle] as Item) <= key) low = middle + 1;
    else high = middle;
  }
  return low - 1;
}
