/**
 * The operations that report an event in a job's life: complete, fail, release, suspend, resume, retry and so on. They
 * state an intent, and the state machine decides the outcome from the job's own options (life-cycle.ts in @kvd/state).
 * This file describes their wire formats, JSON forms and builders; see operation.ts.
 */
import {
  bool,
  checkOptionNames,
  codec,
  type Fields,
  type JsonObject,
  KvdError,
  message,
  optional,
  record,
  stringEnum,
  uint,
} from '@kvd/protocol';
import { newKeyPermission } from '../auth/required-permission.js';
import { versionOf } from '../capabilities.js';
import { boundedBytes } from '../commands/command-fields.js';
import { checkNotUndefined } from './arguments.js';
import { checkName, nameCodec } from '../journal/journals.js';
import { writeJson } from '../json/json-text.js';
import { JOB_DATA_BYTES_MAX, JOB_DELAY_MS_MAX } from '../limits.js';
import { queueNameOf, type QueueReference } from '../queue/queue-reference.js';
import { queuePrefix } from '../queue/queues.js';
import { bounded, checkGivenJobId, jobId, readName } from './enqueue.js';
import { JOB_STATES, type JobState } from '../queue/job-state.js';
import type { OperationDescription, ResultDescription } from './operation.js';

/** The maximum number of characters kept of an attempt's error. */
const ERROR_LENGTH_MAX = 4_000;
const RESULT_ERROR_BYTES_MAX = 400;
/** The limit on the structured form of an error, which a parent receives as the cause of its own. */
export const ERROR_CAUSE_BYTES_MAX = 4_096;
const NOTHING = new Uint8Array(0);

/** The job that an operation changes. */
export interface JobReference {
  /** The name of the queue. */
  readonly queue: string;
  /** The id of the job. */
  readonly id: string;
  /** Whether the whole transaction fails with KVD_CONDITION_FALSE if the job's state does not allow the change. */
  readonly required: boolean;
}

/** The running job whose attempt an operation ends. */
export interface AttemptReference extends JobReference {
  /** The dispatch that began the attempt, or 0 for whichever is running. */
  readonly claim: number;
  /** @internal True if the job's worker sends the operation. Otherwise the cluster tells it that the attempt has ended. */
  readonly byWorker: boolean;
}

/** Completes a running job. */
export interface CompleteJob extends AttemptReference {
  /** Identifies this kind of operation. */
  readonly type: 'complete-job';
  /** JSON in UTF-8, or empty for none. */
  readonly result: Uint8Array;
  /** Why the handler's result cannot be stored, or empty. */
  readonly resultError: string;
  /** Applies if the job has no `keepMs` of its own. */
  readonly defaultKeepMs: number;
  /** If set, the operation has no effect while the job has signals that it has not received. */
  readonly ifSignalsRead: boolean;
}

/** Fails the attempt of a running job, which is then retried after its backoff if it has attempts left. */
export interface FailJob extends AttemptReference {
  /** Identifies this kind of operation. */
  readonly type: 'fail-job';
  /** JSON in UTF-8. */
  readonly error: Uint8Array;
  /** Whether the job fails even if it has attempts left. */
  readonly permanent: boolean;
  /** @internal The error with its class and fields, as JSON text for the job's parent, or empty. */
  readonly cause: string;
  /** @internal Set if the job ends because it was asked to cancel, and has left nothing to undo (rule J21). */
  readonly isCanceled?: boolean;
}

/** Returns a running job to its queue without using an attempt. */
export interface ReleaseJob extends AttemptReference {
  /** Identifies this kind of operation. */
  readonly type: 'release-job';
  /** The job may not start again until this many ms have passed. */
  readonly delayMs: number;
}

/** Frees the worker of a running job until one of the job's waits ends. */
export interface SuspendJob extends AttemptReference {
  /** Identifies this kind of operation. */
  readonly type: 'suspend-job';
  /** @internal Null unless the worker keeps the handler in memory. */
  readonly cached: CachedHandler | null;
}

