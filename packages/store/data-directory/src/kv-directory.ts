/** Opens a data directory of kvd: the log's directory, with the key-value state in it. */
import { WitnessState } from '@kvd/log-core';
import type { Purger } from '@kvd/store-service';
import { closeStore } from '@kvd/storage';
import { DEFAULT_STATE_OPTIONS, KvState, type KvStateOptions } from '@kvd/state';
import {
  type LogDirectory,
  type LogDirectoryOptions,
  openLogDirectory,
  type StateStorage,
} from '@kvd/log-directory';
import { DirectoryPurger } from './directory-purger.js';
import { createState, openState, type OpenedState, type StateDisk } from './directory-state.js';

export interface OpenDirectoryOptions extends LogDirectoryOptions {
  readonly state?: KvStateOptions;
}

export interface OpenedDirectory extends LogDirectory {
  readonly state: KvState | WitnessState;
  /** Removes erased values from the files of the log and the state. */
  readonly purger: Purger;
}

/**
 * Opens the directory on `disk`, formatting or quarantining it first if necessary.
 * @throws DirectoryError the directory cannot be used; nothing in it was changed
 * @throws StoreError the disk failed
 */
export async function openOnDisk(disk: StateDisk, options: OpenDirectoryOptions): Promise<OpenedDirectory> {
  const storage: StateStorage<OpenedState> = {
    service: 'kvd',
    parts: ['state', 'values'],
    verifiedParts: ['state'],
    create: () => createState(disk),
    open: (notices, damage, log) => openState(disk, notices, damage, log),
  };
  const { directory, state: stored } = await openLogDirectory(disk, storage, options);
  const kvState =
    stored === null ? null : new KvState(stored.store, stored.loaded, options.state ?? DEFAULT_STATE_OPTIONS);
  const state = kvState ?? new WitnessState(directory.log);
  return {
    ...directory,
    state,
    purger: new DirectoryPurger(disk, directory.log, kvState),
    async close() {
      await directory.close();
      await closeStore(state);
    },
  };
}
