/** A snapshot in a file that may be damaged in any part. */
import { isDamage } from '@kvd/storage';
import type { MachineFiles } from '../ports.js';
import { withFile } from '../recovery/new-cluster.js';
import type { Head, Metadata } from '../state/metadata.js';
import { headIn, readBlocks, salvageMetadata } from '../state/snapshot-file.js';

export class StoredSnapshot {
  constructor(
    readonly files: MachineFiles,
    readonly name: string,
  ) {}

  /** Null if the head is damaged. */
  readHead(): Promise<Head | null> {
    const reading = withFile(this.files, this.name, async (file) => {
      for await (const block of readBlocks(file)) return headIn(block);
      return null;
    });
    return reading.catch(nullIfDamaged);
  }

  /** Each call returns a new copy. Null if the metadata is damaged. */
  readMetadata(): Promise<Metadata | null> {
    return withFile(this.files, this.name, salvageMetadata).catch(nullIfDamaged);
  }

  /** Reads the whole file. Returns what is wrong with it, or null. */
  async verify(): Promise<string | null> {
    try {
      await withFile(this.files, this.name, async (file) => {
        const blocks = readBlocks(file);
        while ((await blocks.next()).done !== true);
      });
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
