/**
 * Simulates the distance between the sites of a local development cluster (`kvctl cluster up --rtt`). It stands between
 * the peer mesh and the replica, and delivers everything from a peer late and in order, including the end of its
 * connection. As on a real network, what a peer has sent still arrives after it has crashed.
 *
 * kvctl writes the one-way delays to DIR/delays.json, in ms by receiver and sender: `{"1":{"3":15},"3":{"1":15}}`.
 */
import { readFileSync } from 'node:fs';
import type { Identity, ReplicaId } from '@kvd/paxos';
import { KvdError } from '@kvd/store-protocol';
import type { Trace } from '@kvd/store-service';
import type { TransportHandler } from '@kvd/log-core';
import { systemClock } from '@kvd/host';
import path from 'node:path';

type DelayTable = Readonly<Record<ReplicaId, Readonly<Record<ReplicaId, number>>>>;

/** Returns `handler` itself unless the replica belongs to a local cluster with delays. */
export function withLinkDelays(
  handler: TransportHandler,
  localCluster: string,
  ownId: ReplicaId,
  log: Trace['event'],
): TransportHandler {
  if (localCluster === '' || readDelays(localCluster) === null) return handler;
  const links = new Map<ReplicaId, DelayedLink>();
  const linkFrom = ({ replicaId }: Identity): DelayedLink => {
    // The file is read again for each new peer, which may have been added after this replica started.
    const link = links.get(replicaId) ?? new DelayedLink(readDelays(localCluster)?.[ownId]?.[replicaId] ?? 0);
    links.set(replicaId, link);
    return link;
  };
  const deliverFrame = (from: Identity, bytes: Uint8Array): void => {
    try {
      linkFrom(from).unreportedMessages += handler.onPeerFrame(from, bytes);
    } catch (error) {
      if (!(error instanceof KvdError) || error.code !== 'KVD_BAD_FRAME') throw error;
      log('warn', 'bad-message', { from: from.replicaId, reason: error.message });
    }
  };
  return {
    onPeerFrame(from, bytes) {
      const link = linkFrom(from);
      link.delay(() => deliverFrame(from, bytes));
      const messages = link.unreportedMessages;
      link.unreportedMessages = 0;
      return messages;
    },
    onPeerConnected: (from, ...rest) => linkFrom(from).delay(() => handler.onPeerConnected(from, ...rest)),
    onPeerDisconnected: (from) => linkFrom(from).delay(() => handler.onPeerDisconnected(from)),
    onDuplicateGone: (from) => linkFrom(from).delay(() => handler.onDuplicateGone(from)),
    isLeading: () => handler.isLeading(),
  };
}

/** The events from one peer that are still in flight. */
class DelayedLink {
  /** The messages of a frame are counted when it is delivered, so the mesh learns their number with a later frame. */
  unreportedMessages = 0;
  readonly #delayMs: number;
  readonly #queue: { readonly dueMs: number; readonly deliver: () => void }[] = [];

  constructor(delayMs: number) {
    this.#delayMs = delayMs;
  }

  delay(deliver: () => void): void {
    if (this.#delayMs === 0) return deliver();
    this.#queue.push({ dueMs: performance.now() + this.#delayMs, deliver });
    if (this.#queue.length === 1) systemClock.after(this.#delayMs, () => this.#deliverDue());
  }

  #deliverDue(): void {
    for (let next = this.#queue[0]; next !== undefined; next = this.#queue[0]) {
      const remainingMs = next.dueMs - performance.now();
      if (remainingMs > 0) {
        systemClock.after(remainingMs, () => this.#deliverDue());
        return;
      }
      // The event leaves the queue afterward, so that one that it causes does not start a second timer.
      next.deliver();
      this.#queue.shift();
    }
  }
}

/** Returns null if the cluster has no delays. */
function readDelays(localCluster: string): DelayTable | null {
  try {
    return JSON.parse(readFileSync(path.join(localCluster, 'delays.json'), 'utf8')) as DelayTable;
  } catch (error) {
    if ((error as NodeJS.ErrnoException).code === 'ENOENT') return null;
    throw error;
  }
}
