/**
 * Writes the snapshot and the log of a new cluster, from a backup or from a survivor of a cluster that has lost its
 * quorum. It needs no machine: the machine's bytes are copied, and indexes follow from the log alone.
 *
 * Rule: slots and batches stay as they are, and each configuration is replaced by one of the new cluster.
 * Why safe: a replay then gives every command the index, the time and the version that it had. No configuration lists a
 *   former member, so the new cluster needs none of them, and none can vote in it.
 */
import {
  addConfiguration,
  analyzeLogs,
  evidenceOf,
  type InspectedLog,
  type LeaderBallot,
  type LogStore,
} from '@kvd/log-core';
import type { Configuration, ConfigurationAt, Identity, SlotEntry, Persist, Slot } from '@kvd/paxos';
import { KvdError, PAGE_BYTES_MAX } from '@kvd/protocol/base';
import { asPromise, type Block, damaged } from '@kvd/storage';
import type { SnapshotChunks } from '../machine.js';
import type { MachineFiles, ReadableFile } from '../ports.js';
import { RESTORING } from '../state/machine-driver.js';
import { EMPTY_HEAD, type Head, Metadata } from '../state/metadata.js';
import { numberedFiles } from '../state/numbered-files.js';
import { readBlocks, readMetadata, withHead } from '../state/snapshot-file.js';
import { PREFIX as SNAPSHOT_PREFIX } from '../state/snapshot-store.js';
import { readBackup } from './backup-format.js';
import { createNumberer } from './offline-applier.js';

/** The empty directory of the new cluster's only member. */
export interface NewReplica {
  readonly identity: Identity;
  readonly files: MachineFiles;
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
  readonly log: Pick<LogStore, 'read'>;
  readonly files: MachineFiles;
}

/** @throws StoreError damaged */
export async function createFromBackup(backup: SnapshotChunks, replica: NewReplica): Promise<NewCluster> {
  const { slot, index, leader, configurations } = await writeSnapshot(readBackup(backup), replica);
  const configuration = latestOf(configurations);
  await replica.createLog([
    { entries: [], chosenThrough: slot, truncatedThrough: slot, configurations },
    promiseAbove(leader, replica),
  ]);
  return { index, configuration };
}

/** @throws StoreError damaged */
export async function createFromSurvivor(survivor: Survivor, replica: NewReplica): Promise<NewCluster> {
  const metadata = await copyFiles(survivor.files, replica);
  const { inspected } = survivor;
  const { head } = metadata;
  if (head.slot < inspected.truncatedThrough)
    throw damaged('its snapshot is missing, or older than the beginning of its log');
  const { accepted } = tailOf(inspected, head);
  // After a crash between installing a snapshot and truncating the log, the log is of no use below the snapshot.
  const isLogBehind = head.slot > inspected.chosenThrough;
  let configurations = isLogBehind ? head.configurations : inspected.configurations;
  for (const { slot, value } of accepted)
    if (value.type === 'configuration')
      configurations = addConfiguration(configurations, slot, value.configuration);
  configurations = reconfigured(configurations, replica);
  const configuration = latestOf(configurations);
  // A snapshot sums up the old configurations, so no new member may reach its slot by a replay of the new ones. Without
  // slot 1, which has no commands, each needs a snapshot.
  const truncatedThrough = isLogBehind
    ? head.slot
    : Math.max(inspected.truncatedThrough, Math.min(head.slot, 1));
  const applyToMetadata = createNumberer(metadata, replica.files);

  async function* writes(): AsyncGenerator<Persist> {
    yield { entries: [], chosenThrough: truncatedThrough, truncatedThrough, configurations };
    for await (const page of pagesOf(survivor, truncatedThrough + 1, accepted)) {
      for (const entry of page) if (entry.slot > head.slot) applyToMetadata(entry);
      const entries = page.map((entry) => asChosen(entry, replica));
      yield { entries, chosenThrough: (page.at(-1) as SlotEntry).slot };
    }
    yield promiseAbove(head.leader, replica);
  }
  await replica.createLog(writes());
  return { index: head.index, configuration };
}

