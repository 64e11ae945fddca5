/**
 * Applies the commands that write keys: put, delete, delete-range and txn. Each computes its changes, checks the
 * limits, and commits the changes as one revision.
 *
 * A change holds a key's record `before` and `after` (null if absent). A `DeleteSet` holds many deleted keys at once. A
 * `note` is the metadata stored with a revision: its author, reason and time. `chargedPrincipal` is the token whose
 * storage quota the write counts against. `ranges` holds the key ranges that were read from disk before apply, which
 * cannot wait for I/O (delete-ranges.ts). `slotTally` counts the keys that the range deletions of the current log slot
 * have deleted, which is limited.
 *
 * All replicas must compute the same result, so behavior that a release changed depends on the cluster version of the
 * slot (`slotClusterVersion`). The capability `strict-queues` is one such change.
 */
import {
  type CommandResult,
  isExemptFromQuota,
  CLUSTER_VERSION,
  TXN_STORED_RESULT_BYTES_MAX,
  TXN_RESULT_BYTES_MAX,
  type TxnCommand,
  supports,
} from '@kvd/store-protocol';
import { keyText } from '@kvd/storage';
import { type DecodedCommand, errorResult, plainCommandOf } from '../apply/batches.js';
import { clientNote, type CommandContext, type CommandOf } from '../apply/command-context.js';
import type { RevisionCommitter } from '../apply/revision-committer.js';
import type { StateModel } from '../apply/state-model.js';
import type { QuotaOwner } from '../auth/quota-owner.js';
import { expireBeforeWrite, withoutExpiredKeys } from '../expiry/apply-expiry.js';
import { recordSequenceNumber } from '../journal/apply-journal.js';
import { SequenceAllocator } from '../journal/sequence-allocator.js';
import { type ExactlyOnce, mayModifyState } from '../session/exactly-once.js';
import { largeBytesOf, type Session } from '../session/session-table.js';
import { isCompare } from '../apply/batches.js';
import {
  CommandTally,
  joinDeletion,
  liveKeysIn,
  type PreparedRanges,
  type SlotTally,
} from './delete-ranges.js';
import { deletedRangesOf } from './deletion-scope.js';
import { DeleteSet } from './delete-set.js';
import type { KeyRecordChange } from './kv-record.js';
import { isFailure, type LiveKeysResolver, runTxn, type TxnEvaluationContext } from './txn.js';

/** The quota owner for a dry run of a command, before it is actually applied. */
const DRY_RUN_OWNER: QuotaOwner = { owner: '', isReplica: true, clusterVersion: CLUSTER_VERSION };

/** The part of a command's context that evaluating a transaction needs. */
type TxnRequestContext = Pick<
  CommandContext,
  'ranges' | 'slotTally' | 'quotaOwner' | 'chargedPrincipal' | 'position' | 'wallMs'
>;

export class KvCommands {
  constructor(
    readonly model: StateModel,
    private readonly committer: RevisionCommitter,
    private readonly exactlyOnce: ExactlyOnce,
  ) {}

  put(command: CommandOf<'put'>, commandContext: CommandContext, session: Session | null): CommandResult {
    const { model } = this;
    const { key, value, origin } = command;
    const stopped = expireBeforeWrite(model, command, commandContext);
    if (stopped !== null) return stopped;
    const note = clientNote(model, origin, commandContext, session);
    const keyString = keyText(key);
    const before = model.keySpace.peek(keyString);
    const account = model.auth.accounts.accountNumberFor(commandContext.chargedPrincipal, key);
    const after = model.keySpace.recordOfPut(key, value, before, account);
    const changes = [{ key: keyString, before, after }];
    const refusal = this.checkQuota(changes, commandContext);
    if (refusal !== null) return refusal;
    // If the key looks like a numbered journal entry or job, its number must not be allocated later.
    recordSequenceNumber(model, keyString, commandContext);
    return { type: 'put', revision: this.committer.commit(changes, note) };
  }

