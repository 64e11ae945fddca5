/**
 * Applies the command that the leader proposes when queue work is due (`tend-queues` on the wire). It runs the
 * schedules listed in `times`, and fires the timers of the listed `queues`: delayed jobs become waiting, and finished
 * jobs expire.
 *
 * A schedule adds a job at recurring times. A run of a schedule is a transaction that adds one job and stores the next
 * run time (advances the schedule). Every stored key counts against the storage quota of an account, which is the
 * number of an auth token, or 0 for none.
 */
import {
  type CommandResult,
  type Enqueue,
  NO_ORIGIN,
  type SkipReason,
  type TxnOperation,
} from '@kvd/protocol';
import { DONE, type ErrorResult } from '../apply/batches.js';
import { type CommandContext, type CommandOf, systemNote } from '../apply/command-context.js';
import type { RevisionCommitter } from '../apply/revision-committer.js';
import type { StateModel } from '../apply/state-model.js';
import type { AuthTable } from '../auth/auth-table.js';
import type { KvCommands } from '../kv/apply-kv.js';
import type { KeyRecordChange } from '../kv/kv-record.js';
import { isFailure, runTxn, type TxnEvaluation, type TxnEvaluationContext } from '../kv/txn.js';
import type { DispatchTriggers } from './job-dispatcher.js';
import type { QueueIndex } from './queue-index.js';
import { toKeyString } from './queue-keys.js';
import { isTooLarge, type ScheduledRun, scheduledRunOf } from './schedules.js';

/** The reason that the history shows for these revisions. It is replicated, so the text must never change. */
const QUEUE_TIMERS_REASON = 'time has come for jobs';

export class QueueTimerCommands {
  constructor(
    readonly model: StateModel,
    private readonly committer: RevisionCommitter,
    private readonly kv: KvCommands,
  ) {}

  run(command: CommandOf<'tend-queues'>, commandContext: CommandContext): CommandResult {
    const { keySpace, queues } = this.model;
    // `isStrict` is false in clusters older than STRICT_QUEUES_VERSION.
    if (!queues.isStrict) return this.runInOneRevision(command, commandContext);
    // Each run is its own revision, so that a failing run does not block the others.
    for (const time of command.times) {
      const run = scheduledRunOf(time, queues, keySpace, commandContext.wallMs);
      if (run !== null) this.runSchedule(run, commandContext);
      // A point-in-time restore must stop at `lastRevision`. On a running replica it is infinite.
      if (this.model.revision >= commandContext.lastRevision) return DONE;
    }
    // The timers change no key themselves: the job dispatcher adds the changes for the `due` queues.
    this.commit([], { due: this.queuesNamedBy(command) }, commandContext);
    return DONE;
  }

  /**
   * The behavior of release 0.4.0, for clusters older than STRICT_QUEUES_VERSION: all schedules and timers share one
   * revision, or fail together.
   */
  private runInOneRevision(command: CommandOf<'tend-queues'>, commandContext: CommandContext): CommandResult {
    const { keySpace, queues, clusterMs } = this.model;
    const runs = command.times.flatMap(
      (time) => scheduledRunOf(time, queues, keySpace, commandContext.wallMs) ?? [],
    );
    const operations = runs.flatMap((run) => [run.advance(), ...(run.job === null ? [] : [run.job])]);
    const context = this.kv.txnContext(commandContext);
    const evaluation = this.evaluate(operations, context);
    if (isFailure(evaluation)) return evaluation;
    context.numbers.commit(clusterMs);
    this.commit(evaluation.changes, { due: this.queuesNamedBy(command) }, commandContext);
    return DONE;
  }

  /**
   * The schedule always advances to its next run time. If its job cannot be added, the reason is stored in its record.
   */
  private runSchedule(run: ScheduledRun, commandContext: CommandContext): void {
    if (run.job === null) return this.advanceWithoutJob(run, undefined, commandContext);
    const skipReason = this.advanceWithJob(run, run.job, commandContext);
    if (skipReason !== null) this.advanceWithoutJob(run, skipReason, commandContext);
  }

  private advanceWithoutJob(
    run: ScheduledRun,
    skipReason: SkipReason | undefined,
    commandContext: CommandContext,
  ): void {
    const context = { ...this.kv.txnContext(commandContext), accountFor: () => run.accounts.schedule };
    const evaluation = this.evaluate([run.advance(skipReason)], context);
    if (!isFailure(evaluation)) this.commit(evaluation.changes, {}, commandContext);
  }

  /** Adds the job and advances the schedule in one revision. Returns null on success, otherwise why it did neither. */
  private advanceWithJob(run: ScheduledRun, job: Enqueue, commandContext: CommandContext): SkipReason | null {
    const { auth, clusterMs } = this.model;
    if (isTooLarge(job)) return 'data-too-large';
    const account = payingAccount(run, auth);
    const advance = run.advance();
    const isSchedule = (key: Uint8Array): boolean => 'key' in advance && key === advance.key;
    const context = {
      ...this.kv.txnContext(commandContext),
      accountFor: (key: Uint8Array) => (isSchedule(key) ? run.accounts.schedule : account),
    };
    const evaluation = this.evaluate([advance, job], context);
    // The expected failure is that the job gets no sequence number, because too many queues have a counter.
    if (isFailure(evaluation)) return 'too-many-queues';
    const payer = auth.enabled ? auth.principalOfAccount(account) : null;
    if (
      payer !== null &&
      auth.accounts.checkQuota(payer, evaluation.changes, context.clusterVersion) !== null
    )
      return 'quota-exceeded';
    context.numbers.commit(clusterMs);
    this.commit(evaluation.changes, { replaced: evaluation.replaced }, commandContext);
    return null;
  }

  private queuesNamedBy(command: CommandOf<'tend-queues'>): readonly QueueIndex[] {
    return command.queues.flatMap((name) => this.model.queues.get(toKeyString(name)) ?? []);
  }

  private evaluate(
    success: readonly TxnOperation[],
    context: TxnEvaluationContext,
  ): TxnEvaluation | ErrorResult {
    return runTxn(
      this.model.keySpace,
      { type: 'txn', origin: NO_ORIGIN, compares: [], success, failure: [] },
      context,
    );
  }

  /**
   * Commits the changes as one revision, together with those that the job dispatcher derives from them and from
   * `triggers`. Creates no revision if nothing changes.
   */
  private commit(
    changes: TxnEvaluation['changes'],
    triggers: DispatchTriggers,
    commandContext: CommandContext,
  ): void {
    const note = systemNote(this.model, commandContext, QUEUE_TIMERS_REASON);
    // Schedules delete no ranges, so there are no bulk deletions among the changes.
    const all = this.committer.withQueueChanges(changes as readonly KeyRecordChange[], note, triggers);
    if (all.length > 0) this.model.keySpace.commit(all, note);
  }
}

/**
 * Returns the account that a scheduled job counts against. A schedule's timetable and its job data are two keys, which
 * different tokens may have written. The timetable's writer pays, unless only the data's writer has a quota, so that
 * neither token can evade its quota through the other.
 */
function payingAccount({ accounts: { schedule, data } }: ScheduledRun, auth: AuthTable): number {
  const hasQuota = (account: number): boolean => {
    const quota = auth.principalOfAccount(account)?.quota;
    return quota !== undefined && quota.maxKeys + quota.maxBytes > 0;
  };
  return [schedule, data].find(hasQuota) ?? (schedule === 0 ? data : schedule);
}
