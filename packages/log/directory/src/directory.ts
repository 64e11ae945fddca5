/**
 * Opens a replica's data directory at startup (ARCHITECTURE, "The log"). The directory holds the Paxos log and the
 * state, which is the data that results from applying the log. A witness is a replica that votes but keeps no
 * state.
 *
 * - A new directory is formatted, and gets a new incarnation: a unique id for this copy of the replica's data.
 * - Another replica's directory is rejected.
 * - A used directory is verified. If its log is damaged, log and state are quarantined (moved to `set-aside/`, never
 *   deleted or repaired), and the directory is formatted again. A cluster of one may be refused instead.
 * - If only the state is damaged, the state is dropped, because the log or another replica can rebuild it.
 *
 * The files and subdirectories of a data directory are its "parts" (`DataDirectoryPart` in directory-disk.ts). Among
 * them are `acknowledged`, the ack file, which holds the number of the last acknowledged log write, and the marker
 * files `log-condemned` and `state-condemned`, in which a running replica records corruption for the next startup.
 * The reserve is a ballast file. `withReserveFallback()` deletes it and tries again if the disk is full.
 */
import type { ClusterId, Identity, ReplicaId } from '@kvd/paxos';
import { initialIdsAndRoles, CLUSTER_VERSION, isBelowMinimum, matchesMembers } from '@kvd/protocol';
import type { Done, ScrubPosition, StateFlags } from '@kvd/log-core';
import {
  closeStore,
  type CompactableStore,
  damaged,
  DirectoryError,
  initialLogOps,
  formatAckFile,
  emptyLog,
  type LoadedLog,
  loadFrom,
  loadLog,
  asStoreError,
  OrderedLogStore,
  StoreError,
  writeAll,
} from '@kvd/storage';
import type { DiskWaitOptions } from './verify/reader-process.js';
import type { DirectoryDisk, StorePart, DataDirectoryPart } from './directory-disk.js';
import {
  type DirectoryIdentity,
  decodeIdentity,
  encodeIdentity,
  FORMAT_OF_CLUSTER_VERSION_0,
  FORMATS,
  requirementOf,
  type Service,
  serviceOf,
} from './identity-file.js';
import { recordRepair, type Repair, readRepairs } from './repairs.js';
import { damageReasonOf, readMarkerFile, openDatabase, withReserveFallback } from './open-helpers.js';

export interface LogDirectoryOptions {
  readonly replicaId: ReplicaId;
  /**
   * The initial members as `ID=HOST:PORT,…`. If empty, a new directory joins an existing cluster. Null means not given,
   * which is an error for a new directory. A used directory keeps its own list; a list given here must match either
   * that list or the latest members in the directory's log.
   */
  readonly initialCluster: string | null;
  /** True for a witness, which never keeps a state. Default: as recorded in the directory, otherwise false. */
  readonly witness?: boolean;
  /**
   * Set if the options name no other replica. If the initial members do not either, a damaged log is refused instead of
   * quarantined, because no peer could fill an empty directory. The error ends with this remedy.
   */
  readonly remedyIfAlone?: string;
  /** Whether to keep a reserve file, whose space is released when the disk is full. Default: true. */
  readonly reserve?: boolean;
  /** How to wait for an unresponsive disk. */
  readonly diskWait?: DiskWaitOptions;
}

