import type { JsonFields } from '@kvd/store-protocol';
import type {
  ArchiveDirectory,
  ArchiveProgress,
  ArchivePurger,
  BaseBackup,
  PendingArchiveFile as ArchiveFile,
  RecoveryWindow,
} from '@kvd/recovery';
import { setTimeout as sleep } from 'node:timers/promises';
import { fetchBytes } from '../backup/fetch-bytes.js';
import type { RecoveryModule } from '../backup/with-recovery.js';
import { fsErrorReason, refused, unavailable } from '../errors.js';
import { checkTokenCanBeSent } from '../http.js';
import type { ClusterAccess } from '../replicas.js';
import { Acknowledger } from './acknowledger.js';
import { LogWriter } from './log-writer.js';
import type { ArchiveMetrics } from './metrics-port.js';
import { type Source, SourceSelector } from './sources.js';

/**
 * Idle timeout. If a replica sends nothing for this long, not even a heartbeat (a `complete` item of the log stream),
 * the follower switches to another replica.
 */
const IDLE_TIMEOUT_MS = 20_000;
const RETRY_MS = 1_000;
const MAINTENANCE_INTERVAL_MS = 60_000;
/**
 * How long to wait for an unreachable replica if it is the only one that may still have slots that the others have
 * truncated. The others keep truncating, so a longer wait may widen the gap.
 */
const GAP_TIMEOUT_MS = 20_000;
/** Interval between attempts to take a base snapshot. All erasures in this interval share one. */
const BASE_RETRY_MS = 30_000;
/** How often to check whether the archived log has reached a new base snapshot. */
const BASE_POLL_MS = 100;

/** How long a purge that has failed waits before its next attempt. */
const PURGE_RETRY_MS = 10_000;

const ERASURE_REASON = 'an erasure must be purged';

/** Prints an event for the operator: its name and `fields` in JSON output, or else `message`. */
export type ReportArchiveEvent = (event: string, fields: JsonFields, message: string) => Promise<void>;

export interface FollowerOptions extends ClusterAccess {
  readonly signal: AbortSignal;
  readonly report: ReportArchiveEvent;
  /** Retention period: recovery points older than this may be deleted. */
  readonly keepMs: number;
  /** How long the archive may keep erased values. Default: 0, which purges at once. */
  readonly purgeWithinMs?: number;
}

export class ArchiveFollower {
  /** The package @kvd/recovery, which is loaded on demand and implements the archive's file formats. */
  readonly #recovery: RecoveryModule;
  readonly #directory: ArchiveDirectory;
  readonly #options: FollowerOptions;
  readonly #sources: SourceSelector;
  readonly #log: LogWriter;
  readonly #purger: ArchivePurger;
  /** The latest base snapshot of the current recovery window. */
  #base: BaseBackup | null;
  #isTakingBase = false;
  /** The earliest time for the next attempt to take a base snapshot. */
  #nextBaseMs = 0;
  /** The cluster that the archive belongs to. Empty for a new archive, until a replica has responded. */
  #clusterId: string;
  /** The last reason reported by a `waiting` event, so that it is not repeated every second. */
  #lastWaitReason = '';
  /** True if the `following` event has been reported since the last failure. */
  #isFollowing = false;
  /** The number of gaps since this process started. */
  #gaps = 0;
  /** The time since which no reachable replica has had the next slot, or null if one has it. */
  #truncatedSinceMs: number | null = null;
  /** The time since which the current recovery window has had no base snapshot, and so nothing to restore. */
  #withoutBaseSinceMs = Date.now();
  /** The run of #maintain() or #purge() that is in progress, if any. */
  #maintenance: Promise<void> | null = null;
  #lastMaintenanceMs = Number.NEGATIVE_INFINITY;
  /** The source's wall clock at the last maintenance, or 0 if it is unknown. Base snapshots are dated by that clock. */
  #replicaNowMs = 0;
  /** The earliest time for the next attempt to purge. */
  #nextPurgeMs = 0;
  /** True while a purge runs or waits for a retry. More base snapshots for erasures would only fill the disk then. */
  #isPurging = false;
  /** True if the `erasure` event has been reported since the last purge. */
  #hasReportedErasure = false;

