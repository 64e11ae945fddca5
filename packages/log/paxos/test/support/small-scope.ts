/**
 * A model small enough for exhaustive model checking: three acceptors, two proposers and two slots (2 and 3; slot 1
 * holds the initial configuration). Acceptor, Learner, Outbox, PromiseSet and the quorum code are the real
 * implementations. The proposers (which may send a message whenever some set of received responses allows it), the
 * network and the disks are simple stand-ins.
 *
 * The network is the set of all messages ever sent. Each may arrive at any time, any number of times, or never, so
 * loss, duplication and reordering are unbounded. Ballots (one per proposer), crashes and disk losses are bounded.
 * Acceptors are symmetric, so states that differ only in their order count as one.
 */
import { compareBallots } from '../../src/ballot.js';
import { isPhase1Quorum, isPhase2Quorum, type Votes } from '../../src/configuration.js';
import { Acceptor } from '../../src/acceptor.js';
import { Learner } from '../../src/learner.js';
import { PromiseSet } from '../../src/safe-value.js';
import type { Ballot, Configuration, Identity, Slot, Value } from '../../src/types.js';
import { ballot, configuration, identity } from './literals.js';
import {
  describe,
  nameOf,
  Replicas,
  type Accepted,
  type Broadcast,
  type List,
  type Promised,
  type ReplicaParts,
  type SlotValue,
} from './model-replicas.js';

const FIRST: Slot = 2;
const BALLOTS: readonly Ballot[] = [ballot(1, 1), ballot(2, 2)];
const CONFIGURATION = configuration([1, 2, 3]);
/** The first and second preferred value of each ballot's proposer. */
const LIKED: readonly (readonly string[])[] = [
  ['x', 'z'],
  ['y', 'z'],
];
/** More than half the size of a promise page. */
const LARGE_BYTES = 600_000;
const ACTORS = [0, 1, 2] as const;
const NOTHING: readonly SlotValue[] = [];

/** The production components that a test may replace with broken ones. */
export interface Parts extends ReplicaParts {
  readonly promiseSet: typeof PromiseSet;
  readonly isPhase1Quorum: (configuration: Configuration, votes: Votes) => boolean;
  /** `votes` are passed as received, including duplicates. */
  readonly isPhase2Quorum: (configuration: Configuration, votes: readonly Identity[]) => boolean;
  /** How many values a proposer sends in one slot at one ballot. */
  readonly valuesPerSlot: number;
}

export const REAL: Parts = {
  acceptor: Acceptor,
  learner: Learner,
  promiseSet: PromiseSet,
  isPhase1Quorum,
  isPhase2Quorum: (on, votes) => isPhase2Quorum(on, toVotes(votes)),
  leavesBeforeSync: () => false,
  valuesPerSlot: 1,
};

/** Maps each replica to the incarnation that voted. If several voted, the earliest counts as received last. */
export function toVotes(votes: readonly Identity[]): Votes {
  const byLife = votes.toSorted((a, b) => (a.incarnation < b.incarnation ? 1 : -1));
  return new Map(byLife.map(({ replicaId, incarnation }) => [replicaId, incarnation]));
}

export interface Bounds {
  readonly slots: 1 | 2;
  readonly crashes: number;
  readonly wipes: number;
  /** Whether leaders announce chosen slots, and replicas learn and fetch them. */
  readonly learning: boolean;
  /** Whether values are so large that a promise page holds only one. */
  readonly pages: boolean;
  /** Whether an acceptor responds to a repeated prepare, with its state at that time. */
  readonly answersAgain: boolean;
}

export interface State {
  /** The record number of each acceptor. */
  readonly records: readonly [number, number, number];
  /** A bit for each broadcast that was sent. */
  readonly sent: number;
  readonly crashes: number;
  readonly wipes: number;
}

export interface Step {
  /** The index of the acceptor; -1 for a proposer. */
  readonly actor: number;
  readonly action: string;
  readonly state: State;
  /** The values that a replica learned as chosen in this step. */
  readonly learned: readonly SlotValue[];
}

interface Chosen extends SlotValue {
  readonly ballot: Ballot;
}

