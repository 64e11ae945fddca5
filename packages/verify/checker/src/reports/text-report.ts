/**
 * Renders the result of a linearizability check as plain text, for a terminal or a log. Each violation (a small set of
 * operations that has no valid order) is drawn as an ASCII timeline and then listed. The culprit, the operation whose
 * response is impossible, is drawn in square brackets and listed with a leading `>`.
 */
import type { HistoryReport } from '../check.js';
import { withFinalReads } from '../history/final-reads.js';
import type { Violation } from '../linearizability/linearizability.js';
import type { History } from '../history/operation.js';
import { printable } from '../history/text.js';
import { type Bar, findingsOf, headingOf, makeTimeline, notesOn, timesOf } from './layout.js';
import { describeOperation } from '../history/describe.js';
import { at } from '../lists.js';

/** Violations of at most this many operations are drawn. Longer ones are only listed. */
const DRAWN_MAX = 16;
const LISTED_MAX = 100;
/** Width in characters of all columns together, and limits for one column. */
const DRAWING_WIDTH = 100;
const COLUMN_WIDTHS = { min: 5, max: 12 };
const FINDINGS_SHOWN = 10;

/** Renders a whole report. There is no line end after the last line. */
export function textReport(history: History, report: HistoryReport): string {
  const { linearizability, operations, acknowledged, failed, unknown } = report;
  const lines = [
    `${plural(operations, 'operation')} on ${plural(linearizability.keys, 'key')}: ${acknowledged} ok, ${failed} failed, ${unknown} unknown`,
    verdictLine(report),
  ];
  for (const violation of linearizability.violations) lines.push('', ...violationLines(history, violation));
  const hidden = linearizability.violationsHidden;
  if (hidden > 0) lines.push('', `… and ${plural(hidden, 'more violation')}, not shown`);
  for (const { title, count, list } of findingsOf(report)) {
    lines.push('', `${title}: ${count}`);
    for (const { explanation } of list.slice(0, FINDINGS_SHOWN)) lines.push(`  ${explanation}`);
    if (count > FINDINGS_SHOWN) lines.push(`  … and ${count - FINDINGS_SHOWN} more`);
  }
  return lines.map((line) => printable(line.trimEnd())).join('\n');
}

function verdictLine({ linearizability, verdict }: HistoryReport): string {
  const { violatedKeys, undecidedKeys } = linearizability;
  switch (linearizability.verdict) {
    case 'violated':
      return `NOT LINEARIZABLE: ${plural(violatedKeys.length, 'key')}`;
    case 'undecided':
      return `UNDECIDED within the limit on ${plural(undecidedKeys.length, 'key')}, linearizable on all others`;
    case 'linearizable':
      return verdict === 'ok' ? 'LINEARIZABLE' : 'LINEARIZABLE, BUT WITH ANOMALIES: see below';
  }
}

/** Renders one violation: its explanation, a drawing, and all its operations. */
export function violationLines(recorded: History, violation: Violation): string[] {
  // A violation's indices can also refer to the final reads: the values read from the store after the run.
  const history = withFinalReads(recorded);
  const { operations, explanation } = violation;
  const hidden = operations.length - LISTED_MAX;
  return [
    headingOf(violation),
    `  ${explanation}`,
    '',
    ...(operations.length <= DRAWN_MAX ? drawing(history, violation) : []),
    ...(hidden > 0 ? [`  … ${hidden} earlier ones`] : []),
    ...operations.slice(-LISTED_MAX).map((index) => operationLine(history, violation, index)),
  ].map(printable);
}

function operationLine(history: History, violation: Violation, index: number): string {
  const operation = at(history.operations, index);
  const where = operation.line === undefined ? `#${index}` : `line ${operation.line}`;
  const notes = [where, ...notesOn(operation, index, violation)].join(', ');
  const mark = index === violation.culprit ? '>' : ' ';
  return `${mark} client ${operation.client}  ${describeOperation(operation)}  from ${timesOf(operation).join(' to ')} (${notes})`;
}

function drawing(history: History, violation: Violation): string[] {
  const { rows, times } = makeTimeline(history, violation, violation.operations);
  const names = rows.map(({ client }) => printable(client));
  const clientNameWidth = Math.max(...names.map((name) => name.length), 6);
  const fittingWidth = Math.floor(DRAWING_WIDTH / times.length);
  const columnWidth = Math.min(COLUMN_WIDTHS.max, Math.max(COLUMN_WIDTHS.min, fittingWidth));
  const lines = rows.map(({ bars }, row) => {
    let line = '';
    for (const bar of bars)
      line =
        line.padEnd(bar.from * columnWidth) +
        drawBar(bar, columnWidth, times.length, violation.keys.length > 1);
    return `  ${names[row]?.padEnd(clientNameWidth)}  ${line}`;
  });
  return [...lines, ''];
}

/**
 * Draws one operation as `|label---|`, or as `|label---..` if it has no end. `columnWidth` is in characters.
 */
function drawBar(bar: Bar, columnWidth: number, columnCount: number, showsKey: boolean): string {
  const isOpen = bar.to === Infinity;
  // 3 characters are reserved: the left end, and either `..` or the right end and a gap.
  const labelWidth = ((isOpen ? columnCount : bar.to + 1) - bar.from) * columnWidth - 3;
  const label = describeOperation(bar.operation, { key: showsKey });
  const fittedLabel =
    label.length <= labelWidth
      ? label.padEnd(labelWidth, '-')
      : `${label.slice(0, Math.max(0, labelWidth - 1))}…`;
  const [left, right] = bar.role === 'culprit' ? ['[', ']'] : ['|', '|'];
  return `${left}${fittedLabel}${isOpen ? '..' : right}`;
}

function plural(count: number, what: string): string {
  return `${count} ${what}${count === 1 ? '' : 's'}`;
}
