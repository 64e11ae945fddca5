/**
 * Commits the key changes of a command as one revision.
 *
 * Job queues are stored as ordinary keys under `kvd/queue/`. If a command changes such keys, the job dispatcher adds
 * the consequences to the same revision. For example, adding a job may also assign it to an idle worker.
 *
 * A change is either a `KeyRecordChange`, for one key, or a `DeleteSet`, a bulk deletion of many keys. `note` is the
 * revision's metadata: author, time and reason.
 */
import {
  type CommandResult,
  DELETED_STEPS_MAX,
  type Revision,
  type RevisionNote,
  supports,
} from '@kvd/store-protocol';
import { withEntryAuthorship } from '../journal/entry-authorship.js';
import { DeleteSet } from '../kv/delete-set.js';
import type { KeyRecordChange } from '../kv/kv-record.js';
import { type DispatchTriggers, JobDispatcher, type ReplacedJobs } from '../queue/job-dispatcher.js';
import { containsQueueKeys, QUEUES_PREFIX } from '../queue/queue-keys.js';
import { errorResult } from './batches.js';
import type { StateModel } from './state-model.js';

export class RevisionCommitter {
  readonly jobDispatcher: JobDispatcher;

  constructor(readonly model: StateModel) {
    this.jobDispatcher = new JobDispatcher(model.keySpace, model.journals, model.queues);
  }

  /** `triggers` gives the job dispatcher further reasons to act, such as queue timers that have fired. */
  commit(
    requested: readonly (KeyRecordChange | DeleteSet)[],
    note: RevisionNote,
    triggers: DispatchTriggers = {},
  ): Revision {
    const changes = supports(this.model.slotClusterVersion, 'journal-metadata')
      ? requested.map((change) => withEntryAuthorship(change, note))
      : requested;
    if (!changes.every(isSingleKeyChange)) return this.commitWithBulkDeletions(changes, note, triggers);
    const touchesQueue = changes.some(({ key }) => key.startsWith(QUEUES_PREFIX));
    return this.model.keySpace.commit(
      touchesQueue ? this.withQueueChanges(changes, note, triggers) : changes,
      note,
    );
  }

  /** Commits deletions, unless there are none, and returns the result of the command. */
  deleteAll(changes: readonly (KeyRecordChange | DeleteSet)[], note: RevisionNote): CommandResult {
    let deleted = 0;
    for (const change of changes) deleted += change instanceof DeleteSet ? change.length : 1;
    const revision = deleted === 0 ? this.model.revision : this.commit(changes, note);
    return { type: 'deleted', revision, deleted };
  }

  /**
   * Returns an error if the jobs that these changes delete or replace have too many steps. Deleting a job also deletes
   * its steps (the stored results of a multi-step job), so without a limit a small command could create an arbitrarily
   * large revision.
   */
  checkDeletedSteps(
    changes: readonly (KeyRecordChange | DeleteSet)[],
    replaced?: ReplacedJobs,
  ): CommandResult | null {
    if (
      this.jobDispatcher.countDeletedSteps(changes.filter(isSingleKeyChange), replaced) <= DELETED_STEPS_MAX
    )
      return null;
    const message = `these jobs have more than ${DELETED_STEPS_MAX} steps together: delete them in parts`;
    return errorResult('KVD_TOO_LARGE', message);
  }

  /**
   * Commits changes that include bulk deletions. The job dispatcher cannot inspect the keys of a bulk deletion. If some
   * of them belong to queues, the leader's queue timers trigger the resulting changes later.
   */
  private commitWithBulkDeletions(
    changes: readonly (KeyRecordChange | DeleteSet)[],
    note: RevisionNote,
    triggers: DispatchTriggers,
  ): Revision {
    const bulkDeletesJobs = changes.some(
      (change) => change instanceof DeleteSet && containsQueueKeys(change),
    );
    if (this.model.queues.rules.dispatchesWithBulkDeletions && !bulkDeletesJobs) {
      const completed = this.withQueueChanges(changes.filter(isSingleKeyChange), note, triggers);
      return this.model.keySpace.commitLarge(inOriginalOrder(changes, completed), note);
    }
    // Only update the in-memory queue indexes, without dispatching.
    for (const change of changes)
      if (change instanceof DeleteSet) this.model.queues.updateForBulkDeletion(change);
      else this.model.queues.update(change.key, change.after);
    return this.model.keySpace.commitLarge(changes, note);
  }

  /** Appends the changes that queues make automatically as a result of these changes. */
  withQueueChanges(
    changes: readonly KeyRecordChange[],
    { wallMs }: RevisionNote,
    triggers: DispatchTriggers,
  ): readonly KeyRecordChange[] {
    if (supports(this.model.slotClusterVersion, 'jobs'))
      return this.jobDispatcher.completeRevision(
        changes,
        { clusterMs: this.model.clusterMs, wallMs },
        triggers,
      );
    // In clusters without capability `jobs`, the state machine dispatches no jobs. Only update the in-memory indexes.
    for (const { key, after } of changes) this.model.queues.update(key, after);
    return changes;
  }
}

function isSingleKeyChange(change: KeyRecordChange | DeleteSet): change is KeyRecordChange {
  return !(change instanceof DeleteSet);
}

/**
 * Returns `changes` with each single-key change replaced by the change of the same key in `completed` (the job
 * dispatcher's output), or dropped if there is none. Changes that appear only in `completed` come last.
 */
function inOriginalOrder(
  changes: readonly (KeyRecordChange | DeleteSet)[],
  completed: readonly KeyRecordChange[],
): readonly (KeyRecordChange | DeleteSet)[] {
  const remaining = new Map(completed.map((change) => [change.key, change]));
  const ordered = changes.flatMap((change): KeyRecordChange | DeleteSet | [] => {
    if (change instanceof DeleteSet) return change;
    const replacement = remaining.get(change.key);
    remaining.delete(change.key);
    return replacement ?? [];
  });
  return [...ordered, ...remaining.values()];
}
