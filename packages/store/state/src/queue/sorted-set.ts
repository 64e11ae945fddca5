/**
 * A sorted set. Its items are stored in short chunks, so that insertion and removal stay cheap even with a hundred
 * thousand of them.
 */
import { partitionPoint } from '@kvd/store-protocol';

const CHUNK_ITEMS_MAX = 1_024;

/** `Key` is the part of an item that determines its order. Two items that compare as equal are the same item. */
export class SortedSet<Item extends Key, Key = Item> implements Iterable<Item> {
  size = 0;
  /** No chunk is empty. All items in a chunk sort before those in the next one. */
  private readonly chunks: Item[][] = [];

  constructor(private readonly compare: (a: Key, b: Key) => number) {}

  get first(): Item | undefined {
    return this.chunks[0]?.[0];
  }

  get(key: Key): Item | undefined {
    if (this.isAfterAll(key)) return undefined;
    const item = this.firstAfter((each) => this.compare(each, key) < 0);
    return item !== undefined && this.compare(item, key) === 0 ? item : undefined;
  }

  /** Does nothing if an equal item is already in the set. */
  add(item: Item): void {
    // Most items arrive in order.
    if (this.isAfterAll(item)) {
      const lastChunk = this.chunks[this.chunks.length - 1];
      if (lastChunk !== undefined && lastChunk.length < CHUNK_ITEMS_MAX) lastChunk.push(item);
      else this.chunks.push([item]);
      this.size += 1;
      return;
    }
    const isBefore = (other: Item): boolean => this.compare(other, item) < 0;
    const chunkIndex = this.chunkIndex(isBefore);
    const chunk = (this.chunks[chunkIndex] ??= []);
    const index = partitionPoint(chunk, isBefore);
    if (this.isAt(chunk, index, item)) return;
    chunk.splice(index, 0, item);
    this.size += 1;
    if (chunk.length > CHUNK_ITEMS_MAX) {
      const secondHalf = chunk.splice(CHUNK_ITEMS_MAX / 2);
      this.chunks.splice(chunkIndex + 1, 0, secondHalf);
    }
  }

  delete(key: Key): void {
    const firstChunk = this.chunks[0];
    if (firstChunk === undefined) return;
    // Most items leave in order. `shift()` need not move the others, unlike `splice()`.
    if (firstChunk[0] === key) {
      firstChunk.shift();
      this.size -= 1;
      if (firstChunk.length === 0) this.chunks.shift();
      return;
    }
    const isBefore = (item: Item): boolean => this.compare(item, key) < 0;
    const chunkIndex = this.chunkIndex(isBefore);
    const chunk = this.chunks[chunkIndex];
    if (chunk === undefined) return;
    const index = partitionPoint(chunk, isBefore);
    if (!this.isAt(chunk, index, key)) return;
    chunk.splice(index, 1);
    this.size -= 1;
    if (chunk.length === 0) this.chunks.splice(chunkIndex, 1);
  }

  /** Yields all items in order. The set must not change during the iteration. */
  *[Symbol.iterator](): Iterator<Item> {
    for (const chunk of this.chunks) yield* chunk;
  }

  /**
   * Yields the items in order, without the leading ones for which `isBefore` is true. Once it is false for an item, it
   * must be false for all later ones. The set must not change during the iteration.
   */
  *skipWhile(isBefore: (item: Item) => boolean): Iterable<Item> {
    const first = this.chunkIndex(isBefore);
    for (let chunkIndex = first; chunkIndex < this.chunks.length; chunkIndex += 1) {
      const chunk = this.chunks[chunkIndex] as readonly Item[];
      const start = chunkIndex === first ? partitionPoint(chunk, isBefore) : 0;
      for (let index = start; index < chunk.length; index += 1) yield chunk[index] as Item;
    }
  }

  /** Yields the items that `skipWhile()` would skip. The set must not change during the iteration. */
  *takeWhile(isBefore: (item: Item) => boolean): Generator<Item> {
    for (const item of this) {
      if (!isBefore(item)) return;
      yield item;
    }
  }

  /** Yields the items for which `locate` returns 0. It must be negative for all earlier ones, and positive for all later ones. */
  *range(locate: (item: Item) => number): Generator<Item> {
    for (const item of this.skipWhile((each) => locate(each) < 0)) {
      if (locate(item) > 0) return;
      yield item;
    }
  }

  /** The number of items that `skipWhile()` would skip. Takes one step for each chunk of them. */
  countWhile(isBefore: (item: Item) => boolean): number {
    let count = 0;
    for (const chunk of this.chunks) {
      if (!isBefore(chunk[chunk.length - 1] as Item)) return count + partitionPoint(chunk, isBefore);
      count += chunk.length;
    }
    return count;
  }

  /** The first item that `skipWhile()` would yield. */
  firstAfter(isBefore: (item: Item) => boolean): Item | undefined {
    const chunk = this.chunks[this.chunkIndex(isBefore)];
    return chunk?.[partitionPoint(chunk, isBefore)];
  }

  /** The last item that `skipWhile()` would skip. */
  lastWhile(isBefore: (item: Item) => boolean): Item | undefined {
    const chunkIndex = this.chunkIndex(isBefore);
    const chunk = this.chunks[chunkIndex] ?? [];
    const index = partitionPoint(chunk, isBefore);
    return index > 0 ? chunk[index - 1] : this.chunks[chunkIndex - 1]?.at(-1);
  }

  private isAfterAll(key: Key): boolean {
    const last = this.chunks.at(-1)?.at(-1);
    return last === undefined || this.compare(last, key) < 0;
  }

  private isAt(chunk: readonly Item[], index: number, key: Key): boolean {
    return index < chunk.length && this.compare(chunk[index] as Item, key) === 0;
  }

  /** Returns the index of the chunk with the first item for which `isBefore` is false, or else of the last chunk. */
  private chunkIndex(isBefore: (item: Item) => boolean): number {
    if (this.chunks.length <= 1) return 0;
    const index = partitionPoint(this.chunks, (chunk) => isBefore(chunk[chunk.length - 1] as Item));
    return Math.min(index, this.chunks.length - 1);
  }
}
