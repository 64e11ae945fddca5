/**
 * The `move-job` operation of a transaction: completes or fails a job, or returns it to its queue (JOBS.md). To remove
 * a job instead, delete its key `kvd/queue/NAME/job/ID`. This file describes the operation's wire format (`number` is a
 * type number), permissions, JSON form and client builder; see operation.ts.
 */
import { boundedBytes } from '../commands/command-fields.js';
import { versionOf } from '../cluster-version.js';
import { checkNotUndefined } from './arguments.js';
import { KvdError } from '../errors.js';
import { type JsonObject, rejectField } from '../json/json-object.js';
import { writeJson } from '../json/json-text.js';
import { checkName, nameCodec } from '../journal/journals.js';
import { JOB_DATA_BYTES_MAX, JOB_DELAY_MS_MAX } from '../limits.js';
import { bool, uint, stringEnum } from '../msgpack/codec.js';
import { queuePrefix } from '../queue/queues.js';
import { newKeyPermission } from '../auth/required-permission.js';
import { queueNameOf, type QueueReference } from '../queue/queue-reference.js';
import { checkOptionNames } from '../text/option-names.js';
import { bounded, checkGivenJobId, jobId, readName } from './enqueue.js';
import type { OperationDescription, ResultDescription } from './operation.js';

/**
 * The state of a job. A `waiting` job waits for a worker, or for earlier jobs of its group. A `delayed` job waits for its
 * start time or its next attempt. A `running` job is held by a worker. A `suspended` job sleeps, or waits for a signal or
 * a child job. A `failed` job has exhausted its attempts, and a `done` job has completed.
 *
 * These events change the state. In any other state, an event has no effect.
 *
 * | event | caused by | from | to |
 * |---|---|---|---|
 * | due | the end of a delay or a backoff | `delayed` | `waiting` |
 * | dispatch | a worker with free capacity | `waiting` | `running` |
 * | complete | a handler that returns, `job.finish()`, `op.complete()` | `running` | `done` |
 * | fail | a handler that throws, `op.fail()` | `running` | `delayed`, or `failed` if the attempt was the last or the failure is permanent |
 * | time out | `attemptTimeoutMs` | `running` | `delayed`, or `failed` if the attempt was the last |
 * | worker lost | the end of the worker's lease | `running` | `waiting`, or `failed` if the crash used up the last attempt |
 * | release | `job.release()`, `op.release()`, the shutdown of a worker | `running` | `waiting`, or `delayed` with `delayMs` |
 * | suspend | a handler that awaits a sleep, a signal or a child job | `running` | `suspended`, or `waiting` if a wait has ended meanwhile |
 * | wait ends | a signal, a timer, the end of a child job | `suspended` | `waiting` |
 * | run now | `runNow()`, `op.runNow()` | `delayed`, or `suspended` in a sleep | `waiting` |
 * | retry | `retry()`, `retryAll()`, `op.retry()` | `failed` | `waiting` |
 * | cancel | `cancel()`, `op.cancel()` | any state but `done` | deleted |
 * | remove | `clear()`; `drop()` for a job that is `done` or `failed` | any state | deleted |
 * | retention ends | `keepMs`, `keepFailedMs` | `done`, `failed` | deleted |
 */
export type JobState = 'waiting' | 'delayed' | 'running' | 'suspended' | 'failed' | 'done';

/**
 * The states that a job can be moved to. `waiting`: the job may start immediately, a failed job gets all its attempts
 * again, and a suspended job ends its sleep. `delayed`: an attempt has failed, and the next one starts after a delay.
 * `suspended`: the job runs again when one of its waits has ended.
 */
export type JobTarget = Exclude<JobState, 'running'>;

// A state's index is its number on the wire. '' marks an unused number. `suspended` requires capability `workflows`.
export const OLD_JOB_STATES = ['', 'waiting', 'delayed', 'running', 'failed', 'done'] as const;
const STATES = [...OLD_JOB_STATES, 'suspended'] as const;
const OLD_TARGETS = ['', 'waiting', 'delayed', 'failed', 'done'] as const;
const TARGETS = [...OLD_TARGETS, 'suspended'] as const;

/** Moves a job to another state. Only a running job can move to a state other than `waiting`. */
export interface MoveJob extends Required<Omit<MoveJobOptions, 'value'>> {
  /** Identifies this kind of operation. */
  readonly type: 'move-job';
  /** The name of the queue. */
  readonly queue: string;
  /** The id of the job. */
  readonly id: string;
  /** The job's new state. */
  readonly to: JobTarget;
  /** The job's result or error, as JSON in UTF-8. Empty if there is none. */
  readonly value: Uint8Array;
}

