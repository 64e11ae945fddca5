/**
 * Formats the results of `kvctl drill run` as a self-contained HTML page with no external scripts, fonts or images. A
 * drill injects faults into a cluster under load. The page has a summary table and, for each drill, a throughput chart,
 * the injected faults and the results of the checks. All data from outside this program is escaped. No I/O.
 */
import { escapeHtml, REPORT_STYLE, violationHtml } from '@kvd/checker';
import { formatSeconds } from '@kvd/load-generator';
import { dataLines, type ReportLine } from './report-text.js';
import { type DrillResult, findingsOf, type FinishedDrill } from './result.js';

const WIDTH = 900;
const CHART_HEIGHT = 140;
const AXIS_HEIGHT = 18;
/** The number of bars in a chart. */
const BUCKETS = 150;
/** Limits for each drill. "Violations" are those of linearizability; "findings" are all other violations. */
const VIOLATIONS_SHOWN = 3;
const FINDINGS_SHOWN = 20;

const STYLE = `${REPORT_STYLE}
body { max-width: 1000px; } h2.drill { border-top: 1px solid #d5dae2; padding-top: 1rem; }
.passed { color: #14733a; } .failed { color: #b3261e; } .skipped { color: #8a6100; }
.outcome { font-weight: 600; } .about { color: #55606f; } svg.load { display: block; margin: .7rem 0; max-width: 100%; }
svg.load text { font: 11px system-ui, sans-serif; fill: #1c2430; } ol { columns: 2; }
`;

export function reportPage(results: readonly DrillResult[], generatedAt: string): string {
  const failed = results.filter((result) => result.verdict === 'failed').length;
  const title = `kvd drills: ${failed === 0 ? 'nothing failed' : `${failed} failed`}`;
  return [
    '<!doctype html>',
    '<html lang="en"><head><meta charset="utf-8">',
    `<meta http-equiv="Content-Security-Policy" content="default-src 'none'; style-src 'unsafe-inline'">`,
    `<title>${escapeHtml(title)}</title><style>${STYLE}</style></head><body>`,
    `<h1>${escapeHtml(title)}</h1><p class="about">Generated ${escapeHtml(generatedAt)} by <code>kvctl drill run</code>.</p>`,
    summaryTable(results),
    ...results.map(section),
    '</body></html>',
    '',
  ].join('\n');
}

function summaryTable(results: readonly DrillResult[]): string {
  const rows = results.map((result) => {
    const cells =
      result.verdict === 'skipped'
        ? [result.reason, '', '', '']
        : [
            result.report.operations,
            result.report.acknowledged,
            result.report.unknown,
            `${Math.round(result.longestGap.ms)} ms`,
          ];
    const name = `<a href="#${escapeHtml(result.name)}">${escapeHtml(result.name)}</a>`;
    return `<tr><td>${name}</td><td>${verdictOf(result)}</td>${wrapEach('td', cells)}</tr>`;
  });
  const headers = ['drill', 'verdict', 'operations', 'acknowledged', 'unknown', 'longest gap'];
  return `<table><tr>${wrapEach('th', headers)}</tr>${rows.join('')}</table>`;
}

function verdictOf({ verdict }: DrillResult): string {
  return `<span class="outcome ${verdict}">${verdict}</span>`;
}

function section(result: DrillResult): string {
  const { name, about, replicas, clients, seed } = result;
  const head =
    `<h2 class="drill" id="${escapeHtml(name)}">${escapeHtml(name)}: ${verdictOf(result)}</h2><p class="about">${escapeHtml(about)}</p>` +
    `<p>${replicas} replicas, ${clients} clients, seed ${seed}</p>`;
  if (result.verdict === 'skipped') return `${head}<p>Skipped: ${escapeHtml(result.reason)}</p>`;
  return [
    head,
    chart(result),
    `<ol>${wrapEach(
      'li',
      result.injections.map(({ atMs, what }) => `+${formatSeconds(atMs)} ${what}`),
    )}</ol>`,
    verdictTable(result),
    ...result.report.linearizability.violations
      .slice(0, VIOLATIONS_SHOWN)
      .map((violation) => violationHtml(result.history, violation)),
    findingList(result),
  ].join('\n');
}

