/**
 * The archiver of `kvctl archive run`, for the store and for kvd/log. It streams the log of one replica into the archive,
 * takes base backups, and has the files maintained and healed (docs/internals/ARCHIVE.md).
 */
import { setTimeout as sleep } from 'node:timers/promises';
import type { Service } from '@kvd/log-directory';
import { fsErrorReason, KvdError } from '@kvd/protocol';
import { ArchiveError } from '../errors.js';
import {
  type ArchiveDirectory,
  baseName,
  newArchiveName,
  type PendingArchiveFile,
} from '../files/archive-directory.js';
import { LogDecoder } from '../files/log-format.js';
import { maintainArchive, retentionStepMs } from '../files/maintenance.js';
import { readBase, readClusterId } from '../files/read-archive.js';
import { type BaseBackup, isLogWorthABase, maxOf, type SlotRange } from '../files/recovery-windows.js';
import { Acknowledger } from './acknowledger.js';
import { Healer } from './healer.js';
import { LogWriter } from './log-writer.js';
import type { ArchivedService, ReplicaClient, ReportArchiveEvent } from './ports.js';
import { refetch } from './refetch.js';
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
/** How often the replicas are asked for their time. */
const CLOCK_POLL_MS = 5_000;
/** How long an archiver that is told to stop may take to save the log. Kubernetes kills a process after 30 s. */
const STOP_TIMEOUT_MS = 10_000;

export interface ArchiverOptions {
  readonly client: ReplicaClient;
  readonly endpoints: readonly string[];
  /** Tells the archiver to save what has been acknowledged, and to stop. */
  readonly signal: AbortSignal;
  readonly report: ReportArchiveEvent;
  /** Retention period: recovery points older than this may be deleted. */
  readonly keepMs: number;
  /** Default: a minute. */
  readonly maintenanceIntervalMs?: number;
  /** Called once, when the archive or a replica has shown the service. */
  openService(service: Service): Promise<ArchivedService>;
}

export interface ArchiverMetrics {
  /** Archive lag: the age of the newest point in time that can be restored. */
  readonly behindMs: number;
  /** The last revision that can be restored. */
  readonly revision: number;
  /** How often, since this process started, the replicas truncated log entries before they were archived. */
  readonly gaps: number;
  /** How many files, or runs of them, this process has found damaged or missing. */
  readonly damages: number;
  /** Wall-clock time of the last base snapshot (the full backup on which the log is replayed), or 0 if there is none. */
  readonly baseMs: number;
}

/** What the archiver has once it knows its service. */
interface Binding {
  readonly service: ArchivedService;
  readonly healer: Healer;
}

/** `saved`: the archiver was told to stop, and has all that was acknowledged. `nobody`: no replica responds. */
type FollowOutcome = 'saved' | 'nobody' | 'interrupted';

export class Archiver {
  readonly #directory: ArchiveDirectory;
  readonly #options: ArchiverOptions;
  readonly #sources: SourceSelector;
  #log: LogWriter;
  /** Null for an empty archive, until a replica has responded. */
  #binding: Binding | null = null;
  /** The name by which the replicas know this archive. */
  #name = '';
  /** Aborts when the archiver has saved the log after it was told to stop, or has run out of time for that. */
  readonly #end = new AbortController();
  /** Aborts the healing. It is the signal of `#end` for the last healing, after the archiver was told to stop. */
  #healingSignal: AbortSignal;
  /** True once a replica has responded to this process. */
  #hasFoundSource = false;
  /** The latest base snapshot of the current recovery window. */
  #base: BaseBackup | null = null;
  /** The base snapshot that is being taken, if any. */
  #takingBase: Promise<void> | null = null;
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
  /** The newest point that can be restored while the current recovery window has no base snapshot. Null if there is none. */
  #lastRestorable: { readonly completeMs: number; readonly revision: number } | null = null;
  /** The monotonic time since which nothing can be restored, if that is so. */
  #emptySinceMs = performance.now();
  /** The maintenance or the purge that is in progress, if any. */
  #maintenance: Promise<void> | null = null;
  #lastMaintenanceMs = Number.NEGATIVE_INFINITY;
  #nextClockPollMs = 0;

  private constructor(directory: ArchiveDirectory, options: ArchiverOptions) {
    this.#directory = directory;
    this.#options = options;
    this.#healingSignal = options.signal;
    this.#sources = new SourceSelector(options.client, options.endpoints);
    this.#log = new LogWriter(directory, null, null, 0);
  }

