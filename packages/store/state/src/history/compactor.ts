/**
 * History compaction. Removes from disk, page by page, everything that no read at or above the compact revisions can
 * need. kv-state.ts writes each page as one batch.
 *
 * The history has two kinds of records (history-records.ts): earlier versions of keys, and revision records, which list
 * the events (puts and deletes) of revisions. For each revision in turn, compaction removes the versions that the
 * revision superseded, and then its revision record. Small revisions share a record, which stays until all of them are
 * compacted.
 *
 * The system keyspace (the keys below `kvd/`) has its own compact revision, which can be ahead of that of other keys
 * (system-keyspace.ts in protocol). When only the events of system keys are removed from a record, the rest of it is
 * rewritten. Each event keeps its index within its revision, because a reader may resume from there.
 *
 * A revision's events are stored in one or more parts, each a run of consecutive events. `index` is the position of a
 * part's first event in its revision, and `more` says that another part follows. The head is the state's metadata
 * record. It holds the count and hash of the history records on disk, so each page also returns its updated fields.
 *
 * A disk key is a prefix for the `generation` (one copy of the state) followed by the `unprefixedKey`. `checksummed` is
 * a record's value as it is stored, with its checksum.
 */
import { type HistoryPosition, isSystemKey, type Revision } from '@kvd/store-protocol';
import {
  addRecordToHash,
  eachPair,
  addChecksum,
  type Coroutine,
  type Pair,
  type StoreOp,
  subtractRecordFromHash,
} from '@kvd/storage';
import type { StateModel } from '../apply/state-model.js';
import { firstPairs } from '../persistence/read-coroutines.js';
import { type StateHead, stateKey } from '../persistence/state-records.js';
import { compactRevisionKey, encodeCompactedPart, EVENTS_MAX } from './compacted-revision.js';
import {
  decodeRevisions,
  encodePart,
  unwrapHistoryRecord,
  recordBody,
  revisionKey,
  type RevisionPart,
  type StoredEvent,
} from './history-records.js';
import { HistoryRemovals } from './history-removals.js';

/** The maximum number of revision records that one page reads. */
const PAGE_RECORDS_READ_MAX = 32;
/** A page ends with the revision record that brings it to this many store operations. */
const PAGE_OPS_MAX = 256;

interface CompactedPage {
  /** Empty if there is nothing to remove here. */
  readonly ops: StoreOp[];
  /**
   * The progress after this page: `retainedHistory` for all keys, and `systemHistoryFrom`, the position at which the
   * next pass over system keys resumes.
   */
  readonly head: Pick<StateHead, 'retainedHistory' | 'systemHistoryFrom'>;
  /** False if there may be more to remove. */
  readonly isLast: boolean;
}

/** What a compaction pass removes: the events of certain keys, up to a revision. */
interface CompactionPass {
  readonly from: HistoryPosition;
  readonly through: Revision;
  readonly isRemoved: (key: string) => boolean;
}

/** The revision through which the system keyspace is compacted. */
export const systemCompactedThrough = (
  head: Pick<StateHead, 'compactRevision' | 'systemCompactRevision'>,
): Revision => Math.max(head.compactRevision, head.systemCompactRevision);

/**
 * Builds the next page of removals. With `systemKeysOnly`, it covers only system keys; use that when there is nothing
 * else to remove. `flush` is the sequence number of the write.
 * @throws StoreError damaged
 */
export function* compactPage(
  model: StateModel,
  head: StateHead,
  flush: number,
  systemKeysOnly: boolean,
): Coroutine<CompactedPage> {
  const { generation, retainedHistory } = head;
  const { from, through, isRemoved } = passOf(head, systemKeysOnly);
  const pairs = yield* firstPairs(model.store, PAGE_RECORDS_READ_MAX, {
    gte: stateKey(generation, revisionKey(from.revision, from.index)),
    lt: stateKey(generation, revisionKey(through + 1)),
  });
  const page = new PageBuilder(model, head, flush, isRemoved);
  if (!systemKeysOnly) yield* page.removeCompactRevisionsBefore(through);
  let { compactedThrough } = retainedHistory;
  let { systemHistoryFrom } = head;
  let isLast = pairs.length < PAGE_RECORDS_READ_MAX;
  for (const pair of pairs) {
    const [unprefixedKey, body] = unwrapHistoryRecord(pair);
    const parts = decodeRevisions(unprefixedKey, body);
    const lastPart = parts.at(-1) as RevisionPart;
    const { revision, more } = lastPart;
    if (revision > through) {
      isLast = true;
      break;
    }
    page.removeSupersededVersions(parts);
    // etcd clients may start a watch at the compact revision itself, so keep its events.
    if (!systemKeysOnly && revision === through && lastPart.index < EVENTS_MAX)
      page.keepCompactedPart(lastPart);
    page.removeEvents(pair, unprefixedKey, parts);
    // Record the progress. If `more` parts follow, this record's last revision is not completely removed yet.
    if (systemKeysOnly) systemHistoryFrom = positionAfter(lastPart);
    else compactedThrough = more ? revision - 1 : revision;
    if (page.ops.length >= PAGE_OPS_MAX) {
      isLast = false;
      break;
    }
  }
  const { ops, valueDeletions, records, hash } = page;
  return {
    ops: [...ops, ...valueDeletions],
    head: { retainedHistory: { compactedThrough, records, hash }, systemHistoryFrom },
    isLast,
  };
}

