/**
 * One dispatch of a job to this worker. The worker "holds" the job from then until a "transition", the transaction that
 * moves it to its next state (done, failed, delayed, suspended or waiting). The hold is identified by a claim, the revision
 * of the dispatch. Every write for the job is conditional on that claim, so a worker that has lost the job cannot change it.
 */
import {
  type AttemptEnd,
  attemptEnd,
  type AttemptReference,
  attemptTimeoutMessage,
  type CachedHandler,
  CANCEL_REQUEST,
  type Compare,
  countedAttempt,
  ERROR_CAUSE_BYTES_MAX,
  errorMessage,
  errorReport,
  failWithinQuota,
  hasChangedJob,
  hasLostWorker,
  isQuotaError,
  JOB_DATA_BYTES_MAX,
  type JobChanged,
  type JobRecord,
  jsonMembers,
  KvdError,
  needsStartReport,
  parseStoredWait,
  type QueueKeys,
  type QueueOptions,
  POSTPONEMENT_RECORD,
  type StoredJob,
  type TxnOperation,
  waitKey,
  writeJson,
  withJobIdentities,
  callsInDoubt,
  readEffects,
  readHistory,
} from '@kvd/store-protocol';
import { idempotencyKeyOf } from './idempotency-key.js';
import { FINISH_STEP } from './replay/call.js';
import { performance } from '@kvd/socket';
import { op, type OperationDone, type TxnResult } from '../txn.js';
import type { ClusterVersionCache } from './cluster-version.js';
import { commit, type QueueClient } from './operations.js';
import { isRefusal } from './replay/call.js';
import { encodeError } from './replay/error-codec.js';
import type { MissingCalls } from './replay/missing-calls.js';
import { historyReader } from './history-reader.js';
import { commitResolvingOutcome, isTransientError, retryTransient, LINEARIZABLE } from './retry.js';
import type { TransactionBatcher } from './transaction-batcher.js';
import type { WorkerSession } from './worker-session.js';

/** A job as it is delivered to a worker. */
export type AssignedJob = Pick<
  StoredJob,
  'id' | 'state' | 'attempt' | 'claim' | 'startMs' | 'record' | 'notes'
>;

/** What a job needs from its worker. */
export interface WorkerContext {
  readonly kv: QueueClient;
  readonly keys: QueueKeys;
  /** The worker's registration with the queue. Its signal aborts all retries. */
  readonly session: WorkerSession;
  readonly versionCache: ClusterVersionCache;
  /** The options of the worker's queue. Its `keepMs` applies to the jobs that have none of their own. */
  readonly defaults: QueueOptions;
  /** Combines the steps and transitions of several jobs into one transaction. */
  readonly completions: TransactionBatcher;
  readonly missingCalls: MissingCalls;
  /** Emits a process warning, unless the worker has already emitted one on this subject. */
  readonly warnOnce: (subject: string, what: string, reason: unknown) => void;
}

/** What a replica says about a job's earlier runs (job-notes.ts in @kvd/state). */
export interface JobNotes {
  /** The notes as they were delivered. */
  readonly text: string;
  hasStepKeys: boolean;
  hasWaits: boolean;
  /** The stored progress, as JSON. */
  progress: string | undefined;
  readonly hasParent: boolean;
  /** True if the job had a step or a wait when it was dispatched, other than a request to cancel. */
  readonly hasHistory: boolean;
  /** True if the job has the record of a postponement (postponement.ts). */
  wasPostponed: boolean;
  /** The claim under which this worker suspended the job, or 0. */
  readonly resumes: number;
}

export interface DispatchListener {
  onLost(reason: KvdError): void;
  onWaitsEnded(): void;
}

/** What a committed transition returns. `results` are those of the operations that were committed with it. */
interface Transitioned {
  readonly results: readonly OperationDone[];
  readonly changed: Pick<JobChanged, 'state' | 'unreadSignals'>;
}