export interface LogDirectory {
  /** The directory's name in messages: its path, on a real disk. */
  readonly name: string;
  readonly log: OrderedLogStore;
  readonly stateFlags: StateFlags;
  readonly scrubPosition: ScrubPosition;
  /** True if the replica votes, but keeps no state. */
  readonly isWitness: boolean;
  readonly identity: Identity;
  /** Empty if it is not known yet. */
  readonly clusterId: ClusterId;
  /** The initial members as `ID=HOST:PORT,…`. Empty if the replica joined an existing cluster. */
  readonly initialCluster: string;
  /**
   * True if the replica may take part in bootstrapping a new cluster. Permanently false once the directory has been
   * quarantined, and for a replica that joined an existing cluster.
   */
  readonly mayBootstrap: boolean;
  /** True if the directory was formatted at this startup. */
  readonly isNew: boolean;
  /** Human-readable messages: what was quarantined or dropped at this startup, and why. */
  readonly repairNotices: readonly string[];
  /** What was quarantined, dropped or repaired, by this process and earlier ones, oldest first. */
  readonly repairs: () => readonly Repair[];
  /** The cluster version that a release must support to open the directory. */
  requiredClusterVersion(): number;
  /** Records a repair that the running replica has made. Synced. */
  recordRepair(part: Repair['part'], reason: string): void;
  /**
   * Writes the cluster id. Synced.
   * @throws DirectoryError foreign: the directory has a different cluster id
   */
  setClusterId(clusterId: ClusterId): void;
  /**
   * Makes the next startup drop the state, because a scrub (a full check of the stored state) failed, or a majority of
   * the replicas contradicts the state. Synced.
   */
  markStateCorrupt(reason: string): void;
  /**
   * Makes the next startup quarantine everything, because the log lost a Paxos promise. Safety rule S5 of PROTOCOL.md
   * forbids such a directory to vote. Synced.
   */
  markLogCorrupt(reason: string): void;
  /** Records that the replica was removed. From now on, opening the directory fails with `message`. Synced. */
  recordRemoval(message: string): void;
  /** Allocates the reserve file (true), or releases it (false). Throws if there is not enough disk space. */
  setReserve(held: boolean): void;
  /** False while the disk is so full that the reserve has been released. */
  hasReserve(): boolean;
  close(): Promise<void>;
}

/** How the service that runs on the log keeps its state in the directory. A witness has no state. */
export interface StateStorage<State> {
  readonly service: Service;
  /** The parts that hold the state. They are formatted and quarantined together with the log. */
  readonly parts: readonly DataDirectoryPart[];
  /** Those that the disk verifies at startup. */
  readonly verifiedParts: readonly StorePart[];
  create(): Promise<State>;
  /** `damage` is what the verification found. Repairs are reported in `notices`. */
  open(notices: string[], damage: string | null, log: LoadedLog): Promise<State>;
}

export interface DirectoryAndState<State> {
  readonly directory: LogDirectory;
  /** Null for a witness. The caller closes it. */
  readonly state: State | null;
}

const NO_CLUSTER = '';

/**
 * Opens the directory on `disk`, formatting or quarantining it first if necessary.
 * @throws DirectoryError the directory cannot be used; nothing in it was changed
 * @throws StoreError the disk failed
 */
export async function openLogDirectory<State>(
  disk: DirectoryDisk,
  storage: StateStorage<State>,
  options: LogDirectoryOptions,
): Promise<DirectoryAndState<State>> {
  const { initialCluster, witness } = options;
  const context: OpenContext<State> = {
    disk,
    storage,
    options,
    initialCluster,
    witness,
    clusterId: NO_CLUSTER,
    mayBootstrap: true,
    repairNotices: [],
  };
  const existing = await inspectDirectory(context);
  if (existing === null) return formatDirectory(context);
  const parts: readonly StorePart[] = isWitness(context) ? ['log'] : ['log', ...storage.verifiedParts];
  const { logDamage, stateDamage } = await withReserveFallback(disk, () => disk.verify(parts));
  return logDamage === null
    ? openVerified(context, existing, stateDamage)
    : quarantineAndFormat(context, 'log-damaged', logDamage);
}

/** The state of one attempt to open a directory. */
interface OpenContext<State = unknown> {
  readonly storage: StateStorage<State>;
  readonly disk: DirectoryDisk;
  readonly options: LogDirectoryOptions;
  /** The initial members recorded in the directory, otherwise those in `options`. */
  initialCluster: string | null;
  witness: boolean | undefined;
  clusterId: ClusterId;
  /** Whether the replica may bootstrap a cluster. Becomes false if an existing identity file says so. */
  mayBootstrap: boolean;
  readonly repairNotices: string[];
}

/** The parts that formatting creates before the identity file. */
function formattedParts({ storage }: OpenContext): readonly DataDirectoryPart[] {
  return ['log', ...storage.parts, 'acknowledged'];
}

function isWitness({ witness }: OpenContext): boolean {
  return witness ?? false;
}

