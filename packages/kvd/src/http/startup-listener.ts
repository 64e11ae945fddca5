/**
 * The startup listener: responds on the port of a replica that is still starting. A large data directory takes time to
 * open, and a disk may come up later than the machine. This keeps supervisors from considering the process dead, and
 * shows clients what it is waiting for.
 */
import { createServer } from 'node:http';
import type { DiskWaitListener } from '@kvd/directory';
import type { Trace } from '@kvd/replica';
import { type HostPort, NO_ADDRESS, parseAddress } from '../options/addresses.js';
import type { KvdOptions } from '../options/kvd-options.js';
import type { Certificates } from '../tls/certificates.js';
import { TlsPort } from '../tls/tls-port.js';
import { sendRawError, refusePlaintext } from './refuse.js';
import { type HttpResponse, jsonResponse, OK, sendResponse } from './respond.js';

/** Most starts finish within this time, and then the port is bound only once. */
const BIND_DELAY_MS = 2_000;
const CONNECTIONS_MAX = 256;
const HANDSHAKE_MS = 10_000;

export class StartupListener {
  readonly #server = createServer();
  readonly #tls: TlsPort | null;
  readonly #trace: Trace;
  readonly #notify: DiskWaitListener;
  readonly #timer: NodeJS.Timeout | undefined;
  /** The current startup step, worded to follow "it" in the status message. */
  step = 'is reading its data directory';
  #binding: Promise<void> | null = null;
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
    server.on('upgrade', (_request, socket) => {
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
    const listenAddress = listenAddressOf(options);
    if (listenAddress === null) return;
    this.#timer = setTimeout(() => {
      this.#binding = new Promise((resolve) => {
        // The port is in use, or the machine does not have the address yet. The main startup path reports that.
        server.on('error', () => resolve());
        server.listen(listenAddress, resolve);
      });
    }, BIND_DELAY_MS);
  }

  /** Call this with a reason while waiting for the disk, and with null once the disk responds. */
  readonly onWait: DiskWaitListener = (reason, alreadyWaitedMs = 0) => {
    this.#notify(reason, alreadyWaitedMs);
    const nowMs = performance.now();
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

  /** `starting` in the body means that nothing is wrong so far. */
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

/** Returns null if the replica has no port, or if its address is stored only in the data directory. */
function listenAddressOf({ listen, address }: KvdOptions): HostPort | null {
  if (listen !== null) return listen;
  return address === null || address === NO_ADDRESS ? null : parseAddress(address);
}
