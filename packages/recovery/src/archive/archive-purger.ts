/**
 * Removes erased values from an archive (docs/internals/ARCHIVE.md, "Purging after an erasure"). The log cannot be
 * edited, because a replay must reach the replicas' state hashes. So a purge deletes everything that precedes a base
 * backup with the erasure. Only the holder of the archive's lock may do this.
 *
 * Rule: files are deleted only once a base backup that contains the erasure is on disk and has been read back intact.
 * Rule: the old base backups are deleted before their log.
 * Why safe: a recovery window starts at a base backup, so after a crash at any step, every reported window still has
 *   its log. The purge is recorded as done last, so the next run repeats what is left of it.
 */
import type { Slot, Value } from '@kvd/paxos';
import type { Erasure, ErasureId } from '@kvd/protocol';
import { decodeSlot, plainCommandOf } from '@kvd/state';
import { ArchiveError, BackupError } from '@kvd/storage';
import { checkBackup, erasuresOfBackup } from '../backup/backup-source.js';
import type { ArchiveDirectory, BaseBackupName, SegmentName } from './archive-directory.js';
import {
  EMPTY_PURGE_RECORD,
  isPurgeOutstanding,
  type PurgeRecord,
  readPurgeRecord,
  writePurgeRecord,
} from './purge-record.js';
import { readSegment, writeSegmentTail } from './segments.js';

/** The replicas truncate their logs at most this long after an erasure, unless one of them is down. */
const REPLICA_PURGE_MS = 60_000;

export type PurgeOutcome =
  /** Nothing was to be deleted: the archive began after the erasures, or the erase commands were rejected. */
  | { readonly type: 'unchanged' }
  | { readonly type: 'purged'; readonly erasureId: ErasureId; readonly slot: Slot; readonly files: number }
  /** No intact base backup contains the erasures. */
  | { readonly type: 'needs-base' };

export class ArchivePurger {
  #record: PurgeRecord;
  /** The last write of the record. The log stream and a purge both update it, and their writes must not overlap. */
  #writing: Promise<unknown> = Promise.resolve();

  private constructor(
    private readonly directory: ArchiveDirectory,
    record: PurgeRecord,
  ) {
    this.#record = record;
  }

  /** @throws ArchiveError damaged: the purge record is damaged */
  static async open(directory: ArchiveDirectory): Promise<ArchivePurger> {
    const record = await readPurgeRecord(directory);
    const purger = new ArchivePurger(directory, record ?? EMPTY_PURGE_RECORD);
    const { bases, segments } = await directory.list();
    const base = bases.at(-1);
    if (record !== null || (base === undefined && segments.length === 0)) return purger;
    // A release that does not know about erasures has written the archive, or the record has been deleted.
    const eraseSlot = await lastEraseSlot(directory, segments, base?.slot ?? 0);
    const unpurged = base === undefined ? [] : await erasuresOfBase(directory, base);
    await purger.#update(() => ({ eraseSlot, unpurged }));
    return purger;
  }

  get purgedThrough(): ErasureId {
    return this.#record.purgedThrough;
  }

  get purgedThroughSlot(): Slot {
    return this.#record.purgedThroughSlot;
  }

  get isOutstanding(): boolean {
    return isPurgeOutstanding(this.#record);
  }

  /** True if the log has an erase command that a base backup at this slot does not include. */
  hasEraseAfter(slot: Slot): boolean {
    return this.#record.eraseSlot > slot;
  }

  /** True if purge() has work to do, given that the newest base backup is at this slot. */
  isDue(baseSlot: Slot): boolean {
    const { eraseSlot, unpurged } = this.#record;
    return unpurged.length > 0 || (eraseSlot > 0 && eraseSlot <= baseSlot);
  }

  /** Call this before the entry is written to the archive. */
  async onEntry(slot: Slot, value: Value): Promise<void> {
    if (hasEraseCommand(value)) await this.#update(() => ({ eraseSlot: slot }));
  }

  /**
   * Takes note of the erasure table of a backup, before that backup is added to the archive. Returns true if the
   * archive has not been purged through its last erasure.
   */
  async onErasureTable(erasures: readonly Erasure[]): Promise<boolean> {
    const lastId = erasures.at(-1)?.id ?? 0;
    if (lastId <= this.purgedThrough) return false;
    await this.#update(({ purgedThrough, unpurged }) =>
      lastId > (unpurged.at(-1)?.id ?? 0)
        ? { unpurged: erasures.filter(({ id }) => id > purgedThrough) }
        : {},
    );
    return true;
  }

