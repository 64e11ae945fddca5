/**
 * Reads the archive spool of an earlier release. Up to 0.10.0, a replica copied the slots that an offline archiver lacked to
 * segments in `kept-log/`, and then truncated its log. Nothing is added to a spool any more.
 */
import { rm } from 'node:fs/promises';
import {
  ArchiveDirectory,
  ArchiveError,
  type DecodedLogItem,
  encodeLogItem,
  readSegmentBlocks,
  type SegmentName,
} from '@kvd/archive';
import type { ClusterId, Slot } from '@kvd/paxos';
import { fsErrorReason } from '@kvd/store-protocol';

export class LeftoverSpool {
  readonly #directory: ArchiveDirectory;
  /** In ascending order, without gaps. */
  #segments: readonly SegmentName[] = [];

  constructor(
    path: string,
    private readonly onDiscarded: (reason: string) => void,
  ) {
    this.#directory = new ArchiveDirectory(path);
  }

  /** Infinity if there is no spool. */
  get firstSlot(): Slot {
    return this.#segments[0]?.first ?? Number.POSITIVE_INFINITY;
  }

  /** 0 if there is no spool. */
  get lastSlot(): Slot {
    return this.#segments.at(-1)?.last ?? 0;
  }

  has(slot: Slot): boolean {
    return this.firstSlot <= slot && slot <= this.lastSlot;
  }

  /** Deletes a spool that is another cluster's, or has a gap. */
  async open(clusterId: ClusterId): Promise<void> {
    try {
      if ((await this.#directory.identity())?.clusterId === clusterId) {
        const { segments } = await this.#directory.list();
        const isContiguous = segments.every(
          ({ first }, i) => first === (segments[i - 1]?.last ?? first - 1) + 1,
        );
        if (isContiguous) this.#segments = segments;
      }
    } catch {
      // There is no spool, or it cannot be read.
    }
    if (this.#segments.length === 0) await this.#delete().catch(() => undefined);
  }

  /** Yields the items of the segment that has `slot`, from that slot on: its header, the entries, and the hashes of states. */
  async *read(slot: Slot): AsyncGenerator<DecodedLogItem> {
    const segment = this.#segments.find(({ first, last }) => first <= slot && slot <= last);
    if (segment === undefined) return;
    try {
      for await (const block of readSegmentBlocks(this.#directory, segment)) {
        const { item } = block;
        if (item.type === 'origin') {
          const origin = { ...item, firstSlot: slot };
          yield { item: origin, bytes: encodeLogItem(origin) };
        } else if ((item.type === 'entry' || item.type === 'state') && item.slot >= slot) yield block;
      }
    } catch (error) {
      // After damage, the archiver has to get these slots elsewhere. Any other error may pass.
      if (error instanceof ArchiveError) await this.discard(fsErrorReason(error));
    }
  }

  /** What cannot be deleted now is left to a purge or the next start. */
  async discard(reason: string): Promise<void> {
    if (this.#segments.length === 0) return;
    this.onDiscarded(reason);
    await this.#delete().catch(() => undefined);
  }

  /**
   * For an erasure: deletes the spool, unless it begins after this slot.
   * @throws a file system error, also for the files that an earlier deletion has left
   */
  async purgeThrough(slot: Slot): Promise<void> {
    if (this.#segments.length > 0 && this.firstSlot > slot) return;
    await this.discard('it may contain erased values');
    await this.#delete();
  }

  #delete(): Promise<void> {
    this.#segments = [];
    return rm(this.#directory.path, { recursive: true, force: true });
  }
}
