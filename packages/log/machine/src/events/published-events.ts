/** Turns the log's entries of type `events` back into the events of commands. */
import { ChunkReader, type EncodedEvents } from '@kvd/protocol/machine';

/** The readers of a replica share the newest events, up to about this size. */
const RECENT_BYTES = 4 * 1024 * 1024;
const COMMAND_OVERHEAD_BYTES = 200;

export interface EventsEntry {
  /** The last command whose events the log had before. */
  readonly after: number;
  /** The last command whose events it has now. */
  readonly lastIndex: number;
  readonly chunk: Uint8Array;
}

/**
 * Follows the entries that have taken effect, in their order.
 *
 * Rule E4: events are delivered only if their entry continues those that were delivered before.
 * Why safe: a truncated, skipped or damaged slot then shows as a gap, and a repeated entry adds nothing.
 */
export class EventSequence {
  private readonly chunks = new ChunkReader();

  /** @param through the events of the commands through this one are not wanted */
  constructor(public through: number) {}

  /** Returns the commands that are new, or the last one whose events are missing. It keeps no view of the entry. */
  add({ after, lastIndex, chunk }: EventsEntry): readonly EncodedEvents[] | { readonly lostThrough: number } {
    const { through } = this;
    if (after > through) return { lostThrough: after };
    const commands = this.chunks.read(Buffer.from(chunk)).filter(({ index }) => index > through);
    if (lastIndex > through && commands.length === 0) return { lostThrough: lastIndex };
    this.through = Math.max(through, lastIndex);
    return commands;
  }
}

/** The newest events, for readers that keep up. They are kept only while there are readers. */
export class RecentEvents {
  private readers = 0;
  private sequence: EventSequence | null = null;
  /** Each batch has all events of the commands after `after`, through its last one. */
  private batches: { readonly after: number; readonly commands: readonly EncodedEvents[]; bytes: number }[] =
    [];
  private bytes = 0;

  addReader(): Disposable {
    this.readers += 1;
    return { [Symbol.dispose]: () => (--this.readers === 0 ? this.clear() : undefined) };
  }

  add(entry: EventsEntry): void {
    if (this.readers === 0) return;
    this.sequence ??= new EventSequence(entry.after);
    const { through: after } = this.sequence;
    const commands = this.sequence.add(entry);
    if ('lostThrough' in commands) return this.clear();
    if (commands.length === 0) return;
    const bytes = commands.reduce((sum, each) => sum + each.bytes.length + COMMAND_OVERHEAD_BYTES, 0);
    while (this.bytes > RECENT_BYTES) this.bytes -= this.batches.shift()?.bytes ?? 0;
    this.batches.push({ after, commands, bytes });
    this.bytes += bytes;
  }

  /** The next commands with events, from this index on. None if they are not here. */
  from(index: number): readonly EncodedEvents[] {
    const at = this.batches.findLastIndex(({ after }) => after < index);
    const [first, ...later] = at < 0 ? [] : this.batches.slice(at, at + 64);
    const commands = first?.commands.filter((command) => command.index >= index) ?? [];
    // A large command is a batch of its own, which a slow reader must not hold together with others.
    let bytes = first?.bytes ?? 0;
    for (const batch of later) {
      if ((bytes += batch.bytes) > RECENT_BYTES / 8) break;
      commands.push(...batch.commands);
    }
    return commands;
  }

  clear(): void {
    this.sequence = null;
    this.batches = [];
    this.bytes = 0;
  }
}
