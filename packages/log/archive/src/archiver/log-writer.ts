/**
 * Writes the log that `kvctl archive run` streams from a replica (archiver.ts) to the archive directory. Entries are
 * buffered and written within half a second as a segment, a file of consecutive slots (log positions).
 *
 * The stream also carries state hashes, which let a restore verify that replaying the log gave the replicas' state. A
 * restore replays the log on a base snapshot, which is a full backup.
 */
import type { ArchiveDirectory, ArchiveProgress } from '../files/archive-directory.js';
import type { DecodedLogItem } from '../files/log-format.js';
import type { RecoveryWindow } from '../files/recovery-windows.js';
import { SegmentBuilder } from '../files/segments.js';

/**
 * How long an entry is buffered. This bounds how much of the latest changes can be missing from the archive. A segment
 * normally ends at a slot whose state hash is known. After twice this time it is written without one.
 */
const SEGMENT_INTERVAL_MS = 500;
export const SEGMENT_BYTES = 16 * 1024 * 1024;

export class LogWriter {
  /** The next expected slot. Null if any slot after `savedThrough` is acceptable because a new recovery window begins. */
  nextSlot: number | null;
  /** The first slot of the current recovery window (a range of the log without gaps). */
  firstSlot: number;
  /** The last slot written to the archive's disk. */
  savedThrough = 0;
  /** The time, revision and slot up to which the archive on disk is complete. Null if that was never recorded. */
  progress: ArchiveProgress | null;
  /** Size of the log since the last base snapshot, in bytes. */
  bytes: number;
  /** The buffered entries. Null until the stream's header has arrived. */
  #segment: SegmentBuilder | null = null;
  /** Runs from the first buffered entry on. It does not depend on the stream, which may stall when the cluster is lost. */
  #timer: NodeJS.Timeout | undefined;
  /** True if the buffered entries wait only for their state hash. */
  #isDue = false;
  /** The segment that is being written, or whose write has failed. No further entry is accepted until it is on disk. */
  #closed: {
    readonly segment: SegmentBuilder;
    readonly completeMs: number;
    readonly revision: number;
  } | null = null;
  /** The last write. They run one at a time. */
  #saving: Promise<unknown> = Promise.resolve();
  /** True if the state hash after the last entry is known. */
  #hasStateHash = false;
  /**
   * The cluster's time up to which the log is known to be complete, from the last `complete` item. 0 before the first.
   */
  #completeMs = 0;
  /** The revision in the last `state` item. */
  #revision = 0;

  constructor(
    private readonly directory: ArchiveDirectory,
    /** The last recovery window of the archive, or null for a new archive. */
    lastWindow: RecoveryWindow | null,
    progress: ArchiveProgress | null,
    /** The slots through this one were purged. That is known even if the archive has lost all its recovery windows. */
    private readonly purgedThroughSlot: number,
  ) {
    this.nextSlot = lastWindow === null ? null : lastWindow.lastSlot + 1;
    this.savedThrough = lastWindow?.lastSlot ?? 0;
    const baseSnapshotSlot = lastWindow?.bases.at(-1)?.slot ?? 0;
    this.firstSlot = lastWindow?.segments[0]?.first ?? baseSnapshotSlot + 1;
    const segmentsSinceBase = lastWindow?.segments.filter(({ last }) => last > baseSnapshotSlot) ?? [];
    this.bytes = segmentsSinceBase.reduce((sum, { bytes }) => sum + bytes, 0);
    this.progress = progress;
  }

  /**
   * Consumes one item of a replica's log stream: `origin` (the header), `entry` (a chosen slot), `state` (the revision
   * and state hash so far) or `complete` (a heartbeat). Resolves when the writer is ready for more (backpressure).
   * @param clusterNowMs the cluster's time, or 0 if it is unknown
   */
  async consume(decoded: DecodedLogItem, clusterNowMs = 0): Promise<void> {
    const { item } = decoded;
    switch (item.type) {
      case 'origin':
        await this.flush();
        this.#segment = new SegmentBuilder(decoded.bytes);
        if (this.nextSlot === null) {
          // A lagging replica could otherwise bring back slots with erased values that the archive has purged.
          if (item.firstSlot <= Math.max(this.savedThrough, this.purgedThroughSlot))
            throw new Error(`the replica is behind the archive: its stream starts at slot ${item.firstSlot}`);
          this.nextSlot = item.firstSlot;
          this.firstSlot = item.firstSlot;
          this.savedThrough = item.firstSlot - 1;
        }
        if (item.firstSlot !== this.nextSlot)
          throw new Error(`requested slot ${this.nextSlot}, but the stream starts at ${item.firstSlot}`);
        return;
      case 'entry':
        if (item.slot !== this.nextSlot) throw new Error(`expected slot ${this.nextSlot}, got ${item.slot}`);
        if ((this.#segment?.bytes ?? 0) >= SEGMENT_BYTES) this.#closeSegment();
        if (this.#segment?.isEmpty === true) {
          await this.#save();
          this.#timer = setTimeout(() => this.#onTimer(), SEGMENT_INTERVAL_MS).unref();
        }
        this.#segment?.add(decoded);
        this.#hasStateHash = false;
        this.nextSlot += 1;
        return;
      case 'state':
        this.#revision = item.revision;
        this.#segment?.add(decoded);
        this.#hasStateHash = true;
        if (this.#isDue) await this.flush();
        return;
      case 'complete':
        // The heartbeat says that everything chosen until `agoMs` ago has been sent.
        if (clusterNowMs > 0) this.#completeMs = clusterNowMs - item.agoMs;
        if (this.#segment?.isEmpty !== true) return;
        await this.#save();
        return this.#recordProgress(this.#completeMs, this.#revision);
      case 'end':
        throw new Error('unexpected end-of-file marker in the log stream');
    }
  }

  /** Has the buffered entries written as soon as their state hash arrives. */
  hurry(): void {
    this.#isDue = true;
  }

  /** Writes the buffered entries as a segment. */
  flush(): Promise<void> {
    this.#closeSegment();
    return this.#save();
  }

  #onTimer(): void {
    // A failed write is repeated, and reported, at the next entry or heartbeat.
    if (this.#hasStateHash || this.#isDue) this.flush().catch(() => undefined);
    else {
      this.#isDue = true;
      this.#timer?.refresh();
    }
  }

  #closeSegment(): void {
    const segment = this.#segment;
    if (segment === null || segment.isEmpty) return;
    clearTimeout(this.#timer);
    this.#isDue = false;
    this.#closed = { segment, completeMs: this.#completeMs, revision: this.#revision };
    this.#segment = segment.next();
  }

  #save(): Promise<void> {
    const saved = this.#saving.then(async () => {
      if (this.#closed === null) return;
      const { segment, completeMs, revision } = this.#closed;
      await segment.write(this.directory, completeMs);
      this.#closed = null;
      this.savedThrough = segment.last;
      this.bytes += segment.bytes;
      // The segment itself records this progress.
      if (completeMs > 0) this.progress = { completeMs, revision, slot: segment.last };
    });
    this.#saving = saved.catch(() => undefined);
    return saved;
  }

  async #recordProgress(completeMs: number, revision: number): Promise<void> {
    const progress = { completeMs, revision, slot: this.savedThrough };
    await this.directory.writeProgress(progress);
    this.progress = progress;
  }
}
