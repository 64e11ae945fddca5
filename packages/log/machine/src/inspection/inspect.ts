/** Verifies and describes a closed replica, a backup or another source, without a machine. */
import type { Slot } from '@kvd/paxos';
import { isDamage } from '@kvd/storage';
import type { SnapshotChunks } from '../machine.js';
import { NotBackupError, readBackup } from '../recovery/backup-format.js';
import { createNumberer } from '../state/offline-applier.js';
import { IndexFiles } from '../command-index/index-files.js';
import { EMPTY_HEAD, type Head, type Metadata } from '../metadata/metadata.js';
import { headIn } from '../snapshots/snapshot-file.js';
import { basesOf, metadataOf } from './bases.js';
import type { ClosedReplica } from './closed-replica.js';
import type { LogInspection } from './results.js';
import { type Hole, isHole, type SlotSource } from './source.js';

/** @throws StoreError damaged: the bytes are of another kind */
export async function inspectBackup(backup: SnapshotChunks): Promise<LogInspection> {
  let head = EMPTY_HEAD;
  const damage: string[] = [];
  try {
    for await (const block of readBackup(backup)) head = headIn(block) ?? head;
  } catch (error) {
    if (!isDamage(error) || error instanceof NotBackupError) throw error;
    damage.push(`the backup is damaged: ${error.message}`);
  }
  const { index } = head;
  return describe(head, {
    id: null,
    snapshotIndex: index,
    firstIndex: index + 1,
    committedIndex: index,
    recoverable: damage.length === 0,
    damage,
  });
}

export async function inspectReplica(replica: ClosedReplica, id: number | null): Promise<LogInspection> {
  const { snapshot, snapshotHead, files } = replica;
  const damage = [replica.logDamage ?? [], (await snapshot?.verify()) ?? []].flat();
  if (snapshotHead.slot < replica.recovered.truncatedThrough)
    damage.push('the snapshot is missing, or older than the beginning of the log');
  const isStateIntact = damage.length === 0;
  damage.push(...(await new IndexFiles(files).verify()));
  const { firstIndex, lastIndex } = await replica.openCommandIndex();
  const metadata = await replica.readLatestMetadata();
  const { committedIndex, holes } = await readLog(replica, metadata, replica.keptThrough);
  // After the last slot that a recovery would keep, or the last one whose commands can be numbered.
  const head = metadata !== null && metadata.head.slot >= snapshotHead.slot ? metadata.head : snapshotHead;
  // The slots that a damaged log lacks are reported with it.
  damage.push(
    ...holes.filter((hole) => hole.isDamage && hole.reason !== replica.logDamage).map(describeHole),
  );
  const { configurations } = head.configurations.length > 0 ? head : replica.recovered;
  return describe(
    { ...head, configurations, index: Math.max(head.index, lastIndex) },
    {
      id,
      snapshotIndex: snapshotHead.index,
      firstIndex: replica.isUntruncated ? 1 : firstIndex,
      committedIndex: Math.max(snapshotHead.index, committedIndex, lastIndex),
      recoverable:
        isStateIntact &&
        configurations.length > 0 &&
        holes.every(({ throughSlot }) => throughSlot <= snapshotHead.slot),
      damage,
    },
  );
}

/** `recoverable` says whether a replay can reach the end. */
export async function inspectSource(source: SlotSource): Promise<LogInspection> {
  const { bases } = await basesOf(source);
  const damage: (string | null)[] = [];
  for (const snapshot of source.snapshots) damage.push(await snapshot.verify());
  const intact = [];
  for (const base of bases) if (((await base.snapshot?.verify()) ?? null) === null) intact.push(base);
  const latest = intact.at(-1);
  const metadata = latest === undefined ? null : await metadataOf(latest);
  const { holes } = await readLog(source, metadata, source.committedThrough);
  damage.push(...holes.filter((hole) => hole.isDamage).map(describeHole), source.whyIncomplete);
  const head = metadata?.head ?? EMPTY_HEAD;
  const first = intact.find((base) => base.head.slot >= source.truncatedThrough)?.head ?? head;
  return describe(head, {
    id: null,
    snapshotIndex: latest?.head.index ?? 0,
    firstIndex: first.index + 1,
    committedIndex: head.index,
    recoverable: head.version > 0 && head.slot >= source.committedThrough && source.whyIncomplete === null,
    damage: damage.filter((each) => each !== null),
  });
}

/** Reads the log through this slot, and applies to the metadata what continues it. Adjacent holes are merged. */
async function readLog(
  source: SlotSource,
  metadata: Metadata | null,
  throughSlot: Slot,
): Promise<{ readonly committedIndex: number; readonly holes: readonly Hole[] }> {
  const number = metadata && createNumberer(metadata);
  const holes: Hole[] = [];
  let committedIndex = 0;
  for await (const found of source.slots(source.truncatedThrough + 1, throughSlot)) {
    const last = holes.at(-1);
    if (!isHole(found)) {
      const applied = found.slot - 1 === metadata?.head.slot ? number?.(found) : null;
      if (applied && found.slot <= source.committedThrough) committedIndex = applied.lastIndex;
    } else if (last?.throughSlot === found.slot - 1 && last.isDamage === found.isDamage)
      holes[holes.length - 1] = { ...last, throughSlot: found.throughSlot };
    else holes.push(found);
  }
  return { committedIndex, holes };
}

function describeHole({ slot, throughSlot, reason }: Hole): string {
  return slot === throughSlot
    ? reason
    : `${reason}, and the slots through ${throughSlot} cannot be read either`;
}

function describe(
  { configurations, version, index, leader }: Head,
  source: Omit<LogInspection, 'clusterId' | 'version' | 'members' | 'index' | 'ballot'>,
): LogInspection {
  const { id, recoverable, damage, ...indexes } = source;
  const latest = configurations.at(-1)?.configuration;
  return {
    clusterId: latest?.clusterId ?? '',
    id,
    version,
    members: (latest?.members ?? []).map(({ replicaId, address, role }) => ({
      id: replicaId,
      address,
      role,
    })),
    ...indexes,
    index,
    ballot: { counter: leader.counter, replicaId: leader.replicaId },
    recoverable,
    damage,
  };
}
