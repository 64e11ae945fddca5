/** Checks a backup, reads its keys, or makes a new cluster from it. The caller says where its bytes come from. */
import { type ClusterId, type ConfigurationAt, levelOf } from '@kvd/paxos';
import type { Entry } from '@kvd/protocol';
import type { SnapshotReader } from '@kvd/replica';
import { asBuffer } from '../../bytes/bytes.js';
import { decodeChunk, encodeItem, entryOf, KIND_KEY, type StateHead } from '../../running/index.js';
import {
  seedDirectories,
  type SeededCluster,
  type SeedMember,
  type SeedRequest,
} from '../seed/seed-directories.js';
import { SLOT_STEP } from '../seed/seed-state.js';
import { BackupDecoder, type CheckedBackup } from './backup-decoder.js';
import { BackupError } from '../../errors.js';
import type { BackupHeader } from './backup-format.js';

export type BackupBytes = AsyncIterable<Uint8Array>;

/** Called with the number of keys read, and the number that the header announces. */
export type BackupProgress = (keys: number, of: number) => void;

/** Reads the backup to its end. @throws BackupError it is not complete */
export async function checkBackup(source: BackupBytes, onProgress?: BackupProgress): Promise<CheckedBackup> {
  const decoder = new BackupDecoder();
  for await (const _ of chunksOf(source, decoder, onProgress));
  return decoder.finish();
}

/** Yields the blocks of records that each piece of the source completes. */
async function* chunksOf(
  source: BackupBytes,
  decoder: BackupDecoder,
  onProgress?: BackupProgress,
): AsyncGenerator<readonly Buffer[], void> {
  for await (const bytes of source) {
    const chunks = decoder.push(asBuffer(bytes));
    onProgress?.(decoder.keys, decoder.header?.head.keys ?? 0);
    yield chunks;
  }
}

interface RestoreRequest {
  /** Must be a new one. */
  readonly clusterId: ClusterId;
  readonly members: readonly SeedMember[];
  readonly revisionStep: number;
  readonly onProgress?: BackupProgress;
}

interface Restored {
  readonly backup: CheckedBackup;
  readonly cluster: SeededCluster;
}

/**
 * Makes a new cluster from a backup, reading it once. The directories can be used only after the last byte
 * was checked. The new slots begin SLOT_STEP above those of the backup, the revisions `revisionStep` above.
 * @throws BackupError, StoreError as seedDirectories; nothing is left then
 */
export async function restoreBackup(
  directory: string,
  source: BackupBytes,
  { clusterId, members, revisionStep, onProgress }: RestoreRequest,
): Promise<Restored> {
  const decoder = new BackupDecoder();
  const chunks = snapshotIn(source, decoder, ({ head }) => head, onProgress);
  try {
    // The header says what the new cluster is to be like. Its chunk is kept for the first call of `next`.
    let first: Promise<IteratorResult<Uint8Array, null>> | null = chunks.next();
    await first;
    const { configurations, appliedThrough } = (decoder.header as BackupHeader).head;
    const next: SnapshotReader['next'] = (_, done) => {
      (first ?? chunks.next()).then(
        ({ value }) => done(null, value),
        (error: Error) => done(error, null),
      );
      first = null;
    };
    const request = {
      clusterId,
      members,
      revisionStep,
      slot: appliedThrough + SLOT_STEP,
      ...termsOf(configurations, 'backup'),
    };
    const cluster = await seedDirectories(directory, {
      ...request,
      snapshot: { next, close: () => undefined },
    });
    return { backup: decoder.finish(), cluster };
  } finally {
    await chunks.return(null);
  }
}

/** What a new cluster keeps of the old one's configuration. @throws BackupError bad-request: there is none */
export function termsOf(
  configurations: readonly ConfigurationAt[],
  what: string,
): Pick<SeedRequest, 'alpha' | 'acceptQuorum' | 'level'> {
  const latest = configurations.at(-1)?.configuration;
  if (latest === undefined)
    throw new BackupError('bad-request', `the ${what} comes from a cluster without members`);
  return { alpha: latest.alpha, acceptQuorum: 0, level: levelOf(latest) };
}

/** The backup as the chunks of a snapshot. Their end comes only after the whole backup was checked. @throws BackupError */
export async function* snapshotIn(
  source: BackupBytes,
  decoder: BackupDecoder,
  headOf: (header: BackupHeader) => StateHead,
  onProgress?: BackupProgress,
): AsyncGenerator<Uint8Array, null> {
  let hasHead = false;
  for await (const chunks of chunksOf(source, decoder, onProgress)) {
    if (!hasHead && decoder.header !== null) {
      hasHead = true;
      yield encodeItem({ type: 'head', head: headOf(decoder.header) });
    }
    yield* chunks;
  }
  yield encodeItem({ type: 'end', records: decoder.finish().records });
  return null;
}

/**
 * Yields the entries in the order of their keys. It does not read to the end, so the backup must have been checked
 * before. @throws BackupError
 */
export async function* entriesOfBackup(
  source: BackupBytes,
  /** An empty `to` means no upper bound. */
  { from, to }: { readonly from: Uint8Array; readonly to: Uint8Array },
): AsyncGenerator<Entry, void, void> {
  for await (const chunks of chunksOf(source, new BackupDecoder())) {
    for (const item of chunks.flatMap(decodeChunk)) {
      if (item.type !== 'record' || item.key[0] !== KIND_KEY) continue;
      const key = item.key.subarray(1);
      if (to.length > 0 && Buffer.compare(key, to) >= 0) return;
      if (Buffer.compare(key, from) >= 0) yield entryOf(key, item.record);
    }
  }
}
