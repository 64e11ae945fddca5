/**
 * Reads the event history of a job, which the replica puts in order, and its unreceived signals (WORKFLOWS.md, "Keys").
 *
 * A job can have 10,000 steps, waits and signals, with values of up to 1 MiB. Each read therefore lists only the keys, and
 * fetches values only if they are shown and a key has changed since the previous read.
 */
import { type Bytes, bytesOf, percentEncode, readBytesField } from '../api/bytes.js';
import { call, errorMessageOf, isApiError } from '../api/call.js';
import { readAllLines, textLines } from '../api/streams.js';
import { readEntry } from '../data/entry.js';
import { readHistory } from '../data/history.js';
import { JsonRecord } from './json-record.js';
import { apiPath, type JobRef, queuePrefix, subkeyPrefix } from './paths.js';

interface NamedEntry {
  readonly name: Bytes;
  /** When the step was stored, the wait ended or, if it is pending, began, or the signal was sent, if that is known. */
  readonly atMs: number | undefined;
}

/** An event of the history, or a pending wait. `value` and `error` are JSON text. */
export interface CallEntry extends NamedEntry {
  readonly kind: 'call';
  readonly type: 'step' | 'transaction' | 'sleep' | 'signal' | 'child' | 'cancel';
  /** Undefined while a wait is pending. */
  readonly outcome: string | undefined;
  readonly value: string | undefined;
  readonly error: string | undefined;
  readonly attempt: number | undefined;
  readonly signal: Bytes | undefined;
  readonly child: JobRef | undefined;
  readonly untilMs: number | undefined;
}

export type TimelineEntry =
  | CallEntry
  | (NamedEntry & { readonly kind: 'signal'; readonly value: string | undefined })
  | (NamedEntry & { readonly kind: 'malformed'; readonly key: Bytes });

/** The latest entries of a list, oldest first, and how many it has in all. */
export interface LatestEntries {
  readonly entries: readonly TimelineEntry[];
  readonly total: number;
  /** Why the entries could not be read. */
  readonly problem?: string | undefined;
}

export interface Timeline {
  readonly events: LatestEntries;
  readonly signals: LatestEntries;
}

interface Subkey {
  readonly key: Bytes;
  /** The part of the key after the job's id. */
  readonly rest: Bytes;
}

interface ListedSubkey extends Subkey {
  readonly createRevision: number;
  readonly modRevision: number;
}

/** The name of the sleep that delays the next attempt of a step. The step's own event says that it is being retried. */
const BACKOFF_NAME = /#backoff\d+$/;

/** `record` is a line of the history, or a pending wait. */
export function parseCall(name: Bytes, record: JsonRecord): CallEntry {
  const signal = record.bytes('signal');
  const child = record.record('child').jobRef();
  const typeOfPending = signal !== undefined ? 'signal' : child !== undefined ? 'child' : 'sleep';
  return {
    kind: 'call',
    type: (record.bytes('type') ?? typeOfPending) as CallEntry['type'],
    name,
    atMs: record.integer('endMs') ?? record.integer('sinceMs'),
    outcome: record.bytes('outcome'),
    value: record.json('value'),
    error: record.json('error'),
    attempt: record.integer('attempt'),
    signal,
    child,
    untilMs: record.integer('untilMs'),
  };
}

/** The pending ones among a job's `waits`, oldest first. */
export function pendingWaitsOf(waits: JsonRecord): CallEntry[] {
  return [...waits.members]
    .map(([name, json]) => ({ name, record: new JsonRecord(json) }))
    .filter(({ name, record }) => !record.members.has('outcome') && !BACKOFF_NAME.test(name))
    .sort((a, b) => (a.record.integer('revision') ?? 0) - (b.record.integer('revision') ?? 0))
    .map(({ name, record }) => parseCall(bytesOf(name), record));
}

export function parseSignal({ key, rest }: Subkey, value: Bytes): TimelineEntry {
  const record = JsonRecord.fromBytes(value);
  const atMs = record.integer('sentMs');
  const name = rest.slice(0, Math.max(0, rest.lastIndexOf('/')));
  return atMs === undefined || name === ''
    ? { kind: 'malformed', key, name: `signal/${rest}`, atMs: undefined }
    : { kind: 'signal', name, atMs, value: record.json('data') };
}

