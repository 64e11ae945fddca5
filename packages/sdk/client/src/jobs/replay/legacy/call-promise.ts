/**
 * The promise of a step or a wait. It knows whether it has lost a race, so that a losing wait takes no signal, and whether
 * code is waiting for it, so that a worker knows when to take another job. A wrong answer to the second question costs
 * concurrency, but not progress: the handler stays in memory either way (WORKFLOWS.md, "Suspension").
 *
 * It relies on what the language specifies:
 * - `await promise` reads `promise.constructor`, and does not call `then()` if that is `Promise`.
 * - `Promise.race()`, `any()` and `all()` read it too, and then call `then()` with built-in functions. All their inputs
 *   get the same function for an outcome that settles the whole. Once it has been called, the other inputs are losers.
 *   If an ordinary promise calls it, combinators.ts reports that.
 *
 * A promise that an async function awaits has lost if that function has lost or been abandoned (continuations.ts).
 */
import { queueMicrotask } from '@kvd/socket';
import type { Call } from '../call.js';
import { type Deferred, deferred, NativePromise } from '../deferred.js';
import { findMark, markPromise } from './continuations.js';

/**
 * What the handler's code does with a promise, in ascending order of interest:
 * - `none`: nothing so far. `caught`: it only handles a rejection.
 * - `lost`: it has lost a race. `abandoned`: another input of its `Promise.all()` has been rejected.
 * - `listened`: a callback takes the value, but nothing awaits that callback. `awaited`: code continues only after it.
 */
export type Use = (typeof DEMANDS)[number];
const DEMANDS = ['none', 'caught', 'lost', 'abandoned', 'listened', 'awaited'] as const;

type Callback<Value, Result> = ((value: Value) => Result | PromiseLike<Result>) | null | undefined;

/** Called synchronously when a demand may change. `isUse`: code begins to depend on the promise. */
type DemandListener = (isUse: boolean) => void;

/** Code that waits for a promise. */
interface Waiter {
  /** The nearest promise that depends on that code, once findContinuations() has found one. */
  continuation?: CallPromise<unknown> | undefined;
}

/** One call of `then()`. */
interface Subscription extends Waiter {
  readonly onFulfilled: unknown;
  readonly onRejected: unknown;
  readonly derived: CallPromise<unknown>;
  /** True if a combinator that was not wrapped has made the call. */
  readonly isUnobserved: boolean;
  /** Set if a combinator has made the call, and has settled. */
  end?: 'lost' | 'abandoned';
}

/** A built-in function that settles a promise, so that a second call has no effect. */
interface Resolver {
  /** Set once it has been called: the `onFulfilled` of the subscription that called it. */
  calledBy?: unknown;
  /** The `onFulfilled` of its subscriptions. The inputs of a race all have the same. */
  readonly partners: Set<unknown>;
  /** Tells each promise that has this function as a subscriber. */
  readonly listeners: (() => void)[];
}

const resolvers = new WeakMap<object, Resolver>();
/** Set while a combinator subscribes to its inputs. */
let combinatorEnds: ((end: 'lost' | 'abandoned') => void)[] | undefined;

export class CallPromise<T> extends NativePromise<T> {
  static lastSerial = 0;
  /** Numbers the promises of all handlers in the order of their creation. */
  readonly serial: number = ++CallPromise.lastSerial;
  /** True if a findContinuations() has begun here or passed through here. */
  isTraced = false;
  /** True if the latest one has reached the handler. */
  isNeeded = false;
  /** The number of `await` expressions that have been given this promise. */
  private awaits = 0;
  /** Stands for those expressions. */
  private readonly awaiter: Waiter = {};
  /** The reads of `constructor` in the current microtask that no call of `then()` has explained. */
  private constructorReads = 0;
  private isSubscribing = false;
  private isInFinally = false;
  private readonly subscriptions: Subscription[] = [];
  private readonly resolve: (value: never) => void;
  private isSettled = false;
  /**
   * Takes the callbacks that precede the first `await`, and settles just before this promise. They would otherwise end the async stack
   * trace of that `await`, as when the loser of a race is awaited again.
   */
  private early: Deferred<unknown> | undefined;
  /** True while `demand` is computed. A function can wait for its own promise. */
  private isVisited = false;

