/** Formats the result of a drill as human-readable text. Pure. */
import { violationLines } from '@kvd/checker';
import { styleText } from 'node:util';
import { number, seconds } from '@kvd/bench';
import { ACCOUNT_KEYS, BANK_TOTAL } from '../load/workload.js';
import { type DrillResult, findingsOf, type FinishedDrill, isFine } from './result.js';

const INJECTIONS_SHOWN = 12;
const FINDINGS_SHOWN = 5;
const VIOLATION_LINES_SHOWN = 24;
const LABEL_WIDTH = 14;
/** Longer lines are truncated. The HTML report and the history have them in full. */
const LINE_CHARACTERS_MAX = 300;
const COLORS = { passed: 'green', failed: 'red', skipped: 'yellow' } as const;

/** `color` is for terminals. */
export function resultText(result: DrillResult, color: boolean): string {
  const { name, replicas, clients, seed } = result;
  if (result.verdict === 'skipped') return `${name}: ${painted('skipped', color)}  ${result.reason}`;
  const title = `${name}: ${painted(result.verdict, color)}  ${replicas} replicas, ${clients} clients, seed ${seed}, ${seconds(result.tookMs)} of load`;
  return [
    title,
    ...lines(result).map(([label, text]) => `  ${label.padEnd(LABEL_WIDTH)}${clipped(text)}`),
  ].join('\n');
}

/** Counts the results of several drills. */
export function summaryText(results: readonly DrillResult[]): string {
  const count = (verdict: DrillResult['verdict']): number =>
    results.filter((result) => result.verdict === verdict).length;
  return `${count('passed')} drills passed, ${count('failed')} failed, ${count('skipped')} skipped`;
}

/** A label and a text. */
export type Line = readonly [string, string];

function lines(result: FinishedDrill): Line[] {
  const { report, data, longestGap, history, checks, scratch } = result;
  const { operations, acknowledged, failed, unknown, linearizability, lost, repeated, revisions } = report;
  const violation = linearizability.violations.slice(0, 1).flatMap((first) => violationLines(history, first));
  const injections = result.injections.map(({ atMs, what }) => `+${seconds(atMs)}  ${what}`);
  return [
    [
      'operations',
      `${number(operations)} tried: ${number(acknowledged)} acknowledged, ${number(failed)} refused, ${number(unknown)} unknown`,
    ],
    [
      'longest gap',
      `${Math.round(longestGap.ms)} ms without a successful operation, at +${seconds(longestGap.atMs)}`,
    ],
    ...labelled('injected', shortened(injections, INJECTIONS_SHOWN, '… and')),
    ['linearizable', linearizableText(result)],
    ...labelled('', shortened(violation, VIOLATION_LINES_SHOWN, '…')),
    [
      'exactly once',
      `lost ${lost.count}, repeated ${repeated.count + data.repeated}, revisions ${revisions.count === 0 ? 'in order' : `wrong in ${revisions.count} places`}`,
    ],
    ...dataLines(result),
    ...labelled('wrong', findingsOf(result).slice(0, FINDINGS_SHOWN)),
    ...checks.map(({ ok, name, detail }): Line => [ok ? 'ok' : 'NOT OK', `${name}: ${detail}`]),
    ...labelled(
      'kept',
      scratch === null ? [] : [`logs, data and the history (for kvctl check) are in ${scratch}`],
    ),
  ];
}

/** The verdict on transactions and watchers. */
export function dataLines({ data }: FinishedDrill): Line[] {
  const { bank, counter, watchers, revision } = data;
  // Opening the accounts is the first revision.
  if (revision === 0 || !data.isJudged) return [['transactions', 'NOT CHECKED: the history cannot be read']];
  const moves = watchers.reduce((sum, watcher) => sum + (watcher.moves ?? 0), 0);
  const unknownText = ({ unknown, unknownDone }: typeof bank | typeof counter): string =>
    unknown === 0 ? '' : `, ${unknown} unknown of which ${unknownDone} were applied`;
  return [
    [
      'bank',
      `${isFine(data, 'bank') ? '' : 'WRONG: not always '}${number(BANK_TOTAL)} on ${ACCOUNT_KEYS.length} accounts: ` +
        `${number(bank.transfers)} transfers, ${number(bank.conflicts)} in conflict${unknownText(bank)}; ` +
        `total checked after each, and in ${number(bank.audits)} scans`,
    ],
    [
      'counter',
      `${isFine(data, 'counter') ? '' : 'WRONG: '}counted to ${number(counter.value)}: ` +
        `${number(counter.acknowledged)} acknowledged${unknownText(counter)}` +
        (counter.open === 0 ? '' : `, ${counter.open} unresolved`),
    ],
    [
      'watchers',
      isFine(data, 'watchers')
        ? `all ${watchers.length} saw the ${number(revision)} revisions of the history, in order, once; ` +
          `resumed ${moves} times after a disconnect`
        : 'WRONG: not all watchers saw the events of the history',
    ],
  ];
}

/** The first `count` texts, and how many more there are. */
function shortened(texts: readonly string[], count: number, before: string): readonly string[] {
  return texts.length > count ? [...texts.slice(0, count), `${before} ${texts.length - count} more`] : texts;
}

function linearizableText({ report }: FinishedDrill): string {
  const { verdict, keys, violatedKeys, undecidedKeys } = report.linearizability;
  if (verdict === 'linearizable') return `yes, ${keys} keys`;
  if (verdict === 'violated') return `NO: ${violatedKeys.length} of ${keys} keys cannot be ordered`;
  return `undecided: ${undecidedKeys.length} of ${keys} keys took too long to check`;
}

/** Puts the label before the first line only. */
function labelled(label: string, texts: readonly string[]): Line[] {
  return texts.map((text, index) => [index === 0 ? label : '', text]);
}

function clipped(text: string): string {
  return text.length <= LINE_CHARACTERS_MAX ? text : `${text.slice(0, LINE_CHARACTERS_MAX)}…`;
}

function painted(verdict: DrillResult['verdict'], color: boolean): string {
  const text = verdict.toUpperCase();
  return color ? styleText(COLORS[verdict], text, { validateStream: false }) : text;
}