export class Model {
  readonly initial: State;
  readonly replicas: Replicas;
  private readonly slots: readonly Slot[];
  private readonly broadcasts: readonly Broadcast[];
  /** For each ballot, the bits of its accepts. */
  private readonly acceptBits: readonly number[];
  private readonly descriptions: readonly string[];
  private readonly acceptsMemo = new Map<number, ListsMemo<readonly number[]>>();
  private readonly chosenMemo = new ListsMemo<readonly Chosen[]>();
  private readonly claimsMemo = new Map<readonly Chosen[], Map<number, number>>();

  constructor(
    private readonly parts: Parts,
    private readonly bounds: Bounds,
  ) {
    this.slots = bounds.slots === 1 ? [FIRST] : [FIRST, FIRST + 1];
    this.broadcasts = allBroadcasts(this.slots);
    this.descriptions = this.broadcasts.map(describe);
    this.acceptBits = BALLOTS.map((of) =>
      this.bitsOf((one) => one.type === 'accept' && compareBallots(one.ballot, of) === 0),
    );
    this.replicas = new Replicas(parts, {
      slots: this.slots,
      values: new Map(['x', 'y', 'z'].map((name) => [name, valueOf(name, bounds.pages ? LARGE_BYTES : 1)])),
      initialConfigurations: [{ slot: 1, configuration: CONFIGURATION }],
      broadcasts: this.broadcasts,
      answersAgain: bounds.answersAgain,
    });
    const { fresh } = this.replicas;
    const sent = this.bitsOf((broadcast) => broadcast.type === 'prepare');
    this.initial = { records: [fresh, fresh, fresh], sent, crashes: 0, wipes: 0 };
  }

  /** Symmetry reduction: two states are equal if they differ only in the order of their acceptors. */
  canonical(state: State): State {
    const { 0: a, 1: b, 2: c } = state.records;
    if (a <= b && b <= c) return state;
    const lowest = Math.min(a, b, c);
    const highest = Math.max(a, b, c);
    return withRecords(state, [lowest, a + b + c - lowest - highest, highest]);
  }

  keyOf(state: State): string {
    const { records, sent, crashes, wipes } = this.canonical(state);
    return `${records[0]},${records[1]},${records[2]},${sent},${crashes},${wipes}`;
  }

  /** All transitions that are possible from `state`. */
  steps(state: State): Step[] {
    const steps: Step[] = [];
    for (let proposer = 0; proposer < BALLOTS.length; proposer++) this.proposerSteps(state, proposer, steps);
    const audible = state.sent | this.claims(state);
    for (const actor of ACTORS) {
      this.messageSteps(state, actor, audible, steps);
      this.diskSteps(state, actor, steps);
    }
    return steps;
  }

  /** The chosen values: a phase-2 quorum accepted them at one ballot. */
  chosen({ records }: State): readonly Chosen[] {
    const a = this.replicas.acceptedOf(records[0]);
    const b = this.replicas.acceptedOf(records[1]);
    const c = this.replicas.acceptedOf(records[2]);
    return (this.chosenMemo.row(a, b)[c.number] ??= this.countChosen([a.items, b.items, c.items]));
  }

  private messageSteps(state: State, actor: number, audible: number, steps: Step[]): void {
    const number = state.records[actor] as number;
    for (const step of this.replicas.stepsOf(number, audible)) {
      this.pushWrite(state, actor, step.to, step.action, step.learned, steps);
    }
    if (!this.bounds.learning) return;
    for (const other of ACTORS) {
      if (other === actor) continue;
      for (const step of this.replicas.fetch(number, state.records[other] as number)) {
        this.pushWrite(
          state,
          actor,
          step.to,
          `${step.action} from acceptor ${other + 1}`,
          step.learned,
          steps,
        );
      }
    }
  }

  /**
   * A pending write matters only if its replica crashes. Otherwise it is equivalent to a delayed message, which another
   * state already covers. So the number of pending writes is limited to the number of remaining crashes.
   */
  private pushWrite(
    state: State,
    actor: number,
    to: number,
    action: string,
    learned: readonly SlotValue[],
    steps: Step[],
  ): void {
    const { replicas } = this;
    steps.push({ actor, action, state: replaced(state, actor, replicas.sync(to)), learned });
    if (replicas.isSynced(to) || state.crashes === this.bounds.crashes) return;
    let waiting = 0;
    for (const other of ACTORS) if (other !== actor && !replicas.isSynced(state.records[other])) waiting += 1;
    if (waiting >= this.bounds.crashes - state.crashes) return;
    steps.push({ actor, action: `${action}, unsynced`, state: replaced(state, actor, to), learned });
  }