  delete(
    { key, origin }: CommandOf<'delete'>,
    commandContext: CommandContext,
    session: Session | null,
  ): CommandResult {
    const keyString = keyText(key);
    const before = this.model.expiry.unlessExpired(this.model.keySpace.peek(keyString));
    const changes = before === null ? [] : [{ key: keyString, before, after: null }];
    return this.committer.deleteAll(changes, clientNote(this.model, origin, commandContext, session));
  }

  deleteRange(
    command: CommandOf<'delete-range'>,
    commandContext: CommandContext,
    session: Session | null,
  ): CommandResult {
    const resolveLiveKeys = this.unexpiredKeysResolver(commandContext.ranges, commandContext.slotTally);
    const live = resolveLiveKeys(command);
    if (isFailure(live)) return live;
    const changes = this.model.keySpace.deletionsOf(live);
    // Deleting a queue job also deletes the stored results of its steps. Their number is limited.
    const refusal = this.committer.checkDeletedSteps(changes);
    if (refusal !== null) return refusal;
    return this.committer.deleteAll(changes, clientNote(this.model, command.origin, commandContext, session));
  }

  txn(command: TxnCommand, commandContext: CommandContext, session: Session | null): CommandResult {
    const { model } = this;
    const stopped = expireBeforeWrite(model, command, commandContext);
    if (stopped !== null) return stopped;
    // A result is stored so that a retry gets the same answer. Stored results have tighter size limits.
    const isResultStored = mayModifyState(command) || commandContext.idempotencyKey.length > 0;
    const context = this.txnContext(
      commandContext,
      isResultStored ? TXN_STORED_RESULT_BYTES_MAX : TXN_RESULT_BYTES_MAX,
    );
    const evaluation = runTxn(model.keySpace, command, context);
    if (isFailure(evaluation)) return evaluation;

    // `replaced` lists new jobs whose ids were in use before. The commit deletes the old jobs' keys.
    const { succeeded, changes, results, replaced, endedAttempts } = evaluation;
    const result = { type: 'txn', revision: model.revision, succeeded, results } as const;
    const isOverloaded =
      isResultStored &&
      !this.exactlyOnce.hasCapacityForLargeResult(commandContext, session) &&
      largeBytesOf(result) > 0;
    if (isOverloaded) return errorResult('KVD_OVERLOADED', 'too many large results of transactions are kept');
    if (changes.length === 0) return result;
    // A transaction that only moves jobs between states, with small values, is never refused by a quota.
    const isExempt =
      supports(model.slotClusterVersion, 'strict-queues') &&
      isExemptFromQuota(succeeded ? command.success : command.failure);
    const quotaRefusal = isExempt ? null : this.checkQuota(changes, commandContext);
    const refusal = quotaRefusal ?? this.committer.checkDeletedSteps(changes, replaced);
    if (refusal !== null) return refusal;

    // Nothing can reject the transaction now, so record the sequence numbers of journal entries and jobs: those that it
    // allocated, and those in keys that it wrote directly.
    context.numbers.commit(model.clusterMs);
    for (const change of changes) {
      if (!(change instanceof DeleteSet) && change.after !== null)
        recordSequenceNumber(model, change.key, commandContext);
    }
    const note = clientNote(model, command.origin, commandContext, session);
    const revision = this.committer.commit(changes, note, { replaced, endedAttempts });
    for (const { queue, outcome } of endedAttempts)
      model.queues.outcomes.record(queue.name, outcome, revision);
    return { type: 'txn', revision, succeeded, results };
  }

