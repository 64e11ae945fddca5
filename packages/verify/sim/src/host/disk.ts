/**
 * A simulated disk: an in-memory data directory with read and write latency, and methods that inject disk faults. It
 * tracks the writes in flight, which a crash may lose. Writes complete in order, except that a run may give the state
 * its own write queue, independent of the log's.
 *
 * The directory has four parts. `log` is the Paxos log: a database plus a write-ahead log (WAL).
 * `state` is the applied key-value data, in the stores `state` and `values`. `identity` is the identity file. `side` is
 * the ack file, which records the number of the last acknowledged log write, so that a restart can detect a log that
 * lost its last writes (its tail).
 */
import type { Incarnation } from '@kvd/paxos';
import type { ErasureId } from '@kvd/store-protocol';
import { type MemoryContent, type Schedule, StoreError } from '@kvd/storage';
import { MemoryDisk } from '@kvd/data-directory';
import type { VirtualClock } from '../run/clock.js';
import type { DamagedPart, WritesAtCrash } from '../plan/plan.js';
import type { Random } from '../run/random.js';

/** The number of earlier versions of the ack file to keep. A power failure can revert the file to one of them. */
const ACK_FILE_VERSIONS = 8;
/** A version of the ack file is saved once in this many writes. */
const ACK_FILE_VERSION_EVERY = 3;
/** The number of initial versions that are never evicted: the one that was synced when the directory was formatted. */
const SYNCED_AT_FORMAT = 1;
/** Layout of the ack file (ack-file.ts): two sectors, each with a CRC after its content. */
const ACK_FILE_SECTOR_BYTES = 512;
const ACK_FILE_CRC_OFFSET = 13;

/** The storage layer reports any exception as an I/O error. This class tells a fault from a bug. */
export class InjectedDiskError extends StoreError {}

export interface DiskTimes {
  readonly syncMs: number;
  readonly readMs: number;
}

/** A queue of writes that complete in order. */
interface WriteQueue {
  /** The time at which the last write will complete. */
  lastMs: number;
}

interface PendingWrite {
  readonly task: () => void;
  readonly queue: WriteQueue;
  /** True if the write has completed or was lost. */
  isFinished: boolean;
}

export class VirtualDisk {
  latencyFactor = 1;
  /** True if the disk was wiped, damaged or swapped. On any other disk, a process must not report damage. */
  isTampered = false;
  /** The file `purged` of each directory that this disk has held: the last erasure that it has purged. */
  readonly purgedThrough = new Map<Incarnation, ErasureId>();
  private directory = new MemoryDisk();
  private stuck = false;
  private heldCompletions: (() => void)[] = [];
  private pendingWrites: PendingWrite[] = [];
  private readonly mainQueue: WriteQueue = { lastMs: 0 };
  /** Used only in runs in which the state has its own write queue. */
  private readonly stateQueue: WriteQueue = { lastMs: 0 };
  private writesDone = 0;
  /** Number of the current process. Completions for earlier processes are ignored. */
  private processNumber = 0;
  private ackFileVersions: Buffer[] = [];
  /** The older version of the ack file that a power failure reverted to. */
  private staleAckFile: Buffer | null = null;
  /** True if the log lost its last writes and no start has detected that yet. The ack file reveals the loss. */
  private hasLostTail = false;

  constructor(
    private readonly clock: VirtualClock,
    private readonly random: Random,
    private readonly times: DiskTimes,
    /** Delivers a completion to the process that is waiting for it. */
    private readonly complete: (run: () => void) => void,
  ) {}

  get memory(): MemoryDisk {
    return this.directory;
  }

  set memory(directory: MemoryDisk) {
    this.directory = directory;
    this.isTampered = true;
  }

  /**
   * Creates the function through which a starting process submits its reads and writes. `onWrite` is called for each
   * write submitted.
   */
  newSchedule(onWrite: () => void): Schedule {
    this.processNumber += 1;
    return this.schedule(this.mainQueue, onWrite);
  }

  /** Creates a second schedule, for that process's state. Its writes may be reordered relative to the log's. */
  stateSchedule(onWrite: () => void): Schedule {
    return this.schedule(this.stateQueue, onWrite);
  }

