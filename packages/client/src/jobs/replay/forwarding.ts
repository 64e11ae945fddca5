/**
 * Makes a hand-written race visible. `promise.then(resolve)` *forwards* a promise to a `new Promise`, which another input may have
 * decided already. An async stack trace passes that link exactly as it passes an `await`, so a wait inside `promise` would count as
 * awaited although it has lost (rule H12).
 *
 * So while a handler runs, `Promise.prototype.then` is wrapped, and puts a function with a known name into that link. The callbacks
 * run when they would without it. Any other use of `then()` only calls the original.
 *
 * A saved reference to `then` bypasses the wrapper, but still reads `Promise[Symbol.species]`. For `strictSignals`, that is reported.
 */
import { sharedAcrossCopies } from '@kvd/protocol';
import { nextTick, queueMicrotask } from '@kvd/socket';
import { type Callee, canReadCallSites, fileThatCallsThrough, isCalledByProgram } from '../../awaiters.js';
import { reacting } from './reacting.js';

type Callback = (value: unknown) => unknown;
type Then = (this: unknown, onFulfilled?: unknown, onRejected?: unknown) => Promise<unknown>;

/** A minifier does not change a computed name. */
export const FORWARDING_FRAME = 'kvdForwarding';

interface WorkerKind {
  readonly isWorkflow: boolean;
  readonly strictSignals: boolean;
}

interface Wrapping {
  users: number;
  /** Set while `then()` is wrapped. */
  active?:
    | { readonly original: Then; readonly wrapper: Then; readonly descriptor: PropertyDescriptor }
    | undefined;
  /** Set while `Promise[Symbol.species]` is replaced. Each copy of this package has a listener. */
  species?:
    | { readonly descriptor: PropertyDescriptor; readonly listeners: Set<(file: string) => void> }
    | undefined;
  /** The input to which a combinator subscribes next. Knowing that saves a stack trace. */
  nextInput?: unknown;
  /** True while this file calls the original `then()`. */
  isCallingOriginal?: boolean;
}

/** A second wrapper would take the calls of the first for those of a program. */
const wrapping = sharedAcrossCopies<Wrapping>('forwarding', { users: 0 });
/** True once any handler has waited for a signal. */
let usesSignals = false;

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

/** A handler is about to wait for a signal. */
export function onSignalWait(): void {
  if (usesSignals) return;
  usesSignals = true;
  observeUntilNextTick();
}

/** Marks forwarding until the pending microtasks have run. That slows promises down, so a plain `work()` does without it if it can. */
export function observeForwarding({ isWorkflow, strictSignals }: WorkerKind): void {
  if (isWorkflow || strictSignals || usesSignals) observeUntilNextTick();
  if (strictSignals) observeBypass();
}

export function isForwardingObserved(): boolean {
  return wrapping.active !== undefined;
}

function observeUntilNextTick(): void {
  wrapping.users += 1;
  if (wrapping.users === 1) wrap();
  queueMicrotask(() => nextTick(stopObserving));
}

function reportBypass(file: string): void {
  for (const handler of reacting) handler.onThenBypassed(file);
}

/** Lasts as long as the wrapper of `then()`. */
function observeBypass(): void {
  const descriptor = Reflect.getOwnPropertyDescriptor(Promise, Symbol.species);
  if (wrapping.active === undefined || descriptor?.get === undefined) return;
  if (wrapping.species === undefined) {
    const listeners = new Set<(file: string) => void>();
    const get = function (this: unknown): unknown {
      const file = wrapping.isCallingOriginal ? '' : fileThatCallsThrough('then', get);
      if (file !== '') for (const listener of listeners) listener(file);
      return descriptor.get?.call(this);
    };
    wrapping.species = { descriptor, listeners };
    Reflect.defineProperty(Promise, Symbol.species, { get });
  }
  wrapping.species.listeners.add(reportBypass);
}

/** Must be called just before a combinator subscribes to `input`, and with undefined after that. */
export function setNextInput(input: unknown): void {
  wrapping.nextInput = input;
}

/** Calls `promise.then(callback)`, which never counts as forwarding. */
export function subscribeUnobserved(promise: Promise<unknown>, callback: unknown): void {
  void callOriginal(wrapping.active?.original ?? currentThen(), promise, callback);
}

function callOriginal(
  then: Then,
  promise: unknown,
  onFulfilled: unknown,
  onRejected?: unknown,
): Promise<unknown> {
  wrapping.isCallingOriginal = true;
  try {
    return then.call(promise, onFulfilled, onRejected);
  } finally {
    wrapping.isCallingOriginal = false;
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

function wrap(): void {
  if (!canReadCallSites()) return;
  const original = currentThen();
  const descriptor = Reflect.getOwnPropertyDescriptor(Promise.prototype, 'then') as PropertyDescriptor;
  const wrapper: Then = function then(onFulfilled, onRejected) {
    // Other code may have kept the wrapper, or have wrapped it in turn. Every call then seems to come from a program.
    const isInPlace = wrapping.active?.wrapper === wrapper && currentThen() === wrapper;
    const isObserved = isInPlace || wrapping.species !== undefined;
    if (!isObserved || this === wrapping.nextInput || !isForwarding(wrapper, onFulfilled))
      return callOriginal(original, this, onFulfilled, onRejected);
    // That counts as a bypass, unless the present wrapper is the caller.
    if (!isInPlace) return original.call(this, onFulfilled, onRejected);
    const resolver = onFulfilled as Callback;
    if (this instanceof Promise && Object.getPrototypeOf(this) === Promise.prototype)
      return forward(this, resolver, onRejected);
    // A subclass has to create the result. A callback ends the trace, which also makes a wait hidden.
    return callOriginal(original, this, (value: unknown) => resolver(value), onRejected);
  };
  if (defineThen({ value: wrapper, writable: true })) wrapping.active = { original, wrapper, descriptor };
}

function stopObserving(): void {
  wrapping.users -= 1;
  const { users, active, species } = wrapping;
  if (users > 0 || active === undefined) return;
  wrapping.active = undefined;
  wrapping.species = undefined;
  if (species !== undefined) Reflect.defineProperty(Promise, Symbol.species, species.descriptor);
  if (currentThen() === active.wrapper) defineThen(active.descriptor);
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
