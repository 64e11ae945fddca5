/** The promises that a handler receives. */

/** A library may replace the global `Promise` with one whose callbacks run after the microtasks, and so too late for rule H2. */
export const NativePromise = (async (): Promise<void> => undefined)().constructor as PromiseConstructor;

export interface Deferred<T> {
  readonly promise: Promise<T>;
  readonly resolve: (value: T) => void;
  /** Causes no unhandled rejection. */
  readonly reject: (error: unknown) => void;
}

export function deferred<T>(): Deferred<T> {
  const { promise, resolve, reject } = NativePromise.withResolvers<T>();
  return {
    promise,
    resolve,
    reject(error) {
      promise.catch(() => undefined);
      reject(error);
    },
  };
}