  private constructor(
    recovery: RecoveryModule,
    directory: ArchiveDirectory,
    options: FollowerOptions,
    clusterId: string,
    lastWindow: RecoveryWindow | null,
    progress: ArchiveProgress | null,
    purger: ArchivePurger,
  ) {
    this.#purger = purger;
    this.#recovery = recovery;
    this.#directory = directory;
    this.#options = options;
    this.#sources = new SourceSelector(options);
    this.#clusterId = clusterId;
    this.#log = new LogWriter(recovery, directory, lastWindow, progress, purger.purgedThroughSlot);
    this.#base = lastWindow?.bases.at(-1) ?? null;
  }

  /** Reads the current state of the archive. The caller must hold the archive directory's lock. */
  static async open(
    recovery: RecoveryModule,
    directory: ArchiveDirectory,
    options: FollowerOptions,
  ): Promise<ArchiveFollower> {
    await checkTokenCanBeSent(options.endpoints, options.tls);
    await directory.removeUnfinished();
    const clusterId = (await directory.clusterId()) ?? '';
    const lastWindow =
      clusterId === '' ? undefined : (await recovery.readArchive(directory)).logWindows.at(-1);
    return new ArchiveFollower(
      recovery,
      directory,
      options,
      clusterId,
      lastWindow ?? null,
      await directory.readProgress(),
      await recovery.ArchivePurger.open(directory),
    );
  }

  get metrics(): ArchiveMetrics {
    const { progress } = this.#log;
    const latestBase = this.#base;
    // The newest time that can be restored: the time up to which the log is complete, or else that of the snapshot.
    const newestMs =
      latestBase === null ? this.#withoutBaseSinceMs : (progress?.completeMs ?? latestBase.wallMs);
    return {
      behindMs: Math.max(0, Date.now() - newestMs),
      revision: progress?.revision ?? 0,
      gaps: this.#gaps,
      baseMs: latestBase?.wallMs ?? 0,
      isPurgeOutstanding: this.#purger.isOutstanding,
      purgeOverdueMs: this.#purger.overdueMs(this.#options.purgeWithinMs ?? 0),
      purgedThrough: this.#purger.purgedThrough,
    };
  }

  /**
   * Resolves when the signal aborts.
   * @throws CliError refused: the replicas belong to another cluster
   */
  async run(): Promise<void> {
    const { signal } = this.#options;
    while (!signal.aborted) {
      // A purge that has its base snapshot, as after a crash, is finished even if no replica responds.
      if (this.#maintenance === null && this.#isPurgeDue()) this.#maintenance = this.#purge();
      const selection = await this.#sources.find(this.#log.nextSlot, this.#clusterId);
      if (signal.aborted) break;
      // `nobody`: no replica can serve as the source of the log right now.
      if (selection.type === 'nobody') {
        await this.#wait(selection.reason);
        continue;
      }
      await this.#checkCluster(selection.source);
      if (selection.type === 'cut' && !(await this.#skipTruncatedSlots(selection.missing))) continue;
      this.#truncatedSinceMs = null;
      await this.#follow(selection.source);
    }
    await this.#maintenance;
    await this.#log.flush();
  }

  /** Binds a new archive to the source's cluster, and rejects a source from any other cluster. */
  async #checkCluster({ address, clusterId }: Source): Promise<void> {
    if (this.#clusterId === '') {
      await this.#directory.initialize(clusterId);
      this.#clusterId = clusterId;
    }
    if (this.#clusterId !== clusterId)
      throw refused(
        `${this.#directory.path} is an archive of cluster ${this.#clusterId}, but ${address} belongs to ${clusterId}: use another directory`,
      );
  }

  /**
   * Every reachable replica has truncated the next slot. Returns true if the archive now continues without it, and
   * false after waiting, because one of the `unreachable` replicas may still have it.
   */
  async #skipTruncatedSlots(unreachable: readonly string[]): Promise<boolean> {
    this.#truncatedSinceMs ??= performance.now();
    if (unreachable.length > 0 && performance.now() - this.#truncatedSinceMs < GAP_TIMEOUT_MS) {
      await this.#wait(`only ${unreachable.join(', ')} may still have slot ${this.#log.nextSlot}`);
      return false;
    }
    await this.#recordGap(unreachable);
    return true;
  }

  /** Begins a new recovery window, at any slot that a replica offers after those already archived. */
  #restartLog(): void {
    this.#log.nextSlot = null;
    this.#withoutBaseSinceMs = Date.now();
    this.#forgetBase();
  }

  /**
   * Records a gap in the log. `unreachable` lists the replicas that did not respond and may still have the slots.
   */
  async #recordGap(unreachable: readonly string[]): Promise<void> {
    const { nextSlot } = this.#log;
    this.#restartLog();
    this.#gaps += 1;
    const cause =
      unreachable.length === 0
        ? `no replica has slot ${nextSlot} any more`
        : `the reachable replicas no longer have slot ${nextSlot}, and ${unreachable.join(', ')} did not respond for ${GAP_TIMEOUT_MS / 1_000} s`;
    const message = `GAP: ${cause}. Changes from there to the next base snapshot cannot be restored`;
    await this.#options.report('gap', { slot: nextSlot, silent: unreachable }, message);
  }

