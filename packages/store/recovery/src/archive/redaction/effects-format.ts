/**
 * The format of an archive's `.redacted` files, which hold state records instead of commands:
 *
 *     magic (12): "kvd effects\n"
 *     block, block, … (blocks.ts); kind 1, a MessagePack list of items
 *     the end block of a log segment (log-format.ts)
 *
 * A base has the item `base`, a `write` for each record, and a `head`. A segment has a `point` for each
 * recovery point, followed by the items that lead to it from the previous one.
 */
import { createHash } from 'node:crypto';
import {
  type ArchiveDirectory,
  ArchiveError,
  damagedLog,
  decodeLogItem,
  encodeLogItem,
  type LogEnd,
  newerFormatError,
  type PendingArchiveFile,
  withFileName,
} from '@kvd/archive';
import type { Slot } from '@kvd/paxos';
import {
  bin,
  type Codec,
  codec,
  decodeAs,
  encodeAs,
  type Erasure,
  erasureCodec,
  KvdError,
  list,
  optional,
  record,
  type Revision,
  str,
  uint,
} from '@kvd/store-protocol';
import { type ClockStamp, type StateHead, stateHeadCodec } from '@kvd/state';
import { type BlockFile, BlockReader, encodeBlockFrame } from '@kvd/storage';

interface ItemFields {
  /** As in the header of the backup that the base replaces. */
  readonly base: { readonly revision: Revision; readonly wallMs: number; readonly version: string };
  /** The state's settings, such as its configurations. They apply until the next such item. */
  readonly head: { readonly head: StateHead };
  /** `clusterMs` is the state's cluster time. `stamp` is that of the slot's batch, if it has one. */
  readonly point: {
    readonly slot: Slot;
    readonly revision: Revision;
    readonly clusterMs: number;
    readonly stamp: ClockStamp | null;
  };
  /** A record by its unprefixed key. Null deletes it. */
  readonly write: { readonly key: Uint8Array; readonly value: Uint8Array | null };
  /** A key's record without its value (`placeholderOf()`), because of the erasure with the revision `erasedAt`. */
  readonly placeholder: { readonly key: Uint8Array; readonly value: Uint8Array; readonly erasedAt: Revision };
  /** The replay that produced the effects matched the replicas' state hash after this slot. */
  readonly compared: { readonly slot: Slot };
  /** Only in the list of purged erasures. */
  readonly erasure: { readonly erasure: Erasure };
}

type ItemType = keyof ItemFields;
export type EffectItem = { [Type in ItemType]: { readonly type: Type } & ItemFields[Type] }[ItemType];
export type EffectsSummary = Omit<LogEnd, 'sha256'>;

/** The summary of a file that is not a segment. */
export const NO_SUMMARY: EffectsSummary = { lastSlot: 0, latestMs: 0, completeMs: 0, revision: 0 };

const EFFECTS_FILE: BlockFile = {
  magic: Buffer.from('kvd effects\n'),
  wrongFormatError: () => damagedLog('its first bytes are wrong'),
  damagedError: damagedLog,
};
const ITEMS_KIND = 1;
/** A block is written when it reaches either size. */
const BLOCK_ITEMS = 1024;
const BLOCK_RECORD_BYTES = 256 * 1024;
const BYTES = bin('bytes', 16 * 1024 * 1024);
const VERSION_BYTES_MAX = 64;

/** An item's tag is its position in this table. */
const FIELDS: { readonly [Type in ItemType]: Codec<ItemFields[Type]> } = {
  base: record('base', {
    revision: uint('revision'),
    wallMs: uint('time'),
    version: str('version', VERSION_BYTES_MAX),
  }),
  head: record('head', { head: stateHeadCodec }),
  point: record('point', {
    slot: uint('slot'),
    revision: uint('revision'),
    clusterMs: uint('cluster time'),
    stamp: optional(record<ClockStamp>('stamp', { clusterMs: uint('cluster time'), wallMs: uint('time') })),
  }),
  write: record('write', { key: BYTES, value: optional(BYTES) }),
  placeholder: record('placeholder', { key: BYTES, value: BYTES, erasedAt: uint('revision') }),
  compared: record('compared', { slot: uint('slot') }),
  erasure: record('erasure', { erasure: erasureCodec }),
};
const TYPES = Object.keys(FIELDS) as ItemType[];