export class TimelineReader {
  /** `version` changes with the keys that the events were read from. */
  private history: { readonly version: string; readonly events: LatestEntries } | undefined;
  private readonly writeTimes = new Map<number, number | undefined>();
  private readonly signals = new Map<
    Bytes,
    { readonly modRevision: number; readonly entry: TimelineEntry }
  >();

  constructor(private readonly job: JobRef) {}

  /** @param limit how many of the latest entries of each list to read */
  async read(limit: number, signal: AbortSignal): Promise<Timeline> {
    const [steps, waits, signals, notes] = await Promise.all([
      this.listKeys('step', signal),
      this.listKeys('wait', signal),
      this.listKeys('signal', signal),
      // Release 0.4.0 stored a job's steps in this key.
      readEntry(`${queuePrefix(this.job.queue)}notes/${this.job.id}`, 0, signal),
    ]);
    const stepsInNotes = JsonRecord.fromBytes(notes?.value).json('steps');
    const version = [
      limit,
      stepsInNotes,
      ...[...steps, ...waits].map(({ modRevision }) => modRevision),
    ].join();
    if (this.history?.version !== version)
      this.history = { version, events: await this.readEvents(steps, limit, signal) };
    const latest = signals.toSorted((a, b) => a.createRevision - b.createRevision).slice(-limit);
    const entries = await Promise.all(latest.map((key) => this.readSignal(key, signal)));
    return {
      events: this.history.events,
      signals: { entries: entries.filter((entry) => entry !== null), total: signals.length },
    };
  }

  private async listKeys(kind: 'step' | 'wait' | 'signal', signal: AbortSignal): Promise<ListedSubkey[]> {
    const prefix = subkeyPrefix(kind, this.job);
    const lines = await readAllLines<ListedSubkey>(`/v1/kv?prefix=${percentEncode(prefix)}&keys_only`, {
      signal,
    });
    return lines.map((line) => {
      const key = readBytesField(line, 'key');
      return { ...line, key, rest: key.slice(prefix.length) };
    });
  }

  private async readEvents(
    steps: readonly ListedSubkey[],
    limit: number,
    signal: AbortSignal,
  ): Promise<LatestEntries> {
    const path = `${apiPath('queues', this.job.queue, this.job.id, 'history')}?last=${limit}`;
    const records: JsonRecord[] = [];
    try {
      for await (const line of textLines(await call(path, { signal }))) records.push(new JsonRecord(line));
    } catch (error) {
      // The rest of the page is still useful.
      if (!isApiError(error, 'KVD_TOO_LARGE') && !isApiError(error, 'KVD_NOT_FOUND')) throw error;
      return { entries: [], total: 0, problem: `The history cannot be shown: ${errorMessageOf(error)}` };
    }
    const stepByRevision = new Map(steps.map((step) => [step.modRevision, step]));
    const entries = records.map(async (record): Promise<CallEntry> => {
      const entry = parseCall(record.bytes('name') ?? '', record);
      const step = stepByRevision.get(record.integer('revision') ?? 0);
      if (entry.atMs !== undefined || step === undefined) return entry;
      if (!this.writeTimes.has(step.modRevision))
        this.writeTimes.set(step.modRevision, await readWriteTime(step, signal));
      return { ...entry, atMs: this.writeTimes.get(step.modRevision) };
    });
    return { entries: await Promise.all(entries), total: records.at(-1)?.integer('position') ?? 0 };
  }

  /** Returns null if the key has been deleted since it was listed. */
  private async readSignal(subkey: ListedSubkey, signal: AbortSignal): Promise<TimelineEntry | null> {
    const { key, modRevision } = subkey;
    const cached = this.signals.get(key);
    if (cached?.modRevision === modRevision) return cached.entry;
    const stored = await readEntry(key, 0, signal);
    if (stored === null) return null;
    const entry = parseSignal(subkey, stored.value);
    this.signals.set(key, { modRevision, entry });
    return entry;
  }
}

/** A step stores no time, so its time is that of its revision. Undefined if the history no longer has it. */
async function readWriteTime(
  { key, modRevision }: ListedSubkey,
  signal: AbortSignal,
): Promise<number | undefined> {
  try {
    const [change] = await readHistory({ by: 'key', name: key }, modRevision, 1, signal);
    return change?.revision === modRevision ? change.atMs : undefined;
  } catch (error) {
    if (isApiError(error, 'KVD_COMPACTED')) return undefined;
    throw error;
  }
}
