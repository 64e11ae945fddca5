/** Extracts the reads and writes of a history from its responses, for the checks that need no search. */
import { actionsOf, mayChange, assignedRevision, resultingValue } from '../history/actions.js';
import { type Answer, type History, initialOf, type Operation, type Value } from '../history/operation.js';
import { nameOperation } from '../history/describe.js';
import { groupBy, getOrCreate } from '../lists.js';

/** A write to a key that took effect, or may have. */
export interface Write {
  readonly key: string;
  /** See resultingValue. */
  readonly value: Value | undefined;
  readonly operation: Operation;
  readonly index: number;
  /** The revision assigned to the write, if the response reported it. */
  readonly revision: number | undefined;
}

/** Appends the writes of an operation to `writes`. Prefix deletions are not included. */
export function writesOf(operation: Operation, index: number, writes: Write[] = []): Write[] {
  const revision = assignedRevision(operation);
  for (const told of actionsOf(operation)) {
    if ('key' in told.action && mayChange(told))
      writes.push({ key: told.action.key, value: resultingValue(told), operation, index, revision });
  }
  return writes;
}

/** The writes of each key, in the order of the history. */
export function writesByKey(history: History): Map<string, Write[]> {
  const writes: Write[] = [];
  history.operations.forEach((operation, index) => writesOf(operation, index, writes));
  return groupBy(writes, ({ key }) => key);
}

/**
 * Returns a function that finds the only operation that can have written the value of a read. It returns undefined for
 * the initial value of keys, and for keys whose values depend on their previous values.
 */
export function soleWriters(
  history: History,
  byKey: ReadonlyMap<string, Write[]>,
): (reading: Reading) => Write | undefined {
  const isComputed = ({ value, operation }: Write) => {
    const calls = operation.op === 'txn' ? [...operation.success, ...operation.failure] : [operation];
    return value === undefined || calls.some(({ op }) => op === 'add');
  };
  const byValue = new Map<string, Map<Value, Write[]>>();
  return ({ key, value }) => {
    const ofKey = byKey.get(key) ?? [];
    const writes = getOrCreate(byValue, key, () =>
      groupBy(ofKey.some(isComputed) ? [] : ofKey, (write) => write.value),
    ).get(value);
    const isSole = value !== initialOf(history) && writes?.[0]?.index === writes?.at(-1)?.index;
    return isSole ? writes?.[0] : undefined;
  };
}

/** A read of an existing entry, either by a client or as a final read. */
export interface Reading {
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
export function readingsOf(history: History): Reading[] {
  const readings: Reading[] = [];
  const note = (key: string, { value, modRevision, version }: Answer, index: number, name: () => string) => {
    const { start = Infinity, end } = history.operations[index] ?? {};
    if (typeof value === 'string')
      readings.push({ key, value, modRevision, version, index, start, end: end ?? Infinity, name });
  };
  history.operations.forEach((operation, index) => {
    const name = () => nameOperation(history, index);
    for (const { action, result } of actionsOf(operation)) {
      if (action.op === 'get') note(action.key, result, index, name);
      else for (const entry of result.entries ?? []) note(entry.key, entry, index, name);
    }
  });
  for (const read of history.finals ?? [])
    note(read.key, read, -1, () => `what replica ${read.replica} holds in the end`);
  return readings;
}
