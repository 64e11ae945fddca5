/** The options of a step, and one attempt of its function. */
import {
  checkJobOption,
  checkOptionNames,
  DEFAULT_JOB_MAX_BACKOFF_MS,
  type JobRecord,
  KvdError,
} from '@kvd/store-protocol';
import { clearTimeout, setTimeout } from '@kvd/socket';
import { badRequest } from '../../checks.js';
import { TIMER_MS_MAX } from '../../timeouts.js';
import { quoted } from './call.js';

/** Options of `job.step()`. Only `queue.workflow()` retries steps, so `queue.work()` accepts only the last four. */
export interface StepOptions {
  /** The maximum number of attempts of this step. Default: the job's `attempts`. */
  readonly attempts?: number | undefined;
  /** The delay in ms before its second attempt, which doubles with each further one. Default: the job's `backoffMs`. */
  readonly backoffMs?: number | undefined;
  /** The longest delay between two attempts, in ms. Default: the job's `maxBackoffMs`. */
  readonly maxBackoffMs?: number | undefined;
  /** An attempt that takes longer fails with KVD_TIMEOUT, and its `signal` fires. Default: no limit. */
  readonly timeoutMs?: number | undefined;
  /** If false, `queue.requestCancel()` does not prevent this step, as a `finally` block needs. It begins when `job.nonCancelable()` would. Default: true. */
  readonly cancelable?: boolean | undefined;
  /**
   * If true, a cancellation of the job or the branch fires this step's `signal`, and ends its attempts. Choose it for a step that has no
   * effect, such as a search. A step inside another is interrupted only with that one. Default: false, so that a cancellation only keeps the
   * step from beginning. One that has begun runs to its end, with its remaining attempts.
   */
  readonly interruptible?: boolean | undefined;
  /**
   * The name of the step or child whose effect is gone once this step has succeeded, or a list of such names. This step begins when those
   * have ended. A retry with `from` then gives them new idempotency keys, and their failure does not keep a cancellation from being clean.
   * A name is looked up in this branch, and then in the enclosing ones. If several calls have it there, it means none, and the worker warns. In a
   * loop, put the item into the names: if the handler has not reached the call of this round, a shared name means that of an earlier one.
   * A step inside another cannot have this option. Default: none.
   */
  readonly undoes?: string | readonly string[] | undefined;
}

/** What the function of a step receives. */
export interface StepContext {
  /** Fires when the attempt times out, the job is deleted or lost, or the job has ended without this step. With `interruptible`, also when it is canceled. */
  readonly signal: AbortSignal;
  /** The number of this attempt of the step, starting at 1. In `queue.work()`, the number of the job's attempt. */
  readonly attempt: number;
  /**
   * Identifies this call to other systems. It is the same in every attempt of the call, also after `queue.retry()`, and
   * differs for every other call and job. A call gets a new key if the option `from` of `queue.retry()` makes it run again
   * after it has succeeded, or after it has failed and a step with `undoes` or the option `undone` has said that its effect is gone.
   */
  readonly idempotencyKey: string;
}

export type StepTask = (context: StepContext) => unknown;

