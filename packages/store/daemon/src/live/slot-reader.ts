/**
 * Reads slots from this replica's Paxos log and summarizes them as JSON for GET /v1/slots. A slot usually holds a batch
 * of client commands. The summaries omit the values that the commands write.
 */
import { setTimeout as sleep } from 'node:timers/promises';
import { formatBallot, type SlotEntry } from '@kvd/paxos';
import { commandSummary, type JsonFields } from '@kvd/store-protocol';
import { decodeBatch, type LeaderBallot, type LogStore } from '@kvd/log-core';
import { yieldToOtherStreams } from '../flow-control/stream-scheduler.js';
import { readLog } from '../storage/read-log.js';
import type { SlotTimes } from './slot-times.js';

const PAGE_BYTES = 1024 * 1024;
/** The number of slots read at a time when searching for an operation, newest first. */
const PAGE_SLOTS = 256;
/** The polling interval for a slot that is not in the log yet, and the maximum number of polls. */
const POLL_MS = 10;
const POLLS_MAX = 100;

export class SlotReader {
  readonly #log: Pick<LogStore, 'read'>;
  readonly #times: Pick<SlotTimes, 'timesOf'>;

  constructor(log: Pick<LogStore, 'read'>, times: Pick<SlotTimes, 'timesOf'>) {
    this.#log = log;
    this.#times = times;
  }

  /**
   * Returns the contents of each slot that is still in the log. A chosen value that was received from another replica
   * may be applied before it is written to the log. For such a slot, this method waits up to a second for the write.
   *
   * @param commandsMax the maximum number of commands reported per batch
   */
  async read(
    fromSlot: number,
    throughSlot: number,
    commandsMax: number,
  ): Promise<ReadonlyMap<number, JsonFields>> {
    const contents = new Map<number, JsonFields>();
    for (let polls = 0; polls <= POLLS_MAX;) {
      const nextSlot = fromSlot + contents.size;
      if (nextSlot > throughSlot) break;
      // Check before reading the log, so that a write that completes in between is found by the next iteration.
      const isBeingWritten = this.#isBeingWritten(nextSlot);
      for await (const [slot, content] of this.#describe(nextSlot, throughSlot, commandsMax))
        contents.set(slot, content);
      // At least one more slot was read, so go on without waiting.
      if (contents.size > nextSlot - fromSlot) continue;
      if (!isBeingWritten) break;
      polls += 1;
      await sleep(POLL_MS);
    }
    return contents;
  }

  /** True if the slot is known to be chosen, but is not on this replica's disk yet. */
  #isBeingWritten(slot: number): boolean {
    const times = this.#times.timesOf(slot);
    return times !== null && times.chosen !== null && times.durable === null;
  }

  async *#describe(
    fromSlot: number,
    throughSlot: number,
    commandsMax: number,
  ): AsyncGenerator<readonly [number, JsonFields]> {
    for await (const { slot, ballot, value } of this.#entries(fromSlot, throughSlot)) {
      if (value.type !== 'batch') {
        yield [slot, { slot, ballot: ballotText(ballot), value: value.type, commands: [], bytes: 0 }];
        continue;
      }
      // A batch records the ballot of the leader that built it. That is the fallback if the log entry has no ballot.
      const { ballot: batchBallot, commands, wallMs } = decodeBatch(value.bytes);
      const header = { slot, ballot: ballotText(ballot) ?? ballotText(batchBallot), value: value.type };
      const summaries = commands.slice(0, commandsMax).map(commandSummary);
      const omittedCountField =
        commands.length > summaries.length ? { moreCommands: commands.length - summaries.length } : {};
      const time = new Date(wallMs).toISOString();
      yield [slot, { ...header, time, commands: summaries, ...omittedCountField, bytes: value.bytes.length }];
    }
  }

  /**
   * Searches the slots from `newestSlot` back to `oldestSlot` for a client's write. `operation` is the id of the write,
   * made of its session and sequence number. Returns the slot, or null if the write is not found.
   */
  async findSlotOf(operation: string, newestSlot: number, oldestSlot: number): Promise<number | null> {
    if (operation === '') return null;
    for (let pageLastSlot = newestSlot; pageLastSlot >= oldestSlot; pageLastSlot -= PAGE_SLOTS) {
      const pageFirstSlot = Math.max(oldestSlot, pageLastSlot - PAGE_SLOTS + 1);
      for await (const { slot, value } of this.#entries(pageFirstSlot, pageLastSlot)) {
        if (value.type !== 'batch') continue;
        const { commands } = decodeBatch(value.bytes);
        if (commands.some((command) => commandSummary(command).operation === operation)) return slot;
      }
    }
    return null;
  }

  /** Reads one page at a time, so that requests are served in between. */
  async *#entries(fromSlot: number, throughSlot: number): AsyncGenerator<SlotEntry> {
    for (let nextSlot = fromSlot; nextSlot <= throughSlot;) {
      const page = await readLog(this.#log, nextSlot, throughSlot, PAGE_BYTES);
      if (page.length === 0) return;
      nextSlot += page.length;
      for (const entry of page) {
        yield entry;
        await yieldToOtherStreams();
      }
    }
  }
}

/** Returns null if the ballot is unknown: a value received from another replica is logged without its ballot. */
function ballotText(ballot: LeaderBallot): string | null {
  return ballot.counter === 0 ? null : formatBallot(ballot);
}