/** @internal What a worker says about a handler that it keeps in memory while the job is suspended. */
export interface CachedHandler {
  /** The last ended wait that the worker knows of. If there is a later one, the job keeps running. */
  readonly seenSequence: number;
  /** The job resumes after this many ms even if no wait has ended. 0 for never. */
  readonly recheckMs: number;
}

/** Makes a suspended job ready, because its handler has continued without the end of a wait. */
export interface ResumeJob extends JobReference {
  /** Identifies this kind of operation. */
  readonly type: 'resume-job';
  /** The claim under which the job was suspended. */
  readonly claim: number;
}

/** Asks an unfinished job to cancel itself. */
export interface RequestCancel extends JobReference {
  /** Identifies this kind of operation. */
  readonly type: 'request-cancel';
  /** @internal Set by a structured parent. Unless the job has a history, it gets no further attempt (rule J12). */
  readonly isFinal?: boolean;
}

/** Gives a failed job all its attempts again. */
export interface RetryJob extends JobReference {
  /** Identifies this kind of operation. */
  readonly type: 'retry-job';
}

/** Ends the delay of a job, or the earliest sleep of a suspended one. */
export interface RunJobNow extends JobReference {
  /** Identifies this kind of operation. */
  readonly type: 'run-job-now';
}

/** Deletes a job. An unfinished one is thereby canceled. */
export interface RemoveJob extends JobReference {
  /** Identifies this kind of operation. */
  readonly type: 'remove-job';
  /** The state that the job must be in. `ended` is `failed` or `done`. */
  readonly state: JobState | 'ended' | 'any';
  /** If not null, a job that was added after this revision stays. */
  readonly addedByRevision: number | null;
  /** Whether the job is deleted even if it has a compensation due. */
  readonly force?: boolean;
}

/** The ways in which a worker ends an attempt. */
export type AttemptEnd = CompleteJob | FailJob | ReleaseJob | SuspendJob;
export type JobEventOperation = AttemptEnd | ResumeJob | RetryJob | RunJobNow | RemoveJob | RequestCancel;

/** The result of `op.complete()`, `op.fail()`, `op.release()`, `op.retry()`, `op.runNow()` and `op.requestCancel()`. */
export interface JobChanged {
  /** Identifies this kind of result. */
  readonly type: 'job-changed';
  /** The state that the operation put the job in, before any dispatch. Null if it did nothing. */
  readonly state: JobState | 'removed' | null;
  /** How many signals a completed job had not received. Missing if there were none. */
  readonly unreadSignals?: number;
  /** @internal Set if the job was already as the operation leaves it, so that no key was written. */
  readonly isUnchanged?: true;
}

/** Options of `op.retry()`, `op.runNow()` and `op.requestCancel()`. */
export interface JobChangeOptions {
  /**
   * If the job does not exist or is in another state, the transaction fails with KVD_CONDITION_FALSE and changes nothing.
   * With `false`, the other operations are applied all the same. Default: true.
   */
  readonly required?: boolean | undefined;
}

/** Options of the operations that end an attempt. */
export interface AttemptOptions extends JobChangeOptions {
  /**
   * Only if the job is still running under this claim, which `queue.get()` returns. An explicit undefined, which is the
   * claim of a job that is not running, is refused. Default: whichever attempt runs.
   */
  readonly claim?: number | undefined;
}

/** Options of `op.complete()`. */
export interface CompleteOptions extends AttemptOptions {
  /** The job's result: any JSON value. Default: none. */
  readonly result?: unknown;
  /** Only if the job has received all signals that were sent to it. Default: false. */
  readonly ifSignalsRead?: boolean | undefined;
}

/** Options of `op.fail()`. */
export interface FailOptions extends AttemptOptions {
  /** The error of the attempt. Its first 4,000 characters are kept. Default: 'it failed'. */
  readonly error?: string | undefined;
  /** Fails the job even if it has attempts left. Default: false. */
  readonly permanent?: boolean | undefined;
}

/** Options of `op.release()`. */
export interface ReleaseJobOptions extends AttemptOptions {
  /** The job does not start again until this many ms have passed. Default: 0. */
  readonly delayMs?: number | undefined;
}

