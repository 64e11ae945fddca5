/**
 * Bootstraps a new cluster from a snapshot of the state (the key-value data). A restore takes the snapshot from a
 * backup. A disaster recovery takes it from the surviving replicas of a cluster that lost its quorum. The data
 * directories of all members are created together, because they contain each other's incarnations (the unique ids of
 * data directories).
 *
 * In an ordinary new cluster, the initial members agree on their first configuration (member list) in slot 1. This
 * cluster skips that step. Its first configuration is written directly into `BootstrapRequest.slot`, and every log
 * starts out chosen and truncated through that slot, so Paxos phase 1 starts above it.
 *
 * A configuration normally takes effect `alpha` slots after its own. The first one is in effect at once, because the
 * oldest known configuration also governs earlier slots (ConfigurationHistory.at), as after installing any snapshot.
 *
 * In each directory the ack file (which records the log's last acknowledged write) is written first and identity.json
 * last. So an interrupted directory looks like a used one without an identity. kvd moves its files aside and does not
 * start a new cluster from it.
 */
import { existsSync, readdirSync, rmSync } from 'node:fs';
import { join, resolve } from 'node:path';
import {
  type ClusterId,
  type Configuration,
  type Identity,
  type Member,
  type MemberRole,
  type ReplicaId,
  type Slot,
  whyInvalid,
  withPlacement,
} from '@kvd/paxos';
import { PAGE_BYTES_MAX, WITNESS_SUFFIX } from '@kvd/protocol';
import type { Done, SnapshotReader } from '@kvd/log';
import {
  asPromise,
  BackupError,
  damaged,
  initialLogOps,
  formatAckFile,
  emptyLog,
  OrderedLogStore,
} from '@kvd/storage';
import {
  encodeIdentity,
  FileDisk,
  FORMAT_OF_CLUSTER_VERSION_0,
  FORMAT_VERSION,
  makeDirectory,
} from '@kvd/data-directory';
import { initialStateOps, freshState, KvState } from '@kvd/state';
import { convertChunk, preferredSitesIn, type SnapshotConversion } from './convert-snapshot.js';

const CREATE_IF_MISSING = true;

export interface BootstrapMember {
  readonly replicaId: ReplicaId;
  /** HOST:PORT. */
  readonly address: string;
  readonly role: MemberRole;
}

export interface BootstrapRequest {
  /** Must be a new cluster id, or members of the old cluster could take part. */
  readonly clusterId: ClusterId;
  readonly members: readonly BootstrapMember[];
  /** Where the new log begins: above every slot that the old cluster may still choose. */
  readonly slot: Slot;
  /** The state. It is closed when the bootstrap ends. */
  readonly snapshot: Pick<SnapshotReader, 'next' | 'close'>;
  /** Added to the snapshot's revision; at least 1. */
  readonly revisionStep: number;
  /** The number of slots after which a new configuration takes effect. */
  readonly alpha: number;
  /** Size of a phase-2 quorum; 0 means a majority. */
  readonly acceptQuorum: number;
  /** The cluster version (feature level) of the snapshot's cluster, which the members must support. */
  readonly clusterVersion: number;
}

/** The new cluster, as `kvctl status` shows it before its first write. */
export interface BootstrappedCluster {
  readonly clusterId: ClusterId;
  readonly slot: Slot;
  readonly revision: number;
  /** Reads below this revision are refused. */
  readonly compactRevision: number;
  readonly keys: number;
  /** The content hash of the snapshot, which the new cluster has, too. */
  readonly contentHash: string;
  readonly stateHash: string;
  readonly directories: readonly {
    readonly replicaId: ReplicaId;
    readonly incarnation: string;
    readonly path: string;
  }[];
}

/**
 * Writes DIR/replica-ID for every member, and nothing else into DIR, which is `directory`. After a failure, everything
 * that it wrote is removed. After a crash, either no directory can be started, or every one that can is complete.
 * @throws BackupError not-empty: DIR is not empty; bad-request: the requested cluster configuration is invalid
 * @throws StoreError the snapshot is damaged, or the disk failed
 */
export async function bootstrapCluster(
  directory: string,
  request: BootstrapRequest,
): Promise<BootstrappedCluster> {
  const root = resolve(directory);
  checkRequest(request);
  checkIsEmpty(root);
  const members = [...request.members].sort((a, b) => a.replicaId - b.replicaId);
  const memberPaths = members.map(({ replicaId }) => join(root, `replica-${replicaId}`));
  try {
    return await createDirectories(memberPaths, { ...request, members });
  } catch (error) {
    for (const memberPath of memberPaths) rmSync(memberPath, { recursive: true, force: true });
    throw error;
  } finally {
    request.snapshot.close();
  }
}

/** @throws BackupError not-empty */
export function checkIsEmpty(directory: string): void {
  const root = resolve(directory);
  if (existsSync(root) && readdirSync(root).length > 0)
    throw new BackupError('not-empty', `${root} is not empty; a new cluster requires an empty directory`);
}

/** The data directory of a member, while it is being created. */
interface NewDirectory {
  readonly path: string;
  readonly disk: FileDisk;
  readonly witness: boolean;
  readonly identity: Identity;
}

