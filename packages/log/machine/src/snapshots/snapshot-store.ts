/** Keeps the latest snapshot in a file, notices its damage, and streams it to peers. Each chunk of a transfer is one block. */
import { type SnapshotReader, SnapshotRefusedError } from '@kvd/log-core';
import type { Slot } from '@kvd/paxos';
import { KvdError, messageOf } from '@kvd/protocol';
import { isDamage, type StoreError } from '@kvd/storage';
import type { MachinePorts } from '../ports.js';
import type { Head } from '../metadata/metadata.js';
import { readBlocks } from './snapshot-file.js';
import type { SnapshotQueue } from './snapshot-queue.js';
import type { SnapshotSchedule } from './snapshot-schedule.js';
import { numberedFiles, writeFile } from '../files/whole-files.js';

export const PREFIX = 'snapshot-';

interface StoredSnapshot {
  readonly name: string;
  readonly head: Head;
  wasSent: boolean;
}

export class SnapshotStore {
  /** Null unless it is intact. */
  latest: StoredSnapshot | null = null;
  /** What was wrong with the last snapshot, until another has replaced it. */
  private damage = '';
  /** The highest number that a file was given. A failed commit may have used it too. */
  private lastNumber = 0;

  constructor(
    private readonly ports: MachinePorts,
    private readonly queue: SnapshotQueue,
    private readonly schedule: SnapshotSchedule,
  ) {}

  /** The last slot in the latest snapshot, or 0. */
  get slot(): Slot {
    return this.latest?.head.slot ?? 0;
  }

  /** The name of the latest snapshot, or null if none was ever stored. */
  async findLatest(): Promise<string | null> {
    const latest = (await numberedFiles(this.ports.files, PREFIX)).at(-1);
    this.lastNumber = Math.max(this.lastNumber, latest?.number ?? 0);
    return latest?.name ?? null;
  }

  /** True if a snapshot was found missing or damaged, and no other has replaced it yet. */
  get isLost(): boolean {
    return this.damage !== '';
  }

  /** Notices if the latest snapshot has been deleted. Never rejects. */
  async checkExists(): Promise<void> {
    const { latest } = this;
    if (latest === null) return;
    try {
      await using _file = await this.ports.files.open(latest.name);
    } catch (error) {
      if (isDamage(error)) this.onUnreadable(latest, error);
    }
  }

  /** Fails once that generation of the queue has ended, because a later snapshot may have been committed meanwhile. */
  async write(head: Head, blocks: AsyncIterable<Uint8Array>, generation: number): Promise<void> {
    let name = '';
    const nameIfWanted = (): string => {
      this.queue.checkWanted(generation);
      return (name = this.nextName());
    };
    const wanted = this.queue.untilCanceled(blocks, generation);
    const bytes = await writeFile(this.ports.files, nameIfWanted, wanted);
    this.onStored(name, head, bytes);
  }

  /** A file that gets this name is the latest snapshot. */
  nextName(): string {
    this.lastNumber += 1;
    return PREFIX + this.lastNumber;
  }

  async removeOlder(): Promise<void> {
    for (const { name } of (await numberedFiles(this.ports.files, PREFIX)).slice(0, -1))
      await this.ports.files.remove(name);
  }

  onStored(name: string, head: Head, bytes: number): void {
    this.latest = { name, head, wasSent: false };
    this.schedule.onStored(bytes);
    if (this.damage !== '') this.ports.listeners?.onRepair?.('state', this.damage);
    this.damage = '';
  }

  /** The state in memory is intact, and replaces the file. */
  onUnreadable(stored: StoredSnapshot, error: unknown): void {
    if (this.latest !== stored) return;
    this.latest = null;
    this.schedule.isWanted = true;
    if (isDamage(error)) this.onDamaged(stored.name, error);
  }

  onDamaged(name: string, { message }: StoreError): void {
    this.damage = `the file ${name} is damaged: ${message}`;
    this.ports.trace.event('warn', 'file-damaged', { reason: this.damage });
  }

  /** Opens the latest snapshot for a peer. `mayCapture` is true if a newer one can be taken. */
  async openReader(mayCapture: boolean): Promise<SnapshotReader> {
    const { latest } = this;
    if (latest === null && !mayCapture)
      throw new SnapshotRefusedError('this replica has no state to offer yet');
    // A peer refuses a snapshot that its own log has passed, and asks again. So a repeated request causes a newer one.
    if (latest === null || latest.wasSent) this.schedule.isWanted = true;
    if (latest === null) throw new KvdError('KVD_UNAVAILABLE', 'the first snapshot is being written');
    latest.wasSent = true;
    const onFailure = (error: unknown): never => {
      this.onUnreadable(latest, error);
      throw new KvdError('KVD_UNAVAILABLE', `${latest.name}: ${messageOf(error)}`);
    };
    const file = await this.ports.files.open(latest.name).catch(onFailure);
    const blocks = readBlocks(file);
    return {
      slot: latest.head.slot,
      configurations: latest.head.configurations,
      next: (_bytesMax, done) =>
        this.queue.complete(
          blocks.next().then((next) => (next.done === true ? null : next.value.bytes), onFailure),
          done,
        ),
      // This waits for a read that is in progress.
      close: () => void blocks.return(undefined).then(() => file[Symbol.asyncDispose]()),
    };
  }
}
