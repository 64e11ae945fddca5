/** Measures the total size of the files in a directory, periodically and in the background. */
import { readdir, stat } from 'node:fs/promises';
import { join } from 'node:path';
import { LOST_AND_FOUND } from '@kvd/log-directory';

/** The minimum time between measurements, since a directory may have thousands of files. */
const REFRESH_MS = 10_000;
/** The same while nothing is written. A compaction may still change the size. */
const UNCHANGED_REFRESH_MS = 120_000;

export class DirectorySize {
  readonly #path: string;
  #bytes = 0;
  #measuredAtMs = Number.NEGATIVE_INFINITY;
  #measuredVersion: number | undefined;

  constructor(path: string) {
    this.#path = path;
  }

  /**
   * Returns the last measured size, or 0 before the first measurement. A caller that polls all the time passes a
   * `version` that changes with every write, so that the files of an idle replica are seldom listed.
   */
  read(nowMs: number, version?: number): number {
    const isUnchanged = version !== undefined && version === this.#measuredVersion;
    if (nowMs - this.#measuredAtMs >= (isUnchanged ? UNCHANGED_REFRESH_MS : REFRESH_MS)) {
      this.#measuredVersion = version;
      void this.measure(nowMs);
    }
    return this.#bytes;
  }

  /** Measures now. It never rejects. */
  async measure(nowMs: number): Promise<void> {
    this.#measuredAtMs = nowMs;
    try {
      this.#bytes = await bytesBelow(this.#path);
    } catch {
      // The directory is gone or cannot be read. Keep the last size; the stores report such errors themselves.
    }
  }
}

async function bytesBelow(directory: string): Promise<number> {
  let bytes = 0;
  for (const entry of await readdir(directory, { withFileTypes: true })) {
    const path = join(directory, entry.name);
    if (entry.isDirectory() && entry.name !== LOST_AND_FOUND) bytes += await bytesBelow(path);
    // LevelDB may have deleted the file meanwhile.
    else if (entry.isFile()) bytes += (await stat(path).catch(() => null))?.size ?? 0;
  }
  return bytes;
}
