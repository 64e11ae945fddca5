/**
 * A streaming backup decoder. A backup file is a sequence of blocks: a header, blocks with the state's records (keys,
 * leases, sessions and so on), and a trailer (backup-format.ts). The decoder verifies the checksum of every block and
 * record, and at the end the hash of the whole file and the content hash (a hash of all records, stated in the header).
 * It keeps at most one block in memory.
 *
 * Until `finish` has returned, only individual blocks have been verified. So the caller must be able to undo whatever
 * it did with them.
 */
import { createHash } from 'node:crypto';
import { SHA256_BYTES } from '@kvd/archive';
import type { Erasure, Revision } from '@kvd/store-protocol';
import { type Block, BlockReader, readU53, U53_BYTES } from '@kvd/storage';
import { decodeChunk, isCurrentRecord, KIND_ERASURE, StateRecords } from '@kvd/state';
import {
  asDamage,
  BACKUP_FILE,
  BACKUP_MAGIC,
  type BackupHeader,
  damagedBackup,
  decodeBackupHeader,
  BLOCK_KINDS,
  TRAILER_BYTES,
} from './backup-format.js';

/** A backup that was read to its end and is complete. */
export interface CheckedBackup {
  readonly header: BackupHeader;
  readonly records: number;
  readonly bytes: number;
  readonly sessions: number;
  readonly leases: number;
  readonly idempotencyKeys: number;
  readonly erasures: readonly Erasure[];
  /** The revision of the last erasure whose record was removed, or 0. */
  readonly forgottenThrough: Revision;
}

export class BackupDecoder {
  /** Null until it was read. */
  header: BackupHeader | null = null;
  /** True once the erasure table has been read, which precedes the keys. */
  hasAllErasures = false;
  private readonly hash = createHash('sha256').update(BACKUP_MAGIC);
  private readonly state = new StateRecords();
  private readonly blocks = new BlockReader(BACKUP_FILE);
  private hasTrailer = false;
  private records = 0;
  private bytes = 0;

  /** Number of keys read so far. */
  get keys(): number {
    return this.state.keys;
  }

  /** The erasures read so far. */
  get erasures(): readonly Erasure[] {
    const { erasures } = this.state;
    return erasures.list(0, erasures.lastId);
  }

  /**
   * Consumes bytes, and returns the record blocks that are now complete. They are encoded like the chunks of a snapshot
   * that one replica sends to another.
   * @throws BackupError
   */
  push(bytes: Buffer): Buffer[] {
    this.bytes += bytes.length;
    const chunks: Buffer[] = [];
    if (this.hasTrailer && bytes.length > 0) throw damagedBackup('it has trailing data');
    try {
      for (const block of this.blocks.push(bytes)) this.consumeBlock(block, chunks);
    } catch (error) {
      throw asDamage(error);
    }
    return chunks;
  }

  /**
   * Call this after the last byte.
   * @throws BackupError damaged: the backup is truncated
   */
  finish(): CheckedBackup {
    const { header } = this;
    if (!this.blocks.hasMagic) throw BACKUP_FILE.wrongFormatError();
    if (header === null || !this.hasTrailer) throw damagedBackup('it is truncated');
    const { sessions, results, memoryIdempotency, leases } = this.state;
    return {
      header,
      records: this.records,
      bytes: this.bytes,
      sessions: sessions.size,
      leases: leases.size,
      idempotencyKeys: results.idempotencyKeys + memoryIdempotency.size,
      erasures: this.erasures,
      forgottenThrough: this.state.erasures.forgotten?.revision ?? 0,
    };
  }

  private consumeBlock({ kind: number, body, bytes }: Block, chunks: Buffer[]): void {
    // In the file, block kinds are numbered from 1.
    const kind = BLOCK_KINDS[number - 1];
    if (kind === undefined) throw damagedBackup('a block has an unknown kind');
    // The first block must be the header, and no later block may be.
    if ((this.header === null) !== (kind === 'header'))
      throw damagedBackup('its header is missing or repeated');
    switch (kind) {
      case 'header':
        this.header = decodeBackupHeader(body);
        break;
      case 'records':
        this.consumeRecords(body);
        chunks.push(body);
        break;
      case 'trailer':
        return this.consumeTrailer(body);
    }
    this.hash.update(bytes);
  }

  private consumeRecords(body: Buffer): void {
    for (const item of decodeChunk(body)) {
      // A backup holds only current records, not earlier versions of keys.
      if (item.type !== 'record' || !isCurrentRecord(item.key))
        throw damagedBackup('it contains an item that is not a state record');
      this.state.add(item.key, item.record);
      this.records += 1;
      this.hasAllErasures = (item.key[0] ?? 0) > KIND_ERASURE;
    }
  }

  private consumeTrailer(body: Buffer): void {
    if (body.length !== TRAILER_BYTES) throw damagedBackup('the trailer has the wrong length');
    // The trailer holds the number of records, the number of keys, and the SHA-256.
    const records = readU53(body, 0);
    if (records !== this.records || readU53(body, U53_BYTES) !== this.state.keys)
      throw damagedBackup(`it should have ${records} records, but has ${this.records}`);
    if (!body.subarray(-SHA256_BYTES).equals(this.hash.digest()))
      throw damagedBackup('its hash does not match');
    if (this.header !== null) this.state.check(this.header.head);
    this.state.finish();
    if (this.blocks.pendingBytes > 0) throw damagedBackup('it has trailing data');
    this.hasTrailer = true;
  }
}
