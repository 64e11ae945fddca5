/**
 * Computes the key changes that move a job to another state. life-cycle.ts decides which move an event causes.
 * No I/O.
 *
 * A job's options and data are in `job/ID`, below `kvd/queue/NAME/`. Its state is given by one more key:
 * `ready/POSITION` (waiting), `later/TIME-POSITION` (delayed), `running/ID`, `suspended/ID`, `failed/ID` or `done/ID`
 * (JOBS.md, "Keys"). A move deletes the old state key and writes the new one. POSITION is the job's place in the
 * queue order.
 */
import {
  type CachedHandler,
  type CrashRecord,
  joinJsonMembers,
  jsonMembers,
  sortableDigits,
  supports,
} from '@kvd/store-protocol';
import { asBuffer } from '@kvd/storage';
import { UNCONFIRMED_LOSS } from './crashes.js';
import {
  type BlockedJob,
  type DelayedJob,
  type FailedJob,
  type FailureCause,
  type GroupMember,
  type RunningJob,
  stateKeyOf,
  type Suspension,
} from './indexed-job.js';
import { surround } from './job-record.js';
import { fromKeyString } from './queue-keys.js';
import { formatPosition, positionFields, type QueuePosition } from './queue-position.js';
import type { QueueRules } from './queue-rules.js';

/** A result is retained for at least this long, even if the job id becomes reusable immediately. */
const RESULT_RETENTION_MIN_MS = 60_000;
/** A failure is retained for at least this long, so that `result()` and the workers see it. */
const FAILURE_RETENTION_MIN_MS = 1_000;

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

/** The key that holds a job's position: under `ready/` if `dueMs` is 0, and otherwise under `later/`. */
export function queueEntryOf(id: string, position: QueuePosition, dueMs: number): KeyChange {
  const prefix = dueMs === 0 ? 'ready/' : `later/${sortableDigits(dueMs)}-`;
  return [prefix + formatPosition(position), Buffer.from(id, 'latin1')];
}

/** A change of a job's state. Errors and results are JSON, which is copied without being parsed, or empty for none. */
export type Move =
  /** `resumes`: the job was to be suspended, but can go on at once. */
  | { readonly to: 'waiting'; readonly delayMs: number; readonly resumes?: true }
  /** An attempt has failed, and the job is retried after a backoff. */
  | { readonly to: 'delayed'; readonly delayMs: number; readonly error: Uint8Array }
  /** `cached` is set if the worker keeps the handler in memory. */
  | { readonly to: 'suspended'; readonly cached?: CachedHandler | null }
  /** `keepMs` is null if the job is retained for good. `unreported` is set if no worker has called `onFailed` yet. */
  | {
      readonly to: 'failed';
      readonly error: Uint8Array;
      readonly keepMs: number | null;
      readonly unreported: FailureCause | null;
      /** The error for the job's parent, or empty. */
      readonly cause?: string;
      /** True for a clean cancellation (rule J21). */
      readonly isCanceled?: boolean;
    }
  /** `keepMs` is how long the job reserves its id. `resultError` says why its result is missing, or is empty. */
  | {
      readonly to: 'done';
      readonly result: Uint8Array;
      readonly resultError: string;
      readonly keepMs: number;
    };

/** A job that is about to move to another state, and what the move depends on. */
export interface MovedJob {
  readonly job: BlockedJob | DelayedJob | RunningJob | FailedJob;
  /** The position that it gets if it is requeued. */
  readonly position: QueuePosition;
  /** The number of attempts that have ended so far. */
  readonly tries: number;
  readonly wallMs: number;
  readonly rules: QueueRules;
  /** The job's key `group/ID`, if it has a group. */
  readonly member: GroupMember | undefined;
  /** True if the job has a parent, a failed child, pending waits, unread signals or a request to cancel. */
  readonly isLinked: boolean;
  readonly hasParent: boolean;
  /** The job's crash record, if a suspension is to clear it of the suspicion that it crashes workers. */
  readonly suspicion: CrashRecord | null;
  /** True for a failed job that has lost a worker since its last step, or whose attempts since then may have timed out. */
  readonly mayHaveLostStep: boolean;
}

/** True if the move completes the job and deletes it at once, because it has no result to retain and no id to reserve. */
export function deletesJob(move: Move, isLinked: boolean): boolean {
  // A linked job is retained, because its parent and its children would take its deletion for a cancellation.
  return (
    move.to === 'done' &&
    move.result.length === 0 &&
    move.resultError === '' &&
    move.keepMs === 0 &&
    !isLinked
  );
}

