/**
 * One process can hold several copies of this package: Next.js bundles it once for pages and once for route handlers,
 * and two dependencies may each install their own. This file lets the copies work together. They may be of different
 * releases, so the names and the shapes of what they share must not change.
 */

/**
 * Makes `instanceof` true for the instances of this class in every copy. A subclass keeps the ordinary test. The class
 * also keeps its `name` when a bundler renames it, because workflows store errors by the names of their classes.
 */
export function recognizeAcrossCopies(target: { readonly prototype: object }, name: string): void {
  const brand = Symbol.for(`kvd.class.${name}`);
  Object.defineProperty(target.prototype, brand, { value: true });
  Object.defineProperty(target, 'name', { value: name });
  Object.defineProperty(target, Symbol.hasInstance, {
    value(this: unknown, value: unknown): boolean {
      if (this !== target) return Function.prototype[Symbol.hasInstance].call(this, value);
      return typeof value === 'object' && value !== null && Object.getPrototypeOf(value)?.[brand] === true;
    },
  });
}

/** Returns the value that all copies share under this name. The first copy to ask supplies it. */
export function sharedAcrossCopies<T extends object>(name: string, initial: T): T {
  const key = Symbol.for(`kvd.shared.${name}`);
  // This has no effect if the value exists, or if the global object is frozen.
  Reflect.defineProperty(globalThis, key, { value: initial });
  return (Reflect.get(globalThis, key) as T | undefined) ?? initial;
}