export interface LogTail {
  /** The last slot that the log and the snapshot prove to be chosen. */
  readonly provenThrough: Slot;
  /** The entries after the log's chosen slots and the snapshot, up to the first gap. */
  readonly accepted: readonly SlotEntry[];
}

/** A recovery keeps a value that the survivor has only accepted, because it may have been chosen and acknowledged. */
export function tailOf(inspected: InspectedLog, snapshot: Head): LogTail {
  const state = { appliedThrough: snapshot.slot, configurations: snapshot.configurations };
  const { slots, keepThrough, provenThrough } = analyzeLogs([evidenceOf({ ...inspected, state })]);
  const accepted = slots.flatMap(({ slot, entry }) => (entry !== null && slot <= keepThrough ? [entry] : []));
  return { provenThrough, accepted };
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

function asChosen(entry: SlotEntry, replica: NewReplica): SlotEntry {
  const { value } = entry;
  if (value.type !== 'configuration') return { ...entry, chosen: true };
  return {
    ...entry,
    chosen: true,
    value: { ...value, configuration: replica.configure(value.configuration) },
  };
}

/** The new cluster's ballots continue, because a batch with a lower ballot than an earlier one has no effect (S6). */
function promiseAbove({ counter }: LeaderBallot, { identity }: NewReplica): Persist {
  return { entries: [], promised: { ...identity, counter: counter + 1 } };
}

/** The survivor's chosen entries from `fromSlot` on, and then the accepted ones. No page is empty. */
async function* pagesOf(
  { log, inspected: { chosenThrough } }: Survivor,
  fromSlot: Slot,
  accepted: readonly SlotEntry[],
): AsyncGenerator<readonly SlotEntry[]> {
  for (let slot = fromSlot; slot <= chosenThrough; ) {
    const page = await asPromise<SlotEntry[]>((done) => log.read(slot, chosenThrough, PAGE_BYTES_MAX, done));
    if (page.length === 0) throw damaged(`slot ${slot} is missing from its log`);
    slot += page.length;
    yield page;
  }
  for (const entry of accepted) yield [entry];
}

/** Copies the latest snapshot, and all files that are not snapshots. Returns the metadata of that snapshot. */
async function copyFiles(files: MachineFiles, replica: NewReplica): Promise<Metadata> {
  for (const name of await files.list())
    if (!name.startsWith(SNAPSHOT_PREFIX))
      await withFile(files, name, (file) => writeFile(replica.files, name, chunksOf(file)));
  const latest = (await numberedFiles(files, SNAPSHOT_PREFIX)).at(-1);
  if (latest === undefined) return new Metadata();
  return withFile(files, latest.name, async (file) => {
    await writeSnapshot(readBlocks(file), replica);
    return (await readMetadata(file)).metadata;
  });
}

/** Returns the new head. */
async function writeSnapshot(blocks: AsyncIterable<Block>, replica: NewReplica): Promise<Head> {
  let head = EMPTY_HEAD;
  const changeHead = (old: Head): Head => {
    head = { ...old, configurations: reconfigured(old.configurations, replica) };
    return head;
  };
  await writeFile(replica.files, `${SNAPSHOT_PREFIX}1`, withHead(blocks, changeHead));
  // A machine's own storage may be of another history, which no index reveals. So the next start restores it.
  await writeFile(replica.files, RESTORING, []);
  return head;
}

export async function writeFile(files: MachineFiles, name: string, chunks: SnapshotChunks): Promise<void> {
  const draft = await files.createDraft();
  try {
    for await (const chunk of chunks) await draft.append(chunk);
    await draft.commit(name);
  } finally {
    await draft.discard();
  }
}

export async function withFile<T>(
  files: MachineFiles,
  name: string,
  use: (file: ReadableFile) => Promise<T>,
): Promise<T> {
  const file = await files.open(name);
  try {
    return await use(file);
  } finally {
    await file.close();
  }
}

async function* chunksOf(file: ReadableFile): AsyncGenerator<Buffer> {
  for (let position = 0; position < file.size; position += PAGE_BYTES_MAX)
    yield await file.read(position, PAGE_BYTES_MAX);
}
