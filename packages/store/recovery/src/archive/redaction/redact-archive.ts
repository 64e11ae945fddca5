/**
 * Makes the redacted files cover every recovery point before a base backup, and removes the erased values from them.
 * It leaves the base backups and the log as they are, and can be interrupted and repeated at any step.
 */
import {
  type ArchiveDirectory,
  type BaseBackup,
  endOfSegment,
  isLogWorthABase,
  maxOf,
  type RecoveryWindow,
  retentionStepMs,
} from '@kvd/archive';
import type { Slot } from '@kvd/paxos';
import type { Erasure } from '@kvd/store-protocol';
import { checkBackup } from '../../backup/backup-source.js';
import { isRedacted, listRedacted, redactedSegmentName } from './redacted-files.js';
import { readStoreArchive } from '../archive.js';
import { ifDamaged, isDamage } from '../damage.js';
import { EffectsWriter, NO_SUMMARY } from './effects-format.js';
import { LogConverter, UnusableLogError } from './log-converter.js';
import { Redactor } from './redactor.js';

/** Each purge adds a segment. It is merged with the previous one up to this size, to limit the number of files. */
const MERGED_BYTES_MAX = 8 * 1024 * 1024;

/**
 * Returns a message for each part of the archive that was unusable, and so could not be kept.
 * @param baseSlot the slot of the base backup that includes the erasures
 * @param keepMs the archive's retention period
 */
export async function redactArchive(
  directory: ArchiveDirectory,
  baseSlot: Slot,
  erasures: readonly Erasure[],
  keepMs: number,
  signal?: AbortSignal,
): Promise<readonly string[]> {
  const redaction = new Redaction(directory, await Redactor.open(directory, erasures), keepMs, signal);
  await redaction.convertThrough(baseSlot);
  // The originals can replace what followed a damaged file, but only now, before they are deleted.
  if (!(await redaction.redactFiles())) {
    await redaction.convertThrough(baseSlot);
    await redaction.redactFiles();
  }
  await redaction.dropBeforeUnknownErasures(baseSlot);
  await redaction.mergeLastSegments();
  return [...redaction.losses];
}

class Redaction {
  readonly losses = new Set<string>();
  readonly #converter: LogConverter;

  constructor(
    private readonly directory: ArchiveDirectory,
    private readonly redactor: Redactor,
    private readonly keepMs: number,
    private readonly signal: AbortSignal | undefined,
  ) {
    this.#converter = new LogConverter(directory, redactor, signal);
  }

  /** Replays from each intact base backup to the next, as a restore would. */
  async convertThrough(baseSlot: Slot): Promise<void> {
    const { logWindows, damagedFiles } = await readStoreArchive(this.directory);
    const originals = await this.directory.list();
    const replaced = [
      ...originals.bases.filter(({ slot }) => slot < baseSlot),
      ...originals.segments.filter(({ first }) => first <= baseSlot),
    ];
    for (const { name } of damagedFiles)
      if (replaced.some((file) => file.name === name)) this.losses.add(`${name} is damaged`);
    for (const window of logWindows) {
      const bases = await this.#intactBases(window.bases.filter(({ slot }) => slot < baseSlot));
      for (const [i, base] of bases.entries())
        await this.#convert(window, base, bases[i + 1]?.slot ?? Math.min(baseSlot, window.lastSlot));
    }
  }

