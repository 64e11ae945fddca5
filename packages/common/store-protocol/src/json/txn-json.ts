/**
 * The JSON encoding of transactions, for `kvctl txn`, scripts and POST /v1/txn:
 *
 *     { "if":   [{ "key": "a", "exists": false }, { "key": "b", "value": "1", "op": "!=" },
 *                { "key": "c", "version" | "createRevision" | "modRevision" | "lease": 3, "op": ">" },
 *                { "prefix": "p/", "modRevision": 7, "op": "<" }, { "from": "p", "to": "q", "count": 2 }],
 *       "then": [{ "put": { "key": "a", "value": "1" } }, { "deletePrefix": { "prefix": "p/" } }, …],
 *       "else": [ … ] }
 *
 * The files in ../operations define the fields of each operation. A condition on a prefix or range holds if it holds
 * for all its keys; `count` is the number of keys. `op` is =, !=, < or >, by default =. Bytes that are not text are
 * given as base64 in `keyBase64`, `valueBase64`, `prefixBase64` and so on. Misspelled names are rejected, never
 * ignored: a missing condition could cause an unintended write. Errors are KVD_BAD_REQUEST or KVD_TOO_LARGE and give
 * the path: `then[2].put.value: …`. json.ts defines the encoding of the result.
 */
import { JsonObject, KvdError, readArray, rejectField } from '@kvd/protocol';
import type { Compare, CompareNumber, Comparison, RangeCompare } from '../commands/commands.js';
import type { TxnParts } from '../commands/txn-codec.js';
import { OPERATION_READERS, type TxnOperation } from '../operations/operations.js';
import { parseJsonKeeping } from './json-text.js';
import { readKey, readLease, readPrefix, readRange, readValue } from './txn-fields.js';

const COMPARISONS = ['=', '!=', '<', '>'] as const satisfies Comparison[];
/** The numeric properties of a key that a condition can compare: the JSON name, then the name in a Compare. */
const NUMERIC_TARGETS = {
  version: 'version',
  createRevision: 'create-revision',
  modRevision: 'mod-revision',
  lease: 'lease',
} as const satisfies Record<string, CompareNumber>;
const NUMERIC_TARGET_NAMES = Object.keys(NUMERIC_TARGETS) as (keyof typeof NUMERIC_TARGETS)[];

/**
 * Parses the JSON of a transaction, for readTxnJson(). Job data is kept exactly as it was sent.
 * @throws JsonError
 */
export function parseTxnBody(text: string): unknown {
  return parseJsonKeeping('data', text);
}

/** @throws KvdError KVD_BAD_REQUEST, KVD_TOO_LARGE: the text is not a valid transaction */
export function parseTxnJson(text: string): TxnParts {
  let json: unknown;
  try {
    json = parseTxnBody(text);
  } catch (error) {
    throw new KvdError('KVD_BAD_REQUEST', `the transaction is not valid JSON: ${(error as Error).message}`);
  }
  return readTxnJson(json);
}

/** Reads a transaction from a value that parseTxnBody() returned. */
export function readTxnJson(json: unknown): TxnParts {
  const txn = new JsonObject(json, 'the transaction', '');
  const conditions = readArray(txn.take('if') ?? [], 'if', readCondition);
  const ranges = conditions.filter((condition) => 'from' in condition);
  const parts = {
    compares: conditions.filter((condition) => 'key' in condition),
    ...(ranges.length > 0 && { ranges }),
    success: readArray(txn.take('then') ?? [], 'then', readOperation),
    failure: readArray(txn.take('else') ?? [], 'else', readOperation),
  };
  txn.end('if, then, else');
  if (parts.success.length + parts.failure.length === 0)
    throw new KvdError('KVD_BAD_REQUEST', 'the transaction has no operations: add one to "then" or "else"');
  return parts;
}

/** Reads an array of operations from a value that parseTxnBody() returned. `path` names the array in errors. */
export function readOperationsJson(json: unknown, path: string): readonly TxnOperation[] {
  return readArray(json, path, readOperation);
}

function readCondition(json: unknown, path: string): Compare | RangeCompare {
  const fields = new JsonObject(json, path);
  const isRange = ['prefix', 'from', 'to'].some((name) => fields.hasBytes(name));
  return isRange ? readRangeCompare(fields) : readCompare(fields);
}

