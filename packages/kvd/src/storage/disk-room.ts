/** How much room the disk of the data directory has, and what the directory takes of it. */
import type { Repair } from '@kvd/store';
import { existsSync, statfsSync } from 'node:fs';
import { join } from 'node:path';
import { performance } from 'node:perf_hooks';
import { DirectorySize } from '../live/load-meter.js';

export interface Room {
  /** Null: the file system does not say. */
  readonly disk: { readonly freeBytes: number; readonly totalBytes: number } | null;
  /** The size of the files in the data directory, as last measured. */
  readonly dataBytes: number;
  /** Is the disk so full that the replica has given up its reserve? */
  readonly livesOnReserve: boolean;
  readonly repairs: readonly Repair[];
}

export class DiskRoom {
  readonly #path: string;
  readonly #hasReserve: () => boolean;
  #repairs: readonly Repair[];
  readonly #size: DirectorySize;

  /** `repairs`: those that this start knows of. */
  constructor(path: string, hasReserve: () => boolean, repairs: readonly Repair[] = []) {
    this.#path = path;
    this.#repairs = repairs;
    this.#hasReserve = hasReserve;
    this.#size = new DirectorySize(path);
  }

  /** The free bytes while the replica lives on its reserve; null: it has its reserve. */
  get lastBytes(): number | null {
    return this.#hasReserve() ? null : (this.disk?.freeBytes ?? 0);
  }

  read(): Room {
    const dataBytes = this.#size.read(performance.now());
    return { disk: this.disk, dataBytes, livesOnReserve: !this.#hasReserve(), repairs: this.repairs };
  }

  /** Told until somebody deletes the file with the notes. */
  get repairs(): readonly Repair[] {
    return this.#repairs.length > 0 && existsSync(join(this.#path, 'repairs')) ? this.#repairs : [];
  }

  set repairs(repairs: readonly Repair[]) {
    this.#repairs = repairs;
  }

  get disk(): Room['disk'] {
    try {
      const { bavail, blocks, bsize } = statfsSync(this.#path);
      return blocks === 0 ? null : { freeBytes: bavail * bsize, totalBytes: blocks * bsize };
    } catch {
      return null;
    }
  }
}
