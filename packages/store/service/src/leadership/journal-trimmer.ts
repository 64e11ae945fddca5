/**
 * Enforces the retention of journals (append-only logs that applications write): proposes to delete the entries that
 * are no longer within their journal's retention. Every leader does this, and only the leader, so no client has to be
 * running for it. A journal's entries are ordinary keys: the journal's prefix followed by an increasing entry number.
 * For each journal, the state machine reports `before`: the entries below that number have expired.
 *
 * Rule: before each command, the state is queried again for the expired entries. Why: the retention may have been
 * raised since the last command.
 */
import {
  type ClusterMs,
  encodeCommand,
  errorIn,
  sortableDigits,
  NO_ORIGIN,
  type Response,
} from '@kvd/store-protocol';
import type { KvStateMachine } from '../ports.js';

const TRIM_EVERY_MS = 1_000;
/** Stored in the history as the reason for each deletion, by wrapping the command in a `noted` command. */
const REASON = 'the retention of the journal';

/** A range of a journal's entry numbers to delete with one command. `to` is exclusive. */
interface EntryRange {
  readonly prefix: string;
  readonly first: number;
  readonly to: number;
}

export class JournalTrimmer {
  private sinceLastPassMs = 0;
  /** True while a pass is in progress, that is, while a deletion is in flight. */
  private isBusy = false;
  /** The cluster time (the clock in the log) at which the current pass over all journals began. */
  private nowMs: ClusterMs = 0;
  /** The journals that this pass has yet to trim. The last one is next. */
  private remainingPrefixes: string[] = [];
  /** By prefix, the number of the first entry that may still exist. A new leader has to rediscover it. */
  private readonly firstEntryByPrefix = new Map<string, number>();

  constructor(
    private readonly state: Pick<KvStateMachine, 'expiredJournalEntries'>,
    private readonly tickMs: number,
    private readonly propose: (command: Uint8Array, done: (response: Response) => void) => void,
  ) {}

  /** Called on every tick of a leader, with the current cluster time. Starts a pass over all journals if one is due. */
  tick(nowMs: ClusterMs): void {
    this.sinceLastPassMs += this.tickMs;
    if (this.sinceLastPassMs < TRIM_EVERY_MS || this.isBusy) return;
    this.sinceLastPassMs = 0;
    this.nowMs = nowMs;
    this.remainingPrefixes = [];
    for (const { prefix, before } of this.state.expiredJournalEntries(nowMs))
      if (this.firstEntryOf(prefix) < before) this.remainingPrefixes.push(prefix);
    this.trim(Number.POSITIVE_INFINITY);
  }

  /**
   * Deletes at most `countMax` entries, then continues with the rest. The limit doubles after a success, and halves if
   * the deletion was too large. Proposes one command at a time, so that clients are not delayed.
   */
  private trim(countMax: number): void {
    const entries = this.nextRange(countMax);
    this.isBusy = entries !== null;
    if (entries === null) return;
    const { prefix, first, to } = entries;
    this.propose(journalTrimCommand(entries), (response) => {
      const error = errorIn(response);
      const count = to - first;
      if (error === null) {
        this.firstEntryByPrefix.set(prefix, to);
        this.trim(2 * count);
      } else if (error.code === 'KVD_TOO_LARGE' && count > 1) this.trim(Math.floor(count / 2));
      // For instance, the cluster is overloaded or has a new leader. The next pass retries.
      else this.isBusy = false;
    });
  }

  /**
   * Returns the entries to delete next, or null if the pass is finished. `countMax` applies only to the current
   * journal; the next one starts unlimited.
   */
  private nextRange(countMax: number): EntryRange | null {
    let limit = countMax;
    for (;;) {
      const prefix = this.remainingPrefixes.at(-1);
      if (prefix === undefined) return null;
      const first = this.firstEntryOf(prefix);
      const [expired] = this.state.expiredJournalEntries(this.nowMs, [prefix]);
      const expiredBelow = expired?.before ?? 0;
      if (first < expiredBelow) return { prefix, first, to: Math.min(expiredBelow, first + limit) };
      // This journal is done.
      this.remainingPrefixes.pop();
      limit = Number.POSITIVE_INFINITY;
    }
  }

  private firstEntryOf(prefix: string): number {
    return this.firstEntryByPrefix.get(prefix) ?? 0;
  }
}

export function journalTrimCommand({ prefix, first, to }: EntryRange): Uint8Array {
  const keyOf = (index: number): Buffer => Buffer.from(prefix + sortableDigits(index));
  const range = { from: keyOf(first), to: keyOf(to) };
  const command = encodeCommand({ type: 'delete-range', origin: NO_ORIGIN, ...range });
  return encodeCommand({ type: 'noted', principal: '', reason: REASON, command });
}
