/** Checks the JSON of a request against its declared schema. An error names the field. */
import { JsonObject, readArray, rejectField } from '@kvd/store-protocol';
import { type Properties, resolve, type Schema } from './openapi/json-schema.js';

/** The keywords that the schemas of requests use. Their objects are all closed. */
interface Keywords {
  readonly type?: 'object' | 'array' | 'string' | 'boolean' | 'integer' | 'number';
  readonly properties?: Properties;
  readonly required?: readonly string[];
  readonly maxProperties?: 1;
  readonly items?: Schema;
  readonly minItems?: number;
  readonly maxItems?: number;
  readonly enum?: readonly string[];
  readonly pattern?: string;
  readonly const?: true;
  readonly minimum?: number;
  readonly maximum?: number;
}

/** The two fields that `bytes()` declares. */
export type BytesField<Name extends string> = Readonly<Partial<Record<Name | `${Name}Base64`, string>>>;

const BODY = 'the body';

/** @throws KvdError KVD_BAD_REQUEST */
export function checkJson<T>(schema: Schema<T>, json: unknown, path = BODY): T {
  return checkValue(resolve(schema) as Keywords, json, path) as T;
}

function checkValue(schema: Keywords, value: unknown, path: string): unknown {
  switch (schema.type) {
    case 'object':
      return checkObject(schema, fieldsOf(value, path));
    case 'array': {
      const { items = {}, minItems = 0, maxItems = Infinity } = schema;
      const array = readArray(value, path, (item, itemPath) => checkJson(items, item, itemPath));
      if (array.length < minItems) rejectField(path, `must have ${minItems} or more items`);
      if (array.length > maxItems) rejectField(path, `must have at most ${maxItems} items`);
      return array;
    }
    case 'string':
      if (typeof value !== 'string') rejectField(path, 'must be a string');
      if (schema.enum?.includes(value) === false)
        rejectField(path, `must be one of ${schema.enum.join(', ')}`);
      if (schema.pattern !== undefined && !new RegExp(schema.pattern).test(value))
        rejectField(path, `must match ${schema.pattern}`);
      return value;
    case 'boolean':
      if (schema.const && value !== true) rejectField(path, 'must be true');
      return typeof value === 'boolean' ? value : rejectField(path, 'must be true or false');
    case 'integer':
    case 'number':
      return checkNumber(schema, value, path);
    default:
      throw new Error(`the schema of ${path} has no type`);
  }
}

function checkNumber(
  { type, minimum = 0, maximum = Infinity }: Keywords,
  value: unknown,
  path: string,
): number {
  const isNumber = typeof value === 'number' && (type === 'number' || Number.isSafeInteger(value));
  if (isNumber && value >= minimum && value <= maximum) return value;
  const range = maximum === Infinity ? `of ${minimum} or more` : `from ${minimum} to ${maximum}`;
  return rejectField(path, `must be ${type === 'number' ? 'a number' : 'an integer'} ${range}`);
}

function checkObject(
  { properties = {}, required = [], maxProperties }: Keywords,
  fields: JsonObject,
): object {
  const names = Object.keys(properties).join(', ');
  const given = Object.entries(properties)
    .filter(([name]) => fields.has(name))
    .map(([name, schema]) => [name, checkJson(schema, fields.take(name), fields.pathOf(name))] as const);
  fields.end(names);
  const missing = required.find((name) => !fields.has(name));
  if (missing !== undefined) rejectField(fields.pathOf(missing), 'is missing');
  if (maxProperties === 1 && given.length !== 1)
    rejectField(fields.path, `must have exactly one of ${names}`);
  return Object.fromEntries(given);
}

/** The fields of the body itself are named without a prefix. */
export function fieldsOf(json: unknown, path = BODY): JsonObject {
  return new JsonObject(json, path, path === BODY ? '' : `${path}.`);
}

/** @throws KvdError KVD_BAD_REQUEST unless exactly one of the two fields is given, and can be decoded */
export function bytesOf<Name extends string>(
  object: NoInfer<BytesField<Name>>,
  name: Name,
  path = BODY,
): Uint8Array {
  return fieldsOf(object, path).bytes(name);
}
