/**
 * Parses and builds the keys under `kvd/queue/` (JOBS.md, "Keys"). Keys, queue names and job ids are held as key
 * strings, with one character per byte (bytes.ts).
 */
import { JOB_ID_BYTES_MAX, JOURNAL_NAME_BYTES_MAX } from '@kvd/store-protocol';
import { keyBytes, keyText } from '@kvd/storage';
import type { DeleteSet } from '../kv/delete-set.js';

/** All queues are below this prefix. */
export const QUEUES_PREFIX = 'kvd/queue/';

/**
 * The key `kvd/queue/QUEUE/KIND/REST`. `kvd/queue/mail/job/42` has the queue `mail`, the kind `job` and the rest `42`.
 */
export interface QueueKey {
  readonly queue: string;
  readonly kind: string;
  readonly rest: string;
  /** True if the kind is followed by a slash. */
  readonly hasRest: boolean;
}

/** Returns null if the key does not belong to a queue. */
export function parseQueueKey(key: string): QueueKey | null {
  if (!key.startsWith(QUEUES_PREFIX)) return null;
  const queueEnd = key.indexOf('/', QUEUES_PREFIX.length);
  if (queueEnd < 0) return null;
  const slashAfterKind = key.indexOf('/', queueEnd + 1);
  const kindEnd = slashAfterKind < 0 ? key.length : slashAfterKind;
  return {
    queue: key.slice(QUEUES_PREFIX.length, queueEnd),
    kind: key.slice(queueEnd + 1, kindEnd),
    rest: key.slice(kindEnd + 1),
    hasRest: slashAfterKind >= 0,
  };
}

/** The prefix of a queue's keys. */
export function prefixOf(name: string): string {
  return `${QUEUES_PREFIX}${name}/`;
}

/** Returns the full key for one that is relative to the queue's prefix. */
export function keyIn(queue: { readonly name: string }, relativeKey: string): string {
  return prefixOf(queue.name) + relativeKey;
}

/** True if any key of this sorted set of deleted keys is under QUEUES_PREFIX. */
export function containsQueueKeys(deleted: DeleteSet): boolean {
  return deleted.keys[deleted.lowerBound(QUEUES_PREFIX)]?.startsWith(QUEUES_PREFIX) === true;
}

/** Printable ASCII is the same in both forms. */
const ASCII = /^[ -~]+$/;

/** Converts a name or id from a key string to the form that clients use. */
export function fromKeyString(text: string): string {
  return ASCII.test(text) ? text : keyBytes(text).toString();
}

/** Converts a name or id to the key string that the state holds in memory. */
export function toKeyString(name: string): string {
  return ASCII.test(name) ? name : keyText(Buffer.from(name));
}

/**
 * True if the text is a valid queue name, which has the same length limit as the name of a journal. The check is needed
 * because a client can write keys with any bytes directly.
 */
export function isQueueName(text: string): boolean {
  return text.length <= JOURNAL_NAME_BYTES_MAX && isPrintable(text);
}

/** True if the text is a valid id for a job, worker or schedule. */
export function isId(text: string): boolean {
  return text.length <= JOB_ID_BYTES_MAX && isPrintable(text);
}

/** True if the text is a valid name of a group, a signal or a wait, given the limit for that kind of name. */
export function isLabel(text: string, bytesMax: number): boolean {
  return text.length <= bytesMax && isPrintable(text);
}

/** A schedule's jobs have ids of the form `SCHEDULE@TIME`. This is the length of the part after the schedule's id. */
const SCHEDULED_SUFFIX_LENGTH = '@2000-01-01T00:00:00.000Z'.length;

/** True if the text is a valid schedule id, short enough that the ids of its jobs are valid too. */
export function isScheduleId(text: string): boolean {
  return text.length + SCHEDULED_SUFFIX_LENGTH <= JOB_ID_BYTES_MAX && isPrintable(text);
}

/** True if the text is valid UTF-8, not empty, and free of control characters. */
function isPrintable(text: string): boolean {
  if (ASCII.test(text)) return true;
  const name = fromKeyString(text);
  return name !== '' && !/\p{Cc}/u.test(name) && toKeyString(name) === text;
}

/** `ID/REST`: a job id in which `%` and `/` are percent-encoded, and whatever follows it. */
const JOB_SUBKEY = /^((?:[^/%]|%25|%2F)+)\/(.+)$/s;
const STEP_NUMBER = /^\d{5}$/;

/** Parses `ID/REST`, the part of the key of a step, a wait or a signal after its kind. Returns null if it is invalid. */
export function parseJobSubkey(text: string): { readonly id: string; readonly rest: string } | null {
  const [, escaped, rest = ''] = JOB_SUBKEY.exec(text) ?? [];
  const id = escaped?.includes('%') ? escaped.replaceAll('%2F', '/').replaceAll('%25', '%') : escaped;
  return id !== undefined && isId(id) ? { id, rest } : null;
}

/**
 * Parses the key of a step, an intermediate result that a job's handler has stored. `rest` is the part of the key after
 * `step/`. Returns null if it is invalid. The inverse of `stepKey()`.
 */
export function parseStepKey(rest: string): { readonly id: string; readonly number: number } | null {
  const subkey = parseJobSubkey(rest);
  return subkey !== null && STEP_NUMBER.test(subkey.rest)
    ? { id: subkey.id, number: Number(subkey.rest) }
    : null;
}
