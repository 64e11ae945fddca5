/**
 * Decides which keys a queue ignores, because no kvd client would have written them (JOBS.md, "Malformed records").
 *
 * Queue keys are ordinary keys, so a client with write permission can store anything under them. The kind of a key is
 * the path segment after the queue's name: `kvd/queue/NAME/KIND/REST`.
 *
 * In most kinds, REST is the id of a job, worker or schedule, as in `running/ID`. In `ready` and `later` (waiting and
 * delayed jobs), REST is a position in the queue and the value is the job's id. The kinds `failed`, `done`, `error`,
 * `notes` and `step` hold a user's data, and so may be large.
 */
import { isInRangeOf, JOB_STEPS_MAX, QUEUE_RECORD_BYTES_MAX } from '@kvd/store-protocol';
import { keyText } from '@kvd/storage';
import { isId, isQueueName, isScheduleId, type QueueKey, parseStepKey } from './queue-keys.js';
import { parseSchedule, type ScheduledJobOptions } from './records.js';

/** The kinds of key that clusters without capability `strict-queues` ignore. */
export const STRICT_KINDS: ReadonlySet<string> = new Set([
  'crashes',
  'offline',
  'started',
  'step',
  'group',
  'concurrency',
  'suspended',
  'wait',
  'signal',
  'parent',
  'resume',
]);
/** The kinds with one key per queue and no REST. `limit` is the rate limit, and `begun` counts recent job starts. */
const SINGLE_KINDS: ReadonlySet<string> = new Set(['paused', 'limit', 'begun', 'concurrency']);

/**
 * True if REST is empty and the slash after the kind is wrong: superfluous as in `paused/`, or missing as in `running`.
 * Such a key parses to the same kind and REST as its other spelling. `hasRest` says whether the slash is there.
 */
export function isAlias({ kind, rest, hasRest }: QueueKey): boolean {
  return rest === '' && hasRest === SINGLE_KINDS.has(kind);
}

/**
 * True for a record that no kvd client writes and that could make the state exceed a limit. From capability
 * `strict-queues` on, the queue treats such a key as absent.
 */
export function isMalformed(key: QueueKey, value: Uint8Array): boolean {
  const { queue, kind, rest } = key;
  if (!isQueueName(queue) || isAlias(key)) return true;
  const isLarge = value.length > QUEUE_RECORD_BYTES_MAX;
  switch (kind) {
    case 'ready':
    case 'later':
      return isLarge || !isId(keyText(value));
    case 'failed':
    case 'done':
    case 'error':
    case 'notes':
      return !isId(rest);
    case 'running':
    case 'tries':
    case 'crashes':
    case 'worker':
    case 'started':
    case 'offline':
    case 'group':
    case 'suspended':
    case 'parent':
    case 'resume':
      return isLarge || !isId(rest);
    case 'step': {
      const step = parseStepKey(rest);
      return step === null || step.number < 1 || step.number > JOB_STEPS_MAX;
    }
    case 'schedule': {
      if (isLarge || !isScheduleId(rest)) return true;
      const schedule = parseSchedule(value);
      return schedule !== null && !areInRange(schedule.job);
    }
    case 'limit':
    case 'begun':
    case 'concurrency':
      return isLarge;
    // The parsers of waits and signals reject what is malformed (wait-records.ts).
    default:
      return false;
  }
}

/** True if these options would be valid for `enqueue`. */
function areInRange(options: ScheduledJobOptions): boolean {
  const names = ['attempts', 'priority', 'backoffMs', 'attemptTimeoutMs', 'keepMs', 'maxBackoffMs'] as const;
  return names.every((name) => isInRangeOf(name, options[name] ?? 0));
}
