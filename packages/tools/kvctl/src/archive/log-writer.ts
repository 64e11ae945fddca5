/**
 * Writes the log that `kvctl archive run` streams from a replica (follower.ts) to the archive directory. Entries are
 * buffered and written every few seconds as a segment, a file of consecutive slots (log positions).
 *
 * The stream also carries state hashes, which let a restore verify that replaying the log gave the replicas' state. A
 * restore replays the log on a base snapshot, which is a full backup.
 */
import type {
  ArchiveDirectory,
  ArchiveProgress,
  DecodedLogItem,
  RecoveryWindow,
  SegmentBuilder,
} from '@kvd/recovery';
import type { RecoveryModule } from '../backup/with-recovery.js';

/** How often a segment is written. This bounds how much of the latest changes can be missing from the archive. */
const SEGMENT_INTERVAL_MS = 3_000;
/** A segment normally ends at a slot whose state hash is known. After this long it is written without one. */
const SEGMENT_INTERVAL_MS_MAX = 5_000;
const SEGMENT_BYTES = 16 * 1024 * 1024;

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
  /** When the first buffered entry arrived. */
  #segmentSinceMs = 0;
  /** True if the state hash after the last entry is known. */
  #hasStateHash = false;
  /**
   * The wall-clock time up to which the log is known to be complete, from the last `complete` item. 0 before the first.
   */
  #completeMs = 0;
  /** The revision in the last `state` item. */
  #revision = 0;

  constructor(
    private readonly recovery: RecoveryModule,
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
   */
  async consume(decoded: DecodedLogItem): Promise<void> {
    const { item } = decoded;
    switch (item.type) {
      case 'origin':
        await this.flush();
        this.#segment = new this.recovery.SegmentBuilder(decoded.bytes);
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
        if (this.#segment?.isEmpty === true) this.#segmentSinceMs = performance.now();
        this.#segment?.add(decoded);
        this.#hasStateHash = false;
        this.nextSlot += 1;
        if ((this.#segment?.bytes ?? 0) >= SEGMENT_BYTES) await this.flush();
        return;
      case 'state':
        this.#revision = item.revision;
        this.#segment?.add(decoded);
        this.#hasStateHash = true;
        if (this.#isSegmentDue()) await this.flush();
        return;
      case 'complete':
        // The heartbeat says that everything chosen until `agoMs` ago has been sent.
        this.#completeMs = Date.now() - item.agoMs;
        if (this.#segment?.isEmpty === true) await this.#recordProgress();
        else if (this.#isSegmentDue()) await this.flush();
        return;
      case 'end':
        throw new Error('unexpected end-of-file marker in the log stream');
    }
  }

  /** True if the buffered entries are old enough to be written. They wait longer while their state hash is unknown. */
  #isSegmentDue(): boolean {
    const intervalMs = this.#hasStateHash ? SEGMENT_INTERVAL_MS : SEGMENT_INTERVAL_MS_MAX;
    return performance.now() - this.#segmentSinceMs >= intervalMs;
  }

  /** Writes the buffered entries as a segment. */
  async flush(): Promise<void> {
    const segment = this.#segment;
    if (segment === null || segment.isEmpty) return;
    await segment.write(this.directory, this.#completeMs);
    this.#segment = segment.next();
    this.savedThrough = segment.last;
    this.bytes += segment.bytes;
    await this.#recordProgress();
  }

  async #recordProgress(): Promise<void> {
    if (this.#completeMs === 0) return;
    this.progress = { completeMs: this.#completeMs, revision: this.#revision, slot: this.savedThrough };
    await this.directory.writeProgress(this.progress);
  }
}
