/**
 * Reports when a `Promise.race()`, `any()` or `all()` that has a call of a handler among its inputs has settled. If the input
 * that decides it is an ordinary promise, such as that of an async function, the language offers no way to see that. A wait
 * that has lost would then take a signal that nobody receives (rule H3).
 *
 * So the three functions are wrapped while a worker runs. For code other than a handler's, a wrapper only calls the original.
 */
import { CallPromise } from './call-promise.js';
import { observeRaceInput } from './race-inputs.js';
import { reacting } from './reacting.js';

type Combinator = (this: unknown, inputs: unknown) => Promise<unknown>;

const NAMES = ['race', 'any', 'all'] as const;
let users = 0;
/** For each wrapper that is in place, a function that removes it, unless other code has wrapped it in turn. */
const restores = new Map<string, () => boolean>();

/** Returns the function that ends this use. */
export function observeCombinators(): () => void {
  users += 1;
  // A wrapper that could not be removed, as under that of another copy of this package, must not be added again.
  for (const name of NAMES) if (!restores.has(name)) restores.set(name, wrap(name));
  return () => {
    users -= 1;
    if (users > 0) return;
    for (const [name, restore] of restores) if (restore()) restores.delete(name);
  };
}

function wrap(name: (typeof NAMES)[number]): () => boolean {
  const original = Reflect.get(Promise, name) as Combinator;
  const wrapper = new Proxy(original, {
    apply(_, receiver: unknown, [iterable]: unknown[]): Promise<unknown> {
      const inputs: unknown[] = [];
      const observed = receiver === Promise && isIterable(iterable) ? observing(iterable, inputs) : iterable;
      const [combined, ends] = CallPromise.combine(() => original.call(receiver, observed));
      [...reacting].at(-1)?.onCombinator({ result: combined, inputs });
      if (ends.length === 0) return combined;
      const report = (): void => ends.forEach((end) => end(name === 'all' ? 'abandoned' : 'lost'));
      const onFulfilled = (value: unknown): unknown => {
        if (name !== 'all') report();
        return value;
      };
      // A second subscriber would end the async stack traces that continuations.ts reads.
      const result: Promise<unknown> = combined.then(onFulfilled, (error: unknown) => {
        report();
        // As with a single call, the handler may await the result later.
        result.catch(() => undefined);
        throw error;
      });
      return result;
    },
  });
  // This has no effect if the built-in objects are frozen.
  Reflect.set(Promise, name, wrapper);
  return () => Reflect.get(Promise, name) === wrapper && Reflect.set(Promise, name, original);
}

function isIterable(value: unknown): value is Iterable<unknown> {
  return typeof value === 'object' && value !== null && Symbol.iterator in value;
}

/** Observes each input just before the combinator subscribes to it, and adds it to `inputs`. */
function* observing(iterable: Iterable<unknown>, inputs: unknown[]): Generator<unknown> {
  for (const input of iterable) {
    observeRaceInput(input);
    inputs.push(input);
    yield input;
  }
}
