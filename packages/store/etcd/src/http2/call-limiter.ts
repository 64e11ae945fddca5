/**
 * The per-connection concurrency limiter. It decides when a fully received request is dispatched to its handler. Each
 * connection has a limit on concurrent requests, and is subject to backpressure: nothing is dispatched while the client
 * leaves earlier responses unread.
 */
import type { Stream } from './stream.js';

/** Calls that the client has canceled still count until their handler finishes. */
const CONCURRENT_CALLS_MAX = 256;

export class CallLimiter {
  /** Returns true if the client has read most of what was sent to it. */
  readonly #isWritable: () => boolean;
  /** The streams waiting to be dispatched, in FIFO order. */
  readonly #waiting = new Set<Stream>();
  readonly #drainCallbacks: (() => void)[] = [];
  #inFlight = 0;
  #isDispatching = false;

  constructor(isWritable: () => boolean) {
    this.#isWritable = isWritable;
  }

  add(stream: Stream): void {
    if (this.#canDispatch) this.#dispatch(stream);
    else this.#waiting.add(stream);
  }

  remove(stream: Stream): void {
    this.#waiting.delete(stream);
  }

  whenWritable(callback: () => void): void {
    this.#drainCallbacks.push(callback);
  }

  /** Dispatches waiting streams. Call it when a call has finished or the client has read data. */
  dispatchWaiting(): void {
    // A call that is rejected immediately ends its stream, which reenters this method.
    if (this.#isDispatching) return;
    this.#isDispatching = true;
    for (const stream of this.#waiting) {
      if (!this.#canDispatch) break;
      this.#waiting.delete(stream);
      this.#dispatch(stream);
    }
    this.#isDispatching = false;
    if (this.#drainCallbacks.length > 0 && this.#isWritable()) this.#runDrainCallbacks();
  }

  /** Called when the connection has closed. */
  close(): void {
    this.#waiting.clear();
    this.#runDrainCallbacks();
  }

  get #canDispatch(): boolean {
    return this.#inFlight < CONCURRENT_CALLS_MAX && this.#isWritable();
  }

  #dispatch(stream: Stream): void {
    const responded = stream.handler?.onEnd();
    // A handler that returns no promise does not count toward the limit: for example a watch, or a wait for a lock.
    if (responded === undefined) return;
    this.#inFlight += 1;
    void responded.then(() => {
      this.#inFlight -= 1;
      if (this.#waiting.size > 0) this.dispatchWaiting();
    });
  }

  #runDrainCallbacks(): void {
    for (const callback of this.#drainCallbacks.splice(0)) callback();
  }
}
