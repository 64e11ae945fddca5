/**
 * Finds the metadata before the first command. A log that retains all commands may still have truncated the slots before
 * them, which have the first configuration, the first version and the retention of ids. These are then taken from
 * elsewhere.
 *
 * Rule: such metadata is used only if it numbers the commands as the command index does.
 * Why safe: no session or id precedes the first command, whose time and version the index has. Only the retention of ids
 *   may have been another, and that affects the state only by deciding which commands get an index.
 */
import { createNumberer } from '../recovery/offline-applier.js';
import type { CommandIndex } from '../state/command-index.js';
import type { AppliedSlot } from '../state/index-files.js';
import { EMPTY_HEAD, Metadata } from '../state/metadata.js';
import { type ClosedReplica, isGap } from './closed-replica.js';

/** Each call returns a new copy. */
export type MetadataFactory = () => Metadata;

/** Null if the log no longer begins with the first command. */
export async function findInitialMetadata(replica: ClosedReplica): Promise<MetadataFactory | null> {
  if (replica.isUntruncated) return () => new Metadata();
  const commands = await replica.openCommandIndex();
  const [first] = commands.firstIndex === 1 && commands.lastIndex > 0 ? await commands.slotsFrom(1) : [];
  if (first === undefined) return null;
  const { timeMs, version } = first;
  const configurations = replica.recovered.configurations.slice(0, 1).map((each) => ({ ...each, slot: 1 }));
  const retentionMs = (await replica.snapshot?.readMetadata())?.ids.retentionMs;
  const create = (): Metadata => {
    const metadata = new Metadata({ ...EMPTY_HEAD, slot: first.slot - 1, timeMs, version, configurations });
    if (retentionMs !== undefined) metadata.ids.retentionMs = retentionMs;
    return metadata;
  };
  return (await agreesWithIndex(replica, create(), commands)) ? create : null;
}

/** Compares the last batch that both have. */
async function agreesWithIndex(
  replica: ClosedReplica,
  metadata: Metadata,
  commands: CommandIndex,
): Promise<boolean> {
  const number = createNumberer(metadata, replica.files);
  let last: AppliedSlot | null = null;
  for await (const found of replica.slots(metadata.head.slot + 1, replica.committedThrough)) {
    if (isGap(found) || metadata.head.index >= commands.lastIndex) break;
    last = number(found) ?? last;
  }
  if (last === null || last.lastIndex > commands.lastIndex) return false;
  const [indexed] = await commands.slotsFrom(last.lastIndex);
  return indexed?.slot === last.slot && indexed.lastIndex === last.lastIndex;
}

/** The metadata from which the latest commands can be numbered. Null if there is none. */
export async function findLatestMetadata(replica: ClosedReplica): Promise<Metadata | null> {
  return (await replica.snapshot?.readMetadata()) ?? (await findInitialMetadata(replica))?.() ?? null;
}
