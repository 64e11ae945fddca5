/**
 * Log catch-up: answers the `fetch` messages of lagging replicas with chosen values from the log, one page at a time.
 * If the requested slots are truncated, it answers with `cut` (the wire name for "truncated"), and the peer needs a
 * snapshot.
 *
 * Only slots through `driver.chosenThrough`, the commit index recorded on disk, are sent. Above it, the log may hold
 * values that were accepted but never chosen. (Safety rule S4 of PROTOCOL.md: one value for each slot and ballot.)
 */
import type { Message, ReplicaId, Slot } from '@kvd/paxos';
import { PAGE_BYTES_MAX, PAGE_ENTRIES_MAX } from '@kvd/protocol';
import type { LogDriver } from './log-driver.js';
import type { LogStore } from '../ports.js';

export interface CatchUpHandler {
  send(to: ReplicaId, message: Message): void;
  /** Asks the Paxos core to write its current commit index to the log. */
  persistChosenThrough(): void;
  onReadFailure(error: Error): void;
}

interface FetchRange {
  readonly fromSlot: Slot;
  readonly throughSlot: Slot;
}

export class CatchUpServer {
  /** The latest request of each peer. Earlier ones are superseded. */
  private readonly waiting = new Map<ReplicaId, FetchRange>();
  private reading = false;

  constructor(
    private readonly log: Pick<LogStore, 'read'>,
    private readonly driver: LogDriver,
    /** The commit index in memory, which may be ahead of the one on disk. */
    private readonly chosenThrough: () => Slot,
    private readonly handler: CatchUpHandler,
  ) {}

  serve(to: ReplicaId, fromSlot: Slot, throughSlot: Slot): void {
    const { driver } = this;
    if (fromSlot <= driver.truncatedThrough) {
      this.handler.send(to, { type: 'cut', cutThrough: driver.truncatedThrough });
      return;
    }
    if (fromSlot > driver.chosenThrough || driver.hasFailed) {
      // The slot is known to be chosen, but may not be in the log yet. Once chosenThrough is written, the next request
      // can be served.
      if (fromSlot <= this.chosenThrough()) this.handler.persistChosenThrough();
      this.respond(to, []);
      return;
    }
    this.waiting.set(to, { fromSlot, throughSlot });
    this.readNext();
  }

  private readNext(): void {
    const next = this.waiting.entries().next();
    if (this.reading || next.done) return;
    const [to, range] = next.value;
    this.waiting.delete(to);
    this.reading = true;
    const through = Math.min(
      range.throughSlot,
      this.driver.chosenThrough,
      range.fromSlot + PAGE_ENTRIES_MAX - 1,
    );
    this.log.read(range.fromSlot, through, PAGE_BYTES_MAX, (error, entries) => {
      this.reading = false;
      if (error && this.driver.hasFailed) {
        // The log is closed, so nothing can be read from it now.
        this.respond(to, []);
      } else if (error) {
        this.handler.onReadFailure(error);
        this.onUnreadable(to, range.fromSlot);
      } else {
        this.respond(
          to,
          entries.map(({ slot, value }) => ({ slot, value })),
        );
      }
      this.readNext();
    });
  }

  /**
   * Reports an unreadable slot to a peer as truncated. Otherwise a peer that knows no other replica ahead of it would
   * retry forever.
   */
  onUnreadable(to: ReplicaId, slot: Slot): void {
    this.handler.send(to, { type: 'cut', cutThrough: slot });
  }

  private respond(to: ReplicaId, entries: Extract<Message, { type: 'chosen' }>['entries']): void {
    this.handler.send(to, { type: 'chosen', entries, chosenThrough: this.chosenThrough() });
  }
}
