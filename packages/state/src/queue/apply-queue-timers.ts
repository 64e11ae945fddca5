/** Applies the leader's `tend-queues` command: runs the schedules that are due, and fires the queue timers. */
import {
  type Command,
  type CommandResult,
  NO_ORIGIN,
  type SkipReason,
  type TxnOperation,
} from '@kvd/protocol';
import { DONE, type Failure } from '../apply/batches.js';
import type { KeySpace } from '../kv/key-space.js';
import type { RightsTable } from '../auth/auth-table.js';
import { isFailure, runTxn, type TxnEvaluationContext, type TxnEvaluation } from '../kv/txn.js';
import type { Change } from '../kv/kv-record.js';
import type { DispatchTriggers } from './job-dispatcher.js';
import { asText } from './queue-keys.js';
import type { QueueTable } from './queue-table.js';
import { isTooLarge, scheduledRunOf, type ScheduledRun } from './schedules.js';

type QueueTimersCommand = Extract<Command, { readonly type: 'tend-queues' }>;

export interface QueueTimersContext {
  readonly space: KeySpace;
  readonly queues: QueueTable;
  readonly rights: RightsTable;
  readonly clusterMs: number;
  readonly wallMs: number;
  /** The context for one transaction. */
  txnCall(): TxnEvaluationContext;
  /** Commits the changes, and those that follow from them, as one revision, unless nothing changes. */
  commit(changes: readonly Change[], settlement: DispatchTriggers): void;
}

export function applyQueueTimers(command: QueueTimersCommand, context: QueueTimersContext): CommandResult {
  const { space, queues, wallMs } = context;
  const due = () => command.queues.flatMap((name) => queues.get(asText(name)) ?? []);
  if (queues.isStrict) {
    // Each run is its own revision, so that a failing run does not block the others.
    for (const time of command.times) {
      const run = scheduledRunOf(time, queues, space, wallMs);
      if (run !== null) runSchedule(run, context);
    }
    context.commit([], { due: due() });
    return DONE;
  }
  const runs = command.times.flatMap((time) => scheduledRunOf(time, queues, space, wallMs) ?? []);
  const call = context.txnCall();
  const done = transact(
    space,
    runs.flatMap((run) => [run.advance(), ...(run.job === null ? [] : [run.job])]),
    call,
  );
  if (isFailure(done)) return done;
  call.numbers.commit(context.clusterMs);
  context.commit(done.changes as readonly Change[], { due: due() });
  return DONE;
}

/**
 * The schedule always advances to its next run time. If its job cannot be added, the reason is stored in its record.
 */
function runSchedule(run: ScheduledRun, context: QueueTimersContext): void {
  const skipped = run.job === null ? undefined : addJob(run, run.job, context);
  if (skipped === null) return;
  const call = { ...context.txnCall(), accountFor: () => run.accounts[0] };
  const done = transact(context.space, [run.advance(skipped)], call);
  if (!isFailure(done)) context.commit(done.changes as readonly Change[], {});
}

/**
 * Adds the job and advances the schedule in one revision. Returns null on success, otherwise the reason why it did
 * neither.
 */
function addJob(
  run: ScheduledRun,
  job: NonNullable<ScheduledRun['job']>,
  context: QueueTimersContext,
): SkipReason | null {
  const { space, rights } = context;
  if (isTooLarge(job)) return 'data-too-large';
  const account = payingAccount(run, rights);
  const advance = run.advance();
  const isSchedule = (key: Uint8Array): boolean => 'key' in advance && key === advance.key;
  const call = {
    ...context.txnCall(),
    accountFor: (key: Uint8Array) => (isSchedule(key) ? run.accounts[0] : account),
  };
  const done = transact(space, [advance, job], call);
  if (isFailure(done)) return 'too-many-queues';
  const payer = rights.enabled ? rights.askerOfAccount(account) : null;
  if (payer !== null && rights.accounts.refusalOf(payer, done.changes, call.level) !== null)
    return 'quota-exceeded';
  call.numbers.commit(context.clusterMs);
  context.commit(done.changes as readonly Change[], { replaced: done.replaced });
  return null;
}

/**
 * Jobs count against the quota of the token that wrote the schedule. If another token has written its data since, a
 * token with a quota is preferred, so that neither can evade its quota through the other's schedule.
 */
function payingAccount({ accounts }: ScheduledRun, rights: RightsTable): number {
  const hasQuota = (account: number): boolean => {
    const quota = rights.askerOfAccount(account)?.quota;
    return quota !== undefined && quota.maxKeys + quota.maxBytes > 0;
  };
  return accounts.find(hasQuota) ?? accounts.find((account) => account !== 0) ?? 0;
}

function transact(
  space: KeySpace,
  success: readonly TxnOperation[],
  call: TxnEvaluationContext,
): TxnEvaluation | Failure {
  return runTxn(space, { type: 'txn', origin: NO_ORIGIN, compares: [], success, failure: [] }, call);
}
