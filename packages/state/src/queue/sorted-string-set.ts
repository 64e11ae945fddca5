/**
 * A sorted set of strings. They are stored in short lists, so insertion and removal stay cheap even with a hundred
 * thousand.
 */
import { lowerBoundIn } from '@kvd/storage';

const LIST_MAX = 1_024;

export class SortedStringSet {
  size = 0;
  /** No list is empty. All strings in a list sort before those in the next one. */
  private readonly lists: string[][] = [];

  static of(...texts: readonly string[]): SortedStringSet {
    const sorted = new SortedStringSet();
    for (const text of texts) sorted.add(text);
    return sorted;
  }

  get first(): string | undefined {
    return this.lists[0]?.[0];
  }

  /** Does nothing if the string is already in the set. */
  add(text: string): void {
    const at = Math.min(this.listOf(text), Math.max(0, this.lists.length - 1));
    const list = (this.lists[at] ??= []);
    const index = lowerBoundIn(list, text);
    if (list[index] === text) return;
    list.splice(index, 0, text);
    this.size += 1;
    if (list.length > LIST_MAX) this.lists.splice(at + 1, 0, list.splice(LIST_MAX / 2));
  }

  delete(text: string): void {
    const at = this.listOf(text);
    const list = this.lists[at];
    if (list === undefined) return;
    const index = lowerBoundIn(list, text);
    if (list[index] !== text) return;
    list.splice(index, 1);
    this.size -= 1;
    if (list.length === 0) this.lists.splice(at, 1);
  }

  /** Yields the strings greater than or equal to `text`, in order. The set must not change during the iteration. */
  *from(text: string): Generator<string, void, void> {
    const first = this.listOf(text);
    for (let at = first; at < this.lists.length; at += 1) {
      const list = this.lists[at] as string[];
      for (let i = at === first ? lowerBoundIn(list, text) : 0; i < list.length; i += 1)
        yield list[i] as string;
    }
  }

  /** Returns the first string with this prefix. */
  firstWith(prefix: string): string | undefined {
    const [found] = this.from(prefix);
    return found?.startsWith(prefix) === true ? found : undefined;
  }

  /** Returns the index of the first list whose last string is greater than or equal to `text`. */
  private listOf(text: string): number {
    let [low, high] = [0, this.lists.length];
    while (low < high) {
      const middle = (low + high) >>> 1;
      if ((this.lists[middle]?.at(-1) as string) < text) low = middle + 1;
      else high = middle;
    }
    return low;
  }
}
