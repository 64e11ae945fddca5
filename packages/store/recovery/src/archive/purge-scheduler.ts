/** Adds the store's erasures to the archiver: decides when they are purged (archive-purger.ts), and reports on that. */
import type { ArchiveDirectory, ArchivedService, PurgeHooks, ReportArchiveEvent } from '@kvd/archive';
import type { Slot, Value } from '@kvd/paxos';
import { fsErrorReason } from '@kvd/store-protocol';
import { erasuresOfBackup } from '../backup/backup-source.js';
import { STORE_ARCHIVE } from './archive.js';
import { ArchivePurger } from './archive-purger.js';
import { removeScratch } from './redaction/redacted-files.js';

/** How long a purge that has failed waits before its next attempt. */
const RETRY_MS = 10_000;
const ERASURE_REASON = 'an erasure must be purged';

interface PurgeOptions {
  readonly signal: AbortSignal;
  readonly report: ReportArchiveEvent;
  readonly keepMs: number;
  /** How long the archive may keep erased values. With 0, they are purged at once. */
  readonly purgeWithinMs: number;
}

export interface PurgeMetrics {
  /** True while the archive may contain values that have been erased. */
  readonly isPurgeOutstanding: boolean;
  /** How long that has been so beyond --purge-within, or 0. */
  readonly purgeOverdueMs: number;
  /** The last erasure whose values have been purged from the archive. */
  readonly purgedThrough: number;
}

export interface ArchivedStore extends ArchivedService {
  readonly purges: PurgeHooks & { readonly metrics: PurgeMetrics };
}

/** The caller must hold the archive's lock. */
export async function openArchivedStore(
  directory: ArchiveDirectory,
  options: PurgeOptions,
): Promise<ArchivedStore> {
  await removeScratch(directory);
  const purges = new PurgeScheduler(await ArchivePurger.open(directory), options);
  return { ...STORE_ARCHIVE, revisionName: 'revision', purges };
}

class PurgeScheduler implements PurgeHooks {
  /** The earliest time for the next attempt to purge. */
  #nextPurgeMs = 0;
  /** True while a purge runs or waits for a retry. More base snapshots for erasures would only fill the disk then. */
  #isPurging = false;
  /** True if the `erasure` event has been reported since the last purge. */
  #hasReportedErasure = false;

  constructor(
    private readonly purger: ArchivePurger,
    private readonly options: PurgeOptions,
  ) {}

  get metrics(): PurgeMetrics {
    const { purger } = this;
    return {
      isPurgeOutstanding: purger.isOutstanding,
      purgeOverdueMs: purger.overdueMs(this.options.purgeWithinMs),
      purgedThrough: purger.purgedThrough,
    };
  }

  get purgedThroughSlot(): Slot {
    return this.purger.purgedThroughSlot;
  }

  /** A restore learns from the log what was erased, so an erase command does not wait for a full segment. */
  async onEntry(slot: Slot, value: Value): Promise<boolean> {
    await this.purger.onEntry(slot, value);
    return this.purger.hasEraseAfter(slot - 1);
  }

  async newBaseReason(baseSlot: Slot): Promise<string> {
    if (!this.purger.hasEraseAfter(baseSlot)) return '';
    if (!this.#hasReportedErasure) {
      this.#hasReportedErasure = true;
      await this.options.report(
        'erasure',
        {},
        `${ERASURE_REASON}: until then, restores omit the erased values`,
      );
    }
    return this.#isPurging || this.#mayWait ? '' : ERASURE_REASON;
  }

  async acceptBase(slot: Slot, chunks: AsyncIterable<Buffer>, reason: string): Promise<boolean> {
    const hasUnpurgedErasures = await this.purger.onErasureTable(await erasuresOfBackup(chunks));
    if (hasUnpurgedErasures || reason !== ERASURE_REASON) return true;
    // The erase commands were rejected or were retries. Their snapshots must not fill the disk.
    await this.purger.onNothingErased(slot);
    this.#hasReportedErasure = false;
    await this.options.report(
      'nothing-erased',
      { slot },
      'the erase commands erased nothing: the archive is unchanged',
    );
    return false;
  }

  repair(): Promise<readonly string[]> {
    return this.purger.repair();
  }

  isDue(baseSlot: Slot): boolean {
    return performance.now() >= this.#nextPurgeMs && this.purger.isDue(baseSlot) && !this.#mayWait;
  }

  /** Redacts the files from before the base snapshot that contains the erasures. */
  async purge(): Promise<{ readonly needsBase: boolean }> {
    const { report, signal, keepMs } = this.options;
    try {
      this.#isPurging = true;
      const outcome = await this.purger.purge(signal, keepMs);
      this.#isPurging = false;
      if (outcome.type === 'needs-base') return { needsBase: true };
      this.#hasReportedErasure = false;
      if (outcome.type === 'purged') {
        const { erasureId, slot, files, losses } = outcome;
        for (const reason of losses)
          await report('trouble', { reason }, `the purge has discarded unusable data: ${reason}`);
        const message = `purged through erasure ${erasureId}: replaced ${files} files up to slot ${slot} with redacted ones`;
        await report('purged', { erasure: erasureId, slot, files }, message);
      }
    } catch (error) {
      this.#nextPurgeMs = performance.now() + RETRY_MS;
      const reason = fsErrorReason(error);
      if (!signal.aborted) await report('trouble', { reason }, `cannot purge the archive: ${reason}`);
    }
    return { needsBase: false };
  }

  get #mayWait(): boolean {
    return this.purger.mayWait(this.options.purgeWithinMs);
  }
}
