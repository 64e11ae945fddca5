/**
 * Reports when a `Promise.race()`, `any()` or `all()` that has a call of a handler among its inputs has settled. If the input
 * that decides it is an ordinary promise, such as that of an async function, the language offers no way to see that. A wait
 * that has lost would then take a signal that nobody receives (rule H3).
 *
 * So these functions are wrapped while legacy handlers are active, and so is `allSettled()`, whose branches may be blocked. For code other than
 * a handler's, a wrapper only calls the original. A library that provides `Promise` always gets its arguments as they are.
 */
import { NativePromise } from '../deferred.js';
import { AllInputs } from './all-inputs.js';
import { CallPromise } from './call-promise.js';
import { observedAs, observeRaceInput } from './race-inputs.js';
import { reacting } from './reacting.js';

type Combinator = (this: unknown, ...parameters: unknown[]) => Promise<unknown>;

const NAMES = ['race', 'any', 'all', 'allSettled'] as const;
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
  // The global may be replaced later, and a library may lack a combinator.
  const owner = Promise;
  const original = Reflect.get(owner, name) as Combinator | undefined;
  if (original === undefined) return () => true;
  const isRace = name === 'race' || name === 'any';
  const wrapper = new Proxy(original, {
    apply(_, receiver: unknown, parameters: unknown[]): Promise<unknown> {
      const [iterable] = parameters;
      const handler = reacting.size > 0 ? [...reacting].at(-1) : undefined;
      if (
        handler === undefined &&
        Array.isArray(iterable) &&
        iterable.every((input) => observedAs(input) === undefined)
      )
        return original.apply(receiver, parameters);
      // In work(), the branches of a failed Promise.all() go on, as they did in 0.5.0.
      const branches =
        !isRace && handler?.options.isWorkflow ? new AllInputs(handler, name === 'all') : undefined;
      const inputs: unknown[] = [];
      const observe = (input: unknown): unknown => {
        inputs.push(input);
        if (isRace) observeRaceInput(input);
        return branches === undefined ? input : branches.observe(input);
      };
      const isObserved =
        receiver === NativePromise && (isRace || handler !== undefined) && isIterable(iterable);
      const observed = isObserved ? [mapped(iterable, observe)] : parameters;
      const [combined, ends] = CallPromise.combine(() => original.apply(receiver, observed));
      handler?.onCombinator({ result: combined, inputs, isRace });
      if (ends.length === 0 || name === 'allSettled') return combined;
      const report = (): void => {
        for (const end of ends) end(isRace ? 'lost' : 'abandoned');
        branches?.onFailed();
      };
      const onFulfilled = (value: unknown): unknown => {
        if (isRace) report();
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
  const isOwn = Object.hasOwn(owner, name);
  // This has no effect if the built-in objects are frozen.
  Reflect.set(owner, name, wrapper);
  return () =>
    Reflect.get(owner, name) === wrapper &&
    (isOwn ? Reflect.set(owner, name, original) : Reflect.deleteProperty(owner, name));
}

function isIterable(value: unknown): value is Iterable<unknown> {
  return typeof value === 'object' && value !== null && Symbol.iterator in value;
}

/** Each input is mapped just before the combinator subscribes to it. */
function* mapped(iterable: Iterable<unknown>, map: (input: unknown) => unknown): Generator<unknown> {
  for (const input of iterable) yield map(input);
}
