/**
 * A simulated disk: an in-memory data directory with read and write latency. It tracks the writes in flight, which a
 * crash loses. Writes complete in order. With two queues, log writes and state writes are ordered independently.
 */
import { type MemoryContent, type Schedule, StoreError } from '@kvd/storage';
import { MemoryDisk } from '@kvd/directory';
import type { VirtualClock } from '../run/clock.js';
import type { DamagedPart, WritesAtCrash } from '../plan/plan.js';
import type { Random } from '../run/random.js';

/** The number of earlier versions of the ack file to keep. A power failure can revert the file to one of them. */
const SIDE_HISTORY = 8;
const SIDE_EVERY = 3;
const SYNCED_AT_FORMAT = 1;
/** Layout of the ack file (ack-file.ts): two sectors, each with a CRC after its content. */
const SIDE_SECTOR_BYTES = 512;
const SIDE_CRC_AT = 13;

export interface DiskTimes {
  readonly syncMs: number;
  readonly readMs: number;
}

/** A queue of writes that complete in order. */
interface WriteQueue {
  /** The time at which the last write will complete. */
  lastMs: number;
}

interface Write {
  readonly task: () => void;
  readonly queue: WriteQueue;
  /** True if the write has completed or was lost. */
  over: boolean;
}

export class VirtualDisk {
  slowness = 1;
  /** True if the disk was wiped, damaged or swapped. On any other disk, a process must not report damage. */
  isTampered = false;
  private directory = new MemoryDisk();
  private stuck = false;
  private held: (() => void)[] = [];
  private writes: Write[] = [];
  private readonly queues: readonly [WriteQueue, WriteQueue] = [{ lastMs: 0 }, { lastMs: 0 }];
  private writesDone = 0;
  /** Number of the current process. Completions for earlier processes are ignored. */
  private life = 0;
  private sides: Buffer[] = [];
  /** The older version of the ack file that a power failure reverted to. */
  private laggingSide: Buffer | null = null;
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

  /** Creates the I/O schedule for a process that is starting. */
  newSchedule(onWrite: () => void): Schedule {
    this.life += 1;
    return this.schedule(this.queues[0], onWrite);
  }

  /** Creates a second schedule, for that process's state. Its writes may be reordered relative to the log's. */
  stateSchedule(onWrite: () => void): Schedule {
    return this.schedule(this.queues[1], onWrite);
  }

  private schedule(queue: WriteQueue, onWrite: () => void): Schedule {
    const { life } = this;
    return (task, kind) => {
      if (life !== this.life) return;
      if (kind === 'read') {
        this.later(life, this.clock.nowMs + this.duration(this.times.readMs), task);
        return;
      }
      const write = { task, queue, over: false };
      this.writes.push(write);
      queue.lastMs = Math.max(queue.lastMs, this.clock.nowMs + this.duration(this.times.syncMs));
      this.later(life, queue.lastMs, () => this.finish(write));
      onWrite();
    };
  }

  /**
   * Simulates a process crash. Returns how many of the writes in flight still reached the disk; none of them is
   * acknowledged.
   */
  crash(writes: WritesAtCrash, sideLags: boolean): number {
    let reached = 0;
    for (const queue of this.queues) {
      const own = this.writes.filter((write) => write.queue === queue);
      if (own.length === 0 && queue !== this.queues[0]) continue;
      const through =
        writes === 'lost' ? 0 : writes === 'all' ? own.length : this.random.integer(0, own.length);
      for (const write of own.slice(0, through)) this.finish(write);
      reached += through;
    }
    this.life += 1;
    this.writes = [];
    this.held = [];
    this.memory.crash();
    const mayLag = sideLags && !this.hasLostTail && this.sides.length > 0;
    const older = mayLag ? this.random.pick(this.sides) : null;
    if (older !== null && this.memory.side !== null) {
      this.memory.side = Buffer.from(older);
      this.laggingSide = older;
    }
    this.rememberSide();
    return reached;
  }

  setStuck(stuck: boolean): void {
    this.stuck = stuck;
    if (stuck) return;
    const { held } = this;
    this.held = [];
    for (const run of held) this.complete(run);
  }

  failWrites(part: 'log' | 'state', error: 'no-space' | 'io', extent: 'once' | 'always'): void {
    for (const content of this.contents(part)) {
      // A disk that stays full still accepts writes to the WAL file, because its space is preallocated.
      if (content === this.memory.ahead && error === 'no-space' && extent === 'always') continue;
      content.failWrites(new StoreError(error, `injected: ${error}`), extent);
    }
  }

  failReads(part: 'log' | 'state'): void {
    for (const content of this.contents(part))
      content.failReads(new StoreError('io', 'injected: read error'));
  }

  healPart(part: 'log' | 'state'): void {
    for (const content of this.contents(part)) content.heal();
  }