  /** Reads the current state of the archive. The caller must hold the archive directory's lock. */
  static async open(directory: ArchiveDirectory, options: ArchiverOptions): Promise<Archiver> {
    const archiver = new Archiver(directory, options);
    await directory.removeUnfinished();
    const service = await directory.service();
    archiver.#clusterId = await readClusterId(directory, null);
    archiver.#name = (await directory.identity())?.name ?? newArchiveName();
    // An archive without data takes its service from the replicas.
    if (service !== null && (await directory.hasData())) await archiver.#bind(service);
    return archiver;
  }

  /** Opens the service, and finds where the archive continues. */
  async #bind(name: Service): Promise<void> {
    const directory = this.#directory;
    const { report } = this.#options;
    const service = await this.#options.openService(name);
    this.#clusterId ||= await readClusterId(directory, service.backups);
    // If no file shows the cluster, the first replica does.
    if (this.#clusterId === '') return;
    const healer = new Healer(directory, {
      service,
      identity: { clusterId: this.#clusterId, service: name, name: this.#name },
      report,
      signal: () => this.#healingSignal,
      refetch: (range) => this.#refetch(service, range),
    });
    await healer.open();
    const { reachedSlot, segments, bases, damagedFiles } = await healer.read();
    const { logWindows, windows } = await healer.inspect(Math.max(reachedSlot, maxOf(segments, 'last')));
    if (healer.findings === 0 && segments.length > 0 && bases.length + damagedFiles.length === 0)
      await healer.onMissing({}, 'the archived log has no base snapshot');
    const lastWindow = logWindows.at(-1) ?? null;
    const purgedThroughSlot = service.purges?.purgedThroughSlot ?? 0;
    const progress = lastWindow && {
      completeMs: lastWindow.completeMs,
      revision: lastWindow.revision,
      slot: lastWindow.lastSlot,
    };
    this.#log = new LogWriter(directory, lastWindow, progress, purgedThroughSlot);
    this.#base = lastWindow?.bases.at(-1) ?? null;
    this.#lastRestorable = windows.at(-1) ?? null;
    this.#binding = { service, healer };
  }

  get metrics(): ArchiverMetrics {
    const restorable = this.#restorable;
    // Until a replica has responded, only this host's clock can tell how old the archive is.
    const nowMs = this.#sources.clock.nowMs() || Date.now();
    return {
      behindMs: Math.max(
        0,
        restorable === null ? performance.now() - this.#emptySinceMs : nowMs - restorable.completeMs,
      ),
      revision: restorable?.revision ?? 0,
      gaps: this.#gaps,
      damages: this.#binding?.healer.findings ?? 0,
      baseMs: this.#base?.wallMs ?? 0,
    };
  }

  /** The newest point that a replay reaches. */
  get #restorable(): { readonly completeMs: number; readonly revision: number } | null {
    const base = this.#base;
    if (base === null) return this.#lastRestorable;
    const { completeMs = 0, revision = 0 } = this.#log.progress ?? {};
    return { completeMs: completeMs || base.wallMs, revision: Math.max(revision, base.revision) };
  }

  /**
   * Resolves when the signal has aborted, and the log is saved.
   * @throws ArchiveError other-cluster; KvdError KVD_FORBIDDEN: from the start, no replica lets itself be archived
   */
  async run(): Promise<void> {
    const { signal } = this.#options;
    try {
      while (!signal.aborted) {
        // A purge that has its base snapshot, as after a crash, is finished even if no replica responds.
        this.#purgeIfDue();
        await this.#followBestSource(signal);
      }
      await this.#saveAcknowledged();
    } finally {
      this.#end.abort();
      await this.#takingBase;
      await this.#maintenance;
      await this.#log.flush();
      // The progress shows if the last segments get lost. A full disk must not turn a stop into a failure.
      await this.#saveProgress().catch(() => undefined);
    }
  }

