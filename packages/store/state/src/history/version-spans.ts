/**
 * The on-disk layout of earlier versions of keys. A version is valid from the revision that wrote it until the revision
 * that superseded (replaced or deleted) it. This file computes the disk keys and ranges at which to find versions;
 * `generation` selects the state's key prefix (state-records.ts). A null span means the older layout without spans.
 *
 * Revisions are partitioned into spans of equal length. A version is stored in the span of the revision that superseded
 * it, sorted by key within the span.
 *
 * Why: this limits write amplification. All new versions go into the last span, so the LevelDB tables of earlier spans
 *   do not overlap with new data and are not rewritten. If all versions were sorted by key alone, every flush would
 *   touch the whole history, and LevelDB would rewrite it repeatedly. The cost is that a historical read has to search
 *   every span since its revision.
 *
 * A version that was valid as of revision N was superseded later, if at all, so it is in the span of N + 1 or a later
 * one. In older data directories it may also be among the versions without spans (identity-file.ts). Those are sorted
 * by key, and compaction eventually removes them.
 */
import type { Revision } from '@kvd/store-protocol';
import { damaged, type KeyRange, verifyChecksum } from '@kvd/storage';
import type { KeyStringRange } from '../kv/key-range.js';
import type { KvRecord } from '../kv/kv-record.js';
import { stateKey } from '../persistence/state-records.js';
import {
  decodeVersion,
  type Span,
  spanEnd,
  type Version,
  versionKey,
  versionsFrom,
} from './history-records.js';

/** About 50 MB per span if versions are 100 bytes each. */
export const DEFAULT_SPAN_REVISIONS = 2 ** 18;

interface FoundVersion {
  /** The disk key without its generation prefix. */
  readonly unprefixedKey: Buffer;
  /** The stored bytes, in their checksummed envelope. */
  readonly checksummed: Buffer;
  /** Lacks the value (is a stub) if that is stored separately. */
  readonly record: KvRecord;
}

export class VersionSpans {
  /**
   * `revisionsPerSpan` is the length of a span, and must never change for a data directory. `layout` selects where new
   * versions are written: in spans, or sorted by key alone (`one-order`) as in older data directories; reads check both
   * places.
   */
  constructor(
    private readonly revisionsPerSpan: number,
    private readonly layout: 'spans' | 'one-order',
  ) {}

  /** The disk key, without its generation prefix, for a new version of `key`. */
  keyOf(key: string, { revision, superseded }: Pick<Version, 'revision' | 'superseded'>): Buffer {
    return versionKey(this.layout === 'spans' ? this.spanOf(superseded) : null, key, revision);
  }

  /**
   * Finds the version of `key` that `revision` created, given that a revision from `first` to `last` superseded it.
   * `read` takes an unprefixed key.
   * @throws StoreError damaged: the version is missing, or was compacted in the meantime
   */
  find(
    read: (unprefixedKey: Buffer) => Buffer | undefined,
    key: string,
    revision: Revision,
    first: Revision,
    last = first,
  ): FoundVersion {
    const version = this.tryFind(read, key, revision, first, last);
    if (version === null) throw damaged(`version ${revision} of a key is missing from the history`);
    return version;
  }

  /** Like `find()`, but returns null if the version is missing. */
  tryFind(
    read: (unprefixedKey: Buffer) => Buffer | undefined,
    key: string,
    revision: Revision,
    first: Revision,
    last = first,
  ): FoundVersion | null {
    for (const span of [...this.spansOf(first, last), null]) {
      const unprefixedKey = versionKey(span, key, revision);
      const checksummed = read(unprefixedKey);
      if (checksummed === undefined) continue;
      return {
        unprefixedKey,
        checksummed,
        record: decodeVersion(unprefixedKey, verifyChecksum(unprefixedKey, checksummed).body).record,
      };
    }
    return null;
  }

  /**
   * Returns groups of ranges in which to search for the version of `key` that was valid as of `revision`. Either the
   * first pair of a group is that version, or the group does not contain it. A group is read in order.
   *
   * Why: each range is read downward from `revision`. In all spans but the first, every version was superseded after
   *   `revision`, so the first one found was valid. In the first span, the newest version may have been superseded
   *   earlier, in which case all older ones were too. Versions without spans form a separate group for the same reason.
   */
  rangesAt(
    generation: number,
    key: string,
    revision: Revision,
    currentRevision: Revision,
  ): readonly KeyRange[][] {
    const rangeOf = (span: Span): KeyRange => ({
      gte: stateKey(generation, versionKey(span, key, 0)),
      lt: stateKey(generation, versionKey(span, key, revision + 1)),
      reverse: true,
    });
    return [
      this.spansOf(revision + 1, currentRevision)
        .toReversed()
        .map(rangeOf),
      [rangeOf(null)],
    ];
  }

  /**
   * Returns one range per span. Together they contain, among others, all versions in a key range that were valid as of
   * `revision`.
   */
  rangesOf(
    generation: number,
    { from, to }: KeyStringRange,
    revision: Revision,
    currentRevision: Revision,
  ): readonly Pick<KeyRange, 'gte' | 'lt'>[] {
    return [...this.spansOf(revision + 1, currentRevision), null].map((span) => ({
      gte: stateKey(generation, versionsFrom(span, from)),
      lt: stateKey(generation, to === '' ? spanEnd(span) : versionsFrom(span, to)),
    }));
  }

  /** The number of ranges that `rangesOf()` returns, at most. */
  countSince(revision: Revision, currentRevision: Revision): number {
    return this.spanOf(currentRevision) - this.spanOf(revision) + 2;
  }

  /** Returns the range of all spans that precede those of `rangesOf()` for this revision. It may be empty. */
  rangeBefore(generation: number, revision: Revision): KeyRange {
    return {
      gte: stateKey(generation, versionsFrom(0, '')),
      lt: stateKey(generation, versionsFrom(this.spanOf(revision + 1), '')),
    };
  }

  /**
   * Returns the ranges that contain the versions of `key` created by revisions below `before`, newest first. The
   * history up to `compacted` has been removed.
   */
  rangesBack(
    generation: number,
    key: string,
    before: Revision,
    compacted: Revision,
    currentRevision: Revision,
  ): readonly KeyRange[] {
    return [...this.spansOf(compacted + 1, currentRevision).toReversed(), null].map((span) => ({
      gte: stateKey(generation, versionKey(span, key, 0)),
      lt: stateKey(generation, versionKey(span, key, before)),
      reverse: true,
    }));
  }

  private spanOf(superseded: Revision): number {
    return Math.floor(superseded / this.revisionsPerSpan);
  }

  /** Returns the spans that hold the versions superseded by revisions `first` to `last`. */
  private spansOf(first: Revision, last: Revision): number[] {
    const spans: number[] = [];
    const end = this.spanOf(last);
    for (let span = this.spanOf(first); span <= end; span += 1) spans.push(span);
    return spans;
  }
}
