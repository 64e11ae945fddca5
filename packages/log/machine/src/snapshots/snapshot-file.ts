/**
 * The format of a snapshot, on disk and between replicas: a sequence of checksummed blocks (blocks.ts in @kvd/storage).
 *
 *     head | sessions… | clients… | ids… | jumps | skips | rewritten | extension | published | outbox… | hash | the machine's bytes… | end
 *
 * The jumps exist only after a restore or a recovery (index-jumps.ts), the skips and the last rewritten index only after a replay with `skip`,
 * and the extension from the capability `hash-chain` on. The published index and the outbox exist only if the machine has emitted events.
 * The hash is the digest of the machine's hash(), if it has one. The last three need no capability, because every release takes the
 * first block that it does not know for the beginning of the machine's bytes, and passes over other kinds among those.
 * The end block has a checksum of the other blocks' checksums, so that none can be missing or out of order.
 */
import { crc32 } from 'node:zlib';
import { decodeAs, encodeAs, identifier, list, PAGE_BYTES_MAX, record, uint } from '@kvd/protocol';
import { ChunkReader, chunksOf, type EncodedEvents } from '@kvd/protocol/machine';
import {
  type Block,
  type BlockContent,
  BLOCK_HEADER_BYTES,
  damaged,
  encodeBlockFrame,
  encodeBlocks,
  Hash64,
} from '@kvd/storage';
import type { ReadSource } from '@kvd/log-core';
import { nullIfDamaged, readBlockAt } from '../files/whole-files.js';
import type { MachineFiles, ReadableFile } from '../ports.js';
import { SNAPSHOT_BLOCK_BYTES_MAX } from '../wire.js';
import { jumpsCodec } from '../metadata/index-jumps.js';
import { type Head, headCodec, Metadata } from '../metadata/metadata.js';
import { inBlocks, type MachineSnapshot } from '../driver/machine-driver.js';
import { untilAborted } from '../waiting.js';

const KIND = {
  head: 1,
  sessions: 2,
  ids: 3,
  machine: 4,
  end: 5,
  extension: 6,
  jumps: 7,
  skips: 8,
  rewritten: 9,
  clients: 16,
  hash: 17,
  published: 18,
  outbox: 19,
} as const;
const SESSIONS_PER_BLOCK = 4096;
/** Each write waits for a turn of the event loop. With one block at a time, a busy replica would never finish. */
const ID_BLOCKS_PER_WRITE = 16;

const sessionsCodec = list(
  'sessions',
  SESSIONS_PER_BLOCK,
  record('session', { session: identifier('session'), sequence: uint('sequence'), usedMs: uint('time') }),
);
const extensionCodec = record('extension', {
  chain: record('hash chain', { a: uint('hash'), b: uint('hash') }),
  retentionMs: uint('retention of ids'),
  oldestMs: uint('oldest id'),
});
const skipsCodec = uint('checksum');
const indexCodec = uint('index');
const endCodec = uint('checksum');

/** The blocks of the metadata and the outbox as they are now. */
function captureMetadata(
  { head, sessions, clients, ids, jumps, chain, skipChecksum, publishedIndex }: Metadata,
  unpublished: readonly EncodedEvents[],
): readonly BlockContent[] {
  const blocks: BlockContent[] = [{ kind: KIND.head, body: encodeAs(headCodec, head) }];
  const { all } = sessions;
  while (all.length > 0)
    blocks.push({ kind: KIND.sessions, body: encodeAs(sessionsCodec, all.splice(0, SESSIONS_PER_BLOCK)) });
  for (const body of clients.capture()) blocks.push({ kind: KIND.clients, body });
  for (const body of ids.capture()) blocks.push({ kind: KIND.ids, body });
  if (jumps.all.length > 0) blocks.push({ kind: KIND.jumps, body: encodeAs(jumpsCodec, jumps.all) });
  if (skipChecksum !== 0) blocks.push({ kind: KIND.skips, body: encodeAs(skipsCodec, skipChecksum) });
  if (jumps.rewrittenThrough > 0)
    blocks.push({ kind: KIND.rewritten, body: encodeAs(indexCodec, jumps.rewrittenThrough) });
  const { retentionMs, oldestMs } = ids;
  if (chain !== null)
    blocks.push({ kind: KIND.extension, body: encodeAs(extensionCodec, { chain, retentionMs, oldestMs }) });
  if (publishedIndex > 0) blocks.push({ kind: KIND.published, body: encodeAs(indexCodec, publishedIndex) });
  for (const { bytes } of chunksOf(unpublished)) blocks.push({ kind: KIND.outbox, body: bytes });
  return blocks;
}