  /**
   * Call this when no replica has the next slot any longer. Returns true if the replicas' purge explains that. The
   * archive is then purged up to its next base backup, so it has no gap. If it had already purged the last erasure, it
   * loses at most REPLICA_PURGE_MS of recovery points that way.
   *
   * @param erasures the erasure table of a replica that has truncated the slot
   * @param completeMs the time up to which the archive is complete
   */
  async onTruncated(missedSlot: Slot, erasures: readonly Erasure[], completeMs: number): Promise<boolean> {
    const last = erasures.at(-1);
    if (last === undefined) return false;
    const isRecent = Math.abs(completeMs - last.wallMs) <= REPLICA_PURGE_MS;
    if (!(await this.onErasureTable(erasures)) && !isRecent) return false;
    await this.#update(({ unpurged }) => ({ missedSlot, unpurged: unpurged.length > 0 ? unpurged : [last] }));
    return true;
  }

  /** Records that the erase commands through this slot have erased nothing new, as when they were rejected. */
  onNothingErased(slot: Slot): Promise<void> {
    return this.#update(({ eraseSlot }) => (eraseSlot <= slot ? { eraseSlot: 0 } : {}));
  }

  /** Must not run while segments are being merged. */
  async purge(): Promise<PurgeOutcome> {
    const { directory } = this;
    const { bases, segments } = await directory.list();
    const erasureId = this.#record.unpurged.at(-1)?.id;
    if (erasureId === undefined) {
      await this.onNothingErased(bases.at(-1)?.slot ?? 0);
      return { type: 'unchanged' };
    }
    const candidates = bases.filter(({ slot }) => slot >= this.#record.missedSlot);
    const base = await firstIntactBaseWith(directory, candidates, erasureId);
    if (base === undefined) return { type: 'needs-base' };
    const { slot } = base;
    const oldBases = bases.filter((each) => each.slot < slot);
    const oldSegments = segments.filter(({ first }) => first <= slot);
    if (oldBases.length > 0) await this.#update(() => ({ shortenedToSlot: slot }));
    // A damaged segment is deleted all the same. The archiver then finds the log incomplete, and takes a new base.
    for (const segment of oldSegments)
      if (segment.last > slot) await writeSegmentTail(directory, segment, slot).catch(ifDamaged(undefined));
    await directory.remove(oldBases.map(({ name }) => name));
    await directory.remove(oldSegments.map(({ name }) => name));
    await this.#update(({ eraseSlot, unpurged }) => ({
      purgedThrough: erasureId,
      purgedThroughSlot: slot,
      eraseSlot: eraseSlot > slot ? eraseSlot : 0,
      unpurged: unpurged.filter(({ id }) => id > erasureId),
    }));
    const files = oldBases.length + oldSegments.length;
    return files === 0 ? { type: 'unchanged' } : { type: 'purged', erasureId, slot, files };
  }

  #update(change: (record: PurgeRecord) => Partial<PurgeRecord>): Promise<void> {
    const written = this.#writing.then(async () => {
      const record = { ...this.#record, ...change(this.#record) };
      await writePurgeRecord(this.directory, record);
      this.#record = record;
    });
    this.#writing = written.catch(() => undefined);
    return written;
  }
}

/** The oldest such base backup, so that as many recovery points as possible remain. */
async function firstIntactBaseWith(
  directory: ArchiveDirectory,
  bases: readonly BaseBackupName[],
  erasureId: ErasureId,
): Promise<BaseBackupName | undefined> {
  for (const base of bases) {
    if (((await erasuresOfBase(directory, base)).at(-1)?.id ?? 0) < erasureId) continue;
    if ((await checkBackup(directory.read(base.name)).catch(ifDamaged(null))) !== null) return base;
  }
  return undefined;
}

function erasuresOfBase(directory: ArchiveDirectory, { name }: BaseBackupName): Promise<readonly Erasure[]> {
  return erasuresOfBackup(directory.read(name)).catch(ifDamaged([]));
}

/** The last slot after `afterSlot` that has an erase command, or 0. A damaged segment may have one in any slot. */
async function lastEraseSlot(
  directory: ArchiveDirectory,
  segments: readonly SegmentName[],
  afterSlot: Slot,
): Promise<Slot> {
  const searchIn = async (segment: SegmentName): Promise<Slot> => {
    let slot = 0;
    for await (const item of readSegment(directory, segment))
      if (item.type === 'entry' && item.slot > afterSlot && hasEraseCommand(item.value)) slot = item.slot;
    return slot;
  };
  for (const segment of segments.filter(({ last }) => last > afterSlot).reverse()) {
    const slot = await searchIn(segment).catch(ifDamaged(segment.last));
    if (slot > 0) return slot;
  }
  return 0;
}

/** The log does not show whether the command succeeded. The erasure table of the next base backup does. */
function hasEraseCommand(value: Value): boolean {
  if (value.type !== 'batch') return false;
  return decodeSlot(value.bytes).commands.some((command) => plainCommandOf(command)?.type === 'erase');
}

/** Returns a `catch` handler that turns the error for an unusable file into `value`, and rethrows any other error. */
function ifDamaged<T>(value: T): (error: unknown) => T {
  return (error) => {
    if (error instanceof ArchiveError || error instanceof BackupError) return value;
    throw error;
  };
}