  async #intactBases(bases: readonly BaseBackup[]): Promise<readonly BaseBackup[]> {
    const intact: BaseBackup[] = [];
    for (const base of bases) {
      const checking = checkBackup(this.directory.read(base.name), () => this.signal?.throwIfAborted());
      const backup = await checking.catch(ifDamaged(null));
      if (backup === null) this.losses.add(`${base.name} is damaged`);
      else {
        intact.push(base);
        await this.redactor.addErasures(backup.erasures);
      }
    }
    return intact;
  }

  async #convert(window: RecoveryWindow, base: BaseBackup, lastSlot: Slot): Promise<void> {
    const { redactedWindows } = await readStoreArchive(this.directory);
    const redacted = redactedWindows.findLast(({ bases }) => bases.some(({ slot }) => slot <= base.slot));
    if (redacted !== undefined && redacted.lastSlot >= lastSlot) return;
    // Retention deletes only up to a base, so omitting this one must not leave its neighbors too far apart.
    const nextBaseMs = window.bases.find(({ slot }) => slot >= lastSlot)?.wallMs ?? window.completeMs;
    const isNeededForRetention =
      nextBaseMs - (redacted?.bases.at(-1)?.wallMs ?? 0) > 2 * retentionStepMs(this.keepMs);
    if (redacted === undefined || isNeededForRetention || !canReplace(redacted, base))
      await this.#converter.convertBase(base);
    try {
      await this.#converter.convertLog({ window, base }, lastSlot);
    } catch (error) {
      if (!(error instanceof UnusableLogError)) throw error;
      const { usableThrough, message } = error;
      this.losses.add(`the log from slot ${usableThrough + 1} to ${lastSlot} is unusable: ${message}`);
      await this.#converter.convertLog({ window, base }, usableThrough);
    }
  }

  /** Returns false if a file was damaged. It is deleted, because it may hide an erased value. */
  async redactFiles(): Promise<boolean> {
    const { directory } = this;
    const { bases, segments } = await listRedacted(directory);
    let isIntact = true;
    for (const file of [...bases, ...segments]) {
      try {
        const summary = 'last' in file ? await endOfSegment(directory, file) : NO_SUMMARY;
        await this.redactor.redactFile(file.name, summary, this.signal);
      } catch (error) {
        if (!isDamage(error)) throw error;
        this.losses.add(error.message);
        await directory.remove([file.name]);
        isIntact = false;
      }
    }
    return isIntact;
  }

  /** During a gap, the cluster may have made an erasure and forgotten its record. Any earlier value may be erased then. */
  async dropBeforeUnknownErasures(baseSlot: Slot): Promise<void> {
    const { completeFrom } = this.redactor;
    // The original log is ignored, because it would bridge a part that could not be replayed.
    const { bases, segments, redactedWindows: windows } = await readStoreArchive(this.directory);
    const keptFrom = windows.find(({ revision }) => revision >= completeFrom)?.bases[0]?.slot ?? baseSlot;
    const earlier = [
      ...bases.filter(({ slot }) => slot < keptFrom),
      ...segments.filter(({ first }) => first <= keptFrom),
    ];
    const names = earlier.filter(isRedacted).map(({ name }) => name);
    if (completeFrom <= (windows[0]?.revision ?? 0) || names.length === 0) return;
    this.losses.add(
      `the points before slot ${keptFrom} precede an erasure whose record the cluster has forgotten`,
    );
    await this.directory.remove(names);
  }

  async mergeLastSegments(): Promise<void> {
    const { directory } = this;
    const { bases = [], segments = [] } = (await readStoreArchive(directory)).redactedWindows.at(-1) ?? {};
    // A segment that spans a base would keep retention from deleting the older part.
    const [older, newer] = segments.filter(({ first }) => first > maxOf(bases, 'slot')).slice(-2);
    if (older === undefined || newer?.first !== older.last + 1) return;
    if (older.bytes + newer.bytes > MERGED_BYTES_MAX) return;
    await EffectsWriter.write(directory, redactedSegmentName(older.first, newer.last), async (writer) => {
      for (const { name } of [older, newer]) await this.redactor.copy(name, writer);
      return { ...newer, lastSlot: newer.last, latestMs: Math.max(older.latestMs, newer.latestMs) };
    });
    await directory.remove([older.name, newer.name]);
  }
}

/** True if the window's effects lead to the base's state cheaply enough. Otherwise each purge would add a full copy. */
function canReplace({ bases, segments, lastSlot }: RecoveryWindow, base: BaseBackup): boolean {
  const previous = bases.at(-1);
  if (lastSlot < base.slot || previous?.version !== base.version) return false;
  const since = segments.filter(({ last }) => last > previous.slot);
  return !isLogWorthABase(
    since.reduce((sum, { bytes }) => sum + bytes, 0),
    base,
  );
}
