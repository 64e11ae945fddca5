/**
 * Partitions a history into groups of keys that can be checked independently, and converts its operations into the
 * steps of those groups. Linearizability is local to objects, and a transaction merges all keys that it touches into
 * one object. So keys that transactions connect, directly or transitively, form a group. Every other key is a group by
 * itself.
 *
 * A scan is a read of every key under its prefix, including absent ones, and a prefix deletion is a deletion of each.
 * Neither connects keys: they are atomic only within each group.
 *
 * The input of the linearizability search has three levels (search/steps.ts):
 *
 * - A move is one check or write of one key. A get that returned "a" becomes `{ requires: 'a' }`, and a put of "b"
 *   becomes `{ sets: 'b' }`. `{ excludes: 'a' }` requires any other value. Null means that the key is absent.
 * - A way is a list of moves: one possible execution of an operation.
 * - A step is what one operation does in one group. It has one way, except that a transaction with an unknown outcome
 *   can have one for each branch.
 */
import { branchesOf, namedKeys, assignedRevision, type ActionWithResult } from '../history/actions.js';
import { checkSize, type Compare, type History, type Operation } from '../history/operation.js';
import { compareBytes, hasPrefix, integerOf } from '../history/text.js';
import { at, distinct, groupBy, getOrCreate } from '../lists.js';
import { makeMove, type Move, type Step, writes } from '../search/steps.js';

/** The maximum number of moves, not counting compares. One scan can expand into many moves. */
const MOVES_MAX = 5_000_000;

/** A key's group, and its index in the group. Moves refer to keys by that index. */
interface KeyLocation {
  readonly group: KeyGroup;
  readonly index: number;
}

export interface KeyGroup {
  readonly keys: readonly string[];
  /** The steps in the order of the history. */
  readonly steps: Step[];
}

export interface Partition {
  readonly groups: readonly KeyGroup[];
  /** The groups of the keys that no transaction or `add` (atomic increment) touches, by key. */
  readonly singleKeyGroups: ReadonlyMap<string, KeyGroup>;
  /** Lists the keys of the history under a prefix; no others can be read or deleted. */
  readonly keysUnder: (prefix: string) => readonly string[];
}

/**
 * Partitions a history into groups of keys.
 * @throws HistoryError when there are more than MOVES_MAX moves
 */
export function partition({ operations }: History): Partition {
  const keySet = new Set<string>();
  for (const operation of operations) for (const key of namedKeys(operation)) keySet.add(key);
  const allKeys = [...keySet];
  const keysByPrefix = new Map<string, string[]>();
  const keysUnder = (prefix: string) =>
    getOrCreate(keysByPrefix, prefix, () => allKeys.filter((key) => hasPrefix(key, prefix)));
  // The keys that an operation connects into one group. An `add` lists its key to keep it out of `singleKeyGroups`.
  const keysConnectedBy = (operation: Operation) => {
    if (operation.op !== 'txn') return operation.op === 'add' ? [operation.key] : [];
    const parts = [...operation.compares, ...operation.success, ...operation.failure];
    return parts.flatMap((part) => ('key' in part ? part.key : keysUnder(part.prefix)));
  };

  const keyLocations = new Map<string, KeyLocation>();
  const makeGroup = (keys: readonly string[]) => {
    const group: KeyGroup = { keys, steps: [] };
    keys.forEach((key, index) => keyLocations.set(key, { group, index }));
    return group;
  };
  const locationOf = (key: string) => keyLocations.get(key) as KeyLocation;
  // An operation with the outcome 'fail' definitely had no effect, so it is ignored here and below.
  const connectedGroups = connect(
    operations.filter(({ outcome }) => outcome !== 'fail').map(keysConnectedBy),
  ).map(makeGroup);
  const singleKeyGroups = new Map(
    allKeys.filter((key) => !keyLocations.has(key)).map((key) => [key, makeGroup([key])]),
  );

  addSteps(operations, { locationOf, keysUnder, keysConnectedBy });
  return {
    groups: [...singleKeyGroups.values(), ...connectedGroups.filter(({ steps }) => steps.length > 0)],
    singleKeyGroups,
    keysUnder,
  };
}

/** What addSteps() needs to know about the keys of the history. */
interface KeyLookup {
  readonly locationOf: (key: string) => KeyLocation;
  readonly keysUnder: (prefix: string) => readonly string[];
  readonly keysConnectedBy: (operation: Operation) => readonly string[];
}