  /** Streams the log of a replica until the stream ends or the replica appears to be partitioned. */
  async #follow(source: Source): Promise<void> {
    const { timeoutMs, tls, signal } = this.#options;
    // Aborts the stream at the idle timeout.
    const idleAbort = new AbortController();
    const onIdleTimeout = (): void =>
      idleAbort.abort(new Error(`no contact with the other replicas for ${IDLE_TIMEOUT_MS} ms`));
    const timer = setTimeout(onIdleTimeout, IDLE_TIMEOUT_MS);
    const { nextSlot } = this.#log;
    // `reader` names this archive. Replicas retain the entries that a named archive has not received yet.
    const reader = await this.#directory.name();
    const path = `/v1/log?reader=${reader}${nextSlot === null ? '' : `&from=${nextSlot}`}`;
    const options = { timeoutMs, tls, signal: AbortSignal.any([signal, idleAbort.signal]) };
    const decoder = new this.#recovery.LogDecoder();
    const acknowledger = new Acknowledger(source.address, reader, options);
    let version = '';
    try {
      for await (const bytes of fetchBytes(source.address, path, options)) {
        timer.refresh();
        for (const decoded of decoder.push(bytes)) {
          if (decoded.item.type === 'entry')
            await this.#purger.onEntry(decoded.item.slot, decoded.item.value);
          await this.#log.consume(decoded);
          // A restore learns from the log what was erased, so an erase command does not wait for a full segment.
          if (decoded.item.type === 'state' && this.#purger.hasEraseAfter(this.#log.savedThrough))
            await this.#log.flush();
          // `origin` is the stream's header, with the replica's kvd version. `complete` is a heartbeat.
          if (decoded.item.type === 'origin') version = decoded.item.version;
          if (decoded.item.type === 'complete') await this.#onHeartbeat(source, version);
        }
        if (this.#log.nextSlot !== null) acknowledger.onProgress(this.#log.savedThrough);
      }
      throw new Error('the replica closed the log stream');
    } catch (error) {
      if (!signal.aborted) await this.#onStreamFailure(source, error, idleAbort.signal);
    } finally {
      clearTimeout(timer);
    }
  }

  /** Reports why the log stream ended, and waits before the next attempt. `idleSignal` aborts at the idle timeout. */
  async #onStreamFailure({ address }: Source, error: unknown, idleSignal: AbortSignal): Promise<void> {
    // The archive's own disk failed. Buffered entries stay in memory, and nothing more is read until it has free space.
    if (isDiskError(error)) return this.#wait(`${this.#directory.path}: ${fsErrorReason(error)}`);
    this.#sources.recordFailure(address);
    // Flush now: the cluster may be lost, and this process may be next.
    await this.#log.flush().catch(() => undefined);
    const cause = idleSignal.aborted ? idleSignal.reason : error;
    const reason = fsErrorReason(cause);
    await this.#wait(reason.startsWith(address) ? reason : `${address}: ${reason}`);
  }

