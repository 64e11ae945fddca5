/**
 * Builds the transactions with which the client and the HTTP API manage a job queue: cancel, retry, pause, rate limit,
 * schedules (JOBS.md). The caller commits them. No I/O.
 *
 * A queue is a set of ordinary keys under `kvd/queue/NAME/`. Job 7 has its data and options in `job/7`, and further
 * keys, such as `running/7` or `failed/7`, give its state. Deleting `job/7` removes the job from the queue.
 */
import type { Compare } from '../commands/commands.js';
import type { TxnParts } from '../commands/txn-codec.js';
import { KvdError } from '../errors.js';
import { writeJson } from '../json/json-text.js';
import { QUEUE_RECORD_BYTES_MAX } from '../limits.js';
import type { EnqueueOptions } from '../operations/enqueue.js';
import type { JobState, JobTarget, MoveJobOptions } from '../operations/move-job.js';
import { op, type TxnOperation } from '../operations/operations.js';
import {
  type JobRecord,
  type QueueConcurrency,
  type QueueLimit,
  queuePrefix,
  stepKey,
  stepsPrefix,
} from './queues.js';
import { checkTimetable, hasScheduleEnded, scheduledJobId, type Timetable } from './schedules.js';
import { checkOptionNames } from '../text/option-names.js';

/** A queue ignores a record above the limit, and each run of a schedule adds `lastMs`, `nextMs` or `skipped` to it. */
const SCHEDULE_BYTES_MAX = QUEUE_RECORD_BYTES_MAX - 128;

/** The options of the jobs that a schedule adds. */
export type ScheduleOptions = Omit<EnqueueOptions, 'id' | 'delayMs' | 'startMs'>;

/** The state that a worker moves a job to when an attempt ends, with the options of that move. */
export interface JobTransition extends MoveJobOptions {
  readonly to: JobTarget;
}

/** The order in which jobs of all states are listed. */
export const LISTED_STATES: readonly JobState[] = [
  'running',
  'waiting',
  'delayed',
  'suspended',
  'failed',
  'done',
];

/** The prefix of the reason that is recorded in the history when a job is canceled. Clients match it. */
export const CANCELLED = 'the job was cancelled';
/** The error of a job whose last attempt was never ended by its worker. It is stored with the job. */
export const LAST_WORKER_GONE =
  'the worker of the last attempt is gone: it crashed, was cut off from the cluster, or was blocked for longer than its ttlMs';

/** The maximum backoff between attempts, unless the job has `maxBackoffMs`. */
const BACKOFF_MS_MAX = 24 * 3_600_000;
/** The maximum number of characters kept of an attempt's error. */
const ERROR_LENGTH_MAX = 4_000;

/** Returns the transition for a job after a failed attempt: a retry with exponential backoff, or final failure. */
export function afterFailure(
  { attempts, backoffMs, maxBackoffMs = BACKOFF_MS_MAX }: JobRecord,
  attempt: number,
  error: string,
): JobTransition {
  const value = error.slice(0, ERROR_LENGTH_MAX);
  if (attempt >= attempts) return { to: 'failed', value };
  return {
    to: 'delayed',
    value,
    // A backoff of 0 stays 0. Multiplying would give NaN once the power overflows to Infinity.
    delayMs: backoffMs && Math.min(backoffMs * 2 ** (attempt - 1), maxBackoffMs),
  };
}

/** The reason to record for a canceled job. Clients waiting for its result read it from the history. */
export function cancellationReason(reason = ''): string {
  return reason === '' ? CANCELLED : `${CANCELLED}: ${reason}`;
}

/**
 * The segment of a key after the queue's prefix. These names are stored; JOBS.md, "Keys", explains each. The less
 * obvious ones:
 * - `ready`, `later`: the positions of waiting jobs, and of delayed jobs.
 * - `tries`, `notes`: a job's count of unsuccessful attempts, and its progress.
 * - `crashes`: the attempts of a job that ended with the loss of its worker.
 * - `started`, `offline`: the latest job that a worker has started, and a marker that its connection has closed.
 * - `schedule`: a schedule's definition, to which the leader adds the time of the next run.
 * - `said`: the same definition exactly as the application declared it, to detect whether it has changed.
 * - `scheduled`: the data of the jobs that a schedule adds.
 */
