/**
 * The archive spool: retains log entries for an archiver that is offline or slow. An archiver (`kvctl archive run`,
 * called a *reader* here) continuously copies the Paxos log to a backup. The entries that the reader lacks go into
 * separate files (*parts*) next to the log, so that the log can still be truncated: the log is read on every start and
 * must stay small. The entries are chosen and immutable, so data safety does not depend on these files. They are
 * deleted when the archiver is back, when disk space runs low, or after an erasure.
 *
 * Rule: there is no gap between the spool and the log. The log retains the slots after the spool's end
 *   (`logNeededFrom`), within its limit for archives (archive-retention.ts). A spool that lags more is deleted.
 */
import { rm } from 'node:fs/promises';
import {
  ArchiveDirectory,
  ArchiveError,
  type DecodedLogItem,
  encodeLogItem,
  readSegmentBlocks,
  SegmentBuilder,
  type SegmentName,
} from '@kvd/archive';
import type { Slot } from '@kvd/paxos';
import { fsErrorReason } from '@kvd/store-protocol';
import type { LogEvent } from '@kvd/store-service';
import { type Clock, encodeOriginBlock, every, type LogReaders, type LogSource, type Timer } from '@kvd/host';
import type { Fields } from '../logging/fields.js';

/** The size limit of the spool. The spool is also deleted if it is larger than the remaining free disk space. */
const BYTES_MAX = 1024 * 1024 * 1024;
/** A part is written to disk when it reaches this size, or `snapshotSlots` slots. */
const PART_BYTES = 4 * 1024 * 1024;
/** How much is read from the log at a time. */
const PAGE_BYTES = 256 * 1024;
/** A reader that still lacks slots chosen this long ago is considered offline or too slow. */
const READER_LAG_MS_MAX = 45_000;
/**
 * A reader is also considered too slow if it lags by more than this many times `snapshotSlots`. The log itself retains
 * up to ten times `snapshotSlots` for readers, so spooling starts before the entries are gone.
 */
const READER_LAG_FACTOR = 5;
/** Spooling does not start with less free disk space than this. */
const FREE_BYTES_MIN = 256 * 1024 * 1024;
/** A purge waits for a reader that was seen this recently. It is less than the default timeout of `erase({ wait })`. */
const READER_ACTIVE_MS = 90_000;
const POLL_MS = 1_000;
/** The delay before the next attempt after the disk was full or failed. */
const RETRY_DELAY_MS = 60_000;

interface ArchiveSpoolPorts extends Omit<LogSource, 'holeThrough'> {
  /** False while the state may be corrupt. */
  readonly isReady: () => boolean;
  readonly readers: Pick<LogReaders, 'firstNeededFrom'>;
  /** The number of applied slots that the log normally retains. */
  readonly snapshotSlots: number;
  readonly freeBytes: () => number;
  readonly clock: Clock;
  readonly nowMs: () => number;
  readonly logEvent: (event: LogEvent, fields: Fields) => void;
}

/** One file of the spool: a segment in the archive format. */
interface SpoolPart extends SegmentName {
  readonly bytes: number;
}

export class ArchiveSpool {
  readonly #ports: ArchiveSpoolPorts;
  readonly #directory: ArchiveDirectory;
  /** In ascending order, without gaps. */
  #parts: SpoolPart[] = [];
  /** The next part, being built in memory. Null while the spool is inactive. */
  #openPart: SegmentBuilder | null = null;
  /** The next slot to add to that part. */
  #nextSlot: Slot = 0;
  /** Samples of the log position over the last READER_LAG_MS_MAX. */
  readonly #positionSamples: { readonly slot: Slot; readonly atMs: number }[] = [];
  #retryAtMs = 0;
  #timer: Timer | null = null;
  #currentPoll: Promise<void> = Promise.resolve();
  #isPurging = false;
  #isStopped = false;

  constructor(path: string, ports: ArchiveSpoolPorts) {
    this.#ports = ports;
    this.#directory = new ArchiveDirectory(path);
  }

  /** The first slot in the spool files, or Infinity if there are none. */
  get firstSpooledSlot(): Slot {
    return this.#parts[0]?.first ?? Number.POSITIVE_INFINITY;
  }