  static {
    void Object.defineProperty(CallPromise.prototype, 'constructor', {
      get(this: object): PromiseConstructor {
        if (this instanceof CallPromise) this.onConstructorRead();
        return NativePromise;
      },
    });
  }

  /** A promise shares its `listeners` with those that `then()` derives from it. */
  constructor(
    executor: (resolve: (value: T) => void, reject: (error: unknown) => void) => void,
    private readonly listeners: Set<DemandListener>,
  ) {
    let ownResolve!: (value: T) => void;
    let ownReject!: (error: unknown) => void;
    super((resolve, reject) => {
      ownResolve = resolve;
      ownReject = reject;
    });
    this.resolve = ownResolve;
    executor(
      (value) => {
        this.isSettled = true;
        this.early?.resolve(value);
        ownResolve(value);
      },
      (error) => {
        this.isSettled = true;
        this.early?.reject(error);
        if (this.early !== undefined) void this.ignoreRejection();
        ownReject(error);
      },
    );
  }

  /** Runs a combinator. Returns its result, and for each of its inputs of this class a function that reports its end. */
  static combine<Result>(combinator: () => Result): [Result, NonNullable<typeof combinatorEnds>] {
    const outer = combinatorEnds;
    combinatorEnds = [];
    try {
      return [combinator(), combinatorEnds];
    } finally {
      combinatorEnds = outer;
    }
  }

  get demand(): Use {
    if (this.isVisited) return 'awaited';
    let highest = 0;
    for (const { waiter, demand } of this.waiters()) {
      this.isVisited = true;
      const hasLost = demand === 'awaited' && waiter.continuation?.hasLost === true;
      this.isVisited = false;
      if (demand === 'awaited' && !hasLost) return demand;
      highest = Math.max(highest, DEMANDS.indexOf(hasLost ? 'lost' : demand));
    }
    return DEMANDS[highest] as Use;
  }

  get hasCallbacks(): boolean {
    return this.subscriptions.length > 0;
  }

  /** True if only combinators await it that may be races, and that an ordinary promise can settle unnoticed. */
  get mayLoseUnnoticed(): boolean {
    const mayBeRace = ({ isUnobserved, onRejected }: Partial<Subscription>): boolean =>
      isUnobserved === true && resolvers.get(onRejected as object)?.partners.size === 1;
    const awaiting = [...this.waiters()].filter(({ demand }) => demand === 'awaited');
    return awaiting.length > 0 && awaiting.every(({ waiter }) => mayBeRace(waiter));
  }

  /** If only combinators await it: an object that it shares with the other inputs of the latest one, if that is `race()` or `all()`. */
  get combinator(): unknown {
    const isInput =
      this.awaits === 0 && this.subscriptions.every(({ onFulfilled }) => isResolver(onFulfilled));
    return isInput ? this.subscriptions.at(-1)?.onRejected : undefined;
  }

  get hasLost(): boolean {
    const { demand } = this;
    return demand === 'lost' || demand === 'abandoned';
  }

  /** True if code that takes the value also takes an error. An async function that is compiled to `then()` calls has both callbacks. */
  get takesRejection(): boolean {
    if (this.demand === 'awaited') return true;
    const hasBoth = (waiter: Waiter): boolean => typeof (waiter as Subscription).onRejected === 'function';
    return [...this.waiters()].some(({ waiter, demand }) => demand === 'listened' && hasBoth(waiter));
  }

  /** How many pieces of code wait for the value. */
  get waiterCount(): number {
    return (
      Math.max(0, this.awaits - 1) + [...this.waiters()].filter(({ demand }) => demand === 'awaited').length
    );
  }

