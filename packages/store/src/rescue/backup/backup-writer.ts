/**
 * Makes the bytes of a backup while a snapshot is read: header, records, trailer. They come in parts, so that
 * nobody has to hold the whole backup in memory. The caller sends or stores the parts.
 */
import type { ClusterId, ReplicaId } from '@kvd/paxos';
import type { Done } from '@kvd/replica';
import { createHash } from 'node:crypto';
import { asStoreError } from '../../errors.js';
import { withoutHistory } from '../seed/seed-state.js';
import { decodeChunk, encodeItem, type SnapshotItem, type StateSnapshot } from '../../running/index.js';
import { BACKUP_MAGIC, encodeBackupHeader, encodeBlock, encodeTrailer } from './backup-format.js';

export interface BackupOrigin {
  readonly version: string;
  readonly clusterId: ClusterId;
  readonly replicaId: ReplicaId;
  readonly wallMs: number;
}

export class BackupWriter {
  private readonly hash = createHash('sha256');
  private begun = false;
  private ended = false;
  private records = 0;

  constructor(
    private readonly snapshot: StateSnapshot,
    private readonly origin: BackupOrigin,
    /** Will the log be replayed on this backup, as in an archive? */
    private readonly forArchive = false,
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

  /** The next part, made from about `bytesMax` of the state; null after the last one. Errors: StoreError. */
  next(bytesMax: number, done: Done<Buffer | null>): void {
    if (!this.begun) {
      this.begun = true;
      return this.snapshot.defer(() => done(null, this.hashed(this.opening())));
    }
    if (this.ended) return this.snapshot.defer(() => done(null, null));
    this.snapshot.next(bytesMax, (error, chunk) => {
      if (error !== null) return done(error, null);
      try {
        const part = chunk === null ? this.ending() : this.hashed(this.block(chunk));
        // Only the head or the end of the stream, which the header and the trailer replace.
        if (part.length === 0) this.next(bytesMax, done);
        else done(null, part);
      } catch (thrown) {
        done(asStoreError(thrown), null);
      }
    });
  }

  close(): void {
    this.snapshot.close();
  }

  private opening(): Buffer {
    const { head } = this.snapshot;
    const { compactRevision, leader } = head;
    const header = { ...this.origin, compactRevision, leader, head: withoutHistory(head) };
    return Buffer.concat([BACKUP_MAGIC, encodeBlock('header', encodeBackupHeader(header, this.forArchive))]);
  }

  private block(chunk: Uint8Array): Buffer {
    const kept = decodeChunk(chunk).filter(isKept);
    if (kept.length === 0) return Buffer.alloc(0);
    this.records += kept.length;
    return encodeBlock('records', Buffer.concat(kept.map((item) => encodeItem(item))));
  }

  private ending(): Buffer {
    this.ended = true;
    const { keys } = this.snapshot.head;
    const sha256 = this.hash.digest();
    return encodeBlock('trailer', encodeTrailer({ records: this.records, keys, sha256 }));
  }

  private hashed(part: Buffer): Buffer {
    this.hash.update(part);
    return part;
  }
}

/** False for the head and the end of the stream, which the header and the trailer replace. */
function isKept(item: SnapshotItem): boolean {
  return item.type === 'record';
}
