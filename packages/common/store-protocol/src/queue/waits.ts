/**
 * The keys and records with which a job waits for a time, a signal or a child job (WORKFLOWS.md, "Keys"). Keys are
 * relative to the queue's prefix.
 */
import { codec, type Codec, KvdError } from '@kvd/protocol';
import { checkText } from '../commands/command-fields.js';
import { sortableDigits } from '../journal/journals.js';
import { parseRecordJson } from '../json/json-scan.js';
import { JOB_WAITS_MAX, QUEUE_RECORD_BYTES_MAX } from '../limits.js';
import { escapeJobId } from './queues.js';

/**
 * How a wait has ended. A sleep always ends with `timeout`. The last four are the outcomes of a child job: `duplicate`
 * means that it was not added, because its id was taken. These words are stored, so they never change.
 */
export type WaitOutcome = 'signal' | 'timeout' | 'done' | 'failed' | 'canceled' | 'duplicate';

export const WAIT_OUTCOMES: readonly WaitOutcome[] = [
  'signal',
  'timeout',
  'done',
  'failed',
  'canceled',
  'duplicate',
];

/** The JSON value of the key `wait/ID/NAME`. Times are in ms since 1970. */
export interface WaitRecord {
  /** When the wait ended. Absent while it is pending. */
  readonly endMs?: number;
  /** How the wait ended. Absent while it is pending. */
  readonly outcome?: WaitOutcome;
  /** Orders the job's ended waits. Absent while it is pending, and if it ended below cluster version 8. */
  readonly sequence?: number;
  /** Set if a worker has moved the wait ahead of the one with this `sequence`, because its event was earlier. */
  readonly before?: number;
  /** @internal The revision that ended a wait for a child, if a later one has moved it. */
  readonly endRevision?: number;
  /** @internal That later revision. */
  readonly moveRevision?: number;
  /** When the signal that the wait received was sent. */
  readonly sentMs?: number;
  /** @internal The number in the key of that signal. */
  readonly number?: number;
  /** @internal A failed child's error with its class and fields, as JSON text. */
  readonly cause?: string;
  /** Set if a retry has reopened this call, so that repeating it runs the child again. */
  readonly reopened?: true;
  /** @internal Set on a reopened call that continues with its child, whatever data and id it is repeated with. */
  readonly keepsChild?: true;
  /** Set on a request to cancel that comes from a structured parent, and so also ends the job's attempts. */
  readonly final?: true;
  /** Set on a request to cancel that comes from anybody else. Only a retry with `from` removes it. */
  readonly direct?: true;
  /** @internal Set on a request to cancel if no unfinished step of the job can have begun. */
  readonly idle?: true;
  /** @internal Set on a request to cancel if the job had already failed. */
  readonly afterFailure?: true;
  /** Set if the child has failed after a request to cancel: from its parent, or from a client to it or a descendant. */
  readonly canceledBy?: 'parent' | 'client';
  /** When the wait began. */
  readonly sinceMs?: number;
  /** When a sleep ends, or a wait for a signal times out. */
  readonly untilMs?: number;
  /** The name of the signal that ends the wait. */
  readonly signal?: string;
  /** The child job whose end ends the wait. */
  readonly child?: { readonly queue: string; readonly id: string };
  /** The signal's data, or the child's result or error. */
  readonly value?: unknown;
}

/**
 * The place of a wait's deadline among the times of its job's events, or infinity if it has none. `untilMs` is on the
 * leader's clock, and `sinceMs` on the job's, which stands still after the leader's has gone backward (rule J11).
 */
export function deadlineMsOf(wait: { readonly sinceMs?: number; readonly untilMs?: number | null }): number {
  return Math.max(wait.sinceMs ?? 0, wait.untilMs ?? Number.POSITIVE_INFINITY);
}

/** A request to cancel a job is stored as an ended wait with this name, and so has a place in the job's history. */
export const CANCEL_REQUEST = 'kvd:cancel';

/**
 * The names of a job's *call records* begin with this text. They say which scope each of its calls belongs to (rule H13), and have the
 * form of a withdrawn wait, which every release ignores, and deletes with the job.
 */