type QueueKeyKind =
  | 'job'
  | 'ready'
  | 'later'
  | 'running'
  | 'failed'
  | 'done'
  | 'tries'
  | 'notes'
  | 'crashes'
  | 'worker'
  | 'started'
  | 'offline'
  | 'schedule'
  | 'scheduled'
  | 'said';

/** A transaction that applies the operations if all `compares` hold, and otherwise does nothing. */
const txn = (compares: readonly Compare[], ...success: readonly TxnOperation[]): TxnParts => ({
  compares,
  success,
  failure: [],
});

/** The key names of one queue, and the transactions on those keys. */
export class QueueKeys {
  readonly prefix: string;

  /** @throws KvdError KVD_BAD_REQUEST, KVD_TOO_LARGE: the name is not a valid queue name */
  constructor(readonly queue: string) {
    this.prefix = queuePrefix(queue);
  }

  /** The key of a job, a worker or a schedule. Without an id, the prefix of all of this kind. */
  keyOf(kind: QueueKeyKind, id = ''): string {
    return `${this.prefix}${kind}/${id}`;
  }

  /** The prefix of the keys of a job's steps. A step is a named, saved result of one part of the job's work. */
  steps(id: string): string {
    return this.prefix + stepsPrefix(id);
  }

  /** The key of a step. Steps are numbered from 1, in the order in which they are stored. */
  step(id: string, number: number): string {
    return this.prefix + stepKey(id, number);
  }

  /** Deletes a job in any state. */
  remove(id: string): TxnParts {
    return txn([this.has('job', id)], ...this.deletes(id, 'job'));
  }

  /** Deletes a job unless it is done. */
  cancel(id: string): TxnParts {
    return txn([this.has('job', id), this.has('done', id, false)], ...this.deletes(id, 'job'));
  }

  /**
   * Deletes a failed job. It deletes each of the job's keys explicitly, so it also works in clusters older than version
   * 6.
   */
  removeFailed(id: string): TxnParts {
    return txn([this.has('failed', id)], ...this.deletes(id, 'failed', 'tries', 'job'));
  }

  /** Deletes a completed job that is still retained. */
  removeDone(id: string): TxnParts {
    return txn([this.has('done', id)], ...this.deletes(id, 'job'));
  }

  /** Moves a failed job back to `waiting`, with all its attempts. */
  retry(id: string): TxnParts {
    return txn([this.has('failed', id)], op.moveJob(this.queue, id, 'waiting'));
  }

  /** Ends the delay of a delayed job, or the earliest sleep of a suspended one. The result of the move says if it did. */
  runNow(id: string): TxnParts {
    return txn(
      [this.has('running', id, false), this.has('failed', id, false)],
      op.moveJob(this.queue, id, 'waiting'),
    );
  }

  /** Applies the operations if the job is still running under `claim`, the revision at which it was dispatched. */
  ifClaimed(id: string, claim: number, ...operations: readonly TxnOperation[]): TxnParts {
    const key = Buffer.from(this.keyOf('running', id));
    return txn([{ key, target: 'mod-revision', comparison: '=', number: claim }], ...operations);
  }

  /** Pauses or resumes the queue. */
  pause(isPaused: boolean): TxnParts {
    const key = `${this.prefix}paused`;
    return txn([], isPaused ? op.put(key, '') : op.delete(key));
  }

  /** Sets the queue's rate limit. Null removes it. */
  limit(limit: QueueLimit | null): TxnParts {
    const key = `${this.prefix}limit`;
    if (limit === null) return txn([], op.delete(key));
    const { jobs, perMs } = checkOptionNames('a limit', limit, ['jobs', 'perMs']);
    for (const [name, value] of Object.entries({ jobs, perMs }))
      if (!Number.isSafeInteger(value) || value < 1)
        throw new KvdError('KVD_BAD_REQUEST', `${name}: ${value} is not a positive integer`);
    return txn([], op.put(key, JSON.stringify({ jobs, perMs })));
  }

