/**
 * Verifies a backup, reads its keys, or restores it to a new cluster. The caller supplies the backup as a byte stream.
 *
 * A backup is a header followed by blocks of state records (backup-format.ts). The header contains the state's `head`:
 * its metadata, such as the last applied slot and the number of keys. To restore a backup, it is converted to a
 * snapshot stream, the form in which replicas install a state: a `head` item, `record` items, and an `end` item.
 */
import { type ClusterId, type ConfigurationAt, clusterVersionOf } from '@kvd/paxos';
import type { Entry, Erasure } from '@kvd/store-protocol';
import type { SnapshotReader } from '@kvd/log-core';
import { asBuffer, asPromise } from '@kvd/storage';
import { BackupError } from '../errors.js';
import { decodeChunk, encodeItem, entryOf, KIND_KEY, type KvState, type StateHead } from '@kvd/state';
import {
  bootstrapCluster,
  type BootstrappedCluster,
  type BootstrapMember,
  type BootstrapRequest,
} from '../bootstrap/bootstrap-cluster.js';
import { SLOT_STEP } from '../bootstrap/convert-snapshot.js';
import { chooseRevisionStep } from '../bootstrap/counters.js';
import { BackupDecoder, type CheckedBackup } from './backup-decoder.js';
import type { BackupHeader } from './backup-format.js';

export type BackupBytes = AsyncIterable<Uint8Array>;

/** Called with the number of keys read so far, and the total that the header declares. */
export type BackupProgress = (keys: number, total: number) => void;

/**
 * Verifies the backup by reading it to its end.
 * @throws BackupError the backup is not intact
 */
export async function checkBackup(source: BackupBytes, onProgress?: BackupProgress): Promise<CheckedBackup> {
  const decoder = new BackupDecoder();
  for await (const _ of decodeRecordBlocks(source, decoder, onProgress));
  return decoder.finish();
}

/**
 * Reads only the beginning of a backup, through its erasure table.
 * @throws BackupError
 */
export async function erasuresOfBackup(source: BackupBytes): Promise<readonly Erasure[]> {
  const decoder = new BackupDecoder();
  for await (const _ of decodeRecordBlocks(source, decoder))
    if (decoder.hasAllErasures) return decoder.erasures;
  return decoder.finish().erasures;
}

/** For each chunk of the source, yields the record blocks that it completes. */
async function* decodeRecordBlocks(
  source: BackupBytes,
  decoder: BackupDecoder,
  onProgress?: BackupProgress,
): AsyncGenerator<readonly Buffer[], void> {
  for await (const bytes of source) {
    const recordBlocks = decoder.push(asBuffer(bytes));
    onProgress?.(decoder.keys, decoder.header?.head.keys ?? 0);
    yield recordBlocks;
  }
}

export interface RestoreBackupOptions {
  /** Must be a new cluster id. */
  readonly clusterId: ClusterId;
  readonly members: readonly BootstrapMember[];
  /** Default: see chooseRevisionStep(). */
  readonly revisionStep?: number | undefined;
  readonly onProgress?: BackupProgress;
}

export interface RestoreBackupResult {
  readonly backup: CheckedBackup;
  readonly cluster: BootstrappedCluster;
}

/**
 * Creates a new cluster from a backup, in a single pass. The directories become usable only after the last byte has
 * been verified. The new slots start SLOT_STEP above those of the backup, and the revisions `revisionStep` above.
 * @throws BackupError, StoreError as for bootstrapCluster; nothing is left behind in that case
 */
export async function restoreBackup(
  directory: string,
  source: BackupBytes,
  { clusterId, members, revisionStep, onProgress }: RestoreBackupOptions,
): Promise<RestoreBackupResult> {
  const decoder = new BackupDecoder();
  const unchangedHead = (header: BackupHeader): StateHead => header.head;
  const snapshotChunks = backupToSnapshot(source, decoder, unchangedHead, onProgress);
  try {
    // The new cluster's settings come from the header, which the decoder has once the first chunk has been produced.
    const firstChunk = snapshotChunks.next();
    await firstChunk;
    const { head, wallMs: timeMs } = decoder.header as BackupHeader;
    const { configurations, appliedThrough, revision } = head;
    const cluster = await bootstrapCluster(directory, {
      clusterId,
      members,
      revisionStep: revisionStep ?? (await chooseRevisionStep({ revision, slot: appliedThrough, timeMs })),
      slot: appliedThrough + SLOT_STEP,
      ...inheritedSettingsOf(configurations, 'backup'),
      snapshot: snapshotReaderOf(firstChunk, snapshotChunks),
    });
    return { backup: decoder.finish(), cluster };
  } finally {
    await snapshotChunks.return(null);
  }
}

