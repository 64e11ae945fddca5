/**
 * Searches for a linearization of the operations on one group of keys (partition.ts): an order that respects real time
 * and satisfies every precondition (such as the value that a get returned). It is a depth-first search following Wing
 * and Gong (Testing and Verifying Concurrent Objects, 1993), with Lowe's memoization of configurations (Testing for
 * Linearizability, 2017).
 *
 * A step is one operation: known if it was acknowledged, open if its outcome is unknown. A way is one possible
 * execution of a step (steps.ts). Taking a step appends it to the linearization, which is allowed if no remaining step
 * ended before it started. A configuration is a node of the search: the steps taken so far, and the resulting values.
 * These rules prune the search without losing a linearization:
 *
 * - A known step without effect is taken as soon as its precondition holds. Taking it early blocks no other step.
 * - Among steps with identical preconditions and effects, the one that ends first is taken first, so a known one comes
 *   before an open one. Any two of them can be swapped in a linearization.
 * - If two configurations differ only in that one has used fewer open steps or satisfied more reads, the other is
 *   dominated and is dropped.
 * - A register (a single key with simple reads and writes) allows further pruning: see tighten.ts and lookahead.ts.
 *
 * A "full" search tries every open step at every point. A "narrow" search takes an open step only where that satisfies
 * the precondition of a known step that is otherwise blocked. In a register without appends this loses no
 * linearization: an open step can be postponed to where it is first observed, or be omitted. Elsewhere it is a
 * heuristic, as is taking steps in revision order. These heuristics are nearly always right and leave few choices. But
 * if they find no linearization, that proves nothing, so a full search follows.
 *
 * The search has no clock. The caller's budget determines when it stops.
 */
import { at, minOf } from '../lists.js';
import type { SearchStep } from './lookahead.js';
import { type Choice, flip, type SearchProblem } from './problem.js';
import { VisitedSet } from './visited-set.js';
import { ModelState } from './state.js';
import { isKnown } from './steps.js';

/** Called once for each configuration. Returns false to stop the search. */
export interface SearchBudget {
  spend(): boolean;
}

export interface SearchVerdict {
  /** 'yes': linearizable. 'no': not linearizable. 'stopped': undecided, because the budget or memory ran out. */
  readonly answer: 'yes' | 'no' | 'stopped';
  /**
   * With 'no', the earliest end time that no linearization gets past. Undefined for a register, whose search prunes a
   * path before it gets that far.
   */
  readonly notReached?: number | undefined;
}

/**
 * Searches for a linearization. `variant` selects which of several equally sound heuristic orders to try first; the
 * search is deterministic for a given variant. With an even variant, a narrow search precedes the full one.
 */
export function search(problem: SearchProblem, budget: SearchBudget, variant = 0): SearchVerdict {
  const { impossibleAt, lookahead } = problem;
  if (impossibleAt < Infinity)
    return { answer: 'no', notReached: Number.isFinite(impossibleAt) ? impossibleAt : undefined };
  const run = (isNarrow: boolean) => new Search(problem, budget, variant, isNarrow).run();
  // Only a register has a lookahead. One search decides it: a narrow one, or a full one if there are appends.
  if (lookahead !== undefined) return { answer: run(!lookahead.hasAppends).answer };
  const narrowVerdict = variant % 2 === 0 ? run(true) : undefined;
  return narrowVerdict === undefined || narrowVerdict.answer === 'no' ? run(false) : narrowVerdict;
}

/** A configuration on the path of the search. */
interface SearchFrame {
  /** The number of known steps that have started. It is also the index of the next one in `problem.known`. */
  readonly started: number;
  /** The known steps that have started but are not taken yet. */
  readonly inFlight: readonly SearchStep[];
  /** The earliest end time in `inFlight`. Steps that start by then can be taken. */
  readonly horizon: number;
  /** Where to backtrack to: the number of steps taken (`depth`), and the position in the state's undo log (`mark`). */
  readonly depth: number;
  readonly mark: number;
  /** The choices that are not tried yet, the most promising one last. */
  choices: Choice[];
  /** False until the remaining open steps have been added as choices. They are tried after the current choices. */
  hasOpenChoices: boolean;
}

class Search {
  private readonly state: ModelState;
  private readonly visited: VisitedSet;
  /**
   * The encoded configuration for the visited set: [steps started, state number, mask of in-flight writes, mask of
   * in-flight reads, mask of open steps used]. The first three parts must match exactly. In the last two, a
   * configuration with a subset of the bits dominates.
   */
  private readonly words: Int32Array;
  /** The number of 32-bit words in each of the two masks of in-flight steps. */
  private readonly maskWords: number;

  constructor(
    private readonly problem: SearchProblem,
    private readonly budget: SearchBudget,
    private readonly variant: number,
    private readonly isNarrow: boolean,
  ) {
    this.state = new ModelState(problem.keys, problem.initial);
    this.maskWords = Math.ceil(problem.maskBits / 32);
    this.words = new Int32Array(2 + 2 * this.maskWords + problem.openTaken.length);
    this.visited = new VisitedSet(2 + this.maskWords);
  }

