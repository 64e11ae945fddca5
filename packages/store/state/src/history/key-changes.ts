/**
 * Reports which keys the compact revision itself put and deleted. etcd's clients may start a watch there, whereas kvd's
 * history starts after it.
 *
 * The result comes from the revision's record while that is still stored, and afterwards from a copy that the compactor
 * leaves (compacted-revision.ts). If events are missing, as when the revision is very large, `keyChangesAt()` returns
 * null, never an incomplete result.
 */
import { overlapsSystemKeys, type Revision, type ScanRequest } from '@kvd/store-protocol';
import { keyBytes, type Coroutine } from '@kvd/storage';
import type { StateModel } from '../apply/state-model.js';
import { isInRange, keyStringRangeOf } from '../kv/key-range.js';
import { EVENTS_MAX, readCompactedPart } from './compacted-revision.js';
import type { RevisionPart, StoredEvent } from './history-records.js';
import { RevisionPartReader } from './revision-parts.js';

export interface KeyChange {
  readonly type: 'put' | 'delete';
  readonly key: Uint8Array;
  /** True if the key existed before the change. That version is compacted. */
  readonly hadPrevious: boolean;
}

export interface KeyChangesQuery extends Pick<ScanRequest, 'from' | 'to'> {
  readonly revision: Revision;
}

/** Returns a revision's changes to the keys of a range, in their original order, or null if some are unavailable. */
export function* keyChangesAt(
  model: StateModel,
  query: KeyChangesQuery,
): Coroutine<readonly KeyChange[] | null> {
  const { revision } = query;
  const range = keyStringRangeOf(query);
  const events: StoredEvent[] = [];
  let isComplete = false;
  // Collects a part, a run of consecutive events of one revision, and returns true to continue reading. A part may be
  // delivered twice, so only the part that starts at the next missing event is used.
  const take = (part: RevisionPart): boolean => {
    if (part.revision === revision && part.index === events.length) {
      events.push(...part.events);
      isComplete = !part.more;
    }
    return part.revision <= revision && !isComplete && events.length <= EVENTS_MAX;
  };
  // The history is opened before the copy is read, so a part that the compactor moves meanwhile is in one of them.
  const history = new RevisionPartReader(model, revision);
  try {
    let part = readCompactedPart(model, revision, 0);
    while (part !== undefined && take(part)) part = readCompactedPart(model, revision, events.length);
    if (part === undefined) yield* history.read(take);
  } finally {
    history.close();
  }
  // System keys (below `kvd/`) are compacted earlier than other keys, which leaves no trace in the record.
  const mayLackSome = overlapsSystemKeys(range) && model.mayLackSystemEvents(revision);
  if (!isComplete || events.length > EVENTS_MAX || mayLackSome) return null;
  return events
    .filter(({ key }) => isInRange(key, range))
    .filter(({ kind, key }) => kind === 'delete' || !model.erasures.isErased(key, revision))
    .map(({ kind, key, previousRevision }) => ({
      type: kind,
      key: keyBytes(key),
      hadPrevious: previousRevision > 0 && !model.erasures.isErased(key, previousRevision),
    }));
}
