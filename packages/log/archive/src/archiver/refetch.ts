/** Fetches slots that the archive has lost from a replica, beside the stream that the archiver follows. */
import type { ArchiveDirectory } from '../files/archive-directory.js';
import { type ArchivedEntry, LogDecoder } from '../files/log-format.js';
import type { SlotRange } from '../files/recovery-windows.js';
import { SegmentBuilder } from '../files/segments.js';
import { SEGMENT_BYTES } from './log-writer.js';

/** No heartbeat says when these slots were the last ones. */
const UNKNOWN_TIME = 0;

/**
 * Writes the slots of `range` as segments.
 * @param stream a replica's log from the first of them on
 * @param onEntry is called before an entry is written
 */
export async function refetch(
  directory: ArchiveDirectory,
  range: SlotRange,
  stream: AsyncIterable<Buffer>,
  onEntry: (entry: ArchivedEntry) => Promise<unknown>,
): Promise<void> {
  const decoder = new LogDecoder();
  let segment: SegmentBuilder | undefined;
  let nextSlot = range.first;
  const save = async (): Promise<void> => {
    if (segment?.isEmpty === false) await segment.write(directory, UNKNOWN_TIME);
    segment = segment?.next();
  };
  for await (const bytes of stream)
    for (const decoded of decoder.push(bytes)) {
      const { item } = decoded;
      if (item.type === 'state') segment?.add(decoded);
      // The item after the last entry may be its state hash.
      if (nextSlot > range.last) return save();
      if (item.type === 'origin') {
        await save();
        segment = new SegmentBuilder(decoded.bytes);
      }
      if (item.type !== 'entry') continue;
      if (segment === undefined || item.slot !== nextSlot)
        throw new Error(`expected slot ${nextSlot}, got ${item.slot}`);
      if (segment.bytes >= SEGMENT_BYTES) await save();
      await onEntry(item);
      segment.add(decoded);
      nextSlot += 1;
    }
  throw new Error('the replica closed the log stream');
}
