/**
 * Durable steps. A step is a named function inside a job's handler, whose result is stored in the cluster. This file
 * runs the steps of one attempt of a job. If an earlier attempt has stored a step's result, that result is returned
 * ("replayed") and the function is skipped. step-scope.ts gives each call an id, such as `send` or `send#2`. A call
 * that throws frees its id for the next call with the same name, so one id can have several errors and then a result.
 *
 * Rule: errors that preceded a result are stored with it, and later attempts replay them before the result.
 * Why: the call after an error may not be a retry, but the next iteration of a loop that caught the error. Suppose
 *   `send` throws for item A, and then returns for item B under the same id. Without the replay, a later attempt would
 *   give B's result to A, and every following item would get its neighbor's result.
 *
 * Rule: errors that the handler has caught are also stored before the job is suspended.
 * Why: the resumed handler must take the path on which it was suspended, and must not repeat the failed calls.
 */
import {
  errorMessage,
  isError,
  isQuotaError,
  KvdError,
  type TxnOperation,
  withCause,
  writeJson,
} from '@kvd/protocol';
import { type JobStore, tooManySteps } from './job-store.js';
import { PermanentError } from './permanent-error.js';
import { ReplayOrder } from './replay-order.js';
import { StepScope } from './step-scope.js';

/** An error as it is stored: its name, its message, and its own properties that are text, numbers or booleans. */
type StoredError = Readonly<Record<string, string | number | boolean>>;

/** The maximum number of characters kept of each string in a stored error. */
const ERROR_TEXT_MAX = 1_000;
/**
 * The maximum number of errors stored for one id. A step may be a poll that throws until something is ready. Further
 * errors are only counted, in a number at the end of the list, and are replayed as copies of the last stored one.
 */
const ERRORS_MAX = 100;
/** The maximum number of characters of a step's name quoted in a message. */
const NAME_SHOWN_MAX = 200;

/** The errors that preceded the result of a step are stored as a step with this name. */
const errorsId = (id: string): string => `${id}#errors`;
/** A step with this name records that an error of the step has failed an attempt (failsAttempt()). */
const rethrownId = (id: string): string => `${id}#rethrown`;

/** The step call that threw a copy of a stored error. */
interface ReplayedError {
  readonly id: string;
  readonly scope: StepScope;
  /** How many waits the handler had begun by then. */
  readonly waitCount: number;
}

/** What the steps need from the job that runs them. */
export interface StepHost {
  /** Fires when no further step may start. */
  readonly signal: AbortSignal;
  /** Fails the job without further attempts. */
  failPermanently(error: KvdError): void;
  /** Fails this attempt, even if the handler catches the error. */
  failAttempt(error: unknown): void;
  /** Applies the operations at most once, if the worker still holds the job. */
  commitOnce(operations: readonly TxnOperation[]): Promise<unknown>;
  /** Called when no step is running any longer. */
  onStepsSettled(): void;
}

export class Steps {
  /** The number of step calls that have not settled. */
  running = 0;
  /** Numbers the step calls that the handler makes directly. Calls nested in a step have a scope of their own. */
  private rootScope = new StepScope();
  /** The copies of stored errors that were thrown to the handler, each with the step call that threw it. */
  private readonly replayedErrors = new Map<unknown, ReplayedError>();
  /** The number of waits that the handler has begun. */
  private waitCount = 0;
  /** The names that nested steps have used so far. Only legacyResult() needs them. */
  private readonly nestedNames = new Set<string>();
  /** The ids whose errors are not replayed, because the handler let a replayed error escape (restartAfter()). */
  private readonly idsWithoutErrorReplay = new Set<string>();
  /** The JSON that this attempt has stored, by step id: results, and lists of errors under errorsId(). */
  private readonly storedThisAttempt = new Map<string, string>();
  /** The ids in the handler's own scope whose latest error is not stored. */
  private readonly idsWithUnsavedErrors = new Set<string>();
  /** Created by the first call of run(). */
  private replayOrder: ReplayOrder | undefined;

  constructor(
    private readonly store: JobStore,
    private readonly host: StepHost,
  ) {}

  /** True if the calling code is inside the function of a running step. */
  get isInsideStep(): boolean {
    return this.rootScope.current() !== this.rootScope;
  }

  get hasUnsavedErrors(): boolean {
    return this.idsWithUnsavedErrors.size > 0;
  }

  /** Returns the id of a wait. Waits are numbered together with steps. */
  allocateId(name: string): string {
    this.waitCount += 1;
    return this.rootScope.current().allocate(name).id;
  }

  /** Runs or replays one step call. Resolves with the result, parsed anew from its stored JSON. */
  run(name: string, task: () => unknown): Promise<unknown> {
    return this.call(name, async (scope, id) => JSON.parse(await this.replayOrRun(scope, id, name, task)));
  }

