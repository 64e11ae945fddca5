/**
 * The records that list the events of the compact revision itself, because etcd clients may start a watch there
 * (key-changes.ts). The compactor writes them in the batch that removes the revision from the history, and deletes them
 * when the compact revision advances. They count as history, so snapshots include them and backups do not.
 *
 * Each record holds one part, a run of consecutive events, in the format of a revision record.
 */
import type { Revision } from '@kvd/store-protocol';
import { addChecksum, type Pair, verifyChecksum } from '@kvd/storage';
import { NO_IDEMPOTENCY_KEY } from '../apply/command-context.js';
import type { StateModel } from '../apply/state-model.js';
import { KIND_COMPACT_REVISION } from '../persistence/state-records.js';
import {
  decodeRevisions,
  encodePart,
  recordBody,
  revisionKey,
  type RevisionPart,
} from './history-records.js';

/** A revision with more events than this is not kept completely, and not returned. */
export const EVENTS_MAX = 10_000;

/** The unprefixed key of the part that begins with this event. */
export function compactRevisionKey(revision: Revision, index = 0): Buffer {
  const key = revisionKey(revision, index);
  key[0] = KIND_COMPACT_REVISION;
  return key;
}

/** Returns the unprefixed key and the record. It omits what clients wrote in the note, which compaction must remove. */
export function encodeCompactedPart(part: RevisionPart, flush: number): Pair {
  const key = compactRevisionKey(part.revision, part.index);
  const note = { ...part.note, principal: '', reason: '', idempotencyKey: NO_IDEMPOTENCY_KEY };
  return [key, addChecksum(key, flush, recordBody(1, encodePart({ ...part, note })))];
}

/** Returns the part that begins with this event, if the compactor has kept it. @throws StoreError damaged */
export function readCompactedPart(
  model: StateModel,
  revision: Revision,
  index: number,
): RevisionPart | undefined {
  const key = compactRevisionKey(revision, index);
  const stored = model.readFromDisk(key);
  if (stored === undefined) return undefined;
  return decodeRevisions(key, verifyChecksum(key, stored).body)[0];
}
