/** The files of one process on the simulated disk. Each is a record of the store `state`, and so suffers its faults. */
import type { DraftFile, MachineFiles, ReadableFile, UnsyncedFile } from '@kvd/machine';
import { type MemoryContent, type Schedule, StoreError } from '@kvd/storage';
import type { Random } from '../run/random.js';

export class VirtualFiles implements MachineFiles {
  /** The contents of the files that this process has appended to without a sync. */
  private readonly unsynced = new Map<string, Buffer>();
  /** How many of their bytes were synced all the same. */
  private readonly syncedBytes = new Map<string, number>();

  constructor(
    private readonly content: MemoryContent,
    private readonly schedule: Schedule,
    private readonly random: Random,
    private readonly isAlive: () => boolean,
  ) {}

  list(): Promise<readonly string[]> {
    return this.read(() => this.content.keys().map(String));
  }

  async open(name: string): Promise<ReadableFile> {
    const bytes = await this.read(() => this.content.get(Buffer.from(name)));
    if (bytes === undefined) throw new StoreError('damaged', `${name} does not exist`);
    return {
      size: bytes.length,
      read: (position, length) => this.read(() => Buffer.from(bytes.subarray(position, position + length))),
      [Symbol.asyncDispose]: async () => {},
    };
  }

  async createDraft(): Promise<DraftFile> {
    const parts: Buffer[] = [];
    return {
      // Without a sync, a write is as quick as a read.
      append: (bytes) => this.write('read', () => parts.push(Buffer.from(bytes))),
      commit: (name) => this.write('write', () => this.put(name, Buffer.concat(parts))),
      [Symbol.asyncDispose]: async () => {},
    };
  }

  remove(name: string): Promise<void> {
    return this.write('write', () => {
      this.unsynced.delete(name);
      this.syncedBytes.delete(name);
      this.put(name, null);
    });
  }

  openUnsynced(name: string): UnsyncedFile {
    return {
      append: (bytes) => this.appendUnsynced(name, bytes),
      sync: () => void this.syncedBytes.set(name, this.unsynced.get(name)?.length ?? 0),
      close: () => undefined,
    };
  }

  private appendUnsynced(name: string, bytes: Uint8Array): void {
    if (!this.isAlive() || this.content.takeWriteFault() !== null) return;
    const all = Buffer.concat([this.unsynced.get(name) ?? Buffer.alloc(0), bytes]);
    this.unsynced.set(name, all);
    this.put(name, all);
  }

  /** Cuts off what was not synced at a random place, as a power failure does. */
  loseUnsynced(): void {
    for (const [name, bytes] of this.unsynced)
      this.put(name, bytes.subarray(0, this.random.integer(this.syncedBytes.get(name) ?? 0, bytes.length)));
  }

  put(name: string, value: Buffer | null): void {
    this.content.apply([{ key: Buffer.from(name), value }]);
  }

  private read<T>(operation: () => T): Promise<T> {
    return this.perform('read', () => {
      this.content.assertReadable();
      return operation();
    });
  }

  /** A write that reports a failure may have reached the disk. */
  private write(latency: 'read' | 'write', operation: () => void): Promise<void> {
    return this.perform(latency, () => {
      const fault = this.content.takeWriteFault();
      if (fault === null || this.random.chance(0.3)) operation();
      if (fault !== null) throw fault.error;
    });
  }

  /** Never settles if the process dies first. */
  private perform<T>(latency: 'read' | 'write', operation: () => T): Promise<T> {
    return new Promise((resolve, reject) =>
      this.schedule(() => {
        try {
          const result = operation();
          if (this.isAlive()) resolve(result);
        } catch (error) {
          if (this.isAlive()) reject(error as Error);
        }
      }, latency),
    );
  }
}
