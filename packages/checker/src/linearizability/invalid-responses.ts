/**
 * Finds responses that are invalid in a way that needs no search, or that the search of a single key group cannot
 * detect.
 */
import { actionsOf, type ActionWithResult } from '../history/actions.js';
import { type History, initialValueOf } from '../history/operation.js';
import { compareBytes, hasPrefix, formatValue } from '../history/text.js';
import { getOrCreate } from '../lists.js';
import { IntervalSet } from '../search/removal.js';
import { accessesOf, writes } from '../search/steps.js';
import type { Partition } from './partition.js';

export interface InvalidResponse {
  /** Index of the operation in the history. */
  readonly operation: number;
  /** The key that the response is wrong about. For a deletion, the requested key or prefix. */
  readonly key: string;
  /** What is wrong, as the end of a sentence that begins with the operation. */
  readonly problem: string;
}

type ResponseDefect = Omit<InvalidResponse, 'operation'>;

export function findInvalidResponses(history: History, partition: Partition): InvalidResponse[] {
  const invalid: InvalidResponse[] = [];
  history.operations.forEach((operation, index) => {
    for (const executed of actionsOf(operation)) {
      const found = checkScanResult(executed) ?? checkDeletedCount(executed, partition);
      if (found === undefined) continue;
      invalid.push({ operation: index, ...found });
      break;
    }
  });
  return [...invalid, ...findWrongCounts(history, partition)];
}

/** Checks that the entries of a scan are sorted in byte order, unique, under the prefix, and within the limit. */
function checkScanResult({ action, result: { entries = [] } }: ActionWithResult): ResponseDefect | undefined {
  if (action.op !== 'scan') return undefined;
  let before: string | undefined;
  for (const { key } of entries) {
    if (!hasPrefix(key, action.prefix))
      return { key, problem: `found ${formatValue(key)}, which has another prefix` };
    const order = before === undefined ? -1 : compareBytes(before, key);
    if (order === 0) return { key, problem: `found ${formatValue(key)} twice` };
    if (order > 0)
      return { key, problem: `found ${formatValue(key)} after ${formatValue(before ?? null)}, out of order` };
    before = key;
  }
  const { limit = 0 } = action;
  if (limit === 0 || entries.length <= limit) return undefined;
  return { key: before ?? '', problem: `found ${entries.length} entries, more than its limit of ${limit}` };
}

function checkDeletedCount(
  { action, result: { deleted = 0 } }: ActionWithResult,
  { keysUnder }: Partition,
): ResponseDefect | undefined {
  if (action.op === 'delete' && deleted > 1)
    return { key: action.key, problem: `deleted ${deleted}, but it names only one key` };
  if (action.op !== 'delete-prefix') return undefined;
  const count = keysUnder(action.prefix).length;
  if (deleted <= count) return undefined;
  return {
    key: action.prefix,
    problem: `deleted ${deleted}, but the history has only ${count} keys with that prefix`,
  };
}

/**
 * Checks the number of keys that a prefix deletion reports. The true count is at least the number of keys that
 * definitely existed throughout the operation, and at most the number that were not definitely absent throughout. A
 * wrong count can go undetected only if another operation was concurrent or has an unknown outcome. Keys that
 * transactions touch are always treated as uncertain here. The search checks a prefix exactly if all its keys are in
 * one group.
 */
function findWrongCounts(history: History, { singleKeyGroups, keysUnder }: Partition): InvalidResponse[] {
  const changes = new Map<string, [IntervalSet, IntervalSet]>();
  const existsInitially = initialValueOf(history) !== null;

  /**
   * Whether a deletion that ran from `start` to `end` definitely found the key (true) or definitely did not (false).
   */
  function existedDuring(key: string, start: number, end: number): boolean | undefined {
    const steps = singleKeyGroups.get(key)?.steps;
    if (steps === undefined) return undefined;
    const [puts, deletions] = getOrCreate(changes, key, (): [IntervalSet, IntervalSet] => {
      const accesses = steps.flatMap(accessesOf).filter(writes);
      return [
        new IntervalSet(accesses.filter(({ sets }) => sets !== null)),
        new IntervalSet(accesses.filter(({ sets }) => sets === null)),
      ];
    });
    const written = puts.lastStartBefore(start) ?? (existsInitially ? -Infinity : undefined);
    // The only deletion since that write is the one being checked.
    if (written !== undefined && deletions.countBetween(written, end) === 1) return true;
    const deleted = deletions.lastStartBefore(start) ?? (existsInitially ? undefined : -Infinity);
    return deleted !== undefined && puts.countBetween(deleted, end) === 0 ? false : undefined;
  }

  return history.operations.flatMap((operation, index) => {
    if (operation.op !== 'delete-prefix' || operation.outcome !== 'ok') return [];
    const { prefix, start, end, deleted = 0 } = operation;
    const keys = keysUnder(prefix);
    if (deleted === 0 || keys.length < 2 || deleted > keys.length) return [];
    const found = keys.map((key) => existedDuring(key, start, end ?? Infinity));
    const least = found.filter((existed) => existed === true).length;
    const most = found.filter((existed) => existed !== false).length;
    if (least <= deleted && deleted <= most) return [];
    const bound = deleted < least ? `at least ${least}` : `at most ${most}`;
    return {
      operation: index,
      key: prefix,
      problem: `deleted ${deleted}, but ${bound} of ${keys.length} keys existed`,
    };
  });
}