/**
 * Options of `op.moveJob()`.
 *
 * That operation names the next state itself. Unlike `op.complete()` and `op.fail()`, it ignores the job's own backoff
 * and `keepMs`. Its result has `moved: false` if the move is not possible.
 */
export interface MoveJobOptions {
  /**
   * Moves the job only if it is still running under this claim. A claim identifies one dispatch of the job to a worker:
   * it is the `modRevision` of the job's key `running/ID`. Default: unconditional.
   */
  readonly claim?: number;
  /** The delay in ms, when moving to `delayed`. In clusters of version 7 or later, also when moving to `waiting`. */
  readonly delayMs?: number;
  /** With `done`: how long the job and its id are retained, in ms. */
  readonly keepMs?: number;
  /** The job's result when moving to `done`; otherwise the error of the last attempt. Any JSON value. Default: none. */
  readonly value?: unknown;
}

/** The result of `op.moveJob()`. */
export interface JobMoved {
  /** Identifies this kind of result. */
  readonly type: 'job-moved';
  /** False if there is no such job, or another worker holds it. */
  readonly moved: boolean;
}

/** How the result is encoded: `number` is its type number on the wire, and `json` its form in a JSON response. */
const result: ResultDescription<JobMoved> = {
  type: 'job-moved',
  number: 7,
  fields: { moved: bool('moved') },
  json: ({ moved }) => ({ moveJob: moved }),
  hasChanged: ({ moved }) => moved,
};

const OPTIONS = ['claim', 'delayMs', 'keepMs', 'value'] as const;

function buildMoveJob(
  reference: QueueReference,
  id: string,
  to: JobTarget,
  options?: MoveJobOptions,
): MoveJob {
  const { claim = 0, delayMs = 0, keepMs = 0, value } = checkOptionNames('moveJob', options ?? {}, OPTIONS);
  checkNotUndefined(options ?? {}, 'claim', 'to move the job under any claim');
  const queue = queueNameOf(reference);
  checkName('queue', queue);
  checkGivenJobId(id);
  if (!TARGETS.slice(1).includes(to)) throw new KvdError('KVD_BAD_REQUEST', `cannot move a job to '${to}'`);
  const json = value === undefined ? '' : writeJson(value, 'value');
  return { type: 'move-job', queue, id, to, claim, delayMs, keepMs, value: Buffer.from(json) };
}

/** Parses the fields of `{ "moveJob": { "queue": "mail", "id": "7", "to": "done" } }` in a JSON transaction. */
function readMoveJobJson(fields: JsonObject): MoveJob {
  const queue = readName(fields, 'queue');
  const id = readName(fields, 'id');
  const to = fields.take('to') as JobTarget;
  if (!TARGETS.slice(1).includes(to))
    rejectField(fields.pathOf('to'), `must be one of ${TARGETS.slice(1).join(', ')}`);
  const integerOrZero = (name: string) => (fields.has(name) ? fields.nonNegativeInteger(name) : 0);
  const options = {
    claim: integerOrZero('claim'),
    delayMs: integerOrZero('delayMs'),
    keepMs: integerOrZero('keepMs'),
    value: fields.take('value'),
  };
  // Rejects any other field. The argument lists the valid ones, for the error message.
  fields.end('queue, id, to, claim, delayMs, keepMs, value');
  return buildMoveJob(queue, id, to, options);
}

/** The codecs in wire order. Their string arguments name the fields in error messages. */
const moveFields = {
  queue: nameCodec('queue'),
  id: jobId,
  to: stringEnum<JobTarget>('target of a job', OLD_TARGETS),
  claim: uint('claim'),
  delayMs: bounded('delayMs', 0, JOB_DELAY_MS_MAX),
  keepMs: bounded('keepMs', 0, JOB_DELAY_MS_MAX),
  value: boundedBytes('result of a job', JOB_DATA_BYTES_MAX),
};

export const moveJob = {
  encodings: [
    {
      number: 15,
      clusterVersion: versionOf('workflows'),
      fields: { ...moveFields, to: stringEnum<JobTarget>('target of a job', TARGETS) },
      matches: ({ to }) => to === 'suspended',
    },
    { number: 10, clusterVersion: versionOf('jobs'), fields: moveFields },
  ],
  requiredPermissions: ({ queue }) => [newKeyPermission(queuePrefix(queue))],
  result,
  json: {
    moveJob: readMoveJobJson,
  },
  build: {
    /**
     * Moves a job to another state, ignoring its own backoff and `keepMs`. Prefer `op.complete()`, `op.fail()`,
     * `op.release()`, `op.retry()` and `op.runNow()`, which follow the job's options.
     */
    moveJob: buildMoveJob,
  },
} satisfies OperationDescription<MoveJob, JobMoved>;

export { STATES as JOB_STATES };
