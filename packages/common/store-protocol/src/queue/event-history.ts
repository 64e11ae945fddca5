/**
 * Reads a job's event history from its keys, and puts its outcomes in order (WORKFLOWS.md, "The event history"). Replay,
 * retries, `queue.history()` and the HTTP API share this.
 *
 * Rule H1: steps are in the order of their keys, and ended waits in the order of their `sequence`, except that one with
 *   `before` directly precedes that sequence. Each step names the last wait that precedes it.
 * Why not by revision: a load or a restore gives the keys new revisions.
 */
import { joinJsonMembers, jsonMembers, parseRecordJson } from '../json/json-scan.js';
import type { QueueKeys } from './queue-changes.js';
import { callEventOf, callIdOf, ERRORS_SUFFIX, parseStep, type StepRecord } from './step-records.js';
import {
  CANCEL_REQUEST,
  UNSTARTED_RECORD_PREFIX,
  WAIT_OUTCOMES,
  type WaitOutcome,
  type WaitRecord,
  waitKey,
  waitsPrefix,
} from './waits.js';

export interface StoredStep extends StepRecord {
  /** Null for a step that release 0.4.0 has stored inside `notes/ID`. */
  readonly key: string | null;
  readonly revision: number;
}

export interface StoredWait extends Omit<WaitRecord, 'value'> {
  readonly name: string;
  /** The revision that last wrote it. */
  readonly revision: number;
  /** The `value` of the record, as JSON text. */
  readonly json: string | undefined;
  /** Set by `readWaits()` if the job itself has deleted this child before it started. */
  readonly wasUnstarted?: true;
}

export interface StoredHistory {
  readonly steps: readonly StoredStep[];
  readonly waits: readonly StoredWait[];
}

export type HistoryEntry =
  | { readonly step: StoredStep; readonly wait?: undefined }
  /** A wait that ended below cluster version 8 has no sequence of its own, and is given one that is lower than all others. */
  | { readonly step?: undefined; readonly wait: StoredWait; readonly sequence: number };

/** Reads the keys with a prefix, or a single key. */
export type HistoryReader = (
  range: { readonly prefix: string } | { readonly key: string },
) => AsyncIterable<{ readonly key: string; readonly value: string; readonly modRevision: number }>;

export async function readSteps(read: HistoryReader, keys: QueueKeys, id: string): Promise<StoredStep[]> {
  const readKeys = async (): Promise<StoredStep[]> => {
    const steps: StoredStep[] = [];
    for await (const { key, value, modRevision } of read({ prefix: keys.steps(id) })) {
      const step = parseStep(value);
      if (step !== null) steps.push({ ...step, key, revision: modRevision });
    }
    return steps;
  };
  const readNotes = async (): Promise<StoredStep[]> => {
    for await (const { value } of read({ key: keys.keyOf('notes', id) })) return stepsInNotes(value);
    return [];
  };
  return (await Promise.all([readNotes(), readKeys()])).flat();
}

export function stepsInNotes(notes: string): StoredStep[] {
  const steps = jsonMembers(jsonMembers(notes).get('steps') ?? '');
  return [...steps].map(([name, result]) => ({ name, result, key: null, revision: 0 }));
}

/** The value of the call record behind `wasUnstarted`. The time tells the call from its repetition after a retry. */
export function unstartedRecordOf({ name, sinceMs = 0 }: StoredWait): string {
  return JSON.stringify({ withdrawn: { sinceMs }, call: name });
}

/** `onWithdrawn` receives the name, the revision and the record of each wait that is left out. */
export async function readWaits(
  read: HistoryReader,
  keys: QueueKeys,
  id: string,
  onWithdrawn?: (name: string, revision: number, record: string) => void,
): Promise<StoredWait[]> {
  const prefix = keys.prefix + waitsPrefix(id);
  const waits: StoredWait[] = [];
  const unstarted = new Set<string>();
  for await (const { key, value, modRevision } of read({ prefix })) {
    const name = key.slice(prefix.length);
    const wait = parseStoredWait(name, value, modRevision);
    if (name.startsWith(UNSTARTED_RECORD_PREFIX)) unstarted.add(value);
    if (wait === null) onWithdrawn?.(name, modRevision, value);
    else waits.push(wait);
  }
  return waits.map((wait) =>
    wait.outcome === 'canceled' && unstarted.has(unstartedRecordOf(wait))
      ? { ...wait, wasUnstarted: true }
      : wait,
  );
}

export async function readHistory(
  read: HistoryReader,
  keys: QueueKeys,
  id: string,
  onWithdrawn?: () => void,
): Promise<StoredHistory> {
  const [steps, waits] = await Promise.all([
    readSteps(read, keys, id),
    readWaits(read, keys, id, onWithdrawn),
  ]);
  return { steps, waits };
}

