/**
 * Runs the Sender of `@kvd/protocol`, which leads every operation to its answer, on real connections and in real time.
 * One timer serves all operations; watches (watch-manager.ts) share it and the links.
 */
import {
  type ErrorCode,
  KEEP_ALIVE_MS,
  KvdError,
  type Operation,
  Sender,
  type SenderOptions,
  type SessionId,
  withCause,
} from '@kvd/protocol';
import { exactSteadyMs } from '@kvd/socket';
import { onAbort } from './abort.js';
import { Connector, type ConnectorOptions } from '../connection/connector.js';
import { firstConnection, type FirstConnectionOptions } from '../connection/first-connection.js';
import type { Link } from '../connection/link.js';
import { WatchManager } from '../watch/watch-manager.js';

export type DispatcherOptions = ConnectorOptions & Omit<SenderOptions, 'controlTimeoutMs' | 'wakeAt'>;

const SWEEP_MS = 25;
/**
 * Time for an attempt to open a session or to keep it alive. It is short because the replica does not repeat
 * the attempt when the leader is lost. A new attempt costs at most a session that nobody uses.
 */
const CONTROL_TIMEOUT_MS = 1_500;
/** How long close() waits until the session is closed, which only saves the cluster some room. */
const GOODBYE_MS = 250;

export class Dispatcher {
  readonly connector: Connector;
  readonly watches: WatchManager;
  private readonly sender: Sender<Link>;
  /** No deadline and no attempt is due before this time. */
  private nextWakeMs = Number.POSITIVE_INFINITY;
  private sweeper: NodeJS.Timeout | null = null;
  private readonly keeper: NodeJS.Timeout;
  private readonly end = new AbortController();
  private closing: Promise<void> | null = null;
  private connecting = false;

  constructor(
    options: DispatcherOptions,
    readonly now: () => number = exactSteadyMs,
  ) {
    this.connector = new Connector(
      options,
      {
        linkReady: (link, overtake) => {
          this.sender.onLineReady(link, overtake, now());
          this.watches.linkReady(link);
        },
        linkLost: (link) => {
          this.watches.linkLost(link);
          this.sender.onLineLost(link, now());
        },
        answered: (link, requestId, response) => {
          const nowMs = now();
          link.hear(nowMs);
          this.sender.onAnswer(link, requestId, response, nowMs);
        },
        watchTold: (link, watchId, message) => this.watches.onMessage(link, watchId, message),
        displaced: (error) => this.onDisplaced(error),
      },
      now,
    );
    this.watches = new WatchManager(
      {
        currentLink: () => this.connector.current,
        wake: () => this.startSweeper(false),
        refused: (link, error) => this.connector.leave(link, error.code),
      },
      now,
      options.random,
    );
    this.sender = new Sender(this.connector, {
      ...options,
      controlTimeoutMs: CONTROL_TIMEOUT_MS,
      wakeAt: (atMs) => {
        this.nextWakeMs = Math.min(this.nextWakeMs, atMs);
        this.startSweeper();
      },
    });
    this.keeper = setInterval(() => this.sender.keepAlive(now()), KEEP_ALIVE_MS / 4).unref();
  }

  /**
   * Sends the operation as soon as the bounds allow, and again until it is answered or its time is over.
   * @throws KvdError KVD_CLOSED: the client or the signal is over. KVD_OVERLOADED: too many are waiting.
   */
  begin(operation: Operation, signal: AbortSignal | undefined): void {
    if (this.over.aborted) throw this.refusal();
    if (signal?.aborted)
      throw withCause(new KvdError('KVD_CLOSED', 'aborted before it was sent'), signal.reason);
    this.sender.begin(operation);
    if (signal !== undefined && !operation.settled) this.abortOn(operation, signal);
  }

  /** Connects for the first time. Resolves and rejects as firstConnection(). */
  async connect(options: FirstConnectionOptions): Promise<void> {
    this.connecting = true;
    this.startSweeper();
    try {
      await firstConnection(this.connector, this.now, options);
    } finally {
      this.connecting = false;
    }
  }

