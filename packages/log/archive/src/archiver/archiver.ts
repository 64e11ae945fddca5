/**
 * The archiver of `kvctl archive run`, for the store and for kvd/log. It streams the log of one replica into the archive,
 * takes base backups, and maintains the files (docs/internals/ARCHIVE.md).
 */
import { setTimeout as sleep } from 'node:timers/promises';
import type { Service } from '@kvd/log-directory';
import { fsErrorReason, KvdError } from '@kvd/protocol';
import { ArchiveError } from '../errors.js';
import { type ArchiveDirectory, baseName, type PendingArchiveFile } from '../files/archive-directory.js';
import { LogDecoder } from '../files/log-format.js';
import { maintainArchive, retentionStepMs } from '../files/maintenance.js';
import { readBase } from '../files/read-archive.js';
import { type BaseBackup, isLogWorthABase } from '../files/recovery-windows.js';
import { Acknowledger } from './acknowledger.js';
import { LogWriter } from './log-writer.js';
import type { ArchivedService, ReplicaClient, ReportArchiveEvent } from './ports.js';
import { type Source, SourceSelector } from './sources.js';

/**
 * Idle timeout. If a replica sends nothing for this long, not even a heartbeat (a `complete` item of the log stream),
 * the archiver switches to another replica.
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

export interface ArchiverOptions {
  readonly client: ReplicaClient;
  readonly endpoints: readonly string[];
  readonly signal: AbortSignal;
  readonly report: ReportArchiveEvent;
  /** Retention period: recovery points older than this may be deleted. */
  readonly keepMs: number;
  /** Called once, when the archive or a replica has shown the service. */
  openService(service: Service): Promise<ArchivedService>;
}

export interface ArchiverMetrics {
  /** Archive lag: the age of the newest point in time that can be restored. */
  readonly behindMs: number;
  /** The last revision in the archive. */
  readonly revision: number;
  /** How often, since this process started, the replicas truncated log entries before they were archived. */
  readonly gaps: number;
  /** Wall-clock time of the last base snapshot (the full backup on which the log is replayed), or 0 if there is none. */
  readonly baseMs: number;
}

export class Archiver {
  readonly #directory: ArchiveDirectory;
  readonly #options: ArchiverOptions;
  readonly #sources: SourceSelector;
  #log: LogWriter;
  /** Null for an empty archive, until a replica has responded. */
  #service: ArchivedService | null = null;
  /** True once a replica has responded to this process. */
  #hasFoundSource = false;
  /** The latest base snapshot of the current recovery window. */
  #base: BaseBackup | null = null;
  #isTakingBase = false;
  /** The earliest time for the next attempt to take a base snapshot. */
  #nextBaseMs = 0;
  /** The cluster that the archive belongs to. Empty for a new archive, until a replica has responded. */
  #clusterId = '';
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
  /** The maintenance or the purge that is in progress, if any. */
  #maintenance: Promise<void> | null = null;
  #lastMaintenanceMs = Number.NEGATIVE_INFINITY;
  /** The source's wall clock at the last maintenance, or 0 if it is unknown. Base snapshots are dated by that clock. */
  #replicaNowMs = 0;

  private constructor(directory: ArchiveDirectory, options: ArchiverOptions) {
    this.#directory = directory;
    this.#options = options;
    this.#sources = new SourceSelector(options.client, options.endpoints);
    this.#log = new LogWriter(directory, null, null, 0);
  }

  /** Reads the current state of the archive. The caller must hold the archive directory's lock. */
  static async open(directory: ArchiveDirectory, options: ArchiverOptions): Promise<Archiver> {
    const archiver = new Archiver(directory, options);
    await directory.removeUnfinished();
    const identity = await directory.identity();
    archiver.#clusterId = identity?.clusterId ?? '';
    const { bases, segments } = await directory.list();
    // Release 0.9.0 has left empty archives that name the store as the service of a kvd/log cluster.
    if (identity !== null && bases.length + segments.length > 0)
      await archiver.#openService(identity.service);
    return archiver;
  }

