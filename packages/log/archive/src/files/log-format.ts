/**
 * The binary format of the committed (chosen) log, as replicas stream it (GET /v1/log) and as archives (directories for
 * point-in-time recovery) store it. A block has a kind, a body and a checksum. Numbers in parentheses are sizes in
 * bytes. A batch is a slot's value that holds commands, with the time at which the leader proposed it.
 *
 *     magic (8): "kvd log\n"
 *     block, block, … (blocks.ts); the bodies are MessagePack, except that of the end:
 *
 *     kind 1   origin: the replica that sends what follows. Comes first, and again wherever another replica took over
 *     kind 2   entry: a slot and its value, in order and without gaps
 *     kind 3   state: the replica's revision and state hash after the last slot, which a replay is verified against
 *     kind 4   complete, only in streams: everything that was chosen this many ms ago has been sent
 *     kind 5   end, only in files: last slot (8) | time of the latest batch (8) | time up to which it is complete (8) |
 *              revision after the last slot, 0 if unknown (8) | SHA-256 of everything before the end (32)
 *     kind 6   entry with an annotation: what the service knows of the slot besides its value. Only kvd/log has these
 *
 * A *revision* is the position that the users of a service see: the revision of the store, or the index of kvd/log.
 */
import type { ClusterId, ReplicaId, Slot, Value } from '@kvd/paxos';
import {
  bin,
  type Codec,
  decodeAs,
  encodeAs,
  identifier,
  KvdError,
  MsgpackWriter,
  record,
  REPLICA_ID_MAX,
  str,
  uint,
} from '@kvd/protocol';
import { checksumOfValue, decodeBatch, valueCodec } from '@kvd/log-core';
import {
  type Block,
  BLOCK_HEADER_BYTES,
  type BlockFile,
  type BlockContent,
  crc32Of,
  encodeBlockFrame,
  encodeBlockHeader,
  encodeBlocks,
  BlockReader,
  readU53,
  U53_BYTES,
} from '@kvd/storage';
import { encodeEndBody, SHA256_BYTES } from './end-block.js';
import { ArchiveError } from '../errors.js';

export const LOG_MAGIC = Buffer.from('kvd log\n');
export const LOG_FILE: BlockFile = {
  magic: LOG_MAGIC,
  wrongFormatError: () => new ArchiveError('no-archive', 'this is not a kvd log'),
  damagedError: damagedLog,
};
const LOG_FORMAT = 1;

/** Copying a batch of this size costs about as much as sending it as a part of its own. */
const COPIED_BYTES_MAX = 4 * 1024;
const writer = new MsgpackWriter();

const TEXT_BYTES_MAX = 64;
const ANNOTATION_BYTES_MAX = 8 * 1024 * 1024;

/** The end block has this many numbers before its hash. Each is a U53: a safe integer stored in 8 bytes. */
const END_NUMBERS = 4;
const END_BODY_BYTES = END_NUMBERS * U53_BYTES + SHA256_BYTES;
/** The length of the last block of a file. */
export const END_BYTES = BLOCK_HEADER_BYTES + END_BODY_BYTES;

/** The replica that sends the log. */
export interface LogOrigin {
  readonly clusterId: ClusterId;
  readonly replicaId: ReplicaId;
  /** The version of the code that applies the log: the release of the store, or the version of a machine. */
  readonly version: string;
  /** The first slot that follows. */
  readonly firstSlot: Slot;
}

/** The body of a `state` block: what the sending replica's state was after applying `slot`. */
export interface StateCheckpoint {
  readonly slot: Slot;
  readonly revision: number;
  readonly stateHash: string;
}

export interface LogEnd {
  readonly lastSlot: Slot;
  /** The time of the latest batch. */
  readonly latestMs: number;
  /** Everything chosen up to this time is in the archive. */
  readonly completeMs: number;
  readonly revision: number;
  readonly sha256: Buffer;
}

export interface ArchivedEntry {
  readonly slot: Slot;
  readonly value: Value;
  /** Only the service can read it. */
  readonly annotation?: Uint8Array | undefined;
}

export type LogItem =
  | ({ readonly type: 'origin' } & LogOrigin)
  | ({ readonly type: 'entry' } & ArchivedEntry)
  | ({ readonly type: 'state' } & StateCheckpoint)
  | { readonly type: 'complete'; readonly agoMs: number }
  | ({ readonly type: 'end' } & LogEnd);

interface EncodedOrigin extends LogOrigin {
  readonly format: number;
}

const ORIGIN: Codec<EncodedOrigin> = record('origin of the log', {
  format: uint('format'),
  clusterId: identifier('cluster id'),
  replicaId: uint('replica id', REPLICA_ID_MAX),
  version: str('version', TEXT_BYTES_MAX),
  firstSlot: uint('first slot'),
});
const ENTRY = record<{ slot: Slot; value: Value }>('entry', { slot: uint('slot'), value: valueCodec });
const ANNOTATED_ENTRY = record<{ slot: Slot; value: Value; annotation: Uint8Array }>('entry', {
  slot: uint('slot'),
  value: valueCodec,
  annotation: bin('annotation', ANNOTATION_BYTES_MAX),
});
const STATE: Codec<StateCheckpoint> = record('state', {
  slot: uint('slot'),
  revision: uint('revision'),
  stateHash: str('state hash', TEXT_BYTES_MAX),
});
const COMPLETE = record<{ agoMs: number }>('complete', { agoMs: uint('ms') });

const KIND = { origin: 1, entry: 2, state: 3, complete: 4, end: 5, annotatedEntry: 6 } as const;

