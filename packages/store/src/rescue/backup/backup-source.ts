/** Checks a backup, or makes a new cluster from it. The caller says where its bytes come from. */
import { type ClusterId, levelOf } from '@kvd/paxos';
import type { Done } from '@kvd/replica';
import { asBuffer } from '../../bytes/bytes.js';
import { type SeededCluster, type SeedMember, seedDirectories } from '../seed/seed-directories.js';
import { SLOT_STEP } from '../seed/seed-state.js';
import { encodeItem } from '../../running/index.js';
import { BackupDecoder, type CheckedBackup } from './backup-decoder.js';
import { BackupError } from './backup-errors.js';
import { type BackupHeader, damagedBackup } from './backup-format.js';

export type BackupBytes = AsyncIterable<Uint8Array>;

/** Called with the number of keys read, and the number that the header announces. */
export type BackupProgress = (keys: number, of: number) => void;

/** Reads the backup to its end. @throws BackupError it is not complete */
export async function checkBackup(source: BackupBytes, onProgress?: BackupProgress): Promise<CheckedBackup> {
  const decoder = new BackupDecoder();
  for await (const bytes of source) {
    decoder.push(asBuffer(bytes));
    onProgress?.(decoder.keys, decoder.header?.head.keys ?? 0);
  }
  return decoder.finish();
}

export interface RestoreRequest {
  /** Must be a new one. */
  readonly clusterId: ClusterId;
  readonly members: readonly SeedMember[];
  readonly revisionStep: number;
  readonly onProgress?: BackupProgress;
}

export interface Restored {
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
  const snapshot = await BackupSnapshot.open(source, onProgress);
  const { configurations, appliedThrough } = snapshot.header.head;
  const latest = configurations.at(-1)?.configuration;
  if (latest === undefined)
    throw new BackupError('bad-request', 'the backup comes from a cluster without members');
  const cluster = await seedDirectories(directory, {
    clusterId,
    members,
    slot: appliedThrough + SLOT_STEP,
    snapshot,
    revisionStep,
    alpha: latest.alpha,
    acceptQuorum: 0,
    level: levelOf(latest),
  });
  return { backup: snapshot.finished(), cluster };
}

/** The backup as the stream of a snapshot. The stream ends only after the whole backup was checked. */
export class BackupSnapshot {
  private checked: CheckedBackup | null = null;
  private stage: 'head' | 'records' | 'through' = 'head';

  private constructor(
    readonly header: BackupHeader,
    private readonly decoder: BackupDecoder,
    private readonly chunks: Buffer[],
    private readonly source: AsyncIterator<Uint8Array>,
    private readonly onProgress: BackupProgress | undefined,
  ) {}

  /** Reads the backup up to its header. @throws BackupError */
  static async open(source: BackupBytes, onProgress?: BackupProgress): Promise<BackupSnapshot> {
    const decoder = new BackupDecoder();
    const iterator = source[Symbol.asyncIterator]();
    const chunks: Buffer[] = [];
    while (decoder.header === null) {
      const { value, done } = await iterator.next();
      if (done === true) {
        decoder.finish();
        throw damagedBackup('it has no header');
      }
      chunks.push(...decoder.push(asBuffer(value)));
    }
    return new BackupSnapshot(decoder.header, decoder, chunks, iterator, onProgress);
  }

  next(_bytesMax: number, done: Done<Uint8Array | null>): void {
    this.nextChunk().then(
      (chunk) => done(null, chunk),
      (error: unknown) => done(error instanceof Error ? error : damagedBackup(String(error)), null),
    );
  }

  close(): void {
    this.stage = 'through';
    // The source may have failed, and has reported that.
    this.source.return?.().catch(() => {});
  }

  /** @throws BackupError it was not read to its end */
  finished(): CheckedBackup {
    return this.checked ?? this.decoder.finish();
  }

  private async nextChunk(): Promise<Uint8Array | null> {
    if (this.stage === 'through') return null;
    if (this.stage === 'head') {
      this.stage = 'records';
      return encodeItem({ type: 'head', head: this.header.head });
    }
    for (;;) {
      const chunk = this.chunks.shift();
      if (chunk !== undefined) return chunk;
      const { value, done } = await this.source.next();
      if (done === true) break;
      this.chunks.push(...this.decoder.push(asBuffer(value)));
      this.onProgress?.(this.decoder.keys, this.header.head.keys);
    }
    this.checked = this.decoder.finish();
    this.stage = 'through';
    return encodeItem({ type: 'end', records: this.checked.records });
  }
}
