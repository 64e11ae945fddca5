/**
 * Renders the result of a linearizability check as one self-contained HTML page, with no scripts, fonts or external
 * URLs. The page shows the verdict, the counts, a section for each violation, and the other findings, such as lost
 * writes. A violation is a small set of operations that has no valid order; its culprit is the operation whose response
 * is impossible. Each violation is drawn as an SVG timeline with a bar for each operation, and listed in a table.
 *
 * Everything from the history is escaped, and the page's Content Security Policy forbids loading anything.
 */
import type { FindingList, HistoryReport } from '../check.js';
import { withFinalReads } from '../history/final-reads.js';
import type { Violation } from '../linearizability/linearizability.js';
import type { History } from '../history/operation.js';
import {
  type Bar,
  contextOf,
  findingsOf,
  headingOf,
  makeTimeline,
  notesOn,
  type Timeline,
  timesOf,
} from './layout.js';
import { describeOperation, describeLocation, describeTime } from '../history/describe.js';
import { at } from '../lists.js';

export interface HtmlOptions {
  /** Default: "History". */
  readonly title?: string;
  /** Trusted HTML between the verdict and the violations, for example the faults that a test run injected. */
  readonly details?: string;
}

/** The maximum number of operations in a chart that are shown only for context. */
const CONTEXT_MAX = 60;
/** The maximum number of operations shown for one violation. The latest ones are kept. */
const OPERATIONS_MAX = 200;
// Sizes in pixels. Columns shrink from COLUMN_WIDTH down to COLUMN_MIN so that the chart fits into CHART_WIDTH.
const COLUMN_WIDTH = 160;
const COLUMN_MIN = 14;
const CHART_WIDTH = 1300;
const ROW_HEIGHT = 34;
/** The height of the time axis below the rows. */
const AXIS_HEIGHT = 24;
const LABEL_WIDTH = 110;
const CHARACTER_WIDTH = 7;

