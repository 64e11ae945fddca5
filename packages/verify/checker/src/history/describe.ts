/**
 * Describes the operations of a history (recorded client requests and their responses) in words, for the reports of the
 * linearizability checker. For example: `cas "a" "1" to "2" -> swapped (client 3, line 17)`.
 */
import type { Compare, EntryRead, History, Operation, TxnOperation } from './operation.js';
import { formatValue } from './text.js';
import { branchesOf, type ActionWithResult } from './actions.js';
import { at } from '../lists.js';

/** How many entries of a scan, and compares or actions of a transaction, are shown. */
const PARTS_SHOWN = 4;
const KEYS_SHOWN = 6;
/** The length at which the keys and values of a scan are cut off. */
const ENTRY_CHARACTERS_SHOWN = 20;

/** Describes a request and its response, for example `get "a" -> "1"`. With `key: false` it omits the key. */
export function describeOperation(operation: Operation, { key: showsKey = true } = {}): string {
  const call = operation.op === 'txn' ? describeTxn(operation) : describeCall(operation, { showsKey });
  const { outcome } = operation;
  if (outcome !== 'ok') return `${call} -> ${outcome === 'fail' ? 'failed' : outcome}`;
  if (operation.op === 'txn') return call + (operation.succeeded ? ' -> succeeded' : ' -> not succeeded');
  // Any other operation has the fields of its request and of its response in one object.
  return call + describeResponse({ action: operation, result: operation });
}

/** Lists the keys involved in a linearizability violation, or the first few of them: `Keys "a", "b"`. */
export function describeKeys(keys: readonly string[]): string {
  const name = keys.length === 1 ? 'Key' : 'Keys';
  return `${name} ${formatList(keys, (key) => formatValue(key), 'keys', KEYS_SHOWN)}`;
}

/** Names an operation in a sentence: what it was, its client, and its line or index. */
export function nameOperation(history: History, index: number): string {
  const operation = at(history.operations, index);
  return `${describeOperation(operation)} (client ${operation.client}, ${describeLocation(operation, index)})`;
}

/** Returns the location of an operation: its line number if it has one, otherwise its index. */
export function describeLocation({ line }: Operation, index: number): string {
  return line === undefined ? `operation ${index}` : `line ${line}`;
}

/** Formats a time with at most three decimals. Null is the end time of an operation that never ended. */
export function describeTime(time: number | null): string {
  return time === null ? '…' : String(Math.round(time * 1000) / 1000);
}

/** Describes a request without its response: `put "a" "1"`, or `scan "a/"*` for a prefix. */
function describeCall(call: ActionWithResult['action'], { showsKey = true } = {}): string {
  let head: string = call.op;
  if ('prefix' in call) head += ` ${formatValue(call.prefix)}*`;
  else if (showsKey) head += ` ${formatValue(call.key)}`;
  if (call.op === 'put' || call.op === 'append') return `${head} ${formatValue(call.value)}`;
  if (call.op === 'cas') return `${head} ${formatValue(call.expected)} to ${formatValue(call.value)}`;
  return call.op === 'add' ? `${head} ${call.delta}` : head;
}

/** Describes a response. The value is omitted for writes other than `add`, where it would only repeat the request. */
function describeResponse({
  action: { op },
  result: { value, deleted, entries, swapped },
}: ActionWithResult): string {
  if (op === 'cas') return swapped ? ' -> swapped' : ' -> not swapped';
  if (entries !== undefined) return ` -> {${describeEntries(entries)}}`;
  if (deleted !== undefined) return ` -> deleted ${deleted}`;
  return (op === 'get' || op === 'add') && value !== undefined ? ` -> ${formatValue(value)}` : '';
}

function describeEntries(entries: readonly EntryRead[]): string {
  return formatList(
    entries,
    ({ key, value }) =>
      `${formatValue(key, ENTRY_CHARACTERS_SHOWN)}: ${formatValue(value, ENTRY_CHARACTERS_SHOWN)}`,
    'entries',
  );
}

/** Describes the branch that a transaction took, or its `success` branch if there was no response. */
function describeTxn(txn: TxnOperation): string {
  const { succeeded, actions } = at(branchesOf(txn), 0);
  const words = formatList(
    actions,
    (executed) => describeCall(executed.action) + describeResponse(executed),
    'actions',
  );
  if (txn.compares.length === 0) return `txn [${words}]`;
  return `txn if ${formatList(txn.compares, describeCompare, 'compares')}:${succeeded ? '' : ' else'} [${words}]`;
}

function describeCompare(compare: Compare): string {
  const key = formatValue(compare.key);
  if (compare.target === 'exists') return `${key} ${compare.exists ? 'exists' : 'is absent'}`;
  if (compare.target === 'value') return `${key} ${compare.comparison} ${formatValue(compare.value)}`;
  return `${compare.target} of ${key} ${compare.comparison} ${compare.number}`;
}

/** Joins the first `limit` items, each formatted by `formatItem`. If there are more, it adds the total: `… 9 keys`. */
function formatList<T>(
  items: readonly T[],
  formatItem: (item: T) => string,
  plural: string,
  limit = PARTS_SHOWN,
): string {
  const words = items.slice(0, limit).map(formatItem);
  if (items.length > limit) words.push(`… ${items.length} ${plural}`);
  return words.join(', ');
}
