/**
 * Drives the Sender (core/sender.ts), the state machine that sends and retries every operation, with real connections
 * and a real clock. A link is a connection to one replica; the Connector opens links and picks the current one. The
 * session is the client's registration in the cluster, which numbers its writes so that a retry is applied only once.
 * One timer, the sweeper, serves all operations. Watches (watch-manager.ts) share that timer and the links.
 */
import { type ErrorCode, KvdError, type SessionId, withCause } from '@kvd/store-protocol';
import { KEEP_ALIVE_MS, Sender, type SenderOptions } from '../core/sender.js';
import type { Operation } from '../core/operation.js';
import { clearInterval, exactSteadyMs, setImmediate, setInterval } from '@kvd/socket';
import { onAbort } from '../abort.js';
import { Connector, type ConnectorOptions } from '../connection/connector.js';
import { waitForFirstConnection, type FirstConnectionOptions } from '../connection/first-connection.js';
import { Link, type OpenSocket } from '../connection/link.js';
import type { SocketEvents, SocketOptions } from '../connection/replica-socket.js';
import { SameClusterCheck } from '../connection/same-cluster.js';
import { WatchManager } from '../watch/watch-manager.js';

export type SenderDriverOptions = ConnectorOptions &
  Omit<SenderOptions, 'controlTimeoutMs' | 'wakeAt'> & { readonly openSocket: OpenSocket };

/** The interval of the timer (the sweeper) that drives timeouts, retries and reconnection. It stops while idle. */
const SWEEP_MS = 25;
/**
 * The timeout of one attempt to open a session or keep it alive. It is short because a replica does not resend such a
 * request when the leader is lost, so the client must. A needless retry costs at most one unused session.
 */
const CONTROL_TIMEOUT_MS = 1_500;
/** How long close() waits for the session to close. Closing it only saves the cluster some space. */
const SESSION_CLOSE_TIMEOUT_MS = 250;

export class SenderDriver {
  readonly connector: Connector<Link>;
  readonly watches: WatchManager;
  private readonly sender: Sender<Link>;
  private readonly sameCluster: SameClusterCheck;
  /** The earliest time at which the Sender has a timeout or a retry due. Infinity if it has none. */
  private nextWakeMs = Number.POSITIVE_INFINITY;
  private sweepTimer: NodeJS.Timeout | null = null;
  private readonly keepAliveTimer: NodeJS.Timeout;
  private readonly closedController = new AbortController();
  private closing: Promise<void> | null = null;
  private connecting = false;

