/**
 * Converts a snapshot of an old cluster's state into the state of a new cluster, chunk by chunk (snapshot.ts). Restores
 * and disaster recovery use it. A snapshot is a `head` item (the state's metadata) followed by `record` items. User
 * keys are unchanged. Whatever depends on the old cluster's history is adjusted:
 *
 * - The **slot** is that of the new log. Sessions and leases are identified by the log position at which they were
 *   opened. So the new log must start above every position that the old cluster may still use.
 * - The **revision** is bumped, and everything below it is marked as compacted. The old cluster may have continued
 *   after the snapshot, and its later revisions must not be mistaken for new ones. A client that resumes from a
 *   revision of the old cluster gets KVD_COMPACTED.
 * - The **leader** (the highest ballot that the state has applied) is reset, because the new cluster's ballots start
 *   over.
 * - The **history** is omitted, because it could never be read.
 * - Sessions, idempotency keys and leases are kept, with their remaining TTL. Cluster time, the clock by which they
 *   expire, is paused until the new cluster has a leader.
 */
import type { ConfigurationAt, Slot } from '@kvd/paxos';
import { NO_LEADER } from '@kvd/log-core';
import { damaged, Hash64 } from '@kvd/storage';
import { BackupError } from '../errors.js';
import {
  decodeChunk,
  encodeItem,
  isCurrentRecord,
  NO_HISTORY_METRICS,
  type SnapshotItem,
  type StateHead,
} from '@kvd/state';

/** How far the slots of a new cluster are above those of the old state. */
export const SLOT_STEP = 1_000_000_000;
/**
 * The highest slot that a new cluster may begin with. A log position is a slot times 65,536 plus the index of a
 * command, and must stay below 2^53. That allows 2^37 slots, so this limit leaves half of them free.
 */
const SLOT_MAX = 2 ** 36;

export interface SnapshotConversion {
  /** The slot with which the new cluster's log begins. */
  readonly slot: Slot;
  readonly configurations: readonly ConfigurationAt[];
  readonly revisionStep: number;
}

/** @throws StoreError damaged; BackupError bad-request if the slot or revision cannot be raised above the snapshot's */
export function convertChunk(chunk: Uint8Array, conversion: SnapshotConversion): Buffer {
  const convert = (item: SnapshotItem): SnapshotItem => {
    if (item.type === 'record' && !isCurrentRecord(item.key))
      throw damaged('the snapshot contains history records');
    return item.type === 'head' ? { type: 'head', head: convertHead(item.head, conversion) } : item;
  };
  return Buffer.concat(decodeChunk(chunk).map(convert).map(encodeItem));
}

/** The old cluster's leader preference, from the first chunk of its snapshot. @throws StoreError damaged */
export function preferredSitesIn(firstChunk: Uint8Array): readonly string[] {
  const [item] = decodeChunk(firstChunk);
  if (item?.type !== 'head') return [];
  return item.head.configurations.at(-1)?.configuration.placement?.preferredSites ?? [];
}

/**
 * Returns the head (the state's metadata record) without history and leader. Nothing below its revision can be read.
 */
export function withoutHistory(head: StateHead): StateHead {
  const { revision } = head;
  const retainedHistory = { compactedThrough: revision, records: 0, hash: new Hash64() };
  return {
    ...head,
    compactRevision: revision,
    retainedHistory,
    leader: NO_LEADER,
    // Samples of the history's size over time.
    marks: NO_HISTORY_METRICS.marks,
  };
}

function convertHead(
  source: StateHead,
  { slot, configurations, revisionStep }: SnapshotConversion,
): StateHead {
  const refuse = (reason: string): BackupError => new BackupError('bad-request', reason);
  if (slot < source.appliedThrough || slot > SLOT_MAX)
    throw refuse(
      `the new log cannot begin at slot ${slot}, because the state is at slot ${source.appliedThrough}`,
    );
  const revision = source.revision + revisionStep;
  if (!Number.isSafeInteger(revisionStep) || revisionStep < 1 || !Number.isSafeInteger(revision))
    throw refuse(`the revision cannot be raised from ${source.revision} by ${revisionStep}`);
  return withoutHistory({ ...source, ...NO_HISTORY_METRICS, appliedThrough: slot, revision, configurations });
}
