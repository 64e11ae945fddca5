/**
 * Checks whether a history of a key-value store is linearizable (Herlihy and Wing, 1990). Each part is judged
 * alone: a key, or the keys that transactions connect. Quick parts come first, so that a hard one cannot hide
 * the verdict on the rest. Each violation comes with the smallest piece of history that cannot be ordered.
 *
 * The caller passes the clock as `now`; `stepLimit` works without one.
 */
import { findWrongAnswers, type WrongAnswer } from './answers.js';
import { explain } from './explain.js';
import { type History, initialOf } from '../history/operation.js';
import { compareBytes } from '../history/text.js';
import { nameOperation } from '../history/wording.js';
import { at, distinct, sortedBy } from '../lists.js';
import { type Group, partition } from './partition.js';
import { minimize } from '../search/minimize.js';
import { Problem } from '../search/problem.js';
import { search, type Verdict } from '../search/search.js';
import { isKnown, keysOf } from '../search/steps.js';

/** A few operations that no order explains. */
export interface Violation {
  /** The first of `keys`. */
  readonly key: string;
  /** The keys concerned. There are several only where transactions connect them. */
  readonly keys: readonly string[];
  /** Indices in the history, in order of starts. See withFinalReads for final reads. */
  readonly operations: readonly number[];
  /** The operation whose answer cannot be. Without it the others can be ordered. */
  readonly culprit: number;
  /** Operations that had not ended when the culprit did. They may have taken effect or not. */
  readonly open: readonly number[];
  /**
   * Operations that stay for their effect alone. What they were told has no part in the proof, and may have no
   * cause in the piece.
   */
  readonly effectOnly: readonly number[];
  /** The violation in a sentence. */
  readonly explanation: string;
  /** True when no operation can be left out. False when there was no time to make sure. */
  readonly minimal: boolean;
}

export interface CheckOptions {
  /** Answer "undecided" after about this many ms of `now`. Default: no limit. */
  readonly timeLimitMs?: number;
  /** A monotonic clock in ms. `timeLimitMs` needs it. */
  readonly now?: () => number;
  /**
   * Answer "undecided" on a part after this many steps of the search. This limit is the same on every
   * machine.
   */
  readonly stepLimit?: number;
  /** Number of violations to show, each of another part. Default: 5. */
  readonly violationsMax?: number;
}

export interface Linearizability {
  readonly verdict: 'linearizable' | 'violated' | 'undecided';
  readonly keys: number;
  /** Number of configurations that the search visited. */
  readonly steps: number;
  readonly violations: readonly Violation[];
  /** Number of parts with a violation that is not shown. */
  readonly violationsHidden: number;
  /** All keys of parts with a violation, shown or not. */
  readonly violatedKeys: readonly string[];
  readonly undecidedKeys: readonly string[];
}

const FIRST_TRY_STEPS = 50_000;
const SHORT_TRY_STEPS = 20_000;
/**
 * Each try also gets this many steps for each operation, because a shorter one could not reach the end of a
 * long part.
 */
const TRY_STEPS_PER_OPERATION = 4;
const VIOLATIONS_MAX = 5;
/** Limits for finding the smallest pieces of all violations together. */
const MINIMIZE_MS = 5_000;
const MINIMIZE_STEPS = 10_000_000;
const MINIMIZE_TRIAL_STEPS = 30_000;
/** The clock is read only now and then. */
const STEPS_PER_LOOK = 16;
const NOT_MINIMAL = 'no order explains all answers; there was no time to find out which of them are to blame';

/** A part that cannot be ordered. `show` finds its violation, with a share of the limits for that. */
interface Violated {
  readonly keys: readonly string[];
  readonly show: (share: number) => Violation;
}

/**
 * Checks the operations of a history. For final reads, see withFinalReads.
 * @throws HistoryError when the history is too large
 */
