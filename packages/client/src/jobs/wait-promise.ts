/**
 * The promise of a sleep, a wait for a signal, or a child job. It knows whether anything still depends on it, which
 * decides whether the job is suspended (waits.ts). A wait that was started and not awaited must not suspend the job,
 * and neither must one that has lost a `Promise.race()`: the handler has moved on, and might never be resumed.
 *
 * It relies on what the language specifies:
 * - `await promise` reads `promise.constructor`, and does not call `then()` if that is `Promise`.
 * - `Promise.race()`, `any()` and `all()` read it too, and then call `then()` with built-in functions. All their inputs
 *   get the same function for an outcome that settles the whole. Once it has been called, the other inputs are losers.
 */

type Callback<Value, Result> = ((value: Value) => Result | PromiseLike<Result>) | null | undefined;

/** One call of `then()`. */
interface Subscription {
  readonly onFulfilled: unknown;
  readonly onRejected: unknown;
  readonly derived: WaitPromise<unknown>;
}

/** The built-in functions that have been called. Each settles a promise, so a second call has no effect. */
const calledResolvers = new WeakSet<object>();

export class WaitPromise<T> extends Promise<T> {
  /** The number of `await` expressions that have been given this promise. */
  private awaits = 0;
  /** The reads of `constructor` in the current microtask that no call of `then()` has explained. */
  private constructorReads = 0;
  private isSubscribing = false;
  private readonly subscriptions: Subscription[] = [];

  static {
    void Object.defineProperty(WaitPromise.prototype, 'constructor', {
      get(this: object): PromiseConstructor {
        if (this instanceof WaitPromise) this.onConstructorRead();
        return Promise;
      },
    });
  }

  /** `onUse` is called synchronously whenever code begins to depend on this promise, or on one derived from it. */
  constructor(
    outcome: Promise<T>,
    private readonly onUse: () => void,
  ) {
    super((resolve, reject) => void outcome.then(resolve, reject));
  }

  /** True if some code continues only when this promise settles. */
  get isAwaited(): boolean {
    // This is a loop, because a chain of then() calls can be deeper than the stack.
    const promises: WaitPromise<unknown>[] = [this];
    for (const { awaits, subscriptions } of promises) {
      if (awaits > 0) return true;
      for (const subscription of subscriptions) {
        if (WaitPromise.isLiveEnd(subscription)) return true;
        promises.push(subscription.derived);
      }
    }
    return false;
  }

  /** Prevents an unhandled rejection, without counting as a use. */
  ignoreRejection(): this {
    void this.subscribe(undefined, () => undefined);
    return this;
  }

  // oxlint-disable-next-line unicorn/no-thenable
  override then<Fulfilled = T, Rejected = never>(
    onFulfilled?: Callback<T, Fulfilled>,
    onRejected?: Callback<unknown, Rejected>,
  ): Promise<Fulfilled | Rejected> {
    if (isResolver(onFulfilled) && this.constructorReads > 0) this.constructorReads -= 1;
    const outcome = this.subscribe(recordingCall(onFulfilled), recordingCall(onRejected));
    const derived = new WaitPromise(outcome, this.onUse);
    this.subscriptions.push({ onFulfilled, onRejected, derived });
    this.onUse();
    return derived;
  }

  private subscribe<Fulfilled, Rejected>(
    onFulfilled: Callback<T, Fulfilled>,
    onRejected: Callback<unknown, Rejected>,
  ): Promise<Fulfilled | Rejected> {
    // The built-in then() reads `constructor` as well.
    this.isSubscribing = true;
    const outcome = super.then(onFulfilled, onRejected);
    this.isSubscribing = false;
    return outcome;
  }

  private onConstructorRead(): void {
    if (this.isSubscribing) return;
    this.constructorReads += 1;
    queueMicrotask(() => {
      this.awaits += this.constructorReads;
      this.constructorReads = 0;
    });
    this.onUse();
  }

  /** True for the last callback of a chain that takes the value, unless it has lost a race. A catch() takes none. */
  private static isLiveEnd({ onFulfilled, onRejected, derived }: Subscription): boolean {
    if (typeof onFulfilled !== 'function' || derived.isValueUsed) return false;
    return !calledResolvers.has(onFulfilled) && !calledResolvers.has(onRejected as object);
  }

  /** True if an `await` or a callback takes the value, directly or after calls of catch(). */
  private get isValueUsed(): boolean {
    const promises: WaitPromise<unknown>[] = [this];
    for (const { awaits, subscriptions } of promises) {
      if (awaits > 0 || subscriptions.some(({ onFulfilled }) => typeof onFulfilled === 'function'))
        return true;
      for (const { derived } of subscriptions) promises.push(derived);
    }
    return false;
  }
}

/** True for the anonymous built-in functions with which the runtime subscribes to a promise. */
function isResolver(callback: unknown): boolean {
  return (
    typeof callback === 'function' &&
    callback.name === '' &&
    Function.prototype.toString.call(callback).endsWith('{ [native code] }')
  );
}

function recordingCall<Value, Result>(callback: Callback<Value, Result>): Callback<Value, Result> {
  if (!callback || !isResolver(callback)) return callback;
  return (value) => {
    calledResolvers.add(callback);
    return callback(value);
  };
}
