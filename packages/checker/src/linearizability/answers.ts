/** Finds answers that are wrong in a way that needs no search, or that the search of one group cannot see. */
import { actionsOf, type ToldAction } from '../history/actions.js';
import { type History, initialOf } from '../history/operation.js';
import { compareBytes, hasPrefix, shown } from '../history/text.js';
import { obtain } from '../lists.js';
import { Spans } from '../search/removal.js';
import { usesOf, writes } from '../search/steps.js';
import type { Partition } from './partition.js';

export interface WrongAnswer {
  /** Index of the operation in the history. */
  readonly operation: number;
  /** The key that the answer is wrong about. For a deletion, the key or prefix that was asked for. */
  readonly key: string;
  /** What is wrong, as the end of a sentence that begins with the operation. */
  readonly what: string;
}

type Wrong = Omit<WrongAnswer, 'operation'>;

export function findWrongAnswers(history: History, partition: Partition): WrongAnswer[] {
  const wrong: WrongAnswer[] = [];
  history.operations.forEach((operation, index) => {
    for (const told of actionsOf(operation)) {
      const found = wrongScan(told) ?? tooMany(told, partition);
      if (found === undefined) continue;
      wrong.push({ operation: index, ...found });
      break;
    }
  });
  return [...wrong, ...findWrongCounts(history, partition)];
}

/**
 * Checks that the entries are in the order of their keys' bytes, different, under the prefix, and within the
 * limit.
 */
function wrongScan({ action, result: { entries = [] } }: ToldAction): Wrong | undefined {
  if (action.op !== 'scan') return undefined;
  let before: string | undefined;
  for (const { key } of entries) {
    if (!hasPrefix(key, action.prefix)) return { key, what: `found ${shown(key)}, which has another prefix` };
    const order = before === undefined ? -1 : compareBytes(before, key);
    if (order === 0) return { key, what: `found ${shown(key)} twice` };
    if (order > 0) return { key, what: `found ${shown(key)} after ${shown(before ?? null)}, out of order` };
    before = key;
  }
  const { limit = 0 } = action;
  if (limit === 0 || entries.length <= limit) return undefined;
  return { key: before ?? '', what: `found ${entries.length} entries, more than its limit of ${limit}` };
}

function tooMany(
  { action, result: { deleted = 0 } }: ToldAction,
  { keysUnder }: Partition,
): Wrong | undefined {
  if (action.op === 'delete' && deleted > 1)
    return { key: action.key, what: `deleted ${deleted}, where there is one key` };
  if (action.op !== 'delete-prefix') return undefined;
  const count = keysUnder(action.prefix).length;
  if (deleted <= count) return undefined;
  return { key: action.prefix, what: `deleted ${deleted}, where nobody ever named more than ${count} keys` };
}

/**
 * Checks how many keys the deletion of a prefix says it found. The true number is at least the keys that surely
 * existed all the time, and at most those that were not surely absent all the time. A wrong number can pass only
 * if another operation was under way or its outcome is unknown. Nothing is sure here of keys that transactions
 * touch. The search judges a prefix exactly if all its keys are in one group.
 */
function findWrongCounts(history: History, { lone, keysUnder }: Partition): WrongAnswer[] {
  const changes = new Map<string, [Spans, Spans]>();
  const beginsThere = initialOf(history) !== null;

  /** Whether a deletion from `start` to `end` surely found the key (true) or surely did not (false). */
  function wasThere(key: string, start: number, end: number): boolean | undefined {
    const steps = lone.get(key)?.steps;
    if (steps === undefined) return undefined;
    const [puts, deletions] = obtain(changes, key, (): [Spans, Spans] => {
      const uses = steps.flatMap(usesOf).filter(writes);
      return [
        new Spans(uses.filter(({ sets }) => sets !== null)),
        new Spans(uses.filter(({ sets }) => sets === null)),
      ];
    });
    const written = puts.lastStartBefore(start) ?? (beginsThere ? -Infinity : undefined);
    // The one deletion since is the one in question.
    if (written !== undefined && deletions.countBetween(written, end) === 1) return true;
    const deleted = deletions.lastStartBefore(start) ?? (beginsThere ? undefined : -Infinity);
    return deleted !== undefined && puts.countBetween(deleted, end) === 0 ? false : undefined;
  }

  return history.operations.flatMap((operation, index) => {
    if (operation.op !== 'delete-prefix' || operation.outcome !== 'ok') return [];
    const { prefix, start, end, deleted = 0 } = operation;
    const keys = keysUnder(prefix);
    if (deleted === 0 || keys.length < 2 || deleted > keys.length) return [];
    const found = keys.map((key) => wasThere(key, start, end ?? Infinity));
    const least = found.filter((isThere) => isThere === true).length;
    const most = found.filter((isThere) => isThere !== false).length;
    if (least <= deleted && deleted <= most) return [];
    const bound = deleted < least ? `at least ${least}` : `at most ${most}`;
    return {
      operation: index,
      key: prefix,
      what: `deleted ${deleted}, where ${bound} of ${keys.length} keys can have been there`,
    };
  });
}