/** A pass starts at the oldest retained revision. One over system keys resumes where it stopped, if that is later. */
function passOf(head: StateHead, systemKeysOnly: boolean): CompactionPass {
  const { retainedHistory, systemHistoryFrom, compactRevision } = head;
  const oldestRetained = { revision: retainedHistory.compactedThrough, index: 0 };
  if (!systemKeysOnly) return { from: oldestRetained, through: compactRevision, isRemoved: () => true };
  return {
    from: systemHistoryFrom.revision > oldestRetained.revision ? systemHistoryFrom : oldestRetained,
    through: systemCompactedThrough(head),
    isRemoved: isSystemKey,
  };
}

/** The position of the first event after this part. */
function positionAfter({ revision, index, more, events }: RevisionPart): HistoryPosition {
  return more ? { revision, index: index + events.length } : { revision: revision + 1, index: 0 };
}

/** Collects the store operations of one page. Deletions of separately stored values do not count toward PAGE_OPS_MAX. */
class PageBuilder extends HistoryRemovals {
  constructor(
    private readonly model: StateModel,
    head: StateHead,
    private readonly flush: number,
    private readonly isRemoved: CompactionPass['isRemoved'],
  ) {
    super(head);
  }

  keepCompactedPart(part: RevisionPart): void {
    const [key, value] = encodeCompactedPart(part, this.flush);
    addRecordToHash(this.hash, value);
    this.records += 1;
    this.ops.push({ key: stateKey(this.generation, key), value });
  }

  /** Removes the parts that were kept of earlier compact revisions. */
  *removeCompactRevisionsBefore(revision: Revision): Coroutine {
    const gte = stateKey(this.generation, compactRevisionKey(0));
    const lt = stateKey(this.generation, compactRevisionKey(revision));
    yield* eachPair(this.model.store.range({ gte, lt }), (pair) => this.deleteRecord(pair));
  }

  /** Removes the earlier versions of keys that the removed events of these parts overwrote or deleted. */
  removeSupersededVersions(parts: readonly RevisionPart[]): void {
    for (const { revision, events } of parts)
      for (const event of events) if (this.isRemoved(event.key)) this.removeVersion(event, revision);
  }

  /** Deletes the revision record that holds `parts`, or rewrites it if only some of its events are removed. */
  removeEvents([diskKey, checksummed]: Pair, unprefixedKey: Buffer, parts: readonly RevisionPart[]): void {
    const { isRemoved } = this;
    const remainingParts = parts.flatMap((part) => survivingParts(part, isRemoved));
    if (remainingParts.length === 0) {
      this.deleteRecord([diskKey, checksummed]);
      return;
    }
    const hasRemovedEvent = parts.some(({ events }) => events.some(({ key }) => isRemoved(key)));
    if (!hasRemovedEvent) return;
    const encodedParts = Buffer.concat(remainingParts.map((part) => Buffer.from(encodePart(part))));
    const value = addChecksum(unprefixedKey, this.flush, recordBody(remainingParts.length, encodedParts));
    subtractRecordFromHash(this.hash, checksummed);
    addRecordToHash(this.hash, value);
    this.ops.push({ key: diskKey, value });
  }

  private removeVersion({ key, previousRevision }: StoredEvent, supersededAt: Revision): void {
    // If the key did not exist, the event superseded no version.
    if (previousRevision === 0) return;
    const { generation, model } = this;
    // `spans` is the index that locates earlier versions on disk.
    const version = model.erasures.mayBeErased(key, previousRevision)
      ? model.spans.tryFind(model.readFromDisk, key, previousRevision, supersededAt)
      : model.spans.find(model.readFromDisk, key, previousRevision, supersededAt);
    // An erased version may have been vacuumed, or never written.
    if (version === null) return;
    this.deleteVersion(
      [stateKey(generation, version.unprefixedKey), version.checksummed],
      key,
      version.record,
    );
  }
}

/** Returns what remains of a part: one part for each contiguous run of surviving events. */
function survivingParts(part: RevisionPart, isRemoved: (key: string) => boolean): RevisionPart[] {
  const runs: { readonly index: number; readonly events: StoredEvent[] }[] = [];
  for (const [i, event] of part.events.entries()) {
    if (isRemoved(event.key)) continue;
    const [index, lastRun] = [part.index + i, runs.at(-1)];
    if (lastRun !== undefined && lastRun.index + lastRun.events.length === index) lastRun.events.push(event);
    else runs.push({ index, events: [event] });
  }
  return runs.map((run, i) => ({ ...part, ...run, more: part.more || i < runs.length - 1 }));
}
