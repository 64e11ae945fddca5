/**
 * The write buffer for history that is not yet on disk: earlier versions of keys, and the events of revisions. Like the
 * memtables of an LSM tree it has two layers: the active one takes new changes while a flush writes the frozen one. The
 * layers are frozen and flushed together with the layers that hold the keys' current values (write-back.ts).
 *
 * - A *record* (`KvRecord`) is a key's encoded value and metadata.
 * - A *version* is a record that is no longer current. `version.revision` is the revision that created it, and
 *   `version.superseded` is the revision that replaced or deleted it.
 * - An *event batch* lists the events of one or more revisions. Other files call it a revision record.
 * - A *row* is a key-value pair in the store on disk. A flush writes one for each version and each event batch
 *   (history-records.ts).
 */
import type { HistoryPosition, Revision } from '@kvd/store-protocol';
import { addRecordToHash, Hash64, addChecksum, type StoreOp } from '@kvd/storage';
import type { DeleteSet } from '../kv/delete-set.js';
import { isOutOfLine, type KvRecord, modRevisionOf } from '../kv/kv-record.js';
import { ByteArena } from '../persistence/byte-arena.js';
import { hasNewValue, valueOp } from '../persistence/out-of-line-values.js';
import {
  type BufferedRevisionRecord as EventBatch,
  revisionKey,
  type RevisionPart,
  encodeVersionRecord,
  type Version,
} from './history-records.js';
import { RevisionLog } from './revision-log.js';
import type { VersionSpans } from './version-spans.js';

/** A bulk deletion: many keys with their last records, and the revision that deleted them. */
interface Deletion {
  readonly deleteSet: DeleteSet;
  readonly deletedAt: Revision;
}

function versionIn({ deleteSet, deletedAt }: Deletion, i: number): Version {
  const record = deleteSet.recordAt(i) as KvRecord;
  return { revision: modRevisionOf(record), superseded: deletedAt, record };
}

/**
 * One layer of the buffer. Versions are stored in parallel arrays, with their records in an arena (`bytes`, addressed
 * by `offsets` and `lengths`). One object for each version would burden the garbage collector until the next flush. The
 * index by key is built only when a historical read needs it.
 */
export class HistoryLayer {
  /** The events of the revisions in this layer. `revisions.records` holds them as event batches. */
  readonly revisions = new RevisionLog();
  private readonly keys: string[] = [];
  /** For each version, the revision that replaced or deleted it. */
  private readonly supersededAt: Revision[] = [];
  private readonly offsets: number[] = [];
  private readonly lengths: number[] = [];
  private readonly bytes = new ByteArena();
  /** The versions of a key, as indexes into the lists, ascending. Covers the first `indexed` versions. */
  private readonly byKey = new Map<string, number[]>();
  private indexed = 0;
  /** The versions that bulk deletions superseded. They are not in the parallel arrays. */
  private readonly deleted: Deletion[] = [];

  get versionCount(): number {
    return this.deleted.reduce((count, { deleteSet }) => count + deleteSet.length, this.keys.length);
  }

  /** Adds a version that was replaced or deleted at revision `supersededAt`. */
  addVersion(key: string, record: KvRecord, supersededAt: Revision): void {
    this.keys.push(key);
    this.supersededAt.push(supersededAt);
    this.offsets.push(this.bytes.add(record));
    this.lengths.push(record.length);
  }

  /** Adds the versions of all these keys, which were deleted at revision `deletedAt`. */
  addDeletion(deleteSet: DeleteSet, deletedAt: Revision): void {
    this.deleted.push({ deleteSet, deletedAt });
  }

  /**
   * Narrows the search for HistoryBuffer's versionOf() and versionAt(): yields the few versions of `key` that either
   * might return for `revision`. Others may be among them, so the caller must check each. Their records are valid only
   * until the layer is flushed.
   */
  *versionsNear(key: string, revision: Revision): Generator<Version> {
    this.index();
    const indexes = this.byKey.get(key) ?? [];
    // A key's versions follow one another, and a hot key has thousands, so skip the earlier and the later ones.
    for (let at = this.countSupersededBefore(indexes, revision); at < indexes.length; at += 1) {
      const version = this.version(indexes[at] as number);
      if (version.revision > revision) break;
      yield version;
    }
    yield* this.bulkDeletedVersionsOf(key);
  }

  /** All versions of one key. Their records are valid only until the layer is flushed. */
  *versionsOfKey(key: string): Generator<Version> {
    this.index();
    for (const i of this.byKey.get(key) ?? []) yield this.version(i);
    yield* this.bulkDeletedVersionsOf(key);
  }

