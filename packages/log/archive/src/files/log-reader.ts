/**
 * Reads the archived log across its segments, for every restore and replay. It takes no lock, so an archiver may merge,
 * shorten or delete segments meanwhile. The reader then lists the files again, and continues with the next slot.
 */
import type { ClusterId, Slot } from '@kvd/paxos';
import { ArchiveError, isArchiveDamage } from '../errors.js';
import {
  type ArchiveDirectory,
  type BaseBackupName,
  isMissing,
  type Listing,
  type SegmentName,
} from './archive-directory.js';
import type { LogItem } from './log-format.js';
import type { RecoveryWindow, SlotRange } from './recovery-windows.js';
import { readSegment } from './segments.js';

/** Slots that the reader skips. The range of `damaged` is empty if the damage follows the segment's last wanted slot. */
export type UnreadableSlots = SlotRange &
  ({ readonly type: 'missing' } | { readonly type: 'damaged'; readonly error: ArchiveError });

export interface LogReaderOptions {
  /** A segment of any other cluster counts as damaged. Default: the cluster is not checked. */
  readonly clusterId?: ClusterId;
  /** Called with the new listing after a segment has vanished. It may throw to end the read. */
  readonly onRemoved?: (listing: Listing, error: unknown) => void;
}

export class LogReader {
  /** @param segments in ascending order. They may overlap, as after a merge */
  constructor(
    private readonly directory: ArchiveDirectory,
    private segments: readonly SegmentName[],
    private readonly options: LogReaderOptions = {},
  ) {}

  /**
   * Yields each slot of the range once, as an entry or as unreadable, and the other items among them.
   * @throws ArchiveError newer-format; an error of the file system
   */
  async *read(fromSlot: Slot, throughSlot: Slot): AsyncGenerator<LogItem | UnreadableSlots> {
    let isListingFresh = false;
    for (let next = fromSlot; next <= throughSlot;) {
      const start = next;
      let removal: unknown = null;
      try {
        for (const segment of this.segments) {
          if (segment.first > next || next > throughSlot) break;
          if (segment.last < next) continue;
          for await (const item of this.itemsIn(segment, next, throughSlot)) {
            if (item.type === 'state' && item.slot < fromSlot) continue;
            if (item.type === 'entry') next = item.slot + 1;
            else if (item.type === 'damaged') next = item.last + 1;
            yield item;
          }
        }
      } catch (error) {
        if (!isMissing(error)) throw error;
        removal = error;
      }
      if (next > throughSlot) return;
      // A listing that is made while segments are merged may lack both the old and the new ones.
      if (removal === null && isListingFresh && next === start) {
        const following = this.segments.find(({ first }) => first > start)?.first ?? Number.POSITIVE_INFINITY;
        next = Math.min(throughSlot + 1, following);
        yield { type: 'missing', first: start, last: next - 1 };
      } else {
        const listing = await this.directory.list();
        if (removal !== null) this.options.onRemoved?.(listing, removal);
        this.segments = listing.segments;
        isListingFresh = true;
      }
    }
  }

  private async *itemsIn(
    segment: SegmentName,
    fromSlot: Slot,
    throughSlot: Slot,
  ): AsyncGenerator<LogItem | UnreadableSlots> {
    const { clusterId } = this.options;
    let next = fromSlot;
    try {
      for await (const item of readSegment(this.directory, segment)) {
        if (item.type === 'origin' && item.clusterId !== (clusterId ?? item.clusterId))
          throw new ArchiveError('damaged', `${segment.name}: it belongs to cluster ${item.clusterId}`);
        if (item.type === 'entry') {
          if (item.slot < next) continue;
          if (item.slot > throughSlot) return;
          next += 1;
        }
        yield item;
      }
    } catch (error) {
      if (!isArchiveDamage(error)) throw error;
      yield { type: 'damaged', first: next, last: Math.min(segment.last, throughSlot), error };
    }
  }
}

/**
 * Yields the items of a recovery window that follow the base backup.
 * @throws ArchiveError damaged at the first slot that cannot be read; ENOENT if the restore must be planned again
 */
export async function* itemsAfter(
  directory: ArchiveDirectory,
  { base, window }: { readonly base: BaseBackupName; readonly window: RecoveryWindow },
): AsyncGenerator<LogItem> {
  const reader = new LogReader(directory, window.segments, {
    onRemoved: ({ bases }, error) => {
      // A purge or the retention has removed the base backup too.
      if (!bases.some(({ slot }) => slot === base.slot)) throw error;
    },
  });
  for await (const item of reader.read(base.slot + 1, window.lastSlot)) {
    if (item.type === 'damaged') throw item.error;
    if (item.type === 'missing')
      throw new ArchiveError('damaged', `the log after slot ${item.first - 1} was removed during the replay`);
    yield item;
  }
}
