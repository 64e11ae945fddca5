/**
 * Validates the data of jobs with a Standard Schema (standardschema.dev), which zod, valibot and ArkType implement. The
 * schema's input is stored, and the handler receives its output. Both the producer and the worker validate the data as it is
 * after a JSON round trip, so what one accepts, the other does too.
 */
import { inspect, isDeepStrictEqual } from 'node:util';
import { JsonText, type KvdError, writeJson } from '@kvd/store-protocol';
import { badRequest } from '../checks.js';
import { markPermanent } from './permanent-error.js';
import { warn } from './warn.js';

/** A schema of any library that implements Standard Schema, version 1. */
export interface StandardSchema<Input = unknown, Output = Input> {
  /** The properties that the standard defines. */
  readonly '~standard': {
    /** The version of the standard. */
    readonly version: 1;
    /** Returns the output, or the reasons why the value is invalid. */
    readonly validate: (value: unknown) => unknown;
    /** Exists only for the compiler. */
    readonly types?:
      | {
          /** What the schema accepts. */
          readonly input: Input;
          /** What it returns. */
          readonly output: Output;
        }
      | undefined;
  };
}

interface Issue {
  readonly message: string;
  readonly path?: readonly (PropertyKey | { readonly key: PropertyKey })[] | undefined;
}

interface Validation {
  readonly value?: unknown;
  readonly issues?: readonly Issue[] | undefined;
}

/** A field of a schema's output. */
interface Field {
  readonly path: readonly string[];
  readonly json: string;
}

/** A synchronous schema gives a synchronous result, which `op.enqueue()` needs. */
type Eventual<T> = T | Promise<T>;

const ISSUES_NAMED_MAX = 10;
const IN_FULL = { depth: null, maxArrayLength: null, maxStringLength: null };

export class DataSchema {
  private hasWarned = false;

  /** @throws KvdError KVD_BAD_REQUEST */
  constructor(
    private readonly queue: string,
    private readonly schema: StandardSchema<unknown>,
  ) {
    const { version: edition, validate } = schema?.['~standard'] ?? {};
    if (edition !== 1 || typeof validate !== 'function')
      throw badRequest(
        'schema: expected a Standard Schema, such as one of zod 3.24 or later, valibot or ArkType',
      );
  }

  /** @throws KvdError KVD_BAD_REQUEST */
  check(data: unknown): Eventual<Validation> {
    return then(this.validate(writeJson(data, 'data')), (validation) => {
      if (validation.issues) throw this.mismatch('the data', validation.issues);
      return validation;
    });
  }

  /**
   * Returns what to store for a new job. Only the data as it was given decides whether it is valid.
   *
   * Rule: the defaults that the schema has supplied are stored too, if the schema returns the same with them as without.
   * Why: a generated id or time is then the same in every attempt and replay, and the handler still receives what the schema
   *   returns for the data that was added. The schema sees no value that is not the caller's or its own.
   *
   * @param canWait false if the caller needs a synchronous result
   * @throws KvdError KVD_BAD_REQUEST
   */
  toStored(data: unknown, canWait = true): Eventual<unknown> {
    const text = writeJson(data, 'data');
    const given = new JsonText(text);
    return then(this.check(given), ({ value: output }) => {
      const input: unknown = JSON.parse(text);
      const added = addedFieldsOf(output, input);
      // A JsonText may have numbers that parsing has rounded.
      if (added.length === 0 || writeJson(input, 'data') !== text) return given;
      return then(all(added.map((field) => this.acceptsAsInput(text, field, canWait))), (isAccepted) => {
        const defaults = added.filter((_, index) => isAccepted[index]);
        if (defaults.length === 0) return given;
        return then(this.keepsOutput(text, defaults, output, canWait), (isKept) =>
          isKept ? withFields(text, defaults) : given,
        );
      });
    });
  }

  /** True if the schema reads the field, and returns it unchanged. A field that it computes is not part of its input. */
  private acceptsAsInput(text: string, { path, json }: Field, canWait: boolean): Eventual<boolean> {
    const input: unknown = JSON.parse(text);
    let value: unknown = JSON.parse(json);
    let isRead = false;
    defineField(input, path, {
      get: () => {
        isRead = true;
        return value;
      },
      set: (newValue: unknown) => {
        value = newValue;
      },
    });
    return then(
      this.tryToValidate(input, canWait),
      (valid) => valid !== undefined && isRead && jsonOf(fieldAt(valid.value, path)) === json,
    );
  }

  /** True if the defaults change nothing in the output, apart from what differs in every validation anyway. */
  private keepsOutput(
    text: string,
    defaults: readonly Field[],
    output: unknown,
    canWait: boolean,
  ): Eventual<boolean> {
    return then(this.tryToValidate(withFields(text, defaults), canWait), (filled) => {
      if (filled === undefined) return false;
      if (isSame(filled.value, output)) return true;
      return then(
        this.tryToValidate(JSON.parse(text), canWait),
        (again) => again !== undefined && hasCommonParts(filled.value, output, again.value),
      );
    });
  }