  private *bulkDeletedVersionsOf(key: string): Generator<Version> {
    for (const deletion of this.deleted) {
      const i = deletion.deleteSet.indexOf(key);
      if (i >= 0) yield versionIn(deletion, i);
    }
  }

  /** All versions. Their records are valid only until the layer is flushed. */
  *versions(): Generator<readonly [key: string, version: Version]> {
    for (const [i, key] of this.keys.entries()) yield [key, this.version(i)];
    for (const deletion of this.deleted)
      for (const [i, key] of deletion.deleteSet.keys.entries()) yield [key, versionIn(deletion, i)];
  }

  /** Empties the layer and keeps its memory for new versions. */
  clear(): void {
    this.revisions.clear();
    for (const list of [this.keys, this.supersededAt, this.offsets, this.lengths]) list.length = 0;
    this.bytes.clear();
    this.byKey.clear();
    this.indexed = 0;
    this.deleted.length = 0;
  }

  private version(i: number): Version {
    const record = this.bytes.view(this.offsets[i] as number, this.lengths[i] as number);
    return { revision: modRevisionOf(record), superseded: this.supersededAt[i] as Revision, record };
  }

  /** Counts the versions of a key that were superseded before `revision`, by binary search. */
  private countSupersededBefore(indexes: readonly number[], revision: Revision): number {
    let low = 0;
    let high = indexes.length;
    while (low < high) {
      const middle = (low + high) >>> 1;
      if ((this.supersededAt[indexes[middle] as number] as Revision) < revision) low = middle + 1;
      else high = middle;
    }
    return low;
  }

  /** Adds to `byKey` the versions that were added since the last call. */
  private index(): void {
    for (; this.indexed < this.keys.length; this.indexed += 1) {
      const key = this.keys[this.indexed] as string;
      const known = this.byKey.get(key);
      if (known === undefined) this.byKey.set(key, [this.indexed]);
      else known.push(this.indexed);
    }
  }
}

export class HistoryBuffer {
  active = new HistoryLayer();
  frozen: HistoryLayer | null = null;
  /** An empty layer that becomes the active one next. */
  private spare: HistoryLayer | null = null;

  /**
   * An estimate of the pending changes, used to decide when to flush. Each costs about as much as a changed key.
   *
   * Overwriting a key adds both a version and a revision, so their sum would count that change twice. Either alone
   * would miss changes: creating a key adds no version, and one revision can delete thousands of keys. Hence the
   * maximum. The frozen layer is still in memory until its flush ends, and is estimated by its revisions alone.
   */
  get size(): number {
    const { active, frozen } = this;
    const activeChanges = Math.max(active.versionCount, active.revisions.count);
    const frozenChanges = frozen?.revisions.count ?? 0;
    return activeChanges + frozenChanges;
  }

  /**
   * Exact lookup: returns the version of the key that this very revision created, if it is in memory. A version that
   * was created at revision 5 and replaced at 9 is found only for 5.
   */
  versionOf(key: string, revision: Revision): Version | undefined {
    return this.find(key, revision, (version) => version.revision === revision);
  }

  /**
   * Point-in-time lookup: returns the version that the key had as of this revision, if it is in memory. A version that
   * was created at revision 5 and replaced at 9 is found for 5 through 8.
   */
  versionAt(key: string, revision: Revision): Version | undefined {
    return this.find(key, revision, (version) => wasCurrentAt(version, revision));
  }

  /** Yields all in-memory versions that were current as of this revision, for the keys that `isWanted` accepts. */
  *versionsAt(
    revision: Revision,
    isWanted: (key: string) => boolean,
  ): Generator<readonly [key: string, version: Version]> {
    for (const layer of this.layers())
      for (const [key, version] of layer.versions())
        if (isWanted(key) && wasCurrentAt(version, revision)) yield [key, withCopiedRecord(version)];
  }

  /**
   * Returns the in-memory event batches from `revision` onward. The first batch may begin earlier. Each is returned as
   * a function that decodes the batch as it is now, into parts. A part is the events of one revision, or some of them
   * if the revision is too large for one batch.
   */
  revisionsFrom(revision: Revision): (() => readonly RevisionPart[])[] {
    return this.eventBatches()
      .filter(({ through: lastRevision }) => lastRevision >= revision)
      .map((batch) => batch.snapshot());
  }

