/**
 * Evaluates the operations of one transaction branch that change the state of a job. life-cycle.ts decides the
 * transition, and this file writes it to the branch.
 */
import {
  CANCEL_REQUEST,
  type CancelJob,
  JOB_WAITS_MAX,
  type JobChanged,
  type JobEventOperation,
  type MoveJob,
  POSTPONEMENT_RECORD,
  REASON_TEXTS,
  VALUE_BYTES_MAX,
  waitKey,
} from '@kvd/store-protocol';
import { errorResult, type ErrorResult } from '../apply/batches.js';
import { modRevisionOf } from '../kv/kv-record.js';
import { cancelRequestAfter } from './cancel-request.js';
import { refusalOfDeletion } from './due-compensations.js';
import { freePosition } from './free-position.js';
import { type IndexedJob, type RunningJob, stateKeyOf, type SuspendedJob } from './indexed-job.js';
import {
  type BranchJobs,
  type JobBranch,
  type JobContext,
  type Outcome,
  requirementFailed,
  type Target,
  TOO_MANY_WAITS,
} from './job-branch.js';
import {
  changesOfMove,
  deletesJob,
  type KeyChange,
  type Move,
  type MovedJob,
  queueEntryOf,
  reportedFailure,
  resumeValue,
} from './job-changes.js';
import type { AttemptOutcome } from './job-outcomes.js';
import { parseJobOptions } from './job-record.js';
import { mayBeByReleasedWorker, transitionOfMove } from './earlier-versions/move-job.js';
import { type JobFacts, transitionOf, WAITING } from './life-cycle.js';
import type { QueueIndex } from './queue-index.js';
import { type CancelEvent, cancelRequestValue } from './wait-records.js';

/** An attempt that the branch has ended. */
export interface EndedAttempt {
  readonly queue: QueueIndex;
  readonly job: RunningJob;
  readonly outcome: AttemptOutcome;
  /** True if the job has completed, and is not retained. */
  readonly isDeleted: boolean;
  /** False if the worker may not know of it. */
  readonly isByWorker: boolean;
}

type Operation = JobEventOperation | CancelJob | MoveJob;
type RetryCause = 'retry' | 'call';

/** The job's new state, null if nothing has changed, or the error that aborts the transaction. */
type Applied = JobChanged['state'] | ErrorResult;

const CANCELS_NEW_JOB = errorResult('KVD_BAD_REQUEST', 'a transaction cannot cancel a job that it has added');

const VALUE_TOO_LARGE = errorResult(
  'KVD_TOO_LARGE',
  `a job's outcome takes more than ${VALUE_BYTES_MAX} bytes`,
);
const CANCELS_NEW_SUSPENSION = errorResult(
  'KVD_BAD_REQUEST',
  'a transaction cannot request the cancellation of a job that it has suspended; make the request first',
);

function isError(applied: Applied): applied is ErrorResult {
  return typeof applied === 'object' && applied !== null;
}

/** False if an attempt is running, or has ended without reaching a suspension. */
function isIdle(queue: QueueIndex, { id, state }: IndexedJob): boolean {
  if (state === 'running') return false;
  // The key `resume/ID` of a postponed job only names its next worker.
  const isPostponed = queue.rules.postponesJobs && queue.waits.hasCallRecord(id, POSTPONEMENT_RECORD);
  return (
    state === 'suspended' || (queue.suspensionOf(id) !== undefined && !isPostponed) || !wasCutOff(queue, id)
  );
}

/** True if an attempt has failed or lost its worker, and so may have left a step unfinished. */
function wasCutOff(queue: QueueIndex, id: string): boolean {
  const { tries, crashes } = queue.extras.get(id);
  return Boolean(tries) || crashes !== null;
}

export class JobEvents {
  readonly endedAttempts: EndedAttempt[] = [];

  constructor(
    private readonly branch: JobBranch,
    private readonly context: JobContext,
    private readonly jobs: BranchJobs,
  ) {}