/** The blocks of a state as it was at one moment. The machine's chunks are read only as the blocks are. */
export interface Capture {
  readonly blocks: AsyncIterable<Buffer>;
  /** Ends the machine's chunks early. Never rejects. */
  readonly release: () => Promise<unknown>;
}

/** `abandoned` ends the wait for the machine's chunks. `checkWanted` and `blockBytes` are those of inBlocks(). */
export function capture(
  metadata: Metadata,
  { chunks, hash, unpublished }: MachineSnapshot,
  abandoned?: AbortSignal,
  checkWanted?: () => void,
  blockBytes = PAGE_BYTES_MAX,
): Capture {
  const source = inBlocks(chunks, blockBytes, checkWanted);
  const next = (): ReturnType<typeof source.next> => untilAborted(source.next(), abandoned);
  const end: typeof next = () => untilAborted(source.return(undefined), abandoned);
  const machineBlocks = { [Symbol.asyncIterator]: () => ({ next, return: end }) };
  return {
    blocks: encodeSnapshot(captureMetadata(metadata, unpublished), machineBlocks, hash),
    // The iteration is begun first, because the `finally` of a generator runs only then.
    release: () => Promise.allSettled([next(), end()]),
  };
}

async function* encodeSnapshot(
  metadata: readonly BlockContent[],
  machineBlocks: AsyncIterable<Uint8Array>,
  hash: string | null,
): AsyncGenerator<Buffer> {
  let checksum = 0;
  const encode = (blocks: readonly BlockContent[]): Buffer => {
    const bytes = encodeBlocks(blocks);
    let at = 0;
    for (const { body } of blocks) {
      checksum = withBlock(checksum, bytes.subarray(at));
      at += BLOCK_HEADER_BYTES + body.length;
    }
    return bytes;
  };
  const pending: BlockContent[] = [];
  for (const [i, block] of metadata.entries()) {
    pending.push(block);
    const continues = block.kind === KIND.ids && metadata[i + 1]?.kind === KIND.ids;
    if (!continues || pending.length === ID_BLOCKS_PER_WRITE) yield encode(pending.splice(0));
  }
  if (hash !== null) yield encode([{ kind: KIND.hash, body: Buffer.from(hash, 'hex') }]);
  for await (const body of machineBlocks) yield encode([{ kind: KIND.machine, body }]);
  yield encode([{ kind: KIND.end, body: encodeAs(endCodec, checksum) }]);
}

const withBlock = (checksum: number, block: Buffer): number =>
  crc32(block.subarray(0, BLOCK_HEADER_BYTES), checksum);

/** Verifies the blocks of one snapshot, in order. */
export class SnapshotVerifier {
  isComplete = false;

  /** To begin after some blocks, pass the checksum that they have left. */
  constructor(public checksum = 0) {}

  /** @throws StoreError damaged */
  verify(block: Block): Block {
    if (this.isComplete) throw damaged('a block follows the end');
    this.isComplete = block.kind === KIND.end;
    if (this.isComplete && decodeAs(endCodec, block.body, 'end') !== this.checksum)
      throw damaged('a block is missing or out of order');
    this.checksum = withBlock(this.checksum, block.bytes);
    return block;
  }
}

/** The beginning of a block, and the checksum of the blocks before it. */
export interface BlockPosition {
  readonly offset: number;
  readonly checksum: number;
}

/** @throws StoreError damaged */
export async function* readBlocks(
  file: ReadableFile,
  from: BlockPosition = { offset: 0, checksum: 0 },
): AsyncGenerator<Block & BlockPosition> {
  const verifier = new SnapshotVerifier(from.checksum);
  for (let { offset } = from; !verifier.isComplete;) {
    const { checksum } = verifier;
    const block = verifier.verify(await readBlockAt(file, offset, SNAPSHOT_BLOCK_BYTES_MAX));
    yield { ...block, offset, checksum };
    offset += block.bytes.length;
  }
}

/** Keeps the file open for as long as the iteration lasts. @throws StoreError damaged */
export async function* blocksIn(
  files: MachineFiles,
  name: string,
  source?: ReadSource,
): AsyncGenerator<Block> {
  await using file = await files.open(name, source);
  yield* readBlocks(file);
}