  /** Called when the cluster has told the outcome of a mutation. */
  resolved(session: SessionId, sequence: number): void {
    if (this.sender.session?.id === session) this.sender.session.resolved(sequence);
  }

  /**
   * Rejects everything under way and releases all sockets and timers. Closes the session if that is quick. A
   * session with an operation whose outcome is unknown is left open, because the program may still ask about
   * it.
   */
  close(): Promise<void> {
    this.closing ??= this.shutDown();
    return this.closing;
  }

  /** Fires when the client can do nothing any more. Its reason is the error that all operations end with. */
  get over(): AbortSignal {
    return this.end.signal;
  }

  private async shutDown(): Promise<void> {
    this.endAll('KVD_CLOSED', 'the client was closed');
    await new Promise<void>((resolve) => this.sender.closeSession(this.now(), GOODBYE_MS, resolve));
    this.stopSweeper();
    await this.connector.close();
    // Operations that just ended may lead to others, which end here with their timers.
    await new Promise((resolve) => setImmediate(resolve));
  }

  /**
   * Ends everything under way with this error, and refuses all that comes later. Further calls do nothing.
   */
  private endAll(code: ErrorCode, message: string): void {
    if (this.over.aborted) return;
    clearInterval(this.keeper);
    this.end.abort(new KvdError(code, message, 'not-done'));
    this.watches.close(this.refusal());
    this.sender.endAll(code, message);
  }

  /** A new error for each call, so that it has the call's stack. */
  private refusal(): KvdError {
    const { code, message } = this.over.reason as KvdError;
    return new KvdError(code, message, 'not-done');
  }

  private abortOn(operation: Operation, signal: AbortSignal): void {
    operation.onSettled = onAbort(signal, () => {
      const error = operation.mayHaveHappened
        ? new KvdError('KVD_OUTCOME_UNKNOWN', 'aborted after it was sent')
        : new KvdError('KVD_CLOSED', 'aborted');
      this.sender.end(operation, withCause(error, signal.reason));
    });
  }

  private onDisplaced({ message }: KvdError): void {
    this.endAll(
      'KVD_WRONG_CLUSTER',
      `another cluster has taken the place of this client's, which is of no use any more: ${message}`,
    );
    void this.close();
  }

  // Time

  /** `dial`: connect at once, not at the next sweep. */
  private startSweeper(dial = true): void {
    if (this.sweeper !== null) return;
    this.sweeper = setInterval(() => this.sweep(), SWEEP_MS);
    this.connector.startTicking();
    if (dial && this.connector.current === null) this.connector.tick(true);
  }

  private stopSweeper(): void {
    if (this.sweeper !== null) clearInterval(this.sweeper);
    this.sweeper = null;
  }

  private sweep(): void {
    const nowMs = this.now();
    // After the sockets were read: if this process was held up, answers that came in time are waiting there.
    if (nowMs >= this.nextWakeMs) setImmediate(() => this.wake(nowMs));
    this.watches.tick();
    const wanted = !this.sender.isIdle || this.connecting || this.watches.isWaiting;
    if (wanted || !this.connector.settled) this.connector.tick(wanted);
    else this.stopSweeper();
  }

  private wake(nowMs: number): void {
    this.nextWakeMs = Number.POSITIVE_INFINITY;
    this.sender.wake(nowMs, this.whyNotConnected());
  }

  /** For the message of an operation whose time ends without a connection. */
  private whyNotConnected(): string {
    const { roster, current } = this.connector;
    const failures = current === null ? [...roster.errors().values()] : [];
    const errors = roster.intruder === null ? failures : [roster.intruder];
    const messages = errors.flatMap((error) => error?.message ?? []);
    return messages.length === 0 ? 'not connected' : `not connected (${messages.join('; ')})`;
  }
}