/** Converts each operation into steps, and appends them to the groups whose keys it touches. */
function addSteps(
  operations: readonly Operation[],
  { locationOf, keysUnder, keysConnectedBy }: KeyLookup,
): void {
  /** The moves of the branch being built, by group. */
  let movesByGroup = new Map<KeyGroup, Move[]>();
  let moveCount = 0;

  function addMove(key: string, move: Partial<Move>): void {
    checkSize(++moveCount, MOVES_MAX, 'operations and reads of scans');
    const { group, index } = locationOf(key);
    getOrCreate(movesByGroup, group, () => []).push(makeMove(index, move));
  }

  /** Adds the precondition, in the group of `key`, that between `least` and `most` of the compares hold. */
  function requireCompareCount(
    key: string,
    compares: readonly Compare[],
    { least, most }: { least: number; most: number },
  ): void {
    addMove(key, {
      tally: {
        compares: compares.map((compare) => ({ key: locationOf(compare.key).index, compare })),
        least,
        most,
      },
    });
  }

  /** Adds the precondition that one compare holds: as `requires` where that can express it, else as 1 of 1 compares. */
  function addCompare(compare: Compare): void {
    if (compare.target === 'value' && compare.comparison === '=')
      addMove(compare.key, { requires: compare.value });
    else if (compare.target === 'exists' && !compare.exists) addMove(compare.key, { requires: null });
    else requireCompareCount(compare.key, [compare], { least: 1, most: 1 });
  }

  /** `deleted` is the number of deleted keys that the response reported, or undefined if that is unknown. */
  function addDeletion(keys: readonly string[], deleted: number | undefined): void {
    const hasDeletedKeys = deleted !== undefined && deleted > 0;
    // The count does not identify which of several keys existed, so require that exactly that many of them exist. If
    // the keys span several groups, invalid-responses.ts checks the count.
    if (
      hasDeletedKeys &&
      keys.length > 1 &&
      distinct(keys.map((key) => locationOf(key).group)).length === 1
    ) {
      const existsCompares = keys.map((key): Compare => ({ key, target: 'exists', exists: true }));
      requireCompareCount(at(keys, 0), existsCompares, { least: deleted, most: deleted });
    }
    for (const key of keys) {
      // Nothing was deleted, so the key was absent.
      if (deleted === 0) addMove(key, { requires: null });
      // The only key was deleted, so it was not absent.
      else if (hasDeletedKeys && keys.length === 1) addMove(key, { excludes: null, sets: null });
      else addMove(key, { sets: null });
    }
  }

  /** Adds the moves for one action: a plain operation, or one operation in the branch of a transaction. */
  function addAction({ action, result: { value, swapped, deleted, entries } }: ActionWithResult): void {
    switch (action.op) {
      case 'get':
        return value === undefined ? undefined : addMove(action.key, { requires: value });
      case 'put':
        return addMove(action.key, { sets: action.value });
      case 'append':
        return addMove(action.key, { appends: action.value });
      case 'cas':
        // With an unknown outcome, only a successful swap matters. A failed one is equivalent to omitting the
        // operation.
        return addMove(
          action.key,
          swapped === false
            ? { excludes: action.expected }
            : { requires: action.expected, sets: action.value },
        );
      case 'add': {
        // The sum determines the previous value, unless that was 0: the key may also have been absent.
        const sum = value === undefined ? undefined : integerOf(value ?? '');
        const previousValue = sum === undefined ? 0n : sum - BigInt(action.delta);
        return addMove(action.key, {
          requires: previousValue === 0n ? undefined : String(previousValue),
          adds: action.delta,
          sets: value,
        });
      }
      case 'delete':
        return addDeletion([action.key], deleted);
      case 'delete-prefix':
        return addDeletion(keysUnder(action.prefix), deleted);
      case 'scan': {
        if (entries === undefined) return;
        for (const entry of entries) addMove(entry.key, { requires: entry.value });
        const found = new Set(entries.map(({ key }) => key));
        // A scan that reached its limit implies nothing about the keys after its last entry.
        const lastScannedKey = entries.length >= (action.limit || Infinity) ? entries.at(-1)?.key : undefined;
        for (const key of keysUnder(action.prefix)) {
          if (!found.has(key) && (lastScannedKey === undefined || compareBytes(key, lastScannedKey) < 0))
            addMove(key, { requires: null });
        }
      }
    }
  }

  /** Adds the preconditions under which a transaction takes the branch. Other operations have no compares. */
  function addBranchCondition(operation: Operation, succeeded: boolean): void {
    const compares = operation.op === 'txn' ? operation.compares : [];
    // Compares do not count toward MOVES_MAX, so cancel in advance what addMove() is about to count for them.
    moveCount -= succeeded ? compares.length : 1;
    if (succeeded) {
      compares.forEach(addCompare);
      return;
    }
    // At least one compare is false. The transaction's keys are all in one group, so any of them identifies it.
    const [anyKey] = keysConnectedBy(operation);
    if (anyKey !== undefined) requireCompareCount(anyKey, compares, { least: 0, most: compares.length - 1 });
  }

  operations.forEach((operation, index) => {
    if (operation.outcome === 'fail') return;
    for (const { succeeded, actions } of branchesOf(operation)) {
      movesByGroup = new Map();
      addBranchCondition(operation, succeeded);
      actions.forEach(addAction);
      for (const [group, way] of movesByGroup) addWay(group, way, operation, index);
    }
  });
}

/** Adds one way of an operation to the group, as a step. `index` is the operation's index in the history. */
function addWay({ steps }: KeyGroup, way: readonly Move[], operation: Operation, index: number): void {
  // An operation with an unknown outcome never ends: it may take effect at any later time.
  const end = (operation.outcome === 'ok' ? operation.end : null) ?? Infinity;
  // With an unknown outcome, a way that writes nothing is equivalent to omitting the operation.
  if (end === Infinity && !way.some(writes)) return;
  // If the other branch of this transaction has already produced a step, replace it with a step that has both ways.
  const otherBranchWays = steps.at(-1)?.operation === index ? steps.pop()?.ways : undefined;
  const ways = otherBranchWays === undefined ? [way] : [...otherBranchWays, way];
  steps.push({ start: operation.start, end, operation: index, revision: assignedRevision(operation), ways });
}

/** Merges lists that share a key (Tarjan's union-find). Keys keep the order of their first appearance. */
function connect(lists: readonly (readonly string[])[]): string[][] {
  const parents = new Map<string, string>();
  const parentOf = (key: string) => getOrCreate(parents, key, () => key);
  const rootOf = (key: string) => {
    // Path halving, to speed up later lookups.
    for (; parentOf(key) !== key; key = parentOf(key)) parents.set(key, parentOf(parentOf(key)));
    return key;
  };
  for (const keys of lists) for (const key of keys) parents.set(rootOf(key), rootOf(at(keys, 0)));
  return [...groupBy(parents.keys(), rootOf).values()];
}
