/**
 * Observes an ordinary promise that a handler passes to `Promise.race()` or `any()`, usually that of an async function.
 * A CallPromise stands for it, and so knows when it has lost and when it is awaited again. Until the promise settles, and for good
 * if it has lost then, it has a prototype that forwards each use to that CallPromise.
 */
import { queueMicrotask } from '@kvd/socket';
import { NativePromise } from '../deferred.js';
import { CallPromise } from './call-promise.js';
import { isPending } from './combinations.js';
import { markPromise } from './continuations.js';
import { reacting } from './reacting.js';

type Callbacks = [onFulfilled?: (value: unknown) => unknown, onRejected?: (error: unknown) => unknown];

interface Input {
  readonly standIn: CallPromise<unknown>;
  /** How many of the next calls of `then()` come from a race. */
  expectedRaces: number;
  /** Their callbacks run when they would without kvd, so the same input wins. */
  readonly races: Callbacks[];
  /** Set once the promise has settled. */
  notify?: (callbacks: Callbacks) => void;
}

const observed = new WeakMap<object, Input>();

const OBSERVED_PROTOTYPE = Object.create(NativePromise.prototype, {
  constructor: {
    get(this: object): PromiseConstructor {
      observed.get(this)?.standIn.onConstructorRead();
      return NativePromise;
    },
  },
  // oxlint-disable-next-line unicorn/no-thenable
  then: {
    value: function then(this: Promise<unknown>, ...callbacks: Callbacks): Promise<unknown> {
      const input = observed.get(this);
      if (input === undefined) return NativePromise.prototype.then.apply(this, callbacks);
      if (input.expectedRaces > 0) {
        input.expectedRaces -= 1;
        // If the promise has settled already, this is the microtask in which the race would see that.
        queueMicrotask(() => (input.notify ? input.notify(callbacks) : input.races.push(callbacks)));
      }
      return input.standIn.then(...callbacks);
    },
  },
}) as object;

/** Must be called just before the combinator subscribes. */
export function observeRaceInput(promise: unknown): void {
  const known = observed.get(promise as object);
  if (known !== undefined) known.expectedRaces += 1;
  if (reacting.size === 0 || !isPlainPromise(promise)) return;
  let settle!: Required<Callbacks>;
  const standIn = new CallPromise<unknown>((...functions) => {
    settle = functions;
  }, new Set());
  const input: Input = { standIn, expectedRaces: 1, races: [] };
  const onSettled = (index: 0 | 1, outcome: unknown): void => {
    if (!standIn.hasLost) {
      Reflect.setPrototypeOf(promise, NativePromise.prototype);
      observed.delete(promise);
    } else if (index === 1)
      for (const handler of reacting) handler.onLoserRejected({ promise, serial: standIn.serial }, outcome);
    input.notify = (callbacks) => callbacks[index]?.(outcome);
    input.races.splice(0).forEach(input.notify);
    settle[index](outcome);
  };
  markPromise(
    promise,
    standIn,
    (value) => onSettled(0, value),
    (error) => onSettled(1, error),
  );
  observed.set(promise, input);
  Object.setPrototypeOf(promise, OBSERVED_PROTOTYPE);
}

/** The CallPromise that is this input of a combinator, or stands for it. */
export function observedAs(input: unknown): CallPromise<unknown> | undefined {
  return input instanceof CallPromise ? input : observed.get(input as object)?.standIn;
}

/** False if the input has settled, or is known to be inside a loser. */
export function isBranch(input: unknown): boolean {
  return isPending(input) && observedAs(input)?.hasLost !== true;
}

export function isPlainPromise(value: unknown): value is Promise<unknown> {
  return (
    value instanceof NativePromise &&
    Object.getPrototypeOf(value) === NativePromise.prototype &&
    Object.isExtensible(value) &&
    !Object.hasOwn(value, 'then')
  );
}