export function checkLinearizability(history: History, options: CheckOptions = {}): Linearizability {
  const {
    now = () => 0,
    timeLimitMs = Infinity,
    stepLimit = Infinity,
    violationsMax = VIOLATIONS_MAX,
  } = options;
  if (options.timeLimitMs !== undefined && options.now === undefined)
    throw new TypeError('timeLimitMs needs a clock: now');
  const untilMs = now() + timeLimitMs;
  const split = partition(history);
  const violated = findWrongAnswers(history, split).map((wrong): Violated => {
    return { keys: [wrong.key], show: () => showAnswer(history, wrong) };
  });
  const keys = new Set([...violated, ...split.groups].flatMap((part) => part.keys)).size;
  let spent = 0;

  /** Searches for at most `stepsMax` steps, and until `lastMs`. */
  function attempt(problem: () => Problem, variant: number, stepsMax: number, lastMs: number): Verdict {
    if (now() > lastMs) return { answer: 'stopped' };
    const last = spent + stepsMax;
    return search(
      problem(),
      { spend: () => ++spent <= last && (spent % STEPS_PER_LOOK !== 0 || now() <= lastMs) },
      variant,
    );
  }

  /**
   * Tries a group once, or many times, each time following other guesses. A lucky search ends soon, so most of
   * these tries are short. Some are longer, for groups that take long in any case. Returns true when a try came to
   * an end.
   */
  function decide(group: Group, isFirst: boolean, lastMs: number): boolean {
    let problem: Problem | undefined;
    const prepare = () => (problem ??= new Problem(group.steps, group.keys.length, initialOf(history)));
    const shortest = Math.max(
      isFirst ? FIRST_TRY_STEPS : SHORT_TRY_STEPS,
      TRY_STEPS_PER_OPERATION * group.steps.length,
    );
    const last = spent + stepLimit;
    for (let variant = isFirst ? 0 : 1; ; variant++) {
      // Every second try has the shortest length, every fourth has twice that, and so on.
      const length = shortest * (variant & -variant || 1);
      const { answer, notReached } = attempt(prepare, variant, Math.min(length, last - spent), lastMs);
      if (answer === 'no')
        violated.push({ keys: group.keys, show: (share) => showGroup(group, notReached, share) });
      if (answer !== 'stopped') return true;
      if (isFirst || spent >= last || now() > lastMs) return false;
    }
  }

  function showGroup({ keys: all, steps }: Group, notReached: number | undefined, share: number): Violation {
    const [last, lastMs] = [spent + MINIMIZE_STEPS * share, now() + MINIMIZE_MS * share];
    const isSpent = () => spent >= last || now() > lastMs;
    const piece = minimize(steps, all.length, notReached, {
      isSpent,
      judge: (trial) => {
        if (isSpent()) return { answer: 'stopped' };
        return attempt(
          () => new Problem(trial, all.length, initialOf(history)),
          0,
          MINIMIZE_TRIAL_STEPS,
          lastMs,
        );
      },
    });
    const {
      minimal,
      effectOnly,
      last: { operation: culprit },
    } = piece;
    const concerned = keysOf(piece.steps)
      .map((key) => at(all, key))
      .sort(compareBytes);
    const reach =
      notReached === undefined
        ? ''
        : `, but no order comes past the end of ${nameOperation(history, culprit)}`;
    return {
      key: concerned[0] ?? '',
      keys: concerned,
      operations: piece.steps.map(({ operation }) => operation),
      culprit,
      open: piece.steps.filter((step) => !isKnown(step)).map(({ operation }) => operation),
      effectOnly,
      minimal,
      explanation: minimal ? explain(history, all, piece) : NOT_MINIMAL + reach,
    };
  }

  const hard = sortedBy(split.groups, ({ steps }) => steps.length).filter(
    (group) => !decide(group, true, untilMs),
  );
  // Each gets a fair share of the time that is left.
  const undecided = hard.filter(
    (group, index) => !decide(group, false, now() + (untilMs - now()) / (hard.length - index)),
  );
  const steps = spent;
  const violations = violated.slice(0, violationsMax).map(({ show }, _, { length }) => show(1 / length));
  return {
    verdict: violated.length > 0 ? 'violated' : undecided.length > 0 ? 'undecided' : 'linearizable',
    keys,
    steps,
    violations,
    violationsHidden: violated.length - violations.length,
    violatedKeys: distinct(violated.flatMap((part) => part.keys)),
    undecidedKeys: undecided.flatMap((group) => group.keys),
  };
}

function showAnswer(history: History, { key, operation, what }: WrongAnswer): Violation {
  const explanation = `${nameOperation(history, operation)} ${what}`;
  return {
    key,
    keys: [key],
    operations: [operation],
    culprit: operation,
    open: [],
    effectOnly: [],
    explanation,
    minimal: true,
  };
}
