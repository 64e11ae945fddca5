/** Applies the commands that limit how much history is retained. */
import type { CommandResult } from '@kvd/protocol';
import { DONE, errorResult } from '../apply/batches.js';
import type { CommandOf } from '../apply/command-context.js';
import type { StateModel } from '../apply/state-model.js';

/**
 * Advances the compact revision: of all keys, or with `compact-programs` of the system keyspace (the keys below `kvd/`)
 * only. compactor.ts removes the records from disk later.
 */
export function compact(
  model: StateModel,
  { type, revision }: CommandOf<'compact' | 'compact-programs'>,
): CommandResult {
  if (revision > model.revision) {
    return errorResult('KVD_FUTURE_REVISION', `the cluster is at revision ${model.revision}`);
  }
  const { user, system } = model.keySpace.meters;
  system.dropMarksBefore(revision);
  if (type === 'compact') {
    user.dropMarksBefore(revision);
    model.compactRevision = Math.max(model.compactRevision, revision);
  } else model.systemCompactRevision = Math.max(model.systemCompactRevision, revision);
  return DONE;
}

/** Sets the auto-compaction policy. The leader proposes the compactions that it calls for. */
export function setRetention(
  model: StateModel,
  { keepRevisions, keepMs }: CommandOf<'set-retention'>,
): CommandResult {
  model.retention = { keepRevisions, keepMs };
  return DONE;
}
