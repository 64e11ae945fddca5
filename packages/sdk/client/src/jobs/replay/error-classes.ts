/** The names by which stored errors identify their classes. A class's own name does not survive a minifier, but a key does. */
import { KvdError, sharedAcrossCopies } from '@kvd/store-protocol';
import { badRequest } from '../../checks.js';
import { PermanentError } from '../permanent-error.js';
import { warn } from '../warn.js';

/** A class of errors, whatever the parameters of its constructor. */
export interface ErrorClass {
  /** Identifies the class in a stored error, if the class is listed in an array. */
  readonly name: string;
  /** What a replayed error inherits from. */
  readonly prototype: Error;
}

const BUILT_IN = Object.entries<ErrorClass>({
  Error,
  AggregateError,
  EvalError,
  RangeError,
  ReferenceError,
  SyntaxError,
  TypeError,
  URIError,
  DOMException,
  KvdError,
  PermanentError,
});
const MINIFIED_NAME_LENGTH_MAX = 2;
const USE_KEYS = 'pass an object such as { CardDeclined }, whose keys a minifier does not change';

/** By prototype. All workers of a process share it, because a parent receives the error of its child. */
const storedNames = sharedAcrossCopies('errorClassNames', new WeakMap<object, string>());
for (const [name, { prototype }] of BUILT_IN) storedNames.set(prototype, name);

const listed = sharedAcrossCopies('listedErrorClasses', new WeakSet<object>());

/** True if a worker of this process has the error's class, or an ancestor of it, in `errorClasses`. kvd's own errors always count. */
export function hasListedClass(error: object): boolean {
  for (let each = Object.getPrototypeOf(error); each !== null; each = Object.getPrototypeOf(each))
    if (listed.has(each) || storedNames.get(each) === 'KvdError') return true;
  return false;
}

export function storedNameOf(prototype: object): string {
  return storedNames.get(prototype) ?? String(prototype.constructor?.name);
}

/**
 * Checks the option `errorClasses`. Returns its classes and the built-in ones, by their stored names.
 * @throws KvdError KVD_BAD_REQUEST
 */
export function registerErrorClasses(option: unknown): ReadonlyMap<string, ErrorClass> {
  const isList = Array.isArray(option);
  if (!isList && !['[object Object]', '[object Module]'].includes(Object.prototype.toString.call(option)))
    throw badRequest('errorClasses: expected an object or an array of classes');
  const classes = new Map<string, ErrorClass>();
  for (const [key, each] of Object.entries(option as object)) {
    if (!isClass(each)) throw badRequest(`errorClasses[${key}]: expected a class`);
    const name = isList ? storedNameOf(each.prototype) : key;
    if (name === '') throw badRequest(`errorClasses: a class has no name; ${USE_KEYS}`);
    if ((classes.get(name) ?? each) !== each)
      throw badRequest(`errorClasses: two classes have the name ${name}; ${USE_KEYS}`);
    const earlier =
      storedNames.get(each.prototype) ?? [...classes].find(([, other]) => other === each)?.[0] ?? name;
    if (earlier !== name)
      throw badRequest(`errorClasses: ${name} is already listed under the name ${earlier}`);
    if (isList && name.length <= MINIFIED_NAME_LENGTH_MAX)
      warn(
        `errorClasses: the name ${name} looks minified, so the next build may not recognize stored errors`,
        USE_KEYS,
        'KVD_BAD_REQUEST',
      );
    classes.set(name, each);
  }
  for (const [name, { prototype }] of classes) {
    storedNames.set(prototype, name);
    listed.add(prototype);
  }
  return new Map([...BUILT_IN, ...classes]);
}

function isClass(value: unknown): value is ErrorClass {
  return typeof value === 'function' && Object(value.prototype) === value.prototype;
}