  /** Handles a heartbeat (`complete`) of the log stream. Starts a base snapshot or maintenance if one is due. */
  async #onHeartbeat(source: Source, version: string): Promise<void> {
    if (!this.#isFollowing) {
      const { address } = source;
      const { revision = 0 } = this.#log.progress ?? {};
      const fromText = revision === 0 ? '' : ` from revision ${revision}`;
      await this.#options.report('following', { address, revision }, `following ${address}${fromText}`);
    }
    this.#isFollowing = true;
    this.#lastWaitReason = '';
    const hasNewErasure = this.#purger.hasEraseAfter(this.#base?.slot ?? 0);
    if (hasNewErasure) await this.#reportErasure();
    const needsPurgeBase = hasNewErasure && !this.#isPurging && !this.#mayPurgeWait();
    const baseReason = this.#newBaseReason(version) || (needsPurgeBase ? ERASURE_REASON : '');
    if (baseReason !== '' && !this.#isTakingBase && performance.now() >= this.#nextBaseMs)
      void this.#takeBase(source, baseReason);
    // Both replace segments, so they never overlap.
    if (this.#maintenance !== null) return;
    if (performance.now() - this.#lastMaintenanceMs >= MAINTENANCE_INTERVAL_MS)
      this.#maintenance = this.#maintain(source);
    else if (this.#isPurgeDue()) this.#maintenance = this.#purge();
  }

  /** Returns the reason that a new base snapshot is needed, or '' if none is. `version` is the replica's version. */
  #newBaseReason(version: string): string {
    const base = this.#base;
    if (base === null) return 'the archived log starts here';
    // A release with a bug fix may compute a different state from the same log.
    if (base.version !== version) return `the kvd version changed from ${base.version} to ${version}`;
    const isOld = this.#replicaNowMs - base.wallMs >= this.#recovery.retentionStepMs(this.#options.keepMs);
    if (isOld && this.#log.savedThrough > base.slot) return 'the log can expire only up to a snapshot';
    return this.#recovery.isLogWorthABase(this.#log.bytes, base)
      ? 'the log has grown larger than a snapshot'
      : '';
  }

  #mayPurgeWait(): boolean {
    return this.#purger.mayWait(this.#options.purgeWithinMs ?? 0);
  }

  async #reportErasure(): Promise<void> {
    if (this.#hasReportedErasure) return;
    this.#hasReportedErasure = true;
    const message = 'an erasure must be purged: until then, restores omit the erased values';
    await this.#options.report('erasure', {}, message);
  }

  #isPurgeDue(): boolean {
    if (this.#base === null || this.#isTakingBase || performance.now() < this.#nextPurgeMs) return false;
    return this.#purger.isDue(this.#base.slot) && !this.#mayPurgeWait();
  }

  /** Redacts the files from before the base snapshot that contains the erasures. */
  async #purge(): Promise<void> {
    const { report, signal } = this.#options;
    try {
      this.#isPurging = true;
      const outcome = await this.#purger.purge(signal, this.#options.keepMs);
      this.#isPurging = false;
      if (outcome.type === 'needs-base') this.#forgetBase();
      else this.#hasReportedErasure = false;
      if (outcome.type === 'purged') {
        const { erasureId, slot, files, losses } = outcome;
        for (const reason of losses)
          await report('trouble', { reason }, `the purge has discarded unusable data: ${reason}`);
        const message = `purged through erasure ${erasureId}: replaced ${files} files up to slot ${slot} with redacted ones`;
        await report('purged', { erasure: erasureId, slot, files }, message);
      }
    } catch (error) {
      this.#nextPurgeMs = performance.now() + PURGE_RETRY_MS;
      const reason = fsErrorReason(error);
      if (!signal.aborted) await report('trouble', { reason }, `cannot purge the archive: ${reason}`);
    }
    this.#maintenance = null;
  }

  /** Deletes expired files and merges small ones. Also detects that files already written have disappeared. */
  async #maintain(source: Source): Promise<void> {
    const { keepMs, report } = this.#options;
    try {
      if (Number.isFinite(keepMs)) this.#replicaNowMs = await this.#sources.readClockMs(source);
      const { savedThrough: lastSlotWritten } = this.#log;
      const base = this.#base;
      const lastSlotOnDisk = await this.#recovery.maintainArchive(
        this.#directory,
        keepMs,
        Date.now(),
        this.#replicaNowMs,
      );
      // A base snapshot that was finished in the meantime may have been missing from the listing of the directory.
      if (lastSlotOnDisk < lastSlotWritten && base !== null && base === this.#base) {
        this.#forgetBase();
        await report(
          'missing',
          { slot: lastSlotOnDisk },
          `archive files are missing after slot ${lastSlotOnDisk}: a new base snapshot is needed`,
        );
      }
    } catch (error) {
      await report(
        'trouble',
        { reason: fsErrorReason(error) },
        `archive maintenance failed: ${fsErrorReason(error)}`,
      );
    }
    this.#lastMaintenanceMs = performance.now();
    this.#maintenance = null;
  }

  /** Causes a new base snapshot to be taken at the next heartbeat. */
  #forgetBase(): void {
    this.#base = null;
    this.#nextBaseMs = 0;
  }

  /** Takes a new base snapshot while log streaming continues. */
  async #takeBase({ address }: Source, baseReason: string): Promise<void> {
    const { signal, report } = this.#options;
    const recovery = this.#recovery;
    const log = this.#log;
    this.#isTakingBase = true;
    const { firstSlot: firstSlotAtStart } = log;
    const decoder = new recovery.BackupDecoder();
    let file: ArchiveFile | undefined;
    try {
      file = await this.#directory.createFile('base');
      for await (const bytes of fetchBytes(address, '/v1/snapshot', this.#options)) {
        decoder.push(bytes);
        await file.write(bytes);
      }
      const { header, erasures } = decoder.finish();
      const { appliedThrough: slot } = header.head;
      // Wait until the archived log reaches the snapshot. A snapshot beyond the end of the log would look like a gap.
      while (log.savedThrough < slot) await sleep(BASE_POLL_MS, undefined, { signal });
      // The log can be replayed on the snapshot only if it includes the slot that follows the snapshot.
      if (slot + 1 < log.firstSlot || log.nextSlot === null)
        throw unavailable('the log restarted after a gap in the meantime');
      const hasUnpurgedErasures = await this.#purger.onErasureTable(erasures);
      // The erase commands were rejected or were retries. Their snapshots must not fill the disk.
      if (baseReason === ERASURE_REASON && !hasUnpurgedErasures) {
        await file.discard();
        await this.#purger.onNothingErased(slot);
        this.#hasReportedErasure = false;
        await report(
          'nothing-erased',
          { slot },
          'the erase commands erased nothing: the archive is unchanged',
        );
        return;
      }
      const name = recovery.baseName(slot);
      await file.commit(name);
      this.#base = await recovery.readBase(this.#directory, { name, slot });
      // The size of the log is counted from the latest base snapshot.
      log.bytes = 0;
      const { revision, bytes } = this.#base;
      await report(
        'base',
        { slot, revision, bytes, why: baseReason },
        `new base snapshot at revision ${revision}, ${bytes} bytes: ${baseReason}`,
      );
    } catch (error) {
      await file?.discard().catch(() => undefined);
      const reason = isDiskError(error)
        ? `${this.#directory.path}: ${fsErrorReason(error)}`
        : fsErrorReason(error);
      if (!signal.aborted) await report('no-base', { reason }, `cannot take a base snapshot: ${reason}`);
    } finally {
      this.#isTakingBase = false;
      // If the log has restarted in the meantime, nothing of it can be restored until the next snapshot.
      const hasLogRestarted = log.nextSlot === null || log.firstSlot !== firstSlotAtStart;
      this.#nextBaseMs = hasLogRestarted && this.#base === null ? 0 : performance.now() + BASE_RETRY_MS;
    }
  }

  /** Pauses before the next attempt to follow a replica. Reports the reason, unless it is the same as last time. */
  async #wait(reason: string): Promise<void> {
    const { signal, report } = this.#options;
    if (reason !== this.#lastWaitReason) await report('waiting', { reason }, `waiting: ${reason}`);
    this.#lastWaitReason = reason;
    this.#isFollowing = false;
    await sleep(RETRY_MS, undefined, { signal }).catch(() => undefined);
  }
}

/** Returns true for an error of the archive's disk. Network errors arrive wrapped in kvctl's own errors. */
function isDiskError(error: unknown): boolean {
  return error instanceof Error && 'syscall' in error;
}
