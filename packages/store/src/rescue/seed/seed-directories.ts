/**
 * Makes a new cluster from a state. A restore takes the state from a backup, a recovery from what is left of
 * a lost cluster. The data directories of all members are made together, because they contain each other's
 * incarnations.
 *
 * The new cluster needs no founding. Its first configuration belongs to `slot`, not to slot 1. Every log
 * begins with chosenThrough = cutThrough = slot, so phase 1 begins above it. The oldest configuration also
 * governs the slots that no configuration is old enough for (ConfigurationHistory.at), as on any replica that
 * began with a snapshot.
 */
import {
  type ClusterId,
  type Configuration,
  type Member,
  type MemberRole,
  type ReplicaId,
  type Slot,
  whyImpossible,
} from '@kvd/paxos';
import { PAGE_BYTES_MAX, WITNESS_SUFFIX } from '@kvd/protocol';
import type { SnapshotReader } from '@kvd/replica';
import { existsSync, readdirSync, rmSync } from 'node:fs';
import { join, resolve } from 'node:path';
import { BackupError } from '../backup/backup-errors.js';
import { FileDisk, makeDirectory } from '../../running/index.js';
import { damaged } from '../../errors.js';
import { asPromise } from '../../as-promise.js';
import { type DirectorySeed, SeededDirectory, type StateHashes } from './seed-directory.js';
import { SeededState } from './seed-state.js';

export interface SeedMember {
  readonly replicaId: ReplicaId;
  /** HOST:PORT. */
  readonly address: string;
  readonly role: MemberRole;
}

export interface SeedRequest {
  /** Must be a new one, or members of the old cluster could take part. */
  readonly clusterId: ClusterId;
  readonly members: readonly SeedMember[];
  /** Where the new log begins: above every slot that the old cluster may still choose. */
  readonly slot: Slot;
  /** The state. It is closed when the seeding ends. */
  readonly snapshot: Pick<SnapshotReader, 'next' | 'close'>;
  /** Added to the snapshot's revision; at least 1. */
  readonly revisionStep: number;
  readonly alpha: number;
  /** Size of a phase-2 quorum; 0 means a majority. */
  readonly acceptQuorum: number;
  /** The level of the snapshot's cluster, which the members must understand. */
  readonly level: number;
}

/** The new cluster, as `kvctl status` shows it before its first write. */
export interface SeededCluster {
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
 * Writes DIR/replica-ID for every member, and nothing else into DIR. After a failure, everything that it
 * wrote is removed. After a crash, either no directory can be started, or every one that can is complete.
 * @throws BackupError not-empty: DIR holds something; bad-request: no such cluster is possible
 * @throws StoreError the snapshot is damaged, or the disk failed
 */
export async function seedDirectories(directory: string, request: SeedRequest): Promise<SeededCluster> {
  const root = resolve(directory);
  checkRequest(request);
  if (existsSync(root) && readdirSync(root).length > 0)
    throw new BackupError('not-empty', `${root} holds something; a new cluster goes into an empty directory`);
  const members = [...request.members].sort((a, b) => a.replicaId - b.replicaId);
  const places = members.map(({ replicaId }) => join(root, `replica-${replicaId}`));
  try {
    return await seedAll(places, { ...request, members });
  } catch (error) {
    for (const place of places) rmSync(place, { recursive: true, force: true });
    throw error;
  } finally {
    request.snapshot.close();
  }
}

async function seedAll(places: readonly string[], request: SeedRequest): Promise<SeededCluster> {
  const { clusterId, slot, revisionStep } = request;
  const disks = places.map((place) => {
    makeDirectory(place);
    return new FileDisk(place);
  });
  const configuration = configurationOf(
    request,
    disks.map((disk) => disk.newIncarnation()),
  );
  const configurations = [{ slot, configuration }];
  const founding = request.members.map(foundingEntry).join(',');
  const seeds = configuration.members.map((member): DirectorySeed => {
    const { replicaId, incarnation, role } = member;
    const hasState = role !== 'witness';
    return { identity: { replicaId, incarnation }, clusterId, founding, slot, configurations, hasState };
  });
  const directories = disks.map((disk, i) => new SeededDirectory(disk, seeds[i] as DirectorySeed));
  const state = new SeededState({ slot, configurations, revisionStep });
  try {
    for (const each of directories) await each.begin();
    await copy(request.snapshot, state, directories);
    let hashes: StateHashes | null = null;
    for (const each of directories) hashes = (await each.finish()) ?? hashes;
    const { head } = state;
    if (head === null || hashes === null) throw damaged('the snapshot is empty');
    // Only now, when all are complete. Without an identity, a directory cannot be started.
    for (const each of directories) each.release();
    const { revision, compactRevision, keys } = head;
    return {
      clusterId,
      slot,
      revision,
      compactRevision,
      keys,
      ...hashes,
      directories: seeds.map(({ identity }, i) => ({ ...identity, path: places[i] ?? '' })),
    };
  } finally {
    for (const each of directories) await each.close();
  }
}

/** Reads the snapshot once. All directories get a chunk before the next one is read. */
async function copy(
  snapshot: SeedRequest['snapshot'],
  state: SeededState,
  directories: readonly SeededDirectory[],
): Promise<void> {
  for (;;) {
    const chunk = await asPromise<Uint8Array | null>((done) => snapshot.next(PAGE_BYTES_MAX, done));
    if (chunk === null) return;
    const turned = state.turn(chunk);
    if (turned.length > 0) await Promise.all(directories.map((each) => each.write(turned)));
  }
}

function configurationOf(request: SeedRequest, incarnations: readonly string[]): Configuration {
  const { clusterId, alpha, acceptQuorum, level } = request;
  const members = request.members.map(
    (member, i): Member => ({ ...member, incarnation: incarnations[i] ?? '' }),
  );
  // `replaces` 0: the first configuration of a cluster replaces none.
  return { clusterId, alpha, replaces: 0, members, acceptQuorum, ...(level > 0 && { level }) };
}

/** An entry of the founding list, as in `--peers`. */
function foundingEntry({ replicaId, address, role }: SeedMember): string {
  return `${replicaId}=${address}${role === 'witness' ? WITNESS_SUFFIX : ''}`;
}

function checkRequest(request: SeedRequest): void {
  const reason = whyImpossible(configurationOf(request, []));
  if (reason !== '') throw new BackupError('bad-request', reason);
}
