/**
 * Simulated connections from clients to replicas, carrying real wire frames with random delays. Each request travels
 * independently. A watcher (a client that holds watches) has a lasting connection whose frames stay in order. When a
 * process dies, the frames in flight to it are lost: the machine's `processNumber` has changed by the time they arrive.
 *
 * A `Host` is a replica's machine, and `host.deliver(task)` hands an event to its process. `world.guard(task)` runs
 * code that may detect a violation, and records what it throws.
 */
import type { ReplicaId } from '@kvd/paxos';
import {
  type ClientFrameHandler,
  decodeClientFrame,
  encodeResponse,
  encodeWatchMessage,
  type Response,
  type TokenId,
  type WatchMessage,
} from '@kvd/store-protocol';
import type { WatchSink } from '@kvd/store-service';
import { describeResponse, describeWatchMessage } from '../run/describe.js';
import type { Host } from '../host/host.js';
import type { SimCluster } from '../run/cluster.js';
import { EVENT_KIND } from '../run/event-log.js';
import type { Random } from '../run/random.js';

/**
 * A replica limits the bytes that a watcher has not read yet. A slow watcher's unread bytes are multiplied by this
 * factor, so that a run reaches the limit without a million events.
 */
const SLOW_WEIGHT = 30_000;
/** The mean additional delay of each frame to a slow watcher. */
const SLOW_MS = 150;

/** A handler that ignores every frame; callers override the methods they need. An invalid frame is a bug. */
const IGNORE_CLIENT_FRAMES: ClientFrameHandler = {
  onHello: () => undefined,
  onRequest: () => undefined,
  onInvalidRequest: (_, error) => {
    throw error;
  },
  onInvalidWatch: (_, error) => {
    throw error;
  },
  onWatch: () => undefined,
  onUnwatch: () => undefined,
};

/** The receiver of responses: a simulated client, or the simulated administrator (the operator). */
export interface ResponseReceiver {
  readonly id: number;
  /** The additional delay before a response arrives. */
  readonly responseDelayMs: number;
  onFrame(frame: Uint8Array): void;
}

/** A handler that ignores every frame from a replica; callers override the methods they need. */
export const IGNORE_SERVER_FRAMES = {
  onWelcome: () => undefined,
  onResponse: () => undefined,
  onWatchMessage: () => undefined,
};

/** A watcher's connection to a replica. After `close`, the watcher receives no notification about it. */
export interface WatchLink {
  send(frame: Uint8Array): void;
  close(): void;
}

/** An open connection of a watcher, which must be told when the replica goes down. */
interface OpenLink {
  readonly hostId: ReplicaId;
  onLost(): void;
}

/** One direction of a watcher's connection. Its frames arrive in the order in which they were sent. */
class OrderedChannel {
  private lastArrivalMs = 0;

  constructor(private readonly clock: SimCluster['clock']) {}

  /** Calls `onArrival` after `delayMs`, but not before everything that was sent earlier. */
  after(delayMs: number, onArrival: () => void): void {
    this.lastArrivalMs = Math.max(this.lastArrivalMs, this.clock.nowMs + delayMs);
    this.clock.at(this.lastArrivalMs, onArrival);
  }
}

export class Connections {
  private readonly watching = new Set<OpenLink>();

  constructor(
    private readonly world: SimCluster,
    private readonly random: Random,
    private readonly watchRandom: Random,
    /** The auth token for clients that have none of their own. */
    private readonly token: TokenId,
  ) {}

  /** Sends a request. Returns false if the replica is not listening. */
  request(client: ResponseReceiver, to: ReplicaId, frame: Uint8Array, token = this.token): boolean {
    const { world } = this;
    const host = this.listeningHost(to);
    if (host === null) return false;
    this.addToDigest(client.id, to, frame);
    const { processNumber, identity } = host;
    // Set when the request arrives: checks that the response does not go back in time (monotonic reads).
    let checkResponse: (response: Response) => void = () => undefined;
    // The replica's revision when the request arrived. It must hide what the erasures up to there have erased.
    let arrivalRevision = 0;
    const sink = host.sink((requestId, response) => {
      world.guard(() => checkResponse(response));
      const responseFrame = encodeResponse(requestId, response);
      // The revision is lower now if the replica has reloaded its state meanwhile.
      const revision = Math.min(arrivalRevision, host.kvState?.revision ?? 0);
      world.guard(() => world.erasures.checkClientFrame(to, revision, responseFrame));
      this.addToDigest(to, client.id, responseFrame);
      world.eventLog.trace(to, () => `responds to client ${client.id} ${describeResponse(response)}`);
      world.clock.after(this.delay(this.random) + client.responseDelayMs, () =>
        world.guard(() => client.onFrame(responseFrame)),
      );
    }, token);
    world.clock.after(this.delay(this.random), () => {
      if (host.processNumber !== processNumber) return;
      host.deliver(() =>
        decodeClientFrame(frame, {
          ...IGNORE_CLIENT_FRAMES,
          onRequest: (requestId, request) => {
            if (identity !== null) checkResponse = world.monotonicReads.onRequest(identity, request);
            arrivalRevision = host.kvState?.revision ?? 0;
            host.replica?.request(sink, requestId, request);
          },
        }),
      );
    });
    return true;
  }

