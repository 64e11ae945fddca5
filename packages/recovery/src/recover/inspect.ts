/**
 * For disaster recovery after quorum loss. Inspects a scratch copy of a surviving replica's data directory (a
 * survivor): its identity, what its log proves, and what its state holds. The state is the database that results from
 * applying the log. The copy's log and state are verified as when a replica starts. Whatever is still readable in a
 * damaged log also counts as evidence (log-analysis.ts).
 */
import {
  type Ballot,
  type ClusterId,
  type ConfigurationAt,
  type Identity,
  type LogEntry,
  type Slot,
  ZERO_BALLOT,
} from '@kvd/paxos';
import { existsSync, readFileSync } from 'node:fs';
import { join } from 'node:path';
import {
  decodeIdentity,
  type DirectoryIdentity,
  type DiskWaitOptions,
  FileDisk,
  serviceOf,
  verifyInChild,
} from '@kvd/data-directory';
import { loadState, type StateHead } from '@kvd/state';
import { closeStore, DirectoryError, loadFrom, StoreError } from '@kvd/storage';
import { openLog } from './open-copy.js';
import { salvageCopy } from './inspect-child.js';
import type { SurvivorLog } from './log-analysis.js';
import { RecoverError } from './recover-error.js';

export interface Survivor {
  /** The path of the original directory, as the operator gave it. */
  readonly directory: string;
  /** Path of the private copy. */
  readonly copy: string;
  /** The replica id and incarnation (the unique id of its data directory). Null if no readable record has them. */
  readonly identity: Identity | null;
  /** Empty if it is not known. */
  readonly clusterId: ClusterId;
  /** Why its log may have lost records; null if it passed verification. */
  readonly logDamage: string | null;
  readonly promised: Ballot;
  /** According to its log, every slot through this one is chosen. */
  readonly chosenThrough: Slot;
  /** The log is truncated through this slot. Known only for a verified log. */
  readonly truncatedThrough: Slot;
  readonly configurations: readonly ConfigurationAt[];
  /** Entries above chosenThrough. For a damaged log, `withSalvage()` fills in those that are readable. */
  readonly accepted: readonly LogEntry[];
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
    const logFields = await inspectLog(copy, identityFile, waitOptions);
    const stateFields = await inspectState(copy, waitOptions);
    const clusterId =
      identityFile?.clusterId ||
      clusterOf(logFields.configurations) ||
      clusterOf(stateFields.state?.configurations ?? []);
    return {
      directory,
      copy,
      ...logFields,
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

/** Converts the survivor to the input of `analyzeLogs()`. */
export function evidenceOf(survivor: Survivor): SurvivorLog {
  const { logDamage, promised, chosenThrough, truncatedThrough, state } = survivor;
  const intact = logDamage === null;
  const bySlot = new Map<Slot, ConfigurationAt>();
  for (const configurationAt of [...survivor.configurations, ...(state?.configurations ?? [])])
    bySlot.set(configurationAt.slot, configurationAt);
  return {
    identity: survivor.identity ?? { replicaId: 0, incarnation: '' },
    intact,
    promised,
    // `knownThrough` is the chosen prefix according to a verified log or state. `claimedThrough` is the one that the
    // log records, even if it is damaged. Truncated slots count as chosen, because entries are removed only after they
    // were applied, even if the state was lost later.
    knownThrough: Math.max(
      intact ? Math.max(chosenThrough, truncatedThrough) : 0,
      state?.appliedThrough ?? 0,
    ),
    claimedThrough: chosenThrough,
    configurations: [...bySlot.values()],
    accepted: survivor.accepted,
  };
}

type SurvivorLogFields = Pick<
  Survivor,
  'identity' | 'logDamage' | 'promised' | 'chosenThrough' | 'truncatedThrough' | 'configurations' | 'accepted'
>;

/** Null if the file is missing or damaged. */
function readIdentity(copy: string): DirectoryIdentity | null {
  const text = readText(copy, 'identity.json');
  try {
    return text === null ? null : decodeIdentity(text);
  } catch {
    return null;
  }
}

async function inspectLog(
  copy: string,
  identityFile: DirectoryIdentity | null,
  waitOptions: DiskWaitOptions,
): Promise<SurvivorLogFields> {
  const fileIdentity =
    identityFile === null
      ? null
      : { replicaId: identityFile.replicaId, incarnation: identityFile.incarnation };
  const emptyLog = {
    identity: fileIdentity,
    promised: ZERO_BALLOT,
    chosenThrough: 0,
    truncatedThrough: 0,
    configurations: [],
    accepted: [],
  };
  if (existsSync(join(copy, 'formatting')))
    return { ...emptyLog, logDamage: 'the formatting of the directory was interrupted' };
  if (!existsSync(join(copy, 'log'))) return { ...emptyLog, logDamage: 'log/ is missing' };
  // A replica that finds its log or state corrupt writes the reason to `log-condemned` or `state-condemned`.
  const markedDamage = readText(copy, 'log-condemned');
  const damage = markedDamage ?? (await verifyInChild(copy, ['log'], waitOptions)).logDamage;
  if (damage !== null) return { ...emptyLog, logDamage: damage };
  const log = await openLog(copy);
  await closeStore(log);
  const {
    identity,
    promised,
    chosenThrough,
    cutThrough: truncatedThrough,
    configurations,
    accepted,
  } = log.recovered;
  const isForeign = fileIdentity !== null && fileIdentity.incarnation !== identity.incarnation;
  const logDamage = isForeign ? 'log/ and identity.json were not formatted together' : null;
  return { identity, logDamage, promised, chosenThrough, truncatedThrough, configurations, accepted };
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