  /**
   * Stores a step and applies the operations in one transaction, unless the step is already stored. It joins the queue
   * of writes at once, so that it keeps its order among the calls that the handler does not await.
   */
  async transact(name: string, operations: readonly TxnOperation[]): Promise<void> {
    await this.call(name, (scope, id) =>
      this.store.serializeWrite(async () => {
        if (this.replay(scope, id, await this.store.loadSteps()) !== undefined) return;
        this.host.signal.throwIfAborted();
        const steps = withErrors(id, 'null', scope.errorsOf(id));
        try {
          await this.store.writeStepKeys(steps, (puts) => this.host.commitOnce([...puts, ...operations]));
        } catch (error) {
          if (isRefusal(error)) throw this.failJob(`transaction '${shown(id)}' was refused`, error);
          // Only the next attempt can tell whether the step is stored.
          if (error instanceof KvdError && error.outcome === 'unknown') this.host.failAttempt(error);
          throw error;
        }
        this.recordStored(id, steps);
      }),
    );
  }

  /** Stores the errors of the steps that have no result yet. */
  async saveCaughtErrors(): Promise<void> {
    const ids = [...this.idsWithUnsavedErrors];
    this.idsWithUnsavedErrors.clear();
    await Promise.all(
      ids.map((id) => this.saveSteps(id, new Map([[errorsId(id), errorsJson(this.rootScope.errorsOf(id))]]))),
    );
  }

  /** Runs `body` under the next id for this name. */
  private async call(
    name: string,
    body: (scope: StepScope, id: string) => Promise<unknown>,
  ): Promise<unknown> {
    const scope = this.rootScope.current();
    const call = scope.allocate(name);
    this.running += 1;
    try {
      return await body(scope, call.id);
    } catch (error) {
      call.release(error);
      if (scope === this.rootScope && !this.replayedErrors.has(error)) this.idsWithUnsavedErrors.add(call.id);
      throw error;
    } finally {
      this.running -= 1;
      if (this.running === 0) this.host.onStepsSettled();
    }
  }

  /**
   * True if the handler has caught this error of a step, waited, and now rethrows it for the first time, as it does
   * after a child job has undone its earlier steps. The error is a replayed one only because of the suspension, so it
   * must fail the attempt. That is recorded, so that the next attempt runs the step again (restartAfter()).
   */
  async failsAttempt(error: unknown): Promise<boolean> {
    const step = this.replayedErrors.get(error);
    if (step === undefined || step.waitCount === this.waitCount) return false;
    const earlierSteps = await this.store.loadSteps();
    if (earlierSteps.has(step.id) || earlierSteps.has(rethrownId(step.id))) return false;
    await this.saveSteps(step.id, new Map([[rethrownId(step.id), 'null']]));
    return true;
  }

  /**
   * Called when the handler has thrown `error`. If that is a replayed error, this method resets the step ids and
   * returns true: the handler should be restarted from the beginning. A replayed error has lost its class, so a handler
   * that retries only after an `instanceof` check lets it escape. On restart, the handler gets the step's result
   * without the errors.
   */
  restartAfter(error: unknown): boolean {
    const step = this.replayedErrors.get(error);
    if (step === undefined || step.scope.isTaken(step.id) || this.idsWithoutErrorReplay.has(step.id))
      return false;
    this.idsWithoutErrorReplay.add(step.id);
    this.rootScope = new StepScope();
    this.replayedErrors.clear();
    this.nestedNames.clear();
    this.idsWithUnsavedErrors.clear();
    return true;
  }

  /** Returns the step's result as JSON: the stored one if there is one, or else what `task` returns, once stored. */
  private async replayOrRun(
    scope: StepScope,
    id: string,
    name: string,
    task: () => unknown,
  ): Promise<string> {
    const earlierSteps = await this.store.loadSteps();
    this.replayOrder ??= new ReplayOrder(earlierSteps.keys());
    const legacyStoredResult =
      scope === this.rootScope ? undefined : await this.legacyResult(name, earlierSteps);
    const storedResult = this.replay(scope, id, earlierSteps) ?? legacyStoredResult;
    if (storedResult !== undefined) {
      await this.replayOrder.waitFor(id);
      return storedResult;
    }
    this.host.signal.throwIfAborted();
    if (this.store.isFull) throw this.failJobAsUnstorable(id, tooManySteps());
    return this.save(id, await scope.runInside(id, task), scope.errorsOf(id));
  }

  /** Throws the step's next stored error, if it has one. Otherwise returns its stored result, if it has one. */
  private replay(
    scope: StepScope,
    id: string,
    earlierSteps: ReadonlyMap<string, string>,
  ): string | undefined {
    const stored = (name: string): string | undefined =>
      this.storedThisAttempt.get(name) ?? earlierSteps.get(name);
    this.replayError(scope, id, stored(errorsId(id)));
    return stored(id);
  }

  /**
   * Returns the result of a nested step as release 0.4.0 stored it, if any. That release used the bare name (`send`,
   * not `order > send`), kept all steps inline in the job's key `notes/ID`, and ran only the first call with each name.
   */
  private async legacyResult(
    name: string,
    earlierSteps: ReadonlyMap<string, string>,
  ): Promise<string | undefined> {
    const isFirstCallWithName = !this.nestedNames.has(name) && !this.rootScope.isTaken(name);
    this.nestedNames.add(name);
    return isFirstCallWithName && earlierSteps.has(name)
      ? (await this.store.loadInlineSteps()).get(name)
      : undefined;
  }