  private diskSteps(state: State, actor: number, steps: Step[]): void {
    const { replicas, bounds } = this;
    const { sent, crashes, wipes } = state;
    const number = state.records[actor] as number;
    const synced = replicas.sync(number);
    if (synced !== number)
      steps.push({ actor, action: 'syncs', state: replaced(state, actor, synced), learned: NOTHING });
    const restarted = replicas.restart(number);
    if (restarted !== number && crashes < bounds.crashes) {
      const { records } = replaced(state, actor, restarted);
      const next = { records, sent, crashes: crashes + 1, wipes };
      steps.push({ actor, action: 'crashes and restarts', state: next, learned: NOTHING });
    }
    if (wipes < bounds.wipes) {
      const { records } = replaced(state, actor, replicas.wipe(number));
      const next = { records, sent, crashes, wipes: wipes + 1 };
      steps.push({ actor, action: 'loses its disk', state: next, learned: NOTHING });
    }
  }

  // The proposers

  private proposerSteps(state: State, proposer: number, steps: Step[]): void {
    const { records, sent, crashes, wipes } = state;
    for (const number of this.accepts(state, proposer)) {
      const next = { records, sent: sent | (1 << number), crashes, wipes };
      steps.push({ actor: -1, action: this.descriptions[number] as string, state: next, learned: NOTHING });
    }
  }

  /** Numbers of the accepts that a proposer may send now. */
  private accepts(state: State, proposer: number): readonly number[] {
    const of = BALLOTS[proposer] as Ballot;
    const a = this.replicas.promisesOf(state.records[0], of);
    const b = this.replicas.promisesOf(state.records[1], of);
    const c = this.replicas.promisesOf(state.records[2], of);
    const sent = state.sent & (this.acceptBits[proposer] as number);
    const memo = memoized(this.acceptsMemo, sent * BALLOTS.length + proposer, () => new ListsMemo());
    return (memo.row(a, b)[c.number] ??= this.acceptsAfter([a.items, b.items, c.items], of, proposer, sent));
  }

  /** The accepts allowed by any subset of the promises made for the proposer's ballot, in slot order. */
  private acceptsAfter(
    lists: readonly (readonly Promised[])[],
    of: Ballot,
    proposer: number,
    sent: number,
  ): number[] {
    const found = new Set<number>();
    const before = this.broadcasts.flatMap((one, bit) =>
      (sent & (1 << bit)) !== 0 && 'slot' in one ? [one.slot] : [],
    );
    const last = Math.max(0, ...before);
    const promises = lists.flatMap((list, i) =>
      list.map(({ page, life }): [Identity, Promised['page']] => [identity(i + 1, life), page]),
    );
    // Tries the promises in both orders, because a broken rule may choose another value when their order
    // changes.
    for (const some of [...subsets(promises)].flatMap((list) => [list, list.toReversed()])) {
      const set = new this.parts.promiseSet(FIRST);
      for (const [from, page] of some) set.add(from, page);
      if (!this.parts.isPhase1Quorum(CONFIGURATION, set.votes())) continue;
      for (const slot of this.slots) {
        const isNext = slot === Math.max(last, set.chosenThrough, FIRST - 1) + 1;
        const times = before.filter((one) => one === slot).length;
        // S4: one value in a slot at a ballot.
        if (!isNext && (times === 0 || times >= this.parts.valuesPerSlot)) continue;
        const bound = set.mustPropose(slot);
        const values = bound
          ? [nameOf(bound.value)]
          : (LIKED[proposer] ?? []).slice(0, this.parts.valuesPerSlot);
        for (const value of values) found.add(this.acceptNumber(of, slot, value));
      }
    }
    return [...found].filter((number) => (sent & (1 << number)) === 0);
  }

