/**
 * Entry point of the history checker: runs all checks on a history and combines them into one verdict. It is
 * deterministic: the same history and options always produce the same report.
 *
 * A history records the operations that clients ran against a key-value store, with their times and responses, as in
 * Jepsen. It may also contain final reads: the value of each key on each replica after the run. One check searches for
 * a linearization. The other three need no search, and report anomalies called findings.
 */
import { withFinalReads } from './history/final-reads.js';
import type { Finding, Findings } from './findings/finding.js';
import {
  checkLinearizability,
  type CheckOptions,
  type Linearizability,
} from './linearizability/linearizability.js';
import { checkLostWrites } from './findings/lost-writes.js';
import { checkSize, type History, malformed, missingField, OPERATIONS_MAX } from './history/operation.js';
import { checkRepeated } from './findings/repeated.js';
import { checkRevisions } from './findings/revisions.js';

export interface HistoryReport {
  /** `violated`: not linearizable, or there is a finding. `undecided`: the search reached its limits. */
  readonly verdict: 'ok' | 'violated' | 'undecided';
  /** The number of operations. The next three fields split it by outcome. */
  readonly operations: number;
  readonly acknowledged: number;
  readonly failed: number;
  readonly unknown: number;
  /**
   * The result of the search. The search treats final reads as extra gets, so an operation index in this result may
   * refer to a get that `withFinalReads()` appended to the history.
   */
  readonly linearizability: Linearizability;
  /** Acknowledged writes that the final reads or key versions show to be lost. */
  readonly lost: FindingList;
  /** Mutations that were applied more than once. */
  readonly repeated: FindingList;
  /** Inconsistent revisions. */
  readonly revisions: FindingList;
}

/** `count` is the number of all findings. `list` is capped, so it may be shorter. */
export interface FindingList {
  readonly count: number;
  readonly list: readonly Finding[];
}

/**
 * Runs all checks on a history.
 * @throws HistoryError when an operation lacks a field that its outcome requires, or there are too many operations
 */
export function checkHistory(history: History, options: CheckOptions = {}): HistoryReport {
  validate(history);
  const counts = { ok: 0, fail: 0, unknown: 0 };
  for (const operation of history.operations) counts[operation.outcome]++;
  const lost = checkLostWrites(history);
  // The search ignores the final reads of keys with a lost write: the finding already explains the loss, and better
  // than a search could.
  const linearizability = checkLinearizability(withFinalReads(history, lost.keys), options);
  const [repeated, revisions] = [checkRepeated(history), checkRevisions(history)];
  const { verdict } = linearizability;
  const hasFindings = lost.count + repeated.count + revisions.count > 0;
  return {
    verdict: hasFindings ? 'violated' : verdict === 'linearizable' ? 'ok' : verdict,
    operations: history.operations.length,
    acknowledged: counts.ok,
    failed: counts.fail,
    unknown: counts.unknown,
    linearizability,
    lost: listOf(lost),
    repeated: listOf(repeated),
    revisions: listOf(revisions),
  };
}

function listOf({ count, list }: Findings): FindingList {
  return { count, list };
}

function validate({ operations }: History): void {
  checkSize(operations.length, OPERATIONS_MAX, 'operations');
  operations.forEach((operation, index) => {
    const missing = missingField(operation);
    const { start, end } = operation;
    if (missing !== undefined) throw malformed(`operation ${index} is ok, but has no ${missing}`);
    if (!Number.isFinite(start) || (end !== null && !(Number.isFinite(end) && end >= start))) {
      throw malformed(`operation ${index} ends before it starts, or its times are not numbers`);
    }
  });
}