  /**
   * Throws the first stored error of the step that this attempt has not thrown yet, if any. `json` is the stored array
   * of the step's errors.
   */
  private replayError(scope: StepScope, id: string, json: string | undefined): void {
    if (json === undefined || this.idsWithoutErrorReplay.has(id)) return;
    const nextError = storedErrorAt(JSON.parse(json), scope.errorsOf(id).length);
    if (nextError === undefined) return;
    const error = Object.assign(
      nextError?.['name'] === 'PermanentError' ? new PermanentError() : new Error(),
      nextError,
    );
    this.replayedErrors.set(error, { id, scope, waitCount: this.waitCount });
    throw error;
  }

  private async save(id: string, returned: unknown, errors: readonly unknown[]): Promise<string> {
    let result: string;
    try {
      result = writeJson(returned ?? null, 'result');
    } catch (error) {
      throw this.failJobAsUnstorable(id, error);
    }
    await this.saveSteps(id, withErrors(id, result, errors));
    return result;
  }

  private async saveSteps(id: string, steps: ReadonlyMap<string, string>): Promise<void> {
    try {
      await this.store.saveSteps(steps);
    } catch (error) {
      const isTooLarge = error instanceof KvdError && error.code === 'KVD_TOO_LARGE';
      throw isTooLarge || isQuotaError(error) ? this.failJobAsUnstorable(id, error) : error;
    }
    this.recordStored(id, steps);
  }

  private recordStored(id: string, steps: ReadonlyMap<string, string>): void {
    for (const [name, json] of steps) this.storedThisAttempt.set(name, json);
    this.replayOrder?.append(id);
    this.idsWithUnsavedErrors.delete(id);
  }

  /**
   * Fails the job permanently because a step's result cannot be stored, and returns the error to throw. Another attempt
   * would only repeat the side effects of the step, and fail in the same way.
   */
  private failJobAsUnstorable(id: string, cause: unknown): KvdError {
    return this.failJob(`the result of step '${shown(id)}' cannot be stored`, cause);
  }

  private failJob(problem: string, cause: unknown): KvdError {
    const code = cause instanceof KvdError ? cause.code : 'KVD_BAD_REQUEST';
    const message = `${problem}, so the job is not retried: ${errorMessage(cause)}`;
    const error = withCause(new KvdError(code, message), cause);
    this.host.failPermanently(error);
    return error;
  }
}

const REFUSAL_CODES: ReadonlySet<string> = new Set(['KVD_BAD_REQUEST', 'KVD_TOO_LARGE', 'KVD_FORBIDDEN']);

/** True if a write was refused for what it contains, so that another attempt would be refused as well. */
export function isRefusal(error: unknown): boolean {
  return error instanceof KvdError && REFUSAL_CODES.has(error.code);
}

function shown(id: string): string {
  return id.slice(0, NAME_SHOWN_MAX);
}

/** The steps to store for a result: itself, and the errors that preceded it. */
function withErrors(id: string, result: string, errors: readonly unknown[]): ReadonlyMap<string, string> {
  const steps = new Map([[id, result]]);
  if (errors.length > 0) steps.set(errorsId(id), errorsJson(errors));
  return steps;
}

function errorsJson(errors: readonly unknown[]): string {
  const stored = errors.slice(0, ERRORS_MAX).map(toStoredError);
  return JSON.stringify(errors.length > ERRORS_MAX ? [...stored, errors.length - ERRORS_MAX] : stored);
}

/** `errors` is the parsed result of errorsJson(). */
function storedErrorAt(errors: unknown, index: number): StoredError | undefined {
  if (!Array.isArray(errors)) return undefined;
  if (index < ERRORS_MAX) return errors[index] as StoredError | undefined;
  return index < ERRORS_MAX + Number(errors[ERRORS_MAX])
    ? (errors[ERRORS_MAX - 1] as StoredError)
    : undefined;
}

function toStoredError(thrown: unknown): StoredError {
  const fields: [string, unknown][] = isError(thrown)
    ? [...ownValues(thrown), ['name', thrown.name], ['message', thrown.message]]
    : [...ownValues(thrown), ['message', errorMessage(thrown)]];
  const stored: Record<string, string | number | boolean> = {};
  for (const [name, value] of fields) {
    if (typeof value === 'string') stored[name] = value.slice(0, ERROR_TEXT_MAX);
    else if (typeof value === 'number' || typeof value === 'boolean') stored[name] = value;
  }
  return stored;
}

/** Returns the object's own properties without invoking getters. */
function ownValues(thrown: unknown): [string, unknown][] {
  if (typeof thrown !== 'object' || thrown === null) return [];
  return Object.keys(thrown).map((name) => [name, Object.getOwnPropertyDescriptor(thrown, name)?.value]);
}
