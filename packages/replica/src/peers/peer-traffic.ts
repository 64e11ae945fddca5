/**
 * Encodes and sends messages to other replicas, with the number of our last durable marker (S5). A message to
 * several replicas is encoded once.
 *
 * While values are on their way over a slow line, heartbeats overtake them. Otherwise nobody would hear the leader
 * for seconds, and elections would make the line even slower.
 */
import type { TokenId } from '@kvd/protocol';
import type { Envelope, Message, ReplicaId } from '@kvd/paxos';
import { encodePeerMessage, type MessageOf, type PeerMessage } from '../wire/peer-codec.js';
import type { ReplySink } from '../api.js';
import type { LogDriver } from '../log/log-driver.js';
import type { Transport } from '../ports.js';

/** Says nothing of the sender's disk. */
const NO_MARKER = 0;

export class PeerTraffic {
  private readonly forwardSinks = new Map<ReplicaId, ReplySink>();

  constructor(
    private readonly driver: LogDriver,
    private readonly transport: Transport,
    /**
     * Tells how far this replica is, for an answer to a peer; null: the peer's release does not know such
     * answers.
     */
    private readonly standingFor: (
      peer: ReplicaId,
    ) => Pick<MessageOf<'forward-answer'>, 'ballot' | 'appliedThrough'> | null,
  ) {}

  /** @param onUnsent called when a message of this type certainly did not leave */
  transmit(envelopes: readonly Envelope[], onUnsent?: (to: ReplicaId, type: Message['type']) => void): void {
    for (const { to, message } of envelopes) {
      let bytes: Uint8Array | null = null;
      for (const id of to) {
        bytes ??= encodePeerMessage(this.driver.marker, message);
        this.tellAhead(id, message);
        if (!this.transport.send(id, bytes)) onUnsent?.(id, message.type);
      }
    }
  }

  /**
   * Sends a heartbeat past the values that are on their way, besides the one that goes in its place.
   *
   * Rule: it tells nothing that depends on earlier messages: neither chosen slots, nor our marker. Why: a
   * follower would fetch values that are about to arrive. And votes that left before would seem to come from an
   * older disk than ours, and would not count. (S5)
   */
  private tellAhead(to: ReplicaId, message: PeerMessage): void {
    if (message.type !== 'heartbeat' || !this.transport.isLate(to)) return;
    this.transport.sendAhead(to, encodePeerMessage(NO_MARKER, { ...message, chosenThrough: 0 }));
  }

  /** Returns false if the message certainly did not leave. */
  send(to: ReplicaId, message: PeerMessage): boolean {
    this.tellAhead(to, message);
    return this.transport.send(to, encodePeerMessage(this.driver.marker, message));
  }

  /** Sends answers to requests that this replica passed on to us. */
  forwardSink(to: ReplicaId, token?: TokenId): ReplySink {
    // There can be any number of tokens, so these sinks are not kept.
    if (token !== undefined)
      return { token, from: to, reply: (id, response) => this.forwardSink(to).reply(id, response) };
    let sink = this.forwardSinks.get(to);
    if (!sink) {
      sink = {
        from: to,
        reply: (forwardId, response) => {
          const standing = this.standingFor(to);
          if (standing === null) this.send(to, { type: 'forward-reply', forwardId, response });
          else this.send(to, { type: 'forward-answer', forwardId, response, ...standing });
        },
      };
      this.forwardSinks.set(to, sink);
    }
    return sink;
  }
}
