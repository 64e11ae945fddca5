/**
 * Runs the steps of one attempt, and answers from the results that earlier attempts have stored.
 *
 * Rule: calls with the same name are numbered in call order: `send`, `send#2`, `send#3`. A call that throws gives its number
 *   back, so the next call with that name is its retry.
 * Rule: errors that preceded a result are stored with it, and later attempts get them again before the result.
 * Why: the next call may be no retry, but the next item of a loop that has caught the error. Without the replay, a later
 *   attempt would make one call fewer before this result, and every following item would get the result of its neighbour.
 */
import { errorMessage, isError, KvdError, withCause, writeJson } from '@kvd/protocol';
import { type JobStore, tooManySteps } from './job-store.js';

/** An error as it is stored: its name, its message, and its own properties that are text, numbers or booleans. */
type StoredError = Readonly<Record<string, string | number | boolean>>;

/** Characters kept of each text of a stored error. */
const ERROR_TEXT_MAX = 1_000;
/** Characters of a step's name that a message quotes. */
const NAME_SHOWN_MAX = 200;

/** The errors that preceded the result of a step are stored as a step with this name. */
const errorsId = (id: string): string => `${id}#errors`;

export interface StepHost {
  /** Fires when no step may begin any more. */
  readonly signal: AbortSignal;
  /** Fails the job without further attempts. */
  failForGood(error: KvdError): void;
}

export class Steps {
  /** The ids of the calls that are running or have returned. */
  private readonly taken = new Set<string>();
  /** For each name, no lower number is free. */
  private readonly nextNumber = new Map<string, number>();
  /** By id, what the calls of this run have thrown so far. */
  private readonly errors = new Map<string, readonly StoredError[]>();
  /** The errors that were replayed, with the ids of their steps. */
  private readonly replayed = new Map<unknown, string>();
  /** The ids whose errors are not replayed, because the handler does not catch the copies. */
  private readonly notReplayed = new Set<string>();
  /** What this attempt has stored, by id. */
  private readonly stored = new Map<string, string>();

  constructor(
    private readonly store: JobStore,
    private readonly host: StepHost,
  ) {}

  /** Resolves with a new copy of the stored result. */
  async run(name: string, task: () => unknown): Promise<unknown> {
    let number = this.nextNumber.get(name) ?? 1;
    const idOf = (): string => (number === 1 ? name : `${name}#${number}`);
    while (this.taken.has(idOf())) number += 1;
    const id = idOf();
    this.taken.add(id);
    this.nextNumber.set(name, number + 1);
    try {
      return JSON.parse(await this.resultOf(id, task));
    } catch (error) {
      this.taken.delete(id);
      this.nextNumber.set(name, Math.min(number, this.nextNumber.get(name) ?? number));
      this.errors.set(id, [...(this.errors.get(id) ?? []), toStoredError(error)]);
      throw error;
    }
  }

  /**
   * Says whether the handler should run again from its start, and prepares for that. A replayed error has lost its class,
   * so a handler that retries only after `instanceof` lets it escape. It then gets the step's result without the errors.
   */
  restartAfter(error: unknown): boolean {
    const id = this.replayed.get(error);
    if (id === undefined || this.taken.has(id) || this.notReplayed.has(id)) return false;
    this.notReplayed.add(id);
    for (const ofThisRun of [this.taken, this.nextNumber, this.errors, this.replayed]) ofThisRun.clear();
    return true;
  }

  private async resultOf(id: string, task: () => unknown): Promise<string> {
    const earlier = await this.store.loadSteps();
    const known = this.stored.get(id) ?? earlier.get(id);
    if (known !== undefined) {
      this.replayError(id, this.stored.get(errorsId(id)) ?? earlier.get(errorsId(id)));
      return known;
    }
    this.host.signal.throwIfAborted();
    if (this.store.isFull) throw this.cannotStore(id, tooManySteps());
    return this.save(id, await task());
  }

  private replayError(id: string, json: string | undefined): void {
    if (json === undefined || this.notReplayed.has(id)) return;
    const errors: unknown = JSON.parse(json);
    const next: unknown = Array.isArray(errors) ? errors[this.errors.get(id)?.length ?? 0] : undefined;
    if (next === undefined) return;
    const error = Object.assign(new Error(), next);
    this.replayed.set(error, id);
    throw error;
  }

  private async save(id: string, returned: unknown): Promise<string> {
    let result: string;
    try {
      result = writeJson(returned ?? null, 'result');
    } catch (error) {
      throw this.cannotStore(id, error);
    }
    const steps = new Map([[id, result]]);
    const errors = this.errors.get(id);
    if (errors !== undefined) steps.set(errorsId(id), JSON.stringify(errors));
    try {
      await this.store.saveSteps(steps);
    } catch (error) {
      throw error instanceof KvdError && error.code === 'KVD_TOO_LARGE' ? this.cannotStore(id, error) : error;
    }
    for (const [name, json] of steps) this.stored.set(name, json);
    return result;
  }

  /** Another attempt would only repeat the side effects of the step, and fail in the same way. */
  private cannotStore(id: string, cause: unknown): KvdError {
    const code = cause instanceof KvdError ? cause.code : 'KVD_BAD_REQUEST';
    const step = `step '${id.slice(0, NAME_SHOWN_MAX)}'`;
    const message = `the result of ${step} cannot be stored, so the job is not retried: ${errorMessage(cause)}`;
    const error = withCause(new KvdError(code, message), cause);
    this.host.failForGood(error);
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

/** Calls no getter. */
function ownValues(thrown: unknown): [string, unknown][] {
  if (typeof thrown !== 'object' || thrown === null) return [];
  return Object.keys(thrown).map((name) => [name, Object.getOwnPropertyDescriptor(thrown, name)?.value]);
}
