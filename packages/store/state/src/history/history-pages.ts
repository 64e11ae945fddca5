/**
 * The base class for building one page of a history response: the events (puts and deletes) in a key range, grouped by
 * revision. history-reader.ts (forward) and history-backward.ts feed it the stored events. Stored events hold only keys
 * and revisions, so the values are looked up in the current records or earlier versions.
 *
 * A part is a run of consecutive events of one revision. A revision's note holds its author, reason and time.
 */
import {
  type Entry,
  eventBytes,
  type HistoryPage,
  type HistoryPosition,
  type KvEvent,
  noteBytes,
  PAGE_BYTES_MAX,
  PAGE_ENTRIES_MAX,
  type Revision,
  type RevisionEvents,
} from '@kvd/store-protocol';
import { damaged, keyBytes } from '@kvd/storage';
import type { StateModel } from '../apply/state-model.js';
import { withoutErasedVersions } from '../erasure/erased-events.js';
import { isInRange, type KeyStringRange, keyStringRangeOf } from '../kv/key-range.js';
import { entryOf, type KvRecord, modRevisionOf } from '../kv/kv-record.js';
import type { RevisionPart, StoredEvent } from './history-records.js';

/** The maximum number of disk lookups of versions for one page. They all run in one event loop turn of about 20 ms. */
const LOOKUPS_MAX = 8192;

/** The number of events scanned sequentially before switching to a lookup by the keys in the range. */
export const INITIAL_SCAN_EVENTS = 4096;
/**
 * The maximum number of events that a page scans if the range has too many keys to look up. That takes about 0.1 s,
 * spread over many event loop turns.
 */
export const FALLBACK_SCAN_EVENTS = 16 * INITIAL_SCAN_EVENTS;

interface HistoryPageQuery {
  readonly from: Uint8Array;
  readonly to: Uint8Array;
  /** The maximum number of revisions. 0 means as many as fit in a page. */
  readonly limit: number;
  /** Include the key's previous value in each event. */
  readonly previous: boolean;
}

export class HistoryPageBuilder {
  protected readonly revisions: RevisionEvents[] = [];
  protected readonly range: KeyStringRange;
  /** The state's revision when the page was started. */
  protected readonly revision: Revision;
  protected isFull = false;
  private bytes = 0;
  private events = 0;
  private lookups = 0;

  constructor(
    protected readonly model: StateModel,
    protected readonly query: HistoryPageQuery,
  ) {
    this.range = keyStringRangeOf(query);
    this.revision = model.revision;
  }

  protected get compactRevision(): Revision {
    return this.model.compactRevisionOf(this.range);
  }

  protected page(next: HistoryPosition | null, revisions = this.revisions): HistoryPage {
    const { erasures } = this.model;
    // An erasure that was applied during the read may cover events that were added before it.
    const visibleRevisions =
      erasures.lastRevision > this.revision
        ? revisions
            .map((each) => withoutErasedVersions(each, erasures))
            .filter(({ events }) => events.length > 0)
        : revisions;
    return {
      type: 'history',
      revisions: visibleRevisions,
      next,
      revision: this.revision,
      compactRevision: this.compactRevision,
    };
  }

  /** True if the page already has `limit` revisions, and this revision is not the last of them. */
  protected isOverLimit(revision: Revision): boolean {
    const { limit } = this.query;
    return limit > 0 && this.revisions.length >= limit && this.revisions.at(-1)?.revision !== revision;
  }

  /**
   * Adds an event if its key is in the range, unless it put an erased version (E1). Returns false if the page is full.
   * @throws StoreError damaged: a version is missing, or was compacted in the meantime
   */
  protected addEvent(part: RevisionPart, stored: StoredEvent): boolean {
    if (!isInRange(stored.key, this.range)) return true;
    if (stored.kind === 'put' && this.model.erasures.isErased(stored.key, part.revision)) return true;
    const event = this.resolve(part.revision, stored);
    const last = this.revisions.at(-1);
    const current = last?.revision === part.revision ? last : null;
    const size = eventBytes(event) + (current === null ? noteBytes(part.note) : 0);
    const isFirst = this.events === 0;
    // The first event is always accepted, so that every page makes progress.
    if (!isFirst && (this.bytes + size > PAGE_BYTES_MAX || this.isAtLimit())) return false;
    this.bytes += size;
    this.events += 1;
    if (current !== null) (current.events as KvEvent[]).push(event);
    else this.revisions.push({ revision: part.revision, note: part.note, events: [event] });
    return true;
  }

  private isAtLimit(): boolean {
    return this.events >= PAGE_ENTRIES_MAX || this.lookups >= LOOKUPS_MAX;
  }

  /** Adds the values to a stored event. `previousRevision` is 0 if the key did not exist. */
  private resolve(revision: Revision, { kind, key, previousRevision }: StoredEvent): KvEvent {
    const hasPrevious =
      this.query.previous && previousRevision > 0 && !this.model.erasures.isErased(key, previousRevision);
    const previous = hasPrevious ? this.entry(key, previousRevision, revision) : null;
    if (kind === 'put') return { type: 'put', entry: this.entry(key, revision, null), previous };
    return { type: 'delete', key: keyBytes(key), modRevision: revision, previous };
  }

  /**
   * Returns the entry that this revision wrote for the key. `superseded` is the revision that replaced it, if known.
   */
  private entry(key: string, revision: Revision, superseded: Revision | null): Entry {
    const current = this.model.keySpace.lookup(key);
    if (current !== null && modRevisionOf(current) === revision) return entryOf(keyBytes(key), current);
    const inMemory = this.model.keySpace.history.versionOf(key, revision);
    const record = inMemory?.record ?? this.fromDisk(key, revision, superseded);
    return entryOf(keyBytes(key), this.model.keySpace.withValue(keyBytes(key), record));
  }

  private fromDisk(key: string, revision: Revision, superseded: Revision | null): KvRecord {
    const { model } = this;
    const read = (unprefixedKey: Buffer): Buffer | undefined => {
      this.lookups += 1;
      return model.readFromDisk(unprefixedKey);
    };
    // Versions are partitioned on disk by the revision that superseded them. If that is unknown, try all later ones.
    const [first, last] = superseded === null ? [revision + 1, model.revision] : [superseded, superseded];
    return model.spans.find(read, key, revision, first, last).record;
  }
}

export function missingHistoryError(revision: Revision): Error {
  return damaged(`the history of revision ${revision} is missing`);
}
