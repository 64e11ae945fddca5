/**
 * Purges the log and the state of a data directory, and records how far in the file `purged`
 * (docs/internals/ERASURE.md, "Purging the files").
 */
import type { Incarnation } from '@kvd/paxos';
import type { Erasure, ErasureId, Revision } from '@kvd/store-protocol';
import type { Done } from '@kvd/log-core';
import type { Purger, PurgeTarget } from '@kvd/store-service';
import { type KvState, purgeState } from '@kvd/state';
import { asPromise, asStoreError, type OrderedLogStore, StoreError } from '@kvd/storage';
import { type DirectoryDisk, checksumOf } from '@kvd/log-directory';

/** The content of the file `purged`. */
interface PurgeRecord {
  /** The record says nothing about a directory that was formatted since, even by a release that does not know it. */
  readonly incarnation: Incarnation;
  readonly erasureId: ErasureId;
  /** The revision of that erasure. It is recorded here because the state, which also knows it, may be dropped. */
  readonly revision: Revision;
}

/**
 * Rule: `purged` stays valid when the state is dropped or replaced.
 * Why safe: the log is truncated beyond the purged erasures, so a new state can only come from a snapshot, and a
 *   snapshot that has not vacuumed them is refused before any of it is written (E4).
 */
export class DirectoryPurger implements Purger {
  private record: PurgeRecord;

  /** `state` is null for a witness. */
  constructor(
    private readonly disk: DirectoryDisk,
    private readonly log: OrderedLogStore,
    private readonly state: KvState | null,
  ) {
    this.record = readPurgeRecord(disk, log.recovered.identity.incarnation);
  }

  get purgedThrough(): ErasureId {
    return this.record.erasureId;
  }

  get purgedRevision(): Revision {
    return this.record.revision;
  }

  get quarantined(): readonly string[] {
    return this.disk.quarantinedDirectories();
  }

  purge(target: PurgeTarget, done: Done<void>): void {
    this.purgeStores(target).then(
      () => done(null, undefined),
      (error: unknown) => done(asStoreError(error), undefined),
    );
  }

  /** One database at a time: they share LevelDB's background thread, and a write to the log must not wait for it. */
  private async purgeStores({ erasureId }: PurgeTarget): Promise<void> {
    const { log, state } = this;
    await asPromise<void>((done) => log.purge(done));
    const erasures = state === null ? [] : this.unpurgedErasures(state, erasureId);
    if (state !== null) await purgeState(state, erasures);
    if (erasureId <= this.purgedThrough) return;
    const revision = erasures.findLast(({ id }) => id <= erasureId)?.revision ?? this.purgedRevision;
    const record: PurgeRecord = { ...this.record, erasureId, revision };
    this.disk.writeText('purged', `${JSON.stringify({ ...record, check: checksumOf(record) })}\n`);
    this.record = record;
  }

  private unpurgedErasures({ erasures }: KvState, through: ErasureId): readonly Erasure[] {
    // The state may have been reloaded while the log was purged.
    if (erasures.vacuumedThrough < through)
      throw new StoreError('io', `the state has not vacuumed erasure ${through} yet`);
    return erasures.list(this.purgedThrough, Math.max(0, through - this.purgedThrough));
  }
}

/**
 * A file that is missing or damaged counts as 0, which only makes the replica purge again. The checksum matters: an
 * erasure id that is too high would skip purges, and a revision that is too high would refuse every snapshot.
 */
function readPurgeRecord(disk: DirectoryDisk, incarnation: Incarnation): PurgeRecord {
  const nothingPurged = { incarnation, erasureId: 0, revision: 0 };
  try {
    const stored = JSON.parse(disk.readText('purged') ?? 'null') as (PurgeRecord & { check: string }) | null;
    if (stored?.incarnation !== incarnation) return nothingPurged;
    const { check, ...record } = stored;
    return check === checksumOf(record) ? record : nothingPurged;
  } catch (error) {
    if (error instanceof StoreError || error instanceof SyntaxError) return nothingPurged;
    throw error;
  }
}
