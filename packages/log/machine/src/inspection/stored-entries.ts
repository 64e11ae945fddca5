/**
 * Reads the committed commands of a closed replica. Those that follow the snapshot, or the initial state, are numbered as
 * a replay would number them. Those that precede the snapshot are found through the command index, as by entries().
 */
import type { Slot, LogEntry as SlotEntry } from '@kvd/paxos';
import { KvdError } from '@kvd/protocol/base';
import type { LogEntry } from '../api.js';
import { appliedCommandsOf } from '../calls/entry-reader.js';
import { createNumberer } from '../recovery/offline-applier.js';
import type { CommandIndex } from '../state/command-index.js';
import type { AppliedSlot } from '../state/index-files.js';
import type { Metadata } from '../state/metadata.js';
import { decodeValue } from '../values.js';
import { type ClosedReplica, isGap } from './closed-replica.js';

/** @throws KvdError KVD_COMPACTED; KVD_STORAGE at the first command that is damaged */
export async function* readStoredEntries(replica: ClosedReplica, from?: number): AsyncGenerator<LogEntry> {
  const commands = await replica.openCommandIndex();
  const initial = replica.initialMetadata();
  const firstIndex = initial === null ? commands.firstIndex : 1;
  const reader = new StoredEntryReader(replica, commands, from ?? firstIndex);
  if (reader.next < firstIndex && replica.logDamage === null)
    throw new KvdError(
      'KVD_COMPACTED',
      `command ${from} is no longer in this replica's log, which begins at index ${firstIndex}; the option retainBytes keeps more`,
    );
  const { snapshot, snapshotHead } = replica;
  if (initial !== null && reader.next < commands.firstIndex)
    yield* reader.numbered(initial, snapshotHead.slot);
  yield* reader.indexed();
  const metadata = (await snapshot?.readMetadata()) ?? replica.initialMetadata();
  if (metadata === null) throw reader.unreadable(replica.logDamage ?? 'the snapshot is damaged or missing');
  yield* reader.numbered(metadata, replica.committedThrough);
  if (replica.logDamage !== null) throw reader.unreadable(replica.logDamage);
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
      if (isGap(found)) throw this.unreadable(found.reason);
      const applied = number(found);
      if (applied !== null) yield* this.entriesIn(applied, found);
    }
  }

  async *indexed(): AsyncGenerator<LogEntry> {
    const { replica, commands } = this;
    while (this.next <= commands.lastIndex) {
      const page = this.next < commands.firstIndex ? [] : await commands.slotsFrom(this.next);
      const [first] = page;
      if (first === undefined)
        throw this.unreadable(replica.logDamage ?? 'both copies of the index of the commands are damaged');
      for await (const found of replica.slots(first.slot, (page.at(-1) ?? first).slot)) {
        const applied = page.find(({ slot }) => slot >= found.slot) as AppliedSlot;
        if (!isGap(found) && applied.slot === found.slot) yield* this.entriesIn(applied, found);
        else if (isGap(found) && applied.slot <= found.throughSlot)
          throw this.unreadable(`${found.reason}; the next batch begins at index ${applied.lastIndex + 1}`);
      }
    }
  }

  unreadable(reason: string): KvdError {
    return new KvdError('KVD_STORAGE', `command ${this.next} cannot be read: ${reason}`);
  }

  private *entriesIn(applied: AppliedSlot, { value }: SlotEntry): Generator<LogEntry> {
    const { firstIndex, lastIndex, timeMs, version } = applied;
    if (lastIndex < this.next) return;
    if (value.type !== 'batch') throw this.unreadable(`slot ${applied.slot} of the log has no commands`);
    for (const bytes of appliedCommandsOf(applied, value.bytes).slice(this.next - firstIndex))
      yield { index: this.next++, timeMs, version, command: decodeValue(bytes) };
  }
}
