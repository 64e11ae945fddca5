/**
 * The write buffer for history that is not yet on disk: earlier versions of keys, and the events of revisions. Like the
 * memtables of an LSM tree it has two layers: the active one takes new changes while a flush writes the frozen one. The
 * layers are frozen and flushed together with the layers of current records (write-back.ts).
 *
 * A version is a key's record as it was from the revision that created it until the revision that superseded (replaced
 * or deleted) it. A revision record lists the events of one or more revisions (history-records.ts).
 */
import type { HistoryPosition, Revision } from '@kvd/protocol';
import { addRecordToHash, ByteArena, Hash64, addChecksum, type StoreOp } from '@kvd/storage';
import type { DeleteSet } from '../kv/delete-set.js';
import { type KvRecord, modRevisionOf } from '../kv/kv-record.js';
import { hasNewValue, valueOp } from '../persistence/out-of-line-values.js';
import {
  type BufferedRevisionRecord,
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
  readonly superseded: Revision;
}

function versionIn({ deleteSet, superseded }: Deletion, i: number): Version {
  const record = deleteSet.recordAt(i) as KvRecord;
  return { revision: modRevisionOf(record), superseded, record };
}

/**
 * One layer of the buffer. Versions are stored in parallel arrays, with their records in an arena (`bytes`, addressed
 * by `offsets` and `lengths`). One object for each version would burden the garbage collector until the next flush. The
 * index by key is built only when a historical read needs it.
 */
export class HistoryLayer {
  /** The revision records: the events of the revisions in this layer. */
  readonly revisions = new RevisionLog();
  private readonly keys: string[] = [];
  private readonly superseded: Revision[] = [];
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

  /** Adds a version that revision `superseded` replaced or deleted. */
  addVersion(key: string, record: KvRecord, superseded: Revision): void {
    this.keys.push(key);
    this.superseded.push(superseded);
    this.offsets.push(this.bytes.add(record));
    this.lengths.push(record.length);
  }

  /** Adds the versions of all these keys, which revision `superseded` deleted. */
  addDeletion(deleteSet: DeleteSet, superseded: Revision): void {
    this.deleted.push({ deleteSet, superseded });
  }

  /**
   * Yields the candidates for the version of `key` that `revision` created, or that was current as of it. Other
   * versions may be among them, so the caller must check each. Their records are valid only until the layer is flushed.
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
    for (const list of [this.keys, this.superseded, this.offsets, this.lengths]) list.length = 0;
    this.bytes.clear();
    this.byKey.clear();
    this.indexed = 0;
    this.deleted.length = 0;
  }

  private version(i: number): Version {
    const record = this.bytes.view(this.offsets[i] as number, this.lengths[i] as number);
    return { revision: modRevisionOf(record), superseded: this.superseded[i] as Revision, record };
  }

  /** Counts the versions of a key that were superseded before `revision`, by binary search. */
  private countSupersededBefore(indexes: readonly number[], revision: Revision): number {
    let low = 0;
    let high = indexes.length;
    while (low < high) {
      const middle = (low + high) >>> 1;
      if ((this.superseded[indexes[middle] as number] as Revision) < revision) low = middle + 1;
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

  /** An estimate of the pending changes, used to decide when to flush. Each costs about as much as a changed key. */
  get size(): number {
    const { active, frozen } = this;
    return Math.max(active.versionCount, active.revisions.count) + (frozen?.revisions.count ?? 0);
  }

  /** Returns the version of the key that this revision created, if it is in memory. */
  versionOf(key: string, revision: Revision): Version | undefined {
    return this.find(key, revision, (version) => version.revision === revision);
  }

  /** Returns the earlier version that the key had as of this revision, if it is in memory. */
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
   * Returns the in-memory revision records from `revision` onward. The first record may begin earlier. Each is returned
   * as a function that decodes the record as it is now, into parts. A part is the events of one revision, or some of
   * them if the revision is too large for one record.
   */
  revisionsFrom(revision: Revision): (() => readonly RevisionPart[])[] {
    return this.records()
      .filter(({ through: lastRevision }) => lastRevision >= revision)
      .map((record) => record.snapshot());
  }

  /** Returns the in-memory revision records before this event, newest first. */
  revisionsBefore({ revision, index }: HistoryPosition): (() => readonly RevisionPart[])[] {
    const end = revisionKey(revision, index);
    return this.records()
      .filter(({ key }) => Buffer.compare(key, end) < 0)
      .map((record) => record.snapshot())
      .reverse();
  }

  /** Yields the revisions that created and superseded the in-memory versions, for the keys that `isWanted` accepts. */
  *changesOf(isWanted: (key: string) => boolean): Generator<Revision> {
    for (const layer of this.layers())
      for (const [key, { revision, superseded }] of layer.versions())
        if (isWanted(key)) yield* [revision, superseded];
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
  private records(): BufferedRevisionRecord[] {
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
 * Turns a layer into the disk writes of one flush, one at a time. Keys are unprefixed: the caller adds the state's key
 * prefix. `count` and `hash` total the records generated so far.
 */
export class HistoryRecords {
  count = 0;
  readonly hash = new Hash64();

  constructor(
    private readonly layer: HistoryLayer,
    /** Flushes are numbered, and each record is stored with the number of the flush that wrote it. */
    private readonly flushNumber: number,
    /** The latest revision on disk. */
    private readonly flushedRevision: Revision,
    /** Computes the disk key of a version. */
    private readonly spans: VersionSpans,
  ) {}

  /** May be called only once. */
  *generate(): Generator<StoreOp> {
    const { layer, flushNumber, flushedRevision, spans } = this;
    for (const [key, version] of layer.versions()) {
      const unprefixedKey = spans.keyOf(key, version);
      yield this.counted(unprefixedKey, encodeVersionRecord(unprefixedKey, flushNumber, version));
      // A large value is stored separately from its record (kv-record.ts), and does not count toward the history's
      // hash. Write it unless an earlier flush already has.
      if (hasNewValue(version.record, flushedRevision)) yield valueOp(key, version.record);
    }
    for (const record of layer.revisions.records)
      yield this.counted(record.key, addChecksum(record.key, flushNumber, record.body()));
  }

  /** Adds a record to `count` and `hash`, and returns the operation that writes it. */
  private counted(key: Buffer, value: Buffer): StoreOp {
    this.count += 1;
    addRecordToHash(this.hash, value);
    return { key, value };
  }
}
