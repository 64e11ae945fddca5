/**
 * Parses and builds the keys `wait/ID/NAME`, `signal/ID/NAME/NUMBER` and `parent/ID` (WORKFLOWS.md, "Keys"). Names and
 * ids are key strings. A client can store any bytes under these keys, so each parser returns null for a malformed one.
 */
import {
  CANCEL_REQUEST,
  endRevisionOf,
  type JobName,
  jsonDepth,
  QUEUE_RECORD_BYTES_MAX,
  SIGNAL_NAME_BYTES_MAX,
  SIGNAL_NUMBER_LIMIT,
  VALUE_BYTES_MAX,
  WAIT_NAME_BYTES_MAX,
  type WaitOutcome,
  type WaitRecord,
  waitWithoutValue,
} from '@kvd/store-protocol';
import { asBuffer } from '@kvd/storage';
import { fromKeyString, isId, isLabel, isQueueName, parseJobSubkey, toKeyString } from './queue-keys.js';
import type { QueueRules } from './queue-rules.js';
import { asNonNegativeInteger, parseJsonFields } from './records.js';

export interface JobRef {
  readonly queue: string;
  readonly id: string;
}

/** A wait or a signal of the job `id`. */
export interface JobItem {
  readonly id: string;
  readonly name: string;
}

/** What ends a wait. */
export interface WaitCondition extends WaitTimes {
  readonly signal: string | null;
  readonly child: JobRef | null;
}

export interface WaitTimes {
  readonly sinceMs: number;
  readonly untilMs: number | null;
}

export interface PendingWait extends JobItem, WaitCondition {
  readonly state: 'pending';
  /** The revision that added the wait. */
  readonly revision: number;
}

export interface EndedWait extends JobItem {
  readonly state: 'ended';
  /** The revision that ended the wait, or last moved it. */
  readonly revision: number;
  /** For a child, the revision that ended the wait, even if it has been moved since. */
  readonly endRevision: number;
  readonly endMs: number;
  /** Its place among the job's ended waits, or 0 if it has none. */
  readonly sequence: number;
  /** True for a failed call that a retry has reopened. */
  readonly isReopened: boolean;
  /** True if that retry had no `from` (rule J17). */
  readonly keepsChild: boolean;
  /** Null unless it is a request to cancel. */
  readonly request: CancelRequest | null;
  /** True if its child has failed after a direct request to cancel, to itself or to a descendant. */
  readonly isCanceledByClient: boolean;
  /** Null unless the job had added a child. */
  readonly childOutcome: (typeof CHILD_OUTCOMES)[number] | null;
  /** That child, if the record names it. */
  readonly child: JobRef | null;
}

/** A request that is neither final nor direct has been lifted, or was stored below cluster version 11. */
export interface CancelRequest {
  /** A structured parent has canceled the job (rule J12). */
  readonly isFinal: boolean;
  /**
   * A caller other than a structured parent has requested the cancellation. Only a retry of this job with `from` undoes that.
   */
  readonly isDirect: boolean;
  /** The job has been idle at or since the request, so an unfinished step can have begun only if a release lists it (rule H4). */
  readonly wasIdle: boolean;
  /** The job had already failed, so no run has received the request. */
  readonly hadFailed: boolean;
}

export type CancelEvent =
  | {
      readonly type: 'request';
      readonly isFinal: boolean;
      readonly isIdle: boolean;
      readonly hasFailed: boolean;
    }
  /** The job's worker has released it, and no earlier attempt was cut off. */
  | { readonly type: 'release' }
  /** `call`: the job's parent has repeated its call. */
  | { readonly type: 'retry' | 'call' }
  /** The job's worker carries out a retry that forgets the request. */
  | { readonly type: 'reopen' };

export interface Signal extends JobItem {
  readonly number: number;
  readonly sentMs: number;
}

/** The parent job, and the name of its wait for the child. */
export interface ParentLink extends JobRef {
  readonly name: string;
  /** How that wait has ended, or null while it is pending (rule J15). */
  readonly outcome: 'done' | 'failed' | null;
  /** The revision that wrote the link. */
  readonly revision: number;
}

/** The first field of a wait or a signal, with its time, fits in this many bytes. */
const HEAD_BYTES = 40;
const CHILD_OUTCOMES = ['done', 'failed', 'canceled'] as const;
const LINK_OUTCOMES = ['done', 'failed'] as const;
export const TIME_DIGITS_MAX = 15;
/** Leaves room to count on from any stored sequence. */
const SEQUENCE_MAX = 2 ** 52;
const WITHDRAWN_HEAD = '{"withdrawn":';
const MOVE_FIELDS = /^,(?:"before"|"endRevision":\d{1,16},"moveRevision"):\d{1,16}(?=[,}])/;
const MOVE_FIELDS_BYTES = 64;
const DATA_FIELD = ',"data":';
const NAME_AND_NUMBER = /^(.+)\/(\d{16})$/s;
const SIGNAL_HEAD = new RegExp(`^\\{"sentMs":(\\d{1,${TIME_DIGITS_MAX}})${DATA_FIELD}`);

