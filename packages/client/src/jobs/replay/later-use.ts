/**
 * Notices when code goes on to use a promise that one outcome has settled. That tells a function which the handler has started
 * early, and awaits later, from the loser of a race written with callbacks, whose promise nobody has kept (dropped-signals.ts).
 */
import v8 from 'node:v8';
import { nextTick, queueMicrotask } from '@kvd/socket';
import { CallPromise } from './call-promise.js';
import { isPlainPromise } from './race-inputs.js';

const listeners = new WeakMap<object, () => void>();

/** `await`, `then()` and the combinators all read `constructor`. */
const WATCHED_PROTOTYPE = Object.create(Promise.prototype, {
  constructor: {
    get(this: object): PromiseConstructor {
      listeners.get(this)?.();
      return Promise;
    },
  },
}) as object;

/**
 * Must be called just before the handler receives the outcome. Returns a function that tells whether such a promise has been used
 * since the handler's reaction, or undefined if the runtime has no promise hooks.
 */
export function watchLaterUse(): (() => boolean) | undefined {
  const settled: Promise<unknown>[] = [];
  const stop = collectSettled(settled);
  if (stop === undefined) return undefined;
  const uses = new Map<CallPromise<unknown>, number>();
  let isUsed = false;
  const onUse = (): void => {
    isUsed = true;
  };
  const onReacted = (): void => {
    stop();
    for (const promise of settled.splice(0))
      if (promise instanceof CallPromise) uses.set(promise, promise.uses);
      else if (isPlainPromise(promise))
        listeners.set(Object.setPrototypeOf(promise, WATCHED_PROTOTYPE), onUse);
  };
  queueMicrotask(() => nextTick(onReacted));
  return () => isUsed || [...uses].some(([promise, count]) => promise.uses > count);
}

/** Returns the function that ends this. */
function collectSettled(settled: Promise<unknown>[]): (() => void) | undefined {
  try {
    return v8.promiseHooks.onSettled((promise) => settled.push(promise)) as () => void;
  } catch {
    return undefined;
  }
}