  /** The first slot that the log must retain. */
  get logNeededFrom(): Slot {
    if (this.#openPart === null) return this.#readersNeedFrom;
    return this.#openPart.isEmpty ? this.#nextSlot : this.#openPart.first;
  }

  /**
   * The first slot that a reader still needs. Ignores a reader that needs slots that are already gone, since it has to
   * start over from a new snapshot.
   */
  get #readersNeedFrom(): Slot {
    const { readers, storedSlots } = this.#ports;
    return readers.firstNeededFrom(Math.min(this.firstSpooledSlot, storedSlots().truncatedThrough + 1));
  }

  /** The first slot that a purge must spare. A purge deletes the whole spool, so a reader of the spool needs all of it. */
  get activeReadersNeedFrom(): Slot {
    const firstLogSlot = this.#ports.storedSlots().truncatedThrough + 1;
    const from = this.#ports.readers.firstNeededFrom(
      Math.min(this.firstSpooledSlot, firstLogSlot),
      READER_ACTIVE_MS,
    );
    return from < firstLogSlot ? this.firstSpooledSlot : from;
  }

  has(slot: Slot): boolean {
    return this.firstSpooledSlot <= slot && slot <= (this.#parts.at(-1)?.last ?? 0);
  }

  /**
   * Yields the items of the part that contains `slot`, starting at that slot. An item is the header (`origin`), a log
   * `entry`, or the hash of the `state` after a slot.
   */
  async *read(slot: Slot): AsyncGenerator<DecodedLogItem> {
    const part = this.#parts.find(({ first, last }) => first <= slot && slot <= last);
    if (part === undefined) return;
    try {
      for await (const block of readSegmentBlocks(this.#directory, part)) {
        const { item } = block;
        if (item.type === 'origin') {
          const origin = { ...item, firstSlot: slot };
          yield { item: origin, bytes: encodeLogItem(origin) };
        } else if ((item.type === 'entry' || item.type === 'state') && item.slot >= slot) yield block;
      }
    } catch (error) {
      // A damaged part discards the spool, and the reader has to get these slots elsewhere. Other errors are ignored:
      // the part may just have been deleted because no reader needed it.
      if (error instanceof ArchiveError) await this.#deactivate(fsErrorReason(error));
    }
  }

  /** Resumes the spool that an earlier process left behind, and then checks for work once a second. */
  async start(): Promise<void> {
    this.#currentPoll = this.#resume();
    await this.#currentPoll;
    if (!this.#isStopped)
      this.#timer = every(this.#ports.clock, POLL_MS, () => {
        if (!this.#isPurging) this.#currentPoll = this.#poll();
        return this.#currentPoll;
      });
  }

  async stop(): Promise<void> {
    this.#isStopped = true;
    this.#timer?.cancel();
    await this.#currentPoll;
  }

  /**
   * For an erasure: deletes the spool if it has this slot or an earlier one. The log must be truncated through the slot.
   * @throws a file system error
   */
  async purgeThrough(slot: Slot): Promise<void> {
    this.#isPurging = true;
    try {
      await this.#currentPoll;
      if (this.#openPart !== null) {
        if (Math.min(this.firstSpooledSlot, this.logNeededFrom) > slot) return;
        await this.#deactivate('it may contain erased values');
      }
      // Unlike #deleteFiles(), this reports a failure, also an earlier one that left files behind.
      await rm(this.#directory.path, { recursive: true, force: true });
    } finally {
      this.#isPurging = false;
    }
  }

  async #resume(): Promise<void> {
    const { origin, storedSlots } = this.#ports;
    try {
      const isSameCluster = (await this.#directory.identity())?.clusterId === origin().clusterId;
      await this.#directory.removeUnfinished();
      for (const part of isSameCluster ? (await this.#directory.list()).segments : [])
        this.#parts.push({ ...part, bytes: await this.#directory.size(part.name) });
    } catch {
      // There is no spool, or it cannot be read.
      this.#parts = [];
    }
    const nextSlot = (this.#parts.at(-1)?.last ?? 0) + 1;
    const isContiguous = this.#parts.every(
      ({ first }, i) => first === (this.#parts[i - 1]?.last ?? first - 1) + 1,
    );
    if (this.#parts.length > 0 && isContiguous && nextSlot > storedSlots().truncatedThrough)
      this.#activate(nextSlot);
    else await this.#deleteFiles();
  }

  async #poll(): Promise<void> {
    const { storedSlots, logEvent, freeBytes, nowMs } = this.#ports;
    this.#samplePosition();
    const firstNeededSlot = this.#readersNeedFrom;
    const isReaderBehind = this.#isReaderBehind(firstNeededSlot);
    const { truncatedThrough } = storedSlots();
    try {
      if (this.#openPart === null) {
        if (!isReaderBehind || freeBytes() < FREE_BYTES_MIN || nowMs() < this.#retryAtMs) return;
        await this.#directory.create();
        await this.#directory.initialize({ clusterId: this.#ports.origin().clusterId, service: 'kvd' });
        this.#activate(firstNeededSlot);
        logEvent('log-kept', { from: firstNeededSlot });
      }
      if (!isReaderBehind && firstNeededSlot > truncatedThrough)
        return await this.#deactivate('no reader needs it anymore');
      if (this.#nextSlot <= truncatedThrough)
        return await this.#deactivate('this replica installed a snapshot');
      await this.#deleteBefore(firstNeededSlot);
      const bytes = this.#parts.reduce((sum, part) => sum + part.bytes, 0);
      if (bytes > Math.min(BYTES_MAX, freeBytes()))
        return await this.#deactivate(`it exceeds its size limit (${bytes} bytes)`);
      if (isReaderBehind) await this.#spoolNewEntries();
    } catch (error) {
      await this.#deactivate(fsErrorReason(error));
    }
  }

  #activate(slot: Slot): void {
    this.#openPart = new SegmentBuilder(encodeOriginBlock(this.#ports, slot));
    this.#nextSlot = slot;
  }

  async #deactivate(reason: string): Promise<void> {
    await this.#deleteFiles();
    this.#retryAtMs = this.#ports.nowMs() + RETRY_DELAY_MS;
    this.#ports.logEvent('log-kept-no-more', { reason });
  }

  async #deleteFiles(): Promise<void> {
    this.#openPart = null;
    this.#parts = [];
    await rm(this.#directory.path, { recursive: true, force: true }).catch(() => undefined);
  }

  /** Copies new log entries to the spool. */
  async #spoolNewEntries(): Promise<void> {
    const { checkpoint, read, storedSlots, isReady, snapshotSlots } = this.#ports;
    const { slot: durableSlot, revision, stateHash } = checkpoint();
    const lastSpoolableSlot = Math.min(durableSlot, storedSlots().chosenThrough);
    while (this.#openPart !== null && this.#nextSlot <= lastSpoolableSlot && !this.#isStopped) {
      const entries = await read(this.#nextSlot, lastSpoolableSlot, PAGE_BYTES).catch(() => []);
      // The log has failed or is being reloaded.
      if (entries[0]?.slot !== this.#nextSlot) return;
      for (const entry of entries) {
        const item = { type: 'entry', ...entry } as const;
        this.#openPart.add({ item, bytes: encodeLogItem(item) });
      }
      this.#nextSlot += entries.length;
      // Record the state hash only when the replica is ready: an untrusted state would look like corruption.
      if (this.#nextSlot > durableSlot && isReady()) {
        const item = { type: 'state', slot: durableSlot, revision, stateHash } as const;
        this.#openPart.add({ item, bytes: encodeLogItem(item) });
      }
      const { first, last, bytes } = this.#openPart;
      if (bytes < PART_BYTES && last - first < snapshotSlots) continue;
      // 0: the part does not claim to hold everything chosen up to some time, as an archiver's segments do.
      const part = await this.#openPart.write(this.#directory, 0);
      this.#openPart = this.#openPart.next();
      this.#parts.push({ ...part, bytes });
    }
  }

  async #deleteBefore(slot: Slot): Promise<void> {
    const unneededParts = this.#parts.filter(({ last }) => last < slot);
    if (unneededParts.length === 0) return;
    this.#parts = this.#parts.slice(unneededParts.length);
    await this.#directory.remove(unneededParts.map(({ name }) => name));
  }

  /** Records the current end of the log with a timestamp. */
  #samplePosition(): void {
    const samples = this.#positionSamples;
    const atMs = this.#ports.nowMs();
    samples.push({ slot: this.#ports.checkpoint().slot, atMs });
    while (atMs - (samples[1]?.atMs ?? atMs) >= READER_LAG_MS_MAX) samples.shift();
  }

  #isReaderBehind(firstNeededSlot: Slot): boolean {
    const { nowMs, checkpoint, snapshotSlots } = this.#ports;
    const [oldest] = this.#positionSamples;
    const lacksOldSlots =
      oldest !== undefined && nowMs() - oldest.atMs >= READER_LAG_MS_MAX && firstNeededSlot <= oldest.slot;
    return lacksOldSlots || checkpoint().slot - firstNeededSlot > READER_LAG_FACTOR * snapshotSlots;
  }
}
