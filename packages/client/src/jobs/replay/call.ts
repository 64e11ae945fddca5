/** A call that a handler has made outside of any step: a step, a transaction or a wait. */
import { errorMessage, KvdError, withCause } from '@kvd/protocol';
import { CallPromise } from './call-promise.js';

/** The maximum number of characters of a call's name quoted in a message. */
export const NAME_SHOWN_MAX = 200;
/** The step in which `job.finishIfSignalsRead()` runs. */
export const FINISH_STEP = 'kvd:finish';

export interface CallIdentity {
  readonly name: string;
  /** The name, numbered from the second call on: `send`, `send#2`. A call keeps it when it throws. */
  readonly id: string;
  /** The name of its key, as released workers number it (step-scope.ts). */
  readonly storedId: string;
  /** How many outcomes the handler had received when it made the call. */
  readonly begunAt: number;
  /** True if other calls with its name had not settled then. */
  readonly hasSiblings: boolean;
}

export abstract class Call {
  readonly name: string;
  readonly id: string;
  readonly storedId: string;
  readonly begunAt: number;
  abstract readonly type: 'step' | 'transaction' | 'sleep' | 'signal' | 'child';
  readonly promise: CallPromise<unknown>;
  /** The number of the outcome that settled it. */
  settledAt = Number.POSITIVE_INFINITY;
  /** Set once the history has a failure for it, which may be before the handler receives that. */
  failure: { readonly error: unknown } | undefined;
  /** True if an earlier run has stored anything for it. */
  isReplayed = false;
  /** True if it was made on the job that `job.nonCancelable()` has passed to its function. */
  isInScope = false;
  resolve!: (value: unknown) => void;
  reject!: (error: unknown) => void;

  constructor({ name, id, storedId, begunAt }: CallIdentity, onDemandChange: (isUse: boolean) => void) {
    this.name = name;
    this.id = id;
    this.storedId = storedId;
    this.begunAt = begunAt;
    let settle!: Pick<Call, 'resolve' | 'reject'>;
    this.promise = new CallPromise<unknown>(
      (resolve, reject) => {
        settle = { resolve, reject };
      },
      new Set([onDemandChange]),
    );
    this.resolve = settle.resolve;
    this.reject = (error) => {
      // A handler that has started several calls may stop awaiting them after one has failed.
      void this.promise.ignoreRejection();
      settle.reject(error);
    };
  }

  get hasLost(): boolean {
    return this.promise.hasLost;
  }

  /** True if the handler has exempted it from a cancellation. */
  get isProtected(): boolean {
    return this.isInScope;
  }

  get isSleepOrSignal(): boolean {
    return this.type === 'sleep' || this.type === 'signal';
  }

  get isSettled(): boolean {
    return this.settledAt !== Number.POSITIVE_INFINITY;
  }
}

/** Quotes the name of a call in a message. */
export function quoted(id: string): string {
  return `'${id.slice(0, NAME_SHOWN_MAX)}'`;
}

const REFUSAL_CODES: ReadonlySet<string> = new Set(['KVD_BAD_REQUEST', 'KVD_TOO_LARGE', 'KVD_FORBIDDEN']);

/** True if a write was refused for what it contains, so that another attempt would be refused as well. */
export function isRefusal(error: unknown): boolean {
  return error instanceof KvdError && REFUSAL_CODES.has(error.code);
}

/** The error of a job that fails because a call cannot be stored. */
export function refusalError(problem: string, cause: unknown): KvdError {
  const code = cause instanceof KvdError ? cause.code : 'KVD_BAD_REQUEST';
  return withCause(new KvdError(code, `${problem}: ${errorMessage(cause)}`), cause);
}

export function replayError(problem: string): KvdError {
  return new KvdError('KVD_NONDETERMINISTIC', `the job cannot be replayed: ${problem}`);
}