  /** Returns the KVD_TOO_LARGE error that the command would get if it were applied now, or null. Changes nothing. */
  dryRun(decoded: DecodedCommand, ranges: PreparedRanges): CommandResult | null {
    const command = plainCommandOf(decoded);
    if (command?.type !== 'delete-range' && command?.type !== 'txn') return null;
    const commandContext = {
      ranges,
      slotTally: { deleted: 0 },
      quotaOwner: DRY_RUN_OWNER,
      chargedPrincipal: null,
      position: 0,
      wallMs: 0,
    };
    const outcome =
      command.type === 'txn'
        ? runTxn(this.model.keySpace, command, this.txnContext(commandContext))
        : this.liveKeysResolver(ranges, commandContext.slotTally)(command);
    return isFailure(outcome) && outcome.code === 'KVD_TOO_LARGE' ? outcome : null;
  }

  /** Returns the context for evaluating one transaction. `bytesMax` limits the size of its results. */
  txnContext(commandContext: TxnRequestContext, bytesMax = TXN_RESULT_BYTES_MAX): TxnEvaluationContext {
    const { model } = this;
    return {
      liveKeysIn: this.unexpiredKeysResolver(commandContext.ranges, commandContext.slotTally),
      numbers: new SequenceAllocator(model.journals, commandContext.quotaOwner),
      queues: model.queues,
      erasures: model.erasures,
      accountFor: (key) => model.auth.accounts.accountNumberFor(commandContext.chargedPrincipal, key),
      clusterVersion: model.slotClusterVersion,
      bytesMax,
      position: commandContext.position,
      wallMs: commandContext.wallMs,
    };
  }

  /**
   * Returns a function that resolves the ranges of one command, in order, to the keys that exist in them now: the keys
   * read from disk, overlaid with the layers of in-memory changes. It returns an error if a limit is exceeded.
   */
  liveKeysResolver(ranges: PreparedRanges, slotTally: SlotTally): LiveKeysResolver {
    const { model } = this;
    const tally = new CommandTally(slotTally);
    const resolve: LiveKeysResolver = (range) => {
      const loaded = ranges.disk.get(range);
      // S6 is the safety rule in PROTOCOL.md that slots are applied in order, without gaps, and once.
      if (loaded === undefined) throw new Error('S6: a range is read that was not prepared');
      const layers = new Set([...model.keySpace.writeBack.layers(), ...loaded.layers]);
      const live = liveKeysIn(range, [...layers], loaded.deleteSet);
      if (isFailure(live)) return live;
      const refusal = tally.addAndCheck(range, live);
      if (refusal) return refusal;
      // Whether `live` has the keys' records depends on what this replica had flushed to disk. Newer clusters load the
      // missing ones, so that this cannot affect how the keys are deleted.
      return supports(model.slotClusterVersion, 'strict-queues') ? model.keySpace.withAllRecords(live) : live;
    };
    return (range) => {
      if (isCompare(range)) return resolve(range);
      const [lowerRange = range, upperRange] = deletedRangesOf(range, model.slotClusterVersion);
      const lower = resolve(lowerRange);
      if (upperRange === undefined || isFailure(lower)) return lower;
      const upper = resolve(upperRange);
      return isFailure(upper) ? upper : joinDeletion(lower, upper);
    };
  }

  /** Like `liveKeysResolver()`, but leaves out the expired keys. They still count toward the limits. */
  private unexpiredKeysResolver(ranges: PreparedRanges, slotTally: SlotTally): LiveKeysResolver {
    const resolveLiveKeys = this.liveKeysResolver(ranges, slotTally);
    return (range) => {
      const live = resolveLiveKeys(range);
      return isFailure(live) ? live : withoutExpiredKeys(this.model.expiry, live);
    };
  }

  private checkQuota(
    changes: readonly (KeyRecordChange | DeleteSet)[],
    { chargedPrincipal }: CommandContext,
  ): CommandResult | null {
    const { auth, slotClusterVersion } = this.model;
    if (chargedPrincipal === null || !auth.enabled) return null;
    return auth.accounts.checkQuota(chargedPrincipal, changes, slotClusterVersion);
  }
}
