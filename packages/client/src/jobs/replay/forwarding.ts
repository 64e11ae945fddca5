/**
 * Makes a hand-written race visible. `promise.then(resolve)` *forwards* a promise to a `new Promise`, which another input may have
 * decided already. An async stack trace passes that link exactly as it passes an `await`, so a wait inside `promise` would count as
 * awaited although it has lost (rule H12).
 *
 * So while a handler runs, `Promise.prototype.then` is wrapped, and puts a function with a known name into that link. The callbacks
 * run when they would without it. Any other use of `then()` only calls the original.
 *
 * A saved reference to `then` bypasses the wrapper, but still reads `Promise[Symbol.species]`. That is recorded (bypasses.ts).
 */
import { sharedAcrossCopies } from '@kvd/protocol';
import { nextTick, queueMicrotask } from '@kvd/socket';
import { type Callee, canReadCallSites, fileThatCallsThrough, isCalledByProgram } from '../../awaiters.js';
import { isInsideAnyStep } from './step-scope.js';

type Callback = (value: unknown) => unknown;
type Then = (this: unknown, onFulfilled?: unknown, onRejected?: unknown) => Promise<unknown>;

/** A minifier does not change a computed name. */
export const FORWARDING_FRAME = 'kvdForwarding';

/** Limits the time that a worker spends on this (observation.ts). */
export interface Budget {
  /** Pays for one period or one stack trace. Returns false if the budget has run out. */
  spend(): boolean;
}

/** Lasts from the moment when a handler may run until the pending microtasks have run. */
export interface Period {
  /** Those of the workers that take part. The period ends early when all have run out. */
  readonly budgets: Set<Budget>;
  /** Set if code may have forwarded a promise past the wrapper. It says how to avoid that. */
  bypass?: string;
  /** They run when it has ended. */
  readonly cleanups: Set<() => void>;
}

interface Wrapping {
  users: number;
  period?: Period | undefined;
  /** Set while `then()` is wrapped. */
  active?:
    | { readonly original: Then; readonly wrapper: Then; readonly descriptor: PropertyDescriptor }
    | undefined;
  /** Set while `Promise[Symbol.species]` is replaced. */
  species?: { readonly get: () => unknown; readonly descriptor: PropertyDescriptor } | undefined;
  /** The input to which a combinator subscribes next. Knowing that saves a stack trace. */
  nextInput?: unknown;
  /** True while this file calls the original `then()`. */
  isCallingOriginal?: boolean;
}

/** A second wrapper would take the calls of the first for those of a program. */
const wrapping = sharedAcrossCopies<Wrapping>('forwarding', { users: 0 });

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

/** Marks forwarding until the pending microtasks have run, as far as the budget allows. */
export function observeForwarding(budget: Budget): void {
  if (!budget.spend()) return;
  wrapping.users += 1;
  wrapping.period ??= { budgets: new Set(), cleanups: new Set() };
  wrapping.period.budgets.add(budget);
  queueMicrotask(() => nextTick(stopObserving));
  wrap(wrapping.period);
}

export function currentPeriod(): Period | undefined {
  return wrapping.period;
}

/** Must be called just before a combinator subscribes to `input`, and with undefined after that. */
export function setNextInput(input: unknown): void {
  wrapping.nextInput = input;
}

/** Calls `promise.then()`, which never counts as forwarding. */
export function subscribeUnobserved(
  promise: Promise<unknown>,
  onFulfilled: unknown,
  onRejected?: unknown,
): void {
  void callOriginal(wrapping.active?.original ?? currentThen(), promise, onFulfilled, onRejected);
}

function callOriginal(
  then: Then,
  promise: unknown,
  onFulfilled: unknown,
  onRejected?: unknown,
): Promise<unknown> {
  // A getter of `constructor` may subscribe in turn.
  const { isCallingOriginal = false } = wrapping;
  wrapping.isCallingOriginal = true;
  try {
    return then.call(promise, onFulfilled, onRejected);
  } finally {
    wrapping.isCallingOriginal = isCallingOriginal;
  }
}

