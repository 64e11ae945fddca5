/**
 * Reads and writes the linearizability checker's own file format for histories, the recorded operations of clients on a
 * key-value store (CHECKER.md). No file I/O. Each line holds one JSON object, of one of three kinds:
 *
 * - an optional header, which must come first: `{"op":"history","baseRevision":7}`
 * - an operation: `{"client":"a","op":"put","key":"k","value":"v","start":1,"end":2,"outcome":"ok"}`
 * - a final read, which is what a replica holds after the run: `{"op":"final","replica":"1","key":"k","value":"v"}`
 *
 * A key or value that is not UTF-8 goes into a field such as `valueBase64`. The second half of this file is a small
 * schema validator: a `Field` reads and checks one JSON field, and a `Shape` lists the fields of an object.
 */
import {
  type OperationRequest,
  type FinalRead,
  type History,
  malformed,
  missingField,
  type Operation,
  type Value,
} from '../history/operation.js';
import { bytesOf, integerOf, isWellFormed, isRaw, textOf } from '../history/text.js';

/** Formats an operation as one line of JSON, without a newline. `line`, its position in a parsed file, is omitted. */
export function formatOperation(operation: Operation): string {
  return JSON.stringify(encodeFields({ ...operation, line: undefined }));
}

export function formatFinal(final: FinalRead): string {
  return JSON.stringify(encodeFields({ op: 'final', ...final, line: undefined }));
}

/**
 * Formats the header line. `initial` is the value that every key starts with. `baseRevision` is the store's revision at
 * the start, and declares that the history contains every mutation since then.
 */
export function formatHeader(header: { initial?: Value; baseRevision?: number }): string {
  return JSON.stringify(encodeFields({ op: 'history', ...header }));
}

/** Converts fields to their JSON representation. Strings that represent non-UTF-8 bytes are encoded as base64. */
export function encodeFields(fields: object): object {
  const entries = Object.entries(fields).map(([name, value]: [string, unknown]): [string, unknown] => {
    if (Array.isArray(value)) return [name, value.map(encodeFields)];
    if (typeof value !== 'string' || !isRaw(value)) return [name, value];
    return [`${name}Base64`, bytesOf(value).toString('base64')];
  });
  return Object.fromEntries(entries);
}

export class JsonLinesReader {
  private readonly operations: Operation[] = [];
  private readonly finals: FinalRead[] = [];
  private header: object | undefined;

  get history(): History {
    return { operations: this.operations, finals: this.finals, initial: null, ...this.header };
  }

  /** @throws HistoryError, without a line number */
  add(text: string, line: number): void {
    let json: unknown;
    try {
      json = JSON.parse(text);
    } catch {
      throw malformed('not JSON');
    }
    if (!isObject(json)) throw malformed('not a JSON object');
    if (json['op'] === 'final') this.finals.push({ ...readShape(json, FINAL_READ_SHAPE), line } as FinalRead);
    else if (json['op'] === 'history') this.readHeader(json);
    else this.operations.push(readOperation(json, line));
  }

  private readHeader(json: Fields): void {
    const isFirst = this.header === undefined && this.operations.length + this.finals.length === 0;
    this.header = readShape(json, HEADER_SHAPE);
    if (!isFirst) throw malformed('the "history" line must come first');
  }
}

type Fields = Readonly<Record<string, unknown>>;
/** Reads one field and validates its type. Returns undefined if the field is to be omitted. */
type Field = (json: Fields, name: string) => unknown;
/** The fields of an object, in the order in which they are read and kept. */
type Shape = Readonly<Record<string, Field>>;

/** Validates the fields of `json` that `shape` lists, and copies them to `result`. Other fields are ignored. */
function readShape(json: Fields, shape: Shape, result: Record<string, unknown> = {}): object {
  for (const name in shape) {
    const field = shape[name]?.(json, name);
    if (field !== undefined) result[name] = field;
  }
  return result;
}

function isObject(value: unknown): value is Fields {
  return typeof value === 'object' && value !== null && !Array.isArray(value);
}

function rejectField(name: string, what: string): never {
  throw malformed(`"${name}" ${what}`);
}

// The functions and constants from here on build `Field` readers, as in Zod: `text`, `count`, `flag` and so on are
// the field types that the shapes below are made of.

/** A field that is accepted unchanged if `isValid` returns true. */
function checked(isValid: (field: unknown) => boolean, problem: string): Field {
  return (json, name) => (isValid(json[name]) ? json[name] : rejectField(name, problem));
}

function required(field: Field): Field {
  return (json, name) => {
    const found = field(json, name);
    return found === undefined ? rejectField(name, 'is missing') : found;
  };
}

function choice(...choices: unknown[]): Field {
  return checked((field) => choices.includes(field), `is not one of ${choices.join(' ')}`);
}

/**
 * A field that holds an array of objects, each with the shape that `shapeOf` returns for it. `what` names an element in
 * error messages. `absent` is the default if the field is missing.
 */
function list(what: string, shapeOf: (each: Fields) => Shape, absent?: readonly never[]): Field {
  return (json, name) => {
    const items = json[name];
    if (items === undefined) return absent;
    if (!Array.isArray(items)) rejectField(name, 'is not an array');
    return items.map((each: unknown) => {
      if (!isObject(each)) throw malformed(`${what} is not an object`);
      return readShape(each, shapeOf(each));
    });
  };
}

