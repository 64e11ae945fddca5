/**
 * Reports when a `Promise.race()`, `any()` or `all()` that has a call of a handler among its inputs has settled. If the input
 * that decides it is an ordinary promise, such as that of an async function, the language offers no way to see that. A wait
 * that has lost would then take a signal that nobody receives (rule H3).
 *
 * So the three functions are wrapped while a worker runs. A wrapper returns what the original returns, and does nothing else
 * unless a call has subscribed during it.
 */

/** `abandoned`: an input of `Promise.all()` was rejected. */
type Listener = (end: 'lost' | 'abandoned') => void;
type Combinator = (this: unknown, inputs: unknown) => Promise<unknown>;

const NAMES = ['race', 'any', 'all'] as const;
/** Those of the combinator that is subscribing to its inputs. */
let listeners: Listener[] | undefined;
let users = 0;
let restores: (() => void)[] = [];

/** Does nothing unless a combinator is running. */
export function onCombinatorEnd(listener: Listener): void {
  listeners?.push(listener);
}

/** Returns the function that ends this use. */
export function observeCombinators(): () => void {
  users += 1;
  if (users === 1) restores = NAMES.map(wrap);
  return () => {
    users -= 1;
    if (users === 0) for (const restore of restores) restore();
  };
}

function wrap(name: (typeof NAMES)[number]): () => void {
  const original = Reflect.get(Promise, name) as Combinator;
  const wrapper = new Proxy(original, {
    apply(_, receiver: unknown, [inputs]: unknown[]): Promise<unknown> {
      const outer = listeners;
      const own: Listener[] = [];
      listeners = own;
      try {
        const combined = original.call(receiver, inputs);
        const report = (): void => own.forEach((listener) => listener(name === 'all' ? 'abandoned' : 'lost'));
        if (own.length > 0) combined.then(name === 'all' ? undefined : report, report);
        return combined;
      } finally {
        listeners = outer;
      }
    },
  });
  // This has no effect if the built-in objects are frozen.
  Reflect.set(Promise, name, wrapper);
  return () => Reflect.get(Promise, name) === wrapper && Reflect.set(Promise, name, original);
}
