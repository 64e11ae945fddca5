/**
 * Removes erased values from an archive (docs/internals/ARCHIVE.md, "Purging after an erasure"). The log cannot be
 * edited, because a replay must reach the replicas' state hashes. So a purge replaces everything before a base
 * backup that includes the erasure with redacted effects. Only the holder of the archive's lock may do this.
 *
 * Rule: files are deleted only once that base backup and the redacted files are on disk and have been read back intact.
 * Rule: the old base backups are deleted before their log.
 * Why safe: a recovery window starts at a base backup, so after a crash at any step, every reported window still has
 *   its log. The purge is recorded as done last, so the next run repeats what is left of it.
 */
import {
  type ArchiveDirectory,
  ArchiveError,
  type BaseBackupName,
  readBase,
  readSegment,
  retryIfFileRemoved,
  type SegmentName,
  stampOf,
  writeSegmentTail,
} from '@kvd/archive';
import type { Slot, Value } from '@kvd/paxos';
import type { Erasure, ErasureId } from '@kvd/store-protocol';
import { decodeSlot, plainCommandOf } from '@kvd/state';
import { checkBackup, erasuresOfBackup } from '../backup/backup-source.js';
import { STORE_BACKUPS } from './archive.js';
import { listRedacted, removeScratch } from './redaction/redacted-files.js';
import { ifDamaged } from './damage.js';
import {
  EMPTY_PURGE_RECORD,
  isPurgeOutstanding,
  PURGE_RECORD,
  type PurgeRecord,
  readPurgeRecord,
  writePurgeRecord,
} from './purge-record.js';
import { redactArchive } from './redaction/redact-archive.js';
import { ERASURE_LIST, readErasureList } from './redaction/redactor.js';

export type PurgeOutcome =
  /** Nothing was to be replaced: the archive began after the erasures, or the erase commands were rejected. */
  | { readonly type: 'unchanged' }
  | {
      readonly type: 'purged';
      readonly erasureId: ErasureId;
      readonly slot: Slot;
      readonly files: number;
      /** What could not be kept, because it was unusable before the purge. */
      readonly losses: readonly string[];
    }
  /** No intact base backup contains the erasures. */
  | { readonly type: 'needs-base' };

export class ArchivePurger {
  #record: PurgeRecord;
  /** The last write of the record. The log stream and a purge both update it, and their writes must not overlap. */
  #writing: Promise<unknown> = Promise.resolve();
  /** The files that were lost, until repair() has returned them. */
  readonly #rebuilt: string[] = [];

  private constructor(
    private readonly directory: ArchiveDirectory,
    record: PurgeRecord,
  ) {
    this.#record = record;
  }

