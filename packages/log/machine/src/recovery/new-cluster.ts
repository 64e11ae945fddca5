/**
 * Writes the snapshot and the log of a new cluster, from a backup or from a survivor of a cluster that has lost its
 * quorum. It needs no machine: the machine's bytes are copied, and indexes follow from the log alone.
 *
 * Rule: slots and batches stay as they are, and each configuration is replaced by one of the new cluster.
 * Why safe: a replay then gives every command the index, the time and the version that it had. No configuration lists a
 *   former member, so the new cluster needs none of them, and none can vote in it.
 *
 * Rule: a jump of the indexes (index-jumps.ts) follows the last slot that was decided. Batches that the survivor has only voted
 *   for follow the jump.
 * Why safe: the old cluster may have chosen other commands in their slots, whose indexes readers have seen.
 */
import { crc32 } from 'node:zlib';
import {
  addConfiguration,
  decodeBatch,
  encodeBatch,
  type InspectedLog,
  type LeaderBallot,
  type LogMaintenance,
  type ScannedPage,
} from '@kvd/log-core';
import {
  clusterVersionOf,
  type Configuration,
  type ConfigurationAt,
  type Identity,
  type SlotEntry,
  type Persist,
  type RecoveredLog,
  type Slot,
  type Value,
  ZERO_BALLOT,
} from '@kvd/paxos';
import { CLUSTER_VERSION_MIN, encodeAs, isBelowMinimum, KvdError, PAGE_BYTES_MAX } from '@kvd/protocol';
import { asPromise, type Block, damaged, type Hash64 } from '@kvd/storage';
import type { SnapshotChunks } from '../machine.js';
import type { MachineFiles } from '../ports.js';
import { APPLIED_PREFIX, ApplyJournal, copyOutcomes, DISPUTED_PREFIX } from '../outcomes/apply-journal.js';
import { RESTORING } from '../driver/machine-driver.js';
import { type Head, Metadata } from '../metadata/metadata.js';
import { chunksIn, numberedFiles, writeFile } from '../files/whole-files.js';
import { blocksIn, metadataIn, withHead } from '../snapshots/snapshot-file.js';
import { PREFIX as SNAPSHOT_PREFIX } from '../snapshots/snapshot-store.js';
import { entryCodec, isEventsEntry } from '../wire.js';
import { readBackup } from './backup-format.js';
import { tailOf } from './log-tail.js';
import { createNumberer } from '../state/offline-applier.js';

const FIRST_SNAPSHOT = `${SNAPSHOT_PREFIX}1`;

/** The empty directory of the new cluster's only member. */
export interface NewReplica {
  readonly identity: Identity;
  readonly files: MachineFiles;
  /** The time of the creation, in ms since 1970. The cluster must not start before it. */
  readonly nowMs: number;
  /** The configuration of the new cluster that takes the place of an old one. */
  configure(old: Configuration): Configuration;
  createLog(writes: Iterable<Persist> | AsyncIterable<Persist>): Promise<void>;
}

export interface NewCluster {
  /** The index of the last command. */
  readonly index: number;
  /** The latest configuration. */
  readonly configuration: Configuration;
}

/** A closed replica with a verified log. */
export interface Survivor {
  readonly inspected: InspectedLog;
  readonly log: Pick<LogMaintenance, 'scan'> & { readonly recovered: RecoveredLog };
  readonly files: MachineFiles;
  /** True if the history before its snapshot was about to be deleted, because it is not the cluster's. */
  readonly hasDivergedLog: boolean;
}

/** @throws StoreError damaged */
export async function createFromBackup(backup: SnapshotChunks, replica: NewReplica): Promise<NewCluster> {
  await writeSnapshot(readBackup(backup), replica);
  const { metadata } = await metadataIn(blocksIn(replica.files, FIRST_SNAPSHOT));
  const { slot, index, leader } = metadata.head;
  const { configurations, upgrade } = atMinimumVersion(metadata.head.configurations, slot);
  const entries = entriesAfter(slot, [...upgrade, jumpAfter(metadata, replica)]);
  await replica.createLog([
    { entries: [], chosenThrough: slot, truncatedThrough: slot, configurations },
    { entries, chosenThrough: slot + entries.length },
    promiseAbove(leader, replica),
  ]);
  return { index, configuration: latestOf(configurations) };
}

