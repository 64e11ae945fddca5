/**
 * The binary format of a backup file (docs/guide/BACKUP.md):
 *
 *     magic (11): "kvd backup\n"
 *     block, block, … (blocks.ts)
 *
 *     kind 1, first        header, a MessagePack array that begins with the format:
 *                          [1, ORIGIN, state head]     (releases 0.1.0 and 0.2.0; only read)
 *                          [2, cluster version, version of kvd, ORIGIN, leader, state head]
 *                          ORIGIN is four fields: cluster id, replica id, wall ms, compact revision
 *     kind 2, any number   records: a chunk of a snapshot stream (snapshot.ts), split between two of its items
 *     kind 3, last         trailer: records (8) | keys (8) | SHA-256 of everything before this block (32)
 *
 * Sizes in parentheses are bytes. Numbers are big-endian. Records are stored as on disk, each with its checksum. The
 * history is omitted, and the state head (the state's metadata record) marks all revisions below its own as compacted.
 *
 * The hash in the trailer detects a block that is missing, duplicated or from another file. The state head also has a
 * hash of all records (the content hash), which a reader recomputes.
 *
 * Three things are called a version here. The format is the layout of this file. The cluster version is the feature
 * level that all members support (`level` when serialized). The version of kvd is the release that wrote the file.
 */
import { SHA256_BYTES } from '@kvd/archive';
import { type ClusterId, clusterVersionOf, type ReplicaId } from '@kvd/paxos';
import {
  ID,
  CLUSTER_VERSION,
  messageOf,
  MsgpackReader,
  MsgpackWriter,
  packed,
  REPLICA_ID_MAX,
  type Revision,
} from '@kvd/store-protocol';
import { type LeaderBallot, NO_LEADER } from '@kvd/log-core';
import { type BlockFile, encodeBlockFrame, U53_BYTES } from '@kvd/storage';
import { BackupError } from '../errors.js';
import { leaderFields, type StateHead, stateHeadCodec } from '@kvd/state';

export const BACKUP_MAGIC = Buffer.from('kvd backup\n');
export const BACKUP_FILE: BlockFile = {
  magic: BACKUP_MAGIC,
  wrongFormatError: () =>
    new BackupError(
      'no-backup',
      'this is not a kvd backup, or it is compressed, or its first bytes are truncated',
    ),
  damagedError: damagedBackup,
};
/** The highest format that this program reads. */
const BACKUP_FORMAT = 2;

export const TRAILER_BYTES = 2 * U53_BYTES + SHA256_BYTES;
/** The length of the header's array, by format. */
const HEADER_FIELDS = { 1: 6, 2: 10 } as const;
/** Leaves room for future formats, so that their longer headers are reported as too new, not as damaged. */
const HEADER_FIELDS_MAX = 24;
const VERSION_BYTES_MAX = 64;

type BlockKind = 'header' | 'records' | 'trailer';
export const BLOCK_KINDS: readonly BlockKind[] = ['header', 'records', 'trailer'];

/** Where and when the backup was taken. */
export interface BackupHeader {
  /** The version of kvd that created the backup. Empty in format 1, which does not record it. */
  readonly version: string;
  readonly clusterId: ClusterId;
  /** The replica that made it. */
  readonly replicaId: ReplicaId;
  /** The time of the backup, by the clock of that replica's machine. */
  readonly wallMs: number;
  /** The oldest revision that the cluster could read at that time. The backup itself has no history. */
  readonly compactRevision: Revision;
  /**
   * The highest ballot of the applied batches, needed to replay the log from this point. Format 1 does not record it.
   */
  readonly leader: LeaderBallot;
  /** Slot, revision, hashes, keys, configurations and retention, without the history. */
  readonly head: StateHead;
}

const writer = new MsgpackWriter();
/** The length limit for a group of fields that has no text. */
const NO_TEXT = 0;
/** Encodes ORIGIN, the header fields that say where and when the backup was taken. Each number is a field's maximum. */
const originFields = packed<Omit<BackupHeader, 'head' | 'version' | 'leader'>>('backup header', NO_TEXT, {
  clusterId: ID,
  replicaId: REPLICA_ID_MAX,
  wallMs: Number.MAX_SAFE_INTEGER,
  compactRevision: Number.MAX_SAFE_INTEGER,
});

export function encodeBlock(kind: BlockKind, body: Uint8Array): Buffer {
  return encodeBlockFrame(BLOCK_KINDS.indexOf(kind) + 1, body);
}

export function encodeBackupHeader(header: BackupHeader): Uint8Array {
  writer.begin();
  writer.array(HEADER_FIELDS[BACKUP_FORMAT]);
  writer.uint(BACKUP_FORMAT);
  writer.uint(clusterVersionOf(header.head.configurations.at(-1)?.configuration));
  writer.truncatedStr(header.version, VERSION_BYTES_MAX);
  originFields.write(writer, header);
  leaderFields.write(writer, header.leader);
  stateHeadCodec.write(writer, header.head);
  return writer.finish();
}

/** @throws BackupError damaged, newer-format */
export function decodeBackupHeader(body: Buffer): BackupHeader {
  const reader = new MsgpackReader(body);
  try {
    const fieldCount = reader.readArrayHeader(HEADER_FIELDS_MAX, 'backup header');
    const format = reader.readUint('format');
    // The block's checksum was valid, so this is not corruption.
    if ((format !== 1 && format !== 2) || fieldCount !== HEADER_FIELDS[format])
      throw newerFormatError(`format ${format}, but this release reads formats up to ${BACKUP_FORMAT}`);
    const clusterVersion = format === 1 ? 0 : reader.readUint('level');
    if (clusterVersion > CLUSTER_VERSION)
      throw newerFormatError(
        `cluster version ${clusterVersion}, but this release supports only up to ${CLUSTER_VERSION}`,
      );
    const version = format === 1 ? '' : reader.readStr('version', VERSION_BYTES_MAX);
    const origin = originFields.read(reader);
    const leader = format === 1 ? NO_LEADER : leaderFields.read(reader);
    const header = { version, ...origin, leader, head: stateHeadCodec.read(reader) };
    reader.end('backup header');
    return header;
  } catch (error) {
    throw asDamage(error);
  }
}

function newerFormatError(what: string): BackupError {
  return new BackupError('newer-format', `a newer version of kvd wrote the backup: it has ${what}`);
}

export function damagedBackup(message: string): BackupError {
  return new BackupError('damaged', `the backup is damaged: ${message}`);
}

/** Reports any error from decoding a backup as damage, unless it is a BackupError already. */
export function asDamage(error: unknown): BackupError {
  if (error instanceof BackupError) return error;
  return damagedBackup(messageOf(error));
}