  /** Undefined if the schema refuses the value or throws, as it may for its own output. */
  private tryToValidate(value: unknown, canWait: boolean): Eventual<Validation | undefined> {
    try {
      const validation = this.schema['~standard'].validate(value) as Eventual<Validation>;
      const valid = then(validation, (each) => (each.issues ? undefined : each));
      if (!isPromise(valid)) return valid;
      const settled = valid.catch(() => undefined);
      return canWait ? settled : undefined;
    } catch {
      return undefined;
    }
  }

  /** Returns the data for the handler. The error is permanent, because every attempt would find the same data. */
  async toOutput(id: string, text: string): Promise<unknown> {
    const { value, issues } = await this.validate(text);
    if (issues) throw markPermanent(this.mismatch(`the data of job '${id}'`, issues));
    return value;
  }

  /** Warns once if a second validation does not give `output`. The job goes on, because the field may not matter to it. */
  async checkDeterminism(id: string, text: string, output: unknown): Promise<void> {
    if (this.hasWarned) return;
    const { value } = await this.validate(text);
    if (isSame(value, output) || this.hasWarned) return;
    this.hasWarned = true;
    warn(
      `the schema of queue '${this.queue}' gives job '${id}' other data in every replay`,
      'generate ids and times before you add the job, or in a step',
      'KVD_NONDETERMINISTIC',
    );
  }

  /** Takes text, because a schema may modify its input. */
  private validate(text: string): Eventual<Validation> {
    return this.schema['~standard'].validate(JSON.parse(text)) as Eventual<Validation>;
  }

  private mismatch(what: string, issues: readonly Issue[]): KvdError {
    const named = Array.from(issues, describe).slice(0, ISSUES_NAMED_MAX);
    if (issues.length > named.length) named.push(`and ${issues.length - named.length} more`);
    return badRequest(`${what} does not match the schema of queue '${this.queue}': ${named.join('; ')}`);
  }
}

export function isPromise(value: unknown): value is Promise<unknown> {
  return typeof (value as Partial<Promise<unknown>> | null)?.then === 'function';
}

function then<T, U>(value: Eventual<T>, next: (value: T) => Eventual<U>): Eventual<U> {
  return isPromise(value) ? (value as Promise<T>).then(next) : next(value);
}

function all<T>(values: Eventual<T>[]): Eventual<T[]> {
  return values.some(isPromise) ? Promise.all(values as Promise<T>[]) : (values as T[]);
}

/** An output may have values that are not JSON, such as a bigint or a new function each time. */
function isSame(a: unknown, b: unknown): boolean {
  return isDeepStrictEqual(a, b) || inspect(a, IN_FULL) === inspect(b, IN_FULL);
}

/** True if `value` has all that `a` and `b` have in common, and has their types where they differ. */
function hasCommonParts(value: unknown, a: unknown, b: unknown): boolean {
  if (isSame(a, b)) return isSame(value, a);
  if (!isObject(value) || !isObject(a) || !isObject(b))
    return typeof value === typeof a || typeof value === typeof b;
  return Object.keys({ ...value, ...a }).every((key) => hasCommonParts(value[key], a[key], b[key]));
}

function describe({ message, path = [] }: Issue): string {
  const keys = Array.from(path, (segment) => (typeof segment === 'object' ? segment.key : segment));
  return `data${keys.map((key) => (typeof key === 'number' ? `[${key}]` : `.${String(key)}`)).join('')}: ${message}`;
}

/** Undefined if the value has no JSON form. */
function jsonOf(value: unknown): string | undefined {
  try {
    return writeJson(value, 'field');
  } catch {
    return undefined;
  }
}

/** The fields that only `output` has. Arrays are not searched, because each field costs a validation of all the data. */
function addedFieldsOf(output: unknown, input: unknown, parent: readonly string[] = []): Field[] {
  if (!isRecord(input) || !isRecord(output)) return [];
  return Object.entries(output).flatMap(([key, value]) => {
    const path = [...parent, key];
    if (Object.hasOwn(input, key)) return addedFieldsOf(value, input[key], path);
    const json = jsonOf(value);
    return json === undefined ? [] : [{ path, json }];
  });
}

function fieldAt(value: unknown, path: readonly string[]): unknown {
  return path.reduce((parent, key) => (isRecord(parent) ? parent[key] : undefined), value);
}

function withFields(text: string, fields: readonly Field[]): unknown {
  const data: unknown = JSON.parse(text);
  for (const { path, json } of fields) defineField(data, path, { value: JSON.parse(json), writable: true });
  return data;
}

function defineField(data: unknown, path: readonly string[], descriptor: PropertyDescriptor): void {
  const parent = fieldAt(data, path.slice(0, -1));
  Object.defineProperty(parent, path.at(-1) as string, {
    ...descriptor,
    enumerable: true,
    configurable: true,
  });
}

function isObject(value: unknown): value is Record<string, unknown> {
  return typeof value === 'object' && value !== null;
}

function isRecord(value: unknown): value is Record<string, unknown> {
  return isObject(value) && !Array.isArray(value);
}