  /**
   * Rule: the archiver stops at a heartbeat of a stream that it has opened after it was told to stop.
   * Why safe: the leader was asked for that heartbeat later, so the log before it has every command that was acknowledged by then.
   */
  async #saveAcknowledged(): Promise<void> {
    const { signal } = this.#end;
    const timer = setTimeout(() => this.#end.abort(), STOP_TIMEOUT_MS);
    const save = async (): Promise<FollowOutcome> => {
      let result: FollowOutcome = 'interrupted';
      while (result === 'interrupted' && !signal.aborted) result = await this.#followBestSource(signal);
      return result;
    };
    let outcome: FollowOutcome;
    try {
      outcome = await save();
      if (outcome === 'saved') await this.#healBeforeStop();
      if (outcome === 'saved' && this.#base === null) outcome = await save();
    } finally {
      clearTimeout(timer);
    }
    if (outcome === 'saved') return;
    const reason =
      outcome === 'nobody'
        ? 'no replica responds'
        : `it has not caught up within ${STOP_TIMEOUT_MS / 1_000} s`;
    await this.#options.report('unsaved', { reason }, `the archive may lack the latest changes: ${reason}`);
  }

  /** The log is saved only if the files before it are still there. The cluster may be gone before the next start. */
  async #healBeforeStop(): Promise<void> {
    await this.#maintenance;
    if (this.#binding === null) return;
    const { healer } = this.#binding;
    this.#healingSignal = this.#end.signal;
    await this.#attemptEach(
      [() => healer.repairMetadata(), () => this.#heal(healer), () => healer.tidy()],
      this.#end.signal,
    );
  }

  async #followBestSource(signal: AbortSignal): Promise<FollowOutcome> {
    const isStopping = signal === this.#end.signal;
    const selection = await this.#sources.find(this.#log.nextSlot, this.#clusterId);
    if (signal.aborted) return 'interrupted';
    if (selection.type === 'nobody') {
      if (isStopping) return 'nobody';
      // Later, a refusal may be a step of a rollout or of a change of certificates.
      if (selection.isRefused && !this.#hasFoundSource)
        throw new KvdError('KVD_FORBIDDEN', `no replica can be archived: ${selection.reason}`);
      await this.#wait(selection.reason, signal);
      return 'nobody';
    }
    this.#hasFoundSource = true;
    const { source } = selection;
    if (this.#binding === null) await this.#bindTo(source, signal);
    if (this.#binding === null) return 'interrupted';
    this.#checkCluster(source);
    if (selection.type === 'cut' && !(await this.#skipTruncatedSlots(selection.missing, signal)))
      return 'interrupted';
    this.#truncatedSinceMs = null;
    return this.#follow(this.#binding, source, signal, isStopping);
  }

  /** Binds an archive without readable data to the source's cluster. */
  async #bindTo(source: Source, signal: AbortSignal): Promise<void> {
    this.#clusterId ||= source.clusterId;
    this.#checkCluster(source);
    try {
      await this.#directory.initialize(source, this.#name);
      await this.#bind(source.service);
    } catch (error) {
      if (!isDiskError(error)) throw error;
      await this.#wait(`${this.#directory.path}: ${fsErrorReason(error)}`, signal);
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
  async #skipTruncatedSlots(unreachable: readonly string[], signal: AbortSignal): Promise<boolean> {
    this.#truncatedSinceMs ??= performance.now();
    if (unreachable.length > 0 && performance.now() - this.#truncatedSinceMs < GAP_TIMEOUT_MS) {
      await this.#wait(`only ${unreachable.join(', ')} may still have slot ${this.#log.nextSlot}`, signal);
      return false;
    }
    await this.#recordGap(unreachable);
    return true;
  }

  /** Begins a new recovery window, at any slot that a replica offers after those already archived. */
  #restartLog(): void {
    this.#log.nextSlot = null;
    this.#forgetBase();
  }

  /**
   * Records a gap in the log. `unreachable` lists the replicas that did not respond and may still have the slots.
   */
  async #recordGap(unreachable: readonly string[]): Promise<void> {
    const { nextSlot } = this.#log;
    this.#restartLog();
    this.#gaps += 1;
    if (nextSlot !== null) this.#binding?.healer.expectHole(nextSlot);
    const cause =
      unreachable.length === 0
        ? `no replica has slot ${nextSlot} any more`
        : `the reachable replicas no longer have slot ${nextSlot}, and ${unreachable.join(', ')} did not respond for ${GAP_TIMEOUT_MS / 1_000} s`;
    const message = `GAP: ${cause}. Changes from there to the next base snapshot cannot be restored`;
    await this.#options.report('gap', { slot: nextSlot, silent: unreachable }, message);
  }

  /** Streams the log of a replica until the stream ends or the replica appears to be partitioned, or if `isStopping`, until all is saved. */
  async #follow(
    binding: Binding,
    source: Source,
    signal: AbortSignal,
    isStopping: boolean,
  ): Promise<FollowOutcome> {
    const { client } = this.#options;
    const { service } = binding;
    // Aborts the stream at the idle timeout.
    const idleAbort = new AbortController();
    const onIdleTimeout = (): void =>
      idleAbort.abort(new Error(`no contact with the other replicas for ${IDLE_TIMEOUT_MS} ms`));
    const timer = setTimeout(onIdleTimeout, IDLE_TIMEOUT_MS);
    const { nextSlot } = this.#log;
    // `reader` names this archive. Replicas retain the entries that a named archive has not received yet.
    const reader = this.#name;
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
          await this.#log.consume(decoded, this.#sources.clock.nowMs());
          if (isUrgent) this.#log.hurry();
          // `origin` is the stream's header. `complete` is a heartbeat.
          if (item.type === 'origin') version = item.version;
          if (item.type !== 'complete') continue;
          if (isStopping) await this.#log.flush();
          // The log alone cannot be restored.
          if (isStopping && this.#base !== null) return 'saved';
          await this.#onHeartbeat(binding, source, version);
        }
        if (this.#log.nextSlot !== null) acknowledger.onProgress(this.#log.savedThrough);
      }
      throw new Error('the replica closed the log stream');
    } catch (error) {
      if (!signal.aborted) await this.#onStreamFailure(source, error, idleAbort.signal, signal);
      return 'interrupted';
    } finally {
      clearTimeout(timer);
    }
  }

  /** Reports why the log stream ended, and waits before the next attempt. `idleSignal` aborts at the idle timeout. */
  async #onStreamFailure(
    { address }: Source,
    error: unknown,
    idleSignal: AbortSignal,
    signal: AbortSignal,
  ): Promise<void> {
    // The archive's own disk failed. Buffered entries stay in memory, and nothing more is read until it has free space.
    if (isDiskError(error)) {
      // If the whole directory was deleted, the healer fills a new one.
      await this.#directory.create().catch(() => undefined);
      return this.#wait(`${this.#directory.path}: ${fsErrorReason(error)}`, signal);
    }
    this.#sources.recordFailure(address);
    if (error instanceof KvdError && error.code === 'KVD_COMPACTED' && this.#log.nextSlot !== null)
      this.#sources.recordLackedSlot(address, this.#log.nextSlot);
    // Flush now: the cluster may be lost, and this process may be next.
    await this.#log.flush().catch(() => undefined);
    const cause = idleSignal.aborted ? idleSignal.reason : error;
    const reason = fsErrorReason(cause);
    await this.#wait(reason.startsWith(address) ? reason : `${address}: ${reason}`, signal);
  }

  /** Handles a heartbeat (`complete`) of the log stream. Starts a base snapshot or maintenance if one is due. */
  async #onHeartbeat(binding: Binding, source: Source, version: string): Promise<void> {
    const { service } = binding;
    const { signal, maintenanceIntervalMs = MAINTENANCE_INTERVAL_MS } = this.#options;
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
    if (baseReason !== '' && this.#takingBase === null && performance.now() >= this.#nextBaseMs)
      this.#takingBase = this.#takeBase(binding, source, baseReason);
    if (signal.aborted) return;
    this.#pollClockIfDue();
    // Maintenance and purges both replace segments, so they never overlap.
    this.#purgeIfDue();
    if (this.#maintenance === null && performance.now() - this.#lastMaintenanceMs >= maintenanceIntervalMs)
      this.#maintenance = this.#maintain(binding);
  }

  #pollClockIfDue(): void {
    if (performance.now() < this.#nextClockPollMs) return;
    this.#nextClockPollMs = performance.now() + CLOCK_POLL_MS;
    this.#sources.poll(this.#clusterId).catch(() => undefined);
  }

  /** Returns the reason that a new base snapshot is needed, or '' if none is. `version` is the replica's version. */
  #newBaseReason(version: string): string {
    const base = this.#base;
    if (base === null)
      return this.#lastRestorable === null
        ? 'the archived log starts here'
        : 'the latest log cannot be restored without one';
    // A release with a bug fix may compute a different state from the same log, and a program may drop old rules.
    if (base.version !== version) return `the version changed from ${base.version} to ${version}`;
    const isOld = this.#sources.clock.nowMs() - base.wallMs >= retentionStepMs(this.#options.keepMs);
    if (isOld && this.#log.savedThrough > base.slot) return 'the log can expire only up to a snapshot';
    return isLogWorthABase(this.#log.bytes, base) ? 'the log has grown larger than a snapshot' : '';
  }

  #purgeIfDue(): void {
    if (this.#binding === null || this.#maintenance !== null) return;
    if (this.#base === null || this.#takingBase !== null) return;
    const { service, healer } = this.#binding;
    if (service.purges?.isDue(this.#base.slot) !== true) return;
    this.#maintenance = service.purges.purge().then(async ({ needsBase }) => {
      if (needsBase) this.#forgetBase();
      await healer.expectPresentFiles().catch(() => undefined);
      this.#maintenance = null;
    });
  }

  /** Heals the archive, deletes expired files and merges small ones. A step that fails stops no other. */
  async #maintain({ healer }: Binding): Promise<void> {
    const { keepMs, signal } = this.#options;
    const steps = [
      () => healer.repairMetadata(),
      () => healer.scrub(),
      () => this.#heal(healer),
      async () => {
        const { findings } = healer;
        const isIntact = (name: string): Promise<boolean> => healer.isIntact(name);
        const clusterNowMs = this.#sources.clock.nowMs();
        await maintainArchive(
          this.#directory,
          await healer.read(),
          keepMs,
          Date.now(),
          clusterNowMs,
          isIntact,
        );
        if (healer.findings > findings) await this.#heal(healer);
      },
      () => healer.tidy(),
      () => this.#saveProgress(),
    ];
    await this.#attemptEach(steps, signal);
    this.#lastMaintenanceMs = performance.now();
    this.#maintenance = null;
  }

  async #attemptEach(steps: readonly (() => Promise<void>)[], signal: AbortSignal): Promise<void> {
    const { report } = this.#options;
    for (const step of steps) {
      try {
        if (!signal.aborted) await step();
      } catch (error) {
        const reason = fsErrorReason(error);
        if (!signal.aborted) await report('trouble', { reason }, `archive maintenance failed: ${reason}`);
      }
    }
  }

  /** Has lost slots fetched again, and a new base snapshot taken if the end of the log still cannot be restored. */
  async #heal(healer: Healer): Promise<void> {
    const { savedThrough } = this.#log;
    const base = this.#base;
    const { logWindows, windows } = await healer.heal(savedThrough);
    // A base snapshot that was finished in the meantime may have been missing from the listing of the directory.
    if (base !== this.#base) return;
    const isRestorable = logWindows.some(
      ({ bases, lastSlot }) => lastSlot >= savedThrough && bases.some(({ name }) => name === base?.name),
    );
    if (base !== null && isRestorable) return;
    if (base !== null) this.#forgetBase();
    if (this.#lastRestorable !== null) this.#emptySinceMs = performance.now();
    this.#lastRestorable = windows.at(-1) ?? null;
  }

  /** Returns false if no replica has the first slot. The stream has no `reader`, so the archive's position stays. */
  async #refetch({ purges }: Pick<ArchivedService, 'purges'>, range: SlotRange): Promise<boolean> {
    const { client } = this.#options;
    const selection = await this.#sources.find(range.first, this.#clusterId);
    if (selection.type !== 'source' || selection.source.clusterId !== this.#clusterId) return false;
    const { address } = selection.source;
    const stream = client.download(address, `/v1/log?from=${range.first}`, this.#healingSignal);
    try {
      await refetch(this.#directory, range, stream, async ({ slot, value }) => purges?.onEntry(slot, value));
      return true;
    } catch (error) {
      if (!(error instanceof KvdError && error.code === 'KVD_COMPACTED')) throw error;
      this.#sources.recordLackedSlot(address, range.first);
      return this.#refetch({ purges }, range);
    }
  }

  async #saveProgress(): Promise<void> {
    if (this.#log.progress !== null) await this.#directory.replaceProgress(this.#log.progress);
  }

  /** Causes a new base snapshot to be taken at the next heartbeat. */
  #forgetBase(): void {
    this.#lastRestorable = this.#restorable;
    this.#base = null;
    this.#nextBaseMs = 0;
  }

  /** Takes a new base snapshot while log streaming continues. */
  async #takeBase({ service }: Binding, { address }: Source, baseReason: string): Promise<void> {
    const { client, report } = this.#options;
    const { signal } = this.#end;
    const log = this.#log;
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
      // If that fails, the next maintenance lists the file.
      await this.#directory.expectFiles([name]).catch(() => undefined);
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
      this.#takingBase = null;
      // If the log has restarted in the meantime, nothing of it can be restored until the next snapshot.
      const hasLogRestarted = log.nextSlot === null || log.firstSlot !== firstSlotAtStart;
      this.#nextBaseMs = hasLogRestarted && this.#base === null ? 0 : performance.now() + BASE_RETRY_MS;
    }
  }

  /** Pauses before the next attempt to follow a replica. Reports the reason, unless it is the same as last time. */
  async #wait(reason: string, signal: AbortSignal): Promise<void> {
    const { report } = this.#options;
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
