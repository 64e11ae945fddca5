/**
 * The stream of a scan that finds the earlier versions of a range which were valid at a revision.
 *
 * There are two ways to find them. The first reads the versions of the keys, which is fast if keys have few
 * versions. The second reads what was changed since the revision, which is fast if that is little. The first
 * goes first. When it gets long the second is tried, and given up if it is long as well.
 */
import { PAGE_BYTES_MAX, type Revision, type ScanRequest } from '@kvd/protocol';
import { keyBytes } from '../../bytes/bytes.js';
import { MergedReader } from '../../database/merged-reader.js';
import type { Pair } from '../../database/ordered-store.js';
import type { Steps } from '../../steps.js';
import type { StateModel } from '../apply/model.js';
import { isIn, textRangeOf } from '../state/key-range.js';
import type { KvRecord } from '../state/kv-record.js';
import { PREFIX_BYTES } from '../state/state-records.js';
import {
  decodeVersion,
  keyOfVersion,
  opened,
  orderOffset,
  revisionOfVersion,
  supersededBy,
} from './history-records.js';
import { type Changed, changedSince, RevisionParts } from './revision-parts.js';
import {
  bytesOf,
  compareKeys,
  type Decode,
  type Found,
  type Item,
  pageCountMax,
  type ScanSource,
  ScanStream,
} from './scan-stream.js';

/** Earlier versions that are read at least before the second way is tried. */
const READS_MIN = 1024;
/** With more changes than this the second way is given up: their versions are looked up in one turn. */
const CHANGES_MAX = 4096;

export class PastVersions implements ScanSource {
  private readonly versions: ScanStream;
  private readonly changes: RevisionParts;
  private readonly patience: number;
  private hasTriedChanges = false;
  /** The result of the second way, if it was short. */
  private short: Found | null = null;

  constructor(
    private readonly model: StateModel,
    private readonly request: ScanRequest,
    private readonly revision: Revision,
  ) {
    const { store, generation, spans, space, revision: present } = model;
    const range = textRangeOf(request);
    const { reverse } = request;
    const memory = new Map<string, KvRecord>();
    for (const [key, { record }] of space.history.versionsAt(revision, (key) => isIn(key, range)))
      memory.set(key, record);
    const ranges = spans.rangesOf(generation, range, revision, present);
    const readers = ranges.map(({ gte, lt }) => store.range({ gte, lt, reverse }));
    const reader = new MergedReader(readers, placeOf, reverse);
    const decode: Decode = (pair) => {
      const [logical, body] = opened(pair);
      const valid = revisionOfVersion(logical) <= revision && revision < supersededBy(body);
      return { key: keyOfVersion(logical), record: valid ? decodeVersion(logical, body).record : null };
    };
    const overlay = [...memory].sort(([a], [b]) => compareKeys(request, a, b));
    this.versions = new ScanStream(request, { overlay, reader, rangeEnd: null, decode, generation });
    this.changes = new RevisionParts(model, revision + 1);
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

  *readOn(): Steps {
    yield* this.versions.readOn();
    if (this.isDone || this.hasTriedChanges || this.versions.read <= this.patience) return;
    this.hasTriedChanges = true;
    const changed = yield* changedSince(this.changes, this.revision, textRangeOf(this.request), CHANGES_MAX);
    this.short = changed && this.first(changed);
  }

  *finish(end: string | null): Steps<readonly Item[]> {
    return this.short?.items ?? (yield* this.versions.finish(end));
  }

  close(): void {
    this.versions.close();
    this.changes.close();
  }

  /** The first of the changed keys, as many as fit into a page. */
  private first(changed: ReadonlyMap<string, Changed>): Found {
    const { request } = this;
    const { space, spans, onDisk } = this.model;
    const items: Item[] = [];
    let bytes = 0;
    for (const [key, { before, by }] of [...changed].sort(([a], [b]) => compareKeys(request, a, b))) {
      if (before === 0) continue;
      if (items.length >= pageCountMax(request) || bytes > PAGE_BYTES_MAX) return { items, end: key };
      const version = space.history.versionOf(key, before) ?? spans.find(onDisk, key, before, by);
      const record = space.withValue(keyBytes(key), version.record);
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