/**
 * Returns the identity of a directory that can be opened, or null if the directory has to be formatted. In the latter
 * case, it first deletes the remains of interrupted formatting, or quarantines the files of a damaged directory.
 */
async function inspectDirectory(context: OpenContext): Promise<DirectoryIdentity | null> {
  const { disk } = context;
  if (disk.exists('formatting')) {
    // An earlier formatting was interrupted. Its parts can be deleted, because a replica makes no Paxos promise before
    // formatting completes. But first make sure that no other process is formatting right now.
    await refuseIfLocked(disk);
    adoptAfterInterruptedFormat(context);
    disk.remove(formattedParts(context));
    return null;
  }
  const wasUsed = formattedParts(context).some((part) => disk.exists(part));
  const hasIdentity = disk.exists('identity.json');
  if (!hasIdentity && !disk.exists('acknowledged')) refuseUnknownSubdirectories(disk);
  if (!hasIdentity && !wasUsed) return null;
  let reason = 'the identity file is missing';
  try {
    const text = disk.readText('identity.json');
    if (text !== null) {
      const identity = decodeIdentity(text);
      adoptIdentity(context, identity);
      const markedDamage = readMarkerFile(disk, 'log-condemned');
      if (disk.exists('log') && markedDamage === null) return identity;
      reason = markedDamage ?? 'log/ is missing';
    }
  } catch (error) {
    if (!(error instanceof StoreError)) throw error;
    reason = error.message;
  }
  // The directory was used, but its identity file or its log is missing or damaged.
  refuseIfRemoved(disk);
  await refuseIfLocked(disk);
  await quarantine(context, 'log-lost', reason);
  return null;
}

/** Rejects a directory that has unknown subdirectories, unless something shows that a replica has used it. */
function refuseUnknownSubdirectories(disk: DirectoryDisk): void {
  if (disk.exists('set-aside') || disk.exists('removed')) return;
  const unknown = disk.unknownSubdirectories();
  if (unknown.length === 0) return;
  const [first, second, ...others] = unknown;
  const listed = [first, second].filter(Boolean).join(', ') + (others.length > 0 ? ' and more' : '');
  const message = `${disk.name} is not a kvd data directory: it contains other directories (${listed}); use an empty or new directory`;
  throw new DirectoryError('foreign', message);
}

/** After interrupted formatting: adopts the identity file, which is either the old one or already the new one. */
function adoptAfterInterruptedFormat(context: OpenContext): void {
  const identity = identityOf(context.disk);
  if (identity !== null) adoptIdentity(context, identity);
}

/**
 * Checks that the directory belongs to this replica, and copies the settings in its identity file to `context`.
 * @throws DirectoryError `foreign` (another replica's directory), `removed`, or an unsupported format
 */
function adoptIdentity(context: OpenContext, identity: DirectoryIdentity): void {
  checkOwner(context.disk, context.storage.service, context.options.replicaId, identity);
  context.witness ??= identity.witness;
  checkWitnessRole(context, identity);
  refuseIfRemoved(context.disk);
  // In the identity file, the initial members are named `founding`, and `mayBootstrap` is named `mayFound`.
  context.initialCluster = identity.founding;
  context.clusterId = identity.clusterId;
  context.mayBootstrap &&= identity.mayFound;
}

/** Moves the log and the state to `set-aside/N-label`. It first makes sure that the disk is not merely unreachable. */
async function quarantine(context: OpenContext, label: string, reason: string): Promise<void> {
  await context.disk.assertResponsive();
  refuseIfAlone(context, reason);
  recordRepair(context.disk, 'log', reason);
  // `identity.json` is only copied, because it must identify the directory's owner until a new one replaces it.
  const parts = [...formattedParts(context), 'state-condemned', 'log-condemned'] as const;
  const quarantinePath = context.disk.quarantine(parts, label, reason);
  context.repairNotices.push(`${reason}; the old files were quarantined in ${quarantinePath}`);
}

