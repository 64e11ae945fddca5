/**
 * For disaster recovery after quorum loss. Inspects a scratch copy of a surviving replica's data directory (a
 * survivor): its identity, what its log proves, and what its state holds. The state is the database that results from
 * applying the log. The copy's log and state are verified as when a replica starts. Whatever is still readable in a
 * damaged log also counts as evidence (log-analysis.ts).
 */
import { type ClusterId, type ConfigurationAt, type Slot, ZERO_BALLOT } from '@kvd/paxos';
import { existsSync, readFileSync } from 'node:fs';
import { join } from 'node:path';
import {
  decodeIdentity,
  type DirectoryIdentity,
  type DiskWaitOptions,
  FileDisk,
  inspectSurvivorLog,
  serviceOf,
  verifyInChild,
} from '@kvd/data-directory';
import type { InspectedLog } from '@kvd/log-core';
import { loadState, type StateHead } from '@kvd/state';
import { closeStore, DirectoryError, loadFrom, StoreError } from '@kvd/storage';
import { salvageCopy } from './inspect-child.js';
import { RecoverError } from './recover-error.js';

/** For a damaged log, `withSalvage()` fills in what is readable. */
export interface Survivor extends InspectedLog {
  /** The path of the original directory, as the operator gave it. */
  readonly directory: string;
  /** Path of the private copy. */
  readonly copy: string;
  /** Empty if it is not known. */
  readonly clusterId: ClusterId;
  /** Why its state cannot be used; null if it is intact, or if there is none. */
  readonly stateDamage: string | null;
  /**
   * If only the state's history was damaged, the state is replaced by a copy without history (damaged-states.ts). This
   * field then describes the damage. Otherwise it is null.
   */
  readonly repairedStateDamage: string | null;
  /** The head (metadata record) of its state; null if it has no usable state. */
  readonly state: StateHead | null;
  /** The directory from which to open the state: `copy`, or the repaired copy without history. */
  readonly stateCopy: string;
}

/** @throws RecoverError io */
export async function inspect(
  directory: string,
  copy: string,
  waitOptions: DiskWaitOptions,
): Promise<Survivor> {
  try {
    const identityFile = readIdentity(copy);
    if (identityFile !== null && serviceOf(identityFile) !== 'kvd')
      throw new DirectoryError('foreign', 'it belongs to kvd/log, not to kvd');
    const { lastDamage, ...logFields } = await inspectSurvivorLog(
      new FileDisk(copy, 0, waitOptions),
      identityFile,
    );
    const stateFields = await inspectState(copy, waitOptions);
    const clusterId =
      identityFile?.clusterId ||
      clusterOf(logFields.configurations) ||
      clusterOf(stateFields.state?.configurations ?? []);
    return {
      directory,
      copy,
      ...logFields,
      // Salvage finds the slots between the state and the damage.
      ...(lastDamage !== undefined &&
        lastDamage.slot > (stateFields.state?.appliedThrough ?? Number.POSITIVE_INFINITY) && {
          logDamage: lastDamage.reason,
        }),
      ...stateFields,
      repairedStateDamage: null,
      stateCopy: copy,
      clusterId,
    };
  } catch (error) {
    if (error instanceof DirectoryError || (error instanceof StoreError && error.kind !== 'damaged'))
      throw new RecoverError('io', `${directory} cannot be read: ${error.message}`);
    throw error;
  }
}

/** Adds what is still readable in a damaged log, starting at `fromSlot`. */
export async function withSalvage(
  survivor: Survivor,
  fromSlot: Slot,
  waitOptions: DiskWaitOptions,
): Promise<Survivor> {
  if (survivor.logDamage === null || !existsSync(join(survivor.copy, 'log'))) return survivor;
  const { identity, promised, chosenThrough, configurations, accepted } = await salvageCopy(
    survivor.copy,
    fromSlot,
    waitOptions,
  );
  return {
    ...survivor,
    // The log itself is better evidence than the identity file beside it.
    identity: identity ?? survivor.identity,
    clusterId: survivor.clusterId || clusterOf(configurations),
    promised: promised ?? ZERO_BALLOT,
    chosenThrough,
    configurations,
    accepted,
  };
}

/** Null if the file is missing or damaged. */
function readIdentity(copy: string): DirectoryIdentity | null {
  const text = readText(copy, 'identity.json');
  try {
    return text === null ? null : decodeIdentity(text);
  } catch {
    return null;
  }
}

async function inspectState(
  copy: string,
  waitOptions: DiskWaitOptions,
): Promise<Pick<Survivor, 'state' | 'stateDamage'>> {
  if (!existsSync(join(copy, 'state'))) return { state: null, stateDamage: null };
  const stateDamage =
    readText(copy, 'state-condemned') ??
    (await verifyInChild(copy, ['state'], waitOptions, { task: 'records' })).stateDamage;
  if (stateDamage !== null) return { state: null, stateDamage };
  const store = await new FileDisk(copy).openState(false);
  const { head } = await loadFrom(store, loadState);
  await closeStore(store);
  return { state: head, stateDamage: null };
}

function clusterOf(configurations: readonly ConfigurationAt[]): ClusterId {
  return configurations[0]?.configuration.clusterId ?? '';
}

function readText(copy: string, name: string): string | null {
  const path = join(copy, name);
  return existsSync(path) ? readFileSync(path, 'utf8') : null;
}
