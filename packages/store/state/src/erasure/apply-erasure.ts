/**
 * Applies the commands `erase`, `complete-erasures` and `forget-erasures` (ERASURE.md).
 *
 * An erasure deletes the current keys as a range deletion does, with the same limits and the same consequences for
 * leases, quotas and queues. Its record in the erasure table then hides their earlier versions (E1), which vacuum.ts
 * deletes from disk later.
 */
import {
  type CommandResult,
  erasePermissions,
  type ErasureId,
  type ErasureTarget,
  erasureTargetAt,
  partialObjectRefusal,
  rangesOfErasure,
  type RevisionNote,
  ERASURE_RECORDS_BYTES_MAX,
  erasureRecordBytes,
  hasCapacityFor,
  supports,
} from '@kvd/store-protocol';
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
import { refusalOfDeletion } from '../queue/due-compensations.js';
import type { ExactlyOnce } from '../session/exactly-once.js';
import type { Session } from '../session/session-table.js';
import { pendingWithoutErasedVersions } from './erased-events.js';
import { readsOfErasure } from './erasure-reads.js';
import { familyOf, type JobFamily, NO_FAMILY } from './job-family.js';
import { redactionOf } from './redacted-keys.js';

type Deletions = readonly (KeyRecordChange | DeleteSet)[];

const TOO_LARGE = errorResult(
  'KVD_TOO_LARGE',
  'the erasure covers more keys or bytes than one deletion may, and nothing was erased: delete the keys in parts, then erase them',
);
const FAMILY_TOO_LARGE = errorResult(
  'KVD_TOO_LARGE',
  'the job has too many descendants for one erasure, and nothing was erased: erase some of its children first',
);
const FAMILY_FORBIDDEN = errorResult(
  'KVD_FORBIDDEN',
  'the job has a child or a parent in a queue that this token may not erase, so nothing was erased',
);

const TABLE_FULL = errorResult(
  'KVD_TOO_LARGE',
  'the cluster has too many erasure records, and nothing was erased: remove old ones with kvctl erasures --save FILE --forget-before TIME',
);

export class ErasureCommands {
  constructor(
    readonly model: StateModel,
    private readonly committer: RevisionCommitter,
    private readonly kv: KvCommands,
    private readonly exactlyOnce: ExactlyOnce,
  ) {}

  erase(
    { origin, target, force }: CommandOf<'erase'>,
    context: CommandContext,
    session: Session | null,
  ): CommandResult {
    const { model } = this;
    const isScoped = supports(model.slotClusterVersion, 'scoped-erasure');
    const objectRefusal = isScoped ? partialObjectRefusal(target) : null;
    if (objectRefusal !== null) return errorResult('KVD_BAD_REQUEST', objectRefusal);
    const deletions = this.deletionsOf(target, context.ranges, context.slotTally);
    if ('type' in deletions) return deletions;
    if (this.committer.checkDeletedSteps(deletions) !== null) return TOO_LARGE;
    const family = this.familyOf(target, context);
    if ('type' in family) return family;
    const descendants = family.descendants.map((each) => each.target);
    const due = target.type === 'job' && !force ? refusalOfDeletion(model.queues, target, descendants) : null;
    if (due !== null) return due;
    const note = clientNote(model, origin, context, session);
    const id = model.erasures.lastId + 1;
    const ownChanges = (isScoped ? redactionOf(model, target, note.wallMs) : null) ?? deletions;
    // The whole family is deleted in one revision, so that no job of it reacts to the loss of another.
    const changes = [...ownChanges, ...family.descendants.flatMap((each) => each.deletions)];
    const isCharged = supports(model.slotClusterVersion, 'erasure-guards');
    const targets = [target, ...descendants, ...family.copies];
    const refusal = isCharged ? this.checkSpace(targets, note, changes, context) : null;
    if (refusal !== null) return refusal;
    const owner = isCharged ? context.chargedPrincipal?.owner : '';
    this.record(
      id,
      erasureTargetAt(target, model.slotClusterVersion),
      changes,
      countOf(ownChanges),
      note,
      owner,
    );
    const { revision } = model;
    // Each relative gets an ordinary record, so that a restore can erase it again without knowing the family.
    for (const each of family.descendants) {
      if (model.revision >= context.lastRevision) break;
      this.record(model.erasures.lastId + 1, each.target, [], each.deletions.length, note, owner);
    }
    for (const copy of family.copies) {
      if (model.revision >= context.lastRevision) break;
      this.record(
        model.erasures.lastId + 1,
        copy,
        redactionOf(model, copy, note.wallMs) ?? [],
        0,
        note,
        owner,
      );
    }
    this.hidePendingEvents();
    return { type: 'erased', id, revision, erased: countOf(changes) };
  }