export function changesOfMove(
  move: Move,
  { job, position, tries, wallMs, rules, member, isLinked, hasParent, suspicion, mayHaveLostStep }: MovedJob,
): readonly KeyChange[] {
  const { id } = job;
  const oldKey = stateKeyOf(job);
  const leaveOldState: KeyChange = [oldKey, null];
  const dueMs = 'delayMs' in move && move.delayMs > 0 ? wallMs + move.delayMs : 0;
  const startMs = job.state === 'running' ? job.startMs : undefined;
  switch (move.to) {
    case 'waiting': {
      const reset = job.state === 'failed' ? countersAfterRetry(id, rules, mayHaveLostStep) : [];
      // Rule J1: a job that holds no slot of its group stays blocked, or becomes so, until it is admitted.
      if (member !== undefined && (job.state === 'failed' || job.state === 'blocked')) {
        const block: KeyChange = [`group/${id}`, groupValue({ ...member, dueMs, readyPosition: null })];
        return job.state === 'blocked' ? [block] : [leaveOldState, ...reset, block];
      }
      const requeue = queueEntryOf(id, position, rules.delaysRequeues ? dueMs : 0);
      if (move.resumes)
        return [leaveOldState, requeue, [`resume/${id}`, resumeValue({ worker: null, claim: 0 })]];
      // If a delayed job is delayed again to the same time, its key stays the same and must not be deleted.
      return requeue[0] === oldKey ? [requeue] : [leaveOldState, ...reset, requeue];
    }
    case 'delayed':
      return [
        leaveOldState,
        [`tries/${id}`, Buffer.from(String(tries + 1))],
        [`error/${id}`, move.error],
        queueEntryOf(id, position, dueMs),
      ];
    case 'suspended': {
      const { cached } = move;
      const handler = cached &&
        job.state === 'running' && {
          worker: job.worker,
          claim: job.claim,
          untilMs: cached.recheckMs === 0 ? undefined : wallMs + cached.recheckMs,
        };
      const suspend: KeyChange = [
        `suspended/${id}`,
        Buffer.from(JSON.stringify({ ...positionFields(position), ...handler })),
      ];
      if (suspicion === null || suspicion.count === 0) return [leaveOldState, suspend];
      // The handler has run up to its wait without a crash, so the job need not run alone when it resumes.
      const cleared: CrashRecord = { count: 0, excused: suspicion.excused, isolatedAttempt: 0 };
      return [leaveOldState, suspend, [`crashes/${id}`, Buffer.from(JSON.stringify(cleared))]];
    }
    case 'failed': {
      const fields = jsonWithoutBraces({
        failedMs: wallMs,
        ...positionFields(position),
        startMs,
        untilMs: move.keepMs === null ? undefined : wallMs + Math.max(move.keepMs, FAILURE_RETENTION_MIN_MS),
        unreported: move.unreported ?? undefined,
        isChild: (rules.marksFailedChildren && hasParent) || undefined,
        cause: move.cause || undefined,
        canceled: move.isCanceled || undefined,
      });
      const error = move.error.length === 0 ? Buffer.from('null') : move.error;
      return [leaveOldState, [`failed/${id}`, surround('{"error":', error, `,${fields}}`)]];
    }
    case 'done': {
      if (deletesJob(move, isLinked)) return [leaveOldState, [`job/${id}`, null]];
      const { result, keepMs } = move;
      const untilMs = wallMs + Math.max(keepMs, RESULT_RETENTION_MIN_MS);
      const resultError = result.length === 0 && move.resultError !== '' ? move.resultError : undefined;
      const fields = jsonWithoutBraces({ untilMs, keepMs, endMs: wallMs, startMs, resultError });
      const record =
        result.length === 0 ? Buffer.from(`{${fields}}`) : surround(`{${fields},"result":`, result, '}');
      return [leaveOldState, [`done/${id}`, record]];
    }
  }
}

/** A failed job that is retried starts with fresh counters. Their keys stay as a sign of what its earlier runs may have done. */
function countersAfterRetry(id: string, rules: QueueRules, mayHaveLostStep: boolean): KeyChange[] {
  const { marksEarlierRuns, retryForgetsCrashes } = rules;
  const tries: KeyChange = [`tries/${id}`, marksEarlierRuns ? Buffer.from('0') : null];
  const crashes = marksEarlierRuns && mayHaveLostStep ? Buffer.from(JSON.stringify(UNCONFIRMED_LOSS)) : null;
  return retryForgetsCrashes ? [tries, [`crashes/${id}`, crashes]] : [tries];
}

/** Returns the value of `failed/ID` without its field `unreported`. */
export function reportedFailure(record: Uint8Array): Buffer {
  // As Latin-1, the error keeps its bytes even if they are not UTF-8.
  const fields = jsonMembers(asBuffer(record).toString('latin1'));
  fields.delete('unreported');
  return Buffer.from(joinJsonMembers(fields), 'latin1');
}

/** The value of `resume/ID`. */
export function resumeValue({ worker, claim }: Suspension): Buffer {
  return Buffer.from(JSON.stringify(worker === null ? {} : { worker, claim }));
}

/** Serializes an object as JSON, without its braces. */
function jsonWithoutBraces(fields: object): string {
  return JSON.stringify(fields).slice(1, -1);
}

const WORKER_WRITTEN_KEYS =
  /^kvd\/queue\/[^/]+\/(ready|later|running|failed|done|tries|error|notes|worker)\//;
const WORKER_WRITTEN_KEYS_WHEN_STRICT = /^kvd\/queue\/[^/]+\/(step|started|wait|suspended)\//;
const RESUME_KEY = /^kvd\/queue\/[^/]+\/resume\//;

/** True for the keys that workers write while they process jobs. Storage quotas treat these specially. */
export function isWorkerWrittenKey(key: string, clusterVersion: number): boolean {
  return (
    WORKER_WRITTEN_KEYS.test(key) ||
    (supports(clusterVersion, 'strict-queues') && WORKER_WRITTEN_KEYS_WHEN_STRICT.test(key)) ||
    (supports(clusterVersion, 'event-history') && RESUME_KEY.test(key))
  );
}
