/**
 * Reads the steps, waits and unreceived signals of a job from their keys (WORKFLOWS.md, "Keys").
 *
 * A job can have 10,000 of each, with values of up to 1 MiB. Each read therefore lists only the keys, and fetches a
 * value only if it is shown and has changed since the previous read.
 */
import { type Bytes, bytesOf, percentEncode, readBytesField } from '../api/bytes.js';
import { isApiError } from '../api/call.js';
import { readAllLines } from '../api/streams.js';
import { readEntry } from '../data/entry.js';
import { readHistory } from '../data/history.js';
import { JsonRecord } from './json-record.js';
import { type JobRef, queuePrefix, subkeyPrefix } from './paths.js';

interface NamedEntry {
  readonly key: Bytes;
  readonly name: Bytes;
  /** When the step was stored, the wait began or the signal was sent, if that is known. */
  readonly atMs: number | undefined;
  /** As JSON text: a step's result, a signal's data, or a child's result or error. */
  readonly value: string | undefined;
}

export interface WaitEntry extends NamedEntry {
  readonly kind: 'wait';
  readonly signal: Bytes | undefined;
  readonly child: JobRef | undefined;
  readonly untilMs: number | undefined;
  /** Undefined while the wait is pending. */
  readonly outcome: string | undefined;
  readonly endMs: number | undefined;
}

export type TimelineEntry = WaitEntry | (NamedEntry & { readonly kind: 'step' | 'signal' | 'malformed' });

/** The latest entries of a list, oldest first, and how many it has in all. */
export interface LatestEntries {
  readonly entries: readonly TimelineEntry[];
  readonly total: number;
}

export interface Timeline {
  readonly stepsAndWaits: LatestEntries;
  readonly signals: LatestEntries;
}

export interface Subkey {
  readonly kind: 'step' | 'wait' | 'signal';
  readonly key: Bytes;
  /** The part of the key after the job's id. */
  readonly rest: Bytes;
}

interface ListedSubkey extends Subkey {
  readonly createRevision: number;
  readonly modRevision: number;
}

export function parseEntry({ kind, key, rest }: Subkey, value: Bytes, writtenMs?: number): TimelineEntry {
  const record = JsonRecord.fromBytes(value);
  const malformed = {
    kind: 'malformed',
    key,
    name: `${kind}/${rest}`,
    atMs: undefined,
    value: undefined,
  } as const;
  switch (kind) {
    case 'step': {
      const name = record.bytes('name');
      return name === undefined
        ? malformed
        : { kind, key, name, atMs: writtenMs, value: record.json('result') };
    }
    case 'signal': {
      const atMs = record.integer('sentMs');
      const name = rest.slice(0, Math.max(0, rest.lastIndexOf('/')));
      return atMs === undefined || name === ''
        ? malformed
        : { kind, key, name, atMs, value: record.json('data') };
    }
    case 'wait': {
      const atMs = record.integer('sinceMs');
      const outcome = record.bytes('outcome');
      if (atMs === undefined && outcome === undefined) return malformed;
      return {
        kind,
        key,
        name: rest,
        atMs,
        value: record.json('value'),
        signal: record.bytes('signal'),
        child: record.record('child').jobRef(),
        untilMs: record.integer('untilMs'),
        outcome,
        endMs: record.integer('endMs'),
      };
    }
  }
}

export class TimelineReader {
  private readonly cache = new Map<Bytes, { readonly modRevision: number; readonly entry: TimelineEntry }>();

  constructor(private readonly job: JobRef) {}

  /** @param limit how many of the latest entries of each list to read */
  async read(limit: number, signal: AbortSignal): Promise<Timeline> {
    const [steps, waits, signals, stepsInNotes] = await Promise.all([
      this.listKeys('step', signal),
      this.listKeys('wait', signal),
      this.listKeys('signal', signal),
      this.readStepsInNotes(signal),
    ]);
    const stored = await this.readLatest([...steps, ...waits], limit, signal);
    return {
      stepsAndWaits: {
        entries: [...stepsInNotes, ...stored.entries].slice(-limit),
        total: stepsInNotes.length + stored.total,
      },
      signals: await this.readLatest(signals, limit, signal),
    };
  }

  private async listKeys(kind: Subkey['kind'], signal: AbortSignal): Promise<ListedSubkey[]> {
    const prefix = subkeyPrefix(kind, this.job);
    const lines = await readAllLines<ListedSubkey>(`/v1/kv?prefix=${percentEncode(prefix)}&keys_only`, {
      signal,
    });
    return lines.map((line) => {
      const key = readBytesField(line, 'key');
      return { ...line, kind, key, rest: key.slice(prefix.length) };
    });
  }

  /** Below cluster version 7, and with workers of release 0.4.0, all steps are in the key `notes/ID`, without times. */
  private async readStepsInNotes(signal: AbortSignal): Promise<TimelineEntry[]> {
    const key = `${queuePrefix(this.job.queue)}notes/${this.job.id}`;
    const steps = JsonRecord.fromBytes((await readEntry(key, 0, signal))?.value).record('steps');
    return [...steps.members].map(([name, value]) => ({
      kind: 'step',
      key,
      name: bytesOf(name),
      atMs: undefined,
      value,
    }));
  }

  /** Entries are ordered by the revision that created their key, which does not depend on any clock. */
  private async readLatest(
    keys: readonly ListedSubkey[],
    limit: number,
    signal: AbortSignal,
  ): Promise<LatestEntries> {
    const latest = keys.toSorted((a, b) => a.createRevision - b.createRevision).slice(-limit);
    const entries = await Promise.all(latest.map((key) => this.readCached(key, signal)));
    return { entries: entries.filter((entry) => entry !== null), total: keys.length };
  }

  /** Returns null if the key has been deleted since it was listed. */
  private async readCached(subkey: ListedSubkey, signal: AbortSignal): Promise<TimelineEntry | null> {
    const { kind, key, modRevision } = subkey;
    const cached = this.cache.get(key);
    if (cached?.modRevision === modRevision) return cached.entry;
    const [stored, writtenMs] = await Promise.all([
      readEntry(key, 0, signal),
      kind === 'step' ? readWriteTime(subkey, signal) : undefined,
    ]);
    if (stored === null) return null;
    const entry = parseEntry(subkey, stored.value, writtenMs);
    this.cache.set(key, { modRevision, entry });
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
