/** A running job, as a handler sees it. This file validates the handler's calls, and handler-run.ts carries them out. */
import { randomUUID } from 'node:crypto';
import {
  attemptEnd,
  checkNoOptions,
  checkOptionNames,
  type DataOfQueue,
  type EnqueueOptions,
  isQuotaError,
  jobDataOf,
  type JsonText,
  KvdError,
  reasonOf,
  type TxnOperation,
  type WaitTarget,
  writeJson,
} from '@kvd/store-protocol';
import { badRequest } from '../checks.js';
import type { OperationDone } from '../txn.js';
import { resultJsonOf } from './dispatch.js';
import type { HandlerRun } from './handler-run.js';
import type { Jsonified, StepResult } from './json-types.js';
import { markPermanent } from './permanent-error.js';
import { FINISH_STEP, type JobScope, NAME_SHOWN_MAX, type ScopeTask } from './replay/call.js';
import { checkSize } from './replay/history-store.js';
import { checkStepOptions, type StepContext, type StepOptions } from './replay/step-options.js';
import type { StructuredFlow } from './replay/structured/structured-flow.js';
import {
  callOperation,
  type ChildQueue,
  type ChildResult,
  sleepOperation,
  type WaitCallType,
  waitForOperation,
  type WaitForOptions,
  type WaitOperation,
} from './replay/wait-requests.js';
import { warn } from './warn.js';

