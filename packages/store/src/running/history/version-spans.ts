/**
 * Where earlier versions lie on disk. Revisions are divided into spans of equal length. A version lies in the
 * span of the revision that superseded it, sorted by key within the span.
 *
 * Why: all new versions go into the last span. So LevelDB's tables of earlier spans overlap with nothing new
 *   and are not written again. If all versions were sorted by key alone, every flush would touch the whole
 *   history, and LevelDB would write it again and again. The price: a read of the past looks into every span
 *   since its revision.
 *
 * A version that was valid after revision N was superseded later, if at all. So it is in the span of N + 1 or
 * a later one. In older directories it may also be among versions without spans (identity-file.ts). Those are
 * in key order and disappear with the compaction.
 */
import type { Revision } from '@kvd/protocol';
import { unseal } from '../../bytes/sealed.js';
import type { KeyRange } from '../../database/ordered-store.js';
import { damaged } from '../../errors.js';
import type { TextRange } from '../state/key-range.js';
import type { KvRecord } from '../state/kv-record.js';
import { stateKey } from '../state/state-records.js';
import {
  decodeVersion,
  type Span,
  spanEnd,
  type Version,
  versionKey,
  versionsFrom,
} from './history-records.js';

/** About 50 MB of versions of 100 B. */
export const DEFAULT_SPAN_REVISIONS = 2 ** 18;

interface FoundVersion {
  readonly logical: Buffer;
  readonly sealed: Buffer;
  /** A stub, if the value is stored apart. */
  readonly record: KvRecord;
}

export class VersionSpans {
  /**
   * `revisions` is the length of a span, and must never change for a directory. `writes` says where new
   * versions go; reads look in both places.
   */
  constructor(
    private readonly revisions: number,
    private readonly writes: 'spans' | 'one-order',
  ) {}

  /** The logical key for a new version of `key`. */
  keyOf(key: string, { revision, superseded }: Pick<Version, 'revision' | 'superseded'>): Buffer {
    return versionKey(this.writes === 'spans' ? this.spanOf(superseded) : null, key, revision);
  }

  /**
   * The version that `revision` made of `key`, if a revision from `first` to `last` superseded it. `read`
   * gets a logical key.
   * @throws StoreError damaged: it is missing, or was compacted meanwhile
   */
  find(
    read: (logical: Buffer) => Buffer | undefined,
    key: string,
    revision: Revision,
    first: Revision,
    last = first,
  ): FoundVersion {
    for (const span of [...this.spansOf(first, last), null]) {
      const logical = versionKey(span, key, revision);
      const sealed = read(logical);
      if (sealed === undefined) continue;
      return { logical, sealed, record: decodeVersion(logical, unseal(logical, sealed).body).record };
    }
    throw damaged(`version ${revision} of a key is missing from the history`);
  }

  /**
   * Ranges to look for the version of `key` that was valid after `revision`, in groups. The first pair of a
   * group is that version, or no version of the group is. `present` is the state's revision.
   *
   * Why: each range is read downwards from `revision`. In all spans but the first, every version was
   *   superseded later than `revision`, so the first one found was valid. In the first span, the newest
   *   version may have been superseded before; then all older ones were, too. Versions without spans are a
   *   group of their own, for the same reason.
   */
  rangesAt(generation: number, key: string, revision: Revision, present: Revision): readonly KeyRange[][] {
    const rangeOf = (span: Span): KeyRange => ({
      gte: stateKey(generation, versionKey(span, key, 0)),
      lt: stateKey(generation, versionKey(span, key, revision + 1)),
      reverse: true,
    });
    return [
      this.spansOf(revision + 1, present)
        .toReversed()
        .map(rangeOf),
      [rangeOf(null)],
    ];
  }

  /**
   * Ranges that hold all versions of a range of keys that were valid after `revision`. They also hold others.
   * There is one range for each span.
   */
  rangesOf(
    generation: number,
    { from, to }: TextRange,
    revision: Revision,
    present: Revision,
  ): readonly Pick<KeyRange, 'gte' | 'lt'>[] {
    return [...this.spansOf(revision + 1, present), null].map((span) => ({
      gte: stateKey(generation, versionsFrom(span, from)),
      lt: stateKey(generation, to === '' ? spanEnd(span) : versionsFrom(span, to)),
    }));
  }

  /**
   * Ranges that hold the versions of `key` which revisions below `before` made, the newest one first.
   * `compacted`: the history up to there is gone.
   */
  rangesBack(
    generation: number,
    key: string,
    before: Revision,
    compacted: Revision,
    present: Revision,
  ): readonly KeyRange[] {
    return [...this.spansOf(compacted + 1, present).toReversed(), null].map((span) => ({
      gte: stateKey(generation, versionKey(span, key, 0)),
      lt: stateKey(generation, versionKey(span, key, before)),
      reverse: true,
    }));
  }

  private spanOf(superseded: Revision): number {
    return Math.floor(superseded / this.revisions);
  }

  /** The spans of versions that revisions from `first` to `last` superseded. */
  private spansOf(first: Revision, last: Revision): number[] {
    const spans: number[] = [];
    const end = this.spanOf(last);
    for (let span = this.spanOf(first); span <= end; span += 1) spans.push(span);
    return spans;
  }
}
