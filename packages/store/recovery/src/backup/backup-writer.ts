/**
 * Streams a backup from a snapshot: header, records, trailer. The output comes in chunks, so the whole backup is never
 * held in memory. The caller sends or stores the chunks. The snapshot's `head` is the state's metadata (slot, revision,
 * hashes), and its records are the keys, leases, sessions and so on. The file format is in backup-format.ts.
 */
import { createHash } from 'node:crypto';
import { encodeEndBody } from '@kvd/archive';
import type { Done } from '@kvd/log-core';
import { run, type Coroutine, wait } from '@kvd/storage';
import { decodeChunk, encodeItem, type StateSnapshot } from '@kvd/state';
import { withoutHistory } from '../bootstrap/convert-snapshot.js';
import { BACKUP_MAGIC, type BackupHeader, encodeBackupHeader, encodeBlock } from './backup-format.js';

type BackupOrigin = Pick<BackupHeader, 'version' | 'clusterId' | 'replicaId' | 'wallMs'>;

export class BackupWriter {
  private readonly hash = createHash('sha256');
  private hasStarted = false;
  private ended = false;
  private records = 0;

  constructor(
    private readonly snapshot: StateSnapshot,
    private readonly origin: BackupOrigin,
  ) {}

  get slot(): number {
    return this.snapshot.head.appliedThrough;
  }

  get revision(): number {
    return this.snapshot.head.revision;
  }

  get contentHash(): string {
    return this.snapshot.head.contentHash.toString();
  }

  /** The next chunk, built from about `bytesMax` of the state; null after the last one. Errors: StoreError. */
  next(bytesMax: number, done: Done<Buffer | null>): void {
    run(this.snapshot.store, this.nextChunk(bytesMax), done);
  }

  close(): void {
    this.snapshot.close();
  }

  /** A generator that `run()` drives like an async function: `yield* wait(…)` takes the place of `await`. */
  private *nextChunk(bytesMax: number): Coroutine<Buffer | null> {
    if (!this.hasStarted) {
      this.hasStarted = true;
      return this.addToHash(this.encodeHeader());
    }
    while (!this.ended) {
      const chunk = yield* wait<Uint8Array | null>((done) => this.snapshot.next(bytesMax, done));
      if (chunk === null) return this.encodeTrailer();
      // The backup's header and trailer replace the first (`head`) and last (`end`) items of the snapshot stream.
      const records = decodeChunk(chunk).filter(({ type }) => type === 'record');
      this.records += records.length;
      if (records.length > 0)
        return this.addToHash(encodeBlock('records', Buffer.concat(records.map(encodeItem))));
    }
    return null;
  }

  private encodeHeader(): Buffer {
    const { head } = this.snapshot;
    const { compactRevision, leader } = head;
    const header = { ...this.origin, compactRevision, leader, head: withoutHistory(head) };
    return Buffer.concat([BACKUP_MAGIC, encodeBlock('header', encodeBackupHeader(header))]);
  }

  private encodeTrailer(): Buffer {
    this.ended = true;
    return encodeBlock('trailer', encodeEndBody([this.records, this.snapshot.head.keys], this.hash.digest()));
  }

  private addToHash(chunk: Buffer): Buffer {
    this.hash.update(chunk);
    return chunk;
  }
}
