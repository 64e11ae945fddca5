/**
 * Searches for a linearization of the operations on one group of keys (partition.ts): an order that respects real time
 * and satisfies every precondition (such as the value that a get returned). It is a depth-first search following Wing
 * and Gong (Testing and Verifying Concurrent Objects, 1993), with Lowe's memoization of configurations (Testing for
 * Linearizability, 2017).
 *
 * A step is one operation: known if it was acknowledged, open if its outcome is unknown. A way is one possible
 * execution of a step (steps.ts). Taking a step appends it to the linearization, which is allowed if no remaining step
 * ended before it started. A configuration is a node of the search: the steps taken so far, and the resulting values.
 * A register is a group of one key with simple reads and writes. `state` holds the current values.
 *
 * These rules prune the search without losing a linearization:
 *
 * - A known step without effect is taken as soon as its precondition holds. Taking it early blocks no other step.
 * - Among steps with identical preconditions and effects, the one that ends first is taken first, so a known one comes
 *   before an open one. Any two of them can be swapped in a linearization.
 * - If two configurations differ only in that one has used fewer open steps or satisfied more reads, the other is
 *   dominated and is dropped.
 * - A register allows further pruning: see tighten.ts, and lookahead.ts for `problem.lookahead`.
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
  // A violation may be evident without a search, such as a read of a value that was never written.
  if (impossibleAt < Infinity)
    return { answer: 'no', notReached: Number.isFinite(impossibleAt) ? impossibleAt : undefined };
  const runNarrow = () => new Search(problem, budget, variant, { isNarrow: true }).run();
  const runFull = () => new Search(problem, budget, variant, { isNarrow: false }).run();
  // Only a register has a lookahead. One search decides it: a narrow one, or a full one if there are appends.
  if (lookahead !== undefined) return { answer: (lookahead.hasAppends ? runFull() : runNarrow()).answer };
  if (variant % 2 !== 0) return runFull();
  const narrowVerdict = runNarrow();
  return narrowVerdict.answer === 'no' ? runFull() : narrowVerdict;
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

/** The number of words before the masks in an encoded configuration: the steps started, and the state number. */
const HEADER_WORDS = 2;

class Search {
  private readonly isNarrow: boolean;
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
    { isNarrow }: { readonly isNarrow: boolean },
  ) {
    this.isNarrow = isNarrow;
    this.state = new ModelState(problem.keys, problem.initial);
    this.maskWords = Math.ceil(problem.maskBits / 32);
    this.words = new Int32Array(HEADER_WORDS + 2 * this.maskWords + problem.openTaken.length);
    this.visited = new VisitedSet(HEADER_WORDS + this.maskWords);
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
      const { entry: searchStep, way } = choice;
      // A known step of the same kind (identical preconditions and effects) goes before an open one.
      if (!isKnown(searchStep) && frame.inFlight.some(({ kind }) => kind === searchStep.kind)) continue;
      // `valueBefore` and `valueAfter` matter only in a register, whose single key has index 0.
      const valueBefore = at(state.values, 0);
      if (!state.run(way)) continue;
      const valueAfter = at(state.values, 0);
      // An open step that changes nothing, or nothing that a step could observe, can be omitted.
      if (!isKnown(searchStep) && (state.mark === frame.mark || problem.lookahead?.isDeadEnd(valueAfter)))
        continue;
      if (!this.budget.spend() || this.visited.isFull || state.isFull) return { answer: 'stopped' };
      const next = this.take(searchStep, frame);
      if (next.inFlight.length === 0) return { answer: 'yes' };
      notReached = Math.max(notReached, next.horizon);
      if (problem.lookahead?.isInfeasible(valueBefore, valueAfter, next)) continue;
      if (this.markVisited(next)) path.push(this.addKnownChoices(next));
    }
    return { answer: 'no', notReached };
  }

  /** Takes a step whose way has just run. In-flight writes that it overwrites unobserved are taken just before it. */
  private take(searchStep: SearchStep, { inFlight, started }: SearchFrame): SearchFrame {
    const { problem } = this;
    const stillInFlight: SearchStep[] = [];
    for (const other of inFlight) {
      if (other === searchStep) continue;
      if (problem.lookahead?.hides(searchStep, other)) problem.take(other);
      else stillInFlight.push(other);
    }
    problem.take(searchStep);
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
      // First go through the steps that are already in flight, and then through those that have not started yet.
      const isNewlyStarted = i >= stillInFlight.length;
      const searchStep = isNewlyStarted ? problem.known[started] : stillInFlight[i];
      if (searchStep === undefined || searchStep.start > horizon) break;
      if (isNewlyStarted) started++;
      if (searchStep.isRead && state.run(at(searchStep.step.ways, 0))) problem.take(searchStep);
      else {
        inFlight.push(searchStep);
        horizon = Math.min(horizon, searchStep.end);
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
    // The offsets of the three masks in `words`.
    const writesOffset = HEADER_WORDS;
    const readsOffset = writesOffset + maskWords;
    const openOffset = readsOffset + maskWords;
    words.fill(0).set(this.problem.openTaken, openOffset);
    words[0] = started;
    words[1] = this.state.number;
    for (const { isRead, bit } of inFlight) flip(words, 32 * (isRead ? readsOffset : writesOffset) + bit);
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
    markFirstOfEachKind(inFlight);
    for (const searchStep of inFlight) {
      const { kind, step, rank, end, required } = searchStep;
      // `required` is set only in a register. `rank + 0.5` puts the open writers right after this step in the order.
      if (end === horizon && required !== undefined) {
        for (const open of problem.openWritersOf(required.value, horizon))
          this.addChoice(choices, open, rank + 0.5);
      }
      if (kind.first !== searchStep) continue;
      // Clear the mark for the next call.
      kind.first = undefined;
      if (!searchStep.isRead && (step.revision ?? 0) <= lowestRevision)
        this.addChoice(choices, searchStep, lookahead?.urgencyOf(searchStep, horizon) ?? rank);
    }
    // A lower `urgency` is tried earlier, and choices are popped from the end.
    choices.sort((a, b) => (b.urgency ?? 0) - (a.urgency ?? 0));
    return frame;
  }

  /**
   * Adds a step that has one way as a choice, with the rank at which it is needed. The rank is a heuristic that only
   * determines what is tried first, so each variant perturbs it by different small amounts.
   */
  private addChoice(choices: Choice[], searchStep: SearchStep, rank: number): void {
    const { variant } = this;
    const urgency = rank + perturbationOf(searchStep, rank, variant);
    choices.push({ entry: searchStep, way: at(searchStep.step.ways, 0), urgency });
  }

  private addOpenChoices(frame: SearchFrame): void {
    const { inFlight, horizon } = frame;
    frame.choices = this.isNarrow
      ? this.problem.unblockingChoices(inFlight, horizon, this.state)
      : this.problem.allOpenChoices(horizon);
    frame.hasOpenChoices = true;
  }
}

/**
 * Points `kind.first` of each kind (steps with identical preconditions and effects) to its in-flight step that ends
 * first. `rank` is a step's index in order of end times.
 */
function markFirstOfEachKind(inFlight: readonly SearchStep[]): void {
  for (const searchStep of inFlight)
    if (searchStep.rank < (searchStep.kind.first?.rank ?? Infinity)) searchStep.kind.first = searchStep;
}

/** A hash from 0 to 7 of the step, its rank and the variant. It is always 0 for variant 0. */
function perturbationOf({ bit }: SearchStep, rank: number, variant: number): number {
  return Math.imul(Math.imul(bit + 32 * rank, 0x9e3779b1) ^ variant, variant) >>> 29;
}