/**
 * Replaces `state` with the backup's, so that further slots of the old cluster can be applied to it.
 * @throws BackupError, StoreError
 */
export async function installBackup(
  state: KvState,
  source: BackupBytes,
  onProgress?: BackupProgress,
): Promise<CheckedBackup> {
  // The backup's head (the state's metadata) is meant for a new cluster. To replay the log, the state needs the old
  // cluster's compact revision and leader.
  const headOf = ({ head, compactRevision, leader }: BackupHeader): StateHead => ({
    ...head,
    compactRevision,
    leader,
  });
  const decoder = new BackupDecoder();
  const installer = state.createInstaller();
  for await (const chunk of backupToSnapshot(source, decoder, headOf, onProgress))
    await asPromise<void>((done) => installer.write(chunk, done));
  const backup = decoder.finish();
  await asPromise<void>((done) => installer.finish(backup.header.head.appliedThrough, done));
  return backup;
}

/** Adapts a generator, whose first chunk was already taken, to a SnapshotReader. Does not close the generator. */
function snapshotReaderOf(
  firstChunk: Promise<IteratorResult<Uint8Array, null>>,
  laterChunks: AsyncGenerator<Uint8Array, null>,
): Pick<SnapshotReader, 'next' | 'close'> {
  let isFirstCall = true;
  return {
    next: (_, done) => {
      const chunk = isFirstCall ? firstChunk : laterChunks.next();
      isFirstCall = false;
      chunk.then(
        ({ value }) => done(null, value),
        (error: Error) => done(error, null),
      );
    },
    close: () => undefined,
  };
}

/**
 * The settings that a new cluster inherits from the old one's configuration. The quorum size is not inherited:
 * `acceptQuorum: 0` means a majority.
 * @param sourceKind 'backup' or 'archive', for the error message
 * @throws BackupError bad-request: there is no configuration
 */
export function inheritedSettingsOf(
  configurations: readonly ConfigurationAt[],
  sourceKind: string,
): Pick<BootstrapRequest, 'alpha' | 'acceptQuorum' | 'clusterVersion'> {
  const latest = configurations.at(-1)?.configuration;
  if (latest === undefined)
    throw new BackupError('bad-request', `the ${sourceKind} comes from a cluster without members`);
  return { alpha: latest.alpha, acceptQuorum: 0, clusterVersion: clusterVersionOf(latest) };
}

/**
 * Converts the backup to snapshot chunks. The end item is yielded only after the whole backup has been verified.
 * @param headOf builds the snapshot's `head` item from the backup's header
 * @throws BackupError
 */
async function* backupToSnapshot(
  source: BackupBytes,
  decoder: BackupDecoder,
  headOf: (header: BackupHeader) => StateHead,
  onProgress?: BackupProgress,
): AsyncGenerator<Uint8Array, null> {
  let hasHead = false;
  for await (const recordBlocks of decodeRecordBlocks(source, decoder, onProgress)) {
    if (!hasHead && decoder.header !== null) {
      hasHead = true;
      yield encodeItem({ type: 'head', head: headOf(decoder.header) });
    }
    yield* recordBlocks;
  }
  yield encodeItem({ type: 'end', records: decoder.finish().records });
  return null;
}

/**
 * Yields the backup's key-value pairs with `from <= key < to`, in key order. It does not read to the end, so the backup
 * must have been verified beforehand.
 * @throws BackupError
 */
export async function* entriesOfBackup(
  source: BackupBytes,
  /** An empty `to` means no upper bound. */
  { from, to }: { readonly from: Uint8Array; readonly to: Uint8Array },
): AsyncGenerator<Entry, void, void> {
  for await (const recordBlocks of decodeRecordBlocks(source, new BackupDecoder())) {
    for (const item of recordBlocks.flatMap(decodeChunk)) {
      // The first byte of a record's key is its kind. KIND_KEY marks a user's key, as opposed to a lease or a session.
      if (item.type !== 'record' || item.key[0] !== KIND_KEY) continue;
      const key = item.key.subarray(1);
      if (to.length > 0 && Buffer.compare(key, to) >= 0) return;
      if (Buffer.compare(key, from) >= 0) yield entryOf(key, item.record);
    }
  }
}