function currentThen(): Then {
  return Reflect.get(Promise.prototype, 'then') as Then;
}

/** Returns false if the built-in objects are frozen. An assignment would throw then. */
function defineThen(descriptor: PropertyDescriptor): boolean {
  // oxlint-disable-next-line unicorn/no-thenable
  return Reflect.defineProperty(Promise.prototype, 'then', descriptor);
}

function wrap(period: Period): void {
  if (wrapping.active !== undefined) return;
  const original = currentThen();
  const descriptor = Reflect.getOwnPropertyDescriptor(Promise.prototype, 'then') as PropertyDescriptor;
  const wrapper: Then = function then(onFulfilled, onRejected) {
    // Other code may have kept the wrapper, or have wrapped it in turn. Every call then seems to come from a program.
    const isInPlace = wrapping.active?.wrapper === wrapper && currentThen() === wrapper;
    const isCandidate =
      wrapping.active !== undefined && this !== wrapping.nextInput && isResolver(onFulfilled);
    if (!isCandidate || !payForTrace() || !isCalledByProgram(wrapper))
      return callOriginal(original, this, onFulfilled, onRejected);
    // That counts as a bypass, unless the present wrapper is the caller.
    if (!isInPlace) return original.call(this, onFulfilled, onRejected);
    const resolver = onFulfilled as Callback;
    if (this instanceof Promise && Object.getPrototypeOf(this) === Promise.prototype)
      return forward(this, resolver, onRejected);
    // A subclass has to create the result. A callback ends the trace, which also makes a wait hidden.
    return callOriginal(original, this, (value: unknown) => resolver(value), onRejected);
  };
  if (!canReadCallSites() || !defineThen({ value: wrapper, writable: true })) {
    period.bypass = 'do not freeze the built-in objects';
    return;
  }
  wrapping.active = { original, wrapper, descriptor };
  observeSpecies();
}

/** Redefining the getter is slow, so it stays in place until restoreSpecies(). Outside of a period, it only calls the original. */
function observeSpecies(): void {
  if (wrapping.species !== undefined) return;
  const descriptor = Reflect.getOwnPropertyDescriptor(Promise, Symbol.species);
  if (descriptor?.get === undefined) return;
  const get = function (this: unknown): unknown {
    const { period, active, isCallingOriginal } = wrapping;
    if (active !== undefined && period !== undefined && !isCallingOriginal && period.bypass === undefined) {
      const file = isInsideAnyStep() || !payForTrace() ? '' : fileThatCallsThrough('then', get);
      if (file !== '')
        period.bypass = `call then() as a method of the promise, and not through a saved reference as in ${file}`;
    }
    return descriptor.get?.call(this);
  };
  if (Reflect.defineProperty(Promise, Symbol.species, { get })) wrapping.species = { get, descriptor };
}

/** Must be called when a worker has ended, or has run out of its budget. Any later period replaces the getter again. */
export function restoreSpecies(): void {
  const { species, period } = wrapping;
  if (period !== undefined) {
    period.cleanups.add(restoreSpecies);
    return;
  }
  // Other code may have replaced it in turn.
  if (species === undefined || Reflect.getOwnPropertyDescriptor(Promise, Symbol.species)?.get !== species.get)
    return;
  Reflect.defineProperty(Promise, Symbol.species, species.descriptor);
  wrapping.species = undefined;
}

/** Ends the period, and returns false, if no budget is left. */
function payForTrace(): boolean {
  let isPaid = false;
  for (const budget of wrapping.period?.budgets ?? []) isPaid = budget.spend() || isPaid;
  if (!isPaid) endPeriod();
  return isPaid;
}

function stopObserving(): void {
  wrapping.users -= 1;
  if (wrapping.users === 0) endPeriod();
}

function endPeriod(): void {
  const { active, period } = wrapping;
  wrapping.active = undefined;
  wrapping.period = undefined;
  if (active !== undefined && currentThen() === active.wrapper) defineThen(active.descriptor);
  for (const cleanUp of period?.cleanups ?? []) cleanUp();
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
