/**
 * A simulated wide-area network: TCP proxies on loopback that delay all bytes by half of the round trip between two
 * sites, and count those that cross from one site to another. Opening a connection costs a round trip, as in TCP.
 */
import { once } from 'node:events';
import { type AddressInfo, connect, createServer, type Server, type Socket } from 'node:net';
import { ROUND_TRIP_MS, type Site } from './layouts.js';

const HOST = '127.0.0.1';

/** Who opens the connections to a proxy. */
export type Dialer = 'client' | 'replica';

export interface Route {
  readonly dialer: Dialer;
  readonly from: Site;
  readonly to: Site;
  /** The port of the replica at `to`. */
  readonly port: number;
}

export class WideAreaNetwork {
  /** The bytes sent between different sites so far, in both directions. */
  readonly crossSiteBytes: Record<Dialer, number> = { client: 0, replica: 0 };
  private lostSite: Site | null = null;
  private readonly servers: Server[] = [];
  private readonly pipes = new Set<DelayedPipe>();

  /** Opens a proxy, and returns its port. */
  async open(route: Route): Promise<number> {
    const server = createServer({ noDelay: true }, (socket) => this.forward(socket, route)).listen(0, HOST);
    this.servers.push(server);
    await once(server, 'listening');
    return (server.address() as AddressInfo).port;
  }

  /** Makes a site a black hole: nothing enters or leaves it, not even the end of a connection. Null restores it. */
  setLostSite(site: Site | null): void {
    this.lostSite = site;
    for (const pipe of this.pipes) pipe.deliverDue();
  }

  close(): void {
    for (const server of this.servers) server.close();
    for (const pipe of this.pipes) pipe.destroy();
  }

  private forward(downstream: Socket, { dialer, from, to, port }: Route): void {
    const upstream = connect({ host: HOST, port, noDelay: true });
    const roundTripMs = ROUND_TRIP_MS[from][to];
    const isBlocked = (): boolean => from !== to && (this.lostSite === from || this.lostSite === to);
    const addPipe = (source: Socket, target: Socket, delayMs: number, opensInMs: number): void => {
      const pipe = new DelayedPipe(source, target, { delayMs, opensInMs, isBlocked });
      this.pipes.add(pipe);
      target.once('close', () => this.pipes.delete(pipe));
      if (from !== to) source.on('data', (bytes: Buffer) => (this.crossSiteBytes[dialer] += bytes.length));
    };
    // Timers count whole milliseconds, so an odd round trip is split unevenly.
    addPipe(downstream, upstream, Math.ceil(roundTripMs / 2), roundTripMs);
    addPipe(upstream, downstream, Math.floor(roundTripMs / 2), 0);
  }
}

interface PipeOptions {
  readonly delayMs: number;
  /** Nothing leaves the sender until this time has passed. */
  readonly opensInMs: number;
  readonly isBlocked: () => boolean;
}

/** A chunk that is due this soon is delivered now. Waiting for another timer would make it late by more. */
const TIMER_TOLERANCE_MS = 0.5;

/** One direction of a connection. */
class DelayedPipe {
  private readonly queue: { readonly chunk: Buffer | 'end'; readonly dueMs: number }[] = [];
  private readonly opensAtMs: number;
  private timer: NodeJS.Timeout | undefined;

  constructor(
    source: Socket,
    private readonly target: Socket,
    private readonly options: PipeOptions,
  ) {
    this.opensAtMs = performance.now() + options.opensInMs;
    source.on('data', (bytes: Buffer) => this.enqueue(bytes));
    source.on('close', () => this.enqueue('end'));
    // An error is followed by `close`.
    source.on('error', () => undefined);
  }

  deliverDue(): void {
    clearTimeout(this.timer);
    if (this.options.isBlocked()) return;
    for (let next = this.queue[0]; next !== undefined; next = this.queue[0]) {
      const remainingMs = next.dueMs - performance.now();
      if (remainingMs > TIMER_TOLERANCE_MS) {
        this.timer = setTimeout(() => this.deliverDue(), Math.round(remainingMs));
        return;
      }
      this.queue.shift();
      if (next.chunk === 'end') this.target.destroySoon();
      else if (this.target.writable) this.target.write(next.chunk);
    }
  }

  destroy(): void {
    clearTimeout(this.timer);
    this.target.destroy();
  }

  private enqueue(chunk: Buffer | 'end'): void {
    this.queue.push({ chunk, dueMs: Math.max(performance.now(), this.opensAtMs) + this.options.delayMs });
    if (this.queue.length === 1) this.deliverDue();
  }
}
