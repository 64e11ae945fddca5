/**
 * Flattens a history (the recorded operations of clients on a key-value store) into reads and writes of single keys.
 * The checks for lost writes, repeated writes and inconsistent revisions work on these lists.
 *
 * An action is one get, put, scan, … inside a transaction, or a whole operation that is not a transaction. A final read
 * is the value of a key on one replica after the run.
 */
import { actionsOf, mayChange, assignedRevision, resultingValue } from '../history/actions.js';
import {
  type ResponseFields,
  type History,
  initialValueOf,
  type Operation,
  type Value,
} from '../history/operation.js';
import { nameOperation } from '../history/describe.js';
import { groupBy, getOrCreate } from '../lists.js';

/** A write to a key that took effect, or may have. */
export interface ObservedWrite {
  readonly key: string;
  /** The value after the write: null for a deletion, undefined if it depends on the previous value. */
  readonly value: Value | undefined;
  readonly operation: Operation;
  /** The index of `operation` in the history. */
  readonly index: number;
  /** The revision assigned to the write, if the response reported it. */
  readonly revision: number | undefined;
}

/** Appends the writes of an operation to `writes`. Prefix deletions are not included. */
export function writesOf(operation: Operation, index: number, writes: ObservedWrite[] = []): ObservedWrite[] {
  const revision = assignedRevision(operation);
  for (const executed of actionsOf(operation)) {
    if ('key' in executed.action && mayChange(executed))
      writes.push({ key: executed.action.key, value: resultingValue(executed), operation, index, revision });
  }
  return writes;
}

/** The writes of each key, in the order of the history. */
export function writesByKey(history: History): Map<string, ObservedWrite[]> {
  const writes: ObservedWrite[] = [];
  history.operations.forEach((operation, index) => writesOf(operation, index, writes));
  return groupBy(writes, ({ key }) => key);
}

/**
 * Returns a function that, given a read, finds the write that produced the value read. The function returns undefined
 * unless exactly one operation can have written that value. So it also returns undefined if the value is the one that
 * all keys start with, or if the key is ever appended to or incremented. `byKey` comes from `writesByKey()`.
 */
export function makeSoleWriterLookup(
  history: History,
  byKey: ReadonlyMap<string, ObservedWrite[]>,
): (read: ObservedRead) => ObservedWrite | undefined {
  // True if the written value may depend on the key's previous value.
  const isComputed = ({ value, operation }: ObservedWrite) => {
    const calls = operation.op === 'txn' ? [...operation.success, ...operation.failure] : [operation];
    return value === undefined || calls.some(({ op }) => op === 'add');
  };
  // A cache: for each key, its writes grouped by the value written.
  const byValue = new Map<string, Map<Value, ObservedWrite[]>>();
  return ({ key, value }) => {
    const ofKey = byKey.get(key) ?? [];
    const writes = getOrCreate(byValue, key, () =>
      groupBy(ofKey.some(isComputed) ? [] : ofKey, (write) => write.value),
    ).get(value);
    // Writes are in history order, so if the first and the last belong to one operation, they all do.
    const isSole = value !== initialValueOf(history) && writes?.[0]?.index === writes?.at(-1)?.index;
    return isSole ? writes?.[0] : undefined;
  };
}

/** A read of an existing entry, either by a client or as a final read. */
export interface ObservedRead {
  readonly key: string;
  readonly value: string;
  readonly modRevision: number | undefined;
  readonly version: number | undefined;
  /** Index of the operation, or -1 for a final read. */
  readonly index: number;
  /** Infinity for a final read. */
  readonly start: number;
  readonly end: number;
  /** Describes the read for use in a message. Evaluated lazily, because the description is long and rarely needed. */
  readonly name: () => string;
}

/** Returns the clients' reads in history order, followed by the final reads. */
export function observedReadsOf(history: History): ObservedRead[] {
  const reads: ObservedRead[] = [];
  const addRead = (
    key: string,
    { value, modRevision, version }: ResponseFields,
    index: number,
    name: () => string,
  ) => {
    // A final read has index -1 and so no operation. It counts as happening after everything else.
    const { start = Infinity, end } = history.operations[index] ?? {};
    if (typeof value === 'string')
      reads.push({ key, value, modRevision, version, index, start, end: end ?? Infinity, name });
  };
  history.operations.forEach((operation, index) => {
    const name = () => nameOperation(history, index);
    for (const { action, result } of actionsOf(operation)) {
      if (action.op === 'get') addRead(action.key, result, index, name);
      else for (const entry of result.entries ?? []) addRead(entry.key, entry, index, name);
    }
  });
  for (const read of history.finals ?? [])
    addRead(read.key, read, -1, () => `what replica ${read.replica} holds in the end`);
  return reads;
}
