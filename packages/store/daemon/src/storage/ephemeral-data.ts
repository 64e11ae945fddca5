/**
 * A data directory that is deleted when the replica exits (--ephemeral). A marker file ensures that a directory with
 * permanent data is never deleted.
 */
import { existsSync, rmSync, writeFileSync } from 'node:fs';
import { StartError } from '@kvd/host';
import path from 'node:path';

export class EphemeralData {
  readonly #directory: string;
  readonly #markerPath: string;

  /** @throws StartError if the directory holds data that is not ephemeral */
  constructor(directory: string) {
    this.#directory = directory;
    this.#markerPath = path.join(directory, 'ephemeral');
    if (existsSync(path.join(directory, 'identity.json')) && !existsSync(this.#markerPath))
      throw new StartError(
        'badUsage',
        `--ephemeral: ${directory} already contains data that is not ephemeral`,
      );
  }

  /** To be called once the directory exists. */
  writeMarker(): void {
    writeFileSync(this.#markerPath, '');
  }

  remove(): void {
    if (existsSync(this.#markerPath)) rmSync(this.#directory, { recursive: true, force: true });
  }
}
