/**
 * Reads a LevelDB's table files to find out where a purge (level-purge.ts) has work to do. A *dead version* is a value
 * that is still in a table although its key was deleted or overwritten. LevelDB's own reads never show one.
 */
import { closeSync, openSync } from 'node:fs';
import { join } from 'node:path';
import { keyAfter, keyText } from '../bytes/bytes.js';
import type { DeletedKeys, KeyRange } from '../database/ordered-store.js';
import type { LiveTable, ManifestFollower } from './level-manifest.js';
import { blockHandleOf, entriesIn, TableFile } from './table-file.js';
import { firstRangeFrom, overlapsAny, rangeOfTable, TRAILER_BYTES, userKeyOf } from './table-ranges.js';

/** A range with more data than this is assumed to have dead versions, because compacting is faster than reading it. */
const RANGE_BYTES_MAX = 1024 * 1024;
/** If a table has more matching deletions than this, one range covers all of them. */
const DELETIONS_PER_TABLE_MAX = 256;
/** The operation type of a deletion, in the first byte of a key's trailer. */
const DELETION = 0;

interface TableVersion {
  readonly key: Buffer;
  readonly isDeletion: boolean;
  readonly bytes: number;
  /** The searched range that contains the key. */
  readonly range: KeyRange;
}

/** All `ranges` parameters are sorted and disjoint. */
export class DeadVersionFinder {
  /** The tables that are known to contain no deletion. Tables never change, so each of them is read only once. */
  private tablesWithoutDeletions = new Set<number>();

  /** `pace` is awaited before each block. It lets other work run, and rejects to end the search. */
  constructor(
    private readonly location: string,
    private readonly manifest: ManifestFollower,
    private readonly pace: () => Promise<void>,
  ) {}

  /** The ranges that may contain dead versions. In each of the others, no key occurs twice in `tables`. */
  async rangesToCompact(tables: readonly LiveTable[], ranges: readonly KeyRange[]): Promise<KeyRange[]> {
    const suspect = new Set<KeyRange>();
    const contents = new Map<KeyRange, { readonly keys: Set<string>; bytes: number }>();
    const visit = ({ key, bytes, range }: TableVersion): void => {
      if (suspect.has(range)) return;
      const content = contents.get(range) ?? { keys: new Set(), bytes: 0 };
      contents.set(range, content);
      content.bytes += bytes;
      if (content.keys.has(keyText(key)) || content.bytes > RANGE_BYTES_MAX) {
        suspect.add(range);
        contents.delete(range);
      } else content.keys.add(keyText(key));
    };
    for (const table of tables) {
      if (await this.read(table, ranges, visit, suspect)) continue;
      // A compaction has moved the table's content elsewhere.
      for (const range of ranges) if (overlapsAny(table, [range])) suspect.add(range);
    }
    return ranges.filter((range) => suspect.has(range));
  }

  /** A key in the ranges that has several versions within this one table. Null if there is none, or the table is gone. */
  async repeatedKey(table: LiveTable, ranges: readonly KeyRange[]): Promise<Buffer | null> {
    let previous: Buffer | null = null;
    let repeated: Buffer | null = null;
    await this.read(table, ranges, ({ key }) => {
      if (previous?.equals(key)) repeated ??= key;
      previous = key;
    });
    return repeated;
  }

  /**
   * Ranges that cover the matching keys for which a table has a deletion. That includes every deleted key with a dead
   * version, because LevelDB drops a deletion only when no older version is left. `range` must be the same in all calls.
   */
  async rangesOfDeletions({ range, matches }: DeletedKeys): Promise<KeyRange[]> {
    const found: KeyRange[] = [];
    const searched = new Set(this.tablesWithoutDeletions);
    for (let isComplete = false; !isComplete;) {
      const tables = this.manifest.liveTables();
      const live = new Set(tables.map(({ number }) => number));
      this.tablesWithoutDeletions = new Set(
        [...this.tablesWithoutDeletions].filter((each) => live.has(each)),
      );
      isComplete = true;
      for (const table of tables.filter(({ number }) => !searched.has(number))) {
        const keys: Buffer[] = [];
        let hasDeletions = false;
        const exists = await this.read(table, [range], ({ key, isDeletion }) => {
          hasDeletions ||= isDeletion;
          if (isDeletion && matches(key)) keys.push(key);
        });
        // The deletions of a table that is gone are in tables that the next pass finds.
        isComplete &&= exists;
        searched.add(table.number);
        if (exists && !hasDeletions) this.tablesWithoutDeletions.add(table.number);
        found.push(...rangesCovering(keys));
      }
    }
    return found;
  }

  /**
   * Visits the table's versions in the ranges, in key order. Blocks that only `skipped` ranges need are not read.
   * Returns false if a compaction has removed the table.
   */
  private async read(
    table: LiveTable,
    ranges: readonly KeyRange[],
    visit: (version: TableVersion) => void,
    skipped: ReadonlySet<KeyRange> = new Set(),
  ): Promise<boolean> {
    if (!overlapsAny(table, ranges)) return true;
    const fd = this.open(table);
    if (fd === null) return false;
    try {
      const file = new TableFile(fd);
      let blockStart = rangeOfTable(table).gte;
      const indexEntries = [...entriesIn(file.block(file.footer().index))];
      // The key of an index entry is at least the last key of its block, and at most the first key of the next one.
      for (const entry of indexEntries) {
        const blockEnd = userKeyOf(entry.key);
        const needed = ranges.slice(firstRangeFrom(ranges, blockStart), firstRangeFrom(ranges, blockEnd) + 1);
        blockStart = blockEnd;
        if (!needed.some((range) => range.gte.compare(blockEnd) <= 0 && !skipped.has(range))) continue;
        await this.pace();
        for (const { key: internalKey, value } of entriesIn(file.block(blockHandleOf(entry)))) {
          const key = userKeyOf(internalKey);
          const range = needed[firstRangeFrom(needed, key)];
          if (range === undefined || key.compare(range.gte) < 0) continue;
          const isDeletion = internalKey.at(-TRAILER_BYTES) === DELETION;
          visit({ key, isDeletion, bytes: internalKey.length + value.length, range });
        }
      }
      return true;
    } finally {
      closeSync(fd);
    }
  }

  private open({ name, number }: LiveTable): number | null {
    try {
      return openSync(join(this.location, name), 'r');
    } catch (error) {
      if (this.manifest.liveTables().some((table) => table.number === number)) throw error;
      return null;
    }
  }
}

/** `keys` is sorted. */
function rangesCovering(keys: readonly Buffer[]): KeyRange[] {
  if (keys.length <= DELETIONS_PER_TABLE_MAX) return keys.map((key) => ({ gte: key, lt: keyAfter(key) }));
  return [{ gte: keys[0] as Buffer, lt: keyAfter(keys.at(-1) as Buffer) }];
}
