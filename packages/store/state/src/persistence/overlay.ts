/**
 * Computes the overlay of a key range: the changes that are applied but not yet on disk. A range read merges the
 * overlay with the keys that it finds on disk, and the overlay takes precedence.
 *
 * The changes are held in layers (write-back.ts), which are like the memtables of an LSM tree. A layer has changes to
 * single keys, and bulk deletions: sorted lists of deleted keys (`DeleteSet`). A range includes `from` and excludes
 * `to`. An empty `to` means no upper bound.
 */
import { compareText } from '../kv/compare-text.js';
import { isDeletedIn, type DeleteSet } from '../kv/delete-set.js';
import type { KeyStringRange } from '../kv/key-range.js';
import type { KvRecord } from '../kv/kv-record.js';
import type { Layer } from './write-back.js';

/** The in-memory changes to the keys in a range. */
interface Overlay {
  /** Keys that were set or deleted individually. Null means deleted. */
  readonly changed: ReadonlyMap<string, KvRecord | null>;
  /** Keys that were deleted in bulk. An entry in `changed` takes precedence. */
  readonly deleted: readonly DeleteSet[];
}

/** `layers` is ordered newest first. */
export function overlayIn(range: KeyStringRange, layers: readonly Layer[]): Overlay {
  const changed = new Map<string, KvRecord | null>();
  const deleted: DeleteSet[] = [];
  for (const layer of layers) {
    for (const [key, record] of layer.changedIn(range))
      if (!changed.has(key) && !isDeletedIn(deleted, key)) changed.set(key, record);
    for (const deleteSet of layer.deleted) if (mayOverlapRange(deleteSet, range)) deleted.push(deleteSet);
  }
  return { changed, deleted };
}

/** False if none of the keys can be in the range. */
export function mayOverlapRange({ keys }: DeleteSet, { from, to }: KeyStringRange): boolean {
  return keys.length > 0 && (keys.at(-1) as string) >= from && (to === '' || (keys[0] as string) < to);
}

/** The parts of the range in which the disk may have keys that these deletions do not hide, in ascending order. */
export function withoutDeletedSpans(range: KeyStringRange, deleted: readonly DeleteSet[]): KeyStringRange[] {
  const spans = deleted
    .filter((deleteSet) => deleteSet.isContiguous && mayOverlapRange(deleteSet, range))
    .map(({ keys }) => ({ from: keys[0] as string, to: `${keys.at(-1)}\0` }))
    .sort((a, b) => compareText(a.from, b.from));
  const parts: KeyStringRange[] = [];
  let { from } = range;
  for (const span of spans) {
    if (from < span.from) parts.push({ from, to: span.from });
    if (from < span.to) from = span.to;
  }
  return range.to === '' || from < range.to ? [...parts, { from, to: range.to }] : parts;
}

export interface OverlayPage {
  /** In scan order. A null record means that the key is deleted or filtered out. */
  readonly changed: readonly (readonly [key: string, record: KvRecord | null])[];
  readonly deleted: readonly DeleteSet[];
  /** The first key that was omitted, or null if none was. */
  readonly end: string | null;
}

/** The maximum number of keys examined for a page. */
const OVERLAY_MAX = 8192;

/**
 * Returns the first page of an overlay, by merging the sorted keys of the layers. It is paged because after a large
 * import an overlay can have a million keys. `layers` is ordered newest first.
 *
 * The page ends after `max` keys that pass the filter `wanted`. Other keys are listed with a null record, so that they
 * still hide their older versions on disk.
 */
export function overlayPage(
  range: KeyStringRange,
  layers: readonly Layer[],
  reverse: boolean,
  max: number,
  wanted: (key: string, record: KvRecord) => boolean,
): OverlayPage {
  const changed: [string, KvRecord | null][] = [];
  const deleted = layers.flatMap((layer) => layer.deleted);
  const cursors = layers.map((layer): LayerCursor => {
    const keys = layer.keysIn(range, reverse);
    return { keys, key: nextOf(keys) };
  });
  let visibleCount = 0;
  for (;;) {
    const key = firstKeyOf(cursors, reverse);
    if (key === null || visibleCount >= max || changed.length >= OVERLAY_MAX)
      return { changed, deleted, end: key };
    for (const cursor of cursors) if (cursor.key === key) cursor.key = nextOf(cursor.keys);
    const record = newestRecordOf(key, layers);
    const visibleRecord = record && wanted(key, record) ? record : null;
    changed.push([key, visibleRecord]);
    if (visibleRecord !== null) visibleCount += 1;
  }
}

/** A position in the sorted keys of one layer. */
interface LayerCursor {
  /** The current key, or null if the layer has no more. */
  key: string | null;
  /** The keys after it. */
  readonly keys: Generator<string>;
}

/** Of the cursors' current keys, the one that comes first in scan order. Null if all cursors are at their end. */
function firstKeyOf(cursors: readonly LayerCursor[], reverse: boolean): string | null {
  let first: string | null = null;
  for (const { key } of cursors)
    if (key !== null && (first === null || (reverse ? key > first : key < first))) first = key;
  return first;
}

/** The key's record in the newest layer that has a change for it. Null if that change is a deletion. */
function newestRecordOf(key: string, layers: readonly Layer[]): KvRecord | null {
  for (const layer of layers) {
    const record = layer.get(key);
    if (record !== undefined) return record;
  }
  return null;
}

function nextOf(keys: Generator<string>): string | null {
  const { value, done } = keys.next();
  return done === true ? null : value;
}

/** Returns an upper bound on the number of on-disk keys in the range that the overlay hides. */
export function sizeOfOverlay({ changed, deleted }: Overlay, { from, to }: KeyStringRange): number {
  let size = changed.size;
  for (const deleteSet of deleted) {
    const startIndex = deleteSet.lowerBound(from);
    const endIndex = to === '' ? deleteSet.length : deleteSet.lowerBound(to);
    size += Math.max(0, endIndex - startIndex);
  }
  return size;
}
