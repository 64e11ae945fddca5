/**
 * Disk space: how much is free on the disk of the data directory, and how much the directory uses.
 *
 * The reserve is a ballast file. The replica deletes it to free up space when the disk is full (storage-guard.ts).
 */
import { statfsSync } from 'node:fs';
import { performance } from 'node:perf_hooks';
import type { LogDirectory, Repair } from '@kvd/log-directory';
import { DirectorySize } from './directory-size.js';

export interface DiskSpace {
  /** Null if the file system does not report it. */
  readonly disk: { readonly freeBytes: number; readonly totalBytes: number } | null;
  /** The size of the files in the data directory, as last measured. */
  readonly dataBytes: number;
  /** Whether the disk is so full that the replica has released its reserve. */
  readonly isReserveReleased: boolean;
  /** Corruption that was found and repaired. */
  readonly repairs: readonly Repair[];
}

export class DiskSpaceMonitor {
  readonly #path: string;
  readonly #directory: Pick<LogDirectory, 'hasReserve' | 'repairs'>;
  readonly #size: DirectorySize;

  constructor(directory: Pick<LogDirectory, 'name' | 'hasReserve' | 'repairs'>) {
    this.#path = directory.name;
    this.#directory = directory;
    this.#size = new DirectorySize(directory.name);
  }

  /** The free bytes if the replica has released its reserve, or null if it still holds it. */
  get freeBytesOnReserve(): number | null {
    return this.#directory.hasReserve() ? null : (this.disk?.freeBytes ?? 0);
  }

  /** `dataBytes` is measured in the background, so it lags, and is 0 at the first call. */
  read(): DiskSpace {
    const dataBytes = this.#size.read(performance.now());
    return {
      disk: this.disk,
      dataBytes,
      isReserveReleased: !this.#directory.hasReserve(),
      repairs: this.#directory.repairs(),
    };
  }

  /** Brings `dataBytes` up to date. */
  measure(): Promise<void> {
    return this.#size.measure(performance.now());
  }

  get disk(): DiskSpace['disk'] {
    return diskOf(this.#path);
  }
}

/** Returns the free bytes on the disk of `path`, or 0 if the file system does not report them. */
export function freeBytes(path: string): number {
  return diskOf(path)?.freeBytes ?? 0;
}

function diskOf(path: string): DiskSpace['disk'] {
  try {
    const { bavail, blocks, bsize } = statfsSync(path);
    return blocks === 0 ? null : { freeBytes: bavail * bsize, totalBytes: blocks * bsize };
  } catch {
    return null;
  }
}