  /**
   * Opens a watcher's connection. Returns null if the replica is not listening. With `isSlow`, the watcher reads more
   * slowly than events are sent. `onLost` is called when the replica goes down.
   */
  watch(
    watcherId: number,
    to: ReplicaId,
    isSlow: boolean,
    onFrame: (frame: Uint8Array) => void,
    onLost: () => void,
  ): WatchLink | null {
    const { world, watchRandom } = this;
    const host = this.listeningHost(to);
    if (host === null) return null;
    const { clock, eventLog } = world;
    const { processNumber, identity } = host;
    // Set when a watch request arrives: checks that the watch's messages do not go back in time (monotonic reads).
    let checkMessage: (message: WatchMessage) => void = () => undefined;
    const open: OpenLink = { hostId: to, onLost };
    this.watching.add(open);
    const toReplica = new OrderedChannel(clock);
    const toWatcher = new OrderedChannel(clock);
    let unreadBytes = 0;
    const sink: WatchSink = {
      token: this.token,
      get bufferedBytes() {
        return unreadBytes;
      },
      notify: (watchId, message) => {
        if (host.processNumber !== processNumber) return;
        world.guard(() => checkMessage(message));
        const frame = encodeWatchMessage(watchId, message);
        world.guard(() => world.erasures.checkClientFrame(to, host.kvState?.revision ?? 0, frame));
        this.addToDigest(to, watcherId, frame);
        eventLog.trace(to, () => `notifies watcher ${watcherId} ${describeWatchMessage(message)}`);
        const bytes = isSlow ? frame.length * SLOW_WEIGHT : frame.length;
        unreadBytes += bytes;
        const delayMs = this.delay(watchRandom) + (isSlow ? watchRandom.exponential(SLOW_MS) : 0);
        toWatcher.after(delayMs, () => {
          unreadBytes -= bytes;
          world.guard(() => onFrame(frame));
        });
      },
    };
    const deliverToReplica = (run: () => void): void =>
      toReplica.after(this.delay(watchRandom), () => {
        if (host.processNumber === processNumber) host.deliver(run);
      });
    return {
      send: (frame) =>
        deliverToReplica(() =>
          decodeClientFrame(frame, {
            ...IGNORE_CLIENT_FRAMES,
            onWatch: (watchId, request) => {
              if (identity !== null) checkMessage = world.monotonicReads.onWatch(identity, request);
              host.replica?.watch(sink, watchId, request);
            },
            onUnwatch: (watchId) => host.replica?.unwatch(sink, watchId),
          }),
        ),
      close: () => {
        this.watching.delete(open);
        deliverToReplica(() => host.replica?.dropWatches(sink));
      },
    };
  }

  /** Called when a process dies. Notifies the watchers that are connected to it. */
  onDown(host: { readonly id: ReplicaId }): void {
    for (const open of this.watching) {
      if (open.hostId !== host.id) continue;
      this.watching.delete(open);
      this.world.clock.after(this.watchRandom.between(1, 5), () => open.onLost());
    }
  }

  /** Adds a frame to the run's digest, the hash of all its events. The two ids are packed into one number. */
  private addToDigest(senderId: number, receiverId: number, frame: Uint8Array): void {
    this.world.eventLog.markBytes(EVENT_KIND.client, senderId * 16 + receiverId, frame);
  }

  private listeningHost(to: ReplicaId): Host | null {
    const host = this.world.hosts[to - 1];
    return host?.isUp === true ? host : null;
  }

  private delay(random: Random): number {
    const { delayMs, jitterMs } = this.world.network.conditions;
    return delayMs + random.exponential(jitterMs);
  }
}
