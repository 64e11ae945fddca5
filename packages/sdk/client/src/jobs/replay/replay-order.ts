/**
 * The outcomes of a job in the order of its history, and which of them the handler receives next. Replayed and new outcomes
 * take the same path, which is why a replay sees what the first run saw. No I/O.
 *
 * Rule H2: the handler receives one outcome at a time: the earliest that one of its calls wants.
 */
import type { Call } from './call.js';

/** The call that an outcome belongs to. */
export interface Receiver {
  /** Undefined for a request to cancel. */
  readonly call?: Call;
  /** False for a wait that is canceled, or is behind one. `offer()` must be called again when that changes. */
  isWanted(): boolean;
  receive(): void;
}

export interface Outcome {
  index: number;
  readonly name: string;
  readonly type: 'step' | 'wait';
  /** False if a handler may pass over it: a released worker wrote it, or a retry has reopened something before it. */
  readonly isRequired: boolean;
  /** Set once the handler has made the call. */
  receiver: Receiver | undefined;
  state: 'held' | 'offered' | 'gone';
}

export class ReplayOrder {
  private readonly outcomes: Outcome[] = [];
  /** The outcomes that their calls may want. The earliest is last. */
  private readonly offered: Outcome[] = [];
  /** The outcomes before this index have their calls, or were passed over. */
  private passed = 0;
  /** The index after the latest outcome that the handler has received. */
  received = 0;
  /** The index after the outcomes that earlier runs have stored, and after the last step among them. */
  readonly stored = { outcomes: 0, steps: 0 };

  get isReplaying(): boolean {
    return this.received < this.stored.outcomes;
  }

  /** True if the handler has yet to receive a step of an earlier run. */
  get isReplayingSteps(): boolean {
    return this.received < this.stored.steps;
  }

  get length(): number {
    return this.outcomes.length;
  }

  append(name: string, type: Outcome['type'], isRequired: boolean): Outcome {
    const outcome = { ...this.unordered(name), index: this.outcomes.length, type, isRequired };
    this.outcomes.push(outcome);
    return outcome;
  }

  /** Puts a wait at the end, or directly ahead of `successor`, which no received outcome may follow. It has to be offered again. */
  move(outcome: Outcome, successor?: Outcome): Outcome {
    if (successor === undefined) {
      outcome.state = 'gone';
      return this.append(outcome.name, outcome.type, true);
    }
    const { outcomes, offered, stored } = this;
    const [from, to] = [outcome.index, successor.index];
    if (outcome.state === 'offered') offered.splice(offered.indexOf(outcome), 1);
    outcome.state = 'held';
    outcomes.copyWithin(to + 1, to, from)[to] = outcome;
    for (let index = to; index <= from; index += 1) (outcomes[index] as Outcome).index = index;
    if (to < stored.outcomes && stored.outcomes <= from) stored.outcomes += 1;
    return outcome;
  }

  /** An outcome without a place, which precedes all others. */
  unordered(name: string): Outcome {
    return { index: -1, name, type: 'step', isRequired: false, receiver: undefined, state: 'held' };
  }

  offer(outcome: Outcome, receiver = outcome.receiver): void {
    outcome.receiver = receiver;
    if (outcome.state !== 'held') return;
    outcome.state = 'offered';
    // A binary search, because a handler may replay thousands of calls concurrently.
    let low = 0;
    let high = this.offered.length;
    while (low < high) {
      const middle = (low + high) >>> 1;
      if ((this.offered[middle] as Outcome).index > outcome.index) low = middle + 1;
      else high = middle;
    }
    this.offered.splice(low, 0, outcome);
  }

  /** The outcome that the handler receives next, if any. */
  get next(): Outcome | undefined {
    for (let outcome = this.offered.at(-1); outcome !== undefined; outcome = this.offered.at(-1)) {
      if (outcome.state === 'offered' && outcome.receiver?.isWanted() === true) return outcome;
      this.offered.pop();
      if (outcome.state === 'offered') outcome.state = 'held';
    }
    return undefined;
  }

  /** `outcome` must be `next`. Only a wait passes over the outcomes before it for good, because a step may be a new one. */
  deliver(outcome: Outcome): void {
    this.offered.pop();
    outcome.state = 'gone';
    this.received = Math.max(this.received, outcome.index + 1);
    if (outcome.type === 'wait') this.passed = Math.max(this.passed, outcome.index);
    outcome.receiver?.receive();
  }

  /** True if an outcome that the handler has not passed over lacks its call. */
  get hasUnclaimed(): boolean {
    return this.outcomes.slice(this.received).some(({ receiver }) => receiver === undefined);
  }

  /** The first outcome before this index whose call the handler has not made, among those that `matters` selects. */
  firstMissing(before: number, matters: (outcome: Outcome) => boolean): Outcome | undefined {
    while (this.outcomes[this.passed]?.receiver !== undefined) this.passed += 1;
    for (let index = this.passed; index < before; index += 1) {
      const outcome = this.outcomes[index] as Outcome;
      if (outcome.receiver === undefined && matters(outcome)) return outcome;
      // The handler may still ask for an outcome that is not required, but nothing has to wait for it.
      if (
        index === this.passed &&
        (outcome.receiver !== undefined || (!outcome.isRequired && outcome.type === 'step'))
      )
        this.passed += 1;
    }
    return undefined;
  }
}