/** Escapes text for HTML. Characters that XML and HTML do not allow in any form are replaced. */
export function escapeHtml(text: string): string {
  return text
    .replace(/[\p{Surrogate}\p{Control}\ufffe\uffff]/gu, (character) => {
      return character === '\n' || character === '\t' ? character : '\ufffd';
    })
    .replace(/[&<>"']/g, (character) => `&#${character.charCodeAt(0)};`);
}

export function htmlReport(history: History, report: HistoryReport, options: HtmlOptions = {}): string {
  const title = escapeHtml(options.title ?? 'History');
  const { violations, violationsHidden } = report.linearizability;
  const sections = [
    options.details,
    ...violations.map((violation) => violationHtml(history, violation)),
    violationsHidden > 0 && `<p>… and ${violationsHidden} more, not shown.</p>`,
    ...findingsOf(report).map(findingsHtml),
  ];
  return `<!doctype html>
<html lang="en">
<head>
<meta charset="utf-8" />
<meta http-equiv="Content-Security-Policy" content="default-src 'none'; style-src 'unsafe-inline'" />
<meta name="viewport" content="width=device-width" />
<title>${title}</title>
<style>${REPORT_STYLE}</style>
</head>
<body>
<h1>${title}</h1>
${[verdictHtml(report), countsHtml(report), ...sections.filter(Boolean)].join('\n')}
</body>
</html>
`;
}

/** Renders one violation as a section of a page that has REPORT_STYLE. */
export function violationHtml(recorded: History, violation: Violation): string {
  // A violation's indices can also refer to the final reads: the values read from the store after the run.
  const history = withFinalReads(recorded);
  const listed = violation.operations.slice(-OPERATIONS_MAX);
  const hidden = violation.operations.length - listed.length;
  const rows = listed.map((index) => operationRow(history, violation, index));
  if (hidden > 0) rows.unshift(`<tr><td></td><td>… ${hidden} earlier ones</td></tr>`);
  return `<section>
<h2>${escapeHtml(headingOf(violation))}</h2>
<p>${escapeHtml(violation.explanation)}.</p>
${chart(makeTimeline(history, violation, listed, contextOf(history, violation, CONTEXT_MAX)), violation)}
<p class="legend">
<span class="swatch culprit"></span> has a response that is impossible after
<span class="swatch piece"></span> these;
<span class="swatch context"></span> other operations on the key at that time.
Columns are starts and ends in their order, not to scale. An open right end: it never ended, or not in time to matter.
Point at a bar for its details.</p>
<table>
<tr><th>client</th><th>operation</th><th>from</th><th>to</th><th></th></tr>
${rows.join('\n')}
</table>
</section>`;
}

function verdictHtml({ verdict, linearizability }: HistoryReport): string {
  const words = {
    ok: 'Linearizable',
    violated:
      linearizability.verdict === 'violated' ? 'Not linearizable' : 'Linearizable, but with anomalies',
    undecided: 'Undecided',
  };
  return `<p class="verdict ${verdict}">${words[verdict]}</p>`;
}

function countsHtml({ linearizability, ...report }: HistoryReport): string {
  const cell = (name: string, count: number, isFault = false) =>
    `<div${isFault ? ' class="fault"' : ''}><dt>${name}</dt><dd>${count}</dd></div>`;
  const fault = (name: string, count: number) => cell(name, count, count > 0);
  const cells = [
    cell('operations', report.operations),
    cell('acknowledged', report.acknowledged),
    cell('failed', report.failed),
    cell('unknown', report.unknown),
    cell('keys', linearizability.keys),
    fault('keys not linearizable', linearizability.violatedKeys.length),
    fault('keys undecided', linearizability.undecidedKeys.length),
    fault('acknowledged writes lost', report.lost.count),
    fault('operations applied twice', report.repeated.count),
    fault('inconsistent revisions', report.revisions.count),
  ];
  return `<dl class="counts">${cells.join('')}</dl>`;
}

function findingsHtml({ title, count, list }: FindingList & { title: string }): string {
  const items = list.map(({ explanation }) => `<li>${escapeHtml(explanation)}</li>`);
  if (count > list.length) items.push(`<li>… and ${count - list.length} more</li>`);
  return `<section><h2>${title}: ${count}</h2><ul>${items.join('')}</ul></section>`;
}

function operationRow(history: History, violation: Violation, index: number): string {
  const operation = at(history.operations, index);
  const notes = notesOn(operation, index, violation);
  if (operation.line !== undefined) notes.unshift(`line ${operation.line}`);
  const cells = [operation.client, describeOperation(operation), ...timesOf(operation), notes.join(', ')].map(
    (text) => `<td>${escapeHtml(text)}</td>`,
  );
  return `<tr${index === violation.culprit ? ' class="culprit"' : ''}>${cells.join('')}</tr>`;
}

/** Draws the timeline as SVG: a vertical line for each start or end time, and a bar for each operation. */
function chart({ rows, times }: Timeline, violation: Violation): string {
  const columnWidth = Math.max(COLUMN_MIN, Math.min(COLUMN_WIDTH, CHART_WIDTH / (times.length + 1)));
  const xOf = (columnIndex: number) => Math.round(LABEL_WIDTH + columnIndex * columnWidth);
  const width = xOf(times.length + 1);
  const bottom = rows.length * ROW_HEIGHT;
  // Only every n-th column gets a time label, so that a label has room for ten characters.
  const labelInterval = Math.ceil((10 * CHARACTER_WIDTH) / columnWidth);
  const shapes: string[] = [];
  times.forEach((time, columnIndex) => {
    const x = xOf(columnIndex);
    shapes.push(`<line class="tick" x1="${x}" y1="0" x2="${x}" y2="${bottom}" />`);
    if (columnIndex % labelInterval === 0)
      shapes.push(`<text class="time" x="${x}" y="${bottom + 16}">${describeTime(time)}</text>`);
  });
  rows.forEach(({ client }, row) => {
    const y = row * ROW_HEIGHT + ROW_HEIGHT / 2 + 4;
    shapes.push(`<text class="client" x="4" y="${y}">${escapeHtml(clip(client, LABEL_WIDTH))}</text>`);
  });
  rows.forEach(({ bars }, row) => {
    bars.forEach((bar, i) => {
      // An operation without an end is drawn to the right edge.
      const isOpen = bar.to === Infinity;
      const [x, y] = [xOf(bar.from), row * ROW_HEIGHT + 5];
      const barWidth = Math.max(6, (isOpen ? width - 4 : xOf(bar.to)) - x);
      // A label may be wider than its bar, up to the next bar.
      const widthToNextBar = LABEL_WIDTH + (bars[i + 1]?.from ?? times.length + 1) * columnWidth - x;
      const label = describeOperation(bar.operation, { key: violation.keys.length > 1 });
      shapes.push(
        `<g class="bar ${bar.role}${isOpen ? ' open' : ''}"><title>${escapeHtml(tooltipOf(bar, violation))}</title>` +
          `<rect x="${x}" y="${y}" width="${barWidth}" height="${ROW_HEIGHT - 10}" rx="4" />` +
          `<text x="${x + 5}" y="${y + 16}">${escapeHtml(clip(label, Math.max(barWidth, widthToNextBar) - 10))}</text></g>`,
      );
    });
  });
  return `<div class="chart">
<svg xmlns="http://www.w3.org/2000/svg" width="${width}" height="${bottom + AXIS_HEIGHT}" role="img" aria-label="operations over time">
${shapes.join('\n')}
</svg>
</div>`;
}

/** The tooltip of a bar. */
function tooltipOf({ operation, index }: Bar, violation: Violation): string {
  const lines = [
    describeOperation(operation),
    `client ${operation.client}`,
    `from ${describeTime(operation.start)} to ${describeTime(operation.end)}, ${operation.outcome}`,
    describeLocation(operation, index),
  ];
  if ('revision' in operation) lines.push(`revision ${operation.revision}`);
  if ('modRevision' in operation) lines.push(`modRevision ${operation.modRevision}`);
  if (operation.error !== undefined) lines.push(operation.error);
  return [...lines, ...notesOn(operation, index, violation, 'was still in flight at the violation')].join(
    '\n',
  );
}

/** The beginning of `text` that fits into `width` pixels. */
function clip(text: string, width: number): string {
  const charactersMax = Math.max(0, Math.floor(width / CHARACTER_WIDTH));
  if (text.length <= charactersMax) return text;
  return charactersMax < 3 ? '' : `${text.slice(0, charactersMax - 1)}…`;
}

export const REPORT_STYLE = `
body { font: 15px/1.45 system-ui, sans-serif; margin: 2rem auto; max-width: 1600px; padding: 0 1.5rem;
  color: #1d2733; background: #fff; }
h1 { font-size: 1.5rem; } h2 { font-size: 1.15rem; margin-top: 2.2rem; }
code, svg text, td { font-family: ui-monospace, Menlo, Consolas, monospace; font-size: 12px; }
.verdict { display: inline-block; padding: .35rem .9rem; border-radius: .4rem; font-weight: 600; color: #fff; }
.verdict.ok { background: #1f7a4d; } .verdict.violated { background: #b3261e; } .verdict.undecided { background: #8a6100; }
table { border-collapse: collapse; } th, td { text-align: left; padding: .2rem .8rem .2rem 0; vertical-align: top; }
th { font-weight: 500; color: #5b6776; font-size: 13px; } td { overflow-wrap: anywhere; }
tr.culprit td { color: #b3261e; font-weight: 600; }
.counts { display: flex; flex-wrap: wrap; gap: .4rem 2rem; margin: 1rem 0; }
dt { color: #5b6776; font-size: 13px; } dd { margin: 0; font-size: 1.2rem; } .fault dd { color: #b3261e; font-weight: 600; }
.chart { overflow-x: auto; border: 1px solid #dfe4ea; border-radius: .4rem; padding: .5rem; }
.tick { stroke: #eef1f4; } .time { fill: #7a8694; } .client { fill: #5b6776; }
.bar rect { stroke-width: 1.5; } .bar text { pointer-events: none; fill: #1d2733; }
.bar.piece rect, .swatch.piece { fill: #cfe0fb; stroke: #2f62b5; background: #cfe0fb; }
.bar.culprit rect, .swatch.culprit { fill: #f9cfcb; stroke: #b3261e; background: #f9cfcb; }
.bar.context rect, .swatch.context { fill: #f3f5f7; stroke: #c6ced8; background: #f3f5f7; } .bar.context text { fill: #8b96a3; }
.bar.open rect { stroke-dasharray: 5 3; } .bar:hover rect { stroke-width: 3; }
.swatch { display: inline-block; width: 1em; height: 1em; border-radius: 3px; vertical-align: -2px; }
.legend { color: #5b6776; font-size: 13px; }
`;