  /** Also those of the derived promises. `resolve` is the function through which the value would reach the waiter. */
  private *waiters(): Generator<{ waiter: Waiter; demand: Use; resolve: unknown }> {
    // This is a loop, because a chain of then() calls can be deeper than the stack.
    const promises: CallPromise<unknown>[] = [this];
    for (const { awaits, constructorReads, awaiter, resolve, subscriptions } of promises) {
      if (awaits + constructorReads > 0) yield { waiter: awaiter, demand: 'awaited', resolve };
      // A promise that is raced again and again has its live subscription last.
      for (const waiter of subscriptions.toReversed()) {
        yield { waiter, demand: CallPromise.demandOf(waiter), resolve: waiter.onFulfilled };
        promises.push(waiter.derived);
      }
    }
  }

  /** True if it has lost only because an async function that awaits it has. */
  get isInsideLoser(): boolean {
    return this.hasLost && [...this.waiters()].some(({ demand }) => demand === 'awaited');
  }

  /** True if it has lost as the input of a combinator. */
  get hasLostItself(): boolean {
    return this.hasLost && !this.isInsideLoser;
  }

  /** The promises of the nearest functions around it that have themselves lost a race, or been abandoned. */
  get enclosingLosers(): CallPromise<unknown>[] {
    const continuations = this.continuations(({ isInsideLoser }) => isInsideLoser);
    return continuations.filter(({ hasLostItself }) => hasLostItself);
  }

  /** The promises that it is known to lead to, through those that `isFollowed` selects. */
  private continuations(isFollowed: (promise: CallPromise<unknown>) => boolean): CallPromise<unknown>[] {
    const promises = new Set<CallPromise<unknown>>([this]);
    for (const promise of promises)
      for (const { waiter } of isFollowed(promise) ? promise.waiters() : [])
        if (waiter.continuation !== undefined) promises.add(waiter.continuation);
    return [...promises].slice(1);
  }

  /** Counts as awaited until the next findContinuations(). */
  forgetContinuations(): void {
    for (const { waiter } of this.waiters()) waiter.continuation = undefined;
    this.onChange(false);
  }

  /**
   * Finds out whether the async functions that await this promise have lost a race, and follows their demand from then on. The
   * answer can become stale, because nothing reports a further subscriber of a promise in between.
   */
  async findContinuations(): Promise<void> {
    const promises = new Set<CallPromise<unknown>>([this]);
    let reachesHandler = false;
    for (const promise of promises)
      for (const { waiter, demand, resolve } of promise.waiters()) {
        if (demand !== 'awaited') continue;
        const end = await findMark(resolve as () => void);
        reachesHandler ||= end.reachesHandler;
        waiter.continuation = end.mark as CallPromise<unknown> | undefined;
        if (waiter.continuation !== undefined) promises.add(waiter.continuation);
      }
    for (const promise of promises) {
      promise.isTraced = true;
      promise.isNeeded = reachesHandler;
      for (const listener of this.listeners) promise.listeners.add(listener);
    }
    this.onChange(false);
  }

  private onChange(isUse: boolean): void {
    for (const listener of this.listeners) listener(isUse);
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
    const isInput = isResolver(onFulfilled) && this.constructorReads > 0;
    const isUnobserved = isInput && !this.isInFinally && combinatorEnds === undefined;
    if (isInput) this.constructorReads -= 1;
    const outcome = this.subscribe(
      this.recording(onFulfilled, onFulfilled),
      this.recording(onRejected, onFulfilled),
    );
    let settle!: [(value: Fulfilled | Rejected) => void, (error: unknown) => void];
    const derived = new CallPromise<Fulfilled | Rejected>((...functions) => {
      settle = functions;
    }, this.listeners);
    // A callback may return a wait, or be an async function.
    if (isResolver(onFulfilled) && !this.isInFinally) void outcome.then(...settle);
    else markPromise(outcome, derived, ...settle);
    // Of the races that it has lost in a row, only the last one matters.
    if (this.subscriptions.length > 1 && this.subscriptions.slice(-2).every(CallPromise.hasLost))
      this.subscriptions.splice(-2, 1);
    const subscription: Subscription = { onFulfilled, onRejected, derived, isUnobserved };
    this.subscriptions.push(subscription);
    // The combinators of a library pass ordinary functions.
    if (isResolver(onFulfilled) || Promise !== NativePromise)
      combinatorEnds?.push((end) => {
        subscription.end = end;
        this.onChange(false);
      });
    this.onChange(true);
    return derived;
  }

