/**
 * Formats the result of a drill as human-readable text. No I/O.
 *
 * A drill injects faults into a real cluster while clients use it, and then checks the history, the record of all
 * client operations. Besides reading and writing keys, the clients transfer money between accounts whose total must
 * never change (the "bank"), increment a counter, and watch for changes. An operation is "unknown" if its client never
 * learned whether it was applied.
 */
import { violationLines } from '@kvd/checker';
import { styleText } from 'node:util';
import { formatNumber, formatSeconds } from '@kvd/load-generator';
import { ACCOUNT_KEYS, BANK_TOTAL } from '../load/workload.js';
import { type DrillResult, findingsOf, type FinishedDrill, hasNoFindings } from './result.js';

const INJECTIONS_SHOWN = 12;
const FINDINGS_SHOWN = 5;
const VIOLATION_LINES_SHOWN = 24;
const LABEL_WIDTH = 14;
/** Longer lines are truncated. The HTML report and the history have them in full. */
const LINE_CHARACTERS_MAX = 300;
const COLORS = { passed: 'green', failed: 'red', skipped: 'yellow' } as const;

/** The report of one drill: a title and labeled lines. If `color` is true, the verdict gets ANSI colors. */
export function resultText(result: DrillResult, color: boolean): string {
  const { name, replicas, clients, seed } = result;
  if (result.verdict === 'skipped') return `${name}: ${colorize('skipped', color)}  ${result.reason}`;
  const title = `${name}: ${colorize(result.verdict, color)}  ${replicas} replicas, ${clients} clients, seed ${seed}, ${formatSeconds(result.tookMs)} of load`;
  return [
    title,
    ...lines(result).map(([label, text]) => `  ${label.padEnd(LABEL_WIDTH)}${truncate(text)}`),
  ].join('\n');
}

/** Counts the results of several drills. */
export function summaryText(results: readonly DrillResult[]): string {
  const count = (verdict: DrillResult['verdict']): number =>
    results.filter((result) => result.verdict === verdict).length;
  return `${count('passed')} drills passed, ${count('failed')} failed, ${count('skipped')} skipped`;
}

/** One line of the report: the label in the left column, and the text beside it. */
export type ReportLine = readonly [string, string];

function lines(result: FinishedDrill): ReportLine[] {
  const { report, data, longestGap, history, checks, scratch } = result;
  const { operations, acknowledged, failed, unknown, linearizability, lost, repeated, revisions } = report;
  const violation = linearizability.violations.slice(0, 1).flatMap((first) => violationLines(history, first));
  const injections = result.injections.map(({ atMs, what }) => `+${formatSeconds(atMs)}  ${what}`);
  return [
    [
      'operations',
      `${formatNumber(operations)} tried: ${formatNumber(acknowledged)} acknowledged, ${formatNumber(failed)} refused, ${formatNumber(unknown)} unknown`,
    ],
    [
      'longest gap',
      `${Math.round(longestGap.ms)} ms without a successful operation, at +${formatSeconds(longestGap.atMs)}`,
    ],
    ...withLabel('injected', limitLines(injections, INJECTIONS_SHOWN, '… and')),
    ['linearizable', linearizableText(result)],
    ...withLabel('', limitLines(violation, VIOLATION_LINES_SHOWN, '…')),
    [
      'exactly once',
      `lost ${lost.count}, repeated ${repeated.count + data.repeated}, revisions ${revisions.count === 0 ? 'in order' : `wrong in ${revisions.count} places`}`,
    ],
    ...dataLines(result),
    ...withLabel('wrong', findingsOf(result).slice(0, FINDINGS_SHOWN)),
    ...checks.map(({ ok, name, detail }): ReportLine => [ok ? 'ok' : 'NOT OK', `${name}: ${detail}`]),
    ...withLabel(
      'kept',
      scratch === null ? [] : [`logs, data and the history (for kvctl check) are in ${scratch}`],
    ),
  ];
}

/** The report lines for the bank, the counter and the watchers. */
export function dataLines({ data }: FinishedDrill): ReportLine[] {
  const { bank, counter, watchers, revision } = data;
  // `revision` is the last revision of the cluster. Creating the bank accounts already makes it 1, so 0 means that
  // nothing could be read.
  if (revision === 0 || !data.isChecked) return [['transactions', 'NOT CHECKED: the history cannot be read']];
  // A watcher's `moves` counts how often it opened a new watch stream. It is null if its client does not report that.
  const reconnects = watchers.reduce((sum, watcher) => sum + (watcher.moves ?? 0), 0);
  const unknownText = ({ unknown, unknownDone }: typeof bank | typeof counter): string =>
    unknown === 0 ? '' : `, ${unknown} unknown of which ${unknownDone} were applied`;
  return [
    [
      'bank',
      `${hasNoFindings(data, 'bank') ? '' : 'WRONG: not always '}${formatNumber(BANK_TOTAL)} on ${ACCOUNT_KEYS.length} accounts: ` +
        `${formatNumber(bank.transfers)} transfers, ${formatNumber(bank.conflicts)} in conflict${unknownText(bank)}; ` +
        `total checked after each, and in ${formatNumber(bank.audits)} scans`,
    ],
    [
      'counter',
      `${hasNoFindings(data, 'counter') ? '' : 'WRONG: '}counted to ${formatNumber(counter.value)}: ` +
        `${formatNumber(counter.acknowledged)} acknowledged${unknownText(counter)}` +
        (counter.open === 0 ? '' : `, ${counter.open} unresolved`),
    ],
    [
      'watchers',
      hasNoFindings(data, 'watchers')
        ? `all ${watchers.length} saw the ${formatNumber(revision)} revisions of the history, in order, once; ` +
          `resumed ${reconnects} times after a disconnect`
        : 'WRONG: not all watchers saw the events of the history',
    ],
  ];
}

/** The first `count` texts. If there are more, a last line such as "… and 3 more" follows, starting with `before`. */
function limitLines(texts: readonly string[], count: number, before: string): readonly string[] {
  return texts.length > count ? [...texts.slice(0, count), `${before} ${texts.length - count} more`] : texts;
}

function linearizableText({ report }: FinishedDrill): string {
  const { verdict, keys, violatedKeys, undecidedKeys } = report.linearizability;
  if (verdict === 'linearizable') return `yes, ${keys} keys`;
  if (verdict === 'violated') return `NO: ${violatedKeys.length} of ${keys} keys cannot be ordered`;
  return `undecided: ${undecidedKeys.length} of ${keys} keys took too long to check`;
}

/** Puts the label before the first line only. */
function withLabel(label: string, texts: readonly string[]): ReportLine[] {
  return texts.map((text, index) => [index === 0 ? label : '', text]);
}

function truncate(text: string): string {
  return text.length <= LINE_CHARACTERS_MAX ? text : `${text.slice(0, LINE_CHARACTERS_MAX)}…`;
}

function colorize(verdict: DrillResult['verdict'], color: boolean): string {
  const text = verdict.toUpperCase();
  return color ? styleText(COLORS[verdict], text, { validateStream: false }) : text;
}