/** The head of an arrow function without parameters, and that of any other such function or method. */
const ARROW_WITHOUT_PARAMETERS = /^(async\s*)?\(\s*\)\s*=>/;
const FUNCTION_WITHOUT_PARAMETERS = /^[\w$\s]*\(\s*\)\s*\{/;

/** Options of `job.release()`. */
export interface ReleaseOptions {
  /** The job is not restarted until this many ms have passed. Default: 0. */
  readonly delayMs?: number | undefined;
}

/** Options of `job.all()`. */
export interface AllOptions {
  /** How many branches run at a time. They start in order. Default: no limit. */
  readonly concurrency?: number | undefined;
}

/** A function that `job.race()` or `job.all()` runs. It must make its calls on the job that it receives. */
export type Branch<Data = unknown, Result = unknown, Parsed = Jsonified<Data>> = (
  job: Job<Data, Result, Parsed>,
) => unknown;

/** What `job.race()` resolves with. Testing `key` narrows the type of `value`. */
export type RaceResult<Branches extends Record<string, (job: never) => unknown>> = {
  [Key in keyof Branches]: {
    /** The name of the branch that has ended first. */
    readonly key: Key extends number ? `${Key}` : Key;
    /** What it has returned. */
    readonly value: Awaited<ReturnType<Branches[Key]>>;
  };
}[keyof Branches];

/**
 * A running job, as a worker passes it to the handler of `queue.work()` or `queue.workflow()`. The job completes when the handler returns,
 * and the attempt fails when the handler throws. The type parameters are those of its Queue.
 */
export class Job<Data = unknown, Result = unknown, Parsed = Jsonified<Data>> {
  /** The id of the job. It is the same in every attempt. */
  readonly id: string;
  /** The data after a JSON round trip: a `Date` that was added is a string here. With a schema, its output. */
  readonly data: Parsed;
  /** The number of this attempt, starting at 1. */
  readonly attempt: number;
  /** The job's group, or undefined if it has none. */
  readonly group: string | undefined;
  readonly #run: HandlerRun;
  readonly #scope: JobScope | undefined;
  #hasWarnedOfProgress = false;

  /** @internal */
  constructor(run: HandlerRun, scope?: JobScope) {
    const { assigned, record } = run.dispatch;
    this.#run = run;
    this.#scope = scope;
    this.id = assigned.id;
    this.data = record.data as Parsed;
    this.attempt = assigned.attempt;
    this.group = typeof record.group === 'string' ? record.group : undefined;
  }

  /**
   * Fires when the job was canceled, the attempt timed out, another worker may have taken the job over, or the worker
   * has stopped waiting for this handler, as when it evicts a waiting handler from memory. In `queue.work()`, it also fires
   * when its parent cancels a job that has no step. That job can still complete.
   */
  get signal(): AbortSignal {
    return this.#run.signal;
  }

  /** The data as it was sent: JSON text, whose numbers may exceed the precision of JavaScript. */
  text(): string {
    return jobDataOf(this.#run.dispatch.assigned.record).text;
  }

  /**
   * Runs a durable step: a part of the job whose outcome is stored, so that a replay does not repeat it. The result is
   * stored as JSON, and every run gets its own copy of it: a `Date` becomes a string, and `undefined` becomes `null`.
   * `task` may run again if the process died before its result was stored, so pass its `idempotencyKey` to other systems.
   *
   * In `queue.workflow()`, calls with the same name are numbered in each branch. A step that throws is retried, and the call
   * rejects only with its last error.
   *
   * In `queue.work()`, a name is used once in an attempt, or the job fails. Only the code that catches a step's error may call it
   * again, before it awaits anything else. The next attempt repeats a failed step, unless a later step has begun: its error is then final.
   *
   * A step may contain other steps, which are numbered within it. The backoff between its attempts is durable, and
   * occupies no worker.
   *
   * If the handler throws while steps are running, the attempt ends after their outcomes are stored. If it returns, the
   * job waits up to 10 s for them, and at most half of what is left of `attemptTimeoutMs`. The job then completes,
   * their `signal` fires, and their outcomes are discarded.
   *
   * @throws KvdError KVD_LOCK_LOST: this worker no longer holds the job. KVD_BAD_REQUEST, KVD_TOO_LARGE: the result is
   *   not JSON, or exceeds 1 MiB. KVD_FORBIDDEN: it exceeds the token's quota. In these three cases the job fails
   *   immediately, without further attempts. KVD_TIMEOUT: it took longer than `timeoutMs`. KVD_JOB_CANCELED: see
   *   `queue.requestCancel()`.
   */
  step<T>(
    name: string,
    task: (context: StepContext) => T,
    options?: StepOptions,
  ): Promise<StepResult<Awaited<T>>> {
    const run = this.#run;
    if (typeof name !== 'string' || typeof task !== 'function')
      throw badRequest("a step has a name and a function: job.step('charge', () => …)");
    if (!run.acceptsCalls) return run.refuseCall(false);
    const { isWorkflow } = run.options;
    const checked = checkStepOptions(options, isWorkflow, run.isInsideStep);
    // A release rejects the steps of all branches. Their compensations must not run, because the job goes on.
    if (isWorkflow && run.dispatch.isReleased) return run.refuseCall(false);
    if (run.hasEndedItself) return handled(this.#runUnrecorded(task));
    // An async stack trace ends at a promise with two listeners. Run the step with the runner again, so that a
    // worker.close() inside the step still finds that name in its stack trace.
    const named = (context: StepContext): unknown =>
      run.runner === null ? task(context) : run.runner.run(() => task(context));
    return run.execution.step(name, { type: 'step', task: named, options: checked }, this.#scope) as Promise<
      StepResult<Awaited<T>>
    >;
  }

  /** After the job has been completed or released, there is nowhere to store a step. */
  async #runUnrecorded<T>(task: (context: StepContext) => T): Promise<StepResult<Awaited<T>>> {
    const returned = await task({ signal: this.signal, attempt: this.attempt, idempotencyKey: randomUUID() });
    return JSON.parse(writeJson(returned ?? null, 'result')) as StepResult<Awaited<T>>;
  }

  /**
   * A durable step that applies `operations`. The step and the operations are one transaction, so they take effect
   * exactly once, and later runs of the handler skip them.
   *
   * Transactions are applied in the order of the calls. If an operation fails because of the stored data, nothing is
   * applied and the call rejects.
   *
   * @throws KvdError KVD_LOCK_LOST: this worker no longer holds the job. KVD_BAD_REQUEST, KVD_TOO_LARGE, KVD_FORBIDDEN:
   *   the transaction was refused, and the job fails without further attempts.
   *   KVD_JOB_CANCELED: see `queue.requestCancel()`. Other errors are those of `kv.txn().commit()`.
   */
  transact(name: string, ...operations: readonly TxnOperation[]): Promise<void> {
    const run = this.#run;
    if (!run.acceptsCalls) return run.refuseCall(false);
    if (typeof name !== 'string' || !operations.every(isOperation)) {
      const error = badRequest(
        "transact takes a name and operations: job.transact('record', op.put(…), op.add(…))",
      );
      run.failJob(error);
      return handled(Promise.reject(error));
    }
    if (run.hasEndedItself) return this.#rejectAsEnded();
    return run.execution.step(name, { type: 'transaction', operations }, this.#scope) as Promise<void>;
  }

  /**
   * Sleeps durably for `ms`, up to 366 days, counted from the first time that the handler gets here. Awaiting it
   * suspends the job, which frees the worker and uses no attempt. Afterward the handler continues in memory, or is
   * replayed. Names are numbered like those of steps. It needs a worker of `queue.workflow()`, as do `waitFor()` and `call()`.
   *
   * A fraction of a millisecond is rounded up, and a negative duration counts as 0. The deadline goes by the leader's
   * clock. A suspended job does not count toward the queue's rate limit.
   *
   * @throws KvdError KVD_BAD_REQUEST, KVD_TOO_LARGE, KVD_FORBIDDEN: an argument is invalid, the call is inside a step or in `queue.work()`,
   *   or it exceeds a limit or the token's permissions. The job then fails without further attempts.
   *   KVD_JOB_CANCELED: see `queue.requestCancel()`.
   */
  sleep(name: string, ms: number): Promise<void> {
    const options: unknown = arguments[2];
    return this.#wait('sleep', name, (target) => sleepOperation(target, ms, options));
  }

  /**
   * Waits durably for the signal `name`, which `queue.signal()` or `op.signal()` sends. Resolves with its data, or with
   * undefined after `timeoutMs`. Each call receives one signal, which may have been sent earlier. It suspends the job,
   * and rejects, as sleep() does. The job fails if it overlaps another call on this job object or on
   * an enclosing one: give it a branch of `race()` or `all()`.
   *
   * With `timeoutMs: 0`, it takes only a signal that has already arrived. Of several waits for one name, the oldest
   * goes first. If a job completes with unread signals and has no successor, the worker emits a process warning.
   */
  waitFor<T = unknown>(name: string, options: WaitForOptions = {}): Promise<T | undefined> {
    return this.#wait('signal', name, (target) => waitForOperation(target, name, options));
  }

  /**
   * Adds a child job to `queue` exactly once, and waits durably for its result. `options` are those of `queue.add()`.
   * A queue object gives the types of the data and the result. Canceling this job cancels the child. It suspends the job, and rejects, as sleep() does.
   *
   * The worker's token needs write permission on `queue`. This job fails if the schema of the queue object rejects
   * `data`, or if the child would wait forever behind an ancestor in its group.
   *
   * If this job completes or fails without awaiting the child, the child continues. A cancellation deletes a child
   * that is not running and has no step or wait, unless it has lost a worker.
   *
   * @throws KvdError KVD_JOB_FAILED: the child has failed or was canceled, its result cannot be stored, or its id was taken.
   *   Its `cause` is the child's error. If the handler does not catch this error, the job fails without further attempts.
   */
  call<T = unknown, Queue extends ChildQueue = ChildQueue>(
    name: string,
    queue: Queue,
    data?: DataOfQueue<Queue> | JsonText,
    options?: EnqueueOptions,
  ): Promise<ChildResult<Queue, T>>;
  /** Adds a child job to the queue with this name, and waits for its result. */
  call<T = unknown>(name: string, queue: string, data?: unknown, options?: EnqueueOptions): Promise<T>;
  call(
    name: string,
    queue: ChildQueue,
    data: unknown = null,
    options: EnqueueOptions = {},
  ): Promise<unknown> {
    const parent = { group: this.group, defaults: this.#run.dispatch.context.defaults };
    return this.#wait('child', name, (target) => callOperation(target, parent, queue, data, options));
  }

  /**
   * Runs `task`, usually a compensation, and passes it a job whose steps, waits and children are not canceled with this job or branch.
   * The job does not end before `task` has, even if the handler ends first. If `task` fails after that, so does the job. The call itself is not stored, so a replay runs `task` again.
   *
   * `task` begins when the unprotected steps, transactions and children that are pending on this job object have ended, so it cannot overtake them.
   *
   * @throws KvdError KVD_BAD_REQUEST: `task` has no parameter for that job, or the call is inside a step
   */
  nonCancelable<T>(task: (job: Job<Data, Result, Parsed>) => T): Promise<Awaited<T>> {
    const run = this.#run;
    checkNoOptions('nonCancelable', arguments[1]);
    // Calls on the outer job would look protected, and fail only once a job is canceled.
    if (typeof task !== 'function' || ignoresArguments(task))
      throw badRequest(
        "nonCancelable takes a function with a parameter, the job whose calls are protected: job.nonCancelable((job) => job.step('undo', …))",
      );
    if (run.isInsideStep)
      throw badRequest('nonCancelable cannot be called inside a step; give that step cancelable: false');
    return run.runNonCancelable(this.#scope, this.#inScope(task)) as Promise<Awaited<T>>;
  }

  /**
   * Runs the branches concurrently, each with a job of its own. The first to end decides the outcome and cancels the others: their
   * calls reject with KVD_JOB_CANCELED, their waits take no signal, their steps that have begun run to their end unless they are `interruptible`, and their children
   * are asked to cancel. It settles when every branch has ended. If a canceled branch ends with the error of its
   * `nonCancelable()`, that error replaces the result.
   * So does the error of a step with `cancelable: false`. But if an earlier failure had caused the cancellation, that
   * failure stands, and the worker emits a process warning. Other errors of canceled branches are ignored. For example,
   * a canceled child whose compensation fails stays failed, and its parent goes on.
   *
   * A branch that awaits a promise of your own cannot be canceled, and holds up the race.
   *
   * @throws KvdError KVD_BAD_REQUEST: the worker is not one of `queue.workflow()`, there is no branch, a branch has no parameter, or the call is inside a step
   */
  race<Branches extends Record<string, Branch<Data, Result, Parsed>>>(
    branches: Branches,
  ): Promise<RaceResult<Branches>> {
    checkNoOptions('race', arguments[1]);
    const keys = Array.isArray(branches) ? [] : Object.keys(branches ?? {});
    if (keys.length === 0 || !Object.values(branches).every(isFunction))
      throw badRequest(
        "race takes an object of functions: job.race({ paid: (job) => job.waitFor('pay'), late: (job) => job.sleep('due', ms) })",
      );
    this.#checkParameters('race', Object.values(branches));
    const tasks = Object.entries(branches).map(([key, branch]) => [key, this.#inScope(branch)] as const);
    return this.#fork('race', (flow) => flow.runBranches(this.#scope, 'race', tasks));
  }

  /**
   * Runs the branches concurrently, each with a job of its own, and resolves with their results in order. The first to fail
   * cancels the others, as in `race()`, and no further one starts. It rejects with that error when every branch has ended.
   *
   * If the handler returns the array of results, `undefined` in it is stored as `null`.
   *
   * @throws KvdError KVD_BAD_REQUEST: the worker is not one of `queue.workflow()`, an argument is invalid, a branch has no parameter, or the call is inside a step
   */
  all<Branches extends readonly Branch<Data, Result, Parsed>[] | []>(
    branches: Branches,
    options: AllOptions = {},
  ): Promise<{
    -readonly [Index in keyof Branches]: Branches[Index] extends (job: never) => infer Value
      ? Awaited<Value>
      : never;
  }> {
    const { concurrency = Infinity } = checkOptionNames('all', options, ['concurrency']);
    if (concurrency !== Infinity && !(Number.isInteger(concurrency) && concurrency > 0))
      throw badRequest(`concurrency: ${String(concurrency)} is not a positive integer`);
    if (!Array.isArray(branches) || ![...branches].every(isFunction))
      throw badRequest(
        "all takes an array of functions: job.all(items.map((item) => (job) => job.step('send', …)))",
      );
    this.#checkParameters('all', branches);
    const tasks = branches.map((branch) => this.#inScope(branch));
    return this.#fork('all', (flow) =>
      flow.runBranches(this.#scope, 'all', [...tasks.entries()], concurrency),
    );
  }

  /**
   * Lets a handler change while jobs are under way: `if (await job.patched('insurance')) await job.step('insurance', …)`. Resolves with
   * true in a job that first reaches this point under code that has the call, and with false in a job that has passed it without. A job that has lost a worker
   * since its last step may have done so, and gets false too.
   * All calls with this name get the same answer in a job, in every replay.
   *
   * True is stored in the history as `kvd:patch:NAME`. A worker whose code lacks the call postpones such a job, so leave the call in place.
   * When you remove the old path, run the new one whatever the answer.
   *
   * @throws KvdError KVD_BAD_REQUEST: the worker is not one of `queue.workflow()`, the name is empty or has more than 200 characters,
   *   or the call is inside a step
   */
  patched(name: string): Promise<boolean> {
    const run = this.#run;
    checkNoOptions('patched', arguments[1]);
    if (typeof name !== 'string' || name === '' || name.length > NAME_SHOWN_MAX)
      throw badRequest(
        `patched takes a name of up to ${NAME_SHOWN_MAX} characters: await job.patched('insurance')`,
      );
    if (!run.options.isWorkflow)
      throw markPermanent(badRequest('job.patched() needs a worker of queue.workflow()'));
    if (run.isInsideStep)
      throw markPermanent(
        badRequest('job.patched() cannot be called inside a step, whose code may change freely'),
      );
    if (!run.acceptsCalls) return run.refuseCall(true);
    if (run.hasEndedItself) return this.#rejectAsEnded();
    return run.execution.patched(name);
  }

  /** Calls on the outer job would look like those of the branch, and go on after it has been canceled. */
  #checkParameters(method: 'race' | 'all', branches: readonly Branch<Data, Result, Parsed>[]): void {
    if (!branches.some(ignoresArguments)) return;
    const refusal = badRequest(
      `each branch of job.${method}() is a function with a parameter, the job on which it makes its calls: (job) => job.step('send', …)`,
    );
    this.#run.postponeIfPassed(refusal);
    throw refusal;
  }

  #fork<T>(method: 'race' | 'all', start: (flow: StructuredFlow) => Promise<unknown>): Promise<T> {
    const run = this.#run;
    if (!run.options.mayWait)
      throw markPermanent(badRequest(`job.${method}() needs a worker of queue.workflow()`));
    if (run.isInsideStep)
      throw markPermanent(
        badRequest(`job.${method}() cannot be called inside a step; use Promise.${method}() there`),
      );
    if (!run.acceptsCalls) return run.refuseCall(true);
    if (run.hasEndedItself) return this.#rejectAsEnded();
    return start(run.execution.useFlow()) as Promise<T>;
  }

  #inScope(task: Branch<Data, Result, Parsed>): ScopeTask {
    const run = this.#run;
    // The data may be the output of a schema.
    return (scope) =>
      run.runNamed(() => task(Object.assign(new Job<Data, Result, Parsed>(run, scope), this)));
  }

  #wait<T>(type: WaitCallType, name: string, build: (target: WaitTarget) => WaitOperation): Promise<T> {
    const run = this.#run;
    if (!run.acceptsCalls) return run.refuseCall(true);
    if (run.hasEndedItself) return this.#rejectAsEnded();
    return run.execution.wait(type, name, build, this.#scope) as Promise<T>;
  }

  #rejectAsEnded(): Promise<never> {
    return this.#run.refuseCall(false, badRequest(`job '${this.id}' is already finished`));
  }

  /**
   * Reports the job's progress as any JSON value. `queue.get(id)` returns it. The call need not be awaited: reports
   * that arrive faster than they can be stored are coalesced, and a report made during a replay, or after the job has ended
   * or was lost, is ignored. A report that exceeds the token's quota only emits a process warning.
   *
   * The last report is stored before the job ends.
   *
   * @throws KvdError KVD_BAD_REQUEST, KVD_TOO_LARGE: it is not JSON, or exceeds 1 MiB. This also emits a process
   *   warning, and never causes an unhandled rejection.
   */
  setProgress(progress: unknown): Promise<void> {
    const stored = this.#storeProgress(progress, arguments[1]);
    stored.catch((error: unknown) => this.#warnProgressNotStored(error));
    return stored;
  }

  #warnProgressNotStored(error: unknown): void {
    if (!this.#hasWarnedOfProgress)
      warn(`the progress of job '${this.id}' is not stored`, error, 'KVD_BAD_REQUEST');
    this.#hasWarnedOfProgress = true;
  }

  async #storeProgress(progress: unknown, options: unknown): Promise<void> {
    const run = this.#run;
    checkNoOptions('setProgress', options);
    const json = checkSize('the progress takes', writeJson(progress, 'progress'));
    if (!run.acceptsCalls || run.hasEndedItself) return;
    try {
      await run.execution.setProgress(json);
    } catch (error) {
      const isClosed = error instanceof KvdError && error.code === 'KVD_CLOSED';
      if (isQuotaError(error)) this.#warnProgressNotStored(error);
      else if (!run.dispatch.isEnded && !isClosed) throw error;
    }
  }

  /**
   * Completes the job and applies `operations` atomically, in the same transaction. Resolves with their results. A
   * handler that returns without calling this also completes the job. If the operations add a job with this job's id, that
   * successor inherits the unread signals. It waits for the functions of `nonCancelable()`, and in a workflow that was asked to
   * cancel, for the branches that compensate.
   *
   * A successor can reuse the id even if this job has `keepMs`, and then replaces this job and its result. It is a new
   * job, without the options, steps or attempts of this one.
   *
   * @throws KvdError KVD_LOCK_LOST: this worker no longer holds the job. KVD_JOB_CANCELED: the job or this branch was canceled, and
   *   the call is outside of `nonCancelable()`. Nothing was done.
   */
  async finish(...operations: readonly TxnOperation[]): Promise<readonly OperationDone[]> {
    return this.#run.afterCompensations(this.#scope, () =>
      this.#finish(resultJsonOf(undefined), operations, false),
    );
  }

  /**
   * Like `finish()`, and also stores the job's result, which may be any JSON value.
   *
   * @throws KvdError KVD_BAD_REQUEST, KVD_TOO_LARGE: the result is not JSON, or exceeds 1 MiB. KVD_LOCK_LOST: this worker
   *   no longer holds the job. KVD_JOB_CANCELED: as in `finish()`. In all cases, nothing was done.
   */
  async finishWith(
    result: Result,
    ...operations: readonly TxnOperation[]
  ): Promise<readonly OperationDone[]> {
    const json = resultJsonOf(result, this.#run.options.isWorkflow);
    return this.#run.afterCompensations(this.#scope, () => this.#finish(json, operations, false));
  }

  /**
   * Like `finishWith()`, but only if the job has received every signal that was sent to it. Otherwise it does nothing and
   * resolves with false, and the handler can wait for those signals.
   *
   * @throws KvdError The errors of `finishWith()`
   */
  async finishIfSignalsRead(result?: Result, ...operations: readonly TxnOperation[]): Promise<boolean> {
    let isFinished = false;
    const tryToFinish = async (): Promise<boolean> => {
      try {
        await this.#finish(resultJsonOf(result, this.#run.options.isWorkflow), operations, true);
        isFinished = true;
      } catch (error) {
        if (reasonOf(error) !== 'unread-signals') throw error;
      }
      return isFinished;
    };
    // It is a step, so that a replay is refused where the first run was. A completed job has no place for its result.
    try {
      const options = { cancelable: false, attempts: this.#run.options.isWorkflow ? 1 : undefined };
      return await this.#run.afterCompensations(this.#scope, () =>
        this.step(FINISH_STEP, tryToFinish, options),
      );
    } catch (error) {
      if (isFinished) return true;
      throw error;
    }
  }

  #finish(
    json: string,
    operations: readonly TxnOperation[],
    ifSignalsRead: boolean,
  ): Promise<readonly OperationDone[]> {
    const run = this.#run;
    if (run.hasEndedItself) return this.#rejectAsEnded();
    if (run.abandonment?.isStopped === false) return run.refuseCall(false);
    if (!operations.every(isOperation))
      throw badRequest(
        'expected one argument for each operation: job.finish(op.put(…), op.add(…)), or with a result, job.finishWith(result, op.put(…))',
      );
    return run.endItself(
      'finish',
      (dispatch) => dispatch.finish(json, operations, { ifSignalsRead }),
      this.#scope,
    );
  }

  /**
   * Returns the job to the queue. This attempt does not count, and completed steps stay completed. The job restarts
   * immediately, or after `delayMs`. A child skips the delay if its parent has canceled it during this attempt.
   *
   * @throws KvdError KVD_JOB_CANCELED: this is a canceled branch.
   *   This worker still holds the job.
   */
  async release(options: ReleaseOptions = {}): Promise<void> {
    const run = this.#run;
    const { delayMs } = attemptEnd.release(
      run.dispatch.reference,
      checkOptionNames('release', options, ['delayMs']).delayMs,
    );
    if (run.hasEndedItself || run.abandonment?.isStopped === false) return;
    run.checkMayEnd(this.#scope);
    await run.endItself(
      'leave',
      (dispatch, reopen) => dispatch.release(attemptEnd.release(dispatch.reference, delayMs), reopen),
      this.#scope,
    );
  }
}

/** A function with a `length` of 0 may still have a rest parameter or a default, use `arguments`, or be bound. */
function ignoresArguments(task: (job: never) => unknown): boolean {
  if (task.length > 0) return false;
  const source = String(task);
  if (ARROW_WITHOUT_PARAMETERS.test(source)) return true;
  return FUNCTION_WITHOUT_PARAMETERS.test(source) && !/\barguments\b|\[native code]/.test(source);
}

function isFunction(value: unknown): boolean {
  return typeof value === 'function';
}

/** The transaction checks its contents. */
function isOperation(value: unknown): boolean {
  return typeof (value as Partial<TxnOperation> | null | undefined)?.type === 'string';
}

/** Prevents an unhandled rejection. The failure reaches the worker in another way, or no longer matters. */
function handled<T>(promise: Promise<T>): Promise<T> {
  promise.catch(() => undefined);
  return promise;
}