  /** Sets the queue's concurrency limits. Null, or a field that is left out, restores the default. */
  concurrency(limits: Partial<QueueConcurrency> | null): TxnParts {
    const key = `${this.prefix}concurrency`;
    const given = checkOptionNames('a concurrency limit', limits ?? {}, ['total', 'perGroup']);
    const total = given.total ?? null;
    const perGroup = given.perGroup ?? 1;
    for (const [name, value] of Object.entries({ total: total ?? 1, perGroup }))
      if (!Number.isSafeInteger(value) || value < 1)
        throw new KvdError('KVD_BAD_REQUEST', `${name}: ${value} is not a positive integer`);
    const isDefault = total === null && perGroup === 1;
    return txn([], isDefault ? op.delete(key) : op.put(key, JSON.stringify({ total, perGroup })));
  }

  /**
   * Creates or updates a schedule.
   *
   * Rule: a schedule that is declared again unchanged keeps its next run.
   * Why: applications declare their schedules at every start, and would otherwise postpone a job or skip one.
   */
  schedule(
    id: string,
    timetable: Timetable,
    data: unknown,
    options: ScheduleOptions,
    nowMs: number,
  ): TxnParts {
    const {
      attempts,
      backoffMs,
      priority,
      attemptTimeoutMs,
      keepMs,
      group,
      maxBackoffMs,
      ...unknownOptions
    } = options;
    const [unknownOption] = Object.keys(unknownOptions);
    if (unknownOption !== undefined)
      throw new KvdError('KVD_BAD_REQUEST', `the jobs of a schedule have no option '${unknownOption}'`);
    // Called only to validate: op.enqueue() throws if the data, the options or either id is not valid for a job.
    for (const jobId of [id, scheduledJobId(id, 0)]) op.enqueue(this.queue, data, { ...options, id: jobId });
    const jobOptions = {
      attempts,
      backoffMs,
      priority,
      attemptTimeoutMs,
      keepMs: keepMs || undefined,
      group,
      maxBackoffMs,
    };
    const definition = JSON.stringify({ ...checkTimetable(timetable, nowMs), ...jobOptions });
    const definitionBytes = Buffer.byteLength(definition);
    if (definitionBytes > SCHEDULE_BYTES_MAX)
      throw new KvdError(
        'KVD_BAD_REQUEST',
        `the cron expression and options take ${definitionBytes} bytes as JSON; the limit is ${SCHEDULE_BYTES_MAX}`,
      );
    const putDeclaration = op.put(this.keyOf('said', id), definition);
    const putData = op.put(this.keyOf('scheduled', id), writeJson(data, 'data'));
    return {
      // If the schedule exists and was declared identically, update only the job data. Otherwise rewrite all three
      // keys, which discards the stored time of the next run.
      compares: [
        this.has('schedule', id),
        { key: putDeclaration.key, target: 'value', comparison: '=', value: putDeclaration.value },
      ],
      success: [putData],
      failure: [putData, putDeclaration, op.put(this.keyOf('schedule', id), definition)],
    };
  }

  /**
   * A schedule ends when the leader finds no further run, and declaring it again unchanged would leave it ended. This
   * transaction deletes its `said` key, so that a following `schedule()` treats it as changed and restarts it. `stored`
   * is the current value of `schedule/ID`. Returns null if the schedule has not ended.
   */
  reopenSchedule(id: string, stored: string | undefined): TxnParts | null {
    if (stored === undefined || !hasScheduleEnded(stored)) return null;
    const key = Buffer.from(this.keyOf('schedule', id));
    return txn(
      [{ key, target: 'value', comparison: '=', value: Buffer.from(stored) }],
      ...this.deletes(id, 'said'),
    );
  }

  unschedule(id: string): TxnParts {
    return txn([this.has('schedule', id)], ...this.deletes(id, 'schedule', 'scheduled', 'said'));
  }

  /** The operations that delete the key `KIND/ID` for each of the kinds. */
  deletes(id: string, ...kinds: readonly QueueKeyKind[]): readonly TxnOperation[] {
    return kinds.map((kind) => op.delete(this.keyOf(kind, id)));
  }

  /** The condition that the key `KIND/ID` exists or, with `exists` false, that it does not. */
  private has(kind: QueueKeyKind, id: string, exists = true): Compare {
    return { key: Buffer.from(this.keyOf(kind, id)), target: 'exists', exists };
  }
}
