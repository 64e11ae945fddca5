/** A snapshot or a backup in a file that may be damaged in any part. */
import { type Block, isDamage } from '@kvd/storage';
import type { SnapshotChunks } from '../machine.js';
import type { MachineFiles } from '../ports.js';
import { readBackup } from '../recovery/backup-format.js';
import type { Head, Metadata } from '../metadata/metadata.js';
import { headIn, readBlocks, salvageMetadata } from '../snapshots/snapshot-file.js';

export class StoredSnapshot {
  private verdict: Promise<string | null> | undefined;

  private constructor(
    readonly name: string,
    /** Each call reads the file anew. @throws StoreError damaged */
    readonly blocks: () => AsyncGenerator<Block>,
  ) {}

  static ofFile(files: MachineFiles, name: string): StoredSnapshot {
    return new StoredSnapshot(name, async function* blocks(): AsyncGenerator<Block> {
      const file = await files.open(name);
      try {
        yield* readBlocks(file);
      } finally {
        await file.close();
      }
    });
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
  readMetadata(): Promise<Metadata | null> {
    return salvageMetadata(this.blocks()).catch(nullIfDamaged);
  }

  /** Reads the whole file, once. Returns what is wrong with it, or null. */
  verify(): Promise<string | null> {
    this.verdict ??= this.readAll();
    return this.verdict;
  }

  private async readAll(): Promise<string | null> {
    try {
      const blocks = this.blocks();
      while ((await blocks.next()).done !== true);
      return null;
    } catch (error) {
      if (!isDamage(error)) throw error;
      return `the file ${this.name} is damaged: ${error.message}`;
    }
  }
}

function nullIfDamaged(error: unknown): null {
  if (isDamage(error)) return null;
  throw error;
}
