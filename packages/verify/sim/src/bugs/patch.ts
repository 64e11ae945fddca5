/**
 * Type-checked monkey patching, for planted bugs. Members are named by `keyof` the real class, so the compiler reports
 * a rename. A member that a bug uses must therefore not be private: declaration files omit the types of private
 * members. At run time, a patch that finds no target or does not take effect throws a `PlantError`.
 *
 * This file imports nothing, because the bugs that tests plant in real processes load it too.
 */

/** A bug could not be planted. It is an error in the bug's definition, and never counts as finding the bug. */
export class PlantError extends Error {
  override readonly name = 'PlantError';
}

/** Creates the method that replaces `original` for a call on `self`. */
export type Wrapper<T, Name extends keyof T> = (original: T[Name], self: T) => T[Name];
type Method = (...args: unknown[]) => unknown;

/** How many methods this process has replaced, and how often a replacement was called. */
export const patchCounts = { installed: 0, called: 0 };

/**
 * Replaces a method of an object or a prototype. Returns a function that restores the original.
 * @throws PlantError if there is no such method, or it cannot be replaced
 */
export function wrap<T, Name extends keyof T>(owner: T, name: Name, wrapper: Wrapper<T, Name>): () => void {
  const original = owner[name];
  if (typeof original !== 'function') throw new PlantError(`cannot replace ${String(name)}: no such method`);
  const replacement = function (this: T, ...args: unknown[]) {
    patchCounts.called += 1;
    return (wrapper(original.bind(this), this) as Method)(...args);
  } as T[Name];
  try {
    owner[name] = replacement;
  } catch (cause) {
    throw new PlantError(`cannot replace ${String(name)}: it is read-only`, { cause });
  }
  if (owner[name] !== replacement)
    throw new PlantError(`the replacement of ${String(name)} was not installed`);
  patchCounts.installed += 1;
  return () => {
    owner[name] = original;
  };
}

/**
 * Makes a property or getter of an object return what `get` returns, and ignore assignments. Returns a function that
 * restores the original.
 * @throws PlantError if there is no such property
 */
export function overrideProperty<T extends object, Name extends keyof T>(
  owner: T,
  name: Name,
  get: () => T[Name],
): () => void {
  if (!(name in owner)) throw new PlantError(`cannot override ${String(name)}: no such property`);
  const original = Object.getOwnPropertyDescriptor(owner, name);
  Object.defineProperty(owner, name, { get, set: () => {}, configurable: true });
  return () => {
    if (original === undefined) delete owner[name];
    else Object.defineProperty(owner, name, original);
  };
}
