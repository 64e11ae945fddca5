/** Cluster versions: the log may contain only what every member supports (PROTOCOL.md, "Levels"). */
import { type Identity, levelOf, type Member, type PaxosNode, type ReplicaId } from '@kvd/paxos';
import {
  levelOfRequest,
  NO_TOKEN,
  PROMPT_LEVEL,
  type Request,
  type TokenId,
  TOKENS_LEVEL,
} from '@kvd/protocol';
import type { Neighbors } from '../peers/neighbors.js';
import type { FoundingReplica } from '../api.js';

/** Whether the cluster version is high enough for a request. */
export type VersionCheck =
  /** The request may proceed: all members support it, or the leader decides. */
  | { readonly type: 'passed' }
  /** This replica was just elected, and must first learn what was chosen. The request waits. */
  | { readonly type: 'undecided' }
  | { readonly type: 'too-low'; readonly message: string };

const PASSED: VersionCheck = { type: 'passed' };
const UNDECIDED: VersionCheck = { type: 'undecided' };

export class Levels {
  constructor(
    /** The highest cluster version that this replica supports. */
    readonly own: number,
    private readonly self: Identity,
    private readonly neighbours: Neighbors,
    private readonly node: () => PaxosNode,
  ) {}

  /** The highest cluster version that the member supports, or null if it is not connected. */
  ofMember(member: Member): number | null {
    if (member.incarnation === this.self.incarnation) return this.own;
    return this.neighbours.with(member)?.level ?? null;
  }

  /**
   * The cluster version that applies to proposals in the next slot. It never decreases, so it also holds for all later
   * slots.
   */
  get present(): number {
    const { history, chosenThrough } = this.node();
    return history.founded ? levelOf(history.at(chosenThrough + 1)) : 0;
  }

  /** The cluster version that all founding members support; 0 while one of them is not connected. */
  ofFounders(founding: readonly FoundingReplica[]): number {
    const others = founding.filter(({ id }) => id !== this.self.replicaId);
    const levels = others.map(({ id }) => Math.min(...this.neighbours.of(id).map(({ level }) => level)));
    return levels.every(Number.isFinite) ? Math.min(this.own, ...levels) : 0;
  }

  /**
   * Does the peer support notices, and responses that report what was applied? For a peer that is not connected, the
   * cluster version decides.
   */
  isPrompt(peer: ReplicaId): boolean {
    const peers = this.neighbours.of(peer);
    const levels = peers.length === 0 ? [this.present] : peers.map(({ level }) => level);
    return Math.min(...levels) >= PROMPT_LEVEL;
  }

  /**
   * Checks whether all members support the request.
   *
   * Rule: an established leader decides. Any other replica may lack the slots that raised the cluster version, and
   *   rejects only what its leader would not support.
   * Why it matters: a cluster version that is too low for tokens also implies that no request needs one.
   */
  whyTooNew(request: Request, token: TokenId): VersionCheck {
    const needed = levelOfRequest(request);
    const { history, isLeading, isEstablished, leader } = this.node();
    // Below the cluster version that introduces tokens, commands are logged without them.
    const hasToken = request.type === 'mutate' && token !== NO_TOKEN;
    const wanted = hasToken ? Math.max(needed, TOKENS_LEVEL) : needed;
    // The fast path: most requests need no particular cluster version.
    if (wanted === 0 || !history.founded || wanted <= this.present) return PASSED;
    if (isLeading && !isEstablished) return UNDECIDED;
    if (needed <= this.present || (!isLeading && this.isSupportedBy(leader, needed))) return PASSED;
    const members = history.latest?.configuration.members ?? [];
    const older = members.filter((member) => (this.ofMember(member) ?? 0) < needed);
    const who = older.map(({ replicaId }) => replicaId).join(', ') || 'some until a moment ago';
    const names = older.length === 1 ? `replica ${who} runs` : `replicas ${who} run`;
    const message =
      `this needs level ${needed} of the cluster, which is at ${this.present}: ` +
      `${names} an older version, or cannot be reached`;
    return { type: 'too-low', message };
  }

  /** Does the leader support this cluster version? True while there is no leader, because the request waits for one. */
  private isSupportedBy(leader: ReplicaId, needed: number): boolean {
    return this.neighbours.of(leader).every(({ level }) => level >= needed);
  }
}