  static async open(directory: ArchiveDirectory): Promise<ArchivePurger> {
    const stored = await readPurgeRecord(directory);
    const purger = new ArchivePurger(directory, await loadPurgeRecord(directory));
    const isLost = stored === null && (await directory.modifiedMs(PURGE_RECORD)) !== null;
    if (isLost) purger.#rebuilt.push(PURGE_RECORD);
    if (stored !== null && !(await isCurrent(directory, stored))) purger.#rebuilt.push(ERASURE_LIST);
    if (stored === null || purger.#rebuilt.length > 0) await purger.#update(() => ({}));
    return purger;
  }

  /**
   * Writes the record again if it is lost. If the list of erasures is, another purge becomes outstanding, which rebuilds it.
   * Returns the names of those files, also if open() has found them lost. Must not run during a purge.
   */
  async repair(): Promise<readonly string[]> {
    if ((await readPurgeRecord(this.directory)) === null) {
      await this.#update(() => ({}));
      this.#rebuilt.push(PURGE_RECORD);
    }
    if (!(await isCurrent(this.directory, this.#record))) {
      const found = await findErasures(this.directory);
      const lastId = found.unpurged.at(-1)?.id ?? 0;
      await this.#update(({ eraseSlot, unpurged }) => ({
        ...found,
        eraseSlot: Math.max(eraseSlot, found.eraseSlot),
        unpurged: [...found.unpurged, ...unpurged.filter(({ id }) => id > lastId)],
      }));
      this.#rebuilt.push(ERASURE_LIST);
    }
    return this.#rebuilt.splice(0);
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

  /**
   * True if the outstanding purge may still wait. It begins after half of `withinMs`, which leaves the other half for the
   * work and for retries.
   */
  mayWait(withinMs: number, nowMs = Date.now()): boolean {
    const waitedMs = nowMs - this.#record.outstandingSinceMs;
    return waitedMs >= 0 && waitedMs < withinMs / 2;
  }

  /** How long the purge has been outstanding beyond `withinMs`, or 0. */
  overdueMs(withinMs: number, nowMs = Date.now()): number {
    return this.isOutstanding ? Math.max(0, nowMs - this.#record.outstandingSinceMs - withinMs) : 0;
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
    if (!hasEraseCommand(value)) return;
    await this.#update((record) => ({
      // A slot that is fetched again may precede the last erase command.
      eraseSlot: Math.max(slot, record.eraseSlot),
      ...outstandingSince(record, stampOf(value)?.wallMs),
    }));
  }

  /**
   * Takes note of the erasure table of a backup, before that backup is added to the archive. Returns true if the
   * archive has not been purged through its last erasure.
   */
  async onErasureTable(erasures: readonly Erasure[]): Promise<boolean> {
    const lastId = erasures.at(-1)?.id ?? 0;
    if (lastId <= this.purgedThrough) return false;
    await this.#update((record) => {
      const knownThrough = record.unpurged.at(-1)?.id ?? record.purgedThrough;
      const unpurged = [...record.unpurged, ...erasures.filter(({ id }) => id > knownThrough)];
      return { unpurged, ...outstandingSince(record, unpurged[0]?.wallMs) };
    });
    return true;
  }

  /** Records that the erase commands through this slot have erased nothing new, as when they were rejected. */
  onNothingErased(slot: Slot): Promise<void> {
    return this.#update(({ eraseSlot }) => (eraseSlot <= slot ? { eraseSlot: 0 } : {}));
  }

  /**
   * Must not run while segments are being merged. If the signal aborts, it throws, and can be repeated later.
   * @param keepMs the archive's retention period
   */
  async purge(signal?: AbortSignal, keepMs = Number.POSITIVE_INFINITY): Promise<PurgeOutcome> {
    const { directory } = this;
    const { bases, segments } = await directory.list();
    const erasureId = this.#record.unpurged.at(-1)?.id;
    if (erasureId === undefined) {
      await this.onNothingErased(bases.at(-1)?.slot ?? 0);
      return { type: 'unchanged' };
    }
    const base = await firstIntactBaseWith(directory, bases, erasureId);
    if (base === undefined) return { type: 'needs-base' };
    const { slot } = base;
    const oldBases = bases.filter((each) => each.slot < slot);
    const oldSegments = segments.filter(({ first }) => first <= slot);
    const redacted = await listRedacted(directory);
    // A dangling link must not be deleted as a damaged file, because its target may still have erased values.
    for (const { name } of [...oldBases, ...oldSegments, ...redacted.bases, ...redacted.segments])
      if ((await directory.size(name).catch(ifDamaged(null))) === null)
        throw new ArchiveError(
          'damaged',
          `nothing was purged: ${name} is a symbolic link to a missing file; replace the link with that file, or delete both`,
        );
    const erasures = [...this.#record.unpurged, ...(await erasuresOfBase(directory, base))];
    const losses = await redactArchive(directory, slot, erasures, keepMs, signal);
    await removeScratch(directory);
    const { wallMs } = await readBase(directory, STORE_BACKUPS, base);
    // A damaged segment is deleted all the same. The archiver then finds the log incomplete, and takes a new base.
    for (const segment of oldSegments)
      if (segment.last > slot) await writeSegmentTail(directory, segment, slot).catch(ifDamaged(undefined));
    await directory.remove(oldBases.map(({ name }) => name));
    await directory.remove(oldSegments.map(({ name }) => name));
    await this.#update(({ eraseSlot, unpurged }) => ({
      purgedThrough: erasureId,
      redactedThrough: erasureId,
      purgedThroughSlot: slot,
      // The erasures that remain came after the base backup.
      outstandingSinceMs: wallMs,
      eraseSlot: eraseSlot > slot ? eraseSlot : 0,
      unpurged: unpurged.filter(({ id }) => id > erasureId),
    }));
    const files = oldBases.length + oldSegments.length;
    return files + losses.length === 0
      ? { type: 'unchanged' }
      : { type: 'purged', erasureId, slot, files, losses };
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

/** The record in the archive. If that or the list of erasures is lost, or an earlier release has written since, it is rebuilt in memory. */
export async function loadPurgeRecord(directory: ArchiveDirectory): Promise<PurgeRecord> {
  const stored = await readPurgeRecord(directory);
  if (stored !== null && (await isCurrent(directory, stored))) return stored;
  return { ...(stored ?? EMPTY_PURGE_RECORD), ...(await findErasures(directory)) };
}

/** What the last base backup and the log after it show. All of these erasures count as not purged. */
function findErasures(
  directory: ArchiveDirectory,
): Promise<Pick<PurgeRecord, 'eraseSlot' | 'unpurged' | 'purgedThrough' | 'outstandingSinceMs'>> {
  return retryIfFileRemoved(async () => {
    const { bases, segments } = await directory.list();
    const base = bases.at(-1);
    const eraseSlot = await lastEraseSlot(directory, segments, base?.slot ?? 0);
    const unpurged = base === undefined ? [] : await erasuresOfBase(directory, base);
    return { eraseSlot, unpurged, purgedThrough: 0, outstandingSinceMs: 0 };
  });
}

/** False if the record counts an erasure as purged that the redacted files or their list may not reflect. */
async function isCurrent(directory: ArchiveDirectory, record: PurgeRecord): Promise<boolean> {
  const { bases, segments } = await listRedacted(directory);
  if (bases.length + segments.length === 0) return true;
  const listedThrough = (await readErasureList(directory)).at(-1)?.id ?? 0;
  return Math.min(listedThrough, record.redactedThrough) >= record.purgedThrough;
}

/** Neither a later erasure nor a leader's fast clock postpones a purge. */
function outstandingSince(record: PurgeRecord, erasedMs = 0): Pick<PurgeRecord, 'outstandingSinceMs'> {
  const knownMs = isPurgeOutstanding(record) ? record.outstandingSinceMs : Date.now();
  return { outstandingSinceMs: Math.min(knownMs, erasedMs) };
}

/** The oldest such base backup, so that as little of the log as possible is converted. */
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
