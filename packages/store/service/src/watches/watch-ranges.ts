/**
 * An index of watched ranges, which finds the watchers affected by a change of a key. With ten thousand watched keys or
 * prefixes, a change costs a few lookups instead of ten thousand comparisons: single-key ranges are found by key,
 * prefix ranges by prefix, and only the rest are compared one by one. Watchers of the same range share a group.
 */
import { WatchGroup } from './watcher.js';

/**
 * A range that is neither a single key nor a prefix. `to` is exclusive, and '' means no upper bound. The bounds are key
 * strings, with one character per byte: they sort like the bytes, and can be used as map keys.
 */
interface GeneralRange {
  readonly from: string;
  readonly to: string;
  readonly group: WatchGroup;
}

type RangeShape =
  | { readonly kind: 'key' | 'prefix'; readonly text: string }
  | { readonly kind: 'range'; readonly from: string; readonly to: string };

export class WatchRanges {
  /**
   * All groups, by `rangeKey`. Each group is also in exactly one of the three indexes: by key, by prefix, or general.
   */
  private readonly allGroups = new Map<string, WatchGroup>();
  private readonly groupsByKey = new Map<string, WatchGroup>();
  private readonly groupsByPrefix = new Map<string, WatchGroup>();
  /** How many prefixes there are of each length. */
  private readonly prefixCountByLength = new Map<number, number>();
  private readonly generalRanges = new Map<string, GeneralRange>();

  /**
   * Counts one more watcher in the group of this range, and returns the group. The bounds are copied, because they may
   * be views on the buffer of a network message.
   */
  join(from: Uint8Array, to: Uint8Array): WatchGroup {
    const fromText = keyStringOf(from);
    // The length shows where `from` ends, so different ranges never get the same map key.
    const rangeKey = `${fromText.length} ${fromText}${keyStringOf(to)}`;
    let group = this.allGroups.get(rangeKey);
    if (group === undefined) {
      group = new WatchGroup(Uint8Array.from(from), Uint8Array.from(to), rangeKey);
      this.allGroups.set(rangeKey, group);
      this.insert(group, shapeOf(fromText, keyStringOf(to)));
    }
    group.members += 1;
    return group;
  }

  leave(group: WatchGroup): void {
    group.members -= 1;
    if (group.members > 0) return;
    this.allGroups.delete(group.rangeKey);
    const shape = shapeOf(keyStringOf(group.from), keyStringOf(group.to));
    if (shape.kind === 'range') this.generalRanges.delete(group.rangeKey);
    else if (shape.kind === 'key') this.groupsByKey.delete(shape.text);
    else {
      this.groupsByPrefix.delete(shape.text);
      this.adjustPrefixCount(shape.text.length, -1);
    }
  }

  /** Visits every group whose range contains the key. */
  find(key: Uint8Array, visit: (group: WatchGroup) => void): void {
    const keyString = keyStringOf(key);
    const exact = this.groupsByKey.get(keyString);
    if (exact !== undefined) visit(exact);
    for (const length of this.prefixCountByLength.keys()) {
      const group =
        length <= keyString.length ? this.groupsByPrefix.get(keyString.slice(0, length)) : undefined;
      if (group !== undefined) visit(group);
    }
    for (const { from, to, group } of this.generalRanges.values()) {
      if (keyString >= from && (to === '' || keyString < to)) visit(group);
    }
  }

  /** Every group whose range overlaps [from, to). `to` must be a real bound, not the empty "no upper bound". */
  overlapping(from: Uint8Array, to: Uint8Array): WatchGroup[] {
    const beginsBeforeEnd = (group: WatchGroup): boolean => Buffer.compare(group.from, to) < 0;
    const endsAfterStart = (group: WatchGroup): boolean =>
      group.to.length === 0 || Buffer.compare(from, group.to) < 0;
    return [...this.allGroups.values()].filter((group) => beginsBeforeEnd(group) && endsAfterStart(group));
  }

  private insert(group: WatchGroup, shape: RangeShape): void {
    if (shape.kind === 'range')
      this.generalRanges.set(group.rangeKey, { from: shape.from, to: shape.to, group });
    else if (shape.kind === 'key') this.groupsByKey.set(shape.text, group);
    else {
      this.groupsByPrefix.set(shape.text, group);
      this.adjustPrefixCount(shape.text.length, 1);
    }
  }

  private adjustPrefixCount(length: number, delta: number): void {
    const count = (this.prefixCountByLength.get(length) ?? 0) + delta;
    if (count > 0) this.prefixCountByLength.set(length, count);
    else this.prefixCountByLength.delete(length);
  }
}

function shapeOf(from: string, to: string): RangeShape {
  if (to === `${from}\0`) return { kind: 'key', text: from };
  if (to === prefixEnd(from)) return { kind: 'prefix', text: from };
  return { kind: 'range', from, to };
}

/** The lowest key string above all those with this prefix, or '' if there is none. */
function prefixEnd(prefix: string): string {
  let length = prefix.length;
  while (length > 0 && prefix.charCodeAt(length - 1) === 0xff) length -= 1;
  if (length === 0) return '';
  return prefix.slice(0, length - 1) + String.fromCharCode(prefix.charCodeAt(length - 1) + 1);
}

function keyStringOf(bytes: Uint8Array): string {
  return Buffer.from(bytes.buffer, bytes.byteOffset, bytes.length).toString('latin1');
}
