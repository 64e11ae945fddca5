/**
 * Code shared by the checker's text and HTML reports: labels, and the timeline layout of a violation. A violation (or
 * counterexample) is a small set of operations that cannot be linearized. Its culprit is the operation whose response
 * is impossible. `violation.open` lists the operations that had not ended when the culprit did, and `effectOnly` those
 * whose responses play no part in the proof.
 *
 * In a timeline, each operation is a bar. Each client has as many rows as it has overlapping operations. Each start and
 * each end has a column. Columns are in time order but not to scale, so that both bursts and pauses are readable.
 */
import type { FindingList, HistoryReport } from '../check.js';
import { namedKeys } from '../history/actions.js';
import type { History, Operation } from '../history/operation.js';
import { describeKeys, describeTime } from '../history/describe.js';
import type { Violation } from '../linearizability/linearizability.js';
import { at, minOf, sortedBy } from '../lists.js';

/** The lists of findings that are not empty, with their titles. */
export function findingsOf({
  lost,
  repeated,
  revisions,
}: HistoryReport): (FindingList & { title: string })[] {
  return [
    { ...lost, title: 'Acknowledged writes lost' },
    { ...repeated, title: 'Operations applied twice' },
    { ...revisions, title: 'Inconsistent revisions' },
  ].filter(({ count }) => count > 0);
}

export function headingOf({ keys, operations: { length }, minimal }: Violation): string {
  const size = length === 1 ? 'one impossible operation' : `${length} operations with no valid order`;
  return `${describeKeys(keys)}: ${size}${minimal ? '' : ', possibly not minimal'}`;
}

/**
 * Returns notes for an operation whose recorded response the violation ignores. `openNote` is the note for an operation
 * that was acknowledged, but only after the culprit had ended.
 */
export function notesOn(
  operation: Operation,
  index: number,
  violation: Violation,
  openNote = 'had not ended yet',
): string[] {
  const notes = violation.open.includes(index) && operation.outcome === 'ok' ? [openNote] : [];
  if (violation.effectOnly.includes(index)) notes.push('only its effect counts here');
  return notes;
}

/** Formats the start and end times of an operation. An operation with an unknown outcome has no end. */
export function timesOf({ start, end, outcome }: Operation): string[] {
  return [start, outcome === 'unknown' ? null : end].map(describeTime);
}

export interface Bar {
  readonly operation: Operation;
  /** Index of the operation in the history. */
  readonly index: number;
  /** The columns in which the bar starts (`from`) and ends (`to`). */
  readonly from: number;
  /** Infinity when the operation never ended, or its end does not count. */
  readonly to: number;
  /**
   * `culprit`: its response is impossible. `piece`: another operation of the counterexample. `context`: shown only for
   * orientation.
   */
  readonly role: 'culprit' | 'piece' | 'context';
}

export interface Row {
  readonly client: string;
  readonly bars: Bar[];
}

export interface Timeline {
  readonly rows: readonly Row[];
  /** The time of each column. */
  readonly times: readonly number[];
}

/**
 * Lays out a violation. `counterexample` lists the violation's operations to draw, and `context` additional ones, both
 * as indices in the history.
 */
export function makeTimeline(
  history: History,
  violation: Violation,
  counterexample: readonly number[],
  context: readonly number[] = [],
): Timeline {
  const columns = columnsOf(history, violation, [...counterexample, ...context]);
  const roleOf = (index: number): Bar['role'] => {
    if (index === violation.culprit) return 'culprit';
    return counterexample.includes(index) ? 'piece' : 'context';
  };
  const rows: Row[] = [];
  for (const [from, { index, isEnd }] of columns.entries()) {
    if (isEnd) continue;
    const operation = at(history.operations, index);
    const lastColumn = columns.findLastIndex((column) => column.index === index);
    const to = lastColumn > from ? lastColumn : Infinity;
    addToFreeRow(rows, { operation, index, from, to, role: roleOf(index) });
  }
  rows.sort((a, b) => a.client.localeCompare(b.client, 'en', { numeric: true }));
  return { rows, times: columns.map(({ time }) => time) };
}

/** The start or the end of the operation with this index in the history. */
interface Column {
  readonly time: number;
  readonly isEnd: boolean;
  readonly index: number;
}

/** Returns the starts and ends of these operations in time order. At equal times, starts come first. */
function columnsOf(history: History, violation: Violation, indices: readonly number[]): Column[] {
  const columns = indices.flatMap((index): Column[] => {
    const { start, end, outcome } = at(history.operations, index);
    const startColumn = { time: start, isEnd: false, index };
    const isOpen = violation.open.includes(index) || outcome === 'unknown' || end === null;
    return isOpen ? [startColumn] : [startColumn, { time: end, isEnd: true, index }];
  });
  return columns.sort((a, b) => a.time - b.time || Number(a.isEnd) - Number(b.isEnd) || a.index - b.index);
}

/** Adds the bar to the first row of its client in which all bars have ended, or else to a new row. */
function addToFreeRow(rows: Row[], bar: Bar): void {
  const { client } = bar.operation;
  const freeRow = rows.find((row) => row.client === client && row.bars.every(({ to }) => to < bar.from));
  if (freeRow === undefined) rows.push({ client, bars: [bar] });
  else freeRow.bars.push(bar);
}

/**
 * Finds up to `count` other operations on the same keys that were in flight between the violation's first start and the
 * end of its culprit.
 */
export function contextOf({ operations }: History, violation: Violation, count: number): readonly number[] {
  const startOf = (index: number) => at(operations, index).start;
  const windowStart = minOf(violation.operations, startOf);
  const windowEnd = at(operations, violation.culprit).end ?? Infinity;
  const [keys, inCounterexample] = [new Set(violation.keys), new Set(violation.operations)];
  const near = operations.flatMap((operation, index) => {
    const isOfKey = operation.op !== 'scan' && namedKeys(operation).some((key) => keys.has(key));
    const isNear = operation.start <= windowEnd && (operation.end ?? Infinity) >= windowStart;
    return isOfKey && isNear && !inCounterexample.has(index) ? [index] : [];
  });
  // The latest ones are closest to the culprit.
  return sortedBy(near, startOf).slice(-count);
}
