/**
 * Proposes to delete the entries of journals that their retention does not cover any more. Each leader does so, and
 * only it, so no client has to run for it.
 *
 * Rule: the state is asked before each command which entries are surplus.
 * Why: somebody may have raised the retention since the last one.
 */
import {
  type ClusterMs,
  encodeCommand,
  errorIn,
  journalDigits,
  NO_ORIGIN,
  type Response,
} from '@kvd/protocol';
import type { StateMachine } from '../ports.js';

const EVERY_MS = 1_000;
const REASON = 'the retention of the journal';

/** Numbers of a journal to delete at once. `to` is not one of them. */
interface Part {
  readonly prefix: string;
  readonly first: number;
  readonly to: number;
}

export class JournalTrimmer {
  private sinceMs = 0;
  private isBusy = false;
  /** The time of the round, and the prefixes of the journals that are left in it. The last one is next. */
  private nowMs: ClusterMs = 0;
  private round: string[] = [];
  /** The number of the first entry that may be there, by prefix. A new leader has to find out. */
  private readonly firsts = new Map<string, number>();

  constructor(
    private readonly state: Pick<StateMachine, 'surplusOfJournals'>,
    private readonly tickMs: number,
    private readonly propose: (command: Uint8Array, done: (response: Response) => void) => void,
  ) {}

  /** Called on every tick of a leader. `nowMs` is the time that its next batch would carry. */
  tick(nowMs: ClusterMs): void {
    this.sinceMs += this.tickMs;
    if (this.sinceMs < EVERY_MS || this.isBusy) return;
    this.sinceMs = 0;
    this.nowMs = nowMs;
    this.round = [];
    for (const { prefix, before } of this.state.surplusOfJournals(nowMs))
      if (this.firstOf(prefix) < before) this.round.push(prefix);
    this.trim(Number.POSITIVE_INFINITY);
  }

  /** Deletes at most so many entries, and then others. One command at a time, so that clients are not kept waiting. */
  private trim(most: number): void {
    const part = this.nextPart(most);
    this.isBusy = part !== null;
    if (part === null) return;
    const { prefix, first, to } = part;
    this.propose(deletionOf(part), (response) => {
      const error = errorIn(response);
      const count = to - first;
      if (error === null) {
        this.firsts.set(prefix, to);
        this.trim(2 * count);
      } else if (error.code === 'KVD_TOO_LARGE' && count > 1) this.trim(Math.floor(count / 2));
      // The cluster has too much to do, for instance, or another leader. The next round tries again.
      else this.isBusy = false;
    });
  }

  private nextPart(most: number): Part | null {
    for (let count = most; ; count = Number.POSITIVE_INFINITY) {
      const prefix = this.round.at(-1);
      if (prefix === undefined) return null;
      const first = this.firstOf(prefix);
      const [{ before } = { before: 0 }] = this.state.surplusOfJournals(this.nowMs, [prefix]);
      if (first < before) return { prefix, first, to: Math.min(before, first + count) };
      this.round.pop();
    }
  }

  private firstOf(prefix: string): number {
    return this.firsts.get(prefix) ?? 0;
  }
}

function deletionOf({ prefix, first, to }: Part): Uint8Array {
  const keyOf = (index: number): Buffer => Buffer.from(prefix + journalDigits(index));
  const range = { from: keyOf(first), to: keyOf(to) };
  const command = encodeCommand({ type: 'delete-range', origin: NO_ORIGIN, ...range });
  return encodeCommand({ type: 'noted', principal: '', reason: REASON, command });
}