  private schedule(queue: WriteQueue, onWrite: () => void): Schedule {
    const { processNumber } = this;
    return (task, kind) => {
      if (processNumber !== this.processNumber) return;
      if (kind === 'read') {
        this.completeAt(processNumber, this.clock.nowMs + this.drawLatencyMs(this.times.readMs), task);
        return;
      }
      const write = { task, queue, isFinished: false };
      this.pendingWrites.push(write);
      queue.lastMs = Math.max(queue.lastMs, this.clock.nowMs + this.drawLatencyMs(this.times.syncMs));
      this.completeAt(processNumber, queue.lastMs, () => this.finish(write));
      onWrite();
    };
  }

  /**
   * Simulates a process crash. `writes` says whether none (`lost`), some or all of the writes in flight still reach the
   * disk; none of them is acknowledged. Returns how many did. With `ackFileLags`, the ack file reverts to an older
   * version.
   */
  crash(writes: WritesAtCrash, ackFileLags: boolean): number {
    const persisted = this.persistWritesInFlight(writes);
    this.processNumber += 1;
    this.pendingWrites = [];
    this.heldCompletions = [];
    this.memory.crash();
    // Never revert the ack file while it is the only evidence of a lost tail.
    if (ackFileLags && !this.hasLostTail) this.revertAckFile();
    this.saveAckFileVersion();
    return persisted;
  }

  /** Completes none, some or all of the writes in flight, oldest first in each queue. Returns how many. */
  private persistWritesInFlight(writes: WritesAtCrash): number {
    let persisted = 0;
    for (const queue of [this.mainQueue, this.stateQueue]) {
      const queued = this.pendingWrites.filter((write) => write.queue === queue);
      // An idle state queue draws no random number.
      if (queued.length === 0 && queue === this.stateQueue) continue;
      let persistedCount = 0;
      if (writes === 'all') persistedCount = queued.length;
      else if (writes === 'some') persistedCount = this.random.integer(0, queued.length);
      for (const write of queued.slice(0, persistedCount)) this.finish(write);
      persisted += persistedCount;
    }
    return persisted;
  }

  /** Replaces the ack file with a random earlier version, if there is one. */
  private revertAckFile(): void {
    if (this.ackFileVersions.length === 0) return;
    const olderAckFile = this.random.pick(this.ackFileVersions);
    if (this.memory.ackFile === null) return;
    this.memory.ackFile = Buffer.from(olderAckFile);
    this.staleAckFile = olderAckFile;
  }

  /** While the disk is stuck, no read or write completes. */
  setStuck(stuck: boolean): void {
    this.stuck = stuck;
    if (stuck) return;
    const { heldCompletions } = this;
    this.heldCompletions = [];
    for (const run of heldCompletions) this.complete(run);
  }

  failWrites(part: 'log' | 'state', error: 'no-space' | 'io', extent: 'once' | 'always'): void {
    for (const content of this.storesOf(part)) {
      // A disk that stays full still accepts writes to the WAL, as if they all fit into its preallocated space.
      if (content === this.memory.wal && error === 'no-space' && extent === 'always') continue;
      content.failWrites(new InjectedDiskError(error, `injected: ${error}`), extent);
    }
  }

  failReads(part: 'log' | 'state'): void {
    for (const content of this.storesOf(part))
      content.failReads(new InjectedDiskError('io', 'injected: read error'));
  }

  healPart(part: 'log' | 'state'): void {
    for (const content of this.storesOf(part)) content.heal();
  }

  /** The databases and files that the part consists of. */
  private storesOf(part: 'log' | 'state'): MemoryContent[] {
    const names = part === 'log' ? (['log', 'wal'] as const) : (['state', 'values'] as const);
    return names.flatMap((name) => this.memory.stores.get(name) ?? []);
  }

  heal(): void {
    for (const content of this.memory.stores.values()) content.heal();
    this.latencyFactor = 1;
    this.setStuck(false);
    this.rescheduleWrites();
  }

  /** Reschedules the writes in flight at the speed of the healed disk. */
  private rescheduleWrites(): void {
    let atMs = this.clock.nowMs;
    for (const write of this.pendingWrites) {
      atMs += this.drawLatencyMs(this.times.syncMs);
      this.completeAt(this.processNumber, atMs, () => this.finish(write));
    }
    for (const queue of [this.mainQueue, this.stateQueue]) queue.lastMs = Math.min(queue.lastMs, atMs);
  }

  wipe(): void {
    this.isTampered = true;
    this.memory.wipe();
    this.ackFileVersions = [];
    this.hasLostTail = false;
  }