export function encodeLogItem(item: LogItem): Buffer {
  switch (item.type) {
    case 'origin':
      return encodeBlockFrame(KIND.origin, encodeAs(ORIGIN, { ...item, format: LOG_FORMAT }));
    case 'entry':
      return Buffer.concat(encodeLogEntries([item]));
    case 'state':
      return encodeBlockFrame(KIND.state, encodeAs(STATE, item));
    case 'complete':
      return encodeBlockFrame(KIND.complete, encodeAs(COMPLETE, item));
    case 'end':
      return encodeBlockFrame(
        KIND.end,
        encodeEndBody([item.lastSlot, item.latestMs, item.completeMs, item.revision], item.sha256),
      );
  }
}

/** The blocks of these entries, in parts. A replica does this for all that is archived, so a large batch is a part of its own. */
export function encodeLogEntries(entries: readonly ArchivedEntry[]): readonly Uint8Array[] {
  const parts: Uint8Array[] = [];
  const small: BlockContent[] = [];
  const addSmall = (): void => void (small.length > 0 && parts.push(encodeBlocks(small.splice(0))));
  for (const { slot, value, annotation } of entries) {
    const kind = annotation === undefined ? KIND.entry : KIND.annotatedEntry;
    if (value.type === 'batch' && value.bytes.length > COPIED_BYTES_MAX) {
      addSmall();
      parts.push(...encodeAroundBatch(kind, slot, value, annotation));
    } else if (annotation === undefined) small.push({ kind, body: encodeAs(ENTRY, { slot, value }) });
    else small.push({ kind, body: encodeAs(ANNOTATED_ENTRY, { slot, value, annotation }) });
  }
  addSmall();
  return parts;
}

/** Gives the same bytes as ENTRY and ANNOTATED_ENTRY, and neither copies nor reads the batch. */
function encodeAroundBatch(
  kind: number,
  slot: Slot,
  batch: Extract<Value, { type: 'batch' }>,
  annotation: Uint8Array | undefined,
): readonly Uint8Array[] {
  writer.begin();
  writer.array(annotation === undefined ? 2 : 3);
  writer.uint(slot);
  valueCodec.begin(writer, batch);
  writer.binHeader(batch.bytes.length);
  const before = writer.finish();
  writer.begin();
  if (annotation !== undefined) writer.bin(annotation);
  const after = writer.finish();
  const header = encodeBlockHeader(kind, [
    { length: before.length, crc: crc32Of(before) },
    { length: batch.bytes.length, crc: checksumOfValue(batch) },
    { length: after.length, crc: crc32Of(after) },
  ]);
  return [Buffer.concat([header, before]), batch.bytes, after];
}

/** An item, and its bytes in the log. */
export interface DecodedLogItem {
  readonly item: LogItem;
  readonly bytes: Buffer;
}

/** A streaming decoder that splits a log into items. */
export class LogDecoder {
  readonly #blocks = new BlockReader(LOG_FILE);

  /** True if the input so far ends in the middle of the magic or of an item. */
  get isMidItem(): boolean {
    return !this.#blocks.hasMagic || this.#blocks.pendingBytes > 0;
  }

  /** @throws ArchiveError damaged, newer-format, or no-archive if the input is not a log */
  *push(bytes: Buffer): Generator<DecodedLogItem> {
    for (const block of this.#blocks.push(bytes)) yield { item: decodeLogItem(block), bytes: block.bytes };
  }
}

/** @throws ArchiveError damaged, newer-format */
export function decodeLogItem({ kind, body }: Block): LogItem {
  try {
    switch (kind) {
      case KIND.origin:
        return { type: 'origin', ...originOf(body) };
      case KIND.entry:
        return { type: 'entry', ...decodeAs(ENTRY, body, 'entry') };
      case KIND.annotatedEntry:
        return { type: 'entry', ...decodeAs(ANNOTATED_ENTRY, body, 'entry') };
      case KIND.state:
        return { type: 'state', ...decodeAs(STATE, body, 'state') };
      case KIND.complete:
        return { type: 'complete', ...decodeAs(COMPLETE, body, 'complete') };
      case KIND.end:
        return { type: 'end', ...endOf(body) };
    }
  } catch (error) {
    // The block's checksum was valid, so a body that cannot be decoded comes from a newer kvd, not from corruption.
    if (error instanceof KvdError) throw newerFormatError(error.message);
    throw error;
  }
  throw newerFormatError(`a block of kind ${kind}`);
}

/** When the leader proposed the value. Undefined if the value is not a batch. */
export function stampOf(value: Value): { readonly clusterMs: number; readonly wallMs: number } | undefined {
  return value.type === 'batch' ? decodeBatch(value.bytes) : undefined;
}

function originOf(body: Buffer): LogOrigin {
  const { format, ...origin } = decodeAs(ORIGIN, body, 'origin');
  if (format !== LOG_FORMAT) throw newerFormatError(`format ${format}`);
  return origin;
}

function endOf(body: Buffer): LogEnd {
  if (body.length !== END_BODY_BYTES) throw damagedLog('its end block has the wrong length');
  const number = (i: number): number => readU53(body, i * U53_BYTES);
  return {
    lastSlot: number(0),
    latestMs: number(1),
    completeMs: number(2),
    revision: number(3),
    sha256: body.subarray(END_NUMBERS * U53_BYTES),
  };
}

export function damagedLog(message: string): ArchiveError {
  return new ArchiveError('damaged', message);
}

export function newerFormatError(what: string): ArchiveError {
  return new ArchiveError('newer-format', `a newer version of kvd wrote it: it has ${what}`);
}
