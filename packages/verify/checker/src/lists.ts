/**
 * Array and map utilities. None of them spreads an array into arguments, because a history can be too long for that.
 */

/** Returns an element at an index that the caller guarantees to be in bounds. */
export function at<T>(items: ArrayLike<T>, index: number): T {
  return items[index] as T;
}

/**
 * Returns the number of leading items for which `holds` is true, by binary search. It must be false for all later
 * items.
 */
export function countWhile<T>(items: ArrayLike<T>, holds: (item: T) => boolean): number {
  let low = 0;
  let high = items.length;
  while (low < high) {
    const middle = (low + high) >>> 1;
    if (holds(items[middle] as T)) low = middle + 1;
    else high = middle;
  }
  return low;
}

/** Returns the value of `name` in `map`. If there is none, inserts the result of `make` first. */
export function getOrCreate<K, V>(map: Map<K, V>, name: K, make: () => V): V {
  let value = map.get(name);
  if (value === undefined) map.set(name, (value = make()));
  return value;
}

/** Groups items by a name, in their order. Items without a name are left out. */
export function groupBy<T, K>(items: Iterable<T>, nameOf: (item: T) => K | undefined): Map<K, T[]> {
  const groups = new Map<K, T[]>();
  for (const item of items) {
    const name = nameOf(item);
    if (name !== undefined) getOrCreate(groups, name, () => []).push(item);
  }
  return groups;
}

/** Returns a sorted copy. The sort is stable. */
export function sortedBy<T>(items: readonly T[], measure: (item: T) => number): T[] {
  return items.toSorted((a, b) => measure(a) - measure(b));
}

/** The minimum of `measure` over the items, or Infinity if there are none. */
export function minOf<T>(items: readonly T[], measure: (item: T) => number): number {
  return items.reduce((result, item) => Math.min(result, measure(item)), Infinity);
}

/** The maximum of `measure` over the items, or -Infinity if there are none. */
export function maxOf<T>(items: readonly T[], measure: (item: T) => number): number {
  return -minOf(items, (item) => -measure(item));
}

/** For each index, the maximum of the numbers up to and including it. */
export function prefixMaxima(numbers: readonly number[]): number[] {
  let greatest = -Infinity;
  return numbers.map((number) => (greatest = Math.max(greatest, number)));
}

/** For each index, the minimum of the numbers from that index on. */
export function suffixMinima(numbers: readonly number[]): number[] {
  let smallest = Infinity;
  return numbers
    .toReversed()
    .map((number) => (smallest = Math.min(smallest, number)))
    .reverse();
}

export function distinct<T>(items: Iterable<T>): T[] {
  return [...new Set(items)];
}