  /** Removes the last writes, as if they had never been synced. */
  loseTail(part: 'log' | 'state', batches: number): void {
    this.isTampered = true;
    const contents = this.storesOf(part);
    if (part === 'state') {
      for (const content of contents) content.loseTail(batches);
      return;
    }
    // The log's database and its WAL lose their last writes independently. Only one of the two is hit here, and
    // the random number `batches` also selects which.
    contents[batches % contents.length]?.loseTail(batches);
    this.hasLostTail = true;
  }

  /** Flips one bit; `position`, from 0 to 1, selects it. Returns false when there is nothing to damage. */
  flipBit(part: DamagedPart, position: number): boolean {
    this.isTampered = true;
    if (part === 'side') return this.damageAckFile();
    if (part === 'identity') return this.flipBitInIdentityFile(position);
    return this.flipBitInRecord(part, position);
  }

  /** Flips a bit in the checksum of both sectors, because one is a spare. */
  private damageAckFile(): boolean {
    const { ackFile } = this.memory;
    if (ackFile === null) return false;
    for (const offset of [ACK_FILE_CRC_OFFSET, ACK_FILE_CRC_OFFSET + ACK_FILE_SECTOR_BYTES])
      ackFile.writeUInt8(ackFile.readUInt8(offset) ^ 1, offset);
    return true;
  }

  private flipBitInIdentityFile(position: number): boolean {
    const { texts } = this.memory;
    const text = texts.get('identity.json');
    if (text === undefined) return false;
    const offset = Math.floor(position * (text.length - 1));
    const flipped = String.fromCharCode(text.charCodeAt(offset) ^ 1);
    texts.set('identity.json', text.slice(0, offset) + flipped + text.slice(offset + 1));
    return true;
  }

  private flipBitInRecord(part: 'log' | 'state', position: number): boolean {
    const records = this.storesOf(part).flatMap((content) => content.keys().map((key) => ({ content, key })));
    const record = records[Math.floor(position * records.length)];
    if (record === undefined) return false;
    if (record.content === this.memory.wal) {
      // A flipped bit in the WAL's last write looks like a write torn by a crash, which recovery discards. Only a
      // current ack file reveals that the write had been acknowledged, so without one the fault is skipped.
      if (!this.isAckFileCurrent) return false;
      this.hasLostTail = true;
    }
    // `position` has selected the record. Multiplying it by a prime gives a second fraction, for the place within it.
    const fractionInRecord = (position * 7919) % 1;
    return record.content.corrupt(record.key, Math.floor(fractionInRecord * 4096));
  }

  /** Called when the directory is reformatted. The old directory's ack files can no longer reappear. */
  onFormatted(): void {
    this.ackFileVersions = [];
    this.hasLostTail = false;
    this.saveAckFileVersion();
  }

  /** True if the ack file reflects the last write. Otherwise no start can detect that the log lost its tail. */
  get isAckFileCurrent(): boolean {
    return this.staleAckFile === null || this.memory.ackFile?.equals(this.staleAckFile) === false;
  }

  get writesInFlight(): number {
    return this.pendingWrites.length;
  }

  private finish(write: PendingWrite): void {
    if (write.isFinished) return;
    write.isFinished = true;
    this.pendingWrites = this.pendingWrites.filter((other) => other !== write);
    write.task();
    this.writesDone += 1;
    if (this.writesDone % ACK_FILE_VERSION_EVERY === 0) this.saveAckFileVersion();
  }

  /** Runs a completion at `atMs`, or later if the disk is stuck. Drops it if its process has died by then. */
  private completeAt(processNumber: number, atMs: number, run: () => void): void {
    const arrive = (): void => {
      if (processNumber !== this.processNumber) return;
      if (this.stuck) this.heldCompletions.push(arrive);
      else
        this.complete(() => {
          if (processNumber === this.processNumber) run();
        });
    };
    this.clock.at(atMs, arrive);
  }

  /** A random latency with this mean: a fixed quarter, plus an exponentially distributed rest. */
  private drawLatencyMs(meanMs: number): number {
    return (meanMs / 4 + this.random.exponential((meanMs * 3) / 4)) * this.latencyFactor;
  }

  private saveAckFileVersion(): void {
    const { ackFile } = this.memory;
    if (ackFile === null) return;
    // Evict the oldest version after the synced one.
    if (this.ackFileVersions.length >= ACK_FILE_VERSIONS) this.ackFileVersions.splice(SYNCED_AT_FORMAT, 1);
    this.ackFileVersions.push(Buffer.from(ackFile));
  }
}
