/**
 * The life cycle of a job: which events each state allows, and what follows from them. The manual has the same table as a
 * diagram (JOBS.md, "The life cycle of a job"). Backoff, exhaustion, timeouts and retention are decided here and nowhere
 * else. No I/O: job-changes.ts turns a transition into key changes.
 *
 * The steps from `delayed` to `waiting` to `running`, and from `suspended` back to `waiting`, need no decision. The
 * dispatcher makes them when a timer fires, a worker is free or a wait ends (job-dispatcher.ts).
 */
import {
  DEFAULT_JOB_ID_KEEP_MS,
  attemptTimeoutMessage,
  type CancelJob,
  type JobEventOperation,
  LAST_WORKER_GONE,
  type RemoveJob,
  type RequestCancel,
} from '@kvd/store-protocol';
import { crc32Of } from '@kvd/storage';
import type { FailureCause, IndexedJob, RunningJob } from './indexed-job.js';
import type { Move } from './job-changes.js';
import type { StoredOptions } from './job-record.js';
import type { QueueRules } from './queue-rules.js';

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
  /** The job is no longer suspended, although no wait has ended. */
  | { readonly to: 'resumed' }
  /** The job keeps running, because its worker has yet to see the end of a wait. */
  | { readonly to: 'running' }
  /** The request enters the job's history, and ends a suspension. */
  | { readonly to: 'cancel-requested'; readonly isFinal: boolean }
  /** The job stays failed, and a worker has taken over calling `onFailed`. */
  | { readonly to: 'reported' }
  | { readonly to: 'removed' };

/** A structured parent has canceled the job. */
export interface FinalRequest {
  readonly revision: number;
  /** False if the job has nothing to undo. */
  readonly hasHistory: boolean;
}

/** What a transition depends on, besides the event. The functions read keys, so they are called only when needed. */
export interface JobFacts<Job extends IndexedJob = IndexedJob> {
  readonly job: Job;
  readonly wallMs: number;
  /** The number of the current attempt, without the excused ones. */
  readonly attempt: number;
  readonly options: () => StoredOptions;
  readonly rules: QueueRules;
  readonly finalRequest: () => FinalRequest | null;
  /** Only the operations of a worker need it. */
  readonly hasCancelRequest?: () => boolean;
  /** Rule J4. */
  readonly maySuspend: () => boolean;
  /** The job's waits and signals. Only the operations of a worker need them. */
  readonly waits?: {
    readonly lastSequence: () => number;
    readonly hasPending: () => boolean;
    readonly unreadSignals: () => number;
  };
}

type Table = {
  readonly [State in IndexedJob['state']]: {
    readonly [Type in JobEvent['type']]?: (
      event: Extract<JobEvent, { type: Type }>,
      facts: JobFacts<Extract<IndexedJob, { state: State }>>,
    ) => Transition | null;
  };
};

export const WAITING: Move = { to: 'waiting', delayMs: 0 };
const RESUMING: Move = { to: 'waiting', delayMs: 0, resumes: true };
const REMOVED: Transition = { to: 'removed' };

/** What every unfinished job allows. */
const CANCELLATION = {
  'cancel-job': () => REMOVED,
  'request-cancel': ({ isFinal = false }: RequestCancel): Transition => ({ to: 'cancel-requested', isFinal }),
};

/** A job's own `keepMs` overrides that of its worker. The default for a job with an id must not cut the worker's short. */
function retentionMs(jobKeepMs: number | undefined, workerKeepMs: number, rules: QueueRules): number {
  if (rules.extendsIdRetention && jobKeepMs === DEFAULT_JOB_ID_KEEP_MS)
    return Math.max(jobKeepMs, workerKeepMs);
  return jobKeepMs ?? workerKeepMs;
}

const removedIf =
  (...states: readonly RemoveJob['state'][]) =>
  ({ state }: RemoveJob): Transition | null =>
    state === 'any' || states.includes(state) ? REMOVED : null;

