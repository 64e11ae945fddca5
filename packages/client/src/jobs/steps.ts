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
 */
import { errorMessage, isError, isQuotaError, KvdError, withCause, writeJson } from '@kvd/protocol';
import { type JobStore, tooManySteps } from './job-store.js';
import { StepScope } from './step-scope.js';

/** An error as it is stored: its name, its message, and its own properties that are text, numbers or booleans. */
type StoredError = Readonly<Record<string, string | number | boolean>>;

/** The maximum number of characters kept of each string in a stored error. */
const ERROR_TEXT_MAX = 1_000;
/** The maximum number of errors stored with one result. A step may be a poll that throws until something is ready. */
const ERRORS_MAX = 100;
/** The maximum number of characters of a step's name quoted in a message. */
const NAME_SHOWN_MAX = 200;

/** The errors that preceded the result of a step are stored as a step with this name. */
const errorsId = (id: string): string => `${id}#errors`;

/** What the steps need from the job that runs them. */
export interface StepHost {
  /** Fires when no further step may start. */
  readonly signal: AbortSignal;
  /** Fails the job without further attempts. */
  failPermanently(error: KvdError): void;
}

export class Steps {
  /** Numbers the step calls that the handler makes directly. Calls nested in a step have a scope of their own. */
  private rootScope = new StepScope();
  /** The copies of stored errors that were thrown to the handler, each with the step call that threw it. */
  private readonly replayedErrors = new Map<unknown, { readonly id: string; readonly scope: StepScope }>();
  /** The names that nested steps have used so far. Only legacyResult() needs them. */
  private readonly nestedNames = new Set<string>();
  /** The ids whose errors are not replayed, because the handler let a replayed error escape (restartAfter()). */
  private readonly idsWithoutErrorReplay = new Set<string>();
  /** The JSON that this attempt has stored, by step id: results, and lists of errors under errorsId(). */
  private readonly storedThisAttempt = new Map<string, string>();

  constructor(
    private readonly store: JobStore,
    private readonly host: StepHost,
  ) {}

  /** Runs or replays one step call. Resolves with the result, parsed anew from its stored JSON. */
  async run(name: string, task: () => unknown): Promise<unknown> {
    const scope = this.rootScope.current();
    const call = scope.allocate(name);
    try {
      return JSON.parse(await this.replayOrRun(scope, call.id, name, task));
    } catch (error) {
      call.release(error);
      throw error;
    }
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
    const storedResult = this.storedThisAttempt.get(id) ?? earlierSteps.get(id);
    const legacyStoredResult =
      scope === this.rootScope ? undefined : await this.legacyResult(name, earlierSteps);
    if (storedResult !== undefined) {
      this.replayError(scope, id, this.storedThisAttempt.get(errorsId(id)) ?? earlierSteps.get(errorsId(id)));
      return storedResult;
    }
    if (legacyStoredResult !== undefined) return legacyStoredResult;
    this.host.signal.throwIfAborted();
    if (this.store.isFull) throw this.failJobAsUnstorable(id, tooManySteps());
    return this.save(id, await scope.runInside(id, task), scope.errorsOf(id));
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
    const errors: unknown = JSON.parse(json);
    const nextError: unknown = Array.isArray(errors) ? errors[scope.errorsOf(id).length] : undefined;
    if (nextError === undefined) return;
    const error = Object.assign(new Error(), nextError);
    this.replayedErrors.set(error, { id, scope });
    throw error;
  }

  private async save(id: string, returned: unknown, errors: readonly unknown[]): Promise<string> {
    let result: string;
    try {
      result = writeJson(returned ?? null, 'result');
    } catch (error) {
      throw this.failJobAsUnstorable(id, error);
    }
    const steps = new Map([[id, result]]);
    if (errors.length > 0)
      steps.set(errorsId(id), JSON.stringify(errors.slice(0, ERRORS_MAX).map(toStoredError)));
    try {
      await this.store.saveSteps(steps);
    } catch (error) {
      const isTooLarge = error instanceof KvdError && error.code === 'KVD_TOO_LARGE';
      throw isTooLarge || isQuotaError(error) ? this.failJobAsUnstorable(id, error) : error;
    }
    for (const [name, json] of steps) this.storedThisAttempt.set(name, json);
    return result;
  }

  /**
   * Fails the job permanently because a step's result cannot be stored, and returns the error to throw. Another attempt
   * would only repeat the side effects of the step, and fail in the same way.
   */
  private failJobAsUnstorable(id: string, cause: unknown): KvdError {
    const code = cause instanceof KvdError ? cause.code : 'KVD_BAD_REQUEST';
    const step = `step '${id.slice(0, NAME_SHOWN_MAX)}'`;
    const message = `the result of ${step} cannot be stored, so the job is not retried: ${errorMessage(cause)}`;
    const error = withCause(new KvdError(code, message), cause);
    this.host.failPermanently(error);
    return error;
  }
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
