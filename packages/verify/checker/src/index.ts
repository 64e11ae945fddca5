/**
 * @kvd/checker: a linearizability checker for key-value histories. It records, parses and checks histories, and reports
 *   the result.
 *
 * - history/: the operation types, the recorder, and descriptions of operations
 * - formats/: parses and formats histories as text
 * - linearizability/: partitions a history into groups of keys and checks each group
 * - search/: searches for a linearization of one group, or a small counterexample if there is none
 * - findings/: checks that need no search: lost writes, operations applied twice, inconsistent revisions
 * - reports/: renders a report as text, JSON or HTML
 */
export {
  escapeHtml,
  type HtmlOptions,
  htmlReport,
  REPORT_STYLE,
  violationHtml,
} from './reports/html-report.js';
export { checkHistory, type FindingList, type HistoryReport } from './check.js';
export type { Finding, FindingKind } from './findings/finding.js';
export {
  checkLinearizability,
  type CheckOptions,
  type Linearizability,
  type Violation,
} from './linearizability/linearizability.js';
export { formatFinal, formatHeader, formatOperation } from './formats/json-lines.js';
export { jsonReport } from './reports/json-report.js';
export { checkLostWrites } from './findings/lost-writes.js';
export {
  type Action,
  type ActionResult,
  type ResponseFields,
  type OperationRequest,
  type Compare,
  type CompareNumber,
  type Comparison,
  type EntryRead,
  type FinalRead,
  type History,
  HistoryError,
  type Operation,
  OPERATIONS_MAX,
  type Outcome,
  type TxnOperation,
  type Value,
} from './history/operation.js';
export { FORMATS, type Format } from './formats/formats.js';
export { HistoryParser, parseHistory } from './formats/parse.js';
export { type Completion, HistoryRecorder, type RecorderOptions } from './history/recorder.js';
export { checkRepeated } from './findings/repeated.js';
export { checkRevisions } from './findings/revisions.js';
export { bytesOf, textOf } from './history/text.js';
export { textReport, violationLines } from './reports/text-report.js';
