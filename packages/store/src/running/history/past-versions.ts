/**
 * The stream of a scan that finds the earlier versions of a range which were valid at a revision.
 *
 * There are two ways to find them. The first reads the versions of the keys, which is fast if keys have few
 * versions. The second reads what was changed since the revision, which is fast if that is little. The first
 * goes first. When it gets long the second is tried, and given up if it is long as well.
 */
import { PAGE_BYTES_MAX, type Revision, type ScanRequest } from '@kvd/protocol';
import type { Done } from '@kvd/replica';
import { ChangedSince } from './changed-since.js';
import type { HistoryBuffer } from './history-buffer.js';
import {
  decodeVersion,
  keyOfVersion,
  orderOffset,
  revisionOfVersion,
  supersededBy,
} from './history-records.js';
import { isIn } from '../state/key-range.js';
import type { KvRecord } from '../state/kv-record.js';
import { MergedReader } from '../../database/merged-reader.js';
import type { OrderedStore, Pair } from '../../database/ordered-store.js';
import {
  bytesOf,
  compareKeys,
  type Decode,
  inOrder,
  type Item,
  pageCountMax,
  type ScanSource,
  ScanStream,
  textRangeOf,
} from './scan-stream.js';
import { unseal } from '../../bytes/sealed.js';
import { PREFIX_BYTES } from '../state/state-records.js';
import type { VersionSpans } from './version-spans.js';

/** Earlier versions that are read at least before the second way is tried. */
const READS_MIN = 1024;
/** With more changes than this the second way is given up: their versions are looked up in one turn. */
const CHANGES_MAX = 4096;

export interface PastParts {
  readonly store: OrderedStore;
  readonly generation: number;
  readonly spans: VersionSpans;
  readonly history: HistoryBuffer;
  /** The present revision. */
  readonly revision: Revision;
}

export class PastVersions implements ScanSource {
  private readonly versions: ScanStream;
  private readonly changes: ChangedSince;
  private readonly patience: number;
  private hasTriedChanges = false;
  /** The result of the second way, if it was short. */
  private short: { readonly items: readonly Item[]; readonly end: string | null } | null = null;

  constructor(
    { store, generation, spans, history, revision: present }: PastParts,
    private readonly request: ScanRequest,
    revision: Revision,
  ) {
    const range = textRangeOf(request);
    const { reverse } = request;
    const memory = new Map<string, KvRecord>();
    for (const [key, { record }] of history.versionsAt(revision, (key) => isIn(key, range)))
      memory.set(key, record);
    const ranges = spans.rangesOf(generation, range, revision, present);
    const readers = ranges.map(({ gte, lt }) => store.range({ gte, lt, reverse }));
    const reader = new MergedReader(readers, placeOf, reverse);
    const decode: Decode = ([diskKey, sealed]) => {
      const logical = diskKey.subarray(PREFIX_BYTES);
      const { body } = unseal(logical, sealed);
      const valid = revisionOfVersion(logical) <= revision && revision < supersededBy(body);
      return { key: keyOfVersion(logical), record: valid ? decodeVersion(logical, body).record : null };
    };
    const overlay = inOrder(request, memory);
    this.versions = new ScanStream(request, { overlay, reader, rangeEnd: null, decode, generation });
    this.changes = new ChangedSince(store, generation, spans, history, range, revision);
    this.patience = Math.max(READS_MIN, present - revision);
  }

  get place(): string | null {
    return this.versions.place;
  }

  get isDone(): boolean {
    return this.short !== null || this.versions.isDone;
  }

  get end(): string | null {
    return this.short === null ? this.versions.end : this.short.end;
  }

  readOn(done: Done<void>): void {
    this.versions.readOn((error) => {
      if (error !== null || this.isDone || this.hasTriedChanges || this.versions.read <= this.patience)
        return done(error, undefined);
      this.hasTriedChanges = true;
      this.changes.read(CHANGES_MAX, (failure, changed) => {
        if (failure !== null || changed === null) return done(failure, undefined);
        try {
          this.short = this.first(changed);
        } catch (thrown) {
          return done(thrown as Error, undefined);
        }
        done(null, undefined);
      });
    });
  }

  finish(end: string | null, done: Done<readonly Item[]>): void {
    this.changes.close();
    if (this.short === null) return this.versions.finish(end, done);
    this.versions.close();
    done(null, this.short.items);
  }

  close(): void {
    this.versions.close();
    this.changes.close();
  }

  /** The first of the changed keys, as many as fit into a page. */
  private first(changed: readonly string[]): {
    readonly items: readonly Item[];
    readonly end: string | null;
  } {
    const { request } = this;
    const items: Item[] = [];
    let bytes = 0;
    for (const key of changed.toSorted((a, b) => compareKeys(request, a, b))) {
      if (items.length >= pageCountMax(request) || bytes > PAGE_BYTES_MAX) return { items, end: key };
      const record = this.changes.recordOf(key);
      items.push([key, record]);
      bytes += bytesOf(key, record, request);
    }
    return { items, end: null };
  }
}

/** The part of the disk key by which versions of all spans are sorted: key and revision. */
function placeOf([diskKey]: Pair): Buffer {
  const logical = diskKey.subarray(PREFIX_BYTES);
  return logical.subarray(orderOffset(logical));
}