  constructor(
    options: SenderDriverOptions,
    readonly now: () => number = exactSteadyMs,
  ) {
    const watchesUseNearest = options.consistency === 'stale';
    this.connector = new Connector<Link>(
      options,
      {
        createLink: (...link) => new Link(...link),
        dial: (link, socketOptions, events) => this.dial(link, options.openSocket, socketOptions, events),
        linkReady: (link, resendOutstanding) => {
          this.sender.onLinkReady(link, resendOutstanding, now());
          this.watches.linkReady();
        },
        nearestReady: (link, resendOutstanding) => {
          this.sender.onNearestReady(link, resendOutstanding, now());
          if (watchesUseNearest) this.watches.linkReady();
        },
        wake: () => this.startSweeper(false),
        linkLost: (link) => {
          this.watches.linkLost(link);
          this.sender.onLinkLost(link, now());
        },
        onClusterReplaced: (error) => this.onClusterReplaced(error),
        onTokenNotReplaced: () => this.onTokenNotReplaced(),
      },
      now,
    );
    this.sameCluster = new SameClusterCheck(this.connector, ({ code, message }) => {
      this.failAll(code, message);
      void this.close();
    });
    this.watches = new WatchManager(
      {
        activeLink: () => this.connector.current,
        eventLink: () => (watchesUseNearest ? this.connector.nearest : this.connector.current),
        onUse: () => {
          if (watchesUseNearest) this.connector.nearestReplica.onUse(now());
        },
        wake: () => this.startSweeper(false),
        onRefused: (link, error) => this.connector.failOverIfUnavailable(link, error.code, watchesUseNearest),
        dropIfTokenOutdated: (link) => this.connector.dropIfTokenOutdated(link),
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
    this.keepAliveTimer = setInterval(() => this.sender.keepAlive(now()), KEEP_ALIVE_MS / 4).unref();
  }

  /**
   * Sends the operation as soon as the in-flight limits allow, and retries until it gets a response or times out.
   * @throws KvdError KVD_CLOSED: the client is closed or the signal has fired. KVD_OVERLOADED: too many operations are
   *   queued.
   */
  begin(operation: Operation, signal: AbortSignal | undefined): void {
    if (this.closedSignal.aborted) throw this.closedError();
    if (signal?.aborted)
      throw withCause(new KvdError('KVD_CLOSED', 'aborted before it was sent'), signal.reason);
    this.connector.prepareFor(operation);
    this.sender.begin(operation);
    if (signal !== undefined && !operation.settled) this.abortOn(operation, signal);
  }

  /** Connects for the first time. Rejects as waitForFirstConnection() and SameClusterCheck.start() do. */
  async connect(options: FirstConnectionOptions): Promise<void> {
    this.connecting = true;
    this.startSweeper();
    try {
      await waitForFirstConnection(this.connector, this.now, options);
      await this.sameCluster.start();
    } finally {
      this.connecting = false;
    }
  }

  /** Called when `kv.outcome()` has learned the outcome of a mutation, so that the session need not keep its result. */
  markResolved(session: SessionId, sequence: number): void {
    if (this.sender.session?.id === session) this.sender.session.markResolved(sequence);
  }

  /**
   * Rejects all pending operations and releases all sockets and timers. Closes the session if that can be done quickly.
   * A session that has an operation with an unknown outcome is left open, because the application may still query that
   * outcome.
   */
  close(): Promise<void> {
    this.closing ??= this.shutDown();
    return this.closing;
  }

  /** Fires when the client is no longer usable. Its reason is the error with which all operations fail. */
  get closedSignal(): AbortSignal {
    return this.closedController.signal;
  }

  private dial(link: Link, openSocket: OpenSocket, options: SocketOptions, events: SocketEvents): void {
    const { connector, sender, watches, now } = this;
    link.attach(
      openSocket(link.address, options, {
        ...events,
        onResponse: (requestId, response) => {
          if (response.type !== 'error') connector.acceptedToken = link.token;
          const nowMs = now();
          link.recordActivity(nowMs);
          sender.onResponse(link, requestId, response, nowMs);
        },
        onWatchMessage: (watchId, message) => {
          if (message.type === 'created') connector.acceptedToken = link.token;
          if (message.type === 'events') sender.floor.raise(message.revision);
          watches.onMessage(link, watchId, message);
        },
      }),
    );
  }

  private async shutDown(): Promise<void> {
    this.failAll('KVD_CLOSED', 'the client was closed');
    await new Promise<void>((resolve) =>
      this.sender.closeSession(this.now(), SESSION_CLOSE_TIMEOUT_MS, resolve),
    );
    this.stopSweeper();
    await Promise.all([this.connector.close(), this.sameCluster.close()]);
    // Callbacks of the operations that just failed may start new ones. Wait one turn of the event loop, so that those
    // have failed too, and their timers are gone, when close() resolves.
    await new Promise((resolve) => setImmediate(resolve));
  }

  /** Fails all pending operations with this error, and rejects all later ones. Further calls do nothing. */
  private failAll(code: ErrorCode, message: string): void {
    if (this.closedSignal.aborted) return;
    clearInterval(this.keepAliveTimer);
    this.closedController.abort(new KvdError(code, message, 'not-done'));
    this.watches.close(this.closedError());
    this.sender.failAll(code, message);
  }

  /** A new error for each call, so that it has the call's stack. */
  private closedError(): KvdError {
    const { code, message } = this.closedSignal.reason as KvdError;
    return new KvdError(code, message, 'not-done');
  }

  private abortOn(operation: Operation, signal: AbortSignal): void {
    operation.onSettled = onAbort(signal, () => {
      const error = operation.mayBeApplied
        ? new KvdError('KVD_OUTCOME_UNKNOWN', 'aborted after it was sent')
        : new KvdError('KVD_CLOSED', 'aborted');
      this.sender.fail(operation, withCause(error, signal.reason));
    });
  }

  private onClusterReplaced({ message }: KvdError): void {
    this.failAll(
      'KVD_WRONG_CLUSTER',
      `another cluster has replaced this client's cluster; call connect() again: ${message}`,
    );
    void this.close();
  }

  private onTokenNotReplaced(): void {
    this.failAll('KVD_UNAUTHENTICATED', 'the token is no longer valid, and was not replaced in time');
    void this.close();
  }

  // Timers

  /** Starts the timer if it is stopped. With `dial`, a missing connection is opened at once, not at the next sweep. */
  private startSweeper(dial = true): void {
    if (this.sweepTimer !== null) return;
    this.sweepTimer = setInterval(() => this.sweep(), SWEEP_MS);
    this.connector.startTicking();
    if (dial && this.connector.current === null) this.connector.tick(true);
  }

  private stopSweeper(): void {
    if (this.sweepTimer !== null) clearInterval(this.sweepTimer);
    this.sweepTimer = null;
  }

  private sweep(): void {
    const nowMs = this.now();
    // setImmediate() checks the timeouts only after the sockets have been read: if this process was stalled, responses
    // that arrived in time are still waiting there.
    if (nowMs >= this.nextWakeMs) setImmediate(() => this.wake(nowMs));
    this.watches.tick();
    const needsConnection = !this.sender.isIdle || this.connecting || this.watches.isWaiting;
    if (needsConnection || !this.connector.isIdle) this.connector.tick(needsConnection);
    else this.stopSweeper();
  }

  private wake(nowMs: number): void {
    this.nextWakeMs = Number.POSITIVE_INFINITY;
    this.sender.wake(nowMs, this.connector.whyNotConnected);
  }
}
