/**
 * Applies the commands `erase` and `complete-erasures` (ERASURE.md).
 *
 * An erasure deletes the current keys as a range deletion does, with the same limits and the same consequences for
 * leases, quotas and queues. Its record in the erasure table then hides their earlier versions (E1), which scrub.ts
 * deletes from disk later.
 */
import {
  type CommandResult,
  type ErasureId,
  type ErasureTarget,
  rangesOfErasure,
  type RevisionNote,
} from '@kvd/protocol';
import {
  type DecodedCommand,
  DONE,
  errorResult,
  type ErrorResult,
  plainCommandOf,
} from '../apply/batches.js';
import { clientNote, type CommandContext, type CommandOf } from '../apply/command-context.js';
import type { RevisionCommitter } from '../apply/revision-committer.js';
import type { StateModel } from '../apply/state-model.js';
import type { KvCommands } from '../kv/apply-kv.js';
import type { PreparedRanges, SlotTally } from '../kv/delete-ranges.js';
import { DeleteSet } from '../kv/delete-set.js';
import type { KeyRecordChange } from '../kv/kv-record.js';
import { isFailure } from '../kv/txn.js';
import type { ExactlyOnce } from '../session/exactly-once.js';
import type { Session } from '../session/session-table.js';
import { pendingWithoutErasedVersions } from './erased-events.js';
import { readsOfErasure } from './erasure-reads.js';

type Deletions = readonly (KeyRecordChange | DeleteSet)[];

const TOO_LARGE = errorResult(
  'KVD_TOO_LARGE',
  'the erasure covers more keys or bytes than one deletion may, and nothing was erased: delete the keys in parts, then erase them',
);

export class ErasureCommands {
  constructor(
    readonly model: StateModel,
    private readonly committer: RevisionCommitter,
    private readonly kv: KvCommands,
    private readonly exactlyOnce: ExactlyOnce,
  ) {}

  erase(
    { origin, target }: CommandOf<'erase'>,
    context: CommandContext,
    session: Session | null,
  ): CommandResult {
    const deletions = this.deletionsOf(target, context.ranges, context.slotTally);
    if ('type' in deletions) return deletions;
    if (this.committer.checkDeletedSteps(deletions) !== null) return TOO_LARGE;
    const note = clientNote(this.model, origin, context, session);
    return this.commit(this.model.erasures.lastId + 1, target, deletions, note);
  }

  /** Creates the erasure's revision and its record. `deletions` must delete every existing key of the target. */
  commit(id: ErasureId, target: ErasureTarget, deletions: Deletions, note: RevisionNote): CommandResult {
    const { erasures, keySpace } = this.model;
    let erased = 0;
    for (const deletion of deletions) erased += deletion instanceof DeleteSet ? deletion.length : 1;
    const revision = this.committer.commit(deletions, note);
    const { principal, reason, wallMs } = note;
    erasures.add({ id, revision, target, erased, principal, reason, wallMs, completedMs: null });
    keySpace.editPendingRevisions((pending) => pendingWithoutErasedVersions(pending, erasures));
    this.exactlyOnce.redact(rangesOfErasure(target));
    return { type: 'erased', id, revision, erased };
  }

  /** Ids beyond the last erasure are ignored, so that no later erasure can count as complete. */
  complete({ through }: CommandOf<'complete-erasures'>, { wallMs }: CommandContext): CommandResult {
    this.model.erasures.complete(through, wallMs);
    return DONE;
  }

  /** Returns the KVD_TOO_LARGE error that the command would get if it were applied now, or null. Changes nothing. */
  dryRun(decoded: DecodedCommand, ranges: PreparedRanges): CommandResult | null {
    const command = plainCommandOf(decoded);
    if (command?.type !== 'erase') return null;
    return this.deletionsOf(command.target, ranges, { deleted: 0 }) === TOO_LARGE ? TOO_LARGE : null;
  }

  private deletionsOf(
    target: ErasureTarget,
    prepared: PreparedRanges,
    slotTally: SlotTally,
  ): Deletions | ErrorResult {
    const { keySpace } = this.model;
    const { keys, ranges } = readsOfErasure(target);
    let deletions: Deletions = keys
      .map((key) => ({ key, before: keySpace.recordToSupersede(key), after: null }))
      .filter(({ before }) => before !== null);
    const resolveLiveKeys = this.kv.liveKeysResolver(prepared, slotTally);
    for (const range of ranges) {
      const live = resolveLiveKeys(range);
      if (isFailure(live)) return live.code === 'KVD_TOO_LARGE' ? TOO_LARGE : live;
      // The job dispatcher does not see a revision that deletes a queue's keys in bulk. It must see a job's deletion,
      // in order to delete the job's other keys and to cancel its handler.
      const mayBeBulk = target.type !== 'job';
      deletions = deletions.concat(mayBeBulk ? keySpace.deletionsOf(live) : keySpace.singleChangesOf(live));
    }
    return deletions;
  }
}
