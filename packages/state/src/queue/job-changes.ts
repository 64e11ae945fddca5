/**
 * Computes the key changes with which a transaction (job-operations.ts) adds a job, or moves it to another state. No I/O.
 *
 * A job's options and data are in `job/ID`, below `kvd/queue/NAME/`. Its state is given by one more key:
 * `ready/POSITION` (waiting), `later/TIME-POSITION` (delayed), `running/ID`, `suspended/ID`, `failed/ID` or `done/ID`
 * (JOBS.md, "Keys"). A move deletes the old state key and writes the new one. POSITION is the job's place in the
 * queue order.
 */
import { type Enqueue, jobPositionKey, type MoveJob, supports } from '@kvd/protocol';
import {
  type BlockedJob,
  type DelayedJob,
  type FailedJob,
  type GroupMember,
  type RunningJob,
  stateKeyOf,
  type SuspendedJob,
} from './indexed-job.js';
import { fromKeyString } from './queue-keys.js';
import { formatPosition, positionFields, type QueuePosition } from './queue-position.js';

/** A result is retained for at least this long, even if the job id becomes reusable immediately. */
const RESULT_RETENTION_MIN_MS = 60_000;

/**
 * The value of `job/ID`, which is `{"data":DATA,OPTIONS}`. The client's data is copied without being parsed. `addedMs` is
 * null, and omitted, in clusters so old that some replicas would not write it.
 */
export function jobRecordOf(
  { data, attempts, backoffMs, terms, group = null, maxBackoffMs = null }: Omit<Enqueue, 'type'>,
  addedMs: number | null,
): Buffer {
  // `terms` holds the job's further options.
  const { attemptTimeoutMs = 0, keepMs = 0 } = terms ?? {};
  // JSON omits the fields that are undefined.
  const fields = {
    // These come first, because `parseAttempts()` reads only the end of the record.
    group: group ?? undefined,
    maxBackoffMs: maxBackoffMs ?? undefined,
    attempts,
    backoffMs,
    attemptTimeoutMs: attemptTimeoutMs > 0 ? attemptTimeoutMs : undefined,
    keepMs: keepMs > 0 ? keepMs : undefined,
    addedMs: addedMs ?? undefined,
  };
  return surround('{"data":', data, `,${jsonWithoutBraces(fields)}}`);
}

/** The value of `group/ID`. */
export function groupValue({ group, position, dueMs, readyPosition }: Omit<GroupMember, 'id'>): Buffer {
  const { place, order } = positionFields(position);
  // JSON omits the fields that are undefined.
  const fields = {
    group: fromKeyString(group),
    place,
    order,
    dueMs: dueMs > 0 ? dueMs : undefined,
    ready: readyPosition === null ? undefined : Number(readyPosition.sequence),
  };
  return Buffer.from(JSON.stringify(fields));
}

/** A key relative to the queue's prefix, and its new value. Null deletes the key. */
export type KeyChange = readonly [key: string, value: Uint8Array | null];

/** A job that is about to move to another state, and what the move depends on. */
export interface MovedJob {
  readonly job: BlockedJob | DelayedJob | RunningJob | FailedJob;
  /** The position that it gets if it is requeued. */
  readonly position: QueuePosition;
  /** The number of attempts that have ended so far. */
  readonly tries: number;
  readonly wallMs: number;
  /** True if the cluster version at the slot supports capability `strict-queues`. */
  readonly isStrict: boolean;
  /** The job's key `group/ID`, if it has a group. */
  readonly member: GroupMember | undefined;
  /** True if the job has a parent or pending waits. */
  readonly isLinked: boolean;
}

/**
 * Returns the changes that move the job to the state `to`. `value` is the job's error or result as JSON, or empty for
 * none; it is copied without being parsed. `keepMs` is how long a done job reserves its id. `clientId` is the job's id
 * as ordinary text, whereas `job.id` has one character per UTF-8 byte.
 */
