/**
 * Reads the committed commands of a closed replica. Those that follow the snapshot, or the initial state, are numbered as
 * a replay would number them. Those that precede the snapshot are found through the command index, as by entries().
 */
import type { KvdError } from '@kvd/protocol';
import type { UncertainLogEntry } from '../api.js';
import { compactedError, holeError, unreadableFrom } from '../calls/entry-reader.js';
import { IndexJumps } from '../metadata/index-jumps.js';
import type { AppliedSlot } from '../command-index/index-records.js';
import { Metadata } from '../metadata/metadata.js';
import type { ClosedReplica } from './closed-replica.js';
import { advance, type Hole, isHole, type NumberedSlot, numberedSlots, type SourceSlot } from './source.js';
import { entriesIn } from './source-entries.js';

/** @throws KvdError KVD_COMPACTED; KVD_STORAGE at the first command that is damaged, or at the end if more may follow */
export async function* readStoredEntries(
  replica: ClosedReplica,
  from?: number,
): AsyncGenerator<UncertainLogEntry> {
  const commands = await replica.openCommandIndex();
  const firstIndex = replica.isUntruncated ? 1 : commands.firstIndex;
  // The last jump may follow the snapshot.
  const latest = await replica.readLatestMetadata();
  if (latest !== null) await advance(replica, latest);
  const jumps = latest?.jumps ?? new IndexJumps();
  let next = jumps.resume(from ?? jumps.begin(firstIndex));
  if (next < firstIndex && replica.logDamage === null) throw compactedError(from ?? next, firstIndex, jumps);

  /** The error has `nextIndex` if later commands can still be numbered. */
  async function unreadable(reason: string): Promise<KvdError> {
    if (next > commands.lastIndex) return unreadableFrom(next, reason);
    for await (const found of indexedSlots(replica, next + 1))
      if (!isHole(found)) return holeError(next, reason, Math.max(found.applied.firstIndex, next + 1));
    return holeError(next, reason, commands.lastIndex + 1);
  }

  /** With `endsAtGap`, it ends before the first command that the slots lack. */
  async function* read(
    slots: AsyncIterable<NumberedSlot | IndexedSlot | Hole>,
    endsAtGap = false,
  ): AsyncGenerator<UncertainLogEntry> {
    for await (const found of slots) {
      const applied = 'applied' in found ? found.applied : null;
      if (endsAtGap && applied !== null && applied.firstIndex > next) return;
      if (isHole(found)) throw await unreadable(found.reason);
      if (applied === null || applied.lastIndex < next) continue;
      const first = next;
      next = jumps.resume(applied.lastIndex + 1);
      yield* await entriesIn(replica, found, applied, first);
    }
  }

  yield* read(indexedSlots(replica, next), true);
  const { slot: indexedSlot } = commands.storedThrough;
  if (next <= commands.lastIndex && replica.isUntruncated)
    yield* read(numberedSlots(replica, new Metadata(), Math.max(indexedSlot, replica.snapshotHead.slot)));
  if (next <= commands.lastIndex)
    throw await unreadable(
      replica.logDamage ?? "a peer's snapshot has skipped it at this replica, or its index is lost",
    );
  if (indexedSlot < replica.committedThrough) {
    const metadata = await replica.readLatestMetadata();
    if (metadata === null) throw await unreadable(replica.logDamage ?? 'the snapshot is damaged or missing');
    yield* read(numberedSlots(replica, metadata));
  }
  if (replica.whyIncomplete !== null) throw await unreadable(replica.whyIncomplete);
}

/** A record of the index, with what the log has of its slot. */
type IndexedSlot = (SourceSlot | Hole) & { readonly applied: AppliedSlot };

/** The slots with the commands from this one on, as far as the index has them. */
async function* indexedSlots(replica: ClosedReplica, fromIndex: number): AsyncGenerator<IndexedSlot> {
  const commands = await replica.openCommandIndex();
  for (let index = fromIndex; (index = Math.max(index, commands.firstIndex)) <= commands.lastIndex;) {
    const page = [...(await commands.slotsFrom(index))];
    const [first, last] = [page[0], page.at(-1)];
    if (first === undefined || last === undefined) return;
    for await (const found of replica.slots(first.slot, last.slot)) {
      const throughSlot = isHole(found) ? found.throughSlot : found.slot;
      while (page[0] !== undefined && page[0].slot <= throughSlot)
        yield { ...found, applied: page.shift() as AppliedSlot };
    }
    index = last.lastIndex + 1;
  }
}
