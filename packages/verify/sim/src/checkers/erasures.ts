/**
 * The simulator's invariant checker for erasures (ERASURE.md). The workload puts a unique marker into every value that
 * it may erase, and this checker searches raw bytes for the markers of erased values:
 * - E1: a replica that has applied an erasure sends no client a value that it erased.
 * - E2: neither does a snapshot that is begun afterward contain one.
 * - E4: a replica that has purged an erasure writes no snapshot that contains one.
 * - When a replica has purged, or the cluster has recorded an erasure as complete, no record on disk contains one.
 *
 * responses.ts and the watchers check the other half of E1: everything that was not erased is still returned.
 */
import type { ErasureId, Revision } from '@kvd/store-protocol';
import type { MemoryDisk } from '@kvd/data-directory';
import { ALL_KEYS, entryKey, StoreError } from '@kvd/storage';
import { text } from '../reference/entries.js';
import type { ModelErasure, MvccModel } from '../reference/versions.js';
import { markersIn } from '../workload/keys.js';
import { safety } from './violation.js';

interface MemberDisk {
  readonly id: number;
  readonly disk: { readonly isTampered: boolean; readonly memory: MemoryDisk };
}

export class ErasureChecker {
  /** The purges that have succeeded, in order. */
  readonly purges: { readonly replicaId: number; readonly atMs: number }[] = [];
  /** The first erasure that erased each marked value. */
  private readonly erasureByMarker = new Map<string, ModelErasure>();
  /** The number of erasures that `erasureByMarker` reflects. */
  private indexedCount = 0;
  private completedThrough: ErasureId = 0;

  constructor(private readonly versions: MvccModel) {}

  /** E1. `revision` is one that the replica had reached before it produced the frame. */
  checkClientFrame(replicaId: number, revision: Revision, frame: Uint8Array): void {
    for (const [marker, erasure] of this.erasedValuesIn(frame))
      if (erasure.revision <= revision)
        throw safety(
          'E1',
          `replica ${replicaId} returned ${marker} after it had applied erasure ${erasure.id}`,
        );
  }

  /** E2. `revision` is the one that the replica had reached when it began the snapshot. */
  checkSnapshotChunk(replicaId: number, revision: Revision, chunk: Uint8Array): void {
    for (const [marker, erasure] of this.erasedValuesIn(chunk))
      if (erasure.revision <= revision)
        throw safety(
          'E2',
          `replica ${replicaId} sent ${marker} in a snapshot that it began after erasure ${erasure.id}`,
        );
  }

  /** E4. Called when the replica has written the chunk to its disk. */
  checkReceivedChunk(replicaId: number, purgedThrough: ErasureId, chunk: Uint8Array): void {
    for (const [marker, erasure] of this.erasedValuesIn(chunk))
      if (erasure.id <= purgedThrough)
        throw safety(
          'E4',
          `replica ${replicaId} wrote ${marker} from a snapshot after it had purged erasure ${erasure.id}`,
        );
  }

  /** The revision of an erasure, or 0 if there is none with this id. */
  revisionOf(erasureId: ErasureId): Revision {
    return this.versions.erasures.find(({ id }) => id === erasureId)?.revision ?? 0;
  }

  /** Called after every event. When the log records erasures as complete, every member's disk must be clean. */
  checkCompleted(through: ErasureId, members: () => readonly MemberDisk[]): void {
    if (through <= this.completedThrough) return;
    this.completedThrough = through;
    // A fault that undoes synced writes can bring deleted records back.
    for (const { id, disk } of members().filter((member) => !member.disk.isTampered)) {
      try {
        this.checkPurged(id, disk.memory, through, `erasure ${through} is complete`);
      } catch (error) {
        if (!(error instanceof StoreError)) throw error;
      }
    }
  }

  /**
   * Checks that the databases of a disk hold nothing that the erasures through `erasureId` have erased. The WAL is
   * not searched, because its bytes do not tell an erased value from a later command's copy.
   *
   * @throws StoreError if a fault makes the disk unreadable
   */
  checkPurged(replicaId: number, disk: MemoryDisk, erasureId: ErasureId, claim: string): void {
    for (const name of ['log', 'state', 'values'] as const) {
      for (const [key, record] of disk.stores.get(name)?.slice(ALL_KEYS) ?? []) {
        for (const [marker, erasure] of this.erasedValuesIn(record)) {
          // A command that was proposed after the erasure, such as a client's retry, brings its own copy of the value.
          const isLaterCommand = name === 'log' && key.compare(entryKey(erasure.slot)) > 0;
          if (erasure.id > erasureId || isLaterCommand) continue;
          throw safety(
            'purge',
            `${claim}, but the ${name} of replica ${replicaId} has ${marker} of erasure ${erasure.id} ` +
              `in the record ${key.toString('hex')}`,
          );
        }
      }
    }
  }

  private erasedValuesIn(bytes: Uint8Array): [marker: string, erasure: ModelErasure][] {
    if (this.versions.erasures.length === 0) return [];
    this.indexNewErasures();
    return markersIn(text(bytes)).flatMap((marker): [string, ModelErasure][] => {
      const erasure = this.erasureByMarker.get(marker);
      return erasure === undefined ? [] : [[marker, erasure]];
    });
  }

  private indexNewErasures(): void {
    const { erasures, revisions } = this.versions;
    for (const erasure of erasures.slice(this.indexedCount)) {
      const earlierEvents = revisions.slice(0, erasure.revision - 1).flatMap(({ events }) => events);
      for (const { key, after } of earlierEvents) {
        if (after === null || !erasure.covers(key)) continue;
        for (const marker of markersIn(after.value))
          if (!this.erasureByMarker.has(marker)) this.erasureByMarker.set(marker, erasure);
      }
    }
    this.indexedCount = erasures.length;
  }
}
