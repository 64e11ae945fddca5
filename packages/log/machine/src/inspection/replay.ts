/** Brings a new machine to a state of a closed replica or a backup. It only restores and applies: no timer fires. */
import { Readable } from 'node:stream';
import { KvdError, PAGE_BYTES_MAX } from '@kvd/protocol';
import { damaged } from '@kvd/storage';
import type { LogEntry } from '../api.js';
import type { Machine, SnapshotChunks } from '../machine.js';
import type { MachineFiles } from '../ports.js';
import { BACKUP_MAGIC, readBackup } from '../recovery/backup-format.js';
import { withFile, writeFile } from '../recovery/new-cluster.js';
import { createOfflineApplier } from '../recovery/offline-applier.js';
import { inBlocks, MachineDriver } from '../state/machine-driver.js';
import { EMPTY_HEAD, Metadata } from '../state/metadata.js';
import { captureMetadata, encodeSnapshot, readMachineBytes } from '../state/snapshot-file.js';
import { decodeValue } from '../values.js';
import type { EncodedCommand } from '../wire.js';
import { type ClosedReplica, isGap } from './closed-replica.js';
import { planReplay, type ReplayBase, type ReplayPlan, type ReplayTarget } from './replay-plan.js';
import type { Replay } from './results.js';
import { StoredSnapshot } from './stored-snapshot.js';

export interface ReplayRequest {
  readonly replica: ClosedReplica | null;
  readonly backup: SnapshotChunks | null;
  readonly machine: Machine;
  readonly target: ReplayTarget;
  readonly onApplied: ((entry: LogEntry) => unknown) | null;
  /** An empty directory, which is needed until the replay ends. */
  readonly scratch: MachineFiles;
}

/** @throws KvdError, StoreError, and what `onApplied` throws */
export async function replay(request: ReplayRequest): Promise<Replay> {
  const { bases, problems } = await findBases(request);
  const plan = await planReplay(request.replica, bases, request.target, problems);
  const driver = new MachineDriver(request.machine, request.scratch);
  await driver.recover();
  if (driver.index > 0)
    throw new KvdError(
      'KVD_BAD_REQUEST',
      `durableIndex() is ${driver.index}, but a replay needs a machine with empty storage; the machine was not changed`,
    );
  const metadata = await restore(driver, plan.base);
  await applySlots(request, plan, driver, metadata);
  return { index: plan.index, backup: async () => backupOf(driver, metadata) };
}

const INITIAL_STATE: ReplayBase = {
  type: 'initial',
  head: EMPTY_HEAD,
  snapshot: null,
  readMetadata: async () => new Metadata(),
};

interface Bases {
  readonly bases: readonly ReplayBase[];
  /** The damage that has ruled out a base, or may hide commands. */
  readonly problems: readonly string[];
}

async function findBases({ replica, backup, scratch }: ReplayRequest): Promise<Bases> {
  const { bases, problems } = replica === null ? { bases: [], problems: [] } : await basesOf(replica);
  if (backup === null) return { bases, problems };
  return { bases: [...bases, await baseOf('backup', await spool(backup, scratch))], problems };
}

async function basesOf(replica: ClosedReplica): Promise<Bases> {
  const { snapshot, logDamage } = replica;
  const missing = replica.isUntruncated ? null : 'the snapshot is missing';
  const snapshotDamage = snapshot === null ? missing : await snapshot.verify();
  const problems = [logDamage ?? [], snapshotDamage ?? []].flat();
  const bases = snapshot !== null && snapshotDamage === null ? [await baseOf('snapshot', snapshot)] : [];
  return { bases: replica.isUntruncated ? [INITIAL_STATE, ...bases] : bases, problems };
}

/** A machine gets only a snapshot that was verified to its end, and a stream can be read only once. */
async function spool(backup: SnapshotChunks, scratch: MachineFiles): Promise<StoredSnapshot> {
  async function* bytesOf(): AsyncGenerator<Buffer> {
    for await (const { bytes } of readBackup(backup)) yield bytes;
  }
  await writeFile(scratch, 'backup', bytesOf());
  return new StoredSnapshot(scratch, 'backup');
}

async function baseOf(type: ReplayBase['type'], snapshot: StoredSnapshot): Promise<ReplayBase> {
  const intact = <T>(part: T | null): T => {
    if (part === null) throw damaged(`the ${type} can no longer be read`);
    return part;
  };
  const readMetadata = async (): Promise<Metadata> => intact(await snapshot.readMetadata());
  return { type, head: intact(await snapshot.readHead()), snapshot, readMetadata };
}

async function restore(driver: MachineDriver, base: ReplayBase): Promise<Metadata> {
  const { snapshot, head } = base;
  const { index, version } = head;
  driver.requireVersion(version);
  if (snapshot === null) driver.requireUnused();
  else
    await withFile(snapshot.files, snapshot.name, (file) =>
      driver.restore(readMachineBytes(file), { index, version }),
    );
  return base.readMetadata();
}

/**
 * A batch that is left unfinished has admitted its current group to the sessions, and has not advanced the slot. Neither
 * matters to a cluster that is restored from that state: it has new sessions, and chooses that slot anew.
 */
async function applySlots(
  { replica, onApplied }: ReplayRequest,
  plan: ReplayPlan,
  driver: MachineDriver,
  metadata: Metadata,
): Promise<void> {
  const { head } = metadata;
  const isAtTarget = (): boolean => plan.isInsideBatch && head.index === plan.index;
  let reportedIndex = head.index;
  let latest: EncodedCommand | undefined;
  const applier = createOfflineApplier({
    metadata,
    driver,
    listenerOf: (group) => (position) => void (latest = group.commands[position]),
    // The retry of an id gets no index.
    shouldYield: () => isAtTarget() || (onApplied !== null && head.index > reportedIndex),
  });
  for await (const found of replica?.slots(head.slot + 1, plan.slot) ?? []) {
    if (isGap(found)) throw damaged(found.reason);
    const steps = applier.apply(found.slot, found.value);
    while (steps.next().done !== true) {
      const { index, timeMs, version } = head;
      reportedIndex = index;
      await onApplied?.({ index, timeMs, version, command: decodeValue((latest as EncodedCommand).bytes) });
      if (isAtTarget()) return;
    }
  }
}

function backupOf(driver: MachineDriver, metadata: Metadata): Readable {
  const { index, version } = metadata.head;
  if (version === 0)
    throw new KvdError(
      'KVD_STORAGE',
      'there is no state to back up: the cluster had not begun to accept commands',
    );
  const machineBlocks = inBlocks(driver.snapshot({ index, version }), PAGE_BYTES_MAX);
  async function* chunks(): AsyncGenerator<Buffer> {
    yield Buffer.from(BACKUP_MAGIC);
    yield* encodeSnapshot(captureMetadata(metadata), machineBlocks);
  }
  return Readable.from(chunks(), { objectMode: false });
}