  /** `retry` says what a retry does to the job's request to cancel. */
  apply(operation: JobEventOperation, retry: RetryCause = 'retry'): Outcome {
    const target = this.jobs.targetOf(operation.queue, operation.id);
    const isExempt = operation.type === 'remove-job' && this.wasAddedAfter(target, operation.addedByRevision);
    const isDeleted = this.branch.hasChanged(target.jobKey) && !this.branch.exists(target.jobKey);
    const { changeCount } = this.branch;
    const state = isExempt || isDeleted ? null : this.decideAndWrite(target, operation, retry);
    if (isError(state)) return state;
    if (state === null && operation.required) {
      const exists = this.branch.exists(target.jobKey);
      const hasSignals =
        operation.type === 'complete-job' && operation.ifSignalsRead && this.jobs.signalCount(target) > 0;
      if (hasSignals) return requirementFailed(operation, REASON_TEXTS['unread-signals']);
      return requirementFailed(
        operation,
        exists ? 'is in another state, or has another claim' : 'does not exist',
      );
    }
    // A replica infers from the results whether a transaction has created its revision (watch-starts.ts).
    if (state !== null && this.branch.changeCount === changeCount)
      return { type: 'job-changed', state, isUnchanged: true };
    const unreadSignals = state === 'done' ? this.jobs.signalCount(target) : 0;
    return unreadSignals === 0
      ? { type: 'job-changed', state }
      : { type: 'job-changed', state, unreadSignals };
  }

  cancel(operation: CancelJob): Outcome {
    const target = this.jobs.targetOf(operation.queue, operation.id);
    // The job is not stored yet, so deleting its key would do nothing.
    if (this.jobs.stateInBranch(target) === 'added') return CANCELS_NEW_JOB;
    const state = this.jobs.isUnfinished(target) ? this.decideAndWrite(target, operation) : null;
    return isError(state) ? state : { type: 'job-canceled', canceled: state !== null };
  }

  move(operation: MoveJob): Outcome {
    const target = this.jobs.targetOf(operation.queue, operation.id);
    const state = this.decideAndWrite(target, operation);
    return isError(state) ? state : { type: 'job-moved', moved: state !== null };
  }

  private wasAddedAfter({ jobKey }: Target, revision: number | null): boolean {
    const record = revision === null ? null : this.branch.storedRecordOf(jobKey);
    return record !== null && modRevisionOf(record) > (revision ?? 0);
  }

  private decideAndWrite(target: Target, operation: Operation, retry: RetryCause = 'retry'): Applied {
    const { id, jobKey, prefix, queue } = target;
    const job = this.jobs.indexedJob(target);
    if (queue === undefined || job === undefined) return null;
    const facts: JobFacts = {
      job,
      wallMs: this.context.wallMs,
      attempt: this.jobs.inBranch(target).hasResetAttempts ? 1 : queue.extras.countedAttempt(id),
      options: () => parseJobOptions(this.jobs.storedValueOf(jobKey)),
      rules: queue.rules,
      finalRequest: () => queue.finalRequestOf(id),
      hasCancelRequest: () => queue.cancelRequestOf(id) !== undefined,
      maySuspend: () => job.state === 'running' && this.maySuspend(target, queue, job),
      waits: {
        lastSequence: () =>
          this.jobs.inBranch(target).endedWaits > 0 ? Infinity : queue.waits.lastSequenceOf(id),
        hasPending: () => this.hasPendingWaits(target, queue),
        unreadSignals: () => this.jobs.signalCount(target),
      },
    };
    const transition =
      operation.type === 'move-job'
        ? transitionOfMove(operation, facts, this.context.queues.rules)
        : transitionOf(operation, facts);
    if (transition === null) return null;
    switch (transition.to) {
      case 'removed': {
        if (!this.branch.exists(jobKey)) return null;
        const isForced = 'force' in operation && operation.force;
        const refusal = isForced ? null : refusalOfDeletion(this.context.queues, operation);
        // The dispatcher deletes the job's other keys.
        return refusal ?? this.branch.putOrDelete(jobKey, null) ?? 'removed';
      }
      case 'awake':
        return this.endSleep(target, queue, transition.delayMs);
      case 'resumed':
        return this.resume(target, queue, 0);
      case 'running':
        return 'running';
      case 'cancel-requested': {
        const mustRun = !transition.isFinal && this.mayHaveToCompensate(target, queue, job);
        const state = this.requestCancel(target, queue, job, transition.isFinal);
        return mustRun && state === 'failed' ? this.writeMove(target, queue, job, WAITING, operation) : state;
      }
      case 'reported': {
        const key = `${prefix}failed/${id}`;
        return (
          this.branch.putOrDelete(key, reportedFailure(this.jobs.storedValueOf(key) as Uint8Array)) ??
          'failed'
        );
      }
      default: {
        const state = this.writeMove(target, queue, job, transition, operation);
        if (isError(state)) return state;
        if (operation.type === 'release-job' && !wasCutOff(queue, id))
          return this.changeRequest(target, queue, { type: 'release' }) ?? state;
        const isRetry = queue.rules.tracksCancelRequests
          ? job.state === 'failed'
          : operation.type === 'retry-job';
        return (isRetry && this.changeRequest(target, queue, { type: retry })) || state;
      }
    }
  }

