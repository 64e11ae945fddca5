/** Removes erased versions (E1) from events that were built before the erasure was applied, but not yet delivered. */
import type { Entry, KvEvent, RevisionEvents } from '@kvd/protocol';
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
