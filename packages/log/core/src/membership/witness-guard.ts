/**
 * Protects values that only a witness may still have (MEMBERSHIP.md, "Witnesses"). A witness votes but keeps no state,
 * so what it truncates from its log is gone. A data voter is a voter that is not a witness.
 *
 * Example: A and B are data voters, and W is a witness. While B is down, A and W choose slot 10. If W truncated that
 * slot and A then lost its disk, no replica would have the value. In a cluster with a witness, this class therefore
 * enforces two rules of that document.
 *
 * W1: no replica truncates a slot that some data voter lacks. The leader computes this bound, `heldThrough`, and sends
 * it to the others in its progress reports.
 *
 * W3: a replica becomes a data voter only once it has on disk every slot that a witness may have dropped.
 *
 * `alpha` is the number of slots after which a configuration (a member list in the log) takes effect.
 */
import { type Configuration, hasWitness, type Member, memberOf, type PaxosNode, type Slot } from '@kvd/paxos';
import type { ProgressTracker } from './progress-tracker.js';

/** Writes are paused for one election timeout at a time, and at most once in this many election timeouts. */
const PAUSE_EVERY_ELECTIONS = 20;

/** Why a configuration cannot be proposed now. `passes` is true if the condition is transient. */
export interface ProposalBlocker {
  readonly reason: string;
  readonly passes: boolean;
}

/**
 * Every data voter has the log through `through` on disk. The leader that computed this bound knew the configurations
 * up to the one in `slot`, and counted only their data voters.
 */
interface HeldBound {
  readonly through: Slot;
  readonly slot: Slot;
}

export class WitnessGuard {
  /** The best bound that this replica has computed or received. */
  private bound: HeldBound = { through: 0, slot: 0 };
  private ticks = 0;
  /** The remaining ticks of the current pause of proposals. */
  private pauseTicks = 0;
  /** The value of `ticks` from which another pause may begin. */
  private nextPauseTick = 0;

  constructor(
    private readonly node: PaxosNode,
    private readonly progress: ProgressTracker,
  ) {}

  /**
   * Through this slot, every data voter of every known configuration has the log on disk. (W1)
   *
   * A configuration later than `bound.slot` may have data voters that the bound did not count. By W3, those have at
   * least the log through `alpha` slots before that configuration, so the result is capped there.
   */
  get heldThrough(): Slot {
    let { through } = this.bound;
    for (const { slot, configuration } of this.node.configurations.all)
      if (slot > this.bound.slot) through = Math.min(through, slot - configuration.alpha);
    return Math.max(0, through);
  }

  /** True if other proposals should pause briefly, so that all replicas learn what is chosen. (W3) */
  get wantsProposalPause(): boolean {
    return this.pauseTicks > 0;
  }

  tick(): void {
    this.ticks += 1;
    this.pauseTicks = Math.max(0, this.pauseTicks - 1);
  }

  endPause(): void {
    this.pauseTicks = 0;
  }

  /**
   * Recomputes the bound on the leader. `proposed` is a configuration that is proposed but not yet applied. A data
   * voter that has never reported keeps the bound from advancing. (W1)
   */
  update(proposed: Configuration | null): void {
    const configurations = [...this.progress.configurations, ...(proposed ? [proposed] : [])];
    let lowestDurable = Number.POSITIVE_INFINITY;
    for (const configuration of configurations)
      for (const member of configuration.members)
        if (member.role === 'voter')
          lowestDurable = Math.min(lowestDurable, this.progress.durableThrough(member) ?? 0);
    if (lowestDurable !== Number.POSITIVE_INFINITY)
      this.mergeBound({ through: lowestDurable, slot: this.node.configurations.latest?.slot ?? 0 });
  }

  /**
   * Adopts `candidate`, unless the current bound gives a higher `heldThrough`: what was once on disk stays on disk. In
   * a tie, the bound that counted the later configuration wins.
   */
  mergeBound(candidate: HeldBound): void {
    const previousBound = this.bound;
    const previousHeldThrough = this.heldThrough;
    // `heldThrough` is computed from `this.bound`, so try the candidate, and go back if it is worse.
    this.bound = candidate;
    if (
      this.heldThrough < previousHeldThrough ||
      (this.heldThrough === previousHeldThrough && candidate.slot < previousBound.slot)
    )
      this.bound = previousBound;
  }

  /**
   * Why the configuration cannot be proposed now, or null if it can. If the obstacle is transient, this may also start
   * a pause of other proposals (`wantsProposalPause`), so that the new voters catch up.
   *
   * Rule: where there is, was or will be a witness, a replica that becomes a data voter must first have on disk every
   *   slot that may have been truncated, or skipped by a witness that fell behind. When the first witness is added,
   *   that applies to all data voters. A replica that is already a data voter alongside a witness is exempt, because no
   *   slot that it lacks is truncated. (W1, W3)
   * Why it is enough to hold `requiredThrough`: without a witness, no replica truncates within alpha slots of the last
   *   slot that it knows to be chosen. A replica that does not know this configuration yet therefore truncates below
   *   `proposed slot - alpha`, and all new data voters hold everything through there. With little in flight, a brief
   *   pause of other proposals is enough for that.
   */
  blockerOf(next: Configuration): ProposalBlocker | null {
    const { node, progress } = this;
    if (![next, ...progress.configurations].some(hasWitness)) return null;
    // Split alpha in two: new data voters may lag `allowedLagSlots` slots behind the last chosen slot, and the proposal
    // may lie the remaining slots ahead of it. Together, they are then at most alpha slots behind the proposal.
    const allowedLagSlots = Math.floor(next.alpha / 2);
    const requiredThrough = Math.max(node.chosenThrough - allowedLagSlots, this.heldThrough);
    const newVoters = next.members.filter(
      (member) => member.role === 'voter' && !this.isProtectedFromTruncation(member),
    );
    if (newVoters.length === 0) return null;
    const laggingVoter = newVoters.find(
      (member) => (this.progress.durableThrough(member) ?? -1) < requiredThrough,
    );
    const proposalSlot = node.proposedThrough + 1;
    const hasTooManyInFlight = proposalSlot > node.chosenThrough + next.alpha - allowedLagSlots;
    if (!laggingVoter && !hasTooManyInFlight) return null;
    const isTransient = laggingVoter === undefined || this.progress.isConnected(laggingVoter);
    if (isTransient) this.pauseIfAllowed();
    const reason = laggingVoter
      ? `replica ${laggingVoter.replicaId} may lack values that a witness may discard, and ${isTransient ? 'is catching up' : 'cannot be reached'}`
      : 'too many slots are in flight';
    return { reason, passes: isTransient };
  }

  /** Starts a pause of other proposals, unless the last one began too recently. */
  private pauseIfAllowed(): void {
    if (this.ticks < this.nextPauseTick) return;
    const { electionTicks } = this.progress;
    this.pauseTicks = electionTicks;
    this.nextPauseTick = this.ticks + PAUSE_EVERY_ELECTIONS * electionTicks;
  }

  /**
   * True if W1 already protects the member: it is a data voter alongside a witness in every current or future
   * configuration, so nothing that it lacks is truncated.
   */
  private isProtectedFromTruncation(member: Member): boolean {
    return this.progress.configurations.every(
      (configuration) => hasWitness(configuration) && memberOf(configuration, member)?.role === 'voter',
    );
  }
}
