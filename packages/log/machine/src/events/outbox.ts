/**
 * The events that the machine has emitted, until the log has them (MACHINE.md, "Events").
 *
 * Rule E1: the outbox has the events of every command of the machine that the log does not have yet.
 * Why it holds: it changes only together with the machine. A snapshot has both, and a restore replaces both.
 */
import { type EncodedEvents, EventWriter, NOT_DATA } from '@kvd/protocol/machine';

export const AWAITS_UPGRADE =
  'events wait until all members run release 0.12.0 or later, and the upgrade is final (kvctl upgrade finalize)';

export class Outbox {
  /** In ascending order. */
  pending: EncodedEvents[] = [];
  bytes = 0;
  /** The last command that the machine has finished. */
  index = 0;
  /** True once this machine is known to emit events. */
  isUsed = false;
  /** True while a crash has left the machine's own storage with commands whose events may be missing here (E5). */
  isIncomplete = false;
  /** True while apply() runs. */
  isOpen = false;
  /** The events of the command that is being applied. */
  readonly emitted = new EventWriter();
  /** Called before each event is taken. */
  onEmit: (() => void) | null = null;
  /** Counts the restores. */
  generation = 0;

  /** The `emit` of an ApplyContext. */
  readonly emit = (event: unknown): void => {
    if (!this.isOpen) throw new TypeError('emit() can be called only while apply() runs');
    this.isUsed = true;
    this.onEmit?.();
    this.emitted.add(event);
  };

  constructor() {
    Object.assign(this.emit, { [NOT_DATA]: true });
  }

  /** The last command with pending events, or 0. */
  get lastIndex(): number {
    return this.pending.at(-1)?.index ?? 0;
  }

  /** Ends a command that has emitted events. Rule E2: a rejected command has none. */
  endCommand(index: number, timeMs: number, isAccepted: boolean): void {
    const bytes = this.emitted.finish();
    if (!isAccepted) return;
    this.pending.push({ index, timeMs, bytes });
    this.bytes += bytes.length;
  }

  /** Called when the log has the events of the commands through this one. */
  dropThrough(index: number): void {
    const end = this.pending.findIndex((command) => command.index > index);
    for (const { bytes } of this.pending.splice(0, end < 0 ? this.pending.length : end))
      this.bytes -= bytes.length;
  }

  /** Continues with a machine that has the commands through `index`. */
  reset(index: number, pending: EncodedEvents[]): void {
    this.index = index;
    this.emitted.count = 0;
    this.pending = pending;
    this.bytes = pending.reduce((sum, { bytes }) => sum + bytes.length, 0);
    this.isUsed ||= pending.length > 0;
    this.isIncomplete = false;
    this.generation += 1;
  }
}