/** An event that is missing in a state has no effect there. Clients see `blocked` and `admitted` as `waiting`. */
const TRANSITIONS: Table = {
  waiting: { ...CANCELLATION, 'remove-job': removedIf('waiting') },
  admitted: { ...CANCELLATION, 'remove-job': removedIf('waiting') },
  blocked: {
    'run-job-now': (_, { job, wallMs }) => (job.dueMs > wallMs ? WAITING : null),
    ...CANCELLATION,
    'remove-job': removedIf('waiting'),
  },
  delayed: { 'run-job-now': () => WAITING, ...CANCELLATION, 'remove-job': removedIf('delayed') },
  running: {
    'complete-job': ({ result, resultError, defaultKeepMs, ifSignalsRead }, { options, waits, rules }) =>
      ifSignalsRead && waits?.unreadSignals()
        ? null
        : { to: 'done', result, resultError, keepMs: retentionMs(options().keepMs, defaultKeepMs, rules) },
    'fail-job': ({ error, permanent, cause, isCanceled = false }, facts) => {
      const move = permanent ? finalFailure(facts, error, null) : failedAttempt(facts, error, null);
      return move.to === 'failed'
        ? { ...move, cause, isCanceled: isCanceled && facts.hasCancelRequest?.() === true }
        : move;
    },
    'time-out': ({ hasCallback }, facts) => {
      const error = asJson(attemptTimeoutMessage(facts.options().attemptTimeoutMs));
      return failedAttempt(facts, error, hasCallback ? 'timeout' : null);
    },
    'lose-worker': (_, facts) =>
      facts.attempt > facts.options().attempts
        ? finalFailure(facts, asJson(LAST_WORKER_GONE), 'crash')
        : WAITING,
    'release-job': ({ delayMs }, facts) => ({ to: 'waiting', delayMs: skipsDelay(facts) ? 0 : delayMs }),
    'suspend-job': ({ cached }, { maySuspend, waits }) => {
      if (cached === null) return maySuspend() ? { to: 'suspended' } : RESUMING;
      if ((waits?.lastSequence() ?? 0) > cached.seenSequence) return { to: 'running' };
      return waits?.hasPending() ? { to: 'suspended', cached } : RESUMING;
    },
    ...CANCELLATION,
    'remove-job': removedIf('running'),
  },
  suspended: {
    'run-job-now': () => ({ to: 'awake', delayMs: 0 }),
    'resume-job': ({ claim }, { job }) => (claim === job.claim ? { to: 'resumed' } : null),
    ...CANCELLATION,
    'remove-job': removedIf('suspended'),
  },
  failed: {
    'retry-job': () => WAITING,
    'fail-job': ({ claim }, { job }) => (mayReport(job, claim) ? { to: 'reported' } : null),
    'cancel-job': () => REMOVED,
    'request-cancel': ({ isFinal = false }, { rules }) =>
      (isFinal ? rules.tracksCancelRequests : rules.keepsCancelRequests)
        ? { to: 'cancel-requested', isFinal }
        : null,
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

/** Rule J12: a final request to cancel makes this attempt the last, unless the job has something to undo. */
function hasNoFurtherAttempt({ finalRequest }: JobFacts): boolean {
  return finalRequest()?.hasHistory === false;
}

/** Rule J12: the parent is waiting, so the first attempt after its request begins at once. A later delay is that of a compensation. */
function skipsDelay({ job, rules, finalRequest }: JobFacts<RunningJob>): boolean {
  return rules.tracksCancelRequests && (finalRequest()?.revision ?? 0) > job.claim;
}

function failedAttempt(
  facts: JobFacts<RunningJob>,
  error: Uint8Array,
  unreported: FailureCause | null,
): Move {
  const options = facts.options();
  if (facts.attempt >= options.attempts || hasNoFurtherAttempt(facts))
    return finalFailure(facts, error, unreported);
  return { to: 'delayed', error, delayMs: skipsDelay(facts) ? 0 : backoffMsOf(options, facts) };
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
