/**
 * Converts protobuf messages to and from the JSON form used by etcd's gRPC gateway: field names as in the .proto files,
 * 64-bit integers as strings, bytes in base64, and default values omitted. (Protocol Buffers, "ProtoJSON Format")
 *
 * A message type is a table of fields (message.ts). A field of kind `number` is a 64-bit integer that is clamped to
 * JavaScript's safe range, and one of kind `packed` is a list of enum values. `names` are the names of an enum's
 * values.
 */
import {
  type AnyMessage,
  checkDepth,
  clamped,
  type Int64,
  isDefault,
  type NamedField,
  ProtoError,
} from './message.js';

type Values = Readonly<Record<string, unknown>>;

const INT64 = /^-?\d{1,20}$/;

export function toJson(type: AnyMessage, message: unknown): Values {
  const json: Record<string, unknown> = {};
  for (const field of type.fields) {
    const value = (message as Values)[field.name];
    if (value === undefined || value === null) continue;
    const isList = field.repeated || field.kind === 'packed';
    const converted = isList
      ? (value as readonly unknown[]).map((each) => valueToJson(field, each))
      : valueToJson(field, value);
    if (!isDefault(value)) json[field.name] = converted;
  }
  return json;
}

/** The text of toJson(), in pieces that hold at most one value each. */
export function* jsonPieces(type: AnyMessage, message: unknown): Generator<string> {
  let separator = '';
  yield '{';
  for (const field of type.fields) {
    const value = (message as Values)[field.name];
    if (value === undefined || value === null || isDefault(value)) continue;
    const isList = field.repeated || field.kind === 'packed';
    yield `${separator}"${field.name}":${isList ? '[' : ''}`;
    separator = ',';
    for (const [index, item] of (isList ? (value as readonly unknown[]) : [value]).entries()) {
      if (index > 0) yield ',';
      if (field.kind === 'message' && field.messageType !== null)
        yield* jsonPieces(field.messageType(), item);
      else yield JSON.stringify(valueToJson(field, item));
    }
    if (isList) yield ']';
  }
  yield '}';
}

function valueToJson({ kind, names, messageType }: NamedField, value: unknown): unknown {
  switch (kind) {
    case 'bytes':
      return Buffer.from(value as Uint8Array).toString('base64');
    case 'number':
    case 'int64':
      return String(value as Int64);
    case 'enum':
    case 'packed':
      return names[value as number] ?? value;
    case 'message':
      return messageType === null ? value : toJson(messageType(), value);
    case 'string':
    case 'bool':
      return value;
  }
}

/** Converts JSON to a message. Unknown names are ignored, as etcd does. @throws ProtoError */
export function fromJson(type: AnyMessage, json: unknown, depth = 0): Values {
  checkDepth(depth);
  if (typeof json !== 'object' || json === null || Array.isArray(json))
    throw new ProtoError('expected an object');
  const values = type.defaults() as Record<string, unknown>;
  for (const [name, value] of Object.entries(json)) {
    const field = type.fields.find((each) => each.name === name || camelCase(each.name) === name);
    if (field === undefined || value === null) continue;
    if (!field.repeated && field.kind !== 'packed') values[field.name] = valueFromJson(field, value, depth);
    else if (Array.isArray(value))
      values[field.name] = value.map((each) => valueFromJson(field, each, depth));
    else throw new ProtoError(`${name} must be a list`);
  }
  return values;
}

function camelCase(name: string): string {
  return name.replace(/_([a-z])/g, (_, letter: string) => letter.toUpperCase());
}

function valueFromJson(
  { name, kind, names, messageType }: NamedField,
  value: unknown,
  depth: number,
): unknown {
  switch (kind) {
    case 'bytes':
      return bytesOf(value) ?? invalidField(name, 'a base64 string');
    case 'string':
      return typeof value === 'string' ? value : invalidField(name, 'a string');
    case 'bool':
      return typeof value === 'boolean' ? value : invalidField(name, 'true or false');
    case 'number':
      return clamped(int64Of(name, value));
    case 'int64':
      return int64Of(name, value);
    case 'enum':
    case 'packed': {
      const index = typeof value === 'number' ? value : typeof value === 'string' ? names.indexOf(value) : -1;
      return index < 0 ? invalidField(name, `one of ${names.join(', ')}`) : index;
    }
    case 'message':
      return messageType === null ? value : fromJson(messageType(), value, depth + 1);
  }
}

/**
 * Decodes base64 in either alphabet, with padding or without, in one line or several. Returns null if it is not base64.
 */
function bytesOf(value: unknown): Buffer | null {
  if (typeof value !== 'string') return null;
  const text = value.replace(/[\r\n]+/g, '');
  const bytes = Buffer.from(text, 'base64');
  let digits = text.length;
  while (text[digits - 1] === '=') digits -= 1;
  // Buffer.from() skips characters that are not base64, so the length shows whether there were any: 4 digits must yield
  // 3 bytes. A single leftover digit is never valid.
  return digits % 4 !== 1 && bytes.length === Math.floor((digits * 3) / 4) ? bytes : null;
}

function int64Of(name: string, value: unknown): Int64 {
  const text = typeof value === 'number' || typeof value === 'bigint' ? String(value) : value;
  if (typeof text !== 'string' || !INT64.test(text)) return invalidField(name, 'an integer');
  const number = Number(text);
  return Number.isSafeInteger(number) ? number : BigInt(text);
}

function invalidField(name: string, expected: string): never {
  throw new ProtoError(`${name} must be ${expected}`);
}