export interface SnapshotSummary {
  /** Covers all blocks. */
  readonly checksum: number;
  /** The digest of the machine's hash(), or ''. */
  readonly hash: string;
  readonly bytes: number;
}

/** Verifies the blocks to their end. @throws StoreError damaged */
export async function summaryOf(blocks: AsyncIterable<Block>): Promise<SnapshotSummary> {
  const summary = { checksum: 0, hash: '', bytes: 0 };
  for await (const { kind, body, bytes } of blocks) {
    if (kind === KIND.hash) summary.hash ||= body.toString('hex');
    if (kind !== KIND.end) summary.checksum = withBlock(summary.checksum, bytes);
    summary.bytes += bytes.length;
  }
  return summary;
}

/**
 * Reads the metadata. `end` is the block after it, with which the machine's bytes begin. @throws StoreError damaged
 */
export async function metadataIn<B extends Block>(
  blocks: AsyncIterable<B>,
): Promise<{ metadata: Metadata; end?: B }> {
  let metadata = new Metadata();
  let end: B | undefined;
  const outbox = new ChunkReader();
  for await (const block of blocks) {
    const { kind, body } = block;
    end = block;
    if (kind === KIND.head) metadata = new Metadata(decodeAs(headCodec, body, 'head'));
    else if (kind === KIND.clients) metadata.clients.load(body);
    else if (kind === KIND.ids) metadata.ids.load(body);
    else if (kind === KIND.jumps) metadata.jumps.all = decodeAs(jumpsCodec, body, 'jumps');
    else if (kind === KIND.skips) metadata.skipChecksum = decodeAs(skipsCodec, body, 'skips');
    else if (kind === KIND.rewritten) metadata.jumps.rewrittenThrough = decodeAs(indexCodec, body, 'index');
    else if (kind === KIND.published) metadata.publishedIndex = decodeAs(indexCodec, body, 'index');
    else if (kind === KIND.outbox) metadata.unpublished.push(...outbox.read(Buffer.from(body)));
    else if (kind === KIND.sessions)
      for (const session of decodeAs(sessionsCodec, body, 'sessions')) metadata.sessions.add(session);
    else if (kind === KIND.extension) {
      const { chain, retentionMs, oldestMs } = decodeAs(extensionCodec, body, 'extension');
      metadata.chain = new Hash64(chain.a, chain.b);
      Object.assign(metadata.ids, { retentionMs, oldestMs });
    } else break;
  }
  metadata.ids.expire(metadata.head.clusterMs);
  return { metadata, ...(end && { end }) };
}

/** Ends at damage that follows the extension, so that none in the machine's bytes makes the metadata unreadable. */
export async function* salvaged(blocks: AsyncIterable<Block>): AsyncGenerator<Block> {
  let hasExtension = false;
  try {
    for await (const block of blocks) {
      hasExtension ||= block.kind === KIND.extension;
      yield block;
    }
  } catch (error) {
    if (!hasExtension) throw error;
    nullIfDamaged(error);
  }
}

/** Null for any block but the first. */
export function headIn({ kind, body }: Block): Head | null {
  return kind === KIND.head ? decodeAs(headCodec, body, 'head') : null;
}

export async function* machineBytesIn(blocks: AsyncIterable<Block>): AsyncGenerator<Uint8Array> {
  for await (const { kind, body } of blocks) if (kind === KIND.machine) yield body;
}

/** The same snapshot with another head, and perhaps another hash chain. All other blocks are kept, whatever their kind. */
export async function* withHead(
  blocks: AsyncIterable<Block>,
  change: (head: Head) => Head,
  chain: Hash64 | null = null,
): AsyncGenerator<Buffer> {
  let checksum = 0;
  for await (const { kind, body, bytes } of blocks) {
    let changed: Uint8Array | null = null;
    if (kind === KIND.head) changed = encodeAs(headCodec, change(decodeAs(headCodec, body, 'head')));
    if (kind === KIND.extension && chain !== null)
      changed = encodeAs(extensionCodec, { ...decodeAs(extensionCodec, body, 'extension'), chain });
    if (kind === KIND.end) changed = encodeAs(endCodec, checksum);
    const block = changed === null ? bytes : encodeBlockFrame(kind, changed);
    checksum = withBlock(checksum, block);
    yield block;
  }
}
