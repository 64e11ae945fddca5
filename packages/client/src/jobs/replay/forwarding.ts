/**
 * Makes a hand-written race visible. `promise.then(resolve)` *forwards* a promise to a `new Promise`, which another input may have
 * decided already. An async stack trace passes that link exactly as it passes an `await`, so a wait inside `promise` would count as
 * awaited although it has lost (rule H12).
 *
 * So while a handler runs, `Promise.prototype.then` is wrapped, and puts a function with a known name into that link. The callbacks
 * run when they would without it. Any other use of `then()` only calls the original.
 */
import { sharedAcrossCopies } from '@kvd/protocol';
import { nextTick, queueMicrotask } from '@kvd/socket';
import { type Callee, isCalledByProgram } from '../../awaiters.js';

type Callback = (value: unknown) => unknown;
type Then = (this: unknown, onFulfilled?: unknown, onRejected?: unknown) => Promise<unknown>;

/** A minifier does not change a computed name. */
export const FORWARDING_FRAME = 'kvdForwarding';
/** A second wrapper would take the calls of the first for those of a program. */
const wrapping = sharedAcrossCopies<{ users: number; original?: Then; wrapper?: Then }>('forwarding', {
  users: 0,
});

/** True for the anonymous built-in functions that settle a promise. */
export function isResolver(callback: unknown): boolean {
  return (
    typeof callback === 'function' &&
    callback.name === '' &&
    Function.prototype.toString.call(callback).endsWith('{ [native code] }')
  );
}

/** `then` is the method that is running. The runtime passes resolvers too, for a combinator or a returned promise. */
export function isForwarding(then: Callee, onFulfilled: unknown): boolean {
  return isResolver(onFulfilled) && isCalledByProgram(then);
}

/** Marks forwarding until the pending microtasks have run. */
export function observeForwarding(): void {
  wrapping.users += 1;
  if (wrapping.users === 1) wrap();
  queueMicrotask(() => nextTick(stopObserving));
}

/** Calls `promise.then(callback)`, which never counts as forwarding. */
export function subscribeUnobserved(promise: Promise<unknown>, callback: unknown): void {
  void (wrapping.original ?? currentThen()).call(promise, callback);
}

function currentThen(): Then {
  return Reflect.get(Promise.prototype, 'then') as Then;
}

function wrap(): void {
  const original = currentThen();
  const wrapper: Then = function then(onFulfilled, onRejected) {
    const isMarked =
      // Other code may have kept the wrapper.
      wrapping.wrapper === wrapper &&
      isForwarding(wrapper, onFulfilled) &&
      this instanceof Promise &&
      Object.getPrototypeOf(this) === Promise.prototype;
    if (!isMarked) return original.call(this, onFulfilled, onRejected);
    return forward(this, onFulfilled as Callback, onRejected);
  };
  Object.assign(wrapping, { original, wrapper });
  // This has no effect if the built-in objects are frozen.
  Reflect.set(Promise.prototype, 'then', wrapper);
}

function stopObserving(): void {
  wrapping.users -= 1;
  if (wrapping.users > 0) return;
  if (currentThen() === wrapping.wrapper) Reflect.set(Promise.prototype, 'then', wrapping.original);
  Object.assign(wrapping, { original: undefined, wrapper: undefined });
}

/** Has the same effect and result as `promise.then(resolver, onRejected)`. */
function forward(promise: Promise<unknown>, resolver: Callback, onRejected: unknown): Promise<unknown> {
  return new Promise((resolve, reject) => {
    const run = (callback: Callback, outcome: unknown): void => {
      try {
        resolve(callback(outcome));
      } catch (error) {
        reject(error);
      }
    };
    const link = {
      [FORWARDING_FRAME]: async (): Promise<never> => {
        try {
          run(resolver, await promise);
        } catch (error) {
          if (typeof onRejected === 'function') run(onRejected as Callback, error);
          else reject(error);
        }
        return new Promise(() => undefined);
      },
    };
    // That promise never settles. It only leads the trace on, to whatever awaits the `new Promise`.
    subscribeUnobserved(link[FORWARDING_FRAME](), resolver);
  });
}
