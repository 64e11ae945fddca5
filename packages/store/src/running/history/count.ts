/**
 * Counts the keys of a range, now or as of a revision. It passes over the keys on disk without reading their records.
 * Then it corrects the number by what memory knows, and by what has changed since the revision.
 */
import type { Revision, ScanRequest } from '@kvd/protocol';
import type { Done } from '@kvd/replica';
import { keyText } from '../../bytes/bytes.js';
import type { OrderedStore } from '../../database/ordered-store.js';
import { diskRange, isIn, type TextRange } from '../state/key-range.js';
import { overlayPage, reaches } from '../state/overlay.js';
import { generationPrefix, kvKey, userKey } from '../state/state-records.js';
import type { Layer } from '../state/write-back.js';
import type { HistoryBuffer } from './history-buffer.js';
import { RevisionParts } from './revision-parts.js';
import { textRangeOf } from './scan-stream.js';

/** A page must not take longer than a leader has to answer a follower. */
const PAGE_KEYS = 250_000;
/** Keys that are counted in one turn. */
const TURN_KEYS = 8192;
/** Keys that are looked up in one turn. */
const LOOKUPS = 1024;
/** With more changes since the revision than this, its keys are scanned instead. */
const CHANGES_MAX = 50_000;

export interface CountParts {
  readonly store: OrderedStore;
  readonly generation: number;
  readonly history: HistoryBuffer;
  /** Newest first. */
  readonly layers: readonly Layer[];
  /** The present revision, and how many keys there are. */
  readonly revision: Revision;
  readonly keys: number;
  /** How many keys a page covers. */
  readonly countedKeys: number | undefined;
}

/** `next`: the first key that may not be counted yet; null: all are. */
export interface CountedPage {
  readonly count: number;
  readonly next: string | null;
}

/** False if the request wants more than a count, or if a large deletion in its range is not on disk yet. */
export function isCount(request: ScanRequest, layers: readonly Layer[]): boolean {
  const { countOnly, limit, reverse, sieve } = request;
  if (!countOnly || limit > 0 || reverse || sieve !== undefined) return false;
  const range = textRangeOf(request);
  return isEverything(range) || !layers.some((layer) => layer.deleted.some((keys) => reaches(keys, range)));
}

/** Counts as of `revision`, which must be readable. Null: too much has changed since. */
export function countPage(
  parts: CountParts,
  range: TextRange,
  revision: Revision,
  done: Done<CountedPage | null>,
): void {
  const present = new PresentCount(parts, range);
  if (revision === parts.revision) return present.read(done);
  const changes = new Changes(parts, range, revision);
  changes.read((error, isWhole) => {
    if (error !== null || !isWhole) {
      present.close();
      return done(error, null);
    }
    present.read((failure, { count, next }) => {
      done(failure, { count: count + changes.before(next), next });
    });
  });
}

/** Counts the keys that exist when it is made. */
class PresentCount {
  private readonly overlay: ReturnType<typeof overlayPage> | null;
  private readonly reader: ReturnType<OrderedStore['range']> | null;
  private count = 0;

  constructor(
    private readonly parts: CountParts,
    range: TextRange,
  ) {
    const { store, generation, layers } = parts;
    const isAll = isEverything(range);
    this.overlay = isAll ? null : overlayPage(range, layers, false, Number.POSITIVE_INFINITY, () => true);
    const to = this.overlay?.end ?? range.to;
    this.reader = isAll ? null : store.range(diskRange(generation, { from: range.from, to }));
  }

  read(done: Done<CountedPage>): void {
    const { reader, overlay, parts } = this;
    if (reader === null || overlay === null)
      return parts.store.defer(() => done(null, { count: parts.keys, next: null }));
    const { countedKeys = PAGE_KEYS } = parts;
    reader.count(Math.min(TURN_KEYS, countedKeys), (error, { count, last }) => {
      this.count += count;
      if (error !== null) this.finish(error, null, done);
      else if (last === null) this.correct(overlay.end, 0, done);
      else if (this.count < countedKeys) this.read(done);
      else this.correct(`${keyText(userKey(last))}\0`, 0, done);
    });
  }

  close(): void {
    this.reader?.close();
  }

  /** Corrects the count by what memory says of the keys before `next`, from the place `at` on. */
  private correct(next: string | null, at: number, done: Done<CountedPage>): void {
    const changed = this.overlay?.changed.slice(at, at + LOOKUPS) ?? [];
    const some = changed.filter(([key]) => next === null || key < next);
    if (some.length === 0 || this.reader === null) return this.finish(null, next, done);
    const prefix = generationPrefix(this.parts.generation);
    const onDisk = some.map(([key]) => kvKey(prefix, key));
    this.reader.getMany(onDisk, (error, records) => {
      if (error !== null) return this.finish(error, null, done);
      for (const [i, [, record]] of some.entries())
        this.count += (record === null ? 0 : 1) - (records[i] === undefined ? 0 : 1);
      this.correct(next, at + LOOKUPS, done);
    });
  }

  private finish(error: Error | null, next: string | null, done: Done<CountedPage>): void {
    this.close();
    done(error, { count: this.count, next });
  }
}

/** The keys that have changed after a revision: did they exist then, and do they now? */
class Changes {
  private readonly parts: RevisionParts;
  private readonly present: Revision;
  private readonly keys = new Map<string, { readonly before: boolean; after: boolean }>();

  constructor(
    { store, generation, history, revision: present }: CountParts,
    private readonly range: TextRange,
    private readonly revision: Revision,
  ) {
    this.present = present;
    this.parts = new RevisionParts(store, generation, history, { revision: revision + 1, index: 0 });
  }

  /** Tells false if there are too many. */
  read(done: Done<boolean>): void {
    let changes = 0;
    this.parts.read(
      ({ revision, events }) => {
        if (revision <= this.revision) return true;
        if (revision > this.present) return false;
        changes += events.length;
        if (changes > CHANGES_MAX) return false;
        for (const { key, before, kind } of events) {
          if (!isIn(key, this.range)) continue;
          const known = this.keys.get(key);
          if (known === undefined) this.keys.set(key, { before: before > 0, after: kind === 'put' });
          else known.after = kind === 'put';
        }
        return true;
      },
      (error) => {
        this.parts.close();
        done(error, changes <= CHANGES_MAX);
      },
    );
  }

  /** How many more keys before `next` there were at the revision than there are now. */
  before(next: string | null): number {
    let more = 0;
    for (const [key, { before, after }] of this.keys)
      if (next === null || key < next) more += Number(before) - Number(after);
    return more;
  }
}

function isEverything({ from, to }: TextRange): boolean {
  return from === '' && to === '';
}
