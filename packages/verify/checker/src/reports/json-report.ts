/**
 * Converts the result of a linearizability check to a machine-readable object, to be printed as one line of JSON. Its
 * size is bounded regardless of the history.
 */
import type { HistoryReport } from '../check.js';
import { withFinalReads } from '../history/final-reads.js';
import { encodeFields } from '../formats/json-lines.js';
import type { History } from '../history/operation.js';

/** The maximum number of operations listed for one violation. The latest ones are kept. */
const OPERATIONS_MAX = 200;

/**
 * Returns `{ verdict, linearizable, operations, acknowledged, failed, unknown, keys, keysViolated,
 * keysUndecided, lost, repeated, revisions, violations, findings }`.
 *
 * `linearizable` is null when the check is undecided. `lost`, `repeated` and `revisions` count acknowledged writes that
 * were lost, operations applied twice, and inconsistent revisions; `findings` describes them.
 *
 * The operations of a violation have the same fields as in a JSON Lines history file, plus three flags where true:
 * `culprit` (its response is impossible), `open` (it had not ended when the culprit did) and `effectOnly` (only its
 * write matters, not its response). Keys that are not UTF-8 are in `keyBase64`. A violation of several keys, which
 * transactions connect, has `keys` as well.
 */
export function jsonReport(history: History, report: HistoryReport): object {
  const { linearizability, lost, repeated, revisions } = report;
  const { violatedKeys, undecidedKeys } = linearizability;
  const { operations } = withFinalReads(history);
  return {
    verdict: report.verdict,
    linearizable: linearizability.verdict === 'undecided' ? null : linearizability.verdict === 'linearizable',
    operations: report.operations,
    acknowledged: report.acknowledged,
    failed: report.failed,
    unknown: report.unknown,
    keys: linearizability.keys,
    keysViolated: violatedKeys.length,
    keysUndecided: undecidedKeys.length,
    lost: lost.count,
    repeated: repeated.count,
    revisions: revisions.count,
    violations: linearizability.violations.map(({ key, keys, explanation, minimal, ...violation }) => ({
      ...encodeFields({ key }),
      ...(keys.length > 1 ? { keys: keys.map((each) => encodeFields({ key: each })) } : {}),
      explanation,
      minimal,
      size: violation.operations.length,
      operations: violation.operations.slice(-OPERATIONS_MAX).map((index) => ({
        ...encodeFields(operations[index] ?? {}),
        ...(index === violation.culprit && { culprit: true }),
        ...(violation.open.includes(index) && { open: true }),
        ...(violation.effectOnly.includes(index) && { effectOnly: true }),
      })),
    })),
    findings: [...lost.list, ...repeated.list, ...revisions.list].map(({ kind, key, explanation }) => ({
      kind,
      ...encodeFields({ key }),
      explanation,
    })),
  };
}