/** @throws StoreError damaged */
export async function createFromSurvivor(survivor: Survivor, replica: NewReplica): Promise<NewCluster> {
  const { inspected, files } = survivor;
  const snapshot = (await numberedFiles(files, SNAPSHOT_PREFIX)).at(-1);
  const metadata =
    snapshot === undefined ? new Metadata() : (await metadataIn(blocksIn(files, snapshot.name))).metadata;
  const { head } = metadata;
  const snapshotSlot = head.slot;
  if (snapshotSlot < survivor.log.recovered.truncatedThrough)
    throw damaged('its snapshot is missing, or older than the beginning of its log');
  if (snapshotSlot < inspected.truncatedThrough)
    throw damaged(
      `slot ${inspected.truncatedThrough} of its log is damaged, and its snapshot does not cover that; replayLog() can make a backup of all that precedes the damage`,
    );
  const tail = tailOf(inspected, head, await new ApplyJournal(files).recover(inspected.chosenThrough));
  const accepted = tail.accepted.slice(0, tail.decided);
  const undecided = tail.accepted
    .slice(tail.decided)
    .flatMap(({ value }) => (value.type === 'batch' ? withoutEvents(value.bytes) : []));
  const lastSlot = accepted.at(-1)?.slot ?? Math.max(inspected.chosenThrough, snapshotSlot);
  // That follows a crash between installing a snapshot and recording that in the log.
  const isLogBehind = head.slot > inspected.chosenThrough;
  let inherited = isLogBehind ? head.configurations : inspected.configurations;
  for (const { slot, value } of accepted)
    if (value.type === 'configuration') inherited = addConfiguration(inherited, slot, value.configuration);
  const { configurations, upgrade } = atMinimumVersion(reconfigured(inherited, replica), lastSlot);
  const { older, truncatedThrough } = survivor.log.recovered;
  const deletedThrough = survivor.hasDivergedLog ? snapshotSlot : (older?.deletedThrough ?? truncatedThrough);
  const applyToMetadata = createNumberer(metadata);
  // The snapshot's hash chain (S12) covers the old configurations. If the new log can be replayed from its first slot, the chain must be that of the replay.
  const replayed = new Metadata();
  const replay = createNumberer(replayed);

  async function* writes(): AsyncGenerator<Persist> {
    let through = deletedThrough;
    const skipThrough = (lastSlot: Slot): Persist[] =>
      lastSlot > through
        ? [{ entries: [], chosenThrough: lastSlot, gaps: [{ firstSlot: through + 1, lastSlot }] }]
        : [];
    yield { entries: [], chosenThrough: through, truncatedThrough: through, configurations };
    for await (const run of runsOf(survivor, deletedThrough + 1, accepted)) {
      const firstSlot = (run[0] as SlotEntry).slot;
      if (firstSlot - 1 > Math.max(through, snapshotSlot))
        throw damaged(`slot ${firstSlot - 1} is missing from its log`);
      const entries = run.map((entry) => asChosen(entry, replica));
      for (const entry of entries) {
        if (entry.slot > snapshotSlot) applyToMetadata(entry);
        else if (entry.slot === replayed.head.slot + 1) replay(entry);
      }
      yield* skipThrough(firstSlot - 1);
      through = firstSlot + run.length - 1;
      yield { entries, chosenThrough: through };
    }
    if (Math.max(through, snapshotSlot) < inspected.chosenThrough)
      throw damaged(`slot ${through + 1} is missing from its log`);
    yield* skipThrough(snapshotSlot);
    for (const entry of entriesAfter(lastSlot, [...upgrade, jumpAfter(metadata, replica), ...undecided])) {
      applyToMetadata(entry);
      yield { entries: [entry], chosenThrough: entry.slot };
    }
    yield promiseAbove(head.leader, replica);
  }
  await replica.createLog(writes());
  await copyOtherFiles(files, replica);
  if (snapshot !== undefined) {
    const chain = replayed.head.slot === snapshotSlot ? replayed.chain : null;
    await writeSnapshot(blocksIn(files, snapshot.name), replica, chain);
  }
  return { index: head.index, configuration: latestOf(configurations) };
}

/** The jumps need the minimum cluster version. If the cluster is below that, `upgrade` is the value that raises it in the slot after `lastSlot`. */
function atMinimumVersion(
  configurations: readonly ConfigurationAt[],
  lastSlot: Slot,
): { readonly configurations: readonly ConfigurationAt[]; readonly upgrade: readonly Value[] } {
  const latest = latestOf(configurations);
  if (!isBelowMinimum(clusterVersionOf(latest))) return { configurations, upgrade: [] };
  const configuration = { ...latest, replaces: configurations.at(-1)?.slot ?? 0, level: CLUSTER_VERSION_MIN };
  return {
    configurations: addConfiguration(configurations, lastSlot + 1, configuration),
    upgrade: [{ type: 'configuration', configuration }],
  };
}

