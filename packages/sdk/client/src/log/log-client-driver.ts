/**
 * Drives the senders of a log's client (core/command-sender.ts, core/query-sender.ts) with real connections and a real clock.
 * The Connector opens links and picks the active one, as it does for the store. One timer serves all calls.
 */
import { randomBytes } from 'node:crypto';
import { type ErrorCode, KvdError, withCause } from '@kvd/protocol';
import { clearInterval, exactSteadyMs, setImmediate, setInterval, sleep } from '@kvd/socket';
import { onAbort } from '../abort.js';
import type { ClientSettings } from '../checks.js';
import { Connector } from '../connection/connector.js';
import { type FirstConnectionOptions, waitForFirstConnection } from '../connection/first-connection.js';
import { SameClusterCheck } from '../connection/same-cluster.js';
import { CommandSender } from '../core/command-sender.js';
import type { LogCall, LogSenderHost } from '../core/log-call.js';
import { QuerySender } from '../core/query-sender.js';
import { LogLink } from './log-link.js';
import { LogSocket } from './log-socket.js';

/** The interval of the timer that drives timeouts, retries and reconnection. It stops while the client is idle. */
const SWEEP_MS = 25;
/** How long close() waits for the outcomes of calls. */
const CLOSE_GRACE_MS = 1_000;
const CLOSE_POLL_MS = 5;

export class LogClientDriver implements LogSenderHost<LogLink> {
  readonly connector: Connector<LogLink>;
  readonly commands: CommandSender<LogLink>;
  readonly queries: QuerySender<LogLink>;
  readonly now = exactSteadyMs;
  readonly random = Math.random;
  private readonly sameCluster: SameClusterCheck;
  /** Why the client is no longer usable. */
  private closed: { readonly code: ErrorCode; readonly reason: string } | null = null;
  private isStopped = false;
  /** How many tasks need a connection without being a call. */
  private waitingTasks = 0;
  private sweepTimer: NodeJS.Timeout | null = null;
  private isPumpScheduled = false;
  private closing: Promise<void> | null = null;

  constructor(
    readonly settings: ClientSettings,
    handshakeTimeoutMs: number,
  ) {
    const { tls } = settings;
    this.connector = new Connector<LogLink>(
      { ...settings, handshakeTimeoutMs, random: this.random },
      {
        createLink: (...link) => new LogLink(...link),
        dial: (link, options, events) =>
          link.attach(
            new LogSocket(
              link.address,
              { ...options, ...(tls !== null && { tls }) },
              {
                ...events,
                onWelcome: (welcome) => {
                  events.onWelcome(welcome);
                  this.wake();
                },
                onResponse: (requestId, response) => link.onResponse(requestId, response, this.now()),
              },
            ),
          ),
        linkReady: (_link, resendOutstanding) => {
          if (!resendOutstanding) return this.wake();
          this.commands.abandonBatches();
          this.queries.resendAll();
        },
        linkLost: (link) => link.onLost(this.now()),
        linkUnresponsive: (link) => {
          link.onUnresponsive(this.now());
          this.queries.resendAll();
        },
        wake: () => this.startSweeper(),
        onClusterReplaced: ({ code, message }) =>
          void this.close(
            code,
            `another cluster has replaced this client's cluster; call connectLog() again: ${message}`,
          ),
      },
      this.now,
    );
    this.sameCluster = new SameClusterCheck(
      this.connector,
      ({ code, message }) => void this.close(code, message),
    );
    this.commands = new CommandSender(this, {
      ...settings,
      newSessionKey: () => randomBytes(16).toString('hex'),
    });
    this.queries = new QuerySender(this, settings);
  }

  get current(): LogLink | null {
    return this.connector.current;
  }

  /** Rejects as waitForFirstConnection() and SameClusterCheck.start() do. */
  connect(options: FirstConnectionOptions): Promise<void> {
    return this.whileConnecting(async () => {
      await waitForFirstConnection(this.connector, this.now, options);
      await this.sameCluster.start();
    });
  }

  /** Keeps trying to have an active link until the task has ended. */
  async whileConnecting<T>(task: () => Promise<T>): Promise<T> {
    this.waitingTasks += 1;
    try {
      this.dialIfNeeded();
      return await task();
    } finally {
      this.waitingTasks -= 1;
    }
  }