export function checkFlag(name: string, value: unknown): boolean {
  if (typeof value === 'boolean') return value;
  throw new KvdError('KVD_BAD_REQUEST', `${name}: expected true or false`);
}

function jobOf(reference: QueueReference, id: string, { required = true }: JobChangeOptions): JobReference {
  const queue = queueNameOf(reference);
  checkName('queue', queue);
  checkGivenJobId(id);
  return { queue, id, required: checkFlag('required', required) };
}

function attemptOf(queue: QueueReference, id: string, options: AttemptOptions): AttemptReference {
  checkNotUndefined(options, 'claim', 'to end whichever attempt runs');
  const { claim = 0 } = options;
  if (!Number.isSafeInteger(claim) || claim < 0)
    throw new KvdError('KVD_BAD_REQUEST', `claim: ${String(claim)} is not the claim of a running job`);
  return { ...jobOf(queue, id, options), claim, byWorker: false };
}

/** Builds the operations that end one attempt. It does not validate the reference, which comes from the cluster. */
export const attemptEnd = {
  /** `result` is JSON text, or empty for none. */
  complete: (
    { queue, id, claim, required, byWorker }: AttemptReference,
    result: string,
    defaultKeepMs = 0,
    resultError = '',
  ): CompleteJob => ({
    type: 'complete-job',
    queue,
    id,
    required,
    claim,
    byWorker,
    result: result === '' ? NOTHING : Buffer.from(result),
    resultError,
    defaultKeepMs,
    ifSignalsRead: false,
  }),
  fail: (attempt: AttemptReference, error: string, permanent: boolean, cause = ''): FailJob => ({
    type: 'fail-job',
    ...attempt,
    error: Buffer.from(JSON.stringify(error.slice(0, ERROR_LENGTH_MAX))),
    permanent,
    cause,
  }),
  release: (attempt: AttemptReference, delayMs = 0): ReleaseJob => {
    if (typeof delayMs !== 'number' || !(delayMs >= 0 && delayMs <= JOB_DELAY_MS_MAX))
      throw new KvdError(
        'KVD_BAD_REQUEST',
        `delayMs: ${String(delayMs)} is not a number of ms from 0 to ${JOB_DELAY_MS_MAX}`,
      );
    return { type: 'release-job', ...attempt, delayMs: Math.ceil(delayMs) };
  },
  suspend: (attempt: AttemptReference, cached: CachedHandler | null = null): SuspendJob => ({
    type: 'suspend-job',
    ...attempt,
    cached,
  }),
};

function buildComplete(queue: QueueReference, id: string, options?: CompleteOptions): CompleteJob {
  const names = ['claim', 'required', 'result', 'ifSignalsRead'] as const;
  const { result, ifSignalsRead = false } = checkOptionNames('complete', options ?? {}, names);
  const json = result === undefined ? '' : writeJson(result, 'result');
  return {
    ...attemptEnd.complete(attemptOf(queue, id, options ?? {}), json),
    ifSignalsRead: checkFlag('ifSignalsRead', ifSignalsRead),
  };
}

function buildFail(queue: QueueReference, id: string, options?: FailOptions): FailJob {
  const names = ['claim', 'required', 'error', 'permanent'] as const;
  const { error = 'it failed', permanent = false } = checkOptionNames('fail', options ?? {}, names);
  if (typeof error !== 'string') throw new KvdError('KVD_BAD_REQUEST', 'error: expected a string');
  return attemptEnd.fail(attemptOf(queue, id, options ?? {}), error, checkFlag('permanent', permanent));
}

function buildRelease(queue: QueueReference, id: string, options?: ReleaseJobOptions): ReleaseJob {
  const { delayMs } = checkOptionNames('release', options ?? {}, ['claim', 'required', 'delayMs']);
  return attemptEnd.release(attemptOf(queue, id, options ?? {}), delayMs);
}

function buildRetry(queue: QueueReference, id: string, options?: JobChangeOptions): RetryJob {
  return { type: 'retry-job', ...jobOf(queue, id, checkOptionNames('retry', options ?? {}, ['required'])) };
}

