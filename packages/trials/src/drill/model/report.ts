/** Defines the verdict on a drill's transactions and watchers, and formats it. Pure. */
import { ACCOUNT_KEYS, BANK_TOTAL } from './calls.js';

export interface WatcherReport {
  readonly name: string;
  readonly events: number;
  readonly moves: number | null;
}

export interface DataReport {
  /** False when the history could not be read to its end. */
  readonly isJudged: boolean;
  /** The last revision of the cluster. */
  readonly revision: number;
  /** Surplus revisions: beyond the first one of an operation, or more than all operations can have taken. */
  readonly repeated: number;
  readonly bank: {
    /**
     * The number of transfers that were done: the acknowledged ones, and those of unknown outcome that turned
     * out to be done.
     */
    readonly transfers: number;
    readonly conflicts: number;
    readonly refused: number;
    readonly unknown: number;
    readonly unknownDone: number;
    readonly audits: number;
  };
  readonly counter: {
    readonly acknowledged: number;
    readonly unknown: number;
    /** How many of those with an unknown outcome turned out to be done. */
    readonly unknownDone: number;
    /** How many of those with an unknown outcome stayed unknown. */
    readonly open: number;
    /** The last value of the counter. */
    readonly value: number;
  };
  readonly watchers: readonly WatcherReport[];
  /** What is wrong, and in which part of the data. */
  readonly findings: readonly Finding[];
}

export interface Finding {
  readonly about: 'bank' | 'counter' | 'watchers' | 'history';
  readonly text: string;
}

/** Returns the lines of a report, each as a label and a text. */
export function dataLines(report: DataReport): [string, string][] {
  const { bank, counter, watchers, revision } = report;
  // Opening the accounts is the first revision.
  if (revision === 0 || !report.isJudged) return [['transactions', 'NOT JUDGED: the history cannot be read']];
  const moves = watchers.reduce((sum, watcher) => sum + (watcher.moves ?? 0), 0);
  const wrong = (about: Finding['about']) => report.findings.some((finding) => finding.about === about);
  const total = `${number(BANK_TOTAL)} on ${ACCOUNT_KEYS.length} accounts`;
  const asked = (all: number, done: number) =>
    all === 0 ? '' : `, ${all} unknown of which ${done} were done`;
  const { acknowledged, unknown, unknownDone, open, value } = counter;
  const additions =
    `counted to ${number(value)}: ${number(acknowledged)} acknowledged` +
    asked(unknown, unknownDone) +
    (open === 0 ? '' : `, ${open} cannot be told`);
  return [
    [
      'bank',
      `${wrong('bank') ? 'WRONG: not always ' : ''}${total}: ${number(bank.transfers)} transfers, ` +
        `${number(bank.conflicts)} in conflict${asked(bank.unknown, bank.unknownDone)}; ` +
        `added up after each, and in ${number(bank.audits)} scans`,
    ],
    ['counter', `${wrong('counter') ? 'WRONG: ' : ''}${additions}`],
    [
      'watchers',
      wrong('watchers')
        ? 'WRONG: not all of them saw what the history says'
        : `all ${watchers.length} saw the ${number(revision)} revisions of the history, in order, once; ` +
          `went on ${moves} times after a break`,
    ],
  ];
}

function number(count: number): string {
  return count.toLocaleString('en');
}