/** Draws successes per second over time, with a numbered marker for every fault. */
function chart(result: FinishedDrill): string {
  const spanMs = Math.max(1, result.tookMs);
  const bucketMs = spanMs / BUCKETS;
  const counts = Array<number>(BUCKETS).fill(0);
  for (const { outcome, end } of result.history.operations) {
    const bucket = outcome === 'ok' && end !== null ? Math.floor(end / bucketMs) : -1;
    if (bucket >= 0 && bucket < BUCKETS) counts[bucket] = (counts[bucket] ?? 0) + 1;
  }
  const maxCount = Math.max(1, ...counts);
  const bars = counts.map((count, index) => {
    const height = (count / maxCount) * (CHART_HEIGHT - AXIS_HEIGHT);
    const position = `x="${round((index / BUCKETS) * WIDTH)}" y="${round(CHART_HEIGHT - height)}"`;
    return `<rect ${position} width="${round(WIDTH / BUCKETS - 0.5)}" height="${round(height)}" fill="#4a7ebb"/>`;
  });
  const marks = result.injections.map(({ atMs, what }, index) => {
    const x = round((atMs / spanMs) * WIDTH);
    return (
      `<g><title>${escapeHtml(`${index + 1}: +${formatSeconds(atMs)} ${what}`)}</title>` +
      `<line x1="${x}" x2="${x}" y1="${AXIS_HEIGHT - 4}" y2="${CHART_HEIGHT}" stroke="#b3261e" stroke-dasharray="3 2"/>` +
      `<text x="${x}" y="11" text-anchor="middle">${index + 1}</text></g>`
    );
  });
  const perSecond = Math.round((maxCount / bucketMs) * 1000);
  return [
    `<svg class="load" viewBox="0 0 ${WIDTH} ${CHART_HEIGHT + AXIS_HEIGHT}" role="img" aria-label="successes over time">`,
    ...bars,
    ...marks,
    `<text x="0" y="${CHART_HEIGHT + 14}">0 s; highest bar ${perSecond} successes per second</text>`,
    `<text x="${WIDTH}" y="${CHART_HEIGHT + 14}" text-anchor="end">${formatSeconds(spanMs)}</text></svg>`,
  ].join('');
}

function verdictTable(result: FinishedDrill): string {
  // `report` covers the plain gets, puts, deletes and scans. `data` covers transactions and watchers.
  const { report, data, longestGap, stateHash, checks } = result;
  const { linearizability } = report;
  const rows: ReportLine[] = [
    [
      'operations',
      `${report.operations} tried: ${report.acknowledged} acknowledged, ${report.failed} refused, ${report.unknown} unknown`,
    ],
    [
      'longest time without a successful operation',
      `${Math.round(longestGap.ms)} ms, from +${formatSeconds(longestGap.atMs)}`,
    ],
    ['linearizable', `${linearizability.verdict}, ${linearizability.keys} keys`],
    ['lost writes', String(report.lost.count)],
    ['repeated operations', String(report.repeated.count + data.repeated)],
    ['inconsistent revisions', String(report.revisions.count)],
    ...dataLines(result),
    ['state hash of all replicas', stateHash ?? 'the hashes differ, or a replica did not respond'],
    ...checks.map(({ name, ok, detail }): ReportLine => [name, `${ok ? 'yes' : 'NO'}: ${detail}`]),
  ];
  return `<table>${rows.map((row) => `<tr>${wrapEach('td', row)}</tr>`).join('')}</table>`;
}

function findingList(result: FinishedDrill): string {
  const findings = findingsOf(result).slice(0, FINDINGS_SHOWN);
  return findings.length === 0 ? '' : `<h3>Other violations</h3><ul>${wrapEach('li', findings)}</ul>`;
}

/** Escapes each text and wraps it in a `tag` element: `<td>a</td><td>b</td>`. */
function wrapEach(tag: string, texts: readonly (string | number)[]): string {
  return texts.map((text) => `<${tag}>${escapeHtml(String(text))}</${tag}>`).join('');
}

function round(value: number): number {
  return Math.round(value * 10) / 10;
}
