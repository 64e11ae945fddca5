/**
 * The reference model's complete MVCC history: the events of every revision and all versions of every key. It provides
 * the expected results of historical reads, history pages and watches.
 *
 * The reference model is the simulator's simple in-memory implementation of the store, against which the responses of
 * the real replicas are checked. It never compacts this history.
 */
import { type RevisionNote, supports } from '@kvd/store-protocol';

/** One version of a key. Keys and values are latin1 strings, with one character per byte. `lease` 0 means no lease. */
export interface ModelEntry {
  readonly key: string;
  readonly value: string;
  readonly createRevision: number;
  readonly modRevision: number;
  readonly version: number;
  readonly lease: number;
  /** When the key expires, in ms since 1970. Absent without a TTL. */
  readonly expiresMs?: number;
}

export function hasExpired({ expiresMs }: Pick<ModelEntry, 'expiresMs'>, nowMs: number): boolean {
  return expiresMs !== undefined && expiresMs <= nowMs;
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

/** Erases every earlier version of the keys that it covers. */
export interface ModelErasure {
  readonly id: number;
  /** The slot of its command, and the revision that it created. */
  readonly slot: number;
  readonly revision: number;
  readonly covers: (key: string) => boolean;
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
  /** Erasure n is at index n - 1. */
  readonly erasures: ModelErasure[] = [];
  /**
   * The versions of each key in ascending order. A null entry means that the key is absent from that revision
   * on.
   */
  private readonly byKey = new Map<
    string,
    { readonly revision: number; readonly entry: ModelEntry | null }[]
  >();
  private readonly current = new Map<string, ModelEntry>();
  /** The time against which commands see keys expire (rule X2 of EXPIRY.md). */
  expiryClockMs = 0;

  get revision(): number {
    return this.revisions.length;
  }

  /** The key's entry as a command sees it: null if it has expired. */
  get(key: string): ModelEntry | null {
    const entry = this.stored(key);
    return entry === null || hasExpired(entry, this.expiryClockMs) ? null : entry;
  }

  /** The key's entry, even if it has expired and awaits its deletion. */
  stored(key: string): ModelEntry | null {
    return this.current.get(key) ?? null;
  }

  storedKeys(): string[] {
    return [...this.current.keys()].sort();
  }

  get hasExpiringKeys(): boolean {
    return [...this.current.values()].some(({ expiresMs }) => expiresMs !== undefined);
  }

  /** Called with the time of each batch. The clock goes back only while no key has an expiry time. */
  advanceExpiryClock(wallMs: number): void {
    if (wallMs > this.expiryClockMs || !this.hasExpiringKeys) this.expiryClockMs = wallMs;
  }

  /** All keys that ever existed. */
  keys(): Iterable<string> {
    return this.byKey.keys();
  }

  keysIn(range: ModelRange): string[] {
    return [...this.current.keys()]
      .filter((key) => rangeContains(range, key) && this.get(key) !== null)
      .sort();
  }

  /** Only a range that can hold no other keys deletes those below `kvd/`. */
  keysDeletedBy(range: ModelRange, clusterVersion: number): string[] {
    const isInside = range.from >= 'kvd/' && range.to !== '' && range.to <= 'kvd0';
    const isSpared = !isInside && supports(clusterVersion, 'scoped-deletion');
    return this.keysIn(range).filter((key) => !(isSpared && key.startsWith('kvd/')));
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

  /**
   * What a replica returns depends on the erasures that it has applied. For a replica that has reached at least
   * `revision`, this lists one `replicaRevision` for each possibility.
   */
  erasureViewsFrom(revision: number): number[] {
    return [
      revision,
      ...this.erasures.map((erasure) => erasure.revision).filter((later) => later > revision),
    ];
  }

  /** Rule E1: returns the entry, or null if a replica at `replicaRevision` has erased it. */
  unlessErased(entry: ModelEntry | null, replicaRevision: number): ModelEntry | null {
    if (entry === null) return null;
    const isErased = this.erasures.some(
      ({ revision, covers }) =>
        entry.modRevision < revision && revision <= replicaRevision && covers(entry.key),
    );
    return isErased ? null : entry;
  }

  /** The key's entry as of this revision, as a replica at `replicaRevision` returns it. */
  at(key: string, revision: number, replicaRevision = this.revision): ModelEntry | null {
    const versions = this.byKey.get(key) ?? [];
    for (let i = versions.length - 1; i >= 0; i--) {
      const version = versions[i];
      if (version !== undefined && version.revision <= revision)
        return this.unlessErased(version.entry, replicaRevision);
    }
    return null;
  }

  /** All entries in the range as of this revision, in key order. */
  scan(range: ModelRange, revision: number, replicaRevision = this.revision): ModelEntry[] {
    const entries: ModelEntry[] = [];
    for (const key of this.byKey.keys()) {
      const entry = rangeContains(range, key) ? this.at(key, revision, replicaRevision) : null;
      if (entry !== null) entries.push(entry);
    }
    return entries.sort((a, b) => (a.key < b.key ? -1 : 1));
  }

  /** The events of revisions `from` through `through` that concern the range, without erased versions. */
  events(range: ModelRange, from: number, through: number, replicaRevision = this.revision): ModelRevision[] {
    return this.revisions.slice(Math.max(0, from - 1), through).flatMap((done) => {
      const events = done.events
        .filter(({ key }) => rangeContains(range, key))
        .filter(({ after }) => after === null || this.unlessErased(after, replicaRevision) !== null)
        .map((event) => ({ ...event, before: this.unlessErased(event.before, replicaRevision) }));
      return events.length === 0 ? [] : [{ ...done, events }];
    });
  }
}