export class Dispatch {
  /** The worker no longer holds the job. */
  isEnded = false;
  /** The hold has ended with a suspension, so the handler may continue under a later dispatch. */
  isSuspended = false;
  /** The hold has ended with a release. */
  isReleased = false;
  /** The transaction that ends the hold is in flight. */
  isTransitioning = false;
  /** Names this attempt in operations. */
  readonly reference: AttemptReference;
  readonly notes: JobNotes;
  /** The announcements of ended waits that the handler's execution has not taken yet, as JSON. */
  readonly endedWaits: string[] = [];
  /** True once it is known that the job was asked to cancel. */
  isCancelRequested: boolean;
  /** True once it is known that its parent has canceled the job (rule J12). */
  isCancelFinal: boolean;
  /** True once a handler has replayed the attempt that a retry is about to reopen (rule H13). */
  hasReplayedFailure = false;
  lastWriteRevision = 0;
  listener: DispatchListener | undefined;
  private readonly deliveredMs = performance.now();
  /** The latest transition. Settles when it is known whether the transition was applied. */
  private pendingTransition: Promise<unknown> = Promise.resolve();

  constructor(
    readonly context: WorkerContext,
    readonly assigned: AssignedJob,
    readonly record: JobRecord,
  ) {
    const { id, claim, notes } = assigned;
    this.reference = { queue: context.keys.queue, id, required: false, claim, byWorker: true };
    const text = notes.length === 0 ? '' : Buffer.from(notes).toString();
    const fields = jsonMembers(text);
    const waits = jsonMembers(fields.has('cancelRequested') ? (fields.get('waits') ?? '') : '');
    this.isCancelRequested = fields.has('cancelRequested');
    this.isCancelFinal = hasFinalRequest(waits);
    this.notes = {
      text,
      hasStepKeys: fields.has('storedSteps'),
      hasWaits: fields.has('waits') || fields.has('waitsOmitted'),
      progress: fields.get('progress'),
      hasParent: fields.has('parent'),
      hasHistory:
        ['storedSteps', 'steps', 'waitsOmitted'].some((name) => fields.has(name)) ||
        (fields.has('waits') && !(waits.size === 1 && waits.has(CANCEL_REQUEST))),
      wasPostponed: fields.has('postponed'),
      resumes: Number(fields.get('resumes') ?? 0),
    };
    this.addEndedWaits(fields);
  }

  /** `notes` are those with which a replica announces that waits of this running job have ended. */
  onNotes(notes: Uint8Array): void {
    this.addEndedWaits(jsonMembers(Buffer.from(notes).toString()));
    this.listener?.onWaitsEnded();
  }

  private addEndedWaits(fields: ReadonlyMap<string, string>): void {
    const json = fields.get('endedWaits');
    if (json === undefined) return;
    this.endedWaits.push(json);
    if (!json.includes(CANCEL_REQUEST)) return;
    const waits = jsonMembers(json);
    this.isCancelRequested ||= waits.has(CANCEL_REQUEST);
    this.isCancelFinal ||= this.notes.hasParent && hasFinalRequest(waits);
  }

  /** Rule J7. */
  get needsStartReport(): boolean {
    return needsStartReport(
      hasLostWorker(this.assigned),
      countedAttempt(this.assigned),
      this.record.attempts,
    );
  }

  get isLastAttempt(): boolean {
    return countedAttempt(this.assigned) >= this.record.attempts;
  }

  /**
   * How much of its timeout the attempt has left. The cluster counts from the dispatch, and the signal must fire before the
   * cluster reports the failure. It allows a job that has lost a worker to start late.
   */
  get timeLeftMs(): number | undefined {
    const { attemptTimeoutMs } = this.record;
    if (attemptTimeoutMs === undefined) return undefined;
    const isTimedFromDispatch = !hasLostWorker(this.assigned);
    return Math.max(0, attemptTimeoutMs - (isTimedFromDispatch ? performance.now() - this.deliveredMs : 0));
  }

  /** False once the job has ended or is being moved, and if it was delivered only for `onFailed`. */
  get isRunningAttempt(): boolean {
    return this.assigned.state !== 'failed' && !this.isTransitioning && !this.isEnded;
  }

