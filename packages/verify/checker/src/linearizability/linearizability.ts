/**
 * Checks whether a history of a key-value store is linearizable (Herlihy and Wing, 1990). Each partition (a `KeyGroup`,
 * or "group") is checked independently: a single key, or the keys that transactions connect. Cheap partitions are
 * checked first, so that an expensive one cannot hold up the verdict on the rest. Each violation comes with a minimal
 * counterexample: the smallest part of the history that cannot be linearized.
 *
 * A history is the recorded list of client requests, with their start and end times and their responses. This file
 * schedules the searches within the caller's limits; search/search.ts runs them. Search effort is counted in "search
 * steps", one for each configuration (node of the search tree) visited. The `steps` of a group or of a counterexample
 * are something else: its operations. Local variables call them `operations`.
 *
 * The caller passes the clock as `now`; `stepLimit` works without a clock.
 */
import { findInvalidResponses, type InvalidResponse } from './invalid-responses.js';
import { explain } from './explain.js';
import { type History, initialValueOf } from '../history/operation.js';
import { compareBytes } from '../history/text.js';
import { nameOperation } from '../history/describe.js';
import { at, distinct, sortedBy } from '../lists.js';
import { type KeyGroup, partition } from './partition.js';
import { minimize } from '../search/minimize.js';
import { SearchProblem } from '../search/problem.js';
import { search, type SearchVerdict } from '../search/search.js';
import { isKnown, keysOf } from '../search/steps.js';

/** A counterexample: a small set of operations that cannot be linearized. */
export interface Violation {
  /** The first of `keys`. */
  readonly key: string;
  /** The keys concerned. There are several only where transactions connect them. */
  readonly keys: readonly string[];
  /**
   * Indices in the history, ordered by start time. Final reads (the values read from the store after the run) count as
   * gets at the end of the history: see `withFinalReads()`.
   */
  readonly operations: readonly number[];
  /** The operation whose response is impossible. Without it the others can be linearized. */
  readonly culprit: number;
  /** Operations that had not ended when the culprit did. They may have taken effect or not. */
  readonly open: readonly number[];
  /**
   * Operations that are included only for their effect. Their responses play no part in the proof, and the
   * counterexample may not account for them.
   */
  readonly effectOnly: readonly number[];
  /** The violation in a sentence. */
  readonly explanation: string;
  /** True if no operation can be removed. False if the budget ran out before that was established. */
  readonly minimal: boolean;
}

export interface CheckOptions {
  /** Return "undecided" after about this many ms, as measured by `now`. Default: no limit. */
  readonly timeLimitMs?: number;
  /** A monotonic clock in ms. `timeLimitMs` needs it. */
  readonly now?: () => number;
  /** Return "undecided" for a partition after this many search steps. This limit behaves the same on every machine. */
  readonly stepLimit?: number;
  /** The maximum number of violations to show, each from a different partition. Default: 5. */
  readonly violationsMax?: number;
}

export interface Linearizability {
  readonly verdict: 'linearizable' | 'violated' | 'undecided';
  /** The number of keys that were checked. */
  readonly keys: number;
  /** Number of configurations that the search visited. */
  readonly steps: number;
  readonly violations: readonly Violation[];
  /** The number of partitions with a violation that is not shown. */
  readonly violationsHidden: number;
  /** All keys of partitions with a violation, shown or not. */
  readonly violatedKeys: readonly string[];
  readonly undecidedKeys: readonly string[];
}

/** Search budgets, in configurations visited: for the first attempt at a partition, and for the shortest restart. */
const FIRST_TRY_STEPS = 50_000;
const SHORT_TRY_STEPS = 20_000;
/**
 * Each attempt gets at least this many steps per operation, because a shorter one could not reach the end of a long
 * partition.
 */
const TRY_STEPS_PER_OPERATION = 4;
/** The search's usual order of trying its choices. Restarts use the variants 1, 2, 3, … */
const DEFAULT_VARIANT = 0;
const VIOLATIONS_MAX = 5;
/** The total budget for minimizing the counterexamples of all violations. */
const MINIMIZE_MS = 5_000;
const MINIMIZE_STEPS = 10_000_000;
/** The budget for searching one candidate counterexample. */
const MINIMIZE_TRIAL_STEPS = 30_000;
/** The clock is read only once in this many steps. */
const STEPS_PER_CLOCK_CHECK = 16;
const NOT_MINIMAL = 'no order explains all responses; minimizing the counterexample exceeded its budget';

/**
 * A partition that cannot be linearized. `counterexample()` computes the violation to report, using the given fraction
 * of the minimization budget.
 */
interface ViolatedGroup {
  readonly keys: readonly string[];
  readonly counterexample: (budgetFraction: number) => Violation;
}

