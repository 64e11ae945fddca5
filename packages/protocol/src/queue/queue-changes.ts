/** The keys of a queue, and the transactions with which the client and the HTTP API manage it (JOBS.md). Pure. */
import type { Compare } from '../commands/commands.js';
import type { TxnParts } from '../commands/txn-codec.js';
import { KvdError } from '../errors.js';
import { writeJson } from '../json/json-text.js';
import type { EnqueueOptions } from '../operations/enqueue.js';
import type { JobState, JobTarget, MoveJobOptions } from '../operations/move-job.js';
import { op, type TxnOperation } from '../operations/operations.js';
import { type JobRecord, type QueueLimit, queuePrefix, stepKey, stepsPrefix } from './queues.js';
import { checkTimetable, hasScheduleEnded, scheduledJobId, type Timetable } from './schedules.js';
import { checkOptionNames } from '../text/option-names.js';

/** The options of the jobs that a schedule adds. */
export type ScheduleOptions = Omit<EnqueueOptions, 'id' | 'delayMs' | 'startMs'>;

/** The state transition with which a worker ends its hold on a job. */
export interface JobTransition extends MoveJobOptions {
  readonly to: JobTarget;
}

/** The order in which jobs of all states are listed. */
export const LISTED_STATES: readonly JobState[] = ['running', 'waiting', 'delayed', 'failed', 'done'];

/** The prefix of the reason that is recorded in the history when a job is canceled. Clients match it. */
export const CANCELLED = 'the job was cancelled';
/** The error of a job whose last attempt was never ended by its worker. It is stored with the job. */
export const LAST_WORKER_GONE =
  'the worker of the last attempt is gone: it crashed, was cut off from the cluster, or was blocked for longer than its ttlMs';

/** The maximum backoff between attempts. */
const BACKOFF_MS_MAX = 24 * 3_600_000;
/** The maximum number of characters kept of an attempt's error. */
const ERROR_LENGTH_MAX = 4_000;

/** Returns the transition for a job after a failed attempt: a retry with exponential backoff, or final failure. */
export function afterFailure(
  { attempts, backoffMs }: JobRecord,
  attempt: number,
  error: string,
): JobTransition {
  const value = error.slice(0, ERROR_LENGTH_MAX);
  if (attempt >= attempts) return { to: 'failed', value };
  return {
    to: 'delayed',
    value,
    delayMs: backoffMs && Math.min(backoffMs * 2 ** (attempt - 1), BACKOFF_MS_MAX),
  };
}

/** The reason to record for a canceled job. Clients waiting for its result read it from the history. */
export function cancellationReason(reason = ''): string {
  return reason === '' ? CANCELLED : `${CANCELLED}: ${reason}`;
}

/**
 * The segment of a key after the queue's prefix. These names are stored; JOBS.md, "Keys", explains each. The less
 * obvious ones: `later` holds delayed jobs, `tries` counts attempts, `notes` holds progress, `scheduled` holds a
 * schedule's job data, and `said` a schedule as it was declared.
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

const txn = (compares: readonly Compare[], ...success: readonly TxnOperation[]): TxnParts => ({
  compares,
  success,
  failure: [],
});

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

  /** The prefix of the keys of a job's steps. */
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

  /** Deletes a failed job. Also works below cluster version 6. */
  removeFailed(id: string): TxnParts {
    return txn([this.has('failed', id)], ...this.deletes(id, 'failed', 'tries', 'job'));
  }

  /** Deletes a completed job that is still retained. */
  removeDone(id: string): TxnParts {
    return txn([this.has('done', id)], ...this.deletes(id, 'job'));
  }

  retry(id: string): TxnParts {
    return txn([this.has('failed', id)], op.moveJob(this.queue, id, 'waiting'));
  }

  /** Applies the operations if the job is still running with this claim (the revision of its dispatch). */
  ifClaimed(id: string, claim: number, ...operations: readonly TxnOperation[]): TxnParts {
    const key = Buffer.from(this.keyOf('running', id));
    return txn([{ key, target: 'mod-revision', comparison: '=', number: claim }], ...operations);
  }

  pause(isPaused: boolean): TxnParts {
    const key = `${this.prefix}paused`;
    return txn([], isPaused ? op.put(key, '') : op.delete(key));
  }

  limit(limit: QueueLimit | null): TxnParts {
    const key = `${this.prefix}limit`;
    if (limit === null) return txn([], op.delete(key));
    const { jobs, perMs } = checkOptionNames('a limit', limit, ['jobs', 'perMs']);
    for (const [name, value] of Object.entries({ jobs, perMs }))
      if (!Number.isSafeInteger(value) || value < 1)
        throw new KvdError('KVD_BAD_REQUEST', `${name}: ${value} is not a positive integer`);
    return txn([], op.put(key, JSON.stringify({ jobs, perMs })));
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
    const { attempts, backoffMs, priority, attemptTimeoutMs, keepMs, ...others } = options;
    const [unknown] = Object.keys(others);
    if (unknown !== undefined)
      throw new KvdError('KVD_BAD_REQUEST', `the jobs of a schedule have no option '${unknown}'`);
    // Rejects data and options that would not be valid for a job.
    for (const each of [id, scheduledJobId(id, 0)]) op.enqueue(this.queue, data, { ...options, id: each });
    const jobOptions = { attempts, backoffMs, priority, attemptTimeoutMs, keepMs: keepMs || undefined };
    const record = JSON.stringify({ ...checkTimetable(timetable, nowMs), ...jobOptions });
    const declared = op.put(this.keyOf('said', id), record);
    const putData = op.put(this.keyOf('scheduled', id), writeJson(data, 'data'));
    return {
      compares: [
        this.has('schedule', id),
        { key: declared.key, target: 'value', comparison: '=', value: declared.value },
      ],
      success: [putData],
      failure: [putData, declared, op.put(this.keyOf('schedule', id), record)],
    };
  }

  /**
   * Commit this before `schedule()`, which then starts an ended schedule afresh although it is declared as before.
   * `stored` is the value of the schedule's key. Null: the schedule has not ended, so there is nothing to commit.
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

  deletes(id: string, ...kinds: readonly QueueKeyKind[]): readonly TxnOperation[] {
    return kinds.map((kind) => op.delete(this.keyOf(kind, id)));
  }

  private has(kind: QueueKeyKind, id: string, exists = true): Compare {
    return { key: Buffer.from(this.keyOf(kind, id)), target: 'exists', exists };
  }
}
