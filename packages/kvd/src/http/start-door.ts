/**
 * Answers on the port of a replica that is still starting. A large directory takes its time, and a disk may come back
 * later than the machine. So no supervisor takes the process for dead, and whoever asks hears what it waits for.
 */
import { createServer } from 'node:http';
import type { Trace } from '@kvd/replica';
import type { OnWait } from '@kvd/store';
import { type HostPort, NO_ADDRESS, parseAddress } from '../options/addresses.js';
import type { KvdOptions } from '../options/options.js';
import type { Certificates } from '../tls/certificates.js';
import { TlsPort } from '../tls/tls-port.js';
import { refuse, refusePlain } from './refuse.js';
import { type Answer, jsonAnswer, OK, sendAnswer } from './respond.js';

/** Most starts are over by then, and the port is never opened twice. */
const OPENS_AFTER_MS = 2_000;
const CONNECTIONS_MAX = 256;
const HANDSHAKE_MS = 10_000;

export class StartDoor {
  readonly #server = createServer();
  readonly #tls: TlsPort | null;
  readonly #trace: Trace;
  readonly #tell: OnWait;
  readonly #timer: NodeJS.Timeout | undefined;
  /** What the start does now. */
  step = 'reads its data directory';
  #opening: Promise<void> | null = null;
  #waits: { readonly reason: string; readonly sinceMs: number } | null = null;

  /** `tell` is told what onWait is. */
  constructor(
    options: KvdOptions,
    certificates: Certificates | null,
    trace: Trace,
    tell: OnWait = () => undefined,
  ) {
    this.#trace = trace;
    this.#tell = tell;
    const server = this.#server;
    server.maxConnections = CONNECTIONS_MAX;
    server.on('request', (request, response) => {
      const isLive = /^\/livez(\?|$)/.test(request.url ?? '');
      sendAnswer(request, response, isLive ? OK : this.#answer());
    });
    server.on('upgrade', (_request, socket) => {
      socket.on('error', () => undefined);
      refuse(socket, [503, 'Service Unavailable', 'KVD_UNAVAILABLE', this.#state]);
    });
    this.#tls =
      certificates &&
      new TlsPort({
        certificates,
        handshakeMs: HANDSHAKE_MS,
        log: (level, event, fields) => trace.event(level, event, fields),
        refuse: refusePlain,
      });
    this.#tls?.guard(server);
    const where = placeOf(options);
    if (where === null) return;
    this.#timer = setTimeout(() => {
      this.#opening = new Promise((resolve) => {
        // Somebody else has the port, or the machine has no such address yet. The start itself will say so.
        server.on('error', () => resolve());
        server.listen(where, resolve);
      });
    }, OPENS_AFTER_MS);
  }

  /** To be called when the disk is waited for, and with null once it answers. */
  readonly onWait: OnWait = (reason, before = 0) => {
    this.#tell(reason, before);
    const nowMs = performance.now();
    const { sinceMs = nowMs - before } = this.#waits ?? {};
    const waitedMs = Math.round(nowMs - sinceMs);
    if (reason !== null) this.#trace.event('warn', 'disk-waits', { reason, waitedMs });
    else if (this.#waits !== null) this.#trace.event('info', 'disk-answers', { waitedMs });
    this.#waits = reason === null ? null : { reason, sinceMs };
  };

  /** Gives the port back. */
  async close(): Promise<void> {
    clearTimeout(this.#timer);
    await this.#opening;
    this.#server.close();
    this.#server.closeAllConnections();
    this.#tls?.close();
  }

  /** With `starting`, nothing is wrong so far. */
  #answer(): Answer {
    const body = {
      code: 'KVD_UNAVAILABLE',
      message: this.#state,
      ...(this.#waits === null && { starting: true }),
    };
    return jsonAnswer(503, body, { 'Retry-After': '1' });
  }

  get #state(): string {
    if (this.#waits === null) return `this replica is starting: it ${this.step}`;
    const { reason, sinceMs } = this.#waits;
    const seconds = Math.round((performance.now() - sinceMs) / 1_000);
    return `this replica is starting, and has waited for its disk for ${seconds} s: ${reason}`;
  }
}

/** Null: it has no port, or only the data directory knows it. */
function placeOf({ listen, address }: KvdOptions): HostPort | null {
  if (listen !== null) return listen;
  return address === null || address === NO_ADDRESS ? null : parseAddress(address);
}