/** Leaves the only copy of the data where the tools can read it, and where a file that was moved away can be put back. */
function refuseIfAlone({ disk, options, initialCluster }: OpenContext, reason: string): void {
  const hasPeers = initialCluster === '' || initialCluster?.includes(',') === true;
  // A replica that has found its real cluster leaves its own by a quarantine, which a crash may have interrupted.
  const mayBeLeaving = disk.exists('log-condemned') || disk.exists('set-aside');
  if (options.remedyIfAlone === undefined || hasPeers || mayBeLeaving) return;
  const problem = `${disk.name} is damaged (${reason}), and has no other replica`;
  throw new DirectoryError('io', `${problem}; nothing was changed: ${options.remedyIfAlone}`);
}

/** Throws if another process has the log open. The verification runs only because it fails on the database's lock. */
async function refuseIfLocked(disk: DirectoryDisk): Promise<void> {
  if (disk.exists('log')) await withReserveFallback(disk, () => disk.verify(['log']));
}

/** A removed replica must not rejoin, even with a reformatted directory. */
function refuseIfRemoved(disk: DirectoryDisk): void {
  const message = readMarkerFile(disk, 'removed');
  if (message !== null) throw new DirectoryError('removed', message);
}

/** Checks the owner of a directory that is not locked yet. A missing or damaged identity file is dealt with later. */
export function refuseOtherOwner(disk: DirectoryDisk, service: Service, replicaId: ReplicaId): void {
  const identity = identityOf(disk);
  if (identity !== null) checkOwner(disk, service, replicaId, identity);
}

/** Null if the file is missing or damaged. */
export function identityOf(disk: DirectoryDisk): DirectoryIdentity | null {
  try {
    const text = disk.readText('identity.json');
    return text === null ? null : decodeIdentity(text);
  } catch (error) {
    if (error instanceof StoreError) return null;
    throw error;
  }
}

/** A directory of another service, replica or format is rejected, not quarantined. */
export function checkOwner(
  disk: DirectoryDisk,
  service: Service,
  replicaId: ReplicaId,
  identity: DirectoryIdentity,
): void {
  if (serviceOf(identity) !== service)
    throw new DirectoryError(
      'foreign',
      `${disk.name} belongs to ${serviceOf(identity)}, not to ${service}; nothing was changed`,
    );
  const formats = FORMATS[service];
  // Cluster version 0 uses the oldest format that was ever released.
  if (identity.format < FORMAT_OF_CLUSTER_VERSION_0) {
    const problem = `${disk.name} has format ${identity.format}, which no release of kvd wrote; nothing was changed`;
    const remedy =
      'start release 0.1.0 (8ece245) on it once to convert formats 2 to 5, or use an empty directory';
    throw new DirectoryError('older-format', `${problem}: ${remedy}`);
  }
  if (identity.format > formats.latest) {
    const supportedFormats = `formats ${formats.oldest} to ${formats.latest}`;
    const message = `${disk.name} has format ${identity.format}, but this release supports ${supportedFormats}`;
    throw new DirectoryError('newer-format', message);
  }
  // `level` is the identity file's name for the cluster version, which numbers the features that all members support.
  // CLUSTER_VERSION is the highest that this release supports.
  if (identity.level > CLUSTER_VERSION) {
    const message = `${disk.name} requires cluster version ${identity.level}, but this release supports only up to ${CLUSTER_VERSION}`;
    throw new DirectoryError('newer-format', message);
  }
  if (identity.replicaId !== replicaId) {
    const message = `${disk.name} belongs to replica ${identity.replicaId}, this is replica ${replicaId}`;
    throw new DirectoryError('foreign', message);
  }
}

/**
 * @throws DirectoryError the initial members in `options` match neither those in the identity file nor the latest
 * members in `log`
 */
function checkInitialMembers(
  { disk, options }: OpenContext,
  { founding: initialCluster }: DirectoryIdentity,
  log?: LoadedLog,
): void {
  if (!options.initialCluster) return;
  const members = log?.recovered.configurations.at(-1)?.configuration.members ?? [];
  const requested = initialIdsAndRoles(options.initialCluster);
  if (requested === initialIdsAndRoles(initialCluster) || matchesMembers(requested, members)) return;
  const recorded =
    initialCluster === ''
      ? `${disk.name} joined an existing cluster`
      : `${disk.name} belongs to a cluster bootstrapped with '${initialCluster}'`;
  const memberIds = members.map(({ replicaId }) => replicaId).join(', ');
  const knownMembers = memberIds === '' ? '' : `, and its known members are ${memberIds}`;
  const message = `${recorded}, but the initial members given are '${options.initialCluster}'${knownMembers}`;
  throw new DirectoryError('founding-differs', message);
}

