import { checkOptionNames, KvdError } from '@kvd/protocol';
import type { Compare } from '../commands/commands.js';
import type { TxnParts } from '../commands/txn-codec.js';
import { sortableDigits } from '../journal/journals.js';
import { writeJson } from '../json/json-text.js';
import { QUEUE_RECORD_BYTES_MAX } from '../limits.js';
import { checkGivenJobId } from '../operations/enqueue.js';
import type { RemoveJob } from '../operations/job-events.js';
import type { JobState } from './job-state.js';
import { hasChanged, op, type TxnOperation, type TxnOperationResult } from '../operations/operations.js';
import { type QueueConcurrency, type QueueLimit, queuePrefix, stepKey, stepsPrefix } from './queues.js';
import {
  checkTimetable,
  checkUnambiguousZone,
  hasScheduleEnded,
  isStoredAndOver,
  scheduledJobId,
  type Timetable,
} from './schedules.js';
import { type EnqueueOptions, SCHEDULE_OPTION_NAMES, type ScheduleOptions } from './job-options.js';

/** A queue ignores a record above the limit, and each run of a schedule adds its times and `skipped` to it. */
const SCHEDULE_BYTES_MAX = QUEUE_RECORD_BYTES_MAX - 128;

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

/** The error of an attempt that has timed out. It is stored with the job. */
export function attemptTimeoutMessage(timeoutMs: number): string {
  return `the attempt took longer than ${timeoutMs} ms`;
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
 * - `completed`: the jobs that a worker's latest completion has deleted.
 * - `schedule`: a schedule's definition, to which the leader adds the time of the next run.
 * - `said`: the same definition exactly as the application declared it, to detect whether it has changed.
 * - `scheduled`: the data of the jobs that a schedule adds.
 */
type QueueKeyKind =
  | 'job'
  | 'ready'
  | 'later'
  | 'running'
  | 'suspended'
  | 'resume'
  | 'failed'
  | 'done'
  | 'tries'
  | 'notes'
  | 'crashes'
  | 'worker'
  | 'started'
  | 'offline'
  | 'completed'
  | 'schedule'
  | 'scheduled'
  | 'said';

/** `drop` deletes a job that has ended, `cancel` one that is not done, and `remove` one in any state. */
export type JobCommand = 'cancel' | 'remove' | 'drop' | 'retry' | 'run-now' | 'request-cancel';

/** True if a transaction of `QueueKeys.change()` has had its effect. */
export function hasChangedJob({
  succeeded,
  results,
}: {
  readonly succeeded: boolean;
  readonly results: readonly { readonly type: string }[];
}): boolean {
  const [first] = results as readonly TxnOperationResult[];
  if (!succeeded || first === undefined) return false;
  // A repeated request to cancel writes nothing, but is in effect.
  return first.type === 'job-changed' ? first.state !== null : hasChanged(first);
}

export function isJobId(id: string): boolean {
  try {
    checkGivenJobId(id);
    return true;
  } catch {
    return false;
  }
}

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

  /**
   * The transaction with which an operator changes a job. `hasChangedJob()` tells whether it has had its effect.
   * @param onlyInState limits `remove` to a job in this state
   * @param force lets a deletion drop a compensation
   */
  change(command: JobCommand, id: string, onlyInState?: JobState, force = false): TxnParts {
    // The operations refuse an invalid id, whereas the caller expects to hear that there is no such job.
    if (!isJobId(id)) return txn([]);
    const { queue } = this;
    const removal = (state: RemoveJob['state']): RemoveJob => ({
      type: 'remove-job',
      queue,
      id,
      required: false,
      state,
      addedByRevision: null,
      ...(force && { force }),
    });
    switch (command) {
      case 'cancel':
        return txn([], op.cancel(queue, id, { force }));
      case 'remove':
        return txn([], removal(onlyInState ?? 'any'));
      case 'drop':
        return txn([], removal('ended'));
      case 'retry':
        return txn([], op.retry(queue, id, { required: false }));
      case 'request-cancel':
        return txn([], op.requestCancel(queue, id, { required: false }));
      case 'run-now':
        return txn([], op.runNow(queue, id, { required: false }));
    }
  }

  /** Applies the operations if the job is still running under `claim`, the revision at which it was dispatched. */
  ifClaimed(id: string, claim: number, ...operations: readonly TxnOperation[]): TxnParts {
    const key = Buffer.from(this.keyOf('running', id));
    return txn([{ key, target: 'mod-revision', comparison: '=', number: claim }], ...operations);
  }

  /** Records that a registered worker has started its jobs up to `claim`. A late report never overwrites a newer one. */
  reportStart(worker: string, claim: number): TxnParts {
    const { key, value } = op.put(this.keyOf('started', worker), sortableDigits(claim));
    return txn(
      [this.has('worker', worker), { key, target: 'value', comparison: '<', value }],
      op.put(key, value),
    );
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
   * Validates what does not depend on the time or on the stored schedule.
   * @throws KvdError KVD_BAD_REQUEST
   */
  checkSchedule(id: string, timetable: Timetable, data: unknown, options: ScheduleOptions): void {
    const unknownOption = Object.keys(options).find(
      (name) => !(SCHEDULE_OPTION_NAMES as readonly string[]).includes(name),
    );
    if (unknownOption !== undefined)
      throw new KvdError('KVD_BAD_REQUEST', `the jobs of a schedule have no option '${unknownOption}'`);
    // Called only to validate: op.enqueue() throws if the data, the options or either id is not valid for a job.
    for (const jobId of [id, scheduledJobId(id, 0)]) op.enqueue(this.queue, data, { ...options, id: jobId });
    checkTimetable(timetable, 0);
  }

  /**
   * The transactions that create or update a schedule that `checkSchedule()` has accepted, in order. `stored` is the
   * current value of `schedule/ID`.
   *
   * Rule: a schedule that is declared again unchanged keeps its next run, and one that has had its last run stays ended.
   * Why: applications declare their schedules at every start, and would otherwise postpone a job, skip one, or fail.
   */
  schedule(
    id: string,
    timetable: Timetable,
    data: unknown,
    options: ScheduleOptions,
    { stored, nowMs }: { readonly stored: string | undefined; readonly nowMs: number },
  ): readonly TxnParts[] {
    if (isStoredAndOver(timetable, stored, nowMs)) return [];
    const given: EnqueueOptions = { ...options, keepMs: options.keepMs || undefined };
    const jobOptions = Object.fromEntries(SCHEDULE_OPTION_NAMES.map((name) => [name, given[name]]));
    const definition = JSON.stringify({ ...checkTimetable(timetable, nowMs), ...jobOptions });
    const definitionBytes = Buffer.byteLength(definition);
    if (definitionBytes > SCHEDULE_BYTES_MAX)
      throw new KvdError(
        'KVD_BAD_REQUEST',
        `the cron expression and options take ${definitionBytes} bytes as JSON; the limit is ${SCHEDULE_BYTES_MAX}`,
      );
    checkUnambiguousZone(timetable, stored);
    const putDeclaration = op.put(this.keyOf('said', id), definition);
    const putData = op.put(this.keyOf('scheduled', id), writeJson(data, 'data'));
    const declare: TxnParts = {
      // If the schedule exists and was declared identically, update only the job data. Otherwise rewrite all three
      // keys, which discards the stored time of the next run.
      compares: [
        this.has('schedule', id),
        { key: putDeclaration.key, target: 'value', comparison: '=', value: putDeclaration.value },
      ],
      success: [putData],
      failure: [putData, putDeclaration, op.put(this.keyOf('schedule', id), definition)],
    };
    return [...this.reopenSchedule(id, stored), declare];
  }

  /**
   * A schedule ends when the leader finds no further run, and declaring it again unchanged would leave it ended. This
   * transaction deletes its `said` key, so that a following `schedule()` treats it as changed and restarts it.
   */
  private reopenSchedule(id: string, stored: string | undefined): readonly TxnParts[] {
    if (stored === undefined || !hasScheduleEnded(stored)) return [];
    const { key, value } = op.put(this.keyOf('schedule', id), stored);
    return [txn([{ key, target: 'value', comparison: '=', value }], op.delete(this.keyOf('said', id)))];
  }

  unschedule(id: string): TxnParts {
    const kinds = ['schedule', 'scheduled', 'said'] as const;
    return txn([this.has('schedule', id)], ...kinds.map((kind) => op.delete(this.keyOf(kind, id))));
  }

  /** The condition that the key `KIND/ID` exists. */
  private has(kind: QueueKeyKind, id: string): Compare {
    return { key: Buffer.from(this.keyOf(kind, id)), target: 'exists', exists: true };
  }
}