function buildRunNow(queue: QueueReference, id: string, options?: JobChangeOptions): RunJobNow {
  return {
    type: 'run-job-now',
    ...jobOf(queue, id, checkOptionNames('runNow', options ?? {}, ['required'])),
  };
}

function buildRequestCancel(queue: QueueReference, id: string, options?: JobChangeOptions): RequestCancel {
  return {
    type: 'request-cancel',
    ...jobOf(queue, id, checkOptionNames('requestCancel', options ?? {}, ['required'])),
  };
}

/** The parser of a JSON form that has the fields `queue`, `id` and the builder's options. */
export function readerOf<Operation>(
  build: (queue: string, id: string, options: object) => Operation,
  optionNames: readonly string[],
): (fields: JsonObject) => Operation {
  return (fields) => {
    const queue = readName(fields, 'queue');
    const id = readName(fields, 'id');
    const read = (name: string): unknown =>
      name === 'claim' || name === 'delayMs' ? fields.nonNegativeInteger(name) : fields.take(name);
    const options = optionNames.filter((name) => fields.has(name)).map((name) => [name, read(name)]);
    fields.end(['queue', 'id', ...optionNames].join(', '));
    return build(queue, id, Object.fromEntries(options) as object);
  };
}

const stateCodec = optional(stringEnum<JobState | 'removed'>('state of a job', [...JOB_STATES, 'removed']));
const unchangedCodec = bool('isUnchanged');

const result: ResultDescription<JobChanged> = {
  type: 'job-changed',
  number: 11,
  fields: codec<JobChanged>(
    (out, { state, unreadSignals = 0, isUnchanged = false }) => {
      stateCodec.write(out, state);
      out.uint(unreadSignals);
      unchangedCodec.write(out, isUnchanged);
    },
    (reader) => {
      const changed = { type: 'job-changed', state: stateCodec.read(reader) } as const;
      const unreadSignals = reader.readUint('unread signals');
      const isUnchanged = unchangedCodec.read(reader);
      return { ...changed, ...(unreadSignals > 0 && { unreadSignals }), ...(isUnchanged && { isUnchanged }) };
    },
    3,
  ),
  json: ({ state, unreadSignals }) => ({
    jobState: state,
    ...(unreadSignals !== undefined && { unreadSignals }),
  }),
  hasChanged: ({ state, isUnchanged }) => state !== null && !isUnchanged,
};

const jobFields = { queue: nameCodec('queue'), id: jobId, required: bool('required') };
export const attemptFields = { ...jobFields, claim: uint('claim'), byWorker: bool('byWorker') };

/** What the descriptions of these operations have in common. */
function describe<Operation extends JobEventOperation>(
  number: number,
  fields: Fields<Omit<Operation, 'type'>>,
): Pick<OperationDescription<Operation, JobChanged>, 'encodings' | 'requiredPermissions' | 'result'> {
  return {
    encodings: [{ number, clusterVersion: versionOf('job-life-cycle'), fields }],
    requiredPermissions: ({ queue }) => [newKeyPermission(queuePrefix(queue))],
    result,
  };
}

export const completeJob = {
  ...describe<CompleteJob>(23, {
    ...attemptFields,
    result: boundedBytes('result of a job', JOB_DATA_BYTES_MAX),
    resultError: message('error of a result', RESULT_ERROR_BYTES_MAX),
    defaultKeepMs: bounded('keepMs', 0, JOB_DELAY_MS_MAX),
    ifSignalsRead: bool('ifSignalsRead'),
  }),
  json: { complete: readerOf(buildComplete, ['claim', 'required', 'result', 'ifSignalsRead']) },
  build: {
    /** Completes a running job, which is then retained for its own `keepMs`. */
    complete: buildComplete,
  },
} satisfies OperationDescription<CompleteJob, JobChanged>;

const failureFields = {
  ...attemptFields,
  error: boundedBytes('error of a job', JOB_DATA_BYTES_MAX),
  permanent: bool('permanent'),
  cause: message('cause of an error', ERROR_CAUSE_BYTES_MAX),
};

