/**
 * The life cycle of a job: which events each state allows, and what follows from them. The manual has the same table as a
 * diagram (JOBS.md, "The life cycle of a job"). Backoff, exhaustion, timeouts and retention are decided here and nowhere
 * else. No I/O: job-changes.ts turns a transition into key changes.
 *
 * The steps from `delayed` to `waiting` to `running`, and from `suspended` back to `waiting`, need no decision. The
 * dispatcher makes them when a timer fires, a worker is free or a wait ends (job-dispatcher.ts).
 */
import {
  attemptTimeoutMessage,
  type CancelJob,
  type JobEventOperation,
  LAST_WORKER_GONE,
  type RemoveJob,
} from '@kvd/protocol';
import { crc32Of } from '@kvd/storage';
import type { FailureCause, IndexedJob } from './indexed-job.js';
import type { Move } from './job-changes.js';
import type { StoredOptions } from './job-record.js';

/** A client's operation, or something that the dispatcher has noticed. */
export type JobEvent =
  | JobEventOperation
  | CancelJob
  /** `hasCallback`: the worker is one that calls `onFailed`. */
  | { readonly type: 'time-out'; readonly hasCallback: boolean }
  /** The attempt that was lost with the worker has been counted already, or excused (crashes.ts). */
  | { readonly type: 'lose-worker' };

export type Transition =
  | Move
  /** The job's earliest sleep ends. */
  | { readonly to: 'awake'; readonly delayMs: number }
  /** The job stays failed, and a worker has taken over calling `onFailed`. */
  | { readonly to: 'reported' }
  | { readonly to: 'removed' };

/** What a transition depends on, besides the event. The functions read keys, so they are called only when needed. */
export interface JobFacts<Job extends IndexedJob = IndexedJob> {
  readonly job: Job;
  readonly wallMs: number;
  /** The number of the current attempt, without the excused ones. */
  readonly attempt: number;
  readonly options: () => StoredOptions;
  /** Rule J4. */
  readonly maySuspend: () => boolean;
}

type Table = {
  readonly [State in IndexedJob['state']]: {
    readonly [Type in JobEvent['type']]?: (
      event: Extract<JobEvent, { type: Type }>,
      facts: JobFacts<Extract<IndexedJob, { state: State }>>,
    ) => Transition | null;
  };
};

const WAITING: Move = { to: 'waiting', delayMs: 0 };
const REMOVED: Transition = { to: 'removed' };

const removedIf =
  (...states: readonly RemoveJob['state'][]) =>
  ({ state }: RemoveJob): Transition | null =>
    state === 'any' || states.includes(state) ? REMOVED : null;

/** An event that is missing in a state has no effect there. Clients see `blocked` and `admitted` as `waiting`. */
const TRANSITIONS: Table = {
  waiting: { 'cancel-job': () => REMOVED, 'remove-job': removedIf('waiting') },
  admitted: { 'cancel-job': () => REMOVED, 'remove-job': removedIf('waiting') },
  blocked: {
    'run-job-now': (_, { job, wallMs }) => (job.dueMs > wallMs ? WAITING : null),
    'cancel-job': () => REMOVED,
    'remove-job': removedIf('waiting'),
  },
  delayed: { 'run-job-now': () => WAITING, 'cancel-job': () => REMOVED, 'remove-job': removedIf('delayed') },
  running: {
    'complete-job': ({ result, resultError, defaultKeepMs }, { options }) => ({
      to: 'done',
      result,
      resultError,
      keepMs: options().keepMs ?? defaultKeepMs,
    }),
    'fail-job': ({ error, permanent }, facts) =>
      permanent ? finalFailure(facts, error, null) : failedAttempt(facts, error, null),
    'time-out': ({ hasCallback }, facts) => {
      const error = asJson(attemptTimeoutMessage(facts.options().attemptTimeoutMs));
      return failedAttempt(facts, error, hasCallback ? 'timeout' : null);
    },
    'lose-worker': (_, facts) =>
      facts.attempt > facts.options().attempts
        ? finalFailure(facts, asJson(LAST_WORKER_GONE), 'crash')
        : WAITING,
    'release-job': ({ delayMs }) => ({ to: 'waiting', delayMs }),
    'suspend-job': (_, { maySuspend }) => (maySuspend() ? { to: 'suspended' } : WAITING),
    'cancel-job': () => REMOVED,
    'remove-job': removedIf('running'),
  },
  suspended: {
    'run-job-now': () => ({ to: 'awake', delayMs: 0 }),
    'cancel-job': () => REMOVED,
    'remove-job': removedIf('suspended'),
  },
  failed: {
    'retry-job': () => WAITING,
    'fail-job': ({ claim }, { job }) => (mayReport(job, claim) ? { to: 'reported' } : null),
    'cancel-job': () => REMOVED,
    'remove-job': removedIf('failed', 'ended'),
  },
  done: { 'remove-job': removedIf('done', 'ended') },
};

/** Returns null if the event has no effect on the job. */
export function transitionOf(event: JobEvent, facts: JobFacts): Transition | null {
  const { job } = facts;
  if (job.state === 'running' && 'claim' in event && !isClaimOf(job, event.claim)) return null;
  const decide = TRANSITIONS[job.state][event.type] as
    | ((event: JobEvent, facts: JobFacts) => Transition | null)
    | undefined;
  return decide?.(event, facts) ?? null;
}

/** A claim identifies one dispatch of a job, so a worker that has lost the job cannot end it. 0 stands for any claim. */
export function isClaimOf(job: { readonly claim: number }, claim: number): boolean {
  return claim === 0 || claim === job.claim;
}

/**
 * Rule J8: a failure that the state machine decided is offered to all workers, and the first to confirm it calls
 * `onFailed`. The claims of those offers are no lower than the failure's revision, unlike that of the lost attempt.
 */
export function mayReport(job: Extract<IndexedJob, { state: 'failed' }>, claim: number): boolean {
  return job.unreported !== null && claim >= job.revision;
}

function failedAttempt(facts: JobFacts, error: Uint8Array, unreported: FailureCause | null): Move {
  const options = facts.options();
  if (facts.attempt >= options.attempts) return finalFailure(facts, error, unreported);
  return { to: 'delayed', error, delayMs: backoffMsOf(options, facts) };
}

function finalFailure({ options }: JobFacts, error: Uint8Array, unreported: FailureCause | null): Move {
  return { to: 'failed', error, keepMs: options().keepFailedMs ?? null, unreported };
}

/** Exponential backoff. The jitter comes from a hash, because every replica must compute the same delay. */
function backoffMsOf(
  { backoffMs, maxBackoffMs, jitter = 0 }: StoredOptions,
  { job, attempt, wallMs }: JobFacts,
): number {
  // With more doublings, even 1 ms exceeds the longest backoff.
  const doublings = Math.min(attempt - 1, 40);
  const delayMs = Math.min(backoffMs * 2 ** doublings, maxBackoffMs);
  if (jitter === 0) return delayMs;
  // A checksum alone would give similar ids similar values, so the golden ratio spreads them.
  const hash = Math.imul(crc32Of(Buffer.from(`${job.id} ${wallMs}`, 'latin1')), 0x9e3779b1) >>> 0;
  return delayMs - Math.floor(delayMs * jitter * (hash / 2 ** 32));
}

function asJson(text: string): Uint8Array {
  return Buffer.from(JSON.stringify(text));
}
