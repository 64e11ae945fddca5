/**
 * Finds out whether code that the worker has not observed has made a link in the chain of promises between a wait and its handler. Only
 * such code can have forwarded one of them unnoticed (forwarding.ts). No I/O.
 *
 * Code is *observed* if it runs in a period, and is the start of a handler or continues observed code. The promise hooks of V8 show that,
 * and are enabled only during a period. The promises that observed code creates are watched.
 *
 * Rule: if other code subscribes to a promise of that chain, the wait becomes hidden, or its run has a bypass (bypasses.ts).
 * Why that suffices: each link that observed code makes leads to another watched promise, so the first other link is always noticed.
 */
import v8 from 'node:v8';
import { isPending } from './combinations.js';
import { currentPeriod, type Period, subscribeUnobserved } from './forwarding.js';
import { isInsideAnyStep } from './step-scope.js';

/** One start of a handler. */
interface Origin {
  /** Its promises to which unobserved code has subscribed. A wait keeps those alive that it leads to. */
  escaped: WeakRef<object>[];
}

export const OWN_IO_ADVICE = 'await timers, I/O and the locks that other code shares only inside of steps';
const NO_HOOKS_ADVICE = 'run the worker in Node.js, which has promise hooks';

const origins = new WeakMap<object, Origin>();
const unwatched = new WeakSet<object>();
/** That of the code that is running, if it is observed. */
let current: Origin | undefined;
/** The period for which the hooks are enabled. */
let hookedPeriod: Period | undefined;
let hasHooks = true;

/** `await`, the combinators and `then()` all read `constructor`, even if `then` is a saved reference. */
const WATCHED_CONSTRUCTOR: PropertyDescriptor = {
  configurable: true,
  get(this: Promise<unknown>): unknown {
    const prototype = Object.getPrototypeOf(this) as object | null;
    if (prototype === null) return undefined;
    if (!origins.has(this)) return Reflect.get(prototype, 'constructor');
    if (origins.get(this) !== current && !unwatched.has(this)) onForeignSubscription(this);
    return Reflect.get(prototype, 'constructor', this);
  },
  set(this: object, value: unknown): void {
    recordEscape(this);
    Reflect.defineProperty(this, 'constructor', {
      value,
      writable: true,
      enumerable: true,
      configurable: true,
    });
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

/** Runs an async function that awaits a handler, as observed code. The caller may await the result. */
export function startObserved<T>(run: () => Promise<T>): Promise<T> {
  if (hookedPeriod === undefined) return run();
  const outer = current;
  current = { escaped: [] };
  try {
    const result = run();
    stopWatching(result);
    return result;
  } finally {
    current = hookedPeriod === undefined ? undefined : outer;
  }
}

/**
 * A step or another job may well await a promise that no wait leads to, so that must not cause a warning. A second subscriber ends the async
 * stack traces, and so hides only the waits that do. The handler's own I/O must leave its traces whole.
 */
function onForeignSubscription(promise: Promise<unknown>): void {
  const isOwnIo = current === undefined && !isInsideAnyStep();
  // The constructor of a subclass may not accept what then() passes.
  if (isOwnIo || Object.getPrototypeOf(promise) !== Promise.prototype) return recordEscape(promise);
  stopWatching(promise);
  subscribeUnobserved(promise, ignore, ignore);
}

function ignore(): void {}

function recordEscape(promise: object): void {
  stopWatching(promise);
  origins.get(promise)?.escaped.push(new WeakRef(promise));
}

/** For a promise that only kvd subscribes to, or whose subscriptions are checked with reasonToDistrustSubscriber(). */
export function stopWatching(promise: object): void {
  if (!origins.has(promise) || unwatched.has(promise)) return;
  unwatched.add(promise);
  Reflect.deleteProperty(promise, 'constructor');
}

/** Returns undefined if the running code is observed, and has the origin of the promise. Otherwise it says what to change. */
export function reasonToDistrustSubscriber(promise: object): string | undefined {
  if (current !== undefined && current === origins.get(promise)) return undefined;
  return hasHooks ? OWN_IO_ADVICE : NO_HOOKS_ADVICE;
}

/** True if the wait may lead to a promise to which unobserved code has subscribed. */
export function mayLeadToEscaped(wait: object): boolean {
  const origin = origins.get(wait);
  if (origin === undefined) return false;
  origin.escaped = origin.escaped.filter((promise) => isPending(promise.deref()));
  return origin.escaped.length > 0;
}
