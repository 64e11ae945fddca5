/**
 * Determines what this replica can currently serve, judging by its state: nothing (`refusal`), only requests
 * that it can forward to the leader (`localReadRefusal`), or everything.
 *
 * It also decides whether a follower waits for its own state (`isApplied`). Normally a follower holds the leader's
 * response until it has applied the same slots, so that its client can read its own writes here.
 */
import type { Slot } from '@kvd/paxos';
import type { ServingRefusal } from './handle.js';
import type { ReplicaContext } from './replica-context.js';
import type { StateManager } from './state/state-manager.js';

/** A replica that lags by more slots than this is not keeping up: slots in flight cannot explain such a lag. */
const FAR_BEHIND_SLOTS = 1_024;
/** It counts as keeping up again when it lags by no more than this. */
const CAUGHT_UP_SLOTS = 512;
/** Nor is a replica keeping up if it needs this long to apply a slot that it knows to be chosen: slots can be large. */
const FAR_BEHIND_MS = 5_000;

export const WITNESS_REFUSAL = unavailable('a witness keeps no state');

export interface ServingStatusDependencies
  extends Pick<ReplicaContext, 'identity' | 'options' | 'ports' | 'node' | 'logDriver' | 'killedRoles'> {
  readonly stateManager: Pick<StateManager, 'trust' | 'snapshots' | 'isBehindLog' | 'logKeeper'>;
}

export class ServingStatus {
  private wasManySlotsBehind = true;
  /**
   * Lag is timed in rounds. A round ends when the state reaches the slot that the leader had chosen when it began. Null
   * until a leader has reported its progress.
   */
  private round: { readonly slot: Slot; elapsedMs: number } | null = null;
  /** True after a start, a snapshot or a slow round, until a round ends in time. */
  private isCatchingUp = true;

  constructor(private readonly deps: ServingStatusDependencies) {}

  tick(): void {
    this.wasManySlotsBehind = this.isManySlotsBehind;
    const { round, leaderChosenThrough } = this;
    const isCopying = this.deps.stateManager.snapshots.copying !== null;
    const isSlow = isCopying || (round !== null && round.elapsedMs >= FAR_BEHIND_MS);
    if (round !== null && !isCopying && this.slotsBehind(round.slot) > 0) {
      round.elapsedMs += this.deps.options.tickMs;
      this.isCatchingUp ||= isSlow;
    } else if (leaderChosenThrough > 0) {
      this.isCatchingUp = isSlow || round === null;
      this.round = { slot: leaderChosenThrough, elapsedMs: 0 };
    }
  }

  /**
   * True if the state lags so far, in slots or in time, that clients should use another replica. Also true until a
   * leader has reported its progress.
   */
  get isFarBehind(): boolean {
    const { node, identity, stateManager } = this.deps;
    if (node.leader === identity.replicaId) return false;
    if (stateManager.snapshots.copying !== null || this.isManySlotsBehind) return true;
    return (
      this.isCatchingUp && this.slotsBehind(Math.max(this.leaderChosenThrough, this.round?.slot ?? 0)) > 0
    );
  }

  /** True if this replica's log and state would let it serve at once if it were elected. */
  get canLead(): boolean {
    const { node, logDriver, killedRoles } = this.deps;
    if (!logDriver.isWritable || node.rolledBack || killedRoles.size > 0) return false;
    // Before the first election, nobody is known to be ahead.
    const isBehind = this.round !== null && this.isFarBehind;
    return !isBehind && !this.isUnreadable && !this.isStateBehindLog;
  }

  /** 0 if it is unknown. */
  private get leaderChosenThrough(): Slot {
    const { node, identity } = this.deps;
    return node.leader === identity.replicaId ? node.chosenThrough : node.peerChosenThrough(node.leader);
  }

  private get isManySlotsBehind(): boolean {
    const { leaderChosenThrough, wasManySlotsBehind } = this;
    if (leaderChosenThrough === 0) return wasManySlotsBehind;
    return this.slotsBehind(leaderChosenThrough) > (wasManySlotsBehind ? CAUGHT_UP_SLOTS : FAR_BEHIND_SLOTS);
  }

  /** The number of slots by which the state lags behind `slot`. */
  slotsBehind(slot: Slot): number {
    return Math.max(0, slot - this.deps.ports.state.appliedThrough);
  }

  /** Why the replica serves no requests, or null if it does. */
  get refusal(): ServingRefusal | null {
    return this.deps.stateManager.trust.refusal;
  }

  /** Why this replica's own state cannot be read now, or null if it can. */
  get readRefusal(): ServingRefusal | null {
    return this.refusal ?? this.localReadRefusal;
  }

  /**
   * Why this replica serves no reads from its state, not even stale ones; null if it does.
   *
   * Rule: a client that gets responses without waiting for this state (see isApplied) cannot read here.
   * Why it matters: it would not see a change that was just acknowledged to it.
   */
  private get localReadRefusal(): ServingRefusal | null {
    if (this.deps.options.witness) return WITNESS_REFUSAL;
    // It may never learn a configuration, for instance if it is an initial member that was removed while offline.
    if (!this.deps.node.configurations.isBootstrapped)
      return unavailable('this replica has not joined a cluster yet');
    const isDown = this.deps.killedRoles.has('learner');
    return isDown ? unavailable('the learner of this replica is down') : null;
  }

  /**
   * True if a response that depends on the slot need not wait any longer. A replica that is joining, or returning after
   * a long absence, is so far behind that no response should wait for it.
   */
  isApplied(slot: Slot): boolean {
    const behind = this.slotsBehind(slot);
    return behind === 0 || behind > FAR_BEHIND_SLOTS || this.isUnreadable;
  }

  /** True if this replica's state cannot be read at all, not even by stale reads. */
  private get isUnreadable(): boolean {
    const { options, stateManager, killedRoles } = this.deps;
    return (
      (options.witness ?? false) || stateManager.trust.unusableReason !== '' || killedRoles.has('learner')
    );
  }

  get isStateBehindLog(): boolean {
    return this.deps.stateManager.isBehindLog;
  }

  get whyReplayWaits(): string {
    return this.deps.stateManager.logKeeper.whyReplayWaits;
  }

  /** False until the other replicas have confirmed this one's state (S12). Until then, it serves only stale reads. */
  get isConfirmed(): boolean {
    return this.deps.stateManager.trust.isConfirmed;
  }
}

function unavailable(message: string): ServingRefusal {
  return { code: 'KVD_UNAVAILABLE', message };
}
