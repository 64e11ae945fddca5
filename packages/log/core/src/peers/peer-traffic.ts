/**
 * Encodes and sends messages to other replicas. Each message carries our write number: the sequence number of our last
 * synced log write. If the write number ever goes backward, peers know that our data directory was rolled back to an
 * older copy, and stop counting our votes (safety rule S5 of PROTOCOL.md). A message to several replicas is encoded
 * once.
 *
 * While values are in flight on a slow network link, heartbeats overtake them. Otherwise the followers would not hear
 * from the leader for seconds, and elections would slow the link down even more.
 */
import type { Envelope, Heartbeat, Message, PaxosNode, ReplicaId } from '@kvd/paxos';
import { isPooled, release } from '@kvd/protocol';
import type { LogBuffers } from '../log-buffers.js';
import type { MessageOf, PeerMessage } from '../wire/peer-messages.js';
import type { LogDriver } from '../log/log-driver.js';
import type { Transport } from '../ports.js';
import type { PeerCodec, ServiceMessage } from '../wire/peer-codec.js';
import type { ResponseSink } from '../requests/pending-request.js';

/** A write number that asserts nothing about the sender's disk. */
export const NO_WRITE_NUMBER = 0;

export class PeerTraffic {
  private readonly forwardSinks = new Map<ReplicaId, ResponseSink>();

  constructor(
    private readonly codec: PeerCodec,
    private readonly driver: LogDriver,
    private readonly transport: Transport,
    private readonly buffers: LogBuffers,
    /** Returns this replica's progress, to include in a response to a peer. */
    private readonly progress: () => Pick<MessageOf<'forward-answer'>, 'ballot' | 'appliedThrough'>,
    private readonly node: Pick<PaxosNode, 'mayDelay'>,
  ) {}

  /**
   * @param willFlush true if the caller then flushes the transport
   * @param onUnsent called when a message of this type was definitely not sent
   */
  transmit(
    envelopes: readonly Envelope[],
    willFlush = false,
    onUnsent?: (to: ReplicaId, type: Message['type']) => void,
  ): void {
    for (const { to, message } of envelopes) {
      let bytes: Uint8Array | null = null;
      for (const id of to) {
        bytes ??= this.encode(message);
        if (message.type === 'heartbeat') this.sendPriorityHeartbeat(id, message);
        const wasSent = this.node.mayDelay(id, message.type)
          ? this.transport.sendDelayed(id, bytes)
          : this.transport.send(id, bytes, willFlush);
        if (!wasSent) onUnsent?.(id, message.type);
      }
      if (bytes !== null) release(bytes);
    }
  }

  /** The caller must release the result. */
  private encode(message: PeerMessage): Uint8Array {
    const bytes = this.codec.encode(this.driver.writeNumber, message, this.buffers.writer);
    // What is sent in any other large message has been read from the disk into a new buffer.
    const isReused = isPooled(bytes) && (message.type === 'accept' || message.type === 'forward');
    if (!isReused) this.buffers.onSent(bytes);
    return bytes;
  }

  /**
   * Sends a copy of a heartbeat ahead of the values in flight, in addition to the one that is sent in order.
   *
   * Rule: the copy carries nothing that depends on earlier messages: neither chosen slots nor our write number.
   * Why: a follower would fetch values that are about to arrive. And votes sent earlier would seem to come from an
   *   older disk than ours, and would not count. (S5)
   */
  private sendPriorityHeartbeat(to: ReplicaId, message: Heartbeat): void {
    if (!this.transport.isBacklogged(to)) return;
    this.transport.sendPriority(to, this.codec.encode(NO_WRITE_NUMBER, { ...message, chosenThrough: 0 }));
  }

  /** Returns false if the message was definitely not sent. */
  send(to: ReplicaId, message: PeerMessage): boolean {
    if (message.type === 'heartbeat') this.sendPriorityHeartbeat(to, message);
    const bytes = this.encode(message);
    const wasSent = this.transport.send(to, bytes);
    release(bytes);
    return wasSent;
  }

  /** Like send(), for one of the service's own messages. */
  sendForService<Own extends ServiceMessage>(to: ReplicaId, message: Own): boolean {
    return this.transport.send(to, this.codec.encode(this.driver.writeNumber, message));
  }

  /** Returns the object through which we respond to requests that replica `to` forwarded to us. */
  forwardSink(to: ReplicaId): ResponseSink {
    let sink = this.forwardSinks.get(to);
    if (!sink) {
      sink = {
        from: to,
        reply: (forwardId, response) =>
          void this.send(to, { type: 'forward-answer', forwardId, response, ...this.progress() }),
      };
      this.forwardSinks.set(to, sink);
    }
    return sink;
  }
}
