/** Reads the committed commands of a source by numbering them from a base, as a replay would. */
import { KvdError } from '@kvd/protocol';
import type { UncertainLogEntry } from '../api.js';
import { entriesOf, holeError, unreadableFrom } from '../calls/entry-reader.js';
import type { AppliedSlot } from '../command-index/index-records.js';
import { type Base, basesOf, metadataOf } from './bases.js';
import { isHole, numberedSlots, outcomesIn, type SlotSource, type SourceSlot } from './source.js';

/** @throws KvdError KVD_COMPACTED; KVD_STORAGE at the first command that the source lacks */
export async function* readSourceEntries(
  source: SlotSource,
  from?: number,
): AsyncGenerator<UncertainLogEntry> {
  const { bases, problems } = await basesOf(source);
  const usable = bases.filter(({ head }) => head.slot >= source.truncatedThrough);
  const firstIndex = (usable[0]?.head.index ?? 0) + 1;
  let next = from ?? firstIndex;
  // Earlier commands follow a base that cannot be read, so the beginning must not pass for that of the source.
  const isBeginningDamaged = (usable[0]?.head.slot ?? 0) > source.truncatedThrough && problems.length > 0;
  if (isBeginningDamaged && (from === undefined || from < firstIndex))
    throw holeError(from ?? firstIndex - 1, problems.join('; '), firstIndex);
  if (next < firstIndex)
    throw new KvdError(
      'KVD_COMPACTED',
      `command ${from} is not in the source, which begins at index ${firstIndex}`,
    );
  const hasEarlierCommands = ({ head }: Base): boolean => head.index < next;
  let reason = problems[0] ?? 'the snapshot is damaged or missing';
  // Each round begins with the latest base before the next command that has not been tried.
  for (let at; (at = usable.findLastIndex(hasEarlierCommands)) >= 0;) {
    const metadata = await metadataOf(usable.splice(at, 1)[0] as Base);
    if (metadata === null) continue;
    const { jumps } = metadata;
    const afterJump = (index: number): number =>
      from === undefined ? jumps.begin(index) : jumps.resume(index);
    next = afterJump(next);
    for await (const found of numberedSlots(source, metadata)) {
      next = afterJump(next);
      if (isHole(found)) reason = found.reason;
      else if (found.applied !== null && found.applied.lastIndex >= next) {
        yield* await entriesIn(source, found, found.applied, next);
        next = found.applied.lastIndex + 1;
      }
    }
    if (metadata.head.slot >= source.committedThrough) {
      if (source.whyIncomplete === null) return;
      reason = source.whyIncomplete;
    }
    usable.splice(0, usable.findLastIndex(({ head }) => head.slot <= metadata.head.slot) + 1);
  }
  const [later] = usable;
  throw later === undefined ? unreadableFrom(next, reason) : holeError(next, reason, later.head.index + 1);
}

/** The commands of a slot, from the index `from` on. */
export async function entriesIn(
  source: SlotSource,
  found: SourceSlot,
  applied: AppliedSlot,
  from: number,
): Promise<Iterable<UncertainLogEntry>> {
  if (found.value.type !== 'batch')
    throw new KvdError('KVD_STORAGE', `slot ${found.slot} of the log has no commands`);
  return entriesOf(applied, found.value.bytes, from, await outcomesIn(source, found, applied.firstIndex));
}
