/**
 * Turns what a step has thrown into JSON and back, so that a replay sees the same error: its class, name, message, code, stack and
 * causes, and whether it is permanent. Neither direction throws. No I/O.
 *
 * Rule H21: other fields are stored only for the classes in `errorClasses`, and never for a thrown value or a cause that is no error.
 * Why: the errors of HTTP clients carry their requests, with the credentials, and every reader and backup of the queue would have those.
 *
 * A string, a finite number, a boolean and null stand for themselves. Anything else is an object with a `type`.
 */
import { isDate, isMap, isSet, isUint8Array } from 'node:util/types';
import { isError } from '@kvd/store-protocol';
import { isPermanent, markPermanent } from '../permanent-error.js';
import { type ErrorClass, hasListedClass, storedNameOf } from './error-classes.js';

type Fields = readonly (readonly [name: string, value: Encoded])[];
export type Encoded =
  | string
  | number
  | boolean
  | null
  | { readonly type: 'undefined' }
  | { readonly type: 'number' | 'bigint' | 'date' | 'bytes'; readonly text: string }
  | { readonly type: 'array' | 'set' | 'map'; readonly items: readonly Encoded[] }
  | { readonly type: 'object'; readonly fields: Fields }
  | EncodedError;

interface EncodedError {
  readonly type: 'error';
  /** The names of its class and that class's ancestors. */
  readonly classes: readonly string[];
  readonly name: string;
  readonly message: string;
  readonly stack: string;
  readonly isPermanent: boolean;
  readonly fields: Fields;
  /** The fields that are not enumerable, such as `cause`. */
  readonly hidden: Fields;
  /** Set if fields were left out, because its class is not listed. */
  readonly isPartial?: true;
}

const DEFAULT_CHARACTERS_MAX = 32_768;
const TEXT_MAX = 8_192;
const STACK_MAX = 2_000;
const DEPTH_MAX = 12;
/** What a value takes besides its text. */
const VALUE_CHARACTERS = 24;
const UNDEFINED = { type: 'undefined' } as const;
const STANDARD_FIELDS: ReadonlySet<string> = new Set(['name', 'message', 'stack']);
/** What is stored of any other object. */
const SAFE_FIELDS: ReadonlySet<string> = new Set([...STANDARD_FIELDS, 'code', 'cause']);

/** Values beyond about `charactersMax` are left out. */
export function encodeError(thrown: unknown, charactersMax = DEFAULT_CHARACTERS_MAX): Encoded {
  return new Encoder(charactersMax).encode(thrown, []);
}

class Encoder {
  constructor(private charactersLeft: number) {}

  /** `path` has the objects that contain the value. */
  encode(value: unknown, path: readonly object[]): Encoded {
    this.charactersLeft -= VALUE_CHARACTERS;
    try {
      if (typeof value === 'string') return this.text(value);
      if (typeof value === 'boolean' || value === null) return value;
      if (typeof value === 'number' && Number.isFinite(value)) return value;
      if (typeof value === 'number') return { type: 'number', text: String(value) };
      if (typeof value === 'bigint') return { type: 'bigint', text: String(value) };
      if (typeof value !== 'object' || path.includes(value) || path.length > DEPTH_MAX) return UNDEFINED;
      return this.object(value, [...path, value]);
    } catch {
      // A getter or a proxy has thrown.
      return UNDEFINED;
    }
  }

  private object(value: object, path: readonly object[]): Encoded {
    if (isError(value)) return this.error(value, path);
    if (isDate(value)) return { type: 'date', text: String(value.getTime()) };
    if (!isInListedError(path) && (isUint8Array(value) || isMap(value))) return UNDEFINED;
    if (isUint8Array(value))
      return { type: 'bytes', text: this.text(Buffer.from(value.subarray(0, TEXT_MAX)).toString('base64')) };
    if (Array.isArray(value)) return { type: 'array', items: this.items(value, path) };
    if (isSet(value)) return { type: 'set', items: this.items(value, path) };
    if (isMap(value)) return { type: 'map', items: this.items(value, path) };
    // The fields of a fetch() response are getters of its class.
    const names: string[] = [];
    for (const name in value) if (isInListedError(path) || SAFE_FIELDS.has(name)) names.push(name);
    return { type: 'object', fields: this.fields(value, names, path) };
  }

  private error(error: Error, path: readonly object[]): EncodedError {
    const classes: string[] = [];
    for (
      let each = Object.getPrototypeOf(error);
      each && classes.length < DEPTH_MAX;
      each = Object.getPrototypeOf(each)
    )
      if (each.constructor?.name !== 'Object') classes.push(this.text(storedNameOf(each)));
    const all = Object.getOwnPropertyNames(error).filter((name) => !STANDARD_FIELDS.has(name));
    const isSafe = (name: string): boolean =>
      SAFE_FIELDS.has(name) || (name === 'errors' && classes.includes('AggregateError'));
    const names = hasListedClass(error) ? all : all.filter(isSafe);
    const isEnumerable = (name: string): boolean => Object.prototype.propertyIsEnumerable.call(error, name);
    const [name, message] = [this.text(String(error.name)), this.text(String(error.message))];
    // Small fields such as `code` come first, and the stack last, in case there is no room for everything.
    const isSmall = (each: string): boolean => typeof Reflect.get(error, each) !== 'object';
    const fieldsWhere = (isWanted: (name: string) => boolean): Fields =>
      this.fields(error, names.filter(isWanted), path);
    const small = fieldsWhere((each) => isEnumerable(each) && isSmall(each));
    const hidden = fieldsWhere((each) => !isEnumerable(each));
    const large = fieldsWhere((each) => isEnumerable(each) && !isSmall(each));
    const stack = this.text(String(error.stack).slice(0, STACK_MAX));
    return {
      type: 'error',
      classes,
      name,
      message,
      stack,
      isPermanent: isPermanent(error),
      fields: [...small, ...large],
      hidden,
      ...(names.length < all.length && { isPartial: true }),
    };
  }

