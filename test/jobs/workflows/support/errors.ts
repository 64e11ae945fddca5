/** What failing steps throw, and a description of everything that a handler can tell about a value or an error. */
import { KvdError, PermanentError } from '@kvd/client';

export class CardDeclined extends Error {
  override readonly name = 'CardDeclined';
  readonly response = { status: 402, body: { reasons: ['limit', null], at: new Date(7) } };
}

const THROWN = {
  plain: (message: string) => new Error(message),
  builtIn: (message: string) => new RangeError(message),
  ownClass: (message: string) => new CardDeclined(message),
  permanent: (message: string) => new PermanentError(message),
  kvd: (message: string) => new KvdError('KVD_TIMEOUT', message, 'unknown'),
  code: (message: string) => Object.assign(new Error(message), { code: 'ECONNRESET' }),
  cause: (message: string) => new TypeError(message, { cause: new CardDeclined('inner', { cause: 7 }) }),
  aggregate: (message: string) => new AggregateError([new CardDeclined('first'), 'second'], message),
  text: (message: string) => message,
};

export type ErrorKind = keyof typeof THROWN;
export const ERROR_KINDS = Object.keys(THROWN) as ErrorKind[];

export function errorOf(kind: ErrorKind, message: string): unknown {
  return THROWN[kind](message);
}

/** Leaves out only stack traces and the order of fields. */
export function describe(value: unknown): string {
  if (typeof value !== 'object' || value === null)
    return typeof value === 'string' ? `'${value}'` : String(value);
  if (value instanceof Date) return value.toISOString();
  if (Array.isArray(value)) return `[${value.map(describe).join(', ')}]`;
  const names = new Set([
    ...Object.getOwnPropertyNames(value),
    ...(value instanceof Error ? ['name', 'message'] : []),
  ]);
  names.delete('stack');
  const fields = [...names].sort().map((name) => `${name}: ${describe(Reflect.get(value, name))}`);
  return `${value.constructor.name} {${fields.join(', ')}}`;
}
