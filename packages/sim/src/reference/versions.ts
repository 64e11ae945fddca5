/**
 * The reference model's complete MVCC history: the events of every revision and all versions of every key. It provides
 * the expected results of historical reads, history pages and watches.
 */
import type { RevisionNote } from '@kvd/protocol';

/** An entry. Keys and values are latin1 strings, with one character per byte. */
export interface PlainEntry {
  readonly key: string;
  readonly value: string;
  readonly createRevision: number;
  readonly modRevision: number;
  readonly version: number;
  readonly lease: number;
}

/** Parses a value as a JSON object. Returns an empty object if the value is anything else. */
export function recordIn(value: string | undefined): Readonly<Record<string, unknown>> {
  try {
    const json: unknown = JSON.parse(value ?? '{}');
    return typeof json === 'object' && json !== null ? (json as Readonly<Record<string, unknown>>) : {};
  } catch {
    return {};
  }
}

/** The fields of a key `done`, without the result. That is opaque bytes, and need not be JSON. */
export function doneRecordIn(value: string | undefined): Readonly<Record<string, unknown>> {
  const at = value?.indexOf(',"result":') ?? -1;
  return recordIn(at < 0 ? value : `${value?.slice(0, at)}}`);
}

/** Returns the field if it is a non-negative integer, otherwise 0. */
export function whole(field: unknown): number {
  return typeof field === 'number' && Number.isSafeInteger(field) && field > 0 ? field : 0;
}

/** A change of one key. `after` is null when the key was deleted. */
export interface PlainEvent {
  readonly key: string;
  readonly before: PlainEntry | null;
  readonly after: PlainEntry | null;
}

export interface PlainRevision {
  readonly revision: number;
  readonly note: RevisionNote;
  readonly events: readonly PlainEvent[];
}

/** Keys k with from <= k < to. An empty `to` means no upper bound. */
export interface PlainRange {
  readonly from: string;
  readonly to: string;
}

export function holds({ from, to }: PlainRange, key: string): boolean {
  return key >= from && (to === '' || key < to);
}

export class Versions {
  /** Revision r is at index r - 1. */
  readonly revisions: PlainRevision[] = [];
  /**
   * The versions of each key in ascending order. A null entry means that the key is absent from that revision
   * on.
   */
  private readonly byKey = new Map<
    string,
    { readonly revision: number; readonly entry: PlainEntry | null }[]
  >();
  private readonly present = new Map<string, PlainEntry>();

  get revision(): number {
    return this.revisions.length;
  }

  get(key: string): PlainEntry | null {
    return this.present.get(key) ?? null;
  }

  /** All keys that ever existed. */
  keys(): Iterable<string> {
    return this.byKey.keys();
  }

  keysIn(range: PlainRange): string[] {
    return [...this.present.keys()].filter((key) => holds(range, key)).sort();
  }

  commit(events: readonly PlainEvent[], note: RevisionNote): number {
    const revision = this.revision + 1;
    this.revisions.push({ revision, note, events });
    for (const { key, after } of events) {
      if (after === null) this.present.delete(key);
      else this.present.set(key, after);
      const versions = this.byKey.get(key) ?? [];
      versions.push({ revision, entry: after });
      this.byKey.set(key, versions);
    }
    return revision;
  }

  /** The key's entry as of this revision. */
  at(key: string, revision: number): PlainEntry | null {
    const versions = this.byKey.get(key) ?? [];
    for (let i = versions.length - 1; i >= 0; i--) {
      const version = versions[i];
      if (version !== undefined && version.revision <= revision) return version.entry;
    }
    return null;
  }

  /** All entries in the range as of this revision, in key order. */
  scan(range: PlainRange, revision: number): PlainEntry[] {
    const entries: PlainEntry[] = [];
    for (const key of this.byKey.keys()) {
      const entry = holds(range, key) ? this.at(key, revision) : null;
      if (entry !== null) entries.push(entry);
    }
    return entries.sort((a, b) => (a.key < b.key ? -1 : 1));
  }

  /** The events of revisions `from` through `through` that concern the range. */
  events(range: PlainRange, from: number, through: number): PlainRevision[] {
    return this.revisions.slice(Math.max(0, from - 1), through).flatMap((done) => {
      const events = done.events.filter(({ key }) => holds(range, key));
      return events.length === 0 ? [] : [{ ...done, events }];
    });
  }
}