export const CALL_RECORD_PREFIX = 'kvd:calls/';

/** The empty call record with which a workflow asks the cluster to keep its failed children (rule J15). */
export const PARENT_RECORD = `${CALL_RECORD_PREFIX}children`;
/** The call record that says why, and how often, a job has been postponed (rule H14). */
export const POSTPONEMENT_RECORD = `${CALL_RECORD_PREFIX}postponed`;
/** The call record that counts how often a retry has let the job call its children anew (rule J19). */
export const GENERATION_RECORD = `${CALL_RECORD_PREFIX}generation`;
/** The empty call record that exists while a compensation of the job is under way, or has failed (rule J22). */
export const COMPENSATION_RECORD = `${CALL_RECORD_PREFIX}compensation-due`;
/** The call records that each name a call whose child the job itself has deleted before it started (rule H11). */
export const UNSTARTED_RECORD_PREFIX = `${CALL_RECORD_PREFIX}unstarted/`;
/** This many call records do not count as waits. That is enough for three times the steps and waits that a job can have. */
export const CALL_RECORDS_MAX = 1_000;

/** Parses the fields of a WaitRecord that precede `value`, which comes last. A malformed record has none. */
export function waitWithoutValue(record: Uint8Array): Readonly<Record<string, unknown>> {
  const head = Buffer.from(record.buffer, record.byteOffset, Math.min(record.length, QUEUE_RECORD_BYTES_MAX));
  // Inside a JSON string, these quotes would be escaped.
  const end = head.indexOf(',"value":');
  const text = end < 0 ? head.toString() : `${head.toString('utf8', 0, end)}}`;
  return (parseRecordJson(text) ?? {}) as Record<string, unknown>;
}

/**
 * The revision that ended a wait, given its fields and the last revision of its key. If anything but a move has written the key
 * since, such as a load that has rewritten the child too, that write counts as the end.
 */
export function endRevisionOf(
  { endRevision, moveRevision }: Readonly<Record<string, unknown>>,
  modRevision: number,
): number {
  const isValid =
    moveRevision === modRevision && Number.isSafeInteger(endRevision) && (endRevision as number) >= 0;
  return isValid ? Math.min(endRevision as number, modRevision) : modRevision;
}

/** A revision ends at most this many waits by itself, and a transaction sends at most this many signals. */
const NUMBERS_PER_REVISION = 1_024;

/**
 * The first number of the waits that end, and the signals that are sent, in a revision. Lower numbers stand for the waits that
 * ended without one.
 */
export function firstNumberOf(revision: number): number {
  return JOB_WAITS_MAX + revision * NUMBERS_PER_REVISION + 1;
}

export const waitsPrefix = (id: string): string => `wait/${escapeJobId(id)}/`;
export const signalsPrefix = (id: string): string => `signal/${escapeJobId(id)}/`;

export function waitKey(id: string, name: string): string {
  return waitsPrefix(id) + name;
}

/** The numbers of signals are below this, so that those that follow are safe integers too. */
export const SIGNAL_NUMBER_LIMIT = 4e15;

/** A job's signals of one name are numbered in the order in which they were sent. */
export function signalKey(id: string, name: string, number: number): string {
  return `${signalsPrefix(id)}${name}/${sortableDigits(number)}`;
}

/** @throws KvdError KVD_BAD_REQUEST, KVD_TOO_LARGE: the text cannot name a group, a signal or a wait */
export function checkLabel(what: string, text: string, bytesMax: number): void {
  if (typeof text !== 'string' || text === '' || /\p{Cc}/u.test(text) || !text.isWellFormed())
    throw new KvdError('KVD_BAD_REQUEST', `${what} must be a non-empty string without control characters`);
  checkText(what, text, bytesMax);
}

/** The codec of such a name. It validates on encoding and on decoding. */
export function labelCodec(what: string, bytesMax: number): Codec<string> {
  return codec(
    (out, text) => {
      checkLabel(what, text, bytesMax);
      out.str(text, bytesMax);
    },
    (reader) => {
      const text = reader.readStr(what, bytesMax);
      checkLabel(what, text, bytesMax);
      return text;
    },
  );
}