/**
 * Checks the operations of a history. To include the final reads, pass the result of `withFinalReads()`.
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
    throw new TypeError('the option timeLimitMs requires the option now');
  const untilMs = now() + timeLimitMs;
  const partitioned = partition(history);
  // Responses that are impossible in any order are violations that need no search.
  const violated = findInvalidResponses(history, partitioned).map((invalid): ViolatedGroup => {
    return { keys: [invalid.key], counterexample: () => invalidResponseViolation(history, invalid) };
  });
  const keyCount = new Set([...violated, ...partitioned.groups].flatMap((part) => part.keys)).size;
  let stepsUsed = 0;

  /**
   * Searches for at most `stepsMax` steps, and until the time `deadlineMs`. `variant` selects the heuristic order in
   * which the search tries its choices.
   */
  function attempt(
    problem: () => SearchProblem,
    variant: number,
    stepsMax: number,
    deadlineMs: number,
  ): SearchVerdict {
    if (now() > deadlineMs) return { answer: 'stopped' };
    const stepsUsedMax = stepsUsed + stepsMax;
    // The search calls this for each step, and stops when it returns false.
    const spend = (): boolean => {
      stepsUsed += 1;
      if (stepsUsed > stepsUsedMax) return false;
      return stepsUsed % STEPS_PER_CLOCK_CHECK !== 0 || now() <= deadlineMs;
    };
    return search(problem(), { spend }, variant);
  }

  /**
   * Searches a group, and records it in `violated` if it cannot be linearized. Returns true if an attempt reached a
   * verdict. In the first pass there is a single attempt. In the second pass the search restarts until
   * a limit is reached, each time with a different heuristic variant. A lucky search ends quickly, so most attempts are
   * short. Some are longer, for groups that are expensive under any variant.
   */
  function searchGroup(group: KeyGroup, pass: 'first' | 'second', deadlineMs: number): boolean {
    const isFirstPass = pass === 'first';
    let problem: SearchProblem | undefined;
    const getProblem = () =>
      (problem ??= new SearchProblem(group.steps, group.keys.length, initialValueOf(history)));
    const shortestBudget = Math.max(
      isFirstPass ? FIRST_TRY_STEPS : SHORT_TRY_STEPS,
      TRY_STEPS_PER_OPERATION * group.steps.length,
    );
    const stepsUsedMax = stepsUsed + stepLimit;
    for (let variant = isFirstPass ? DEFAULT_VARIANT : 1; ; variant++) {
      const attemptBudget = shortestBudget * budgetFactorOf(variant);
      const { answer, notReached: stuckAtTime } = attempt(
        getProblem,
        variant,
        Math.min(attemptBudget, stepsUsedMax - stepsUsed),
        deadlineMs,
      );
      if (answer === 'no')
        violated.push({
          keys: group.keys,
          counterexample: (budgetFraction) => minimizeViolation(group, stuckAtTime, budgetFraction),
        });
      if (answer !== 'stopped') return true;
      if (isFirstPass || stepsUsed >= stepsUsedMax || now() > deadlineMs) return false;
    }
  }

  /**
   * Shrinks a violated group to a counterexample. `stuckAtTime` is the earliest end time of an operation that no order
   * gets past, if the search determined it.
   */
  function minimizeViolation(
    { keys: groupKeys, steps: operations }: KeyGroup,
    stuckAtTime: number | undefined,
    budgetFraction: number,
  ): Violation {
    const stepsUsedMax = stepsUsed + MINIMIZE_STEPS * budgetFraction;
    const deadlineMs = now() + MINIMIZE_MS * budgetFraction;
    const isExhausted = () => stepsUsed >= stepsUsedMax || now() > deadlineMs;
    const counterexample = minimize(operations, groupKeys.length, stuckAtTime, {
      isExhausted,
      check: (trial) => {
        if (isExhausted()) return { answer: 'stopped' };
        return attempt(
          () => new SearchProblem(trial, groupKeys.length, initialValueOf(history)),
          DEFAULT_VARIANT,
          MINIMIZE_TRIAL_STEPS,
          deadlineMs,
        );
      },
    });
    const { minimal, effectOnly } = counterexample;
    const culprit = counterexample.last.operation;
    const violationKeys = keysOf(counterexample.steps)
      .map((key) => at(groupKeys, key))
      .sort(compareBytes);
    const furthestPointText =
      stuckAtTime === undefined
        ? ''
        : `, but no order gets past the end of ${nameOperation(history, culprit)}`;
    return {
      key: violationKeys[0] ?? '',
      keys: violationKeys,
      operations: counterexample.steps.map(({ operation }) => operation),
      culprit,
      open: counterexample.steps.filter((step) => !isKnown(step)).map(({ operation }) => operation),
      effectOnly,
      minimal,
      explanation: minimal ? explain(history, groupKeys, counterexample) : NOT_MINIMAL + furthestPointText,
    };
  }

  // First pass: one attempt for each group, smallest group first.
  const unresolved: KeyGroup[] = [];
  for (const group of sortedBy(partitioned.groups, ({ steps: operations }) => operations.length)) {
    const hasVerdict = searchGroup(group, 'first', untilMs);
    if (!hasVerdict) unresolved.push(group);
  }
  // Second pass: each unresolved group gets an equal share of the remaining time.
  const undecided: KeyGroup[] = [];
  for (const [index, group] of unresolved.entries()) {
    const groupsLeft = unresolved.length - index;
    const hasVerdict = searchGroup(group, 'second', now() + (untilMs - now()) / groupsLeft);
    if (!hasVerdict) undecided.push(group);
  }
  // The reported effort does not include minimization.
  const searchSteps = stepsUsed;
  // The violations that are shown share the minimization budget equally.
  const shown = violated.slice(0, violationsMax);
  const violations = shown.map(({ counterexample }) => counterexample(1 / shown.length));
  return {
    verdict: violated.length > 0 ? 'violated' : undecided.length > 0 ? 'undecided' : 'linearizable',
    keys: keyCount,
    steps: searchSteps,
    violations,
    violationsHidden: violated.length - violations.length,
    violatedKeys: distinct(violated.flatMap((part) => part.keys)),
    undecidedKeys: undecided.flatMap((group) => group.keys),
  };
}

/**
 * Every second restart has the shortest budget, every fourth has twice that, and so on: 1, 2, 1, 4, 1, 2, 1, 8, … for
 * the variants from 1 on. That is the lowest set bit of `variant`. The first pass (variant 0) has the factor 1.
 */
function budgetFactorOf(variant: number): number {
  return variant === 0 ? 1 : variant & -variant;
}

function invalidResponseViolation(history: History, { key, operation, problem }: InvalidResponse): Violation {
  const explanation = `${nameOperation(history, operation)} ${problem}`;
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
