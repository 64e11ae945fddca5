/**
 * Bootstraps a new cluster from a snapshot of the state (the key-value data). A restore takes the snapshot from a
 * backup. A disaster recovery takes it from the surviving replicas of a cluster that lost its quorum. The data
 * directories of all members are created together, because they contain each other's incarnations (the unique ids of
 * data directories).
 *
 * The first configuration (member list) is written into `BootstrapRequest.slot`, and every log starts out chosen and
 * truncated through that slot (new-cluster.ts in @kvd/log-directory).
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
import { PAGE_BYTES_MAX } from '@kvd/store-protocol';
import type { SnapshotReader } from '@kvd/log-core';
import { asPromise } from '@kvd/storage';
import { BackupError } from '../errors.js';
import {
  type ClusterSettings,
  createLog,
  FileDisk,
  firstConfiguration,
  LOST_AND_FOUND,
  makeDirectory,
  markAsUsed,
  writeIdentity,
} from '@kvd/data-directory';
import { initialStateOps, freshState, KvState } from '@kvd/state';
import { convertChunk, preferredSitesIn, type SnapshotConversion } from './convert-snapshot.js';
import { chooseSequenceFloor } from './counters.js';

const CREATE_IF_MISSING = true;

export interface BootstrapMember {
  readonly replicaId: ReplicaId;
  /** HOST:PORT. */
  readonly address: string;
  readonly role: MemberRole;
}

export interface BootstrapRequest extends ClusterSettings {
  readonly members: readonly BootstrapMember[];
  /** Where the new log begins: above every slot that the old cluster may still choose. */
  readonly slot: Slot;
  /** The state. It is closed when the bootstrap ends. */
  readonly snapshot: Pick<SnapshotReader, 'next' | 'close'>;
  /** Added to the snapshot's revision; at least 1. */
  readonly revisionStep: number;
}

/** The new cluster, as `kvctl status` shows it before its first write. */
export interface BootstrappedCluster {
  readonly clusterId: ClusterId;
  readonly slot: Slot;
  readonly revision: number;
  /** Reads below this revision are refused. */
  readonly compactRevision: number;
  readonly keys: number;
  /** True if authentication is enabled, with the tokens, passwords and permissions that the source had. */
  readonly hasTokens: boolean;
  /** The content hash of the snapshot, which every member has verified. Their own hashes also cover the new sequence numbers. */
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

/** The root of a new ext4 volume counts as empty, although it has `lost+found`. @throws BackupError not-empty */
export function checkIsEmpty(directory: string): void {
  const root = resolve(directory);
  if (existsSync(root) && readdirSync(root).some((name) => name !== LOST_AND_FOUND))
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
  for (const { disk, identity } of replicas) markAsUsed(disk, identity);
  const firstChunk = await nextChunk(request);
  // The members' sites are not carried over: the new members may be elsewhere, and announce their own.
  const placement = { sites: [], preferredSites: firstChunk === null ? [] : preferredSitesIn(firstChunk) };
  const configuration = withPlacement(configurationOf(request, incarnations), placement);
  const configurations = [{ slot, configuration }];
  const states: KvState[] = [];
  let contentHash: string;
  try {
    for (const { disk, identity, witness } of replicas) {
      await createLog(disk, identity, [
        { entries: [], chosenThrough: slot, truncatedThrough: slot, configurations },
      ]);
      // Create the reserve file (space held back for a full disk) now, not with the identity. The identities must be
      // written in quick succession: a crash between two of them would leave only some members able to start.
      disk.setReserve(true);
      // A witness votes but stores no state.
      if (witness) continue;
      const store = await disk.openState(CREATE_IF_MISSING);
      await asPromise<void>((done) => store.batch(initialStateOps(), done));
      states.push(new KvState(store, freshState()));
    }
    await installSnapshot(request, firstChunk, { slot, configurations, revisionStep }, states);
    // A cluster has at least one member that is not a witness.
    ({ contentHash } = states[0] as KvState);
    const [floor, random] = [await chooseSequenceFloor(), Math.random()];
    for (const state of states) {
      state.model.journals.continueIn(clusterId, floor, random);
      state.captureSnapshot();
      await asPromise<void>((done) => state.persistSnapshot(done));
    }
  } finally {
    for (const state of states) await asPromise<void>((done) => state.close(done));
  }
  // Write the identities only now that all directories are complete: without one, a directory cannot be started.
  for (const { disk, identity } of replicas) writeIdentity(disk, 'kvd', identity, configuration);
  const { revision, compactRevision, keys, stateHash, authState } = states[0] as KvState;
  const hasTokens = authState.enabled;
  const directories = replicas.map(({ identity, path }) => ({ ...identity, path }));
  return { clusterId, slot, revision, compactRevision, keys, hasTokens, contentHash, stateHash, directories };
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
  const members = request.members.map(
    (member, i): Member => ({ ...member, incarnation: incarnations[i] ?? '' }),
  );
  return firstConfiguration(request, members);
}

function checkRequest(request: BootstrapRequest): void {
  const reason = whyInvalid(configurationOf(request, []));
  if (reason !== '') throw new BackupError('bad-request', reason);
}
