/** Human-readable descriptions of operations. */
import type { Compare, EntryRead, History, Operation, TxnOperation } from './operation.js';
import { shown } from './text.js';
import { branchesOf, type ToldAction } from './actions.js';
import { at } from '../lists.js';

/** How many entries of a scan, and compares or actions of a transaction, are shown. */
const PARTS_SHOWN = 4;
const KEYS_SHOWN = 6;

/** Describes a request and its response, for example `get "a" -> "1"`. With `key: false` it omits the key. */
export function wordOperation(operation: Operation, { key = true } = {}): string {
  const { outcome } = operation;
  const unanswered = outcome === 'ok' ? undefined : ` -> ${outcome === 'fail' ? 'failed' : outcome}`;
  if (operation.op !== 'txn')
    return wordCall(operation, key) + (unanswered ?? wordAnswer({ action: operation, result: operation }));
  return wordTxn(operation) + (unanswered ?? (operation.succeeded ? ' -> succeeded' : ' -> not succeeded'));
}

/** Names the keys of a violation, or the first few of them. */
export function wordKeys(keys: readonly string[]): string {
  const name = keys.length === 1 ? 'Key' : 'Keys';
  return `${name} ${listed(keys, (key) => shown(key), 'keys', KEYS_SHOWN)}`;
}

/** Names an operation in a sentence: what it was, its client, and its line or index. */
export function nameOperation(history: History, index: number): string {
  const operation = at(history.operations, index);
  return `${wordOperation(operation)} (client ${operation.client}, ${wordPlace(operation, index)})`;
}

/** Returns the location of an operation: its line number if it has one, otherwise its index. */
export function wordPlace({ line }: Operation, index: number): string {
  return line === undefined ? `operation ${index}` : `line ${line}`;
}

/** Shows a time with at most three decimals. */
export function wordTime(time: number | null): string {
  return time === null ? '…' : String(Math.round(time * 1000) / 1000);
}

function wordCall(call: ToldAction['action'], key: boolean): string {
  const head = call.op + ('prefix' in call ? ` ${shown(call.prefix)}*` : key ? ` ${shown(call.key)}` : '');
  if (call.op === 'put' || call.op === 'append') return `${head} ${shown(call.value)}`;
  if (call.op === 'cas') return `${head} ${shown(call.expected)} to ${shown(call.value)}`;
  return call.op === 'add' ? `${head} ${call.delta}` : head;
}

/** Describes a response. The value is omitted for writes other than `add`, where it would only repeat the request. */
function wordAnswer({ action: { op }, result: { value, deleted, entries, swapped } }: ToldAction): string {
  if (op === 'cas') return swapped ? ' -> swapped' : ' -> not swapped';
  if (entries !== undefined) return ` -> {${wordEntries(entries)}}`;
  if (deleted !== undefined) return ` -> deleted ${deleted}`;
  return (op === 'get' || op === 'add') && value !== undefined ? ` -> ${shown(value)}` : '';
}

function wordEntries(entries: readonly EntryRead[]): string {
  return listed(entries, ({ key, value }) => `${shown(key, 20)}: ${shown(value, 20)}`, 'entries');
}

/** Describes the branch that a transaction took, or its first branch if there was no response. */
function wordTxn(txn: TxnOperation): string {
  const { succeeded, actions } = at(branchesOf(txn), 0);
  const words = listed(actions, (told) => wordCall(told.action, true) + wordAnswer(told), 'actions');
  if (txn.compares.length === 0) return `txn [${words}]`;
  return `txn if ${listed(txn.compares, wordCompare, 'compares')}:${succeeded ? '' : ' else'} [${words}]`;
}

function wordCompare(compare: Compare): string {
  const key = shown(compare.key);
  if (compare.target === 'exists') return `${key} ${compare.exists ? 'exists' : 'is absent'}`;
  if (compare.target === 'value') return `${key} ${compare.comparison} ${shown(compare.value)}`;
  return `${compare.target} of ${key} ${compare.comparison} ${compare.number}`;
}

function listed<T>(
  items: readonly T[],
  word: (item: T) => string,
  plural: string,
  most = PARTS_SHOWN,
): string {
  const words = items.slice(0, most).map(word);
  if (items.length > most) words.push(`… ${items.length} ${plural}`);
  return words.join(', ');
}
