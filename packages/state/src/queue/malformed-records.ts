/**
 * Decides which keys a queue ignores, because no kvd client would have written them (JOBS.md, "Malformed records").
 *
 * Queue keys are ordinary keys, so a client with write permission can store anything under them. The kind of a key is
 * the path segment after the queue's name: `kvd/queue/NAME/KIND/REST`.
 */
import {
  JOB_ATTEMPTS_MAX,
  JOB_DELAY_MS_MAX,
  JOB_PRIORITY_MAX,
  JOB_STEPS_MAX,
  QUEUE_RECORD_BYTES_MAX,
} from '@kvd/protocol';
import { keyText } from '@kvd/storage';
import { isId, isQueueName, isScheduleId, type QueueKey, parseStepKey } from './queue-keys.js';
import { parseSchedule, type ScheduledJobOptions } from './records.js';

/** The kinds of key that have a meaning only from STRICT_QUEUES_VERSION on. */
export const STRICT_KINDS: ReadonlySet<string> = new Set(['crashes', 'offline', 'started', 'step']);
/** The kinds that have a single key per queue, without a trailing slash. */
const SINGLE_KINDS: ReadonlySet<string> = new Set(['paused', 'limit', 'begun']);

/** True if the key differs from a valid one only by the slash after its kind, as `paused/` and `running` do. */
export function isAlias({ kind, rest, hasRest }: QueueKey): boolean {
  return rest === '' && hasRest === SINGLE_KINDS.has(kind);
}

/**
 * True for a record that no kvd client writes and that could make the state exceed a limit. From STRICT_QUEUES_VERSION
 * on, the queue treats such a key as absent.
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
      return isLarge || !isId(rest);
    case 'step': {
      const step = parseStepKey(rest);
      return step === null || !isId(step.id) || step.number < 1 || step.number > JOB_STEPS_MAX;
    }
    case 'schedule': {
      if (isLarge || !isScheduleId(rest)) return true;
      const schedule = parseSchedule(value);
      return schedule !== null && !areInRange(schedule.job);
    }
    case 'limit':
    case 'begun':
      return isLarge;
    default:
      return false;
  }
}

/** True if these options would be valid for `enqueue`. */
function areInRange({
  attempts,
  priority,
  backoffMs,
  attemptTimeoutMs,
  keepMs,
}: ScheduledJobOptions): boolean {
  const isDuration = (ms: number): boolean => ms >= 0 && ms <= JOB_DELAY_MS_MAX;
  const hasAttempts = attempts >= 1 && attempts <= JOB_ATTEMPTS_MAX;
  return (
    hasAttempts &&
    Math.abs(priority) <= JOB_PRIORITY_MAX &&
    [backoffMs, attemptTimeoutMs, keepMs].every(isDuration)
  );
}