  /** Returns the in-memory event batches before this event, newest first. */
  revisionsBefore({ revision, index }: HistoryPosition): (() => readonly RevisionPart[])[] {
    const end = revisionKey(revision, index);
    return this.eventBatches()
      .filter(({ key }) => Buffer.compare(key, end) < 0)
      .map((batch) => batch.snapshot())
      .reverse();
  }

  /** Yields the revisions that created and superseded the in-memory versions, for the keys that `isWanted` accepts. */
  *changesOf(isWanted: (key: string) => boolean): Generator<Revision> {
    for (const layer of this.layers())
      for (const [key, { revision: createdAt, superseded: supersededAt }] of layer.versions())
        if (isWanted(key)) yield* [createdAt, supersededAt];
  }

  /** Like changesOf() for one key, without visiting the others. */
  *changesOfKey(key: string): Generator<Revision> {
    for (const layer of this.layers())
      for (const { revision, superseded } of layer.versionsOfKey(key)) yield* [revision, superseded];
  }

  /** Begins a flush: returns the layer to write, and starts a new active layer. */
  freeze(): HistoryLayer {
    this.frozen = this.active;
    this.frozen.revisions.end();
    this.active = this.spare ?? new HistoryLayer();
    this.spare = null;
    return this.frozen;
  }

  /** Ends a flush. The frozen layer's memory is kept for reuse. */
  releaseFrozen(): void {
    this.spare = this.frozen;
    this.spare?.clear();
    this.frozen = null;
  }

  /** Oldest first. */
  private eventBatches(): EventBatch[] {
    return [...(this.frozen?.revisions.records ?? []), ...this.active.revisions.records];
  }

  private layers(): HistoryLayer[] {
    return this.frozen === null ? [this.active] : [this.active, this.frozen];
  }

  private find(key: string, revision: Revision, matches: (version: Version) => boolean): Version | undefined {
    for (const layer of this.layers())
      for (const version of layer.versionsNear(key, revision))
        if (matches(version)) return withCopiedRecord(version);
    return undefined;
  }
}

/** Copies the record out of the layer's arena, which is reused after a flush. */
function withCopiedRecord(version: Version): Version {
  return { ...version, record: Buffer.from(version.record) };
}

function wasCurrentAt(version: Version, revision: Revision): boolean {
  return version.revision <= revision && revision < version.superseded;
}

/**
 * Turns a layer into the rows of one flush, one at a time. Keys are unprefixed: the caller adds the state's key
 * prefix. `count` and `hash` total the history rows generated so far.
 */
export class HistoryRecords {
  count = 0;
  readonly hash = new Hash64();

  constructor(
    private readonly layer: HistoryLayer,
    /** Flushes are numbered, and each row is stored with the number of the flush that wrote it. */
    private readonly flushNumber: number,
    /** The latest revision on disk. */
    private readonly flushedRevision: Revision,
    /**
     * Computes the disk key of a version. On disk, versions are partitioned into spans: fixed-length ranges of the
     * revisions that superseded them.
     */
    private readonly spans: VersionSpans,
    /** True if an erasure that this flush or an earlier one writes has erased the version that `revision` created. */
    private readonly isErased: (key: string, revision: Revision) => boolean,
  ) {}

  /** May be called only once. */
  *generate(): Generator<StoreOp> {
    const { layer, flushNumber, flushedRevision, spans } = this;
    for (const [key, version] of layer.versions()) {
      // An erased version is not written, unless its value is already on disk: the vacuum finds a value by its stub.
      const hasValueOnDisk = isOutOfLine(version.record) && version.revision <= flushedRevision;
      if (!hasValueOnDisk && this.isErased(key, version.revision)) continue;
      const unprefixedKey = spans.keyOf(key, version);
      yield this.countAndHashRow(unprefixedKey, encodeVersionRecord(unprefixedKey, flushNumber, version));
      // A large value is stored separately from its record (kv-record.ts), and does not count toward the history's
      // hash. Write it unless an earlier flush already has.
      if (hasNewValue(version.record, flushedRevision)) yield valueOp(key, version.record);
    }
    for (const batch of layer.revisions.records)
      yield this.countAndHashRow(batch.key, addChecksum(batch.key, flushNumber, batch.body()));
  }

  /** Adds a row to `count` and `hash`, and returns the operation that writes it. */
  private countAndHashRow(key: Buffer, value: Buffer): StoreOp {
    this.count += 1;
    addRecordToHash(this.hash, value);
    return { key, value };
  }
}