  /** Repeats a recorded erasure, without its relatives. `deletions` must delete every existing key of the target. */
  commit(id: ErasureId, target: ErasureTarget, deletions: Deletions, note: RevisionNote): void {
    const changes = redactionOf(this.model, target, note.wallMs) ?? deletions;
    this.record(id, target, changes, countOf(changes), note);
    this.hidePendingEvents();
  }

  /** Returns an error unless the records fit into the table and into the token's quota. */
  private checkSpace(
    targets: readonly ErasureTarget[],
    note: RevisionNote,
    deletions: Deletions,
    { chargedPrincipal }: CommandContext,
  ): ErrorResult | null {
    const { auth, erasures, slotClusterVersion } = this.model;
    const heldBytes = erasures.usageOf(chargedPrincipal?.owner ?? '').bytes;
    if (!hasCapacityFor(heldBytes, erasures.bytes, ERASURE_RECORDS_BYTES_MAX)) return TABLE_FULL;
    if (chargedPrincipal === null || !auth.enabled) return null;
    const bytes = targets.reduce((sum, target) => sum + erasureRecordBytes({ ...note, target }), 0);
    return auth.accounts.checkQuota(chargedPrincipal, deletions, slotClusterVersion, {
      keys: targets.length,
      bytes,
    });
  }

  /** Ids beyond the last erasure are ignored, so that no later erasure can count as complete. */
  complete({ through }: CommandOf<'complete-erasures'>, { wallMs }: CommandContext): CommandResult {
    this.model.erasures.complete(through, wallMs);
    return DONE;
  }

  forget({ through }: CommandOf<'forget-erasures'>): CommandResult {
    this.model.erasures.forget(through, this.model.compactRevision);
    return DONE;
  }

  /** Returns the KVD_TOO_LARGE error that the command would get if it were applied now, or null. Changes nothing. */
  dryRun(decoded: DecodedCommand, ranges: PreparedRanges): CommandResult | null {
    const command = plainCommandOf(decoded);
    if (command?.type !== 'erase') return null;
    return this.deletionsOf(command.target, ranges, { deleted: 0 }) === TOO_LARGE ? TOO_LARGE : null;
  }

  /** Creates an erasure's revision and its record. After `changes`, no key of the target may have an older version. */
  private record(
    id: ErasureId,
    target: ErasureTarget,
    changes: Deletions,
    erased: number,
    note: RevisionNote,
    owner = '',
  ): void {
    const revision = this.committer.commit(changes, note);
    const { principal, reason, wallMs } = note;
    this.model.erasures.add({
      id,
      revision,
      target,
      erased,
      principal,
      reason,
      wallMs,
      completedMs: null,
      owner,
      forgotten: null,
    });
    this.exactlyOnce.redact(rangesOfErasure(target));
  }

  private hidePendingEvents(): void {
    const { erasures, keySpace } = this.model;
    keySpace.editPendingRevisions((pending) => pendingWithoutErasedVersions(pending, erasures));
  }

  private familyOf(
    target: ErasureTarget,
    { isAdmin, chargedPrincipal }: CommandContext,
  ): JobFamily | ErrorResult {
    const { model } = this;
    if (target.type !== 'job' || !supports(model.slotClusterVersion, 'scoped-erasure')) return NO_FAMILY;
    const family = familyOf(model, target);
    if (family === null) return FAMILY_TOO_LARGE;
    const relatives = [...family.descendants.map((each) => each.target), ...family.copies];
    const mayErase = (relative: ErasureTarget): boolean =>
      model.permissionChecker.allows(chargedPrincipal, erasePermissions(relative));
    return isAdmin || relatives.every(mayErase) ? family : FAMILY_FORBIDDEN;
  }

  private deletionsOf(
    target: ErasureTarget,
    prepared: PreparedRanges,
    slotTally: SlotTally,
  ): Deletions | ErrorResult {
    const { keySpace } = this.model;
    const { keys, ranges } = readsOfErasure(target, this.model.slotClusterVersion);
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

/** The number of keys that are deleted. */
function countOf(changes: Deletions): number {
  let count = 0;
  for (const change of changes)
    count += change instanceof DeleteSet ? change.length : Number(change.after === null);
  return count;
}
