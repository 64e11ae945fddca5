/** Removes erased versions (E1) from events that were built before the erasure was applied, but not yet delivered. */
import { type Entry, type KvEvent, rangeOfKey, type RevisionEvents } from '@kvd/store-protocol';
import type { AppliedRevision } from '@kvd/store-service';
import { keyText } from '@kvd/storage';
import type { ErasureTable } from './erasure-table.js';

/** Omits the events that put an erased version, and the previous values that are erased. Delete events remain. */
export function withoutErasedVersions<T extends RevisionEvents>(revision: T, erasures: ErasureTable): T {
  const isErased = ({ key, modRevision }: Entry): boolean => erasures.isErased(keyText(key), modRevision);
  const events = revision.events.flatMap((event): KvEvent | [] => {
    if (event.type === 'put' && isErased(event.entry)) return [];
    return event.previous !== null && isErased(event.previous) ? { ...event, previous: null } : event;
  });
  return { ...revision, events };
}

/**
 * The same, for a revision that watchers have yet to receive. A watcher that stalls within a revision resumes from the
 * history at an event's index, so omitting an event must not move the others. Watchers read such a revision from the
 * history instead, where each event keeps its index.
 */
export function pendingWithoutErasedVersions(
  revision: AppliedRevision,
  erasures: ErasureTable,
): AppliedRevision {
  const visible = withoutErasedVersions(revision, erasures);
  if (visible.events.length === revision.events.length) return visible;
  const keys = visible.events
    .map((event) => (event.type === 'put' ? event.entry.key : event.key))
    .sort((a, b) => Buffer.compare(a, b));
  const [first, last] = [keys[0], keys.at(-1)];
  if (first === undefined || last === undefined) return visible;
  return { ...visible, events: [], overflowRange: { from: first, to: rangeOfKey(last).to } };
}