export function changesOfMove(
  { to, delayMs, keepMs, value, id: clientId }: MoveJob,
  { job, position, tries, wallMs, isStrict, member, isLinked }: MovedJob,
): readonly KeyChange[] {
  const { id } = job;
  const oldKey = stateKeyOf(job);
  const leaveOldState: KeyChange = [oldKey, null];
  const requeueAt = (dueMs: number): KeyChange => [
    jobPositionKey(formatPosition(position), dueMs),
    Buffer.from(clientId),
  ];
  // A due time of 0 puts the job under `ready/`, and any other time under `later/`.
  const dueMs = delayMs === 0 ? 0 : wallMs + delayMs;
  const startMs = job.state === 'running' ? job.startMs : undefined;
  switch (to) {
    case 'waiting': {
      // A failed job that is retried starts with fresh counters.
      const counters = isStrict ? ['tries', 'crashes'] : ['tries'];
      const reset = job.state === 'failed' ? counters.map((kind): KeyChange => [`${kind}/${id}`, null]) : [];
      // Rule J1: a job that holds no slot of its group stays blocked, or becomes so, until it is admitted.
      if (member !== undefined && (job.state === 'failed' || job.state === 'blocked')) {
        const block: KeyChange = [`group/${id}`, groupValue({ ...member, dueMs, readyPosition: null })];
        return job.state === 'blocked' ? [block] : [leaveOldState, ...reset, block];
      }
      const requeue = requeueAt(isStrict ? dueMs : 0);
      // If a delayed job is delayed again to the same time, its key stays the same and must not be deleted.
      return requeue[0] === oldKey ? [requeue] : [leaveOldState, ...reset, requeue];
    }
    // An attempt has failed, and the job is retried after a backoff.
    case 'delayed':
      return [
        leaveOldState,
        [`tries/${id}`, Buffer.from(String(tries + 1))],
        [`error/${id}`, value],
        requeueAt(dueMs),
      ];
    case 'suspended':
      return [leaveOldState, [`suspended/${id}`, Buffer.from(JSON.stringify(positionFields(position)))]];
    case 'failed': {
      const fields = jsonWithoutBraces({ failedMs: wallMs, ...positionFields(position), startMs });
      const error = value.length === 0 ? Buffer.from('null') : value;
      return [leaveOldState, [`failed/${id}`, surround('{"error":', error, `,${fields}}`)]];
    }
    case 'done': {
      // With no result to retain and no id to reserve, the job is deleted at once. A linked job is retained, because
      // its parent and its children would take its deletion for a cancellation.
      if (value.length === 0 && keepMs === 0 && !isLinked) return [leaveOldState, [`job/${id}`, null]];
      const untilMs = wallMs + Math.max(keepMs, RESULT_RETENTION_MIN_MS);
      const fields = jsonWithoutBraces({ untilMs, keepMs, endMs: wallMs, startMs });
      const record =
        value.length === 0 ? Buffer.from(`{${fields}}`) : surround(`{${fields},"result":`, value, '}');
      return [leaveOldState, [`done/${id}`, record]];
    }
  }
}

/** Returns the changes that put a suspended job back into its queue. `dueMs` is 0 if it may start at once. */
export function changesOfResume(
  job: SuspendedJob,
  position: QueuePosition,
  dueMs: number,
): readonly KeyChange[] {
  return [
    [stateKeyOf(job), null],
    [jobPositionKey(formatPosition(position), dueMs), Buffer.from(job.id, 'latin1')],
  ];
}

/** Serializes an object as JSON, without its braces. */
function jsonWithoutBraces(fields: object): string {
  return JSON.stringify(fields).slice(1, -1);
}

function surround(before: string, bytes: Uint8Array, after: string): Buffer {
  return Buffer.concat([Buffer.from(before), bytes, Buffer.from(after)]);
}

const WORKER_WRITTEN_KEYS =
  /^kvd\/queue\/[^/]+\/(ready|later|running|failed|done|tries|error|notes|worker)\//;
const WORKER_WRITTEN_KEYS_WHEN_STRICT = /^kvd\/queue\/[^/]+\/(step|started|wait|suspended)\//;

/** True for the keys that workers write while they process jobs. Storage quotas treat these specially. */
export function isWorkerWrittenKey(key: string, clusterVersion: number): boolean {
  return (
    WORKER_WRITTEN_KEYS.test(key) ||
    (supports(clusterVersion, 'strict-queues') && WORKER_WRITTEN_KEYS_WHEN_STRICT.test(key))
  );
}