  async #openService(name: Service): Promise<void> {
    const directory = this.#directory;
    const service = await this.#options.openService(name);
    const lastWindow = (await service.read(directory)).logWindows.at(-1) ?? null;
    const purgedThroughSlot = service.purges?.purgedThroughSlot ?? 0;
    const progress = lastWindow && {
      completeMs: lastWindow.completeMs,
      revision: lastWindow.revision,
      slot: lastWindow.lastSlot,
    };
    this.#log = new LogWriter(directory, lastWindow, progress, purgedThroughSlot);
    this.#base = lastWindow?.bases.at(-1) ?? null;
    this.#service = service;
  }

  get metrics(): ArchiverMetrics {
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
    };
  }

  /**
   * Resolves when the signal aborts.
   * @throws ArchiveError other-cluster; KvdError KVD_FORBIDDEN: from the start, no replica lets itself be archived
   */
  async run(): Promise<void> {
    const { signal } = this.#options;
    try {
      while (!signal.aborted) {
        // A purge that has its base snapshot, as after a crash, is finished even if no replica responds.
        this.#purgeIfDue();
        await this.#followBestSource();
      }
    } finally {
      await this.#maintenance;
      await this.#log.flush();
    }
  }

  async #followBestSource(): Promise<void> {
    const selection = await this.#sources.find(this.#log.nextSlot, this.#clusterId);
    if (this.#options.signal.aborted) return;
    if (selection.type === 'nobody') {
      // Later, a refusal may be a step of a rollout or of a change of certificates.
      if (selection.isRefused && !this.#hasFoundSource)
        throw new KvdError('KVD_FORBIDDEN', `no replica can be archived: ${selection.reason}`);
      return this.#wait(selection.reason);
    }
    this.#hasFoundSource = true;
    const { source } = selection;
    if (this.#service === null) await this.#bindTo(source);
    if (this.#service === null) return;
    this.#checkCluster(source);
    if (selection.type === 'cut' && !(await this.#skipTruncatedSlots(selection.missing))) return;
    this.#truncatedSinceMs = null;
    await this.#follow(this.#service, source);
  }

  /** Binds an empty archive to the source's cluster. */
  async #bindTo(source: Source): Promise<void> {
    this.#clusterId ||= source.clusterId;
    this.#checkCluster(source);
    try {
      if ((await this.#directory.identity())?.service !== source.service)
        await this.#directory.initialize(source);
      await this.#openService(source.service);
    } catch (error) {
      if (!isDiskError(error)) throw error;
      await this.#wait(`${this.#directory.path}: ${fsErrorReason(error)}`);
    }
  }

  #checkCluster({ address, clusterId }: Source): void {
    if (this.#clusterId !== clusterId)
      throw new ArchiveError(
        'other-cluster',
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
  async #follow(service: ArchivedService, source: Source): Promise<void> {
    const { client, signal } = this.#options;
    // Aborts the stream at the idle timeout.
    const idleAbort = new AbortController();
    const onIdleTimeout = (): void =>
      idleAbort.abort(new Error(`no contact with the other replicas for ${IDLE_TIMEOUT_MS} ms`));
    const timer = setTimeout(onIdleTimeout, IDLE_TIMEOUT_MS);
    const { nextSlot } = this.#log;
    // `reader` names this archive. Replicas retain the entries that a named archive has not received yet.
    const reader = await this.#directory.name();
    const path = `/v1/log?reader=${reader}${nextSlot === null ? '' : `&from=${nextSlot}`}`;
    const streamSignal = AbortSignal.any([signal, idleAbort.signal]);
    const decoder = new LogDecoder();
    const acknowledger = new Acknowledger(client, source.address, reader, streamSignal);
    let version = '';
    try {
      for await (const bytes of client.download(source.address, path, streamSignal)) {
        timer.refresh();
        for (const decoded of decoder.push(bytes)) {
          const { item } = decoded;
          const isUrgent = item.type === 'entry' && (await service.purges?.onEntry(item.slot, item.value));
          await this.#log.consume(decoded);
          if (isUrgent) this.#log.hurry();
          // `origin` is the stream's header. `complete` is a heartbeat.
          if (item.type === 'origin') version = item.version;
          if (item.type === 'complete') await this.#onHeartbeat(service, source, version);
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
    if (error instanceof KvdError && error.code === 'KVD_COMPACTED' && this.#log.nextSlot !== null)
      this.#sources.recordLackedSlot(address, this.#log.nextSlot);
    // Flush now: the cluster may be lost, and this process may be next.
    await this.#log.flush().catch(() => undefined);
    const cause = idleSignal.aborted ? idleSignal.reason : error;
    const reason = fsErrorReason(cause);
    await this.#wait(reason.startsWith(address) ? reason : `${address}: ${reason}`);
  }

  /** Handles a heartbeat (`complete`) of the log stream. Starts a base snapshot or maintenance if one is due. */
  async #onHeartbeat(service: ArchivedService, source: Source, version: string): Promise<void> {
    if (!this.#isFollowing) {
      const { address } = source;
      const { revision = 0 } = this.#log.progress ?? {};
      const fromText = revision === 0 ? '' : ` from ${service.revisionName} ${revision}`;
      await this.#options.report('following', { address, revision }, `following ${address}${fromText}`);
    }
    this.#isFollowing = true;
    this.#lastWaitReason = '';
    const purgeReason = (await service.purges?.newBaseReason(this.#base?.slot ?? 0)) ?? '';
    const baseReason = this.#newBaseReason(version) || purgeReason;
    if (baseReason !== '' && !this.#isTakingBase && performance.now() >= this.#nextBaseMs)
      void this.#takeBase(service, source, baseReason);
    // Maintenance and purges both replace segments, so they never overlap.
    if (this.#maintenance === null && performance.now() - this.#lastMaintenanceMs >= MAINTENANCE_INTERVAL_MS)
      this.#maintenance = this.#maintain(service, source);
    this.#purgeIfDue();
  }

  /** Returns the reason that a new base snapshot is needed, or '' if none is. `version` is the replica's version. */
  #newBaseReason(version: string): string {
    const base = this.#base;
    if (base === null) return 'the archived log starts here';
    // A release with a bug fix may compute a different state from the same log, and a program may drop old rules.
    if (base.version !== version) return `the version changed from ${base.version} to ${version}`;
    const isOld = this.#replicaNowMs - base.wallMs >= retentionStepMs(this.#options.keepMs);
    if (isOld && this.#log.savedThrough > base.slot) return 'the log can expire only up to a snapshot';
    return isLogWorthABase(this.#log.bytes, base) ? 'the log has grown larger than a snapshot' : '';
  }

  #purgeIfDue(): void {
    const purges = this.#service?.purges;
    if (this.#maintenance !== null || this.#base === null || this.#isTakingBase) return;
    if (purges?.isDue(this.#base.slot) !== true) return;
    this.#maintenance = purges.purge().then(({ needsBase }) => {
      if (needsBase) this.#forgetBase();
      this.#maintenance = null;
    });
  }

  /** Deletes expired files and merges small ones. Also detects that files already written have disappeared. */
  async #maintain(service: ArchivedService, source: Source): Promise<void> {
    const { keepMs, report } = this.#options;
    try {
      if (Number.isFinite(keepMs)) this.#replicaNowMs = await this.#sources.readClockMs(source);
      const { savedThrough: lastSlotWritten } = this.#log;
      const base = this.#base;
      const lastSlotOnDisk = await maintainArchive(
        this.#directory,
        await service.read(this.#directory),
        keepMs,
        Date.now(),
        this.#replicaNowMs,
      );
      if (this.#log.progress !== null) await this.#directory.replaceProgress(this.#log.progress);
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
  async #takeBase(service: ArchivedService, { address }: Source, baseReason: string): Promise<void> {
    const { client, signal, report } = this.#options;
    const log = this.#log;
    this.#isTakingBase = true;
    const { firstSlot: firstSlotAtStart } = log;
    let file: PendingArchiveFile | undefined;
    try {
      file = await this.#directory.createFile('base');
      const { slot } = await service.backups.verify(
        copyTo(file, client.download(address, '/v1/snapshot', signal)),
      );
      // Wait until the archived log reaches the snapshot. A snapshot beyond the end of the log would look like a gap.
      while (log.savedThrough < slot) await sleep(BASE_POLL_MS, undefined, { signal });
      // The log can be replayed on the snapshot only if it includes the slot that follows the snapshot.
      if (slot + 1 < log.firstSlot || log.nextSlot === null)
        throw new Error('the log restarted after a gap in the meantime');
      if (
        (await service.purges?.acceptBase(slot, this.#directory.read(file.temporaryName), baseReason)) ===
        false
      )
        return await file.discard();
      const name = baseName(slot);
      await file.commit(name);
      this.#base = await readBase(this.#directory, service.backups, { name, slot });
      // The size of the log is counted from the latest base snapshot.
      log.bytes = 0;
      const { revision, bytes } = this.#base;
      await report(
        'base',
        { slot, revision, bytes, why: baseReason },
        `new base snapshot at ${service.revisionName} ${revision}, ${bytes} bytes: ${baseReason}`,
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

async function* copyTo(file: PendingArchiveFile, chunks: AsyncIterable<Buffer>): AsyncGenerator<Buffer> {
  for await (const bytes of chunks) {
    await file.write(bytes);
    yield bytes;
  }
}

/** Returns true for an error of the archive's disk. The client wraps network errors. */
function isDiskError(error: unknown): boolean {
  return error instanceof Error && 'syscall' in error;
}
