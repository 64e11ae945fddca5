/**
 * Counts the sequential round trips of a client's operation: those between the client and the leader, and those between
 * the leader and a quorum. A real client talks over a socket to the leader of a CountedCluster, and the two alternate.
 * The client sends all that it can; then the cluster runs until it is idle; then the client gets all responses.
 * Requests that do not wait for each other therefore count once, and no clock is involved.
 */
import { once } from 'node:events';
import { createServer, type Server } from 'node:http';
import type { AddressInfo } from 'node:net';
import { setImmediate as nextTurn } from 'node:timers/promises';
import type { Replica, ReplySink, WatchSink } from '@kvd/store-service';
import { ClientListener } from '../../../packages/store/daemon/src/clients/client-listener.js';
import { CountedCluster } from '../../replication/support/counted-cluster.js';
import { defaultOptions } from '../../replication/support/default-options.js';

export type RoundTrips = readonly [toLeader: number, toQuorum: number];

/**
 * The client has nothing more to send once this many turns of the event loop have passed without a request. Both ends
 * of the socket are in this process, so a message takes a few turns however slow the machine is.
 */
const IDLE_TURNS = 50;

export class RoundTripCounter {
  /** What the client has sent since the cluster last ran. */
  private toLeader: (() => void)[] = [];
  /** What the leader has sent, and the number of one-way trips between replicas that preceded it. */
  private toClient: { readonly deliver: () => void; readonly hops: number }[] = [];
  private hops = 0;
  private readonly watchSinks = new Map<WatchSink, WatchSink>();
  private readonly listener: ClientListener;
  private readonly server: Server = createServer();

  private constructor(private readonly cluster: CountedCluster) {
    this.listener = this.listenerOf(cluster.leader as Replica);
    this.server.on('upgrade', (request, socket, head) => this.listener.handleUpgrade(request, socket, head));
  }

  static async start(): Promise<RoundTripCounter> {
    const cluster = await CountedCluster.start(await defaultOptions());
    // The leader raises the cluster version.
    cluster.rest(5_000);
    const counter = new RoundTripCounter(cluster);
    await once(counter.server.listen(0, '127.0.0.1'), 'listening');
    return counter;
  }

  get address(): string {
    return `127.0.0.1:${(this.server.address() as AddressInfo).port}`;
  }

  /** Runs an operation without counting. */
  async run<T>(operation: () => Promise<T>): Promise<T> {
    return (await this.count(operation)).result;
  }

  /** Runs an operation and counts its round trips. What it leaves to the background is then finished too. */
  async count<T>(operation: () => Promise<T>): Promise<{ readonly result: T; readonly trips: RoundTrips }> {
    let isSettled = false;
    const result = operation().finally(() => (isSettled = true));
    result.catch(() => undefined);
    let toLeader = 0;
    let toQuorum = 0;
    for (;;) {
      await this.untilClientIsIdle();
      if (this.toLeader.length === 0) {
        if (isSettled) return { result: await result, trips: [toLeader, toQuorum] };
        continue;
      }
      const quorumTrips = this.exchange();
      if (isSettled) continue;
      toLeader += 1;
      toQuorum += quorumTrips;
    }
  }

  close(): void {
    this.listener.close();
    this.server.close();
  }

  private async untilClientIsIdle(): Promise<void> {
    for (let idleTurns = 0; idleTurns < IDLE_TURNS;) {
      const { length } = this.toLeader;
      await nextTurn();
      idleTurns = this.toLeader.length === length ? idleTurns + 1 : 0;
    }
  }

  /** Makes one round trip to the leader. Returns the number of round trips to a quorum before its last response. */
  private exchange(): number {
    this.hops = 0;
    for (const deliver of this.toLeader.splice(0)) deliver();
    this.cluster.runUntilIdle(() => (this.hops += 1));
    const responses = this.toClient.splice(0);
    for (const { deliver } of responses) deliver();
    return Math.ceil((responses.at(-1)?.hops ?? 0) / 2);
  }

  private listenerOf(leader: Replica): ClientListener {
    const { replicaId } = leader.log.identity;
    const send = (deliver: () => void): void => void this.toClient.push({ deliver, hops: this.hops });
    const delayed = (sink: WatchSink): WatchSink => {
      const delayedSink = this.watchSinks.get(sink) ?? {
        bufferedBytes: 0,
        notify: (watchId, message) => send(() => sink.notify(watchId, message)),
      };
      this.watchSinks.set(sink, delayedSink);
      return delayedSink;
    };
    return new ClientListener({
      tokenOf: () => '',
      welcome: () => ({
        type: 'welcome',
        protocolVersion: 1,
        clusterId: 'c'.repeat(32),
        replicaId,
        leaderId: replicaId,
        members: [{ id: replicaId, address: this.address }],
      }),
      trace: { event: () => undefined },
      handler: {
        onRequest: (sink, requestId, request) => {
          const replySink: ReplySink = { reply: (id, response) => send(() => sink.reply(id, response)) };
          this.toLeader.push(() => leader.request(replySink, requestId, request));
        },
        onWatch: (sink, watchId, request) =>
          this.toLeader.push(() => leader.watch(delayed(sink), watchId, request)),
        onUnwatch: (sink, watchId) => this.toLeader.push(() => leader.unwatch(delayed(sink), watchId)),
        onClosed: (sink) => leader.dropWatches(delayed(sink)),
      },
    });
  }
}