function readRangeCompare(fields: JsonObject): RangeCompare {
  const { path } = fields;
  const hasPrefix = fields.hasBytes('prefix');
  const range = hasPrefix ? readPrefix(fields) : readRange(fields);
  const names = ['value', ...NUMERIC_TARGET_NAMES, 'count'].filter((name) =>
    name === 'value' ? fields.hasBytes(name) : fields.has(name),
  );
  if (names.length !== 1)
    rejectField(
      path,
      `expected exactly one of value, ${NUMERIC_TARGET_NAMES.join(', ')}, count; found ${names.length}`,
    );
  const compare: RangeCompare = fields.has('count')
    ? {
        ...range,
        target: 'count',
        number: fields.nonNegativeInteger('count'),
        comparison: readComparison(fields),
      }
    : { ...range, ...readOperand(fields) };
  fields.end(`${hasPrefix ? 'prefix' : 'from, to'}, value, ${NUMERIC_TARGET_NAMES.join(', ')}, count, op`);
  return compare;
}

function readCompare(fields: JsonObject): Compare {
  const { path } = fields;
  const key = readKey(fields);
  const targets = [
    fields.has('exists') ? 'exists' : '',
    fields.hasBytes('value') ? 'value' : '',
    ...NUMERIC_TARGET_NAMES.filter((name) => fields.has(name)),
  ].filter((name) => name !== '');
  if (targets.length !== 1)
    rejectField(
      path,
      `expected exactly one of exists, value, ${NUMERIC_TARGET_NAMES.join(', ')}; found ${targets.length}`,
    );
  const compare = readTarget(fields, key);
  fields.end(`key, exists, value, ${NUMERIC_TARGET_NAMES.join(', ')}, op`);
  return compare;
}

/** Reads what a condition on one key tests: whether the key exists, or else its value or a numeric property. */
function readTarget(fields: JsonObject, key: Uint8Array): Compare {
  if (fields.has('exists')) {
    const exists = fields.take('exists');
    if (typeof exists !== 'boolean') return rejectField(fields.pathOf('exists'), 'must be true or false');
    if (fields.has('op'))
      rejectField(fields.pathOf('op'), 'cannot be combined with exists, only with a value or a number');
    return { key, target: 'exists', exists };
  }
  return { key, ...readOperand(fields) };
}

type Operand =
  | { readonly target: 'value'; readonly comparison: Comparison; readonly value: Uint8Array }
  | { readonly target: CompareNumber; readonly comparison: Comparison; readonly number: number };

function readOperand(fields: JsonObject): Operand {
  if (fields.hasBytes('value')) {
    const value = readValue(fields);
    return { target: 'value', comparison: readComparison(fields), value };
  }
  // The callers have checked that exactly one such field is present, so the fallback is never used.
  const name = NUMERIC_TARGET_NAMES.find((each) => fields.has(each)) ?? 'version';
  // `"lease": 0` compares with "no lease". readLease() would reject 0, which is no lease id.
  const number =
    name === 'lease' && fields.peek('lease') !== 0 ? readLease(fields) : fields.nonNegativeInteger(name);
  return { target: NUMERIC_TARGETS[name], comparison: readComparison(fields), number };
}

function readComparison(fields: JsonObject): Comparison {
  const op = fields.take('op') ?? '=';
  const comparison = COMPARISONS.find((each) => each === op);
  return comparison ?? rejectField(fields.pathOf('op'), `must be one of ${COMPARISONS.join(' ')}`);
}

/** Reads an object whose only field names the operation, such as `{ "put": { "key": "a", "value": "1" } }`. */
function readOperation(json: unknown, path: string): TxnOperation {
  const outer = new JsonObject(json, path);
  const matchingReaders = [...OPERATION_READERS].filter(([name]) => outer.has(name));
  const names = matchingReaders.map(([name]) => name);
  if (names.length > 1) rejectField(path, `must be a single operation, not ${names.join(' and ')}`);
  const [reader] = matchingReaders;
  if (reader === undefined)
    return rejectField(path, `must be one of ${[...OPERATION_READERS.keys()].join(', ')}`);
  const [name, read] = reader;
  const fields = new JsonObject(outer.take(name), outer.pathOf(name));
  outer.end(name);
  return read(fields);
}
