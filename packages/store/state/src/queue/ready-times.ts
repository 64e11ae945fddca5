/**
 * Stores in the record of a key `ready/POSITION` or `group/ID` when it was written. The age of a waiting job then survives
 * the compaction of that revision. A job that is ready from the start needs no such time, because `job/ID` has it.
 */
import { keyBytes, keyText } from '@kvd/storage';
import { type KeyRecordChange, leaseOf, valueOf, withAuthorship } from '../kv/kv-record.js';
import type { RevisionDraft } from './revision-draft.js';

const READY_KEY = /^(kvd\/queue\/[^/]+\/)(?:ready\/|group\/(.*))/s;

export function changesWithReadyTimes(draft: RevisionDraft, wallMs: number): readonly KeyRecordChange[] {
  return draft.allChanges.map((change) => {
    const { key, before, after } = change;
    const match = after === null ? null : READY_KEY.exec(key);
    // The time takes the place of a lease in the record.
    if (after === null || match === null || leaseOf(after) !== 0) return change;
    const [, prefix, id = keyText(valueOf(after))] = match;
    if (draft.hasChanged(`${prefix}job/${id}`)) return change;
    return { key, before, after: withAuthorship(keyBytes(key), after, { wallMs, principal: '' }) };
  });
}