  /**
   * The chosen-through messages that leaders may send. A leader knows that its own slots are chosen from the votes, and
   * the slots below them from the promises.
   */
  private claims(state: State): number {
    if (!this.bounds.learning) return 0;
    const chosen = this.chosen(state);
    const memo = memoized(this.claimsMemo, chosen, () => new Map());
    return memoized(memo, state.sent, () => this.claimsAfter(chosen, state.sent));
  }

  private claimsAfter(chosen: readonly Chosen[], sent: number): number {
    let claims = 0;
    for (const [proposer, of] of BALLOTS.entries()) {
      const accepts = sent & (this.acceptBits[proposer] as number);
      const own = this.broadcasts.flatMap((one, bit) =>
        (accepts & (1 << bit)) !== 0 && 'slot' in one ? [one.slot] : [],
      );
      for (const slot of this.slots) {
        const isKnown = own.includes(slot)
          ? chosen.some((one) => one.slot === slot && compareBallots(one.ballot, of) === 0)
          : slot < Math.max(0, ...own);
        if (!isKnown) break;
        claims |= this.bitsOf(
          (one) => one.type === 'chosen-through' && one.slot === slot && compareBallots(one.ballot, of) === 0,
        );
      }
    }
    return claims;
  }

  private countChosen(lists: readonly (readonly Accepted[])[]): Chosen[] {
    const votes = new Map<string, { chosen: Chosen; from: Identity[] }>();
    for (const [i, list] of lists.entries()) {
      for (const { slot, value, ballot: of, life } of list) {
        const key = `${slot} ${value} ${of.counter}`;
        const vote = votes.get(key) ?? { chosen: { slot, value, ballot: of }, from: [] };
        // Any message may arrive twice.
        vote.from.push(identity(i + 1, life), identity(i + 1, life));
        votes.set(key, vote);
      }
    }
    const enough = [...votes.values()].filter(({ from }) => this.parts.isPhase2Quorum(CONFIGURATION, from));
    return enough.map(({ chosen }) => chosen);
  }

  // Numbering

  private bitsOf(fits: (broadcast: Broadcast) => boolean): number {
    return this.broadcasts.reduce((bits, broadcast, bit) => (fits(broadcast) ? bits | (1 << bit) : bits), 0);
  }

  private acceptNumber(of: Ballot, slot: Slot, value: string): number {
    return this.broadcasts.findIndex(
      (one) =>
        one.type === 'accept' &&
        one.slot === slot &&
        one.value === value &&
        compareBallots(one.ballot, of) === 0,
    );
  }
}

/** Memoizes a function of one list for each of the three acceptors. */
class ListsMemo<T> {
  private readonly rows: T[][][] = [];

  /** The known results for the first two lists, indexed by the number of the third. */
  row(a: List<unknown>, b: List<unknown>): T[] {
    return ((this.rows[a.number] ??= [])[b.number] ??= []);
  }
}

function allBroadcasts(slots: readonly Slot[]): Broadcast[] {
  return BALLOTS.flatMap((of): Broadcast[] => [
    { type: 'prepare', ballot: of },
    ...slots.flatMap((slot) =>
      ['x', 'y', 'z'].map((value) => ({ type: 'accept', ballot: of, slot, value }) as const),
    ),
    ...slots.map((slot) => ({ type: 'chosen-through', ballot: of, slot }) as const),
  ]);
}

function valueOf(name: string, length: number): Value {
  const bytes = new Uint8Array(length);
  bytes[0] = name.charCodeAt(0);
  return { type: 'batch', bytes };
}

function replaced(state: State, actor: number, number: number): State {
  const { 0: a, 1: b, 2: c } = state.records;
  return withRecords(state, [actor === 0 ? number : a, actor === 1 ? number : b, actor === 2 ? number : c]);
}

/** Runs millions of times. A literal is several times faster than a spread. */
function withRecords({ sent, crashes, wipes }: State, records: State['records']): State {
  return { records, sent, crashes, wipes };
}

function memoized<K, T>(memo: Map<K, T>, key: K, compute: () => T): T {
  let value = memo.get(key);
  if (value === undefined) memo.set(key, (value = compute()));
  return value;
}

function* subsets<T>(list: readonly T[]): Generator<T[]> {
  for (let bits = 0; bits < 1 << list.length; bits++) yield list.filter((_, i) => (bits & (1 << i)) !== 0);
}
