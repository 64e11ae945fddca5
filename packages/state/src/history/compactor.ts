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
 */
import { type HistoryPosition, isSystemKey, type Revision } from '@kvd/protocol';
import {
  addRecordToHash,
  firstPairs,
  keyBytes,
  addChecksum,
  type Coroutine,
  type StoreOp,
  subtractRecordFromHash,
} from '@kvd/storage';
import type { StateModel } from '../apply/state-model.js';
import { isStub, sizeOf } from '../kv/kv-record.js';
import { type StateHead, stateKey, valueKey } from '../persistence/state-records.js';
import {
  decodeRevisions,
  encodePart,
  unwrapHistoryRecord,
  recordBody,
  revisionKey,
  type RevisionPart,
  type StoredEvent,
} from './history-records.js';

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
  { store, spans, readFromDisk, compactedRevision }: StateModel,
  head: StateHead,
  flush: number,
  systemKeysOnly: boolean,
): Coroutine<CompactedPage> {
  const { generation, retainedHistory, systemHistoryFrom, compactRevision } = head;
  const oldestRetained = { revision: retainedHistory.compactedThrough, index: 0 };
  const { from, through, isRemoved }: CompactionPass = systemKeysOnly
    ? {
        from: systemHistoryFrom.revision > oldestRetained.revision ? systemHistoryFrom : oldestRetained,
        through: systemCompactedThrough(head),
        isRemoved: isSystemKey,
      }
    : { from: oldestRetained, through: compactRevision, isRemoved: () => true };
  const pairs = yield* firstPairs(store, PAGE_RECORDS_READ_MAX, {
    gte: stateKey(generation, revisionKey(from.revision, from.index)),
    lt: stateKey(generation, revisionKey(through + 1)),
  });
  const ops: StoreOp[] = [];
  /** Deletions of separately stored values. */
  const valueDeletions: StoreOp[] = [];
  const hash = retainedHistory.hash.clone();
  let { compactedThrough, records } = retainedHistory;
  let nextSystemPosition = systemHistoryFrom;
  let isLast = pairs.length < PAGE_RECORDS_READ_MAX;
  const remove = (diskKey: Buffer, checksummed: Buffer): void => {
    subtractRecordFromHash(hash, checksummed);
    records -= 1;
    ops.push({ key: diskKey, value: null });
  };
  const removeVersion = ({ key, previousRevision }: StoredEvent, superseded: Revision): void => {
    // If the key did not exist, the event superseded no version.
    if (previousRevision === 0) return;
    const found = spans.find(readFromDisk, key, previousRevision, superseded);
    remove(stateKey(generation, found.unprefixedKey), found.checksummed);
    // A stub is a record whose large value is stored under a separate disk key, which must be deleted too.
    if (!isStub(found.record)) return;
    const valueDiskKey = stateKey(generation, valueKey(keyBytes(key), previousRevision));
    valueDeletions.push({ key: valueDiskKey, value: null, freedBytes: sizeOf(found.record) });
  };
  for (const pair of pairs) {
    const [diskKey, checksummed] = pair;
    const [unprefixedKey, oldBody] = unwrapHistoryRecord(pair);
    const parts = decodeRevisions(unprefixedKey, oldBody);
    const { revision, index, more, events: lastPartEvents } = parts.at(-1) as RevisionPart;
    isLast ||= revision > through;
    if (revision > through) break;
    for (const part of parts)
      for (const event of part.events) if (isRemoved(event.key)) removeVersion(event, part.revision);
    // etcd clients may start a watch at the compact revision itself, so keep its events in memory.
    if (!systemKeysOnly && revision === through) compactedRevision.retain(parts.at(-1) as RevisionPart);
    const remainingParts = parts.flatMap((part) => survivingParts(part, isRemoved));
    if (remainingParts.length === 0) remove(diskKey, checksummed);
    else if (parts.some(({ events }) => events.some(({ key }) => isRemoved(key)))) {
      const body = recordBody(
        remainingParts.length,
        Buffer.concat(remainingParts.map((part) => Buffer.from(encodePart(part)))),
      );
      const value = addChecksum(unprefixedKey, flush, body);
      subtractRecordFromHash(hash, checksummed);
      addRecordToHash(hash, value);
      ops.push({ key: diskKey, value });
    }
    // Record the progress. If `more` parts follow, this record's last revision is not completely removed yet.
    if (systemKeysOnly)
      nextSystemPosition = more
        ? { revision, index: index + lastPartEvents.length }
        : { revision: revision + 1, index: 0 };
    else compactedThrough = more ? revision - 1 : revision;
    if (ops.length < PAGE_OPS_MAX) continue;
    isLast = false;
    break;
  }
  return {
    ops: [...ops, ...valueDeletions],
    head: { retainedHistory: { compactedThrough, records, hash }, systemHistoryFrom: nextSystemPosition },
    isLast,
  };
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
