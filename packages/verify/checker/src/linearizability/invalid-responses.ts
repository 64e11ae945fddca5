/**
 * Finds impossible responses to scans and deletions in a history (the recorded operations of clients on a key-value
 * store), without searching for a linearization. Some are wrong on their face, such as a scan whose entries are out of
 * order. Others span several keys, such as the number of keys that a prefix deletion reports. The search cannot detect
 * those, because it splits the keys into independent groups (the `Partition`) and checks each group alone.
 *
 * An action is one get, scan, delete, … inside a transaction, or a whole operation that is not a transaction.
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

/** Whether a key definitely existed when a deletion ran, definitely did not, or either is possible. */
type Existence = 'present' | 'absent' | 'unknown';

/** The time intervals, from invocation to response, of the writes to one key. */
interface WriteTimes {
  readonly puts: IntervalSet;
  readonly deletions: IntervalSet;
}

export function findInvalidResponses(history: History, partition: Partition): InvalidResponse[] {
  const invalid: InvalidResponse[] = [];
  history.operations.forEach((operation, index) => {
    for (const executed of actionsOf(operation)) {
      const defect = checkScanResult(executed) ?? checkDeletedCount(executed, partition);
      if (defect === undefined) continue;
      invalid.push({ operation: index, ...defect });
      break;
    }
  });
  return [...invalid, ...findWrongDeletedCounts(history, partition)];
}

/** Checks that the entries of a scan are sorted in byte order, unique, under the prefix, and within the limit. */
function checkScanResult({ action, result: { entries = [] } }: ActionWithResult): ResponseDefect | undefined {
  if (action.op !== 'scan') return undefined;
  let previousKey: string | undefined;
  for (const { key } of entries) {
    if (!hasPrefix(key, action.prefix))
      return { key, problem: `found ${formatValue(key)}, which has another prefix` };
    const order = previousKey === undefined ? -1 : compareBytes(previousKey, key);
    if (order === 0) return { key, problem: `found ${formatValue(key)} twice` };
    if (order > 0)
      return {
        key,
        problem: `found ${formatValue(key)} after ${formatValue(previousKey ?? null)}, out of order`,
      };
    previousKey = key;
  }
  const { limit = 0 } = action;
  if (limit === 0 || entries.length <= limit) return undefined;
  return {
    key: previousKey ?? '',
    problem: `found ${entries.length} entries, more than its limit of ${limit}`,
  };
}

/** Checks that a deletion does not report more deleted keys than its key or prefix can match in this history. */
function checkDeletedCount(
  { action, result: { deleted = 0 } }: ActionWithResult,
  { keysUnder }: Partition,
): ResponseDefect | undefined {
  if (action.op === 'delete' && deleted > 1)
    return { key: action.key, problem: `deleted ${deleted}, but it names only one key` };
  if (action.op !== 'delete-prefix') return undefined;
  // The keys with this prefix that appear anywhere in the history.
  const count = keysUnder(action.prefix).length;
  if (deleted <= count) return undefined;
  return {
    key: action.prefix,
    problem: `deleted ${deleted}, but the history has only ${count} keys with that prefix`,
  };
}

/**
 * Checks the number of keys that each prefix deletion reports against two bounds: at least the keys that definitely
 * existed when it ran, and at most all keys under the prefix except those that were definitely absent.
 *
 * The bounds differ only where another operation was concurrent or has an unknown outcome, or where a transaction or an
 * increment touches a key. (If all keys of a prefix are in one group, the search checks the exact count.)
 */
function findWrongDeletedCounts(
  history: History,
  { singleKeyGroups, keysUnder }: Partition,
): InvalidResponse[] {
  const existsInitially = initialValueOf(history) !== null;
  const writeTimesByKey = new Map<string, WriteTimes>();

  function existenceOf(key: string, start: number, end: number): Existence {
    // The operations on this key. Undefined if a transaction or an increment touches the key.
    const steps = singleKeyGroups.get(key)?.steps;
    if (steps === undefined) return 'unknown';
    const writeTimes = getOrCreate(writeTimesByKey, key, () => {
      // `sets` is the value that a write leaves: null for a deletion.
      const keyWrites = steps.flatMap(accessesOf).filter(writes);
      return {
        puts: new IntervalSet(keyWrites.filter(({ sets }) => sets !== null)),
        deletions: new IntervalSet(keyWrites.filter(({ sets }) => sets === null)),
      };
    });
    return existenceDuring(writeTimes, existsInitially, start, end);
  }

  return history.operations.flatMap((operation, index) => {
    if (operation.op !== 'delete-prefix' || operation.outcome !== 'ok') return [];
    const { prefix, start, end, deleted = 0 } = operation;
    const keys = keysUnder(prefix);
    if (deleted === 0 || keys.length < 2 || deleted > keys.length) return [];
    const existence = keys.map((key) => existenceOf(key, start, end ?? Infinity));
    const least = existence.filter((each) => each === 'present').length;
    const most = existence.filter((each) => each !== 'absent').length;
    if (least <= deleted && deleted <= most) return [];
    const bound = deleted < least ? `at least ${least}` : `at most ${most}`;
    return {
      operation: index,
      key: prefix,
      problem: `deleted ${deleted}, but ${bound} of ${keys.length} keys existed`,
    };
  });
}

/**
 * Whether the prefix deletion that ran from `start` to `end` found the key. That deletion is itself one of `deletions`.
 * `lastStartBefore(t)` is the latest start among the writes that ended before t, and `countBetween(a, b)` counts the
 * writes that overlap that period. The key's initial state counts as a put or a deletion at time -Infinity.
 */
function existenceDuring(
  { puts, deletions }: WriteTimes,
  existsInitially: boolean,
  start: number,
  end: number,
): Existence {
  // The key existed if a put had completed, and the only deletion that can have followed it is the one being checked.
  const lastPutStart = puts.lastStartBefore(start) ?? (existsInitially ? -Infinity : undefined);
  if (lastPutStart !== undefined && deletions.countBetween(lastPutStart, end) === 1) return 'present';
  // The key was absent if an earlier deletion had completed, and no put can have followed it.
  const lastDeletionStart = deletions.lastStartBefore(start) ?? (existsInitially ? undefined : -Infinity);
  if (lastDeletionStart !== undefined && puts.countBetween(lastDeletionStart, end) === 0) return 'absent';
  return 'unknown';
}