  /** Rule R2: true for a failed job with a history that has not run since any request to cancel. */
  private mayHaveToCompensate(target: Target, queue: QueueIndex, { id, state }: IndexedJob): boolean {
    if (state !== 'failed' || this.jobs.inBranch(target).isMoved || !queue.hasHistory(id)) return false;
    const request = queue.cancelRequestOf(id)?.request;
    return !request || (request.hadFailed && !request.isDirect);
  }

  /** Applies the event to the job's stored request to cancel, unless this branch has changed that. It keeps its place in the history. */
  private changeRequest(target: Target, queue: QueueIndex, event: CancelEvent): ErrorResult | null {
    const { id, prefix } = target;
    const key = waitKey(id, CANCEL_REQUEST);
    const wait = queue.cancelRequestOf(id);
    if (wait === undefined || !this.branch.exists(prefix + key) || this.branch.hasChanged(prefix + key))
      return null;
    const request = cancelRequestAfter(event, wait.request, queue.hasHistory(id), queue.rules);
    if (request === wait.request) return null;
    return this.jobs.write(target, [[key, request && cancelRequestValue(wait, request)]]);
  }

  private writeMove(
    target: Target,
    queue: QueueIndex,
    indexed: IndexedJob,
    move: Move,
    operation: Operation,
  ): Applied {
    const { wallMs, numbers, queues } = this.context;
    const { rules } = queues;
    const { id, prefix } = target;
    // Only the states of a `MovedJob` have moves.
    const job = indexed as MovedJob['job'];
    // The job's place in the queue order: its old one, unless another job has taken that.
    const position = freePosition(queue, job.position, numbers);
    // `freePosition()` returns a position, which has a `rank`, or an error result.
    if (!('rank' in position)) return position;
    const extras = queue.extras.get(id);
    const jobInBranch = this.jobs.inBranch(target);
    const { hasResetAttempts } = jobInBranch;
    const triesKey = `${prefix}tries/${id}`;
    // The count of ended attempts. The index does not reflect this branch's deletions yet.
    const tries =
      extras.tries === null || hasResetAttempts || this.branch.isDeletedByRange(triesKey) ? 0 : extras.tries;
    // The reset and the new count are one change of the key.
    if (hasResetAttempts && move.to === 'delayed') this.branch.undo(triesKey);
    const isLinked =
      queue.waits.linkOf(id) !== undefined ||
      this.hasPendingWaits(target, queue) ||
      (move.to === 'done' && this.context.queues.links.hasFailedChild(queue, id)) ||
      (rules.retainsCanceledJobs && queue.cancelRequestOf(id) !== undefined) ||
      (rules.keepsUnreadSignals && this.jobs.signalCount(target) > 0);
    const moved: MovedJob = {
      job,
      position,
      tries,
      wallMs,
      rules,
      member: queue.groups.memberOf(id),
      isLinked,
      hasParent: queue.waits.linkOf(id) !== undefined,
      suspicion: rules.suspensionClearsSuspicion && !hasResetAttempts ? extras.crashes : null,
      mayHaveLostStep:
        job.state === 'failed' &&
        (extras.crashes !== null ||
          (tries > 0 && parseJobOptions(this.jobs.storedValueOf(target.jobKey)).attemptTimeoutMs > 0)),
    };
    const changes = [...changesOfMove(move, moved)];
    // Rule J12: a parent deletes a child that it takes for unstarted, and a retry would then add one with another id.
    // Rule J21: the cancellation of an unstarted job is clean.
    const marksStart =
      operation.type === 'release-job' &&
      move.to === 'waiting' &&
      rules.tracksCancelRequests &&
      (rules.marksEarlierRuns || queue.waits.parentOf(id) !== undefined) &&
      !this.branch.exists(triesKey) &&
      !this.branch.hasChanged(triesKey);
    if (marksStart) changes.push([`tries/${id}`, Buffer.from('0')]);
    if (rules.limitsOutcomeSize && changes.some(([, value]) => (value?.length ?? 0) > VALUE_BYTES_MAX))
      return VALUE_TOO_LARGE;
    jobInBranch.isMoved = true;
    // `keepMs` reserves a job's id against duplicates, but not against the successor that the job itself adds.
    if (
      move.to === 'done' &&
      (operation.type === 'complete-job' || (rules.dispatcherReplacesJobs && move.keepMs === 0))
    )
      jobInBranch.state = 'finished';
    if (job.state === 'running') {
      const isByWorker =
        operation.type === 'move-job'
          ? mayBeByReleasedWorker(operation, queue.workers.get(job.worker))
          : 'byWorker' in operation && operation.byWorker;
      const record = operation.type === 'release-job' ? prefix + waitKey(id, POSTPONEMENT_RECORD) : null;
      const isPostponed = record !== null && this.branch.hasChanged(record) && this.branch.exists(record);
      const isCanceled = move.to === 'failed' && move.isCanceled === true;
      const outcome = isPostponed ? 'postponed' : isCanceled ? 'canceled' : move.to;
      this.endedAttempts.push({ queue, job, outcome, isDeleted: deletesJob(move, isLinked), isByWorker });
    }
    return (
      this.jobs.write(target, changes) ?? (move.to === 'waiting' && move.delayMs > 0 ? 'delayed' : move.to)
    );
  }

