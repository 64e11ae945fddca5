/** Applies the commands that limit how much history is retained. */
import { type CommandResult, supports } from '@kvd/store-protocol';
import { DONE, errorResult } from '../apply/batches.js';
import type { CommandOf } from '../apply/command-context.js';
import type { StateModel } from '../apply/state-model.js';

/**
 * Advances the compact revision. `compact` applies to all keys. `compact-programs` applies only to the system keyspace,
 * the keys below `kvd/` that hold queues, journals and locks. compactor.ts removes the records from disk later.
 */
export function compact(
  model: StateModel,
  { type, revision }: CommandOf<'compact' | 'compact-programs'>,
): CommandResult {
  if (revision > model.revision) {
    return errorResult('KVD_FUTURE_REVISION', `the cluster is at revision ${model.revision}`);
  }
  // The meters keep samples (marks) of the history's size. Samples of compacted revisions are no longer needed.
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
  // This is decided when the policy is set, so that an upgrade discards no history. Without bounds, all is to be kept.
  model.isRetentionSizeLimited =
    supports(model.slotClusterVersion, 'size-limited-retention') && (keepRevisions > 0 || keepMs > 0);
  return DONE;
}
