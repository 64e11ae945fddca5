/**
 * Reads the events that the log has, for events(). A reader that keeps up gets them from memory. Any other scans the log from the
 * slot of its next command, because events always follow their command. Positions, waiting and errors are those of entry-reader.ts.
 */
import { compareLeaders, decodeBatch, type LogHandle, NO_LEADER, UnrepairedError } from '@kvd/log-core';
import type { Slot, SlotEntry } from '@kvd/paxos';
import { checkOptionNames, decodeAs, KvdError, supports } from '@kvd/protocol';
import type { EncodedEvents } from '@kvd/protocol/machine';
import type { EventsOptions } from '../api.js';
import { AWAITS_UPGRADE } from '../events/outbox.js';
import { EventSequence } from '../events/published-events.js';
import { foreignPositionError } from '../metadata/index-jumps.js';
import type { MachineState } from '../state/machine-state.js';
import { readSlots } from '../requests.js';
import { entryCodec, isEventsEntry } from '../wire.js';
import { compactedError, type EntryReader, holeError, type Reading, unreadable } from './entry-reader.js';

export class EventReader {
  constructor(
    private readonly log: LogHandle,
    private readonly state: Pick<
      MachineState,
      'appliedThrough' | 'commands' | 'driver' | 'metadata' | 'recentEvents'
    >,
    private readonly entries: EntryReader,
  ) {}

  /** Yields the commands that are at hand together. @param checkOpen throws once the log is closed */
  async *read(options: EventsOptions, checkOpen: () => void): AsyncGenerator<readonly EncodedEvents[]> {
    const { state } = this;
    checkOptionNames('events()', options, ['from', 'follow', 'signal']);
    const { from, follow = true } = options;
    const lastIndex = follow
      ? Number.POSITIVE_INFINITY
      : Math.max(state.metadata.publishedIndex, state.driver.outbox.lastIndex);
    if (!follow && lastIndex > 0 && !supports(this.log.cluster.version, 'events'))
      throw new KvdError('KVD_LEVEL_TOO_LOW', AWAITS_UPGRADE);
    using _reader = state.recentEvents.addReader();
    const reading = await this.entries.begin('events()', options, checkOpen);
    let mustBeginAtFirst = from === undefined;
    let next = reading.firstIndex;
    let scan: AsyncGenerator<readonly EncodedEvents[], number> | null = null;
    for (next = this.resume(next); next <= lastIndex; next = this.resume(next)) {
      const isPublished = (): boolean =>
        next <= state.metadata.publishedIndex && (!follow || this.log.trust.isConfirmed);
      await reading.waitFor(() => isPublished() || state.metadata.jumps.isLost(next));
      reading.check();
      next = this.resume(next);
      if (!isPublished()) continue;
      let commands = state.recentEvents.from(next);
      if (commands.length > 0) scan = null;
      else {
        scan ??= this.scan(next, reading);
        const step: IteratorResult<readonly EncodedEvents[], number> = await scan
          .next()
          .finally(reading.check);
        if (step.done === true) {
          scan = null;
          if (mustBeginAtFirst) next = Math.max(next, step.value + 1);
          else if (step.value >= next) throw this.lossError(next, step.value);
          continue;
        }
        commands = step.value;
      }
      mustBeginAtFirst = false;
      next = (commands.at(-1) as EncodedEvents).index + 1;
      yield next > lastIndex ? commands.filter(({ index }) => index <= lastIndex) : commands;
    }
  }

  /** A recovery with `skip` has changed the events of earlier commands too. @throws KvdError KVD_COMPACTED */
  private resume(from: number): number {
    const { jumps } = this.state.metadata;
    if (from > jumps.rewrittenThrough) return jumps.resume(from);
    throw foreignPositionError(
      from,
      `a point-in-time recovery to index ${jumps.rewrittenThrough} has skipped commands`,
    );
  }

  private lossError(index: number, lostThrough: number): KvdError {
    return index < this.state.commands.firstIndex
      ? compactedError(index, this.state.commands.firstIndex, this.state.metadata.jumps)
      : holeError(index, 'this replica has no copy of the events that follow', lostThrough + 1);
  }

  /**
   * Yields the events from this command on, as far as they are published now. Returns the last command whose events it cannot find,
   * or 0. It begins at a slot with applied commands, whose batch has taken effect. So it can tell which later ones have (S6).
   */
  private async *scan(from: number, reading: Reading): AsyncGenerator<readonly EncodedEvents[], number> {
    const { publishedIndex } = this.state.metadata;
    const lastSlot = Math.max(this.log.slots.chosenThrough, this.state.appliedThrough);
    const sequence = new EventSequence(from - 1);
    let leader = NO_LEADER;
    let slot = await this.entries.readableSlotFrom(from, 0, reading);
    while (slot !== null && slot <= lastSlot && sequence.through < publishedIndex) {
      const page = await this.readPage(slot, lastSlot, sequence.through + 1, reading);
      const commands: EncodedEvents[] = [];
      let lostThrough = 0;
      for (const { value } of page) {
        const batch = value.type === 'batch' ? decodeBatch(value.bytes) : null;
        if (batch === null || compareLeaders(batch.ballot, leader) < 0) continue;
        leader = batch.ballot;
        for (const bytes of batch.commands) {
          const entry = isEventsEntry(bytes) ? decodeAs(entryCodec, bytes, 'entry') : null;
          const found = entry?.type === 'events' && lostThrough === 0 ? sequence.add(entry) : [];
          if ('lostThrough' in found) ({ lostThrough } = found);
          else for (const command of found) commands.push(command);
        }
      }
      if (commands.length > 0) yield commands;
      if (lostThrough > 0) return lostThrough;
      slot =
        page.length > 0
          ? (page.at(-1) as SlotEntry).slot + 1
          : await this.entries.readableSlotFrom(sequence.through + 1, slot, reading);
    }
    return sequence.through < publishedIndex ? publishedIndex : 0;
  }

  /** Consecutive slots. None if the first was truncated, or is in a hole. @throws KvdError */
  private async readPage(
    slot: Slot,
    lastSlot: Slot,
    index: number,
    { waitFor }: Reading,
  ): Promise<readonly SlotEntry[]> {
    const { slots, loop } = this.log;
    const isGone = (): boolean => slot <= slots.deletingThrough || slots.holeThrough(slot) !== null;
    if (slot > slots.durableChosenThrough) {
      slots.persistChosenThrough();
      loop.drainAtEndOfTurn();
    }
    await waitFor(() => slot <= slots.durableChosenThrough);
    while (!isGone()) {
      const through = Math.min(lastSlot, slots.durableChosenThrough);
      try {
        const page = await readSlots(slots, slot, through);
        return page.filter((entry, at) => entry.slot === slot + at);
      } catch (cause) {
        if (!isGone() && !(cause instanceof UnrepairedError)) throw unreadable(index, cause);
        await waitFor(() => !slots.awaitsRepair(slot));
      }
    }
    return [];
  }
}
