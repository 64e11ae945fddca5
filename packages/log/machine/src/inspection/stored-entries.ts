/**
 * Reads the committed commands of a closed replica. Those that follow the snapshot, or the initial state, are numbered as
 * a replay would number them. Those that precede the snapshot are found through the command index, as by entries().
 */
import type { Slot, SlotEntry } from '@kvd/paxos';
import { KvdError } from '@kvd/protocol';
import type { LogEntry } from '../api.js';
import { appliedCommandsOf, holeError } from '../calls/entry-reader.js';
import { createNumberer } from '../recovery/offline-applier.js';
import type { CommandIndex } from '../state/command-index.js';
import type { AppliedSlot } from '../state/index-records.js';
import { Metadata } from '../state/metadata.js';
import { decodeValue } from '../values.js';
import { type ClosedReplica, type Gap, isGap } from './closed-replica.js';

/** @throws KvdError KVD_COMPACTED; KVD_STORAGE at the first command that is damaged */
export async function* readStoredEntries(replica: ClosedReplica, from?: number): AsyncGenerator<LogEntry> {
  const commands = await replica.openCommandIndex();
  const firstIndex = replica.isUntruncated ? 1 : commands.firstIndex;
  const reader = new StoredEntryReader(replica, commands, from ?? firstIndex);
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
  if (replica.logDamage !== null) throw await reader.unreadable(replica.logDamage);
}

class StoredEntryReader {
  constructor(
    private readonly replica: ClosedReplica,
    private readonly commands: CommandIndex,
    /** The command to deliver next. */
    public next: number,
  ) {}

  async *numbered(metadata: Metadata, throughSlot: Slot): AsyncGenerator<LogEntry> {
    const number = createNumberer(metadata, this.replica.files);
    for await (const found of this.replica.slots(metadata.head.slot + 1, throughSlot)) {
      if (isGap(found)) throw await this.unreadable(found.reason);
      const applied = number(found);
      if (applied !== null) yield* this.entriesIn(applied, found);
    }
  }

  /** Ends before the first command that is unindexed. */
  async *indexed(): AsyncGenerator<LogEntry> {
    for await (const { applied, found } of this.indexedSlots(this.next)) {
      if (applied.firstIndex > this.next) break;
      if (isGap(found)) throw await this.unreadable(found.reason);
      yield* this.entriesIn(applied, found);
    }
  }

  /** The error has `nextIndex` if later commands can still be numbered. */
  async unreadable(reason: string): Promise<KvdError> {
    if (this.next <= this.commands.lastIndex) return holeError(this.next, reason, await this.nextReadable());
    return new KvdError('KVD_STORAGE', `command ${this.next} cannot be read: ${reason}`);
  }

  private async nextReadable(): Promise<number> {
    for await (const { applied, found } of this.indexedSlots(this.next + 1))
      if (!isGap(found)) return Math.max(applied.firstIndex, this.next + 1);
    return this.commands.lastIndex + 1;
  }

  /** The slots with the commands from this one on, as far as the index has them, each with what the log has of it. */
  private async *indexedSlots(
    fromIndex: number,
  ): AsyncGenerator<{ readonly applied: AppliedSlot; readonly found: SlotEntry | Gap }> {
    const { replica, commands } = this;
    for (let index = fromIndex; (index = Math.max(index, commands.firstIndex)) <= commands.lastIndex; ) {
      const page = [...(await commands.slotsFrom(index))];
      const [first, last] = [page[0], page.at(-1)];
      if (first === undefined || last === undefined) return;
      for await (const found of replica.slots(first.slot, last.slot)) {
        const throughSlot = isGap(found) ? found.throughSlot : found.slot;
        while (page[0] !== undefined && page[0].slot <= throughSlot)
          yield { applied: page.shift() as AppliedSlot, found };
      }
      index = last.lastIndex + 1;
    }
  }

  private *entriesIn(applied: AppliedSlot, { value }: SlotEntry): Generator<LogEntry> {
    const { firstIndex, lastIndex, timeMs, version } = applied;
    if (lastIndex < this.next) return;
    if (value.type !== 'batch')
      throw new KvdError('KVD_STORAGE', `slot ${applied.slot} of the log has no commands`);
    for (const bytes of appliedCommandsOf(applied, value.bytes).slice(this.next - firstIndex))
      yield { index: this.next++, timeMs, version, command: decodeValue(bytes) };
  }
}