/** @throws KvdError KVD_BAD_REQUEST */
export function checkStepOptions(
  options: StepOptions | undefined,
  isWorkflow: boolean,
  isNested: boolean,
): StepOptions {
  if (options === undefined) return {};
  const { timeoutMs, cancelable, interruptible, undoes, ...retry } = checkOptionNames('step', options, [
    'attempts',
    'backoffMs',
    'maxBackoffMs',
    'timeoutMs',
    'cancelable',
    'interruptible',
    'undoes',
  ]);
  for (const name of ['attempts', 'backoffMs', 'maxBackoffMs'] as const) {
    if (retry[name] === undefined) continue;
    if (!isWorkflow || isNested)
      throw badRequest(
        `${name}: only queue.workflow() retries a step, and only one that is not inside another`,
      );
    checkJobOption(name, retry[name]);
  }
  if (timeoutMs !== undefined && !(typeof timeoutMs === 'number' && timeoutMs > 0))
    throw badRequest(`timeoutMs: ${String(timeoutMs)} is not a positive number of ms`);
  if (cancelable !== undefined && typeof cancelable !== 'boolean')
    throw badRequest('cancelable: expected true or false');
  if (interruptible !== undefined && typeof interruptible !== 'boolean')
    throw badRequest('interruptible: expected true or false');
  if (interruptible && cancelable === false)
    throw badRequest('interruptible: no cancellation reaches a step with cancelable: false');
  const names: unknown[] = [undoes].flat();
  if (undoes !== undefined && !names.every((name) => typeof name === 'string'))
    throw badRequest('undoes: expected the name of a step or a child, or a list of such names');
  if (undoes !== undefined && isNested)
    throw badRequest('undoes: a step inside another cannot have this option, so give it to the outer step');
  return {
    ...retry,
    timeoutMs,
    cancelable,
    interruptible,
    undoes: undoes === undefined ? undefined : (names as string[]),
  };
}

/** The delay after this attempt has failed, or null if it was the last. */
export function backoffAfter(attempt: number, options: StepOptions, job: JobRecord): number | null {
  const { attempts = job.attempts, backoffMs = job.backoffMs } = options;
  const { maxBackoffMs = job.maxBackoffMs ?? DEFAULT_JOB_MAX_BACKOFF_MS } = options;
  if (attempt >= attempts) return null;
  // With more doublings, even 1 ms exceeds the longest backoff.
  const delayMs = Math.min(backoffMs * 2 ** Math.min(attempt - 1, 40), maxBackoffMs);
  return Math.ceil(delayMs * (1 - Math.random() * (job.jitter ?? 0)));
}

/** Creates its signal only on demand, because that is slow. */
export class StepAttempt {
  /** Set once the attempt has been given up, so that the steps nested in it do not start. */
  reason: unknown;
  /** The running attempts of the nested steps that are given up with it. */
  nested: Set<StepAttempt> | undefined;
  private controller: AbortController | undefined;

  get signal(): AbortSignal {
    this.controller ??= new AbortController();
    return this.controller.signal;
  }

  abort(reason: unknown): void {
    this.reason ??= reason;
    this.controller ??= new AbortController();
    this.controller.abort(reason);
    for (const attempt of this.nested ?? []) attempt.abort(reason);
  }

  /** Rejects after `timeoutMs`, whatever the function does. */
  within(id: string, timeoutMs: number | undefined, running: Promise<unknown>): Promise<unknown> {
    if (timeoutMs === undefined) return running;
    let timer: NodeJS.Timeout | undefined;
    const timeout = new Promise((_, reject) => {
      timer = setTimeout(
        () => {
          const error = new KvdError(
            'KVD_TIMEOUT',
            `step ${quoted(id)} took longer than ${timeoutMs} ms`,
            'unknown',
          );
          reject(error);
          this.abort(error);
        },
        Math.min(timeoutMs, TIMER_MS_MAX),
      );
    });
    return Promise.race([timeout, running]).finally(() => clearTimeout(timer));
  }
}

/**
 * Its getters are its own properties, so that `{ ...context }` works, and all instances share them. Those of an object literal would
 * keep the whole job alive until a major garbage collection.
 */
export class AttemptContext implements StepContext {
  declare readonly signal: AbortSignal;
  declare readonly idempotencyKey: string;
  readonly #running: StepAttempt;
  readonly #keyOf: () => string;

  static readonly #signal = {
    enumerable: true,
    get(this: AttemptContext): AbortSignal {
      return this.#running.signal;
    },
  };
  static readonly #idempotencyKey = {
    enumerable: true,
    get(this: AttemptContext): string {
      return this.#keyOf();
    },
  };

  constructor(
    readonly attempt: number,
    running: StepAttempt,
    keyOf: () => string,
  ) {
    this.#running = running;
    this.#keyOf = keyOf;
    Object.defineProperty(this, 'signal', AttemptContext.#signal);
    Object.defineProperty(this, 'idempotencyKey', AttemptContext.#idempotencyKey);
  }
}
