/** A call that a handler has made outside of any step: a step, a transaction or a wait. */
import { errorMessage, JOB_STEPS_MAX, JOB_WAITS_MAX, KvdError, withCause } from '@kvd/store-protocol';
import { deferred } from './deferred.js';
import { markPermanent } from '../permanent-error.js';

/** The maximum number of characters of a call's name quoted in a message. */
export const NAME_SHOWN_MAX = 200;
/** The record that lists the calls which a request to cancel has skipped (rule H10). A replay ignores it. */
export const SKIPPED_STEP = 'kvd:skipped';
/** The record of a workflow that has thrown an error of its own, and may be retried with corrected code. A replay ignores it. */
export const THREW_STEP = 'kvd:threw';
/** More canceled calls than a job can have come from a loop that catches every error. */
export const CANCELED_CALLS_MAX = JOB_STEPS_MAX + JOB_WAITS_MAX;
/** The step in which `job.finishIfSignalsRead()` runs. */
export const FINISH_STEP = 'kvd:finish';

/** What a job object stands for, other than the handler's own: a branch, or a function of `job.nonCancelable()`. */
export interface JobScope {
  /** The scope through whose job it was opened. */
  readonly parent?: JobScope | undefined;
  readonly isNonCancelable: boolean;
  readonly hasPendingEffect?: boolean;
  /** True if `other` is in another branch of a race, whose end would cancel this scope. */
  canLoseTo?(other: JobScope | undefined): boolean;
  /** True if `other` is in another branch of a `race` or an `all`, so that neither sees the other's outcomes. */
  isBeside?(other: JobScope): boolean;
}

/** The functions of `job.nonCancelable()` that enclose this scope, or that it is. The innermost comes first. */
export function protectorsOf(scope: JobScope | undefined): JobScope[] {
  return scope === undefined
    ? []
    : [...(scope.isNonCancelable ? [scope] : []), ...protectorsOf(scope.parent)];
}

/** Runs a function of the handler with the job object of this scope. It does not throw. */
export type ScopeTask = (scope: JobScope) => Promise<unknown>;

/** Why `job.race()` or `job.all()` has canceled a branch. */
export interface BranchLoss {
  /** How many outcomes the handler had received. */
  readonly clock: number;
  /** The deciding branch, and its error if it has failed. */
  readonly scope: JobScope;
  readonly failure: Failure | undefined;
}

export interface Failure {
  readonly error: unknown;
}

export interface CallIdentity {
  readonly name: string;
  /** The name, numbered from the second call on: `send`, `send#2`. A call keeps it when it throws. */
  readonly id: string;
  /** The name of its key, as released workers number it (step-scope.ts). */
  readonly storedId: string;
  /** How many outcomes the handler had received when it made the call. */
  readonly begunAt: number;
}

export abstract class Call {
  readonly name: string;
  /** These two are final once the history is loaded (call-ids.ts). */
  id: string;
  storedId: string;
  readonly begunAt: number;
  abstract readonly type: 'step' | 'transaction' | 'sleep' | 'signal' | 'child';
  readonly promise: Promise<unknown>;
  /** The number of the outcome that settled it. */
  settledAt = Number.POSITIVE_INFINITY;
  /** Set once the history has a failure for it, which may be before the handler receives that. */
  failure: Failure | undefined;
  /** True if an earlier run has stored anything for it. */
  isReplayed = false;
  /** True if its id was to be stored before it has any effect, and no earlier run has done so (rule H13). */
  hasNewId = false;
  /** True for a step that is canceled before it begins, until its error is stored. After a crash, its id would suggest that it has run. */
  withholdsId = false;
  /** That of the job object on which it was made. */
  scope: JobScope | undefined;
  /** Set if its branch was canceled before it settled. */
  loss: BranchLoss | undefined;
  /** The steps whose `undoes` names it. */
  readonly undoneBy: Call[] = [];
  readonly resolve: (value: unknown) => void;
  readonly reject: (error: unknown) => void;

  constructor({ name, id, storedId, begunAt }: CallIdentity) {
    this.name = name;
    this.id = id;
    this.storedId = storedId;
    this.begunAt = begunAt;
    const { promise, resolve, reject } = deferred<unknown>();
    this.promise = promise;
    this.resolve = resolve;
    this.reject = reject;
  }

  /** True if the handler has exempted it from a cancellation. */
  get isProtected(): boolean {
    return this.scope?.isNonCancelable === true;
  }

  /** True if no cancellation of the job reaches it, although a `race` or an `all` inside `job.nonCancelable()` may cancel it. */
  get mayCompensate(): boolean {
    return this.isProtected || protectorsOf(this.scope).length > 0;
  }

  /** True if the handler has protected it, or has said what it undoes. */
  get isCompensation(): boolean {
    return this.mayCompensate;
  }

  get isSleepOrSignal(): boolean {
    return this.type === 'sleep' || this.type === 'signal';
  }

  /** True for a step, a transaction or a child. */
  get isEffect(): boolean {
    return !this.isSleepOrSignal;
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

/** The handler makes other calls than the run that has stored the history. */
export function changedHandlerError(problem: string): KvdError {
  return replayError(
    `${problem}. Run a worker with the code that has stored this history, and put changes behind job.patched()`,
  );
}

export function cancelRequestError(id: string): KvdError {
  return canceledError(`job '${id}' was asked to cancel`);
}

export function canceledError(message: string): KvdError {
  return markPermanent(new KvdError('KVD_JOB_CANCELED', message));
}
