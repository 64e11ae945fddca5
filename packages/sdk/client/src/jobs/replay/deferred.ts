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
  let resolve!: Deferred<T>['resolve'];
  let reject!: Deferred<T>['reject'];
  const promise = new NativePromise<T>((onValue, onError) => {
    resolve = onValue;
    reject = (error) => {
      promise.catch(() => undefined);
      onError(error);
    };
  });
  return { promise, resolve, reject };
}
