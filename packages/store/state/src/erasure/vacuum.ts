/**
 * The vacuum of erasures: deletes erased versions and their out-of-line values from disk, page by page. kv-state.ts
 * writes each page as one batch, between flushes.
 *
 * Rule: only erasures that are on disk are vacuumed.
 * Why safe: a reader looks for no version that the erasure table hides, and after a crash the table still hides every
 *   version that is missing. The flush that writes an erasure also writes the last versions that it erased, if at all,
 *   so none can appear after the vacuum.
 * Persists: `vacuumedRevision` in the head. After a restart, an unfinished erasure is vacuumed again from its first key.
 *
 * Revision records are kept. They hold keys and revisions, but no values. In the result store, the payloads that contain
 * an erased value are emptied.
 */
import { type Erasure, rangesOfErasure, type Revision } from '@kvd/store-protocol';
import {
  type Coroutine,
  keyAfter,
  type KeyRange,
  keyText,
  nextPairs,
  type Pair,
  type RangeReader,
  type StoreOp,
  withReaders,
} from '@kvd/storage';
import type { StateModel } from '../apply/state-model.js';
import { HistoryRemovals } from '../history/history-removals.js';
import {
  decodeVersion,
  keyOfVersion,
  revisionOfVersion,
  unwrapHistoryRecord,
} from '../history/history-records.js';
import { keyStringRangeOf } from '../kv/key-range.js';
import { KIND_RESULT_STORE, PREFIX_BYTES, type StateHead } from '../persistence/state-records.js';
import { erasureIndexRanges, vacuumPayload } from '../result-store/erased-payloads.js';

/** The most erasures that one page works on, and the most versions that it reads. */
const PAGE_ERASURES_MAX = 64;
const PAGE_VERSIONS_MAX = 512;

export interface VacuumedPage {
  readonly ops: readonly StoreOp[];
  /** The count and hash of the history after `ops`. */
  readonly retainedHistory: StateHead['retainedHistory'];
  /** After `ops`, all erasures up to this revision are vacuumed. */
  readonly vacuumedRevision: Revision;
  /** The disk key at which the vacuum of the next erasure continues. Null if it has not begun. */
  readonly resumeKey: Buffer | null;
}

/** The first erasures that are on disk but not vacuumed. `head` is the head on disk. */
export function unvacuumedErasures(
  { erasures }: StateModel,
  head: StateHead,
  limit: number,
): readonly Erasure[] {
  const next = erasures.list(erasures.lastIdAt(head.vacuumedRevision), limit);
  return next.filter(({ revision }) => revision <= head.revision);
}

/** Builds the next page. `resumeKey` is from the previous one. @throws StoreError damaged */
export function* vacuumPage(
  model: StateModel,
  head: StateHead,
  resumeKey: Buffer | null,
): Coroutine<VacuumedPage> {
  const page = new VacuumPageBuilder(head);
  let { vacuumedRevision } = head;
  let from = resumeKey;
  for (const erasure of unvacuumedErasures(model, head, PAGE_ERASURES_MAX)) {
    const reader = model.store.range(...startingAt(rangesToVacuum(model, head, erasure), from));
    from = yield* withReaders([reader], page.removeVersions(reader, erasure.revision));
    if (from !== null) break;
    vacuumedRevision = erasure.revision;
  }
  const { ops, valueDeletions, records, hash } = page.removals;
  const retainedHistory = { ...head.retainedHistory, records, hash };
  return {
    ops: [...ops, ...page.vacuumedPayloads, ...valueDeletions],
    retainedHistory,
    vacuumedRevision,
    resumeKey: from,
  };
}

/** The disk ranges of the erasure's versions, which its revision superseded, and of its stored results, in order. */
function rangesToVacuum(
  { spans, tables }: StateModel,
  { generation, retainedHistory }: StateHead,
  { target, revision }: Erasure,
): KeyRange[] {
  const ranges = rangesOfErasure(target).map(keyStringRangeOf);
  return ranges
    .flatMap((range) => spans.rangesOf(generation, range, retainedHistory.compactedThrough, revision))
    .concat(tables.results.wasEverUsed ? erasureIndexRanges(generation, ranges) : [])
    .sort((a, b) => a.gte.compare(b.gte));
}

function startingAt(ranges: readonly KeyRange[], from: Buffer | null): readonly KeyRange[] {
  if (from === null) return ranges;
  return ranges
    .filter(({ lt }) => lt.compare(from) > 0)
    .map((range) => (range.gte.compare(from) < 0 ? { ...range, gte: from } : range));
}

class VacuumPageBuilder {
  readonly removals: HistoryRemovals;
  readonly vacuumedPayloads: StoreOp[] = [];
  private versionsLeft = PAGE_VERSIONS_MAX;
  /** The disk keys of the removed versions. Several erasures of a page may cover the same one. */
  private readonly removed = new Set<string>();

  constructor(head: StateHead) {
    this.removals = new HistoryRemovals(head);
  }

  /** Removes the versions below `erasedAt`. Returns where to continue if the page is full, or null at the end. */
  *removeVersions(reader: RangeReader, erasedAt: Revision): Coroutine<Buffer | null> {
    for (;;) {
      const pairs = yield* nextPairs(reader, this.versionsLeft);
      const last = pairs.at(-1);
      if (last === undefined) return null;
      for (const pair of pairs) this.removeIfErased(pair, erasedAt);
      this.versionsLeft -= pairs.length;
      if (this.versionsLeft <= 0) return keyAfter(last[0]);
    }
  }

  private removeIfErased(pair: Pair, erasedAt: Revision): void {
    if (pair[0][PREFIX_BYTES] === KIND_RESULT_STORE) {
      const op = vacuumPayload(pair, erasedAt);
      if (op !== null) this.vacuumedPayloads.push(op);
      return;
    }
    const [unprefixedKey, body] = unwrapHistoryRecord(pair);
    const name = keyText(unprefixedKey);
    if (revisionOfVersion(unprefixedKey) >= erasedAt || this.removed.has(name)) return;
    this.removed.add(name);
    this.removals.deleteVersion(pair, keyOfVersion(unprefixedKey), decodeVersion(unprefixedKey, body).record);
  }
}