  /** Private fields and objects of other classes are followed only one level, so that a request does not bring its socket. */
  private fields(owner: object, names: readonly string[], path: readonly object[]): Fields {
    const fields: [string, Encoded][] = [];
    const isNested = !isError(owner) && !isPlain(owner);
    for (const name of names) {
      if (this.charactersLeft <= 0) break;
      const value: unknown = Reflect.get(owner, name);
      const isObject = typeof value === 'object' && value !== null;
      if (
        typeof value === 'function' ||
        (isNested && (name.startsWith('_') || (isObject && !isPlain(value))))
      )
        continue;
      fields.push([this.text(name), this.encode(value, path)]);
    }
    return fields;
  }

  private items(values: Iterable<unknown>, path: readonly object[]): Encoded[] {
    const items: Encoded[] = [];
    for (const value of values) {
      if (this.charactersLeft <= 0) break;
      items.push(this.encode(value, path));
    }
    return items;
  }

  private text(text: string): string {
    const kept = text.slice(0, Math.min(TEXT_MAX, Math.max(this.charactersLeft, VALUE_CHARACTERS)));
    this.charactersLeft -= kept.length;
    return kept;
  }
}

/** True if the last value of the path belongs to the fields of an error with a listed class. A cause does not. */
function isInListedError(path: readonly object[]): boolean {
  const index = path.findLastIndex(isError);
  const error = path[index] as Error | undefined;
  return error !== undefined && hasListedClass(error) && path[index + 1] !== error.cause;
}

/** Also true for the plain objects of another realm. */
function isPlain(value: object): boolean {
  const prototype: unknown = Object.getPrototypeOf(value);
  return prototype === null || Array.isArray(value) || Object.getPrototypeOf(prototype) === null;
}

export class ErrorDecoder {
  /** The errors that have lost fields, or whose own class is unknown, with its name. They have the nearest ancestor that is known. */
  readonly lostClasses = new WeakMap<object, string>();

  constructor(private readonly classes: ReadonlyMap<string, ErrorClass>) {}

  /** Accepts any JSON, since a client can write the key. */
  decode(encoded: unknown): unknown {
    try {
      return this.value(encoded as Encoded);
    } catch {
      return new Error('the stored error is malformed');
    }
  }

  private value(encoded: Encoded): unknown {
    if (typeof encoded !== 'object' || encoded === null) return encoded;
    switch (encoded.type) {
      case 'undefined':
        return undefined;
      case 'number':
        return Number(encoded.text);
      case 'bigint':
        return BigInt(encoded.text);
      case 'date':
        return new Date(Number(encoded.text));
      case 'bytes':
        return Buffer.from(encoded.text, 'base64');
      case 'array':
        return encoded.items.map((item) => this.value(item));
      case 'set':
        return new Set(encoded.items.map((item) => this.value(item)));
      case 'map':
        return new Map(encoded.items.map((item) => this.value(item) as [unknown, unknown]));
      case 'object':
        return this.define({}, encoded.fields, true);
      case 'error':
        return this.error(encoded);
      default:
        // An HTTP worker stores any JSON.
        return encoded;
    }
  }

  /** No constructor of the application is called, because its parameters are unknown. */
  private error({
    classes,
    name,
    message,
    stack,
    isPermanent: permanent,
    fields,
    hidden,
    isPartial,
  }: EncodedError): Error {
    const known = classes.find((each) => this.classes.has(each)) ?? 'Error';
    const error = classes.includes('DOMException') ? new DOMException(message, name) : new Error(message);
    Object.setPrototypeOf(error, this.classes.get(known)?.prototype as object);
    if (known !== classes[0] || isPartial) this.lostClasses.set(error, classes[0] ?? '');
    this.define(error, [['stack', stack], ...hidden], false);
    if (name !== inheritedNameOf(error)) this.define(error, [['name', name]], true);
    this.define(error, fields, true);
    return permanent ? markPermanent(error) : error;
  }

  private define<T extends object>(target: T, fields: Fields, enumerable: boolean): T {
    for (const [name, value] of fields)
      Object.defineProperty(target, name, {
        value: this.value(value),
        enumerable,
        writable: true,
        configurable: true,
      });
    return target;
  }
}

/** A getter of the class may need private fields, which the copy lacks. */
function inheritedNameOf(error: Error): string | undefined {
  try {
    return error.name;
  } catch {
    return undefined;
  }
}
