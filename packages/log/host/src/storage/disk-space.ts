/**
 * Disk space: how much is free on the disk of the data directory, and how much the directory uses.
 *
 * The reserve is a ballast file. The replica deletes it to free up space when the disk is full (storage-guard.ts).
 */
import { existsSync, statfsSync } from 'node:fs';
import { join } from 'node:path';
import { performance } from 'node:perf_hooks';
import type { Repair } from '@kvd/log-directory';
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
  readonly #hasReserve: () => boolean;
  #repairs: readonly Repair[];
  readonly #size: DirectorySize;

  /** `repairs` are the repairs known at startup. */
  constructor(path: string, hasReserve: () => boolean, repairs: readonly Repair[] = []) {
    this.#path = path;
    this.#repairs = repairs;
    this.#hasReserve = hasReserve;
    this.#size = new DirectorySize(path);
  }

  /** The free bytes if the replica has released its reserve, or null if it still holds it. */
  get freeBytesOnReserve(): number | null {
    return this.#hasReserve() ? null : (this.disk?.freeBytes ?? 0);
  }

  /** `dataBytes` is measured in the background, so it lags, and is 0 at the first call. */
  read(): DiskSpace {
    const dataBytes = this.#size.read(performance.now());
    return { disk: this.disk, dataBytes, isReserveReleased: !this.#hasReserve(), repairs: this.repairs };
  }

  /** Brings `dataBytes` up to date. */
  measure(): Promise<void> {
    return this.#size.measure(performance.now());
  }

  /** Repairs are reported until the operator deletes the file that records them. */
  get repairs(): readonly Repair[] {
    return this.#repairs.length > 0 && existsSync(join(this.#path, 'repairs')) ? this.#repairs : [];
  }

  set repairs(repairs: readonly Repair[]) {
    this.#repairs = repairs;
  }

  get disk(): DiskSpace['disk'] {
    try {
      const { bavail, blocks, bsize } = statfsSync(this.#path);
      return blocks === 0 ? null : { freeBytes: bavail * bsize, totalBytes: blocks * bsize };
    } catch {
      return null;
    }
  }
}
