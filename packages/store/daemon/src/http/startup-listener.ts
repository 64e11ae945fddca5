/**
 * A temporary HTTP server on the port of a replica that is still starting. Startup can be slow: a large data directory
 * takes time to open, and a disk may come up later than the machine. Meanwhile /livez returns 200, so that a supervisor
 * does not restart the process. Every other request gets 503, with a message that says what startup is waiting for.
 */
import { createServer } from 'node:http';
import type { DiskWaitListener } from '@kvd/data-directory';
import type { Trace } from '@kvd/store-service';
import {
  type Certificates,
  givenListenAddressOf,
  type HttpResponse,
  jsonResponse,
  OK,
  sendResponse,
  TlsPort,
  offersWebSocket,
  reparseWithoutUpgrade,
  UPGRADE_OPTIONS,
} from '@kvd/host';
import type { KvdOptions } from '../options/kvd-options.js';
import { sendRawError, refusePlaintext } from './refuse.js';

/** The port is bound only after this delay. Most starts finish sooner, and never need this server. */
const BIND_DELAY_MS = 2_000;
const CONNECTIONS_MAX = 256;
const HANDSHAKE_MS = 10_000;

export class StartupListener {
  readonly #server = createServer(UPGRADE_OPTIONS);
  readonly #tls: TlsPort | null;
  readonly #trace: Trace;
  readonly #notify: DiskWaitListener;
  readonly #timer: NodeJS.Timeout | undefined;
  /** Set by the startup code. It completes the message "this replica is starting: it …". */
  step = 'is reading its data directory';
  #binding: Promise<void> | null = null;
  /** Why and since when startup has been waiting for the disk, or null if it is not waiting. */
  #diskWait: { readonly reason: string; readonly sinceMs: number } | null = null;

  /** Every call of onWait is forwarded to `notify`. */
  constructor(
    options: KvdOptions,
    certificates: Certificates | null,
    trace: Trace,
    notify: DiskWaitListener = () => undefined,
  ) {
    this.#trace = trace;
    this.#notify = notify;
    const server = this.#server;
    server.maxConnections = CONNECTIONS_MAX;
    server.on('request', (request, response) => {
      const isLive = /^\/livez(\?|$)/.test(request.url ?? '');
      sendResponse(request, response, isLive ? OK : this.#unavailableResponse());
    });
    server.on('upgrade', (request, socket, head) => {
      if (!offersWebSocket(request)) return reparseWithoutUpgrade(server, request, socket, head);
      socket.on('error', () => undefined);
      sendRawError(socket, [503, 'Service Unavailable', 'KVD_UNAVAILABLE', this.#statusMessage]);
    });
    this.#tls =
      certificates &&
      new TlsPort({
        certificates,
        handshakeMs: HANDSHAKE_MS,
        log: (level, event, fields) => trace.event(level, event, fields),
        refuse: refusePlaintext,
      });
    this.#tls?.attachTo(server);
    const listenAddress = givenListenAddressOf(options);
    if (listenAddress === null) return;
    this.#timer = setTimeout(() => {
      this.#binding = new Promise((resolve) => {
        // Ignore errors, such as a port in use. The real server reports them when it binds the port.
        server.on('error', () => resolve());
        server.listen(listenAddress, resolve);
      });
    }, BIND_DELAY_MS);
  }

  /** Call this with a reason while waiting for the disk, and with null once the disk responds. */
  readonly onWait: DiskWaitListener = (reason, alreadyWaitedMs = 0) => {
    this.#notify(reason, alreadyWaitedMs);
    const nowMs = performance.now();
    // Keep the start time of a wait that is already in progress.
    const { sinceMs = nowMs - alreadyWaitedMs } = this.#diskWait ?? {};
    const waitedMs = Math.round(nowMs - sinceMs);
    if (reason !== null) this.#trace.event('warn', 'disk-waits', { reason, waitedMs });
    else if (this.#diskWait !== null) this.#trace.event('info', 'disk-answers', { waitedMs });
    this.#diskWait = reason === null ? null : { reason, sinceMs };
  };

  /** Releases the port. */
  async close(): Promise<void> {
    clearTimeout(this.#timer);
    await this.#binding;
    this.#server.close();
    this.#server.closeAllConnections();
    this.#tls?.close();
  }

  /** The body has `starting: true` during a normal start, but not while the disk is unresponsive. */
  #unavailableResponse(): HttpResponse {
    const body = {
      code: 'KVD_UNAVAILABLE',
      message: this.#statusMessage,
      ...(this.#diskWait === null && { starting: true }),
    };
    return jsonResponse(503, body, { 'Retry-After': '1' });
  }

  get #statusMessage(): string {
    if (this.#diskWait === null) return `this replica is starting: it ${this.step}`;
    const { reason, sinceMs } = this.#diskWait;
    const seconds = Math.round((performance.now() - sinceMs) / 1_000);
    return `this replica is starting, and has waited for its disk for ${seconds} s: ${reason}`;
  }
}