const ITEM = codec<EffectItem>(
  (out, item) => {
    out.array(2);
    out.uint(TYPES.indexOf(item.type));
    (FIELDS[item.type] as Codec<ItemFields[ItemType]>).write(out, item);
  },
  (reader) => {
    reader.readArrayHeader(2, 'item');
    const type = TYPES[reader.readUint('type of an item', TYPES.length - 1)] as ItemType;
    return { type, ...FIELDS[type].read(reader) } as EffectItem;
  },
);
const ITEMS = list('items', BLOCK_ITEMS, ITEM);

export class EffectsWriter {
  readonly #hash = createHash('sha256');
  #items: EffectItem[] = [];
  #recordBytes = 0;

  private constructor(private readonly file: PendingArchiveFile) {}

  /** Creates or replaces a file atomically. `fill` adds the items. If it throws, nothing is changed. */
  static async write(
    directory: ArchiveDirectory,
    name: string,
    fill: (writer: EffectsWriter) => Promise<EffectsSummary>,
  ): Promise<void> {
    const file = await directory.createFile(name);
    try {
      const writer = new EffectsWriter(file);
      await writer.#append(EFFECTS_FILE.magic);
      const summary = await fill(writer);
      await writer.#endBlock();
      await file.write(encodeLogItem({ ...summary, type: 'end', sha256: writer.#hash.digest() }));
      await file.commit();
    } catch (error) {
      await file.discard();
      throw error;
    }
  }

  async add(items: Iterable<EffectItem>): Promise<void> {
    for (const item of items) {
      this.#items.push(item);
      if ('key' in item) this.#recordBytes += item.key.length + (item.value?.length ?? 0);
      if (this.#items.length >= BLOCK_ITEMS || this.#recordBytes >= BLOCK_RECORD_BYTES)
        await this.#endBlock();
    }
  }

  async #endBlock(): Promise<void> {
    await this.#append(encodeBlockFrame(ITEMS_KIND, encodeAs(ITEMS, this.#items, this.#recordBytes)));
    this.#items = [];
    this.#recordBytes = 0;
  }

  #append(bytes: Buffer): Promise<void> {
    this.#hash.update(bytes);
    return this.file.write(bytes);
  }
}

/**
 * Yields the items of a file, block by block. The file as a whole is verified only when the generator ends.
 * @throws ArchiveError damaged, newer-format
 */
export async function* readEffects(
  directory: ArchiveDirectory,
  name: string,
): AsyncGenerator<readonly EffectItem[]> {
  const hash = createHash('sha256').update(EFFECTS_FILE.magic);
  const blocks = new BlockReader(EFFECTS_FILE);
  let hasEnded = false;
  try {
    for await (const chunk of directory.read(name)) {
      for (const block of blocks.push(chunk)) {
        if (hasEnded) throw damagedLog('it has trailing data');
        if (block.kind === ITEMS_KIND) {
          hash.update(block.bytes);
          yield decodeAs(ITEMS, block.body, 'items');
          continue;
        }
        const end = decodeLogItem(block);
        if (end.type !== 'end' || !end.sha256.equals(hash.digest()))
          throw damagedLog('its hash does not match');
        hasEnded = true;
      }
    }
    if (!hasEnded || blocks.pendingBytes > 0) throw damagedLog('it is truncated');
  } catch (error) {
    // A block that passes its checksum but cannot be decoded comes from a newer kvd.
    throw withFileName({ name }, error instanceof KvdError ? newerFormatError(error.message) : error);
  }
}

/** Reads the first item of a redacted base. @throws ArchiveError damaged, newer-format */
export async function readRedactedHeader(
  directory: ArchiveDirectory,
  name: string,
): Promise<ItemFields['base']> {
  for await (const [item] of readEffects(directory, name))
    if (item?.type === 'base') return { revision: item.revision, wallMs: item.wallMs, version: item.version };
  throw new ArchiveError('damaged', `${name}: its header is missing`);
}