  /** The built-in method calls then() with functions that look like resolvers, but run the program's callback. */
  override finally(onFinally?: (() => void) | null): Promise<T> {
    this.isInFinally = true;
    const derived = super.finally(onFinally);
    this.isInFinally = false;
    return derived;
  }

  private subscribe<Fulfilled, Rejected>(
    onFulfilled: Callback<T, Fulfilled>,
    onRejected: Callback<unknown, Rejected>,
  ): Promise<Fulfilled | Rejected> {
    if (!this.isSettled && this.awaits + this.constructorReads === 0) {
      this.early ??= deferred();
      return (this.early.promise as Promise<T>).then(onFulfilled, onRejected);
    }
    // The built-in then() reads `constructor` as well.
    this.isSubscribing = true;
    const outcome = super.then(onFulfilled, onRejected);
    this.isSubscribing = false;
    return outcome;
  }

  private recording<Value, Result>(
    callback: Callback<Value, Result>,
    onFulfilled: unknown,
  ): Callback<Value, Result> {
    if (!callback || !isResolver(callback)) return callback;
    const resolver = resolvers.get(callback) ?? { listeners: [], partners: new Set() };
    resolver.partners.add(onFulfilled);
    resolvers.set(callback, resolver);
    resolver.listeners.push(() => this.onChange(false));
    return (value) => {
      resolver.calledBy ??= onFulfilled ?? callback;
      for (const listener of resolver.listeners.splice(0)) listener();
      return callback(value);
    };
  }

  /** Code has read `constructor`, of this promise or of the one that it stands for. */
  onConstructorRead(): void {
    if (this.isSubscribing) return;
    // What was found for an earlier `await` does not hold for another.
    this.awaiter.continuation = undefined;
    this.constructorReads += 1;
    queueMicrotask(() => {
      this.awaits += this.constructorReads;
      this.constructorReads = 0;
    });
    this.onChange(true);
  }

  private static hasLost(this: void, subscription: Subscription): boolean {
    return CallPromise.demandOf(subscription) === 'lost';
  }

  /** Only the last callback of a chain that takes the value says what becomes of it. */
  private static demandOf({ onFulfilled, onRejected, derived, end }: Subscription): Use {
    if (end !== undefined) return end;
    if (typeof onFulfilled !== 'function' || derived.isValueUsed) return 'caught';
    if (!isResolver(onFulfilled)) return 'listened';
    if (resolvers.get(onFulfilled)?.calledBy !== undefined) return 'lost';
    const rejectedBy = resolvers.get(onRejected as object)?.calledBy;
    if (rejectedBy === undefined) return 'awaited';
    // Only in a race do the inputs share both functions.
    return rejectedBy === onFulfilled ? 'lost' : 'abandoned';
  }

  /** True if an `await` or a callback takes the value, directly or after calls of catch(). */
  private get isValueUsed(): boolean {
    const promises: CallPromise<unknown>[] = [this];
    for (const { awaits, subscriptions } of promises) {
      if (awaits > 0 || subscriptions.some(({ onFulfilled }) => typeof onFulfilled === 'function'))
        return true;
      for (const { derived } of subscriptions) promises.push(derived);
    }
    return false;
  }
}

/** Every call of a legacy handler has such a promise. */
export function promiseOf({ promise }: Call): CallPromise<unknown> {
  return promise as CallPromise<unknown>;
}

/** True if code would notice a cancellation. A loser goes on after a sleep, so it is canceled there like any other function. */
export function noticesCancellation(wait: Call): boolean {
  return promiseOf(wait).takesRejection || (wait.type === 'sleep' && promiseOf(wait).isInsideLoser);
}

/** True for the anonymous built-in functions that settle a promise. */
function isResolver(callback: unknown): boolean {
  return (
    typeof callback === 'function' &&
    callback.name === '' &&
    Function.prototype.toString.call(callback).endsWith('{ [native code] }')
  );
}