  /**
   * Completes the job after its handler has returned, retrying until that is confirmed. If the result cannot be stored, the
   * job completes with the reason in its place.
   */
  async complete(returned: unknown, isWorkflow = false): Promise<void> {
    if (await this.waitForTransition()) return;
    const { session, warnOnce } = this.context;
    const completeWithout = async (reason: unknown): Promise<void> => {
      const resultError = `its result cannot be stored: ${errorMessage(reason)}`;
      await retryTransient(() => this.finish('', [], { resultError }), session.signal);
      warnOnce('result', `job '${this.reference.id}' is done, but its result is not kept`, reason);
    };
    let result: string;
    try {
      result = resultJsonOf(returned, isWorkflow);
    } catch (error) {
      return completeWithout(error);
    }
    try {
      await retryTransient(() => this.finish(result, []), session.signal);
    } catch (error) {
      if (result === '' || !isQuotaError(error)) throw error;
      // The result exceeds the token's quota. Another attempt would only repeat the work.
      await completeWithout(error);
    }
  }

  /**
   * Completes the job together with `operations`, and returns their results.
   * @throws KvdError KVD_CONDITION_FALSE: `ifSignalsRead` is set, and the job has unread signals
   */
  async finish(
    result: string,
    operations: readonly TxnOperation[],
    { resultError = '', ifSignalsRead = false } = {},
  ): Promise<readonly OperationDone[]> {
    const { reference, context } = this;
    const completion = attemptEnd.complete(reference, result, context.defaults.keepMs, resultError);
    const end = ifSignalsRead ? { ...completion, ifSignalsRead, required: true } : completion;
    const key = (): string => idempotencyKeyOf(reference, this.record, FINISH_STEP);
    const { results, changed } = await this.transition(end, withJobIdentities(operations, key));
    const { queue, id } = reference;
    const hasSuccessor = operations.some(
      (each) => each.type === 'enqueue' && each.queue === queue && each.id === id,
    );
    if (changed.unreadSignals !== undefined && !hasSuccessor)
      context.warnOnce(
        'signals',
        `job '${id}' of queue '${queue}' has completed with ${changed.unreadSignals} unread signal${changed.unreadSignals === 1 ? '' : 's'}`,
        'such signals are discarded with the job. In the client, job.finishIfSignalsRead() prevents that',
      );
    return results;
  }

  /**
   * Records a failed attempt. Returns true if it was the last one, which it is in any case with `isPermanent`. `operations`
   * are committed with it if they can be. `isCanceled` marks a clean cancellation.
   */
  async fail(
    error: unknown,
    isPermanent: boolean,
    operations: readonly TxnOperation[] = [],
    isCanceled = false,
  ): Promise<boolean> {
    if (await this.waitForTransition()) return false;
    const report = errorReport(error);
    const cause = this.notes.hasParent ? causeJsonOf(error) : '';
    const { changed } = await failWithinQuota(report, (text) => {
      const isWhole = text === report;
      const end = attemptEnd.fail(this.reference, text, isPermanent, isWhole ? cause : '');
      return this.transitionWith(isWhole ? operations : [], isCanceled ? { ...end, isCanceled } : end);
    });
    return changed.state === 'failed';
  }

  /** Rule J21: true if a call of the job has failed, and its effect may stand. */
  hasCallsInDoubt(): Promise<boolean> {
    const { kv, keys, session } = this.context;
    const read = historyReader(kv, LINEARIZABLE);
    const check = async (): Promise<boolean> => {
      const history = await readHistory(read, keys, this.reference.id);
      return callsInDoubt(await readEffects(read, this.reference, history)).length > 0;
    };
    return retryTransient(check, session.signal);
  }

  /** Returns the job to the queue. `operations` are committed with that if they can be. */
  async release(
    end: AttemptEnd = attemptEnd.release(this.reference),
    operations: readonly TxnOperation[] = [],
  ): Promise<void> {
    if (!(await this.waitForTransition())) await this.transitionWith(operations, end);
  }