  /**
   * Rule J4: a job is suspended only if a wait is pending, and none has ended since the job was dispatched.
   * Why: the worker may not have seen that end, and nothing would resume the job for it.
   */
  maySuspend(target: Target, queue: QueueIndex, { id, claim }: RunningJob): boolean {
    const hasUnseenEnd =
      this.jobs.inBranch(target).endedWaits > 0 ||
      queue.waits.endedOf(id).some(({ revision }) => revision > claim);
    return !hasUnseenEnd && this.hasPendingWaits(target, queue);
  }

  private hasPendingWaits(target: Target, queue: QueueIndex): boolean {
    const { pendingWaits, withdrawnWaits } = this.jobs.inBranch(target);
    if (pendingWaits > 0) return true;
    return withdrawnWaits === 0
      ? queue.waits.firstPendingOf(target.id) !== undefined
      : queue.waits.pendingOf(target.id).length > withdrawnWaits;
  }

  /**
   * Runs a suspended job now, by making its earliest sleep due. A wait for a signal or a child is left alone, because
   * ending it would change what the job does, and not only when.
   */
  private endSleep(target: Target, queue: QueueIndex, delayMs: number): Applied {
    const { id } = target;
    const sleeps = queue.waits.pendingOf(id).filter(({ signal, child }) => signal === null && child === null);
    const [sleep] = sleeps.toSorted((a, b) => (a.untilMs ?? 0) - (b.untilMs ?? 0));
    if (sleep === undefined) return null;
    const ended: KeyChange = [waitKey(id, sleep.name), this.jobs.endedWaitValue(target, sleep, 'timeout')];
    return this.resume(target, queue, delayMs, [ended]);
  }

  private resume(
    target: Target,
    queue: QueueIndex,
    delayMs: number,
    before: readonly KeyChange[] = [],
  ): Applied {
    const { wallMs, numbers, queues } = this.context;
    const job = queue.suspended.get(target.id) as SuspendedJob;
    const position = freePosition(queue, job.position, numbers);
    if (!('rank' in position)) return position;
    const entry = queueEntryOf(job.id, position, delayMs === 0 ? 0 : wallMs + delayMs);
    const changes: KeyChange[] = [...before, [stateKeyOf(job), null], entry];
    if (queues.rules.tracksHandlers) changes.push([`resume/${job.id}`, resumeValue(job)]);
    return this.jobs.write(target, changes) ?? (delayMs === 0 ? 'waiting' : 'delayed');
  }

  private requestCancel(target: Target, queue: QueueIndex, job: IndexedJob, isFinal: boolean): Applied {
    const { id, prefix } = target;
    const { state } = job;
    if (!this.jobs.isUnfinished(target)) return null;
    const listed = state === 'blocked' || state === 'admitted' ? 'waiting' : state;
    const key = waitKey(id, CANCEL_REQUEST);
    const hasFailed = state === 'failed' && !this.jobs.inBranch(target).isMoved;
    const event = { type: 'request', isFinal, isIdle: isIdle(queue, job), hasFailed } as const;
    if (this.branch.exists(prefix + key)) return this.changeRequest(target, queue, event) ?? listed;
    // Rule J4: the request would not end a suspension that is not indexed yet.
    if (state === 'running' && this.branch.hasChanged(`${prefix}suspended/${id}`))
      return CANCELS_NEW_SUSPENSION;
    if (queue.waits.countTowardLimit(id) >= JOB_WAITS_MAX) return TOO_MANY_WAITS;
    const end = { endMs: this.jobs.eventMs(target), sequence: this.jobs.takeSequence(target) };
    const first = cancelRequestAfter(event, null, queue.hasHistory(id), queue.rules);
    const request: KeyChange = [key, first && cancelRequestValue(end, first)];
    if (state === 'suspended') return this.resume(target, queue, 0, [request]);
    return this.jobs.write(target, [request]) ?? listed;
  }
}
