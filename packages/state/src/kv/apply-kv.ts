/** Applies the commands that write keys: put, delete, delete-range and txn. */
import {
  type CommandResult,
  isExemptFromQuota,
  LEVEL,
  STRICT_QUEUES_LEVEL,
  TXN_KEPT_RESULT_BYTES_MAX,
  TXN_RESULT_BYTES_MAX,
  type TxnCommand,
} from '@kvd/protocol';
import { keyText } from '@kvd/storage';
import { type Decoded, errorResult, plainOf } from '../apply/batches.js';
import { clientNote, type CommandContext, type CommandOf } from '../apply/command-context.js';
import type { RevisionCommitter } from '../apply/revision-committer.js';
import type { StateModel } from '../apply/state-model.js';
import type { QuotaOwner } from '../auth/quota-owner.js';
import { recordSequenceNumber } from '../journal/apply-journal.js';
import { SequenceAllocator } from '../journal/sequence-allocator.js';
import { type ExactlyOnce, mayChange } from '../session/exactly-once.js';
import { largeBytesOf, type Session } from '../session/session-table.js';
import { CommandTally, liveIn, type PreparedRanges, type SlotTally } from './delete-ranges.js';
import { DeleteSet } from './delete-set.js';
import type { Change } from './kv-record.js';
import { isFailure, type LiveKeysResolver, runTxn, type TxnEvaluationContext } from './txn.js';

/** The quota owner for a dry run of a command, before it is actually applied. */
const DRY_RUN_OWNER: QuotaOwner = { owner: '', isReplica: true, level: LEVEL };

/** The part of a command's context that evaluating a transaction needs. */
type TxnRequestContext = Pick<
  CommandContext,
  'ranges' | 'inSlot' | 'taker' | 'writer' | 'position' | 'wallMs'
>;

export class KvCommands {
  constructor(
    readonly model: StateModel,
    private readonly committer: RevisionCommitter,
    private readonly once: ExactlyOnce,
  ) {}

  put(
    { key, value, origin }: CommandOf<'put'>,
    call: CommandContext,
    session: Session | null,
  ): CommandResult {
    const { model } = this;
    const note = clientNote(model, origin, call, session);
    const text = keyText(key);
    const before = model.space.lend(text);
    const account = model.rights.accounts.numberFor(call.writer, key);
    const after = model.space.recordOfPut(key, value, before, account);
    const changes = [{ key: text, before, after }];
    const refusal = this.checkQuota(changes, call);
    if (refusal !== null) return refusal;
    recordSequenceNumber(model, text, call);
    return { type: 'put', revision: this.committer.commit(changes, note) };
  }

  delete({ key, origin }: CommandOf<'delete'>, call: CommandContext, session: Session | null): CommandResult {
    const text = keyText(key);
    const before = this.model.space.lend(text);
    const changes = before === null ? [] : [{ key: text, before, after: null }];
    return this.committer.deleteAll(changes, clientNote(this.model, origin, call, session));
  }

  deleteRange(
    command: CommandOf<'delete-range'>,
    call: CommandContext,
    session: Session | null,
  ): CommandResult {
    const live = this.liveKeysResolver(call.ranges, call.inSlot)(command);
    if (isFailure(live)) return live;
    const changes = this.model.space.changesOf(live);
    const refusal = this.committer.checkDeletedSteps(changes);
    if (refusal !== null) return refusal;
    return this.committer.deleteAll(changes, clientNote(this.model, command.origin, call, session));
  }

  txn(command: TxnCommand, call: CommandContext, session: Session | null): CommandResult {
    const { model } = this;
    const isResultStored = mayChange(command) || call.idempotencyKey.length > 0;
    const context = this.txnContext(call, isResultStored ? TXN_KEPT_RESULT_BYTES_MAX : TXN_RESULT_BYTES_MAX);
    const evaluation = runTxn(model.space, command, context);
    if (isFailure(evaluation)) return evaluation;

    const { succeeded, changes, results, replaced } = evaluation;
    const result = { type: 'txn', revision: model.revision, succeeded, results } as const;
    if (isResultStored && !this.once.hasRoomForLarge(call, session) && largeBytesOf(result) > 0)
      return errorResult('KVD_OVERLOADED', 'too many large results of transactions are kept');
    if (changes.length === 0) return result;
    const isExempt =
      model.slotLevel >= STRICT_QUEUES_LEVEL &&
      isExemptFromQuota(succeeded ? command.success : command.failure);
    const quotaRefusal = isExempt ? null : this.checkQuota(changes, call);
    const refusal = quotaRefusal ?? this.committer.checkDeletedSteps(changes, replaced);
    if (refusal !== null) return refusal;

    context.numbers.commit(model.clusterMs);
    for (const change of changes) {
      if (!(change instanceof DeleteSet) && change.after !== null)
        recordSequenceNumber(model, change.key, call);
    }
    const note = clientNote(model, command.origin, call, session);
    return { ...result, revision: this.committer.commit(changes, note, { replaced }) };
  }

  /** Returns the KVD_TOO_LARGE error that the command would get if it were applied now, or null. Changes nothing. */
  dryRun(decoded: Decoded, ranges: PreparedRanges): CommandResult | null {
    const command = plainOf(decoded);
    if (command?.type !== 'delete-range' && command?.type !== 'txn') return null;
    const call = {
      ranges,
      inSlot: { deleted: 0 },
      taker: DRY_RUN_OWNER,
      writer: null,
      position: 0,
      wallMs: 0,
    };
    const outcome =
      command.type === 'txn'
        ? runTxn(this.model.space, command, this.txnContext(call))
        : this.liveKeysResolver(ranges, call.inSlot)(command);
    return isFailure(outcome) && outcome.code === 'KVD_TOO_LARGE' ? outcome : null;
  }

  /** Returns the context for evaluating one transaction. `bytesMax` limits the size of its results. */
  txnContext(call: TxnRequestContext, bytesMax = TXN_RESULT_BYTES_MAX): TxnEvaluationContext {
    const { model } = this;
    return {
      liveIn: this.liveKeysResolver(call.ranges, call.inSlot),
      numbers: new SequenceAllocator(model.journals, call.taker),
      queues: model.queues,
      accountFor: (key) => model.rights.accounts.numberFor(call.writer, key),
      level: model.slotLevel,
      bytesMax,
      position: call.position,
      wallMs: call.wallMs,
    };
  }

  /** Returns a function that resolves the ranges of one command, in order, to their live keys. */
  liveKeysResolver(ranges: PreparedRanges, inSlot: SlotTally): LiveKeysResolver {
    const { model } = this;
    const tally = new CommandTally(inSlot);
    return (range) => {
      const loaded = ranges.disk.get(range);
      if (loaded === undefined) throw new Error('S6: a range is read that was not prepared');
      const layers = new Set([...model.space.writeBack.layers(), ...loaded.layers]);
      const live = liveIn(range, [...layers], loaded.victims);
      if (isFailure(live)) return live;
      const refusal = tally.refusalOf(range, live);
      return refusal ?? (model.slotLevel >= STRICT_QUEUES_LEVEL ? model.space.withAllRecords(live) : live);
    };
  }

  private checkQuota(
    changes: readonly (Change | DeleteSet)[],
    { writer }: CommandContext,
  ): CommandResult | null {
    const { rights, slotLevel } = this.model;
    if (writer === null || !rights.enabled) return null;
    return rights.accounts.refusalOf(writer, changes, slotLevel);
  }
}