  run(): SearchVerdict {
    const { problem, state } = this;
    problem.backtrackTo(0);
    const rootFrame = this.nextFrame([], 0);
    if (rootFrame.inFlight.length === 0) return { answer: 'yes' };
    const path = [this.addKnownChoices(rootFrame)];
    let notReached = rootFrame.horizon;
    for (let frame = path.at(-1); frame !== undefined; frame = path.at(-1)) {
      problem.backtrackTo(frame.depth);
      state.backtrackTo(frame.mark);
      const choice = frame.choices.pop();
      if (choice === undefined) {
        if (frame.hasOpenChoices) path.pop();
        else this.addOpenChoices(frame);
        continue;
      }
      const { entry, way } = choice;
      // A known step of the same kind (identical preconditions and effects) goes before an open one.
      if (!isKnown(entry) && frame.inFlight.some(({ kind }) => kind === entry.kind)) continue;
      // `valueBefore` and `valueAfter` matter only in a register, whose single key has index 0.
      const valueBefore = at(state.values, 0);
      if (!state.run(way)) continue;
      const valueAfter = at(state.values, 0);
      // An open step that changes nothing, or nothing that a step could observe, can be omitted.
      if (!isKnown(entry) && (state.mark === frame.mark || problem.lookahead?.isDeadEnd(valueAfter)))
        continue;
      if (!this.budget.spend() || this.visited.isFull || state.isFull) return { answer: 'stopped' };
      const next = this.take(entry, frame);
      if (next.inFlight.length === 0) return { answer: 'yes' };
      notReached = Math.max(notReached, next.horizon);
      if (problem.lookahead?.isInfeasible(valueBefore, valueAfter, next)) continue;
      if (this.markVisited(next)) path.push(this.addKnownChoices(next));
    }
    return { answer: 'no', notReached };
  }

  /** Takes a step whose way has just run. In-flight writes that it overwrites unobserved are taken just before it. */
  private take(entry: SearchStep, { inFlight, started }: SearchFrame): SearchFrame {
    const { problem } = this;
    const stillInFlight: SearchStep[] = [];
    for (const other of inFlight) {
      if (other === entry) continue;
      if (problem.lookahead?.hides(entry, other)) problem.take(other);
      else stillInFlight.push(other);
    }
    problem.take(entry);
    return this.nextFrame(stillInFlight, started);
  }

  /**
   * Builds the next frame from the steps that are still in flight. Takes all known steps without effect whose
   * preconditions hold, and admits the steps that can now start.
   */
  private nextFrame(stillInFlight: readonly SearchStep[], started: number): SearchFrame {
    const { problem, state } = this;
    const inFlight: SearchStep[] = [];
    let horizon = Infinity;
    for (let i = 0; ; i++) {
      const entry = i < stillInFlight.length ? stillInFlight[i] : problem.known[started];
      if (entry === undefined || entry.start > horizon) break;
      if (i >= stillInFlight.length) started++;
      if (entry.isRead && state.run(at(entry.step.ways, 0))) problem.take(entry);
      else {
        inFlight.push(entry);
        horizon = Math.min(horizon, entry.end);
      }
    }
    return {
      started,
      inFlight,
      horizon,
      depth: problem.trail.length,
      mark: state.mark,
      choices: [],
      hasOpenChoices: false,
    };
  }

  /** Records the configuration. Returns false if an equal or dominating one was visited before. */
  private markVisited({ started, inFlight }: SearchFrame): boolean {
    const { words, maskWords } = this;
    words.fill(0).set(this.problem.openTaken, 2 + 2 * maskWords);
    words[0] = started;
    words[1] = this.state.number;
    for (const { isRead, bit } of inFlight) flip(words, 32 * (isRead ? 2 + maskWords : 2) + bit);
    return this.visited.add(words);
  }

  /**
   * Adds as choices the known steps that may come next: of each kind, the one that ends first. In a register it also
   * adds the open steps that write the value required by the first step to end, after the known steps that do so.
   */
  private addKnownChoices(frame: SearchFrame): SearchFrame {
    const { problem } = this;
    const { lookahead } = problem;
    const { inFlight, horizon, choices } = frame;
    // Outside a register, a narrow search takes writes in revision order: only the lowest revision is a choice.
    const lowestRevision =
      this.isNarrow && !lookahead ? minOf(inFlight, ({ step }) => step.revision ?? Infinity) : Infinity;
    // `rank` is a step's index in order of end times. Find the in-flight step of each kind that ends first.
    for (const entry of inFlight)
      if (entry.rank < (entry.kind.first?.rank ?? Infinity)) entry.kind.first = entry;
    for (const entry of inFlight) {
      const { kind, step, rank, end, required } = entry;
      if (end === horizon && required !== undefined) {
        for (const open of problem.openWritersOf(required.value, horizon))
          this.addChoice(choices, open, rank + 0.5);
      }
      if (kind.first !== entry) continue;
      kind.first = undefined;
      if (!entry.isRead && (step.revision ?? 0) <= lowestRevision)
        this.addChoice(choices, entry, lookahead?.urgencyOf(entry, horizon) ?? rank);
    }
    choices.sort((a, b) => (b.urgency ?? 0) - (a.urgency ?? 0));
    return frame;
  }

  /**
   * Adds a step that has one way as a choice, with the rank at which it is needed. The rank is a heuristic that only
   * determines what is tried first, so each variant perturbs it by different small amounts.
   */
  private addChoice(choices: Choice[], entry: SearchStep, rank: number): void {
    const { variant } = this;
    // Adds a hash from 0 to 7. It is always 0 for variant 0.
    const urgency =
      rank + (Math.imul(Math.imul(entry.bit + 32 * rank, 0x9e3779b1) ^ variant, variant) >>> 29);
    choices.push({ entry, way: at(entry.step.ways, 0), urgency });
  }

  private addOpenChoices(frame: SearchFrame): void {
    const { inFlight, horizon } = frame;
    frame.choices = this.isNarrow
      ? this.problem.unblockingChoices(inFlight, horizon, this.state)
      : this.problem.allOpenChoices(horizon);
    frame.hasOpenChoices = true;
  }
}
