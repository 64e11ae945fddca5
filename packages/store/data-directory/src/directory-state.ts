/**
 * Creates or opens the state (the key-value data that results from applying the log) when a replica starts. The state
 * is stored in two databases of the data directory, state/ and values/. An unusable state is dropped: moved to
 * state-dropped/ and replaced by an empty one. The marker file `state-condemned` records that the state was found
 * corrupt, and why.
 */
import { damaged, type LoadedLog, loadFrom, type OrderedStore, writeAll } from '@kvd/storage';
import { initialStateOps, freshState, type LoadedState, loadState } from '@kvd/state';
import {
  type DirectoryDisk,
  recordRepair,
  damageReasonOf,
  readMarkerFile,
  openDatabase,
} from '@kvd/log-directory';

/**
 * Prefix of the text in `state-condemned` once the corrupt state has been moved away. Whatever is in state/ then is an
 * unfinished replacement.
 */
const DROPPED_PREFIX = 'dropped: ';

/** A disk that can hold the key-value state. */
export interface StateDisk extends DirectoryDisk {
  /** If there is a state, moves state/ and values/ to state-dropped/, replacing any earlier one. */
  dropState(): void;
  /** @throws StoreError */
  openState(createIfMissing: boolean): Promise<OrderedStore>;
}

export interface OpenedState {
  readonly store: OrderedStore;
  readonly loaded: LoadedState;
}

export async function createState(disk: StateDisk): Promise<OpenedState> {
  // Values of an earlier state must not be mistaken for this one's.
  disk.remove(['values']);
  const store = await openDatabase(disk, () => disk.openState(true));
  await writeAll(store, initialStateOps());
  return { store, loaded: freshState() };
}

/**
 * Opens the state. A state that is missing, damaged or marked as corrupt is dropped, and then rebuilt from
 * the log or from another replica. `damage` is what verification found. A dropped state is reported in `notices`.
 */
export async function openState(
  disk: StateDisk,
  notices: string[],
  damage: string | null,
  log: LoadedLog,
): Promise<OpenedState> {
  const corruptionMark = readMarkerFile(disk, 'state-condemned');
  let reason = corruptionMark ?? damage;
  if (reason === null) {
    try {
      const store = await openDatabase(disk, () => disk.openState(false));
      return { store, loaded: await loadFrom(store, loadState) };
    } catch (error) {
      reason = damageReasonOf(error);
    }
  }
  if (!corruptionMark?.startsWith(DROPPED_PREFIX) && !canBeRebuilt(log)) {
    const why = 'and cannot be rebuilt: the log is truncated, and no other member keeps a state';
    const remedy = 'nothing was changed: kvctl recover plan shows what can still be read';
    throw damaged(`the state is damaged (${reason}), ${why}; ${remedy}`);
  }
  await disk.assertResponsive();
  // state-dropped/ keeps the last dropped state, in case all replicas wrongly dropped theirs. If an earlier startup
  // already dropped the state and then crashed, state/ is only an unfinished replacement. Delete it, so that it does
  // not overwrite state-dropped/.
  if (corruptionMark?.startsWith(DROPPED_PREFIX)) {
    disk.remove(['state', 'values']);
  } else {
    recordRepair(disk, 'state', reason);
    disk.dropState();
    disk.writeText('state-condemned', DROPPED_PREFIX + reason);
  }
  const created = await createState(disk);
  disk.remove(['state-condemned']);
  const why = reason.startsWith(DROPPED_PREFIX) ? reason.slice(DROPPED_PREFIX.length) : reason;
  notices.push(`the state was dropped and is being rebuilt: ${why}`);
  return created;
}

/** True if the log goes back to the beginning, or another member keeps a state. A witness votes but keeps none. */
function canBeRebuilt({ recovered }: LoadedLog): boolean {
  const latest = recovered.configurations.at(-1)?.configuration;
  if (recovered.truncatedThrough === 0 || latest === undefined) return true;
  const { replicaId } = recovered.identity;
  return latest.members.some((member) => member.replicaId !== replicaId && member.role !== 'witness');
}
