/**
 * One half of a range read at a past revision. scan.ts finds the keys that have not changed since that revision. This
 * stream finds the others: keys that were overwritten or deleted later, whose values are in earlier versions.
 *
 * A version is a key's record from the revision that wrote it until the one that superseded it. If a key was put at
 * revisions 5 and 9, a read at revision 7 needs the version that was written at 5 and superseded at 9.
 *
 * scan.ts calls `readNext()` until the stream `isDone`, and then gets the page from `finish()`. `lastKey` is the last
 * key read, and `end` the first key that did not fit in the page.
 *
 * There are two ways to find the versions:
 *
 * 1. Scan all stored versions of the keys in the range. This is fast if the keys have few versions.
 * 2. Read all changes since the revision, and look up the version that each key's first change replaced. This is fast
 *    if there are few changes.
 *
 * The stream starts with the scan. Once it has read more versions than there are revisions since, it tries the changes,
 * once. If there are too many, it continues the scan.
 */
import { PAGE_BYTES_MAX, type Revision, type ScanRequest } from '@kvd/store-protocol';
import { keyBytes, type Pair, type Coroutine } from '@kvd/storage';
import type { StateModel } from '../apply/state-model.js';
import { isInRange, keyStringRangeOf } from '../kv/key-range.js';
import type { KvRecord } from '../kv/kv-record.js';
import { PREFIX_BYTES } from '../persistence/state-records.js';
import {
  decodeVersion,
  keyOfVersion,
  unwrapHistoryRecord,
  orderOffset,
  revisionOfVersion,
  supersededBy,
} from './history-records.js';
import { MergedReader } from './merged-reader.js';
import { type ChangedKey, changedSince, RevisionPartReader } from './revision-parts.js';
import {
  type ScanItem,
  type ScanItems,
  type ScanSource,
  type PairDecoder,
  ScanStream,
  compareKeys,
  pageCountMax,
  bytesOf,
} from '../kv/scan-stream.js';

/** The minimum number of earlier versions to read before trying the changes. */
const READS_MIN = 1024;
/** The most changes that are read. Their versions are all looked up in one event loop turn. */
const CHANGES_MAX = 4096;

export class PastVersions implements ScanSource {
  private readonly versions: ScanStream;
  private readonly changes: RevisionPartReader;
  private readonly readsBeforeTryingChanges: number;
  private hasTriedChanges = false;
  /** The page that was built from the changes. Null while the scan is in use. */
  private pageFromChanges: ScanItems | null = null;

  constructor(
    private readonly model: StateModel,
    private readonly request: ScanRequest,
    private readonly revision: Revision,
  ) {
    const { store, generation, spans, keySpace, erasures, revision: currentRevision } = model;
    const range = keyStringRangeOf(request);
    const { reverse } = request;
    // Versions that are not on disk yet. They form the overlay, which takes precedence over the disk.
    const unflushedVersions = new Map<string, KvRecord>();
    const isWanted = (key: string): boolean => isInRange(key, range) && !erasures.isErased(key, revision);
    for (const [key, { record }] of keySpace.history.versionsAt(revision, isWanted))
      unflushedVersions.set(key, record);
    // On disk, versions are partitioned into spans, each sorted by key (version-spans.ts). Merge one reader per span.
    const ranges = spans.rangesOf(generation, range, revision, currentRevision);
    const readers = ranges.map(({ gte, lt }) => store.range({ gte, lt, reverse }));
    const reader = new MergedReader(readers, sortKeyOf, reverse);
    // The scan skips a version whose record is decoded as null.
    const decode: PairDecoder = (pair) => {
      const [unprefixedKey, body] = unwrapHistoryRecord(pair);
      const wasCurrentAtRevision =
        revisionOfVersion(unprefixedKey) <= revision && revision < supersededBy(body);
      const key = keyOfVersion(unprefixedKey);
      const isVisible = wasCurrentAtRevision && !erasures.isErased(key, revision);
      return { key, record: isVisible ? decodeVersion(unprefixedKey, body).record : null };
    };
    const overlay = [...unflushedVersions].sort(([a], [b]) => compareKeys(request, a, b));
    this.versions = new ScanStream(request, { overlay, reader, rangeEnd: null, decode, generation });
    this.changes = new RevisionPartReader(model, revision + 1);
    this.readsBeforeTryingChanges = Math.max(READS_MIN, currentRevision - revision);
  }

  get lastKey(): string | null {
    return this.versions.lastKey;
  }

  get isDone(): boolean {
    return this.pageFromChanges !== null || this.versions.isDone;
  }

  get end(): string | null {
    return this.pageFromChanges === null ? this.versions.end : this.pageFromChanges.end;
  }

  *readNext(): Coroutine {
    yield* this.versions.readNext();
    if (this.isDone || this.hasTriedChanges || this.versions.recordsRead <= this.readsBeforeTryingChanges)
      return;
    this.hasTriedChanges = true;
    const changed = yield* changedSince(
      this.changes,
      this.revision,
      keyStringRangeOf(this.request),
      CHANGES_MAX,
    );
    this.pageFromChanges = changed && this.buildPageFromChanges(changed);
  }

  *finish(end: string | null): Coroutine<readonly ScanItem[]> {
    return this.pageFromChanges?.items ?? (yield* this.versions.finish(end));
  }

  close(): void {
    this.versions.close();
    this.changes.close();
  }

  /** Looks up the versions that the changed keys had at the revision, in scan order, until the page is full. */
  private buildPageFromChanges(changed: ReadonlyMap<string, ChangedKey>): ScanItems {
    const { request } = this;
    const { keySpace, spans, erasures, readFromDisk } = this.model;
    const items: ScanItem[] = [];
    let bytes = 0;
    const inScanOrder = [...changed].sort(([a], [b]) => compareKeys(request, a, b));
    for (const [key, { previousRevision, supersededBy }] of inScanOrder) {
      // The key did not exist at the revision, or that version is erased.
      if (previousRevision === 0 || erasures.isErased(key, previousRevision)) continue;
      if (items.length >= pageCountMax(request) || bytes > PAGE_BYTES_MAX) return { items, end: key };
      const version =
        keySpace.history.versionOf(key, previousRevision) ??
        spans.find(readFromDisk, key, previousRevision, supersededBy);
      const record = keySpace.withValue(keyBytes(key), version.record);
      items.push([key, record]);
      bytes += bytesOf(key, record, request);
    }
    return { items, end: null };
  }
}

/** The part of the disk key by which versions of all spans are sorted: key and revision. */
function sortKeyOf([diskKey]: Pair): Buffer {
  const unprefixedKey = diskKey.subarray(PREFIX_BYTES);
  return unprefixedKey.subarray(orderOffset(unprefixedKey));
}