/**
 * A witness and other replicas cannot take over each other's directory. A witness's log cannot rebuild a
 * state, and a witness would not keep an existing state up to date.
 */
function checkWitnessRole(context: OpenContext, identity: DirectoryIdentity): void {
  const { witness } = identity;
  if (witness === isWitness(context)) return;
  // If the member list is wrong too, report that error instead.
  checkInitialMembers(context, identity);
  const { name } = context.disk;
  const message = witness
    ? `${name} belongs to a witness, which keeps no state; this replica is not a witness`
    : `${name} keeps a state, but this replica is a witness`;
  throw new DirectoryError('foreign', message);
}

/**
 * Formats the directory. The `formatting` file exists from before the first part is created until after `identity.json`
 * is written, so interrupted formatting is detected and starts over.
 */
async function formatDirectory<State>(context: OpenContext<State>): Promise<DirectoryAndState<State>> {
  const { disk, initialCluster, clusterId } = context;
  if (initialCluster === null) {
    throw new DirectoryError('founding-missing', `${disk.name} is new: the initial members must be given`);
  }
  const mayBootstrap = context.mayBootstrap && initialCluster !== '' && !disk.exists('set-aside');
  const { replicaId } = context.options;
  const incarnation = disk.newIncarnation();
  const witness = isWitness(context);
  const identity = {
    ...requirementOf(context.storage.service, 0),
    replicaId,
    incarnation,
    clusterId,
    founding: initialCluster,
    mayFound: mayBootstrap,
    witness,
  };
  disk.writeText('formatting', '');
  // Remove these files, because they referred to the old log and state.
  disk.remove([
    'state-condemned',
    'state-copied',
    'state-contested',
    'contents-contested',
    'state-overruled',
    'log-diverged',
    'scrubbed',
    'log-condemned',
    'purged',
  ]);
  const logStore = await openDatabase(disk, () => disk.openLog(true));
  const loadedLog = emptyLog({ replicaId, incarnation });
  try {
    await writeAll(logStore, initialLogOps(loadedLog.recovered.identity));
    const state = witness ? null : await context.storage.create();
    disk.createAckFile(formatAckFile(loadedLog.recovered.writeNumber));
    if (context.options.reserve !== false) disk.setReserve(true);
    disk.writeText('identity.json', encodeIdentity(identity));
    disk.remove(['formatting']);
    return { directory: assemble(context, identity, { logStore, loaded: loadedLog }, true), state };
  } catch (error) {
    await closeStore(logStore);
    throw error;
  }
}

async function quarantineAndFormat<State>(
  context: OpenContext<State>,
  label: string,
  reason: string,
): Promise<DirectoryAndState<State>> {
  await quarantine(context, label, reason);
  return formatDirectory(context);
}

/** Opens a directory whose log was verified. */
async function openVerified<State>(
  context: OpenContext<State>,
  identity: DirectoryIdentity,
  stateDamage: string | null,
): Promise<DirectoryAndState<State>> {
  const { disk } = context;
  const logStore = await openDatabase(disk, () => disk.openLog(false));
  const loadedLog = await loadFrom<LoadedLog>(logStore, (store, done) =>
    loadLog(store, disk.walFiles(), done),
  ).catch(damageReasonOf);
  // A string is the description of the damage.
  if (typeof loadedLog === 'string') return quarantineAndFormat(context, 'log-damaged', loadedLog);
  try {
    checkInitialMembers(context, identity, loadedLog);
    const { replicaId, incarnation } = loadedLog.recovered.identity;
    if (incarnation === identity.incarnation && replicaId === identity.replicaId) {
      const raised = await raiseToMinimum(context, identity);
      const state = isWitness(context)
        ? null
        : await context.storage.open(context.repairNotices, stateDamage, loadedLog);
      return { directory: assemble(context, raised, { logStore, loaded: loadedLog }, false), state };
    }
  } catch (error) {
    await closeStore(logStore);
    throw error;
  }
  await closeStore(logStore);
  return quarantineAndFormat(context, 'log-foreign', 'log/ and identity.json were not formatted together');
}