  get postponementKey(): string {
    return this.context.keys.prefix + waitKey(this.reference.id, POSTPONEMENT_RECORD);
  }

  /** A job is postponed until an attempt ends in another way. The record of a completed job is ignored. */
  private endingPostponement(operations: readonly TxnOperation[]): readonly TxnOperation[] {
    return this.notes.wasPostponed ? [op.delete(this.postponementKey), ...operations] : operations;
  }

  private async transitionWith(operations: readonly TxnOperation[], end: AttemptEnd): Promise<Transitioned> {
    const { signal } = this.context.session;
    try {
      return await retryTransient(
        () => this.transition(end, this.endingPostponement(operations), 'before'),
        signal,
      );
    } catch (error) {
      const hasCause = end.type === 'fail-job' && end.cause !== '';
      if (!isRefusal(error) || (operations.length === 0 && !hasCause)) throw error;
      return retryTransient(() => this.transition(hasCause ? { ...end, cause: '' } : end), signal);
    }
  }

  /** Applies the operations and suspends the job. With `cached`, the job keeps running if it has an unseen outcome. */
  async suspend(operations: readonly TxnOperation[], cached: CachedHandler | null): Promise<number> {
    const end = attemptEnd.suspend(this.reference, cached);
    await retryTransient(
      () => this.transition(end, this.endingPostponement(operations), 'before'),
      this.context.session.signal,
    );
    return this.lastWriteRevision;
  }

  /** Asks the cluster to dispatch the job again, if it is still suspended under this claim. */
  async requestResume(): Promise<void> {
    const { kv, session } = this.context;
    const { queue, id, claim } = this.reference;
    const txn = kv.txn().then({ type: 'resume-job', queue, id, required: false, claim });
    await retryTransient(() => txn.commit(), session.signal);
  }

  /** Waits for any in-flight transaction that ends the hold on the job, then returns whether the hold has ended. */
  async waitForTransition(): Promise<boolean> {
    while (this.isTransitioning) await this.pendingTransition.catch(() => undefined);
    return this.isEnded;
  }

  /** The cluster has taken the job away, because it was canceled or its attempt has timed out. */
  async markTaken(): Promise<void> {
    const { kv, session } = this.context;
    const { attemptTimeoutMs } = this.record;
    const nowMs = attemptTimeoutMs ? await kv.now({ signal: session.signal }).catch(() => 0) : 0;
    if (this.isEnded) return;
    const hasTimedOut = attemptTimeoutMs !== undefined && nowMs >= this.assigned.startMs + attemptTimeoutMs;
    this.markLost(hasTimedOut ? attemptTimeoutError(this.record) : undefined);
  }

  /** Marks the job as lost: another worker may hold it. */
  markLost(reason = jobLostError(this.reference.id)): KvdError {
    this.isEnded = true;
    this.listener?.onLost(reason);
    return reason;
  }

  /** Moves the job to its next state, and applies `operations` in the same transaction, before or after that. */
  private transition(
    end: AttemptEnd,
    operations: readonly TxnOperation[] = [],
    place: 'before' | 'after' = 'after',
  ): Promise<Transitioned> {
    this.isTransitioning = true;
    const committed = this.commitTransition(end, operations, place).finally(() => {
      this.isTransitioning = false;
    });
    this.pendingTransition = committed;
    return committed;
  }

  private async commitTransition(
    end: AttemptEnd,
    operations: readonly TxnOperation[],
    place: 'before' | 'after',
  ): Promise<Transitioned> {
    let changed: OperationDone | undefined;
    let results: readonly OperationDone[] = [];
    // An operation on its own checks the claim itself, so it can share a transaction with those of other jobs.
    if (operations.length === 0 && !end.required) {
      changed = await this.context.completions.add(end);
      if (!hasChangedJob({ succeeded: true, results: [changed] })) throw this.markLost();
    } else {
      const committed = await this.commitIfHeld(
        place === 'after' ? [end, ...operations] : [...operations, end],
      );
      changed = committed.results[place === 'after' ? 0 : operations.length];
      if (place === 'after') results = committed.results.slice(1);
    }
    const { state } = changed as JobChanged;
    if (state !== 'running') {
      this.isEnded = true;
      this.isSuspended = end.type === 'suspend-job';
      this.isReleased = end.type === 'release-job';
    }
    return { results, changed: changed as JobChanged };
  }