async function createDirectories(
  memberPaths: readonly string[],
  request: BootstrapRequest,
): Promise<BootstrappedCluster> {
  const { clusterId, slot, revisionStep } = request;
  const replicas = request.members.map(({ replicaId, role }, i): NewDirectory => {
    const path = memberPaths[i] ?? '';
    makeDirectory(path);
    const disk = new FileDisk(path);
    return {
      path,
      disk,
      witness: role === 'witness',
      identity: { replicaId, incarnation: disk.newIncarnation() },
    };
  });
  const incarnations = replicas.map(({ identity }) => identity.incarnation);
  for (const { disk, identity } of replicas)
    disk.createAckFile(formatAckFile(emptyLog(identity).recovered.marker));
  const firstChunk = await nextChunk(request);
  // The members' sites are not carried over: the new members may be elsewhere, and announce their own.
  const placement = { sites: [], preferredSites: firstChunk === null ? [] : preferredSitesIn(firstChunk) };
  const configurations = [
    { slot, configuration: withPlacement(configurationOf(request, incarnations), placement) },
  ];
  const states: KvState[] = [];
  try {
    for (const { disk, identity, witness } of replicas) {
      // `cutThrough` is the slot through which the log is truncated.
      await formatLog(disk, identity, { entries: [], chosenThrough: slot, cutThrough: slot, configurations });
      // A witness votes but stores no state.
      if (witness) continue;
      const store = await disk.openState(CREATE_IF_MISSING);
      await asPromise<void>((done) => store.batch(initialStateOps(), done));
      states.push(new KvState(store, freshState()));
    }
    await installSnapshot(request, firstChunk, { slot, configurations, revisionStep }, states);
  } finally {
    for (const state of states) await asPromise<void>((done) => state.close(done));
  }
  // Write the identities only now that all directories are complete: without one, a directory cannot be started.
  writeIdentities(replicas, request);
  // A cluster has at least one member that is not a witness.
  const { revision, compactRevision, keys, contentHash, stateHash } = states[0] as KvState;
  const directories = replicas.map(({ identity, path }) => ({ ...identity, path }));
  return { clusterId, slot, revision, compactRevision, keys, contentHash, stateHash, directories };
}

function writeIdentities(directories: readonly NewDirectory[], request: BootstrapRequest): void {
  const { clusterId, clusterVersion } = request;
  const initialMembers = request.members.map(initialMemberEntry).join(',');
  const format = clusterVersion > 0 ? FORMAT_VERSION : FORMAT_OF_CLUSTER_VERSION_0;
  for (const { disk, identity, witness } of directories) {
    const text = encodeIdentity({
      format,
      level: clusterVersion,
      ...identity,
      clusterId,
      founding: initialMembers,
      // The member already has a configuration, so it must never take part in agreeing on one in slot 1.
      mayFound: false,
      witness,
    });
    disk.writeText('identity.json', text);
  }
}

/** Creates a member's Paxos log, and makes `firstWrite` to it. */
async function formatLog(
  disk: FileDisk,
  identity: Identity,
  firstWrite: Parameters<OrderedLogStore['write']>[0],
): Promise<void> {
  const initialLog = emptyLog(identity);
  // Create the reserve file (space held back for a full disk) now, not with the identity. The identities must be
  // written in quick succession: a crash between two of them would leave only some members able to start.
  disk.setReserve(true);
  const store = await disk.openLog(CREATE_IF_MISSING);
  await asPromise<void>((done) => store.batch(initialLogOps(identity), done));
  // Only called when a failed log is reopened, which does not happen here.
  const verify = (done: Done<void>): void =>
    done(damaged('cannot verify a log that is still being created'), undefined);
  const log = new OrderedLogStore({ store, ackFile: disk.openAckFile(), verify }, initialLog);
  try {
    await asPromise<number>((done) => log.write(firstWrite, done));
  } finally {
    await asPromise<void>((done) => log.close(done));
  }
}

/**
 * Reads the snapshot once. Each chunk is written to every member's state before the next chunk is read. Each state
 * verifies the whole snapshot.
 */
async function installSnapshot(
  request: BootstrapRequest,
  firstChunk: Uint8Array | null,
  conversion: SnapshotConversion,
  states: readonly KvState[],
): Promise<void> {
  const installers = states.map((state) => state.createInstaller());
  for (let chunk = firstChunk; chunk !== null; chunk = await nextChunk(request)) {
    const converted = convertChunk(chunk, conversion);
    await Promise.all(
      installers.map((installer) => asPromise<void>((done) => installer.write(converted, done))),
    );
  }
  for (const installer of installers)
    await asPromise<void>((done) => installer.finish(conversion.slot, done));
}

function nextChunk({ snapshot }: BootstrapRequest): Promise<Uint8Array | null> {
  return asPromise((done) => snapshot.next(PAGE_BYTES_MAX, done));
}

function configurationOf(request: BootstrapRequest, incarnations: readonly string[]): Configuration {
  const { clusterId, alpha, acceptQuorum, clusterVersion } = request;
  const members = request.members.map(
    (member, i): Member => ({ ...member, incarnation: incarnations[i] ?? '' }),
  );
  // `replaces` 0: the first configuration of a cluster replaces none.
  return {
    clusterId,
    alpha,
    replaces: 0,
    members,
    acceptQuorum,
    // `level` is the serialized name of the cluster version.
    ...(clusterVersion > 0 && { level: clusterVersion }),
  };
}

/** An entry of the list of initial members, as in `--peers`. */
function initialMemberEntry({ replicaId, address, role }: BootstrapMember): string {
  return `${replicaId}=${address}${role === 'witness' ? WITNESS_SUFFIX : ''}`;
}

function checkRequest(request: BootstrapRequest): void {
  const reason = whyInvalid(configurationOf(request, []));
  if (reason !== '') throw new BackupError('bad-request', reason);
}