/** Commands that follow the jump get other indexes than their published events name. The new leader publishes those again. */
function withoutEvents(bytes: Uint8Array): Value {
  const batch = decodeBatch(bytes);
  const commands = batch.commands.filter((entry) => !isEventsEntry(entry));
  return {
    type: 'batch',
    bytes: commands.length === batch.commands.length ? bytes : encodeBatch({ ...batch, commands }),
  };
}

/** A batch that begins a jump of the indexes, and changes neither the leader nor the time. */
function jumpAfter({ head, jumps }: Metadata, { nowMs, identity }: NewReplica): Value {
  // Each new cluster's member has a random incarnation.
  const nextIndex = jumps.chooseNext(head, nowMs, crc32(identity.incarnation) / 2 ** 32);
  const commands = [encodeAs(entryCodec, { type: 'skip-indexes', nextIndex })];
  const { leader: ballot, clusterMs, timeMs: wallMs } = head;
  return { type: 'batch', bytes: encodeBatch({ ballot, clusterMs, wallMs, commands }) };
}

function entriesAfter(lastSlot: Slot, values: readonly Value[]): readonly SlotEntry[] {
  return values.map((value, at) => ({ slot: lastSlot + 1 + at, ballot: ZERO_BALLOT, value, chosen: true }));
}

function latestOf(configurations: readonly ConfigurationAt[]): Configuration {
  const latest = configurations.at(-1);
  if (latest === undefined)
    throw new KvdError(
      'KVD_STORAGE',
      'its log is empty: it has received nothing from its cluster, or was quarantined',
    );
  return latest.configuration;
}

function reconfigured(list: readonly ConfigurationAt[], replica: NewReplica): readonly ConfigurationAt[] {
  return list.map(({ slot, configuration }) => ({ slot, configuration: replica.configure(configuration) }));
}

function asChosen({ value, ...entry }: SlotEntry, replica: NewReplica): SlotEntry {
  if (value.type === 'configuration')
    value = { ...value, configuration: replica.configure(value.configuration) };
  return { ...entry, value, chosen: true };
}

/** The new cluster's ballots continue, because a batch with a lower ballot than an earlier one has no effect (S6). */
function promiseAbove({ counter }: LeaderBallot, { identity }: NewReplica): Persist {
  return { entries: [], promised: { ...identity, counter: counter + 1 } };
}

/** The survivor's intact chosen entries from `fromSlot` on, and then the accepted ones, in runs of consecutive slots. */
async function* runsOf(
  { log, inspected: { chosenThrough } }: Survivor,
  fromSlot: Slot,
  accepted: readonly SlotEntry[],
): AsyncGenerator<readonly SlotEntry[]> {
  for (let slot = fromSlot; slot <= chosenThrough;) {
    const page = await asPromise<ScannedPage>((done) => log.scan(slot, chosenThrough, PAGE_BYTES_MAX, done));
    let start = 0;
    for (const [at, entry] of page.entries.entries()) {
      if (page.entries[at + 1]?.slot === entry.slot + 1) continue;
      yield page.entries.slice(start, at + 1);
      start = at + 1;
    }
    slot = page.throughSlot + 1;
  }
  for (const entry of accepted) yield [entry];
}

/** Copies all files but the snapshots, and what the journal says about slots, which may now have other values. */
async function copyOtherFiles(files: MachineFiles, replica: NewReplica): Promise<void> {
  for (const name of await files.list())
    if (![SNAPSHOT_PREFIX, APPLIED_PREFIX, DISPUTED_PREFIX].some((prefix) => name.startsWith(prefix)))
      await writeFile(replica.files, name, chunksIn(files, name));
  await copyOutcomes(files, replica.files);
}

async function writeSnapshot(
  blocks: AsyncIterable<Block>,
  replica: NewReplica,
  chain: Hash64 | null = null,
): Promise<void> {
  const changeHead = (old: Head): Head => ({
    ...old,
    configurations: reconfigured(old.configurations, replica),
  });
  await writeFile(replica.files, FIRST_SNAPSHOT, withHead(blocks, changeHead, chain));
  // A machine's own storage may be of another lineage, which no index reveals. So the next start restores it.
  await writeFile(replica.files, RESTORING, []);
}
