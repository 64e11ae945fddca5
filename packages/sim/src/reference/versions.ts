/**
 * The reference model's complete MVCC history: the events of every revision and all versions of every key. It provides
 * the expected results of historical reads, history pages and watches.
 *
 * The reference model is the simulator's simple in-memory implementation of the store, against which the responses of
 * the real replicas are checked. It never compacts this history.
 */
import type { RevisionNote } from '@kvd/protocol';

/** One version of a key. Keys and values are latin1 strings, with one character per byte. `lease` 0 means no lease. */
export interface ModelEntry {
  readonly key: string;
  readonly value: string;
  readonly createRevision: number;
  readonly modRevision: number;
  readonly version: number;
  readonly lease: number;
}

/** Parses a value as a JSON object. Returns an empty object if the value is anything else. */
export function parseJsonRecord(value: string | undefined): Readonly<Record<string, unknown>> {
  try {
    const json: unknown = JSON.parse(value ?? '{}');
    return typeof json === 'object' && json !== null ? (json as Readonly<Record<string, unknown>>) : {};
  } catch {
    return {};
  }
}

/**
 * Parses the record of a finished job (the value of a queue's key `done/ID`), without its last field, `result`. The
 * result is opaque bytes and need not be JSON, so the text is cut off before it.
 */
export function parseDoneRecord(value: string | undefined): Readonly<Record<string, unknown>> {
  const at = value?.indexOf(',"result":') ?? -1;
  return parseJsonRecord(at < 0 ? value : `${value?.slice(0, at)}}`);
}

/** Returns the field if it is a non-negative integer, otherwise 0. */
export function nonNegativeInteger(field: unknown): number {
  return typeof field === 'number' && Number.isSafeInteger(field) && field > 0 ? field : 0;
}

/** A change of one key. `after` is null when the key was deleted. */
export interface ModelEvent {
  readonly key: string;
  readonly before: ModelEntry | null;
  readonly after: ModelEntry | null;
}

export interface ModelRevision {
  readonly revision: number;
  /** The revision's metadata: its author, time and reason. */
  readonly note: RevisionNote;
  readonly events: readonly ModelEvent[];
}

/** Keys k with from <= k < to. An empty `to` means no upper bound. */
export interface ModelRange {
  readonly from: string;
  readonly to: string;
}

export function rangeContains({ from, to }: ModelRange, key: string): boolean {
  return key >= from && (to === '' || key < to);
}

export class MvccModel {
  /** Revision r is at index r - 1. */
  readonly revisions: ModelRevision[] = [];
  /**
   * The versions of each key in ascending order. A null entry means that the key is absent from that revision
   * on.
   */
  private readonly byKey = new Map<
    string,
    { readonly revision: number; readonly entry: ModelEntry | null }[]
  >();
  private readonly current = new Map<string, ModelEntry>();

  get revision(): number {
    return this.revisions.length;
  }

  get(key: string): ModelEntry | null {
    return this.current.get(key) ?? null;
  }

  /** All keys that ever existed. */
  keys(): Iterable<string> {
    return this.byKey.keys();
  }

  keysIn(range: ModelRange): string[] {
    return [...this.current.keys()].filter((key) => rangeContains(range, key)).sort();
  }

  commit(events: readonly ModelEvent[], note: RevisionNote): number {
    const revision = this.revision + 1;
    this.revisions.push({ revision, note, events });
    for (const { key, after } of events) {
      if (after === null) this.current.delete(key);
      else this.current.set(key, after);
      const versions = this.byKey.get(key) ?? [];
      versions.push({ revision, entry: after });
      this.byKey.set(key, versions);
    }
    return revision;
  }

  /** The key's entry as of this revision. */
  at(key: string, revision: number): ModelEntry | null {
    const versions = this.byKey.get(key) ?? [];
    for (let i = versions.length - 1; i >= 0; i--) {
      const version = versions[i];
      if (version !== undefined && version.revision <= revision) return version.entry;
    }
    return null;
  }

  /** All entries in the range as of this revision, in key order. */
  scan(range: ModelRange, revision: number): ModelEntry[] {
    const entries: ModelEntry[] = [];
    for (const key of this.byKey.keys()) {
      const entry = rangeContains(range, key) ? this.at(key, revision) : null;
      if (entry !== null) entries.push(entry);
    }
    return entries.sort((a, b) => (a.key < b.key ? -1 : 1));
  }

  /** The events of revisions `from` through `through` that concern the range. */
  events(range: ModelRange, from: number, through: number): ModelRevision[] {
    return this.revisions.slice(Math.max(0, from - 1), through).flatMap((done) => {
      const events = done.events.filter(({ key }) => rangeContains(range, key));
      return events.length === 0 ? [] : [{ ...done, events }];
    });
  }
}
