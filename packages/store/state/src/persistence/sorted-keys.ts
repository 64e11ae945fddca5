/**
 * Keeps the keys of a memtable (`Layer` in write-back.ts) in order, for range scans.
 *
 * New keys are sorted only when the next scan begins, and then form a new sorted list. Lists are merged so that each is
 * at least twice as long as the next. A key is therefore merged only a few times, however often scans and additions
 * alternate. Keys are never removed, so a scan may yield keys that the memtable no longer has.
 */
import { lowerBoundIn } from '@kvd/storage';
import { compareText } from '../kv/compare-text.js';

export class SortedKeys {
  private readonly lists: string[][] = [];
  /** The keys added since the last scan, unsorted. */
  private added: string[];

  constructor(keys: Iterable<string>) {
    this.added = [...keys];
  }

  add(key: string): void {
    this.added.push(key);
  }

  /**
   * Yields the keys k with from <= k < to. An empty `to` means no upper bound. No key may be added during the
   * iteration.
   * @param reverse yield them in descending order
   */
  *keysIn(from: string, to: string, reverse: boolean): Generator<string> {
    this.sortAdded();
    const step = reverse ? -1 : 1;
    const cursors = this.lists.map((list) => {
      const first = lowerBoundIn(list, from);
      // A range may end before it begins.
      const end = to === '' ? list.length : Math.max(first, lowerBoundIn(list, to));
      return reverse ? { list, at: end - 1, end: first - 1 } : { list, at: first, end };
    });
    for (;;) {
      // Merge the lists: find the first key in scan order, then advance every cursor that is at that key.
      let next: string | undefined;
      for (const { list, at, end } of cursors) {
        const key = at === end ? undefined : list[at];
        if (key !== undefined && (next === undefined || compareText(key, next) * step < 0)) next = key;
      }
      if (next === undefined) return;
      for (const cursor of cursors)
        if (cursor.at !== cursor.end && cursor.list[cursor.at] === next) cursor.at += step;
      yield next;
    }
  }

  private sortAdded(): void {
    if (this.added.length === 0) return;
    // A key that was deleted in bulk and then put again has been added twice.
    let list = this.added.sort(compareText).filter((key, i, sorted) => key !== sorted[i - 1]);
    this.added = [];
    for (let last = this.lists.at(-1); last !== undefined && last.length < 2 * list.length;) {
      list = merged(last, list);
      this.lists.pop();
      last = this.lists.at(-1);
    }
    this.lists.push(list);
  }
}

function merged(a: readonly string[], b: readonly string[]): string[] {
  const keys: string[] = [];
  for (let i = 0, j = 0; i < a.length || j < b.length;) {
    const [x, y] = [a[i], b[j]];
    const key = y === undefined || (x !== undefined && x <= y) ? (x as string) : y;
    if (x === key) i += 1;
    if (y === key) j += 1;
    keys.push(key);
  }
  return keys;
}