/** True if the job was asked to cancel, and no retry has forgotten that. A job that has failed then counts as canceled. */
export async function hasCancelRequest(read: HistoryReader, keys: QueueKeys, id: string): Promise<boolean> {
  for await (const { value } of read({ key: keys.prefix + waitKey(id, CANCEL_REQUEST) }))
    return parseStoredWait(CANCEL_REQUEST, value)?.outcome !== undefined;
  return false;
}

/**
 * Returns null if the wait is withdrawn or malformed. Without `revision`, the record must have that field. A client can store
 * any bytes, so this has to agree with the state machine on which waits are pending and which have ended (wait-records.ts).
 */
export function parseStoredWait(name: string, record: string, revision?: number): StoredWait | null {
  const members = jsonMembers(record);
  const json = members.get('value');
  members.delete('value');
  const fields = (parseRecordJson(joinJsonMembers(members)) ?? {}) as Record<string, unknown>;
  const wait = Object.fromEntries(
    Object.entries(fields).filter(([field, value]) => WAIT_FIELDS.get(field)?.(value)),
  ) as Partial<StoredWait>;
  const { outcome = 'canceled', endMs: _endMs, sequence: _sequence, reopened: _reopened, ...pending } = wait;
  const identity = { name, json, revision: revision ?? wait.revision ?? 0 };
  if (/^\{"endMs":\d/.test(record)) return { ...wait, outcome, ...identity };
  return wait.sinceMs === undefined ? null : { ...pending, ...identity };
}

const isCount = (value: unknown): boolean => Number.isSafeInteger(value) && (value as number) >= 0;
const isText = (value: unknown): boolean => typeof value === 'string';
const isSet = (value: unknown): boolean => value === true;
const WAIT_FIELDS = new Map<string, (value: unknown) => boolean>([
  ...['endMs', 'sequence', 'before', 'sentMs', 'number', 'sinceMs', 'untilMs'].map(
    (field) => [field, isCount] as const,
  ),
  ...['revision', 'endRevision', 'moveRevision'].map((field) => [field, isCount] as const),
  ['outcome', (value) => WAIT_OUTCOMES.includes(value as WaitOutcome)],
  ...['reopened', 'final', 'direct', 'afterFailure', 'idle'].map((field) => [field, isSet] as const),
  ['canceledBy', (value) => value === 'parent' || value === 'client'],
  ['cause', isText],
  ['signal', isText],
  [
    'child',
    (value) => ['queue', 'id'].every((field) => isText((value as Record<string, unknown> | null)?.[field])),
  ],
]);

/** What a job waits for. `cancel` stands for a request to cancel the job. */
export type WaitType = 'sleep' | 'signal' | 'child' | 'cancel';

/** The outcome decides where it can, because a record with a very large value has no other fields. */
export function typeOfWait({ name, outcome, signal, child }: StoredWait): WaitType {
  if (name === CANCEL_REQUEST) return 'cancel';
  if (outcome === 'signal' || signal !== undefined) return 'signal';
  return child === undefined && (outcome === undefined || outcome === 'timeout') ? 'sleep' : 'child';
}

/** All steps and ended waits, in order. */
export function orderedEntries({ steps, waits }: StoredHistory): HistoryEntry[] {
  const ended = waits
    .filter(({ outcome, reopened }) => outcome !== undefined && reopened !== true)
    .sort(byEnd)
    .map((wait, index) => ({ wait, sequence: wait.sequence ?? index + 1 }));
  const entries: HistoryEntry[] = [];
  let next = 0;
  for (const step of steps) {
    // A step of a released worker names no wait, and comes as early as it can.
    const after = callEventOf(step)?.after ?? 0;
    for (; (ended[next]?.wait.before ?? ended[next]?.sequence ?? Infinity) <= after; next += 1)
      entries.push(ended[next] as HistoryEntry);
    entries.push({ step });
  }
  return entries.concat(ended.slice(next));
}

/** Without a sequence, waits that ended in one revision have the order that 0.5.0 gave them. */
export function byEnd(a: StoredWait, b: StoredWait): number {
  const deadlineOf = ({ outcome, untilMs = 0 }: StoredWait): number => (outcome === 'timeout' ? untilMs : 0);
  return (
    (a.before ?? a.sequence ?? 0) - (b.before ?? b.sequence ?? 0) ||
    Number(a.before === undefined) - Number(b.before === undefined) ||
    (a.sequence ?? 0) - (b.sequence ?? 0) ||
    a.revision - b.revision ||
    (a.endMs ?? 0) - (b.endMs ?? 0) ||
    deadlineOf(a) - deadlineOf(b) ||
    (a.name < b.name ? -1 : 1)
  );
}

/** The waits that delay the attempts of steps. They are not outcomes of a call. */
export function backoffWaitsOf(steps: readonly StepRecord[]): Set<string> {
  return new Set(steps.flatMap((step) => callEventOf(step)?.backoff || []));
}

/** One outcome in the history of a job, as `queue.history()` returns it. */
export interface JobHistoryEvent {
  /** Counts the events from 1, in the order in which the handler receives them. */
  readonly position: number;
  /** The name of the call, with a number from the second call on, as in `send#2`. `queue.retry()` takes it as `from`. */
  readonly name: string;
  /** What the handler called. `cancel` is a request to cancel the job. */
  readonly type: 'step' | 'transaction' | WaitType;
  /** A step that has attempts left is `retrying`. A sleep ends with `timeout`. */
  readonly outcome: 'done' | 'failed' | 'retrying' | NonNullable<WaitRecord['outcome']>;
  /** The result of a step or a child, or the data of a signal. */
  readonly value?: unknown;
  /** The error of a step or a child. */
  readonly error?: string;
  /** The attempt that had this outcome. Missing for the first. */
  readonly attempt?: number;
  /** The child job. */
  readonly child?: { readonly queue: string; readonly id: string };
  /** When a wait ended, in ms since 1970. */
  readonly endMs?: number;
}

export interface ListedEvent {
  readonly name: string;
  readonly entry: HistoryEntry;
  /** The other fields of a JobHistoryEvent as JSON texts, so that no number is rounded. */
  readonly fields: Readonly<Record<string, string | undefined>>;
}

/** The entries that are outcomes of calls. Of a step's attempts, only the last is listed. */
export function listEvents(history: StoredHistory): ListedEvent[] {
  const backoffs = backoffWaitsOf(history.steps);
  const identityOf = (step: StoredStep): string => callEventOf(step)?.call ?? step.name;
  const latest = new Map(history.steps.map((step) => [identityOf(step), step]));
  return orderedEntries(history).flatMap((entry) => {
    const { step, wait } = entry;
    if (wait !== undefined)
      return backoffs.has(wait.name) ? [] : { name: wait.name, entry, fields: waitFields(wait) };
    if (step.event?.type === 'retry' || latest.get(identityOf(step)) !== step) return [];
    return { name: callIdOf(step), entry, fields: stepFields(step) };
  });
}

/** Each JobHistoryEvent as one line of JSON. `moreFields` returns JSON texts to add. */
export function historyJson(
  history: StoredHistory,
  moreFields?: (entry: HistoryEntry) => ListedEvent['fields'],
): string[] {
  return listEvents(history).map(({ name, entry, fields }, index) =>
    joinJsonMembers(
      Object.entries({
        position: String(index + 1),
        name: JSON.stringify(name),
        ...fields,
        ...moreFields?.(entry),
      }),
    )
      // In JSON, raw line breaks occur only between tokens.
      .replace(/[\r\n]+/g, ' '),
  );
}

function stepFields(step: StoredStep): ListedEvent['fields'] {
  const { type = 'step', error = errorOfReleasedStep(step), attempt, backoff } = callEventOf(step) ?? {};
  const failure = backoff === undefined ? 'failed' : 'retrying';
  return {
    type: JSON.stringify(type),
    outcome: JSON.stringify(error === undefined ? 'done' : failure),
    value: error === undefined && type === 'step' ? step.result : undefined,
    error: error === undefined ? undefined : JSON.stringify(textOfError(error)),
    attempt: JSON.stringify(attempt),
  };
}

/** False for the record of an error, of an attempt or of a retry. */
export function isStepResult(step: StoredStep): boolean {
  const { error = errorOfReleasedStep(step) } = callEventOf(step) ?? {};
  return step.event?.type !== 'retry' && error === undefined;
}

function errorOfReleasedStep({ name, result, event }: StoredStep): unknown {
  const errors = event === undefined && name.endsWith(ERRORS_SUFFIX) ? parseRecordJson(result) : undefined;
  return Array.isArray(errors) ? errors.findLast((each) => typeof each === 'object') : undefined;
}

function textOfError(error: unknown): string {
  const { name, message } = (error ?? {}) as Record<string, unknown>;
  if (typeof message !== 'string') return typeof error === 'string' ? error : 'a value that is not an Error';
  return typeof name === 'string' ? `${name}: ${message}` : message;
}

function waitFields(wait: StoredWait): ListedEvent['fields'] {
  const { outcome, json, child, endMs } = wait;
  return {
    type: JSON.stringify(typeOfWait(wait)),
    outcome: JSON.stringify(outcome),
    [outcome === 'failed' ? 'error' : 'value']: json,
    child: JSON.stringify(child),
    endMs: JSON.stringify(endMs),
  };
}
