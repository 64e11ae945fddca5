/**
 * A human-readable view of the Paxos logs on the simulated disks: the promised ballot, and the entry in each slot. The
 * web console's Paxos lessons and the playground display it. It is built by intercepting each replica's log writes.
 * Disks are identified by incarnation, the id of a data directory, which changes when the disk is wiped.
 */
import {
  compareBallots,
  formatBallot,
  type SlotEntry,
  type Persist,
  type Slot,
  type Value,
} from '@kvd/paxos';
import { decodeCommand } from '@kvd/store-protocol';
import { decodeBatch, type LogStore } from '@kvd/log-core';
import { text } from '../reference/entries.js';

/** A log entry. `value` is the value that was put, `members` for a configuration, or `empty` for a no-op. */
export interface EntryView {
  readonly slot: Slot;
  /** The ballot at which the value was accepted, or an empty string if the entry was fetched as already chosen. */
  readonly ballot: string;
  readonly value: string;
}

const MEMBERS = 'members';
export const EMPTY = 'empty';

export class DiskView {
  /** The highest ballot promised, as text such as `2.3` (round 2, replica 3). Empty if there is none. */
  promised = '';
  chosenThrough: Slot = 0;
  /** The same ballot as `promised`, in comparable form. */
  #highest: Persist['promised'];
  readonly #entries = new Map<Slot, EntryView>();

  get entries(): EntryView[] {
    return [...this.#entries.values()].sort((a, b) => a.slot - b.slot);
  }

  at(slot: Slot): EntryView | undefined {
    return this.#entries.get(slot);
  }

  /** Called when a log write has become durable. Accepting a value implies a promise for its ballot. */
  onWritten({ promised, entries, chosenThrough = 0 }: Persist): void {
    for (const ballot of [promised, ...entries.map((entry) => (entry.chosen ? undefined : entry.ballot))]) {
      if (ballot === undefined || (this.#highest && compareBallots(ballot, this.#highest) <= 0)) continue;
      this.#highest = ballot;
      this.promised = formatBallot(ballot);
    }
    for (const entry of entries) this.#entries.set(entry.slot, entryViewOf(entry));
    this.chosenThrough = Math.max(this.chosenThrough, chosenThrough);
  }
}

/** Every disk that has existed in the run, by replica incarnation. */
export class DiskViews {
  readonly #disks = new Map<string, DiskView>();
  /** For each slot and ballot, the value and the replicas that had it on disk. */
  readonly #votes = new Map<Slot, Map<string, { readonly value: string; readonly voters: Set<string> }>>();

  constructor(private readonly replicas = 3) {}

  diskOf(incarnation: string): DiskView {
    const disk = this.#disks.get(incarnation) ?? new DiskView();
    this.#disks.set(incarnation, disk);
    return disk;
  }

  /** Records all further writes to this disk. */
  observe(log: LogStore, incarnation: string): void {
    const disk = this.diskOf(incarnation);
    const write = log.write.bind(log);
    log.write = (batch, done) =>
      write(batch, (error, writeNumber) => {
        if (error === null) {
          disk.onWritten(batch);
          for (const { slot } of batch.entries) this.#count(disk.at(slot), incarnation);
        }
        done(error, writeNumber);
      });
  }

  /**
   * The values that a quorum has had on disk at the same ballot. A correct cluster has at most one. `isQuorum` is given
   * the incarnations of the disks; by default, any majority is a quorum.
   */
  chosenIn(
    slot: Slot,
    isQuorum = (voters: ReadonlySet<string>) => voters.size > this.replicas / 2,
  ): string[] {
    const votes = [...(this.#votes.get(slot)?.values() ?? [])];
    return [...new Set(votes.filter(({ voters }) => isQuorum(voters)).map(({ value }) => value))];
  }

  /** The value proposed in the slot at the ballot, or undefined if it is not on any disk yet. */
  proposedAt(slot: Slot, ballot: string): string | undefined {
    return this.#votes.get(slot)?.get(ballot)?.value;
  }

  /** Records the entry as a vote of this disk. An entry that was fetched as already chosen is not a vote. */
  #count(entry: EntryView | undefined, voter: string): void {
    if (entry === undefined || entry.ballot === '') return;
    const { slot, ballot, value } = entry;
    const votes = this.#votes.get(slot) ?? new Map<string, { value: string; voters: Set<string> }>();
    this.#votes.set(slot, votes);
    const vote = votes.get(ballot) ?? { value, voters: new Set() };
    votes.set(ballot, vote);
    vote.voters.add(voter);
  }
}

function entryViewOf({ slot, ballot, value, chosen }: SlotEntry): EntryView {
  return { slot, ballot: chosen ? '' : formatBallot(ballot), value: valueText(value) };
}

/**
 * Describes a slot's value: `empty` for a no-op, `members` for a configuration, or the batch's commands. A put is shown
 * as the value that it stores, any other command as its type.
 */
export function valueText(value: Value): string {
  if (value.type !== 'batch') return value.type === 'noop' ? EMPTY : MEMBERS;
  const commands = decodeBatch(value.bytes).commands.map(decodeCommand);
  return commands.map((command) => (command.type === 'put' ? text(command.value) : command.type)).join(', ');
}
