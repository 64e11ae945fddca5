/** A snapshot or a backup in a file that may be damaged in any part. */
import type { Block } from '@kvd/storage';
import type { SnapshotChunks } from '../machine.js';
import type { MachineFiles } from '../ports.js';
import { readBackup } from '../recovery/backup-format.js';
import type { Head, Metadata } from '../metadata/metadata.js';
import {
  blocksIn,
  headIn,
  metadataIn,
  salvaged,
  type SnapshotSummary,
  summaryOf,
} from '../snapshots/snapshot-file.js';
import { damageOf, nullIfDamaged } from '../files/whole-files.js';

export class StoredSnapshot {
  private summary: Promise<SnapshotSummary> | undefined;

  private constructor(
    readonly name: string,
    /** Each call reads the file anew. @throws StoreError damaged */
    readonly blocks: () => AsyncGenerator<Block>,
  ) {}

  static ofFile(files: MachineFiles, name: string): StoredSnapshot {
    return new StoredSnapshot(name, () => blocksIn(files, name));
  }

  /** @param read returns the bytes of a backup, anew at each call */
  static ofBackup(name: string, read: () => SnapshotChunks): StoredSnapshot {
    return new StoredSnapshot(name, () => readBackup(read()));
  }

  /** Null if the head is damaged. */
  async readHead(): Promise<Head | null> {
    try {
      for await (const block of this.blocks()) return headIn(block);
      return null;
    } catch (error) {
      return nullIfDamaged(error);
    }
  }

  /** Each call returns a new copy. Null if the metadata is damaged. */
  async readMetadata(): Promise<Metadata | null> {
    return (await metadataIn(salvaged(this.blocks())).catch(nullIfDamaged))?.metadata ?? null;
  }

  /** Reads the whole file, once. @throws StoreError damaged */
  summarize(): Promise<SnapshotSummary> {
    this.summary ??= summaryOf(this.blocks());
    return this.summary;
  }

  /** Returns what is wrong with the file, or null. */
  verify(): Promise<string | null> {
    return damageOf(this.name, this.summarize());
  }
}
