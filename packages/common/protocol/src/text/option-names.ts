/**
 * Rejects unknown options, so that a typo is not silently ignored. Used by kvd's public libraries: the client,
 * kvd/replica and kvd/test. All checks throw KVD_BAD_REQUEST. `call` is the name of the API function that received the
 * options, for the error message.
 */
import { KvdError } from '../errors.js';

const badRequest = (message: string): KvdError => new KvdError('KVD_BAD_REQUEST', message);

/** Returns the options, after refusing anything but an object with these names. */
export function checkOptionNames<T extends object>(
  call: string,
  options: T,
  names: readonly (keyof T & string)[],
): T {
  if (typeof options !== 'object' || options === null)
    throw badRequest(`${call} takes its options as an object, such as { ${names[0]}: … }`);
  const unknown = Object.keys(options).find((name) => !(names as readonly string[]).includes(name));
  if (unknown === undefined) return options;
  throw badRequest(`${call} has no option '${unknown}'; valid options: ${names.join(', ')}`);
}

/** For a call without options. `argument` is the extra argument in which a user may have passed some anyway. */
export function checkNoOptions(call: string, argument: unknown): void {
  const [name] = isPlainObject(argument) ? Object.keys(argument) : [];
  if (name !== undefined) throw badRequest(`${call} has no option '${name}'; it takes no options`);
}

/**
 * Parses the options of a close() or stop(), and returns the timeout in ms, or Infinity if there is none. A negative
 * timeout counts as 0, because applications compute it from a deadline.
 */
export function closeTimeoutOf(call: string, options: unknown): number {
  // When used as an event listener, such a method receives an event, an error, or the name of a signal.
  if (!isPlainObject(options) && !hasTimeout(options)) return Number.POSITIVE_INFINITY;
  const { timeoutMs = Number.POSITIVE_INFINITY } = checkOptionNames(call, options, ['timeoutMs']);
  if (typeof timeoutMs === 'number' && !Number.isNaN(timeoutMs)) return Math.max(0, timeoutMs);
  throw badRequest('timeoutMs: expected a number of milliseconds');
}

function hasTimeout(value: unknown): value is Record<string, unknown> {
  return typeof value === 'object' && value !== null && 'timeoutMs' in value;
}

/** Also true for a plain object from another realm, such as a node:vm context. */
export function isPlainObject(value: unknown): value is Record<string, unknown> {
  if (typeof value !== 'object' || value === null) return false;
  const prototype: unknown = Object.getPrototypeOf(value);
  return prototype === null || Object.getPrototypeOf(prototype) === null;
}
