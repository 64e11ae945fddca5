/**
 * The manual clock of a test cluster. This process owns the time and sends it to every replica, so it survives their
 * restarts. The leader says when a step is complete, and when the next one is due (manual-clock/ in @kvd/daemon).
 */
import { subscribe, unsubscribe } from 'node:diagnostics_channel';
import { WORKER_REGISTRATION_CHANNEL } from '@kvd/store-protocol';
import { clearTimeout, performance, setTimeout } from '@kvd/socket';
import type { ReplicaProcess } from './replica-process.js';

/** How long one step may take, in addition to the wait for a handler. */
const STEP_TIMEOUT_MS = 30_000;
/** A worker that cannot reach its cluster, which may be another one, does not finish registering. */
const REGISTRATION_WAIT_MS = 10_000;
/** Later times have no ISO 8601 date with four digits. */
const TIME_MAX_MS = Date.UTC(9999, 0);

export class ManualClock {
  readonly #replicas: readonly ReplicaProcess[];
  /** The registrations of this process's workers that are in progress. */
  readonly #registrations = new Set<Promise<unknown>>();
  /** Ends the wait that is in progress, if any. */
  #onStopped = (): void => undefined;
  #isStopped = false;
  /** Starts at the real time, which Date.now() is not under fake timers. */
  #nowMs = Math.ceil(performance.timeOrigin + performance.now());
  #lastRequestId = 0;
  /** Settles when all earlier calls of advance() have ended. */
  #lastAdvance: Promise<unknown> = Promise.resolve();

  constructor(replicas: readonly ReplicaProcess[]) {
    this.#replicas = replicas;
    void this.#setClocks();
    subscribe(WORKER_REGISTRATION_CHANNEL, this.#onRegistration);
  }

  /** Concurrent calls run one after another. */
  advance(ms: number, handlerWaitMs: number): Promise<void> {
    const advance = this.#lastAdvance.then(() => this.#advance(ms, handlerWaitMs));
    this.#lastAdvance = advance.catch(() => undefined);
    return advance;
  }

  stop(): void {
    this.#isStopped = true;
    this.#onStopped();
    unsubscribe(WORKER_REGISTRATION_CHANNEL, this.#onRegistration);
  }

  async #advance(ms: number, handlerWaitMs: number): Promise<void> {
    const targetMs = this.#nowMs + ms;
    if (targetMs > TIME_MAX_MS)
      throw new RangeError(`advance(): ${ms} ms would take the clock past the year 9998`);
    // The first step is at the current time: work that is in flight must set its timers before the clock moves.
    let nextMs = await this.#settle(true, handlerWaitMs);
    while (this.#nowMs < targetMs) {
      this.#nowMs = Math.min(nextMs ?? targetMs, targetMs);
      nextMs = await this.#settle(false, handlerWaitMs);
    }
    // The followers need the time too, because clients may read from them.
    await this.#within(STEP_TIMEOUT_MS, this.#setClocks());
  }

  /** Runs everything that is due now. Returns the next due time, or null if there is none. */
  async #settle(isFirstStep: boolean, handlerWaitMs: number): Promise<number | null> {
    if (this.#registrations.size > 0) {
      const registrations = [...this.#registrations];
      await this.#within(REGISTRATION_WAIT_MS, Promise.all(registrations));
      for (const registration of registrations) this.#registrations.delete(registration);
    }
    const id = ++this.#lastRequestId;
    const request = { type: 'settle', id, nowMs: this.#nowMs, isFirstStep, handlerWaitMs } as const;
    const timeoutMs = STEP_TIMEOUT_MS + handlerWaitMs;
    const responses = this.#replicas.map((replica) => replica.request(request));
    const response = await this.#within(timeoutMs, Promise.race(responses));
    if (response !== null) return response.nextMs;
    void this.#setClocks();
    throw new Error(
      `advance() stopped at ${new Date(this.#nowMs).toISOString()}: the work that is due then did not end within ` +
        `${timeoutMs} ms. Either the cluster has no leader, or jobs keep running without a delay between them`,
    );
  }

  /** Sets every clock, and cancels the step in progress. Resolves when all replicas that can respond have done so. */
  #setClocks(): Promise<unknown> {
    const request = { type: 'set', id: ++this.#lastRequestId, nowMs: this.#nowMs } as const;
    return Promise.all(
      this.#replicas.map((replica) => Promise.race([replica.request(request), replica.whenUnresponsive()])),
    );
  }

  /**
   * Returns null on timeout. The timer keeps this process alive meanwhile, which the replicas do not.
   * @throws Error The cluster was stopped
   */
  async #within<T>(timeoutMs: number, work: Promise<T>): Promise<T | null> {
    let timer: NodeJS.Timeout | undefined;
    const interrupted = new Promise<null>((resolve) => {
      timer = setTimeout(resolve, this.#isStopped ? 0 : timeoutMs, null);
      this.#onStopped = () => resolve(null);
    });
    const result = await Promise.race([work, interrupted]);
    clearTimeout(timer);
    if (this.#isStopped) throw new Error('advance(): the cluster was stopped');
    return result;
  }

  readonly #onRegistration = (message: unknown): void => {
    const registration = message as Promise<void>;
    this.#registrations.add(registration);
    void registration.then(() => this.#registrations.delete(registration));
  };
}
