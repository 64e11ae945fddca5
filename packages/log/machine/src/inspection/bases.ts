/** The *bases* of a source, which are the states from which its slots can be applied: the initial one, its snapshots, and a backup. */
import { KvdError } from '@kvd/protocol';
import { damaged } from '@kvd/storage';
import { EMPTY_HEAD, type Head, Metadata } from '../metadata/metadata.js';
import { advance, type SlotSource } from './source.js';
import type { StoredSnapshot } from './stored-snapshot.js';

export interface Base {
  readonly head: Head;
  /** Null for the initial state. */
  readonly snapshot: StoredSnapshot | null;
  /** For the initial state: the machine's part of it, if that was saved. */
  readonly initialSnapshot?: StoredSnapshot | null;
}

export interface Bases {
  /** In the order of their slots. Only their heads are verified. */
  readonly bases: readonly Base[];
  /** The damage that has ruled out others. */
  readonly problems: readonly string[];
}

export const bySlot = (a: Base, b: Base): number => a.head.slot - b.head.slot;

export async function basesOf(source: SlotSource): Promise<Bases> {
  const { snapshots, truncatedThrough, initialSnapshot = null } = source;
  const bases: Base[] = truncatedThrough === 0 ? [{ head: EMPTY_HEAD, snapshot: null, initialSnapshot }] : [];
  const problems = bases.length + snapshots.length === 0 ? ['the snapshot is missing'] : [];
  for (const snapshot of snapshots) {
    const head = await snapshot.readHead();
    if (head !== null) bases.push({ head, snapshot });
    else problems.push((await snapshot.verify()) ?? `the file ${snapshot.name} has no head`);
  }
  return { bases: bases.sort(bySlot), problems };
}

/** Each call returns a new copy. Null if it is damaged. */
export async function metadataOf({ snapshot }: Base): Promise<Metadata | null> {
  return snapshot === null ? new Metadata() : snapshot.readMetadata();
}

/** For a base that was verified. @throws StoreError damaged */
export async function intactMetadataOf(base: Base): Promise<Metadata> {
  const metadata = await metadataOf(base);
  if (metadata === null) throw damaged(`the file ${base.snapshot?.name} can no longer be read`);
  return metadata;
}

/**
 * Rule: a backup is combined with a source only if the log leads from one's state to the other's, or, where the log
 *   no longer connects them, if both are of one cluster.
 * Why safe: session ids are random, so lineages that have parted have different sessions. The hash chain also covers
 *   sessions that have expired, but a recovery rewrites the configurations that went into it.
 *
 * @throws KvdError KVD_WRONG_CLUSTER
 */
export async function checkSameLineage(
  source: SlotSource,
  bases: readonly Base[],
  backup: Base,
): Promise<void> {
  const later = bases.find(({ head }) => head.slot > backup.head.slot);
  if (later !== undefined && (await leadsTo(source, backup, later))) return;
  const earlier = bases.findLast(({ head }) => head.slot <= backup.head.slot);
  if (earlier !== undefined && (await leadsTo(source, earlier, backup))) return;
  const clusterId = source.clusterId ?? clusterIdOf(bases.at(-1)?.head ?? EMPTY_HEAD);
  if (clusterId !== clusterIdOf(backup.head))
    throw differentLineages(
      `the backup is of cluster ${clusterIdOf(backup.head)}, and the log of cluster ${clusterId}`,
    );
}

/** Returns false if the log does not connect the two. @throws KvdError KVD_WRONG_CLUSTER */
async function leadsTo(source: SlotSource, from: Base, to: Base): Promise<boolean> {
  const metadata = await metadataOf(from);
  if (metadata === null) return false;
  await advance(source, metadata, to.head.slot);
  const other = metadata.head.slot === to.head.slot ? await metadataOf(to) : null;
  if (other === null) return false;
  const hasOneChain = from.snapshot !== null && clusterIdOf(from.head) === clusterIdOf(to.head);
  const summaryOf = ({ head, sessions, chain, skipChecksum }: Metadata): string => {
    const position = [head.index, head.clusterMs, head.timeMs, head.version];
    return JSON.stringify([position, sessions.all, skipChecksum, hasOneChain && chain?.toString()]);
  };
  if (summaryOf(metadata) !== summaryOf(other))
    throw differentLineages(`they differ at index ${to.head.index}`);
  return true;
}

const clusterIdOf = ({ configurations }: Head): string =>
  configurations.at(-1)?.configuration.clusterId ?? '';

function differentLineages(evidence: string): KvdError {
  return new KvdError(
    'KVD_WRONG_CLUSTER',
    `the backup and the log are of different histories: ${evidence}; nothing was replayed: use one of them alone`,
  );
}