/** `rest` is the part of the key after `wait/`. */
export function parseWaitKey(rest: string): JobItem | null {
  const subkey = parseJobSubkey(rest);
  return subkey !== null && isLabel(subkey.rest, WAIT_NAME_BYTES_MAX)
    ? { id: subkey.id, name: subkey.rest }
    : null;
}

export function parseWait(
  { id, name }: JobItem,
  value: Uint8Array,
  revision: number,
): PendingWait | EndedWait | null {
  if (/^\{"endMs":\d/.test(headOf(value))) {
    const ended = waitWithoutValue(value);
    const childOutcome = CHILD_OUTCOMES.find((outcome) => outcome === ended['outcome']) ?? null;
    return {
      state: 'ended',
      id,
      name,
      revision,
      endRevision: endRevisionOf(ended, revision),
      endMs: asNonNegativeInteger(ended['endMs']) ?? 0,
      sequence: Math.min(asNonNegativeInteger(ended['sequence']) ?? 0, SEQUENCE_MAX),
      isReopened: ended['reopened'] === true,
      keepsChild: ended['keepsChild'] === true,
      request: name === CANCEL_REQUEST ? cancelRequestIn(ended) : null,
      isCanceledByClient: ended['canceledBy'] === 'client',
      childOutcome,
      child: childOutcome && jobRefIn(ended['child']),
    };
  }
  if (value.length > QUEUE_RECORD_BYTES_MAX) return null;
  const fields = parseJsonFields(value);
  const sinceMs = asNonNegativeInteger(fields['sinceMs']);
  if (sinceMs === undefined) return null;
  const untilMs = asNonNegativeInteger(fields['untilMs']) ?? null;
  const child = jobRefIn(fields['child']);
  const signal = child === null ? labelIn(fields['signal'], SIGNAL_NAME_BYTES_MAX) : null;
  return { state: 'pending', id, name, revision, sinceMs, untilMs, signal, child };
}

function cancelRequestIn({
  final,
  direct,
  idle,
  afterFailure,
}: Readonly<Record<string, unknown>>): CancelRequest {
  return {
    isFinal: final === true,
    isDirect: direct === true,
    wasIdle: idle === true,
    hadFailed: afterFailure === true,
  };
}

export function pendingWaitValue(condition: WaitCondition): Buffer {
  return Buffer.from(JSON.stringify(fieldsOf(condition)));
}

/** A withdrawn wait keeps its times. Releases without that state take its record for a malformed one, and ignore it. */
export function withdrawnWaitValue({ sinceMs, untilMs }: WaitTimes): Buffer {
  return Buffer.from(JSON.stringify({ withdrawn: { sinceMs, untilMs: untilMs ?? undefined } }));
}

export function parseWithdrawnWait(value: Uint8Array): WaitTimes | null {
  if (value.length > QUEUE_RECORD_BYTES_MAX || !headOf(value).startsWith(WITHDRAWN_HEAD)) return null;
  return timesIn((parseJsonFields(value)['withdrawn'] ?? {}) as Record<string, unknown>);
}

/** Returns null unless the fields say when the wait began. */
export function timesIn(fields: Readonly<Record<string, unknown>>): WaitTimes | null {
  const [sinceMs, untilMs] = [fields['sinceMs'], fields['untilMs']].map(asNonNegativeInteger);
  return sinceMs === undefined ? null : { sinceMs, untilMs: untilMs ?? null };
}

/** How a wait has ended. Clusters without capability `event-history` store only `outcome`, `endMs` and `value`. */
export interface WaitEnd {
  readonly outcome: WaitOutcome;
  readonly endMs: number;
  readonly value?: Uint8Array | undefined;
  readonly sequence?: number | undefined;
  /** What is needed to give the signal back. */
  readonly signal?: Pick<Signal, 'sentMs' | 'number'> | undefined;
  readonly cause?: string | undefined;
  readonly canceledBy?: WaitRecord['canceledBy'] | undefined;
}

/**
 * The record of a wait that has ended. `value` is left out if it is not JSON, so that the record always is. If the
 * record would be too large, other fields are left out, which makes room for the largest valid result.
 */
export function endedWaitValue(
  condition: WaitCondition,
  { outcome, endMs, value, sequence, signal, cause, canceledBy }: WaitEnd,
): Buffer {
  // JSON omits the fields that are undefined.
  const minimal = { endMs, outcome, sequence };
  const received = { ...minimal, sentMs: signal?.sentMs, number: signal?.number };
  const complete = { ...received, ...fieldsOf(condition), canceledBy, cause };
  if (value !== undefined && jsonDepth(asBuffer(value).toString()) !== null) {
    for (const fields of [complete, received, minimal]) {
      const head = Buffer.from(`${JSON.stringify(fields).slice(0, -1)},"value":`);
      if (head.length + value.length < VALUE_BYTES_MAX) return Buffer.concat([head, value, Buffer.from('}')]);
    }
  }
  return Buffer.from(JSON.stringify(complete));
}

/**
 * The record of an ended wait with another sequence. Null unless endedWaitValue() could have built it. A wait for a child also
 * records the revision that ended it, for rule K4, if there is room. It cannot have `before`, which an erasure would drop.
 */
export function movedWaitValue(
  wait: EndedWait,
  record: Buffer,
  { sequence, before }: { readonly sequence: number; readonly before: number | null },
  revision: number,
): Buffer | null {
  if (before !== null && wait.childOutcome !== null) return null;
  const { endMs, outcome, sequence: former } = waitWithoutValue(record);
  const headWith = (number: unknown): Buffer =>
    Buffer.from(JSON.stringify({ endMs, outcome, sequence: number }).slice(0, -1));
  if (asNonNegativeInteger(former) === undefined || typeof outcome !== 'string') return null;
  if (typeof endMs !== 'number') return null;
  const head = headWith(former);
  const rest = record.subarray(head.length);
  if (!head.equals(record.subarray(0, head.length)) || !/^[,}]/.test(rest.toString('latin1', 0, 1)))
    return null;
  const [formerMove = ''] = MOVE_FIELDS.exec(rest.toString('latin1', 0, MOVE_FIELDS_BYTES)) ?? [];
  const move = wait.child === null ? '' : `,"endRevision":${wait.endRevision},"moveRevision":${revision}`;
  for (const fields of before === null ? [move, ''] : [`,"before":${before}`]) {
    const value = Buffer.concat([headWith(sequence), Buffer.from(fields), rest.subarray(formerMove.length)]);
    if (value.length <= VALUE_BYTES_MAX) return value;
  }
  return null;
}