  /** The databases and files that the part consists of. */
  private contents(part: 'log' | 'state'): MemoryContent[] {
    const names = part === 'log' ? (['log', 'ahead'] as const) : (['state', 'values'] as const);
    return names.flatMap((name) => this.memory.stores.get(name) ?? []);
  }

  heal(): void {
    for (const content of this.memory.stores.values()) content.heal();
    this.slowness = 1;
    this.setStuck(false);
    this.hurry();
  }

  /** Reschedules the writes in flight at the speed of the healed disk. */
  private hurry(): void {
    let atMs = this.clock.nowMs;
    for (const write of this.writes) {
      atMs += this.duration(this.times.syncMs);
      this.later(this.life, atMs, () => this.finish(write));
    }
    for (const queue of this.queues) queue.lastMs = Math.min(queue.lastMs, atMs);
  }

  wipe(): void {
    this.isTampered = true;
    this.memory.wipe();
    this.sides = [];
    this.hasLostTail = false;
  }

  /** Removes the last writes, as if they had never been synced. */
  loseTail(part: 'log' | 'state', batches: number): void {
    this.isTampered = true;
    const contents = this.contents(part);
    // The log's database and its WAL file lose their last writes independently.
    if (part === 'log') contents[batches % contents.length]?.loseTail(batches);
    else for (const content of contents) content.loseTail(batches);
    if (part === 'log') this.hasLostTail = true;
  }

  /** Flips one bit; `where`, from 0 to 1, selects it. Returns false when there is nothing to damage. */
  flipBit(part: DamagedPart, where: number): boolean {
    this.isTampered = true;
    const { memory } = this;
    const within = (where * 7919) % 1;
    if (part === 'side') {
      if (memory.side === null) return false;
      // Damages both sectors, because one is a spare. The byte belongs to the checksum at the end of each.
      for (const at of [SIDE_CRC_AT, SIDE_CRC_AT + SIDE_SECTOR_BYTES])
        memory.side.writeUInt8(memory.side.readUInt8(at) ^ 1, at);
      return true;
    }
    if (part === 'identity') {
      const text = memory.texts.get('identity.json');
      if (text === undefined) return false;
      const at = Math.floor(where * (text.length - 1));
      const flipped = String.fromCharCode(text.charCodeAt(at) ^ 1);
      memory.texts.set('identity.json', text.slice(0, at) + flipped + text.slice(at + 1));
      return true;
    }
    const records = this.contents(part).flatMap((content) => content.keys().map((key) => ({ content, key })));
    const record = records[Math.floor(where * records.length)];
    if (record !== undefined && record.content === memory.ahead) {
      // Only the ack file distinguishes a flipped bit in the last write from a torn write.
      if (!this.isSideCurrent) return false;
      this.hasLostTail = true;
    }
    return record?.content.corrupt(record.key, Math.floor(within * 4096)) === true;
  }

  /** Copies the directory as it is now. */
  copy(): MemoryDisk {
    const copy = new MemoryDisk();
    for (const [part, content] of this.memory.stores) copy.stores.set(part, content.clone());
    for (const [part, text] of this.memory.texts) copy.texts.set(part, text);
    copy.side = this.memory.side === null ? null : Buffer.from(this.memory.side);
    return copy;
  }

  /** Called when the directory is reformatted. The old directory's ack files can no longer reappear. */
  formatted(): void {
    this.sides = [];
    this.hasLostTail = false;
    this.rememberSide();
  }

  /** True if the ack file reflects the last write. Otherwise no start can detect that the log lost its tail. */
  get isSideCurrent(): boolean {
    return this.laggingSide === null || this.memory.side?.equals(this.laggingSide) === false;
  }

  get writesUnderWay(): number {
    return this.writes.length;
  }

  private finish(write: Write): void {
    if (write.over) return;
    write.over = true;
    this.writes = this.writes.filter((other) => other !== write);
    write.task();
    this.writesDone += 1;
    if (this.writesDone % SIDE_EVERY === 0) this.rememberSide();
  }

  private later(life: number, atMs: number, run: () => void): void {
    const arrive = (): void => {
      if (life !== this.life) return;
      if (this.stuck) this.held.push(arrive);
      else
        this.complete(() => {
          if (life === this.life) run();
        });
    };
    this.clock.at(atMs, arrive);
  }

  private duration(meanMs: number): number {
    return (meanMs / 4 + this.random.exponential((meanMs * 3) / 4)) * this.slowness;
  }

  private rememberSide(): void {
    const { side } = this.memory;
    if (side === null) return;
    if (this.sides.length >= SIDE_HISTORY) this.sides.splice(SYNCED_AT_FORMAT, 1);
    this.sides.push(Buffer.from(side));
  }
}
