/**
 * JSON that must arrive as it was sent. JSON.parse() rounds long numbers, and JSON.stringify() writes a Map as {} and
 * NaN as null. So text stays text (JsonText), and writeJson() refuses what JSON cannot hold. Pure.
 */
import { isDate } from 'node:util/types';
import { KvdError } from '../errors.js';
import { JSON_DEPTH_MAX } from '../limits.js';
import { JsonError, type JsonNode, JsonReader, parseJson } from './json-reader.js';
import { jsonDepth } from './json-scan.js';

/** A value as JSON that somebody has written: `new JsonText('{"user":1234567890123456789}')`. */
export class JsonText {
  /** Without the blanks around it. */
  readonly text: string;

  /** @throws KvdError KVD_BAD_REQUEST: the text is no JSON */
  constructor(text: string) {
    this.text = String(text).trim();
    try {
      parseJson(this.text);
    } catch (error) {
      if (error instanceof JsonError) throw new KvdError('KVD_BAD_REQUEST', `no JSON: ${error.message}`);
      throw error;
    }
  }

  /** The value, as far as JavaScript can hold it. */
  parse(): unknown {
    return JSON.parse(this.text);
  }
}

/**
 * Writes a value as JSON.stringify() does, and a JsonText as it is. `path` names the value in errors.
 * @throws KvdError KVD_BAD_REQUEST: something in it would arrive as something else
 */
export function writeJson(value: unknown, path: string): string {
  return write(value, path, '', []);
}

function write(given: unknown, path: string, name: string, around: readonly unknown[]): string {
  if (given instanceof JsonText) {
    const levelsLeft = JSON_DEPTH_MAX - around.length;
    if (given.text.length > 2 * levelsLeft && (jsonDepth(given.text) ?? 0) > levelsLeft) throw tooDeep(path);
    return given.text;
  }
  const { toJSON } = (given ?? {}) as { readonly toJSON?: unknown };
  const value: unknown = typeof toJSON === 'function' ? toJSON.call(given, name) : given;
  const refuse = (what: string): never => {
    throw new KvdError('KVD_BAD_REQUEST', `${path} is not JSON: ${what}`);
  };
  if (isDate(given) && value === null) refuse('an invalid date');
  if (value === null || typeof value === 'string' || typeof value === 'boolean') return JSON.stringify(value);
  if (typeof value === 'number') {
    if (!Number.isFinite(value)) refuse(`${value}`);
    return Object.is(value, -0) ? '-0' : `${value}`;
  }
  if (typeof value !== 'object') return refuse(typeof value);
  // What JSON.rawJSON() of later versions of Node.js makes.
  if ((JSON as { isRawJSON?: (value: unknown) => boolean }).isRawJSON?.(value))
    return (value as { readonly rawJSON: string }).rawJSON;
  if (around.includes(value)) refuse('it contains itself');
  if (around.length >= JSON_DEPTH_MAX) throw tooDeep(path);
  const inside = [...around, value];
  if (Array.isArray(value))
    return `[${Array.from(value, (each, i) => write(each, `${path}[${i}]`, `${i}`, inside)).join()}]`;
  const prototype: unknown = Object.getPrototypeOf(value);
  if (prototype !== null && Object.getPrototypeOf(prototype) !== null)
    refuse(value.constructor?.name || 'an object of a class');
  const members = Object.entries(value).filter(([, each]) => each !== undefined);
  const texts = members.map(
    ([key, each]) =>
      `${JSON.stringify(key)}:${write(each, path === '' ? key : `${path}.${key}`, key, inside)}`,
  );
  return `{${texts.join()}}`;
}

function tooDeep(path: string): KvdError {
  // The whole path would have an index for each level.
  const [name] = path.split(/[.[]/, 1);
  return new KvdError('KVD_BAD_REQUEST', `${name} has more than ${JSON_DEPTH_MAX} levels of nesting`);
}

/**
 * Reads JSON. The values of members called `name` become a JsonText each.
 * @throws JsonError
 */
export function parseJsonKeeping(name: string, text: string): unknown {
  const json = parseJson(text);
  // A name may be written with escapes.
  if (!text.includes(`"${name}"`) && !text.includes('\\u')) return json;
  const valueOf = (node: JsonNode): unknown => {
    const own = text.slice(node.start, node.end);
    if (node.type === 'array') return node.items.map(valueOf);
    if (node.type !== 'object') return JSON.parse(own);
    return Object.fromEntries(
      node.members.map((member) => [
        member.name,
        member.name === name
          ? new JsonText(text.slice(member.value.start, member.value.end))
          : valueOf(member.value),
      ]),
    );
  };
  const node = new JsonReader(text).next();
  return node === null ? json : valueOf(node);
}
