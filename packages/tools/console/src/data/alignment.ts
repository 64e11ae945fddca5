/** Matches the items of an edited list with those of the original, so that what is known about an item can follow it. No I/O. */
import { diffArrays } from 'diff';

/** Bounds the cost of the diff. Beyond this many edits, everything from the first to the last counts as one replacement. */
const EDITS_MAX = 1_000;

/** The number of items with which both lists begin, and the number of further items with which both end. */
export function commonEnds(
  before: readonly string[],
  after: readonly string[],
): { readonly head: number; readonly tail: number } {
  const shorter = Math.min(before.length, after.length);
  let [head, tail] = [0, 0];
  while (head < shorter && before[head] === after[head]) head += 1;
  while (head + tail < shorter && before.at(-1 - tail) === after.at(-1 - tail)) tail += 1;
  return { head, tail };
}

/** For each item of `after`, the index of the item of `before` that it is or replaces. Undefined for an insertion. */
export function align(before: readonly string[], after: readonly string[]): (number | undefined)[] {
  const { head, tail } = commonEnds(before, after);
  const [old, edited] = [before.slice(head, before.length - tail), after.slice(head, after.length - tail)];
  const changes = diffArrays(old, edited, { maxEditLength: EDITS_MAX }) ?? [
    { removed: true, added: false, count: old.length },
    { removed: false, added: true, count: edited.length },
  ];
  const origins: (number | undefined)[] = [];
  let next = 0;
  /** How many items before `next` were removed by the previous change. */
  let replaceable = 0;
  const keep = (count: number): void => {
    for (let i = 0; i < count; i += 1) origins.push(next++);
  };
  keep(head);
  for (const { removed, added, count } of changes) {
    if (removed) next += count;
    else if (!added) keep(count);
    else
      for (let i = 0; i < count; i += 1) {
        // A replacement ends where the replaced items ended, as when two lines are joined.
        const offset = i === count - 1 ? replaceable - 1 : Math.min(i, replaceable - 1);
        origins.push(replaceable === 0 ? undefined : next - replaceable + offset);
      }
    replaceable = removed ? count : 0;
  }
  next = before.length - tail;
  keep(tail);
  return origins;
}
