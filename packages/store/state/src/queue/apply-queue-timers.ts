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
  JOB_DATA_BYTES_MAX,
  NO_ORIGIN,
  type SkipReason,
  type TxnOperation,
} from '@kvd/store-protocol';
import { DONE, type ErrorResult } from '../apply/batches.js';
import { type CommandContext, type CommandOf, systemNote } from '../apply/command-context.js';
import type { RevisionCommitter } from '../apply/revision-committer.js';
import type { StateModel } from '../apply/state-model.js';
import type { AuthTable } from '../auth/auth-table.js';
import type { KvCommands } from '../kv/apply-kv.js';
import type { KeyRecordChange } from '../kv/kv-record.js';
import { isFailure, runTxn, type TxnEvaluation, type TxnEvaluationContext } from '../kv/txn.js';
import type { DispatchTriggers } from './job-dispatcher.js';
import { JOB_TOO_LARGE } from './job-operations.js';
import type { QueueIndex } from './queue-index.js';
import { toKeyString } from './queue-keys.js';
import { type ScheduledRun, scheduledRunOf } from './schedules.js';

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
    if (!queues.rules.isolatesScheduleRuns) return this.runInOneRevision(command, commandContext);
    // Each run is its own revision, so that a failing run does not block the others.
    for (const scheduleTime of command.times) {
      const run = scheduledRunOf(scheduleTime, queues, keySpace, commandContext.wallMs);
      if (run !== null) this.runSchedule(run, commandContext);
      // A point-in-time restore must stop at `lastRevision`. On a running replica it is infinite.
      if (this.model.revision >= commandContext.lastRevision) return DONE;
    }
    // The timers change no key themselves: the job dispatcher adds the changes for the `due` queues.
    this.commit([], { due: this.queuesNamedBy(command) }, commandContext);
    return DONE;
  }

  /**
   * The behavior of release 0.4.0, for clusters without capability `strict-queues`: all schedules and timers share one
   * revision, or fail together.
   */
  private runInOneRevision(command: CommandOf<'tend-queues'>, commandContext: CommandContext): CommandResult {
    const { keySpace, queues, clusterMs } = this.model;
    const runs = command.times.flatMap(
      (scheduleTime) => scheduledRunOf(scheduleTime, queues, keySpace, commandContext.wallMs) ?? [],
    );
    const operations = runs.flatMap((run) => [run.advance(), ...(run.job === null ? [] : [run.job])]);
    const txnContext = this.kv.txnContext(commandContext);
    const evaluation = this.evaluate(operations, txnContext);
    if (isFailure(evaluation)) return evaluation;
    // Stores the sequence numbers that were allocated for the new jobs.
    txnContext.numbers.commit(clusterMs);
    this.commit(evaluation.changes, { due: this.queuesNamedBy(command) }, commandContext);
    return DONE;
  }

  /**
   * The schedule always advances to its next run time. If its job cannot be added, the reason is stored in its record.
   */
  private runSchedule(run: ScheduledRun, commandContext: CommandContext): void {
    const skipReason = run.job === null ? undefined : this.advanceWithJob(run, run.job, commandContext);
    if (skipReason === null) return;
    const txnContext = { ...this.kv.txnContext(commandContext), accountFor: () => run.accounts.schedule };
    const evaluation = this.evaluate([run.advance(skipReason)], txnContext);
    if (!isFailure(evaluation)) this.commit(evaluation.changes, {}, commandContext);
  }

  /** Adds the job and advances the schedule in one revision. Returns null on success, otherwise why it did neither. */
  private advanceWithJob(run: ScheduledRun, job: Enqueue, commandContext: CommandContext): SkipReason | null {
    const { auth, clusterMs } = this.model;
    // This happens only if a client wrote the data key directly.
    if (job.data.length > JOB_DATA_BYTES_MAX) return 'data-too-large';
    const account = payingAccount(run, auth);
    const advancePut = run.advance();
    const isScheduleKey = (key: Uint8Array): boolean => 'key' in advancePut && key === advancePut.key;
    const txnContext = {
      ...this.kv.txnContext(commandContext),
      accountFor: (key: Uint8Array) => (isScheduleKey(key) ? run.accounts.schedule : account),
    };
    const evaluation = this.evaluate([advancePut, job], txnContext);
    // Each queue numbers its jobs with a counter, and the number of counters is limited. The expected failure is that
    // this queue cannot get one.
    if (isFailure(evaluation)) return evaluation === JOB_TOO_LARGE ? 'data-too-large' : 'too-many-queues';
    const payer = auth.enabled ? auth.principalOfAccount(account) : null;
    if (
      payer !== null &&
      auth.accounts.checkQuota(payer, evaluation.changes, txnContext.clusterVersion) !== null
    )
      return 'quota-exceeded';
    txnContext.numbers.commit(clusterMs);
    this.commit(evaluation.changes, { replaced: evaluation.replaced }, commandContext);
    return null;
  }

  private queuesNamedBy(command: CommandOf<'tend-queues'>): readonly QueueIndex[] {
    return command.queues.flatMap((name) => this.model.queues.get(toKeyString(name)) ?? []);
  }

  /** Evaluates the operations as a transaction without conditions. Commits nothing. */
  private evaluate(
    success: readonly TxnOperation[],
    txnContext: TxnEvaluationContext,
  ): TxnEvaluation | ErrorResult {
    return runTxn(
      this.model.keySpace,
      { type: 'txn', origin: NO_ORIGIN, compares: [], success, failure: [] },
      txnContext,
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
    // The revision's metadata in the history: when, by whom and why it was made.
    const note = systemNote(this.model, commandContext, QUEUE_TIMERS_REASON);
    // Schedules delete no ranges, so there are no bulk deletions among the changes.
    const allChanges = this.committer.withQueueChanges(changes as readonly KeyRecordChange[], note, triggers);
    if (allChanges.length > 0) this.model.keySpace.commit(allChanges, note);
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