  /** @throws KvdError KVD_CLOSED, or why the client has closed itself */
  checkOpen(signal: AbortSignal | undefined): void {
    if (this.closed !== null) throw new KvdError(this.closed.code, `${this.closed.reason}; nothing was done`);
    if (signal?.aborted === true)
      throw withCause(new KvdError('KVD_CLOSED', 'the call was aborted; nothing was done'), signal.reason);
  }

  /** @throws KvdError as checkOpen() does, or KVD_OVERLOADED */
  begin(
    sender: CommandSender<LogLink> | QuerySender<LogLink>,
    call: LogCall,
    signal: AbortSignal | undefined,
  ): void {
    this.checkOpen(signal);
    const { commands, queries, settings } = this;
    const count = commands.queue.length + queries.queue.length;
    const bytes = commands.queue.bytes + queries.queue.bytes;
    if (count >= settings.queueMax || (count > 0 && bytes + call.size > settings.queueBytesMax))
      throw new KvdError(
        'KVD_OVERLOADED',
        `${count} operations are waiting in this client, with ${bytes} bytes; nothing was done, try again when some have ended`,
      );
    if (signal !== undefined)
      call.stopWatching = onAbort(signal, () =>
        call.giveUp('KVD_CLOSED', 'the call was aborted', signal.reason),
      );
    sender.begin(call);
    this.dialIfNeeded();
  }

  onProgress(link: LogLink, nowMs: number): void {
    this.connector.onProgress(link, nowMs);
  }

  onRefused(link: LogLink, code: ErrorCode): void {
    if (!this.connector.failOverIfUnavailable(link, code, false)) this.onProgress(link, this.now());
  }

  wake(): void {
    if (this.isPumpScheduled) return;
    this.isPumpScheduled = true;
    setImmediate(this.pump);
  }

  /** Ends all calls with this error, and releases all sockets and timers. */
  close(code: ErrorCode = 'KVD_CLOSED', reason = 'the client was closed'): Promise<void> {
    this.closing ??= this.shutDown(code, reason);
    return this.closing;
  }

  private async shutDown(code: ErrorCode, reason: string): Promise<void> {
    this.closed = { code, reason };
    const deadlineMs = this.now() + (code === 'KVD_CLOSED' ? CLOSE_GRACE_MS : 0);
    while ((this.commands.hasCalls || this.queries.hasCalls) && this.now() < deadlineMs)
      await sleep(CLOSE_POLL_MS);
    this.isStopped = true;
    this.commands.close(code, reason, this.now());
    this.queries.close(code, reason);
    this.stopSweeper();
    await Promise.all([this.connector.close(), this.sameCluster.close()]);
  }

  private readonly pump = (): void => {
    this.isPumpScheduled = false;
    const nowMs = this.now();
    this.commands.pump(nowMs);
    this.queries.pump(nowMs);
    this.current?.flush();
  };

  private dialIfNeeded(): void {
    if (this.sweepTimer !== null) return;
    this.startSweeper();
    if (this.current === null) this.connector.tick(true);
  }

  private startSweeper(): void {
    if (this.sweepTimer !== null || this.isStopped) return;
    // After a stall of this process, the responses that arrived in time must be read before any timeout is checked.
    this.sweepTimer = setInterval(() => setImmediate(this.sweep), SWEEP_MS);
    this.connector.startTicking();
  }

  private stopSweeper(): void {
    if (this.sweepTimer !== null) clearInterval(this.sweepTimer);
    this.sweepTimer = null;
  }

  private readonly sweep = (): void => {
    if (this.sweepTimer === null) return;
    const { commands, queries, connector, current } = this;
    const nowMs = this.now();
    commands.tick(nowMs, this.obstacle);
    queries.tick(nowMs, this.obstacle);
    const hasCalls = commands.hasCalls || queries.hasCalls;
    // No call is sent to a replica that is not ready, so none is refused there. It may be cut off, or be a witness.
    if (hasCalls && current?.isReady === false)
      connector.failOverIfUnavailable(current, 'KVD_UNAVAILABLE', false);
    const needsConnection = hasCalls || this.waitingTasks > 0;
    if (needsConnection || !commands.isIdle || !connector.isIdle) connector.tick(needsConnection);
    else this.stopSweeper();
  };

  private readonly obstacle = (): string => {
    const { current } = this;
    if (current === null) return this.connector.whyNotConnected;
    if (current.isReady) return `no response from ${current.address}`;
    return `${current.address} ${current.welcome?.leaderId === 0 ? 'knows no leader' : 'is not ready'}`;
  };
}
