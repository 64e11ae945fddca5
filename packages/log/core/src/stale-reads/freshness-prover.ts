/**
 * The leader's side of bounded staleness: answers each replica's periodic `freshness-request` with a slot that covers
 * everything acknowledged before the request was sent (safety rule S13 of PROTOCOL.md).
 *
 * Rule: the slot is the established leader's chosenThrough when the request arrives. It is sent only after a quorum has
 *   confirmed a heartbeat round that began later, under the same ballot and the same configuration.
 * Why safe: these are the conditions of a linearizable read (S7). The only difference is that the request starts no
 *   round of its own, and waits for the next heartbeat instead.
 */
import type { Ballot, Configuration, PaxosNode, ReplicaId, Slot } from '@kvd/paxos';
import type { MessageOf } from '../wire/peer-messages.js';

interface WaitingRequest {
  readonly from: ReplicaId;
  readonly request: MessageOf<'freshness-request'>;
  readonly slot: Slot;
  /** The request is confirmed by this round or a later one. */
  readonly round: number;
  readonly ballot: Ballot | null;
  readonly configuration: Configuration | null;
}

export class FreshnessProver {
  private waiting: WaitingRequest[] = [];

  constructor(
    private readonly node: PaxosNode,
    private readonly send: (to: ReplicaId, proof: MessageOf<'freshness-proof'>) => void,
  ) {}

  onRequest(from: ReplicaId, request: MessageOf<'freshness-request'>): void {
    const { isEstablished, chosenThrough, currentRound, leadingBallot } = this.node;
    if (!isEstablished) return;
    const { configuration } = this;
    this.waiting.push({
      from,
      request,
      slot: chosenThrough,
      round: currentRound + 1,
      ballot: leadingBallot,
      configuration,
    });
  }

  /** Sends the proofs that are ready. On a tick they travel with the heartbeat, and wake no replica by themselves. */
  tick(): void {
    this.sendProofs(() => true);
  }

  /** A replica that is serving reads with a staleness bound does not wait for the tick. */
  onHeartbeatResponse(): void {
    this.sendProofs(({ request }) => request.isUrgent);
  }

  isConfirmed({ round }: WaitingRequest): boolean {
    return round <= this.node.confirmedRound;
  }

  private get configuration(): Configuration | null {
    return this.node.configurations.at(this.node.chosenThrough + 1);
  }

  private sendProofs(isDue: (waiting: WaitingRequest) => boolean): void {
    if (this.waiting.length === 0) return;
    const { waiting, configuration } = this;
    this.waiting = [];
    for (const each of waiting) {
      if (each.ballot !== this.node.leadingBallot || each.configuration !== configuration) continue;
      if (this.isConfirmed(each) && isDue(each))
        this.send(each.from, { type: 'freshness-proof', id: each.request.id, slot: each.slot });
      else this.waiting.push(each);
    }
  }
}
