/**
 * Reads a backup as its bytes arrive. It checks the checksum of every block and record, and at the end the
 * hash of the whole file and the content hash. It keeps at most one block in memory.
 *
 * Until `finish` has returned, only single pieces are checked. So a caller must be able to undo what it did
 * with them.
 */
import { createHash } from 'node:crypto';
import { BLOCK_HEADER_BYTES } from '../../bytes/blocks.js';
import { decodeChunk, StateRecords, isPresent } from '../../running/index.js';
import { BackupError } from './backup-errors.js';
import {
  BACKUP_MAGIC,
  type BackupHeader,
  type Block,
  blockLength,
  damagedBackup,
  decodeBackupHeader,
  decodeBlock,
  decodeTrailer,
} from './backup-format.js';

/** A backup that was read to its end and is complete. */
export interface CheckedBackup {
  readonly header: BackupHeader;
  readonly records: number;
  readonly bytes: number;
  readonly sessions: number;
  readonly leases: number;
  readonly idempotencyKeys: number;
}

export class BackupDecoder {
  /** Null until it was read. */
  header: BackupHeader | null = null;
  private readonly hash = createHash('sha256');
  private readonly state = new StateRecords();
  private pending: Buffer[] = [];
  private pendingBytes = 0;
  /** Number of bytes that must have arrived before anything can be read. */
  private wanted = BACKUP_MAGIC.length;
  private magicRead = false;
  private through = false;
  private records = 0;
  private bytes = 0;

  /** Number of keys read so far. */
  get keys(): number {
    return this.state.keys;
  }

  /**
   * Takes bytes, and returns the blocks of records that are now complete. They are parts of a snapshot's
   * stream. @throws BackupError
   */
  push(bytes: Buffer): Buffer[] {
    this.bytes += bytes.length;
    this.pending.push(bytes);
    this.pendingBytes += bytes.length;
    if (this.pendingBytes < this.wanted) return [];
    const all = this.pending.length === 1 ? bytes : Buffer.concat(this.pending);
    const chunks: Buffer[] = [];
    const rest = this.read(all, chunks);
    this.pending = rest.length === 0 ? [] : [rest];
    this.pendingBytes = rest.length;
    return chunks;
  }

  /** To be called after the last byte. @throws BackupError damaged: the backup is cut short */
  finish(): CheckedBackup {
    const { header } = this;
    if (!this.magicRead) throw notABackup();
    if (header === null || !this.through) throw damagedBackup('it is cut short');
    const { sessions, idempotency, leases } = this.state;
    return {
      header,
      records: this.records,
      bytes: this.bytes,
      sessions: sessions.size,
      leases: leases.size,
      idempotencyKeys: idempotency.size,
    };
  }

  /** Takes the complete blocks and returns the rest of the bytes. */
  private read(all: Buffer, chunks: Buffer[]): Buffer {
    let at = 0;
    if (!this.magicRead) {
      if (!all.subarray(0, BACKUP_MAGIC.length).equals(BACKUP_MAGIC)) throw notABackup();
      this.magicRead = true;
      this.hash.update(BACKUP_MAGIC);
      at = BACKUP_MAGIC.length;
    }
    for (;;) {
      const rest = all.subarray(at);
      if (this.through && rest.length > 0) throw damagedBackup('it goes on after its end');
      const length = blockLength(rest);
      if (length === null || rest.length < length) {
        this.wanted = length ?? BLOCK_HEADER_BYTES;
        return rest;
      }
      const bytes = rest.subarray(0, length);
      this.take(decodeBlock(bytes), bytes, chunks);
      at += length;
    }
  }

  private take({ kind, body }: Block, bytes: Buffer, chunks: Buffer[]): void {
    if ((this.header === null) !== (kind === 'header'))
      throw damagedBackup('its header is missing or repeated');
    switch (kind) {
      case 'header':
        this.header = decodeBackupHeader(body);
        break;
      case 'records':
        this.takeRecords(body);
        chunks.push(body);
        break;
      case 'trailer':
        return this.takeTrailer(body);
    }
    this.hash.update(bytes);
  }

  private takeRecords(body: Buffer): void {
    try {
      for (const item of decodeChunk(body)) {
        if (item.type !== 'record' || !isPresent(item.key))
          throw damagedBackup('it holds something that is not a record of the state');
        this.state.add(item.key, item.record);
        this.records += 1;
      }
    } catch (error) {
      throw asDamage(error);
    }
  }

  private takeTrailer(body: Buffer): void {
    const { records, keys, sha256 } = decodeTrailer(body);
    if (records !== this.records || keys !== this.state.keys)
      throw damagedBackup(`it should have ${records} records, but has ${this.records}`);
    if (!sha256.equals(this.hash.digest())) throw damagedBackup('its hash does not match');
    try {
      if (this.header !== null) this.state.check(this.header.head);
      this.state.finish();
    } catch (error) {
      throw asDamage(error);
    }
    this.through = true;
  }
}

function notABackup(): BackupError {
  return new BackupError('no-backup', 'this is not a backup of kvd, or is cut off in its first bytes');
}

function asDamage(error: unknown): BackupError {
  if (error instanceof BackupError) return error;
  return damagedBackup(error instanceof Error ? error.message : String(error));
}
