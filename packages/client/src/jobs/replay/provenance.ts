/**
 * Finds out whether code that the worker has not observed has had a hand in the chain of promises between a wait and its handler. Only
 * such code can have forwarded one of them unnoticed (forwarding.ts). No I/O.
 *
 * Code is *observed* if it runs in a period, and is the start of a handler or continues observed code. The promise hooks of V8 show that,
 * and are enabled only during a period. The promises that observed code creates are watched.
 *
 * Rule: a wait is trusted if observed code has begun it, and no other code has subscribed to a pending promise of its handler.
 * Why: the chain then begins with a watched promise. Each link is a subscription by observed code, which leads to another watched one.
 */
import v8 from 'node:v8';
import { isPending } from './combinations.js';
import { currentPeriod, type Period } from './forwarding.js';
import { isInsideAnyStep } from './step-scope.js';

/** One start of a handler. */
interface Origin {
  /** The watched promises to which unobserved code has subscribed, each with how to avoid that. */
  readonly escaped: Map<Promise<unknown>, string>;
}

export const OWN_IO_ADVICE = 'await timers, I/O and the locks that other code shares only inside of steps';
const STEP_ADVICE = 'do not await a pending promise of the handler inside a step';
const NO_HOOKS_ADVICE = 'run the worker in Node.js, which has promise hooks';

const origins = new WeakMap<object, Origin>();
/** That of the code that is running, if it is observed. */
let current: Origin | undefined;
/** The period for which the hooks are enabled. */
let hookedPeriod: Period | undefined;
let hasHooks = true;

/** `await`, the combinators and `then()` all read `constructor`, even if `then` is a saved reference. */
const WATCHED_CONSTRUCTOR: PropertyDescriptor = {
  configurable: true,
  get(this: Promise<unknown>): unknown {
    const prototype = Object.getPrototypeOf(this) as object;
    if (!origins.has(this)) return Reflect.get(prototype, 'constructor');
    onSubscription(this);
    return Reflect.get(prototype, 'constructor', this);
  },
  set(this: object, value: unknown): void {
    Reflect.defineProperty(this, 'constructor', { value, writable: true, configurable: true });
  },
};

const HOOKS: v8.HookCallbacks = {
  init(promise) {
    if (current === undefined) return;
    origins.set(promise, current);
    Reflect.defineProperty(promise, 'constructor', WATCHED_CONSTRUCTOR);
  },
  before(promise) {
    current = origins.get(promise);
  },
  after() {
    current = undefined;
  },
};

/** Follows observed code until the current period ends. */
export function trackProvenance(): void {
  const period = currentPeriod();
  if (period === undefined || period === hookedPeriod || !hasHooks) return;
  try {
    const disableHooks = v8.promiseHooks.createHook(HOOKS) as () => void;
    hookedPeriod = period;
    period.cleanups.add(() => {
      disableHooks();
      hookedPeriod = undefined;
      current = undefined;
    });
  } catch {
    hasHooks = false;
  }
}

/** Starts a handler as observed code. The caller may await the result. */
export function startObserved<T>(handler: () => T): T {
  if (hookedPeriod === undefined) return handler();
  const outer = current;
  current = { escaped: new Map() };
  try {
    return stopWatching(handler());
  } finally {
    current = hookedPeriod === undefined ? undefined : outer;
  }
}

/** Must be called by a `then()` that does not read `constructor`. */
export function onSubscription(promise: Promise<unknown>): void {
  if (current !== undefined || !isWatched(promise)) return;
  origins.get(promise)?.escaped.set(stopWatching(promise), isInsideAnyStep() ? STEP_ADVICE : OWN_IO_ADVICE);
}

/** For a promise that any code may subscribe to. */
export function stopWatching<T>(promise: T): T {
  if (isWatched(promise)) Reflect.deleteProperty(promise, 'constructor');
  return promise;
}

function isWatched(value: unknown): value is object {
  return origins.has(value as object) && Object.hasOwn(value as object, 'constructor');
}

/** Returns undefined if the wait, which has not settled, is trusted. Otherwise it says what to change. */
export function reasonToDistrust(wait: Promise<unknown>): string | undefined {
  const escaped = origins.get(wait)?.escaped;
  if (escaped === undefined) return hasHooks ? OWN_IO_ADVICE : NO_HOOKS_ADVICE;
  for (const [promise, advice] of escaped) {
    if (isPending(promise)) return advice;
    escaped.delete(promise);
  }
  return undefined;
}