/** An optional key or value: a string, null (the key does not exist), or bytes in the field `<name>Base64`. */
const value: Field = (json, name) => {
  const base64Name = `${name}Base64`;
  const [field, base64] = [json[name], json[base64Name]];
  if (base64 !== undefined) {
    if (typeof base64 !== 'string') rejectField(base64Name, 'is not a string');
    const bytes = Buffer.from(base64, 'base64');
    // Buffer.from() skips invalid characters, so validate by encoding again.
    return bytes.toString('base64') === base64 ? textOf(bytes) : rejectField(base64Name, 'is not base64');
  }
  if (field === undefined || field === null) return field;
  if (typeof field !== 'string') rejectField(name, 'is neither a string nor null');
  return isWellFormed(field)
    ? field
    : rejectField(name, `contains a lone surrogate; use "${base64Name}" for binary data`);
};
const valueOrNull = required(value);
/** A required key or value that must not be null. */
const text: Field = (json, name) => valueOrNull(json, name) ?? rejectField(name, 'is null');
const time = checked(Number.isFinite, 'is not a number');
const flag = checked(
  (field) => field === undefined || typeof field === 'boolean',
  'is neither true nor false',
);
/** An optional non-negative integer. */
const count = checked(
  (field) => field === undefined || (Number.isSafeInteger(field) && Number(field) >= 0),
  'is not a non-negative integer',
);

/** The name of a client or a replica. */
const participantName: Field = (json, name) => {
  const field = json[name];
  const isName = typeof field === 'string' || typeof field === 'number';
  return isName ? String(field) : rejectField(name, 'is neither a string nor a number');
};

/** An integer of any size: a number, or a string where a number would not be exact. */
const decimal: Field = (json, name) => {
  const field = json[name];
  const isInteger = typeof field === 'string' ? integerOf(field) !== undefined : Number.isSafeInteger(field);
  return isInteger ? String(field) : rejectField(name, 'is neither an integer nor a decimal string');
};

const HEADER_SHAPE = { initial: value, baseRevision: count };
/** The fields that describe an entry that was read. */
const READ_RESULT_SHAPE = { value, modRevision: count, version: count };
// In these two shapes, `value` is overridden to make it required.
const FINAL_READ_SHAPE = { replica: participantName, key: text, ...READ_RESULT_SHAPE, value: valueOrNull };
const entries = list('an entry', () => ({ ...READ_RESULT_SHAPE, key: text, value: text }));

const comparison = choice('=', '!=', '<', '>');
const target = choice('exists', 'value', 'version', 'create-revision', 'mod-revision', 'lease');
const compares = list(
  'a compare',
  (compare) => {
    if (compare['target'] === 'exists') return { key: text, target, exists: required(flag) };
    const operand = compare['target'] === 'value' ? { value: text } : { number: required(count) };
    return { key: text, target, comparison, ...operand };
  },
  [],
);

const actionOp = choice('get', 'put', 'delete', 'add', 'scan', 'delete-prefix');
/** An action in a transaction has the same request fields as a standalone operation with its `op`. */
function actionShapeOf(action: Fields): Shape {
  const op = actionOp(action, 'op') as OperationRequest['op'];
  const [requestShape] = OPERATION_SHAPES[op];
  return { op: actionOp, ...requestShape };
}
/** One branch of a transaction. */
const actions = list('an action', actionShapeOf, []);
const results = list('a result', () => ({ ...READ_RESULT_SHAPE, entries, deleted: count }));

/** The request fields and response fields of each kind of operation. */
const OPERATION_SHAPES: Record<OperationRequest['op'], readonly [request: Shape, response: Shape]> = {
  get: [{ key: text }, READ_RESULT_SHAPE],
  put: [{ key: text, value: text }, { revision: count }],
  append: [{ key: text, value: text }, { revision: count }],
  delete: [{ key: text }, { deleted: count, revision: count }],
  cas: [
    { key: text, expected: valueOrNull, value: valueOrNull },
    { swapped: flag, revision: count },
  ],
  scan: [{ prefix: text, limit: count }, { entries }],
  'delete-prefix': [{ prefix: text }, { deleted: count, revision: count }],
  add: [
    { key: text, delta: decimal },
    { value, revision: count },
  ],
  txn: [
    { compares, success: actions, failure: actions },
    { succeeded: flag, results, revision: count },
  ],
};

function readOperation(json: Fields, line: number): Operation {
  const { op, outcome, error } = json;
  if (outcome !== 'ok' && outcome !== 'fail' && outcome !== 'unknown') {
    rejectField('outcome', 'is not one of ok, fail, unknown');
  }
  const start = time(json, 'start');
  const end = (json['end'] ?? null) === null ? null : time(json, 'end');
  if (end !== null && Number(end) < Number(start)) rejectField('end', 'is before "start"');
  const common = {
    client: participantName(json, 'client'),
    start,
    end,
    outcome,
    ...(typeof error === 'string' && { error }),
    line,
    op,
  };
  if (typeof op !== 'string' || !Object.hasOwn(OPERATION_SHAPES, op)) {
    rejectField('op', `is ${JSON.stringify(op) ?? 'missing'}, not a known operation`);
  }
  // Adds the request fields and the response fields to `common`.
  for (const shape of OPERATION_SHAPES[op as OperationRequest['op']]) readShape(json, shape, common);
  const operation = common as Operation;
  if (operation.op === 'txn') {
    const { length } = operation.succeeded === false ? operation.failure : operation.success;
    const resultCount = operation.results?.length ?? length;
    if (resultCount !== length) rejectField('results', `has ${resultCount} of the ${length} actions`);
  }
  const missing = missingField(operation);
  return missing === undefined ? operation : rejectField(missing, 'is missing');
}
