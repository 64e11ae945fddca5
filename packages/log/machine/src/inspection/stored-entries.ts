/**
 * Reads the committed commands of a closed replica. Those that follow the snapshot, or the initial state, are numbered as
 * a replay would number them. Those that precede the snapshot are found through the command index, as by entries().
 */
import type { Slot, SlotEntry } from '@kvd/paxos';
import { KvdError } from '@kvd/protocol';
import type { UncertainLogEntry } from '../api.js';
import { holeError } from '../calls/entry-reader.js';
import type { CommandIndex } from '../command-index/command-index.js';
import { IndexJumps } from '../metadata/index-jumps.js';
import type { AppliedSlot } from '../command-index/index-records.js';
import { Metadata } from '../metadata/metadata.js';
import type { ClosedReplica } from './closed-replica.js';
import { advance, type Hole, isHole, numberedSlots, type SourceSlot } from './source.js';
import { entriesIn, unreadableFrom } from './source-entries.js';

/** @throws KvdError KVD_COMPACTED; KVD_STORAGE at the first command that is damaged, or at the end if more may follow */
export async function* readStoredEntries(
  replica: ClosedReplica,
  from?: number,
): AsyncGenerator<UncertainLogEntry> {
  const commands = await replica.openCommandIndex();
  const firstIndex = replica.isUntruncated ? 1 : commands.firstIndex;
  const jumps = await jumpsOf(replica);
  const reader = new StoredEntryReader(replica, commands, jumps, from ?? jumps.begin(firstIndex));
  if (reader.next < firstIndex && replica.logDamage === null)
    throw new KvdError(
      'KVD_COMPACTED',
      `command ${from} is no longer in this replica's log, which begins at index ${firstIndex}; the option retainBytes keeps more`,
    );
  yield* reader.indexed();
  const { slot: indexedSlot } = commands.storedThrough;
  if (reader.next <= commands.lastIndex && replica.isUntruncated)
    yield* reader.numbered(new Metadata(), Math.max(indexedSlot, replica.snapshotHead.slot));
  if (reader.next <= commands.lastIndex)
    throw await reader.unreadable(
      replica.logDamage ?? "a peer's snapshot has skipped it at this replica, or its index is lost",
    );
  if (indexedSlot < replica.committedThrough) {
    const metadata = await replica.readLatestMetadata();
    if (metadata === null)
      throw await reader.unreadable(replica.logDamage ?? 'the snapshot is damaged or missing');
    yield* reader.numbered(metadata, replica.committedThrough);
  }
  if (replica.whyIncomplete !== null) throw await reader.unreadable(replica.whyIncomplete);
}

/** The last jump may follow the snapshot. */
async function jumpsOf(replica: ClosedReplica): Promise<IndexJumps> {
  const metadata = await replica.readLatestMetadata();
  if (metadata !== null) await advance(replica, metadata);
  return metadata?.jumps ?? new IndexJumps();
}

class StoredEntryReader {
  /** The command to deliver next. */
  next: number;

  constructor(
    private readonly replica: ClosedReplica,
    private readonly commands: CommandIndex,
    private readonly jumps: IndexJumps,
    from: number,
  ) {
    this.next = jumps.resume(from);
  }

  async *numbered(metadata: Metadata, throughSlot: Slot): AsyncGenerator<UncertainLogEntry> {
    for await (const found of numberedSlots(this.replica, metadata, throughSlot)) {
      if (isHole(found)) throw await this.unreadable(found.reason);
      if (found.applied !== null) yield* await this.take(found.applied, found);
    }
  }

  /** Ends before the first command that is unindexed. */
  async *indexed(): AsyncGenerator<UncertainLogEntry> {
    for await (const { applied, found } of this.indexedSlots(this.next)) {
      if (applied.firstIndex > this.next) break;
      if (isHole(found)) throw await this.unreadable(found.reason);
      yield* await this.take(applied, found);
    }
  }

  /** The error has `nextIndex` if later commands can still be numbered. */
  async unreadable(reason: string): Promise<KvdError> {
    if (this.next <= this.commands.lastIndex) return holeError(this.next, reason, await this.nextReadable());
    return unreadableFrom(this.next, reason);
  }

  private async nextReadable(): Promise<number> {
    for await (const { applied, found } of this.indexedSlots(this.next + 1))
      if (!isHole(found)) return Math.max(applied.firstIndex, this.next + 1);
    return this.commands.lastIndex + 1;
  }

  /** The slots with the commands from this one on, as far as the index has them, each with what the log has of it. */
  private async *indexedSlots(
    fromIndex: number,
  ): AsyncGenerator<{ readonly applied: AppliedSlot; readonly found: SlotEntry | Hole }> {
    const { replica, commands } = this;
    for (let index = fromIndex; (index = Math.max(index, commands.firstIndex)) <= commands.lastIndex;) {
      const page = [...(await commands.slotsFrom(index))];
      const [first, last] = [page[0], page.at(-1)];
      if (first === undefined || last === undefined) return;
      for await (const found of replica.slots(first.slot, last.slot)) {
        const throughSlot = isHole(found) ? found.throughSlot : found.slot;
        while (page[0] !== undefined && page[0].slot <= throughSlot)
          yield { applied: page.shift() as AppliedSlot, found };
      }
      index = last.lastIndex + 1;
    }
  }

  private async take(applied: AppliedSlot, found: SourceSlot): Promise<Iterable<UncertainLogEntry>> {
    const { next } = this;
    if (applied.lastIndex < next) return [];
    this.next = this.jumps.resume(applied.lastIndex + 1);
    return entriesIn(this.replica, found, applied, next);
  }
}
