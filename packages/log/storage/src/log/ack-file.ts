/**
 * The ack file (`acknowledged`) detects a disk that has lost synced writes of the Paxos log. The log numbers its writes
 * 1, 2, 3, …, and this file holds the number of the last write that was acknowledged as durable. If the log later ends
 * before that number, it has lost its tail (ARCHITECTURE, "The log").
 *
 * The file has two sectors, each with: magic | version | number | CRC. They are written alternately, after the log's
 * sync and before the acknowledgment. The file is synced only when it is created, so it may lag behind the log, but is
 * never ahead of it.
 */
import { closeSync, openSync, writeSync } from 'node:fs';
import { readU53, U53_BYTES, writeU32, writeU53 } from '../bytes/bytes.js';
import { crc32Of } from '../bytes/crc32.js';
import { damaged } from '../errors.js';
import { readFully, withReadRetries } from '../read-retry.js';

const SECTOR_BYTES = 512;
const ACK_FILE_BYTES = 2 * SECTOR_BYTES;
const MAGIC = Buffer.from('KVDS');
const VERSION = 1;
const NUMBER_OFFSET = MAGIC.length + 1;
const CRC_OFFSET = NUMBER_OFFSET + U53_BYTES;

export interface AckFile {
  /** Writes to the page cache, synchronously. Throws on a file system error. */
  write(writeNumber: number): void;
  /** @throws StoreError damaged: neither sector is valid */
  read(): number;
  close(): void;
}

/** The initial content of an ack file. */
export function formatAckFile(writeNumber: number): Buffer {
  return Buffer.concat([encodeSector(writeNumber), encodeSector(writeNumber)]);
}

/** The higher number of the valid sectors. @throws StoreError damaged: neither is valid */
export function decodeAckFile(bytes: Buffer): number {
  const numbers = [decodeSector(bytes, 0), decodeSector(bytes, SECTOR_BYTES)].filter((n) => n !== null);
  if (numbers.length === 0) throw damaged('neither sector of the ack file is valid');
  return Math.max(...numbers);
}

export class DiskAckFile implements AckFile {
  private readonly fd: number;
  private readonly sector = Buffer.alloc(SECTOR_BYTES);

  constructor(path: string) {
    this.fd = openSync(path, 'r+');
  }

  write(writeNumber: number): void {
    fillSector(this.sector, writeNumber);
    writeSync(this.fd, this.sector, 0, SECTOR_BYTES, sectorOffset(writeNumber));
  }

  read(): number {
    const bytes = Buffer.alloc(ACK_FILE_BYTES);
    withReadRetries('the ack file', () => readFully(this.fd, bytes, 0));
    return decodeAckFile(bytes);
  }

  close(): void {
    closeSync(this.fd);
  }
}

/** The ack file in memory. `bytes` survives a crash of the process, as the page cache does. */
export class MemoryAckFile implements AckFile {
  bytes: Buffer;

  constructor(bytes: Buffer) {
    this.bytes = bytes;
  }

  write(writeNumber: number): void {
    encodeSector(writeNumber).copy(this.bytes, sectorOffset(writeNumber));
  }

  read(): number {
    return decodeAckFile(this.bytes);
  }

  close(): void {}
}

/** Consecutive numbers go to different sectors, so a torn write leaves the previous number intact. */
function sectorOffset(writeNumber: number): number {
  return (writeNumber % 2) * SECTOR_BYTES;
}

function encodeSector(writeNumber: number): Buffer {
  return fillSector(Buffer.alloc(SECTOR_BYTES), writeNumber);
}

function fillSector(sector: Buffer, writeNumber: number): Buffer {
  sector.set(MAGIC);
  sector[MAGIC.length] = VERSION;
  writeU53(sector, writeNumber, NUMBER_OFFSET);
  writeU32(sector, crc32Of(sector, 0, CRC_OFFSET), CRC_OFFSET);
  return sector;
}

function decodeSector(bytes: Buffer, offset: number): number | null {
  if (bytes.length < offset + SECTOR_BYTES) return null;
  const sector = bytes.subarray(offset, offset + SECTOR_BYTES);
  if (!sector.subarray(0, MAGIC.length).equals(MAGIC) || sector.readUInt8(MAGIC.length) !== VERSION)
    return null;
  if (sector.readUInt32BE(CRC_OFFSET) !== crc32Of(sector, 0, CRC_OFFSET)) return null;
  return readU53(sector, NUMBER_OFFSET);
}