/** Makes the releases that cannot read what this one writes refuse the directory. The log must be open, and so locked. */
async function raiseToMinimum(
  { disk, storage }: OpenContext,
  identity: DirectoryIdentity,
): Promise<DirectoryIdentity> {
  if (!isBelowMinimum(identity.level)) return identity;
  const raised = { ...identity, ...requirementOf(storage.service, identity.level) };
  await withReserveFallback(disk, async () => {
    try {
      disk.writeText('identity.json', encodeIdentity(raised));
    } catch (error) {
      throw asStoreError(error);
    }
  });
  return raised;
}

interface OpenedLog {
  readonly logStore: CompactableStore;
  readonly loaded: LoadedLog;
}

/** Builds the result from the open databases. `isNew` is true if the directory was just formatted. */
function assemble(
  context: OpenContext,
  identity: DirectoryIdentity,
  stores: OpenedLog,
  isNew: boolean,
): LogDirectory {
  const { disk, repairNotices } = context;
  // The log calls this when it reloads after a failed write.
  const verify = (done: Done<void>): void => {
    disk.verify(['log']).then(
      ({ logDamage }) => done(logDamage === null ? null : damaged(logDamage), undefined),
      (error: unknown) => done(error instanceof Error ? error : damaged(String(error)), undefined),
    );
  };
  let repairs = readRepairs(disk);
  let storedIdentity = identity;
  const updateIdentity = (changes: Partial<DirectoryIdentity>): void => {
    const updated = { ...storedIdentity, ...changes };
    disk.writeText('identity.json', encodeIdentity(updated));
    storedIdentity = updated;
  };
  /**
   * Raises the cluster version in the identity file. The log calls this before it
   * stores anything that needs the new version, so that an older release refuses the directory.
   */
  const recordClusterVersion = (clusterVersion: number): void => {
    if (clusterVersion > storedIdentity.level) updateIdentity({ level: clusterVersion });
  };
  const logDependencies = {
    store: stores.logStore,
    ackFile: disk.openAckFile(),
    walFiles: disk.walFiles(),
    verify,
    recordClusterVersion,
  };
  const log = new OrderedLogStore(logDependencies, stores.loaded);
  return {
    name: disk.name,
    log,
    stateFlags: {
      has: (flag) => disk.exists(flag),
      set: (flag, value) => (value ? disk.writeText(flag, '') : disk.remove([flag])),
    },
    scrubPosition: {
      read: () => Number(/^\d{1,15}$/.exec(disk.readText('scrubbed') ?? '') ?? 0),
      write: (slot) => (slot > 0 ? disk.writeText('scrubbed', String(slot)) : disk.remove(['scrubbed'])),
    },
    isWitness: isWitness(context),
    identity: stores.loaded.recovered.identity,
    clusterId: identity.clusterId,
    initialCluster: identity.founding,
    mayBootstrap: identity.mayFound && !disk.exists('set-aside'),
    isNew,
    repairNotices,
    // An operator acknowledges the repairs by deleting their file.
    repairs: () => (repairs.length > 0 && disk.exists('repairs') ? repairs : []),
    requiredClusterVersion: () => storedIdentity.level,
    recordRepair(part, reason) {
      repairs = recordRepair(disk, part, reason);
    },
    setClusterId(clusterId) {
      if (storedIdentity.clusterId === clusterId) return;
      if (storedIdentity.clusterId !== NO_CLUSTER) {
        const message = `${disk.name} belongs to cluster ${storedIdentity.clusterId}, not ${clusterId}`;
        throw new DirectoryError('foreign', message);
      }
      updateIdentity({ clusterId });
    },
    markStateCorrupt: (reason) => disk.writeText('state-condemned', reason),
    markLogCorrupt: (reason) => disk.writeText('log-condemned', reason),
    recordRemoval: (message) => disk.writeText('removed', message),
    setReserve(held) {
      // Spare segments are a reserve too.
      log.setRecycling(held);
      disk.setReserve(held && context.options.reserve !== false);
    },
    hasReserve: () => context.options.reserve === false || disk.hasReserve(),
    close: () => closeStore(log),
  };
}
