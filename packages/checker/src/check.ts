/**
 * Entry point of the history checker: runs all checks on a history and combines them into one verdict. It is
 * deterministic: the same history and options always produce the same report.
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
  readonly operations: number;
  readonly acknowledged: number;
  readonly failed: number;
  readonly unknown: number;
  /**
   * The linearizability result for the operations and final reads. `withFinalReads()` assigns the indices of the final
   * reads.
   */
  readonly linearizability: Linearizability;
  /**
   * Acknowledged writes that the final reads or key versions show to be lost. `count` may exceed the length of the
   * list.
   */
  readonly lost: FindingList;
  /** Mutations that were applied more than once. */
  readonly repeated: FindingList;
  /** Inconsistent revisions. */
  readonly revisions: FindingList;
}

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
  // Keys with a lost write are left out, because the finding explains the loss better than a search could.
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