/** The record of a request to cancel. */
export function cancelRequestValue(
  { endMs, sequence }: Pick<EndedWait, 'endMs' | 'sequence'>,
  { isFinal, isDirect, wasIdle, hadFailed }: CancelRequest,
): Buffer {
  const record = { endMs, outcome: 'canceled', sequence, sinceMs: endMs };
  const flags = Object.entries({ final: isFinal, direct: isDirect, idle: wasIdle, afterFailure: hadFailed });
  return Buffer.from(
    JSON.stringify({ ...record, ...Object.fromEntries(flags.filter(([, isSet]) => isSet)) }),
  );
}

function fieldsOf({ sinceMs, untilMs, signal, child }: WaitCondition): object {
  return {
    sinceMs,
    ...(untilMs !== null && { untilMs }),
    ...(signal !== null && { signal: fromKeyString(signal) }),
    ...(child !== null && { child: jobNameOf(child) }),
  };
}

export function isSignalNumber(number: number, rules: QueueRules): boolean {
  return number < (rules.hasLongSignalNumbers ? SIGNAL_NUMBER_LIMIT : 1e15);
}

/** `rest` is the part of the key after `signal/`. */
export function parseSignalKey(rest: string, rules: QueueRules): Omit<Signal, 'sentMs'> | null {
  const subkey = parseJobSubkey(rest);
  const [, name = '', digits] = NAME_AND_NUMBER.exec(subkey?.rest ?? '') ?? [];
  return subkey !== null && isLabel(name, SIGNAL_NAME_BYTES_MAX) && isSignalNumber(Number(digits), rules)
    ? { id: subkey.id, name, number: Number(digits) }
    : null;
}

/** Returns when the signal was sent. */
export function parseSentMs(value: Uint8Array): number | null {
  const [, digits] = SIGNAL_HEAD.exec(headOf(value)) ?? [];
  return digits === undefined ? null : Number(digits);
}

export function signalValue(sentMs: number, data: Uint8Array): Buffer {
  return Buffer.concat([Buffer.from(`{"sentMs":${sentMs}${DATA_FIELD}`), data, Buffer.from('}')]);
}

/** Cuts the data out of a signal's value, without parsing it. */
export function signalDataOf(value: Uint8Array): Uint8Array {
  return value.subarray(asBuffer(value).indexOf(DATA_FIELD) + DATA_FIELD.length, -1);
}

export function parseParent(value: Uint8Array, revision: number): ParentLink | null {
  const fields = parseJsonFields(value);
  const job = jobRefIn(fields);
  const name = labelIn(fields['name'], WAIT_NAME_BYTES_MAX);
  const outcome = LINK_OUTCOMES.find((each) => each === fields['outcome']) ?? null;
  return job === null || name === null ? null : { ...job, name, outcome, revision };
}

/** The rest of a value is a user's data, which may be large or invalid. */
function headOf(value: Uint8Array): string {
  return asBuffer(value).toString('latin1', 0, HEAD_BYTES);
}

function labelIn(field: unknown, bytesMax: number): string | null {
  const label = typeof field === 'string' ? toKeyString(field) : '';
  return isLabel(label, bytesMax) ? label : null;
}

/** The job as clients name it. */
export function jobNameOf({ queue, id }: JobRef): JobName {
  return { queue: fromKeyString(queue), id: fromKeyString(id) };
}

function jobRefIn(field: unknown): JobRef | null {
  const { queue, id } = (field ?? {}) as { readonly queue?: unknown; readonly id?: unknown };
  if (typeof queue !== 'string' || typeof id !== 'string') return null;
  const job = { queue: toKeyString(queue), id: toKeyString(id) };
  return isQueueName(job.queue) && isId(job.id) ? job : null;
}
