/**
 * Lossless JSON handling for user data, such as that of jobs. JSON.parse() rounds long numbers, and JSON.stringify()
 * writes a Map as {} and NaN as null. Raw JSON is therefore kept as text (JsonText), and writeJson() rejects values
 * that JSON cannot represent. No I/O.
 */
import { hiddenFieldsOf, KvdError, recognizeAcrossCopies } from '@kvd/protocol';
import { isDate } from 'node:util/types';
import { JSON_DEPTH_MAX } from '../limits.js';
import { jsonDocuments, JsonError, type JsonNode, parseJson } from './json-reader.js';
import { jsonDepth } from './json-scan.js';

/**
 * A value given as raw JSON text: `new JsonText('{"user":1234567890123456789}')`. As the data of a job it is stored
 * verbatim, so that numbers beyond the precision of JavaScript are not rounded.
 */
export class JsonText {
  static {
    recognizeAcrossCopies(this, 'JsonText');
  }

  /** The text without surrounding whitespace. */
  readonly text: string;

  /**
   * Validates and wraps JSON text.
   *
   * @throws KvdError KVD_BAD_REQUEST: the text is not valid JSON
   */
  constructor(text: string) {
    this.text = String(text).trim();
    try {
      parseJson(this.text);
    } catch (error) {
      if (error instanceof JsonError) throw new KvdError('KVD_BAD_REQUEST', `invalid JSON: ${error.message}`);
      throw error;
    }
  }

  /** The parsed value, as precisely as JavaScript can represent it. */
  parse(): unknown {
    return JSON.parse(this.text);
  }
}

/**
 * Serializes a value like JSON.stringify(), and a JsonText verbatim. `path` identifies the value in errors.
 * `missingItem` replaces `undefined` in arrays, which is otherwise refused.
 * @throws KvdError KVD_BAD_REQUEST: some part of it would not survive the round trip
 */
export function writeJson(value: unknown, path: string, missingItem?: null): string {
  return write(value, path, '', [], missingItem);
}

/**
 * `name` is the value's key in its parent, which toJSON() receives. `ancestors` are the arrays and objects around it.
 */
function write(
  input: unknown,
  path: string,
  name: string,
  ancestors: readonly unknown[],
  missingItem?: null,
): string {
  if (input instanceof JsonText) {
    const levelsLeft = JSON_DEPTH_MAX - ancestors.length;
    // Each level takes two brackets, so a shorter text cannot be too deep and need not be scanned.
    if (input.text.length > 2 * levelsLeft && (jsonDepth(input.text) ?? 0) > levelsLeft) throw tooDeep(path);
    return input.text;
  }
  const { toJSON } = (input ?? {}) as { readonly toJSON?: unknown };
  const value: unknown = typeof toJSON === 'function' ? toJSON.call(input, name) : input;
  const refuse = (what: string): never => {
    throw new KvdError('KVD_BAD_REQUEST', `${path} is not JSON: ${what}`);
  };
  if (isDate(input) && value === null) refuse('an invalid date');
  if (value === null || typeof value === 'string' || typeof value === 'boolean') return JSON.stringify(value);
  if (typeof value === 'number') {
    if (!Number.isFinite(value)) refuse(`${value}`);
    return Object.is(value, -0) ? '-0' : `${value}`;
  }
  if (typeof value !== 'object') return refuse(typeof value);
  // A value created by JSON.rawJSON(), in later versions of Node.js.
  if ((JSON as { isRawJSON?: (value: unknown) => boolean }).isRawJSON?.(value))
    return (value as { readonly rawJSON: string }).rawJSON;
  if (ancestors.includes(value)) refuse('it contains itself');
  if (ancestors.length >= JSON_DEPTH_MAX) throw tooDeep(path);
  const prototype: unknown = Object.getPrototypeOf(value);
  // Only arrays and plain objects are allowed. In any realm, the latter's prototype is null or has no prototype itself.
  if (!Array.isArray(value) && prototype !== null && Object.getPrototypeOf(prototype) !== null)
    refuse(value.constructor?.name || 'a class instance');
  const hidden = hiddenFieldsOf(value);
  if (hidden !== null) refuse(hidden);
  const inside = [...ancestors, value];
  if (Array.isArray(value))
    return `[${Array.from(value, (each, i) => write(each === undefined ? missingItem : each, `${path}[${i}]`, `${i}`, inside, missingItem)).join()}]`;
  const members = Object.entries(value).filter(([, each]) => each !== undefined);
  const texts = members.map(
    ([key, each]) =>
      `${JSON.stringify(key)}:${write(each, path === '' ? key : `${path}.${key}`, key, inside, missingItem)}`,
  );
  return `{${texts.join()}}`;
}

function tooDeep(path: string): KvdError {
  // Report only the first segment of the path: the whole path has a segment for each level.
  const [name] = path.split(/[.[]/, 1);
  return new KvdError('KVD_BAD_REQUEST', `${name} has more than ${JSON_DEPTH_MAX} levels of nesting`);
}

/**
 * Parses JSON, keeping the value of every member called `name` as a JsonText.
 * @throws JsonError
 */
export function parseJsonKeeping(name: string, text: string): unknown {
  const json = parseJson(text);
  // Fast path: no member has that name, not even spelled with Unicode escapes.
  if (!text.includes(`"${name}"`) && !text.includes('\\u')) return json;
  const valueOf = (node: JsonNode): unknown => {
    const source = text.slice(node.start, node.end);
    if (node.type === 'array') return node.children.map(valueOf);
    if (node.type !== 'object') return JSON.parse(source);
    return Object.fromEntries(
      node.children.map((member) => [
        member.name,
        member.name === name ? new JsonText(text.slice(member.start, member.end)) : valueOf(member),
      ]),
    );
  };
  const [node] = jsonDocuments(text);
  return node === undefined ? json : valueOf(node);
}
