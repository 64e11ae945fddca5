/**
 * The network between one client and its replicas: a proxy for each replica, which can delay traffic or hold it back.
 * It records what the client dials and sends. The client sees only the replicas' own addresses.
 */
import type { Test } from 'tap';
import { type ConnectOptions, KvdClient } from '@kvd/client';
import { LinkProxy } from '@kvd/processes';
import type { Request } from '@kvd/store-protocol';
import { ClientSocket } from '@kvd/client/socket';

export class ClientNetwork {
  /** The id of the replica for each connection attempt, request and watch, in order. */
  readonly dialed: number[] = [];
  readonly requests: { readonly id: number; readonly request: Request }[] = [];
  readonly watched: number[] = [];
  /** The sockets that the client has not closed, with their replicas' ids. */
  private readonly sockets = new Map<ClientSocket, number>();

  private constructor(
    private readonly t: Test,
    private readonly addresses: readonly string[],
    private readonly proxies: readonly LinkProxy[],
    private readonly roundTripsMs: readonly number[],
  ) {}

  /** `addresses` and `roundTripsMs` are in the order of the replica ids. */
  static async start(
    t: Test,
    addresses: readonly string[],
    roundTripsMs: readonly number[],
  ): Promise<ClientNetwork> {
    const proxies = await Promise.all(
      addresses.map((address) => LinkProxy.open(Number(address.split(':')[1]), Math.random, 'all')),
    );
    t.teardown(() => {
      for (const proxy of proxies) proxy.close();
    });
    const network = new ClientNetwork(t, addresses, proxies, roundTripsMs);
    for (let id = 1; id <= addresses.length; id++) network.heal(id);
    return network;
  }

  /** The ids of the replicas to which a connection is open. */
  get connected(): number[] {
    return [...this.sockets.values()].sort((a, b) => a - b);
  }

  /** The replica that got the latest request. */
  get lastId(): number | undefined {
    return this.requests.at(-1)?.id;
  }

  proxy(id: number): LinkProxy {
    return this.proxies[id - 1] as LinkProxy;
  }

  /** Nothing passes any more, and nothing is closed. */
  cut(id: number): void {
    this.proxy(id).set({ type: 'held' });
  }

  heal(id: number): void {
    const delayMs = (this.roundTripsMs[id - 1] ?? 0) / 2;
    this.proxy(id).set(delayMs === 0 ? { type: 'open' } : { type: 'slow', delayMs, jitterMs: 0 });
  }

  /** Connects a client that is given the addresses of these replicas. It is closed when the test ends. */
  async connect(ids: readonly number[], options: Partial<ConnectOptions> = {}): Promise<KvdClient> {
    const endpoints = ids.map((id) => this.addresses[id - 1] as string);
    const kv = await KvdClient.connect(
      { endpoints, timeoutMs: 30_000, ...options },
      (address, socketOptions, events) => {
        const id = this.addresses.indexOf(address) + 1;
        this.dialed.push(id);
        const socket = new ClientSocket(this.proxy(id).address, socketOptions, events);
        this.sockets.set(socket, id);
        const close = socket.close.bind(socket);
        socket.close = () => {
          this.sockets.delete(socket);
          close();
        };
        const send = socket.send.bind(socket);
        const watch = socket.watch.bind(socket);
        socket.send = (requestId, request) => {
          const isPing = request.type === 'get' && request.key[0] === 0;
          if (!isPing) this.requests.push({ id, request });
          send(requestId, request);
        };
        socket.watch = (watchId, request) => {
          this.watched.push(id);
          watch(watchId, request);
        };
        return socket;
      },
    );
    this.t.teardown(() => kv.close());
    return kv;
  }
}