export const failJob = {
  ...describe<FailJob>(24, failureFields),
  encodings: [
    {
      number: 39,
      clusterVersion: versionOf('clean-cancellation'),
      fields: { ...failureFields, isCanceled: bool('isCanceled') },
      matches: (operation) => operation.isCanceled !== undefined,
    },
    { number: 24, clusterVersion: versionOf('job-life-cycle'), fields: failureFields },
  ],
  json: { fail: readerOf(buildFail, ['claim', 'required', 'error', 'permanent']) },
  build: {
    /** Fails the attempt of a running job. The job is retried after its own backoff, if it has attempts left. */
    fail: buildFail,
  },
} satisfies OperationDescription<FailJob, JobChanged>;

export const releaseJob = {
  ...describe<ReleaseJob>(25, { ...attemptFields, delayMs: bounded('delayMs', 0, JOB_DELAY_MS_MAX) }),
  json: { release: readerOf(buildRelease, ['claim', 'required', 'delayMs']) },
  build: {
    /** Returns a running job to its queue without using an attempt. */
    release: buildRelease,
  },
} satisfies OperationDescription<ReleaseJob, JobChanged>;

export const suspendJob = {
  ...describe<SuspendJob>(26, {
    ...attemptFields,
    cached: optional(
      record<CachedHandler>('cached handler', {
        seenSequence: uint('sequence'),
        recheckMs: bounded('recheckMs', 0, JOB_DELAY_MS_MAX),
      }),
    ),
  }),
  json: {},
  build: {},
} satisfies OperationDescription<SuspendJob, JobChanged>;

export const retryJob = {
  ...describe<RetryJob>(27, jobFields),
  json: { retry: readerOf(buildRetry, ['required']) },
  build: {
    /** Gives a failed job all its attempts again, as `queue.retry()` does. */
    retry: buildRetry,
  },
} satisfies OperationDescription<RetryJob, JobChanged>;

export const runJobNow = {
  ...describe<RunJobNow>(28, jobFields),
  json: { runNow: readerOf(buildRunNow, ['required']) },
  build: {
    /** Ends the delay of a job, or its earliest sleep, as `queue.runNow()` does. */
    runNow: buildRunNow,
  },
} satisfies OperationDescription<RunJobNow, JobChanged>;

const removalFields = {
  ...jobFields,
  state: stringEnum<RemoveJob['state']>('state of a job', [...JOB_STATES, 'ended', 'any']),
  addedByRevision: optional(uint('revision')),
};

export const removeJob = {
  ...describe<RemoveJob>(29, removalFields),
  encodings: [
    {
      number: 43,
      clusterVersion: versionOf('due-compensations'),
      fields: { ...removalFields, force: bool('force') },
      matches: (operation) => operation.force !== undefined,
    },
    { number: 29, clusterVersion: versionOf('job-life-cycle'), fields: removalFields },
  ],
  json: {},
  build: {},
} satisfies OperationDescription<RemoveJob, JobChanged>;

export const resumeJob = {
  ...describe<ResumeJob>(31, { ...jobFields, claim: uint('claim') }),
  json: {},
  build: {},
} satisfies OperationDescription<ResumeJob, JobChanged>;

export const requestCancel = {
  ...describe<RequestCancel>(32, jobFields),
  encodings: [
    {
      number: 38,
      clusterVersion: versionOf('final-cancellation'),
      fields: { ...jobFields, isFinal: bool('isFinal') },
      matches: (operation) => operation.isFinal !== undefined,
    },
    { number: 32, clusterVersion: versionOf('job-life-cycle'), fields: jobFields },
  ],
  json: { requestCancel: readerOf(buildRequestCancel, ['required']) },
  build: {
    /** Raises KVD_JOB_CANCELED in the handler of an unfinished job, as `queue.requestCancel()` does. */
    requestCancel: buildRequestCancel,
  },
} satisfies OperationDescription<RequestCancel, JobChanged>;
