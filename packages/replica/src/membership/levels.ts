/** What may be in the log: what every member understands (PROTOCOL.md, "Levels"). */
import { type Identity, levelOf, type Member, type PaxosNode, type ReplicaId } from '@kvd/paxos';
import {
  levelOfRequest,
  NO_TOKEN,
  PROMPT_LEVEL,
  type Request,
  type TokenId,
  TOKENS_LEVEL,
} from '@kvd/protocol';
import type { Neighbours } from '../peers/neighbours.js';
import type { FoundingReplica } from '../api.js';

export class Levels {
  constructor(
    /** The level that this replica understands. */
    readonly own: number,
    private readonly self: Identity,
    private readonly neighbours: Neighbours,
    private readonly node: () => PaxosNode,
  ) {}

  /** The level that the member understands; null: it is away. */
  ofMember(member: Member): number | null {
    if (member.incarnation === this.self.incarnation) return this.own;
    return this.neighbours.with(member)?.level ?? null;
  }

  /**
   * The level of what may be proposed in the next slot. It never falls, so that holds for all later slots
   * too.
   */
  get present(): number {
    const { history, chosenThrough } = this.node();
    return history.founded ? levelOf(history.at(chosenThrough + 1)) : 0;
  }

  /** The level that all founding members understand; 0 while one of them is not connected. */
  ofFounders(founding: readonly FoundingReplica[]): number {
    const others = founding.filter(({ id }) => id !== this.self.replicaId);
    const levels = others.map(({ id }) => Math.min(...this.neighbours.of(id).map(({ level }) => level)));
    return levels.every(Number.isFinite) ? Math.min(this.own, ...levels) : 0;
  }

  /**
   * Does the peer understand notices, and answers that tell what was applied? For a peer that is not connected,
   * the level of the cluster tells.
   */
  isPrompt(peer: ReplicaId): boolean {
    const peers = this.neighbours.of(peer);
    const levels = peers.length === 0 ? [this.present] : peers.map(({ level }) => level);
    return Math.min(...levels) >= PROMPT_LEVEL;
  }

  /**
   * Why not every member would understand the request; empty: every one does, or the leader has to say. Null:
   * that is not known yet.
   *
   * Rule: an established leader decides. Any other replica may lack the slots that raised the level, and only
   *   refuses what its leader would not understand.
   * Why it matters: a level that is too low for tokens also says that nobody needs one.
   */
  whyTooNew(request: Request, token: TokenId): string | null {
    const needed = levelOfRequest(request);
    const { history, isLeading, isEstablished, leader } = this.node();
    // Below the level of tokens, the log gets commands without them.
    const hasToken = request.type === 'mutate' && token !== NO_TOKEN;
    const wanted = hasToken ? Math.max(needed, TOKENS_LEVEL) : needed;
    // Most requests need no level, and come through here.
    if (wanted === 0 || !history.founded || wanted <= this.present) return '';
    if (isLeading && !isEstablished) return null;
    if (needed <= this.present || (!isLeading && this.isKnownTo(leader, needed))) return '';
    const members = history.latest?.configuration.members ?? [];
    const older = members.filter((member) => (this.ofMember(member) ?? 0) < needed);
    const who = older.map(({ replicaId }) => replicaId).join(', ') || 'some until a moment ago';
    const names = older.length === 1 ? `replica ${who} runs` : `replicas ${who} run`;
    return (
      `this needs level ${needed} of the cluster, which is at ${this.present}: ` +
      `${names} an older version, or cannot be reached`
    );
  }

  /** Does the leader understand the level? True while there is none, because the request waits for one. */
  private isKnownTo(leader: ReplicaId, needed: number): boolean {
    return this.neighbours.of(leader).every(({ level }) => level >= needed);
  }
}
