/**
 * Keeps a peer's snapshot from leaving a gap (WAL.md, "Gaps") that the log of another member could have filled.
 *
 * Rule: if readers need this log's history, a snapshot that is ahead of the log is installed only once the log has reached
 *   it, or no member supplies the next slot. (L18)
 * Why: a gap is never filled. A replica also asks for a snapshot when only its state is damaged, or when only one of its
 *   peers has truncated the slots that it lacks.
 */
import type { ConfigurationAt, ReplicaId, Slot } from '@kvd/paxos';
import type { ReplicaContext } from '../replica-context.js';
import type { PeerMessage } from '../wire/peer-messages.js';

/** How long a connected member is awaited that neither sends the slot nor says that it lacks it. */
const PEER_TIMEOUT_MS = 10_000;
/** A member that is not connected is awaited only briefly, because the quorum may depend on this replica. */
const CONNECT_ELECTION_TIMEOUTS = 3;

interface Wait {
  nextSlot: Slot;
  /** For how long the log has not advanced. */
  ticks: number;
  /** The last slot that each member has said it cannot supply. */
  readonly lacksThrough: Map<ReplicaId, Slot>;
}

export type GapGuardDependencies = Pick<
  ReplicaContext,
  'identity' | 'options' | 'node' | 'neighbors' | 'traffic' | 'toTicks'
>;

export class GapGuard {
  private wait: Wait | null = null;

  constructor(
    private readonly deps: GapGuardDependencies,
    private readonly isHistoryNeeded: () => boolean,
  ) {}

  /** Called when a snapshot of this slot has arrived, and then on each tick for as long as it returns true. */
  delaysInstall(slot: Slot, configurations: readonly ConfigurationAt[]): boolean {
    const { identity, options, node, neighbors, traffic, toTicks } = this.deps;
    const nextSlot = node.chosenThrough + 1;
    const earlier = this.wait;
    this.wait = null;
    if (slot < nextSlot || !this.isHistoryNeeded()) return false;
    const wait: Wait = earlier ?? { nextSlot, ticks: 0, lacksThrough: new Map() };
    if (wait.nextSlot !== nextSlot) wait.ticks = 0;
    wait.nextSlot = nextSlot;
    const electionTicks = toTicks(options.electionTimeoutMs);
    const ticksMaxOf = (id: ReplicaId): number =>
      Math.max(CONNECT_ELECTION_TIMEOUTS * electionTicks, neighbors.has(id) ? toTicks(PEER_TIMEOUT_MS) : 0);
    const awaited = (configurations.at(-1)?.configuration.members ?? [])
      .map(({ replicaId }) => replicaId)
      .filter((id) => id !== identity.replicaId && (wait.lacksThrough.get(id) ?? 0) < nextSlot)
      .filter((id) => wait.ticks < ticksMaxOf(id));
    if (awaited.length === 0) return false;
    wait.ticks += 1;
    // The learner fetches the pages, but from one peer at a time, and only once it knows that the peer is ahead.
    if (earlier === null || wait.ticks % electionTicks === 0)
      for (const id of awaited)
        traffic.send(id, { type: 'fetch', fromSlot: nextSlot, throughSlot: nextSlot });
    this.wait = wait;
    return true;
  }

  onFetchResponse(from: ReplicaId, response: Extract<PeerMessage, { type: 'cut' | 'chosen' }>): void {
    if (this.wait === null) return;
    const { nextSlot, lacksThrough } = this.wait;
    if (response.type === 'cut') lacksThrough.set(from, response.cutThrough);
    else if (response.chosenThrough < nextSlot) lacksThrough.set(from, nextSlot);
  }
}
