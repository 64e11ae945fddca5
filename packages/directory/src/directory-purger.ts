/**
 * Purges the log and the state of a data directory, and records how far in the file `purged`
 * (docs/internals/ERASURE.md, "Purging the files").
 */
import type { Incarnation } from '@kvd/paxos';
import type { Erasure, ErasureId } from '@kvd/protocol';
import type { Done, Purger, PurgeTarget } from '@kvd/replica';
import { type KvState, purgeState } from '@kvd/state';
import { asPromise, asStoreError, type OrderedLogStore, StoreError } from '@kvd/storage';
import type { DirectoryDisk } from './directory-disk.js';

/** The content of the file `purged`. */
interface PurgeRecord {
  /** The record says nothing about a directory that was formatted since, even by a release that does not know it. */
  readonly incarnation: Incarnation;
  readonly erasureId: ErasureId;
}

/**
 * Rule: `purged` stays valid when the state is dropped or replaced.
 * Why safe: the log is truncated beyond the purged erasures, so a new state can only come from a later snapshot, which
 *   contains nothing that they erased (E2).
 */
export class DirectoryPurger implements Purger {
  purgedThrough: ErasureId;

  /** `state` is null for a witness. */
  constructor(
    private readonly disk: DirectoryDisk,
    private readonly log: OrderedLogStore,
    private readonly state: KvState | null,
  ) {
    this.purgedThrough = readPurgedThrough(disk, log.recovered.identity.incarnation);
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
    if (state !== null) await purgeState(state, this.unpurgedErasures(state, erasureId));
    if (erasureId <= this.purgedThrough) return;
    const record: PurgeRecord = { incarnation: log.recovered.identity.incarnation, erasureId };
    this.disk.writeText('purged', `${JSON.stringify(record)}\n`);
    this.purgedThrough = erasureId;
  }

  private unpurgedErasures({ erasures }: KvState, through: ErasureId): readonly Erasure[] {
    // The state may have been reloaded while the log was purged.
    if (erasures.scrubbedThrough < through)
      throw new StoreError('io', `the state has not scrubbed erasure ${through} yet`);
    return erasures.list(this.purgedThrough, Math.max(0, through - this.purgedThrough));
  }
}

/** A file that is missing or unreadable counts as 0, which only makes the replica purge again. */
function readPurgedThrough(disk: DirectoryDisk, incarnation: Incarnation): ErasureId {
  try {
    const record = JSON.parse(disk.readText('purged') ?? 'null') as PurgeRecord | null;
    return record?.incarnation === incarnation && Number.isSafeInteger(record.erasureId)
      ? record.erasureId
      : 0;
  } catch (error) {
    if (error instanceof StoreError || error instanceof SyntaxError) return 0;
    throw error;
  }
}