  /** Applies idempotent operations while the job is held, and returns the revision. */
  async commit(operations: readonly TxnOperation[]): Promise<number> {
    return (await retryTransient(() => this.commitIfHeld(operations), this.context.session.signal)).revision;
  }

  /** Applies idempotent operations if the job is held and the conditions hold. Otherwise it does nothing. */
  async commitIf(compares: readonly Compare[], operations: readonly TxnOperation[]): Promise<void> {
    const { kv, keys, session } = this.context;
    const txn = keys.ifClaimed(this.reference.id, this.reference.claim, ...operations);
    await retryTransient(
      () => commit(kv, { ...txn, compares: [...txn.compares, ...compares] }),
      session.signal,
    );
  }

  /** Stores a step. The operation checks the claim itself, so it can share a transaction with those of other jobs. */
  async recordStep(operation: TxnOperation & { readonly type: 'record-step' }): Promise<void> {
    const { completions, session } = this.context;
    const done = await retryTransient(() => completions.add(operation), session.signal);
    if (done.type !== 'step-recorded' || !done.recorded) throw this.markLost();
  }

  /** Like commit(), but retries only while the operations have definitely not been applied. */
  async commitOnce(operations: readonly TxnOperation[]): Promise<number> {
    const mayRetry = (error: unknown): boolean =>
      isTransientError(error) && (error as KvdError).outcome === 'not-done';
    return (await retryTransient(() => this.commitIfHeld(operations), this.context.session.signal, mayRetry))
      .revision;
  }

  private async commitIfHeld(operations: readonly TxnOperation[]): Promise<TxnResult> {
    const { kv, keys, session } = this.context;
    const guardedTxn = keys.ifClaimed(this.reference.id, this.reference.claim, ...operations);
    const txnResult = await commitResolvingOutcome(
      kv,
      () => commit(kv, guardedTxn),
      () => session.signal,
    );
    if (!txnResult.succeeded) throw this.markLost();
    this.lastWriteRevision = txnResult.revision;
    return txnResult;
  }
}

/** `waits` has the records of waits, by name. */
function hasFinalRequest(waits: ReadonlyMap<string, string>): boolean {
  const record = waits.get(CANCEL_REQUEST);
  return record !== undefined && parseStoredWait(CANCEL_REQUEST, record)?.final === true;
}

export function jobLostError(id: string): KvdError {
  return new KvdError('KVD_LOCK_LOST', `job '${id}' is no longer held by this worker`, 'not-done');
}

export function attemptTimeoutError({ attemptTimeoutMs = 0 }: JobRecord): KvdError {
  return new KvdError('KVD_TIMEOUT', attemptTimeoutMessage(attemptTimeoutMs), 'unknown');
}

/** The error for a parent job, or the empty string if even its first fields are too large. */
function causeJsonOf(error: unknown): string {
  const json = JSON.stringify(encodeError(error, ERROR_CAUSE_BYTES_MAX / 2));
  return Buffer.byteLength(json) <= ERROR_CAUSE_BYTES_MAX ? json : '';
}

/**
 * Returns a result as JSON, or the empty string for none. In that of a workflow, `undefined` in an array becomes
 * null, because `job.all()` yields it for a branch without a result.
 * @throws KvdError: the value is not JSON, or is too large
 */
export function resultJsonOf(returned: unknown, isWorkflow = false): string {
  if (returned === undefined) return '';
  const text = writeJson(returned, 'the result', isWorkflow ? null : undefined);
  if (Buffer.byteLength(text) <= JOB_DATA_BYTES_MAX) return text;
  throw new KvdError('KVD_TOO_LARGE', `the result has more than ${JOB_DATA_BYTES_MAX} bytes`);
}
