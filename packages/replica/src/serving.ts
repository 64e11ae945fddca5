/** What this replica can serve at the moment, and why not. */
import type { Slot } from '@kvd/paxos';
import type { Ground } from './ground.js';
import type { StateKeeper } from './state/state-keeper.js';

/** A replica that lacks more slots than this does not keep up: a leader proposes at most alpha slots ahead. */
const FAR_BEHIND_SLOTS = 1_024;
/** It keeps up again when it lacks no more than this. */
const NEAR_SLOTS = 512;

/** Why a replica serves nothing, or not from its state. */
export interface ServingRefusal {
  readonly code: 'KVD_STATE_DIVERGED' | 'KVD_UNAVAILABLE';
  readonly message: string;
}

export class Serving {
  private wasFarBehind = true;

  constructor(private readonly replica: Ground & { readonly keeper: StateKeeper }) {}

  tick(): void {
    this.wasFarBehind = this.isFarBehind;
  }

  /** Does the state lack so much that nobody should wait for it? True until a leader has told how far it is. */
  get isFarBehind(): boolean {
    const { node, identity } = this.replica;
    if (node.leader === identity.replicaId) return false;
    const chosenThrough = node.peerChosenThrough(node.leader);
    if (chosenThrough === 0) return this.wasFarBehind;
    return this.behind(chosenThrough) > (this.wasFarBehind ? NEAR_SLOTS : FAR_BEHIND_SLOTS);
  }

  /** How many slots the state lacks of these. */
  behind(slot: Slot): number {
    return Math.max(0, slot - this.replica.ports.state.appliedThrough);
  }

  /** Why the replica answers nothing; null: it does answer. */
  get refusal(): ServingRefusal | null {
    const { trouble } = this.replica.keeper;
    return trouble === '' ? null : { code: 'KVD_STATE_DIVERGED', message: trouble };
  }

  /**
   * Why this replica answers no reads from its state, not even old ones, and takes no watches; null: it does.
   *
   * Rule: who gets answers without waiting for this state (see isApplied) cannot read or watch here.
   * Why it matters: a watch could begin below a compaction that was just answered.
   */
  get staleRefusal(): ServingRefusal | null {
    if (this.replica.options.witness) return unavailable('a witness keeps no state');
    // It may never learn one, for instance a founder that was removed while it was away.
    if (!this.replica.node.history.founded) return unavailable('this replica knows no cluster yet');
    const isDown = this.replica.down.has('learner');
    return isDown ? unavailable('the learner of this replica is down') : null;
  }

  /**
   * True if an answer that depends on the slot need not wait any more. A replica that joins, or comes back after
   * a while, is so far behind that nobody should wait for it.
   */
  isApplied(slot: Slot): boolean {
    const behind = this.behind(slot);
    return behind === 0 || behind > FAR_BEHIND_SLOTS || this.isUnreadable;
  }

  /** True if nobody can read the state of this replica, not even an old one. */
  private get isUnreadable(): boolean {
    const { options, keeper, down } = this.replica;
    return (options.witness ?? false) || keeper.trouble !== '' || down.has('learner');
  }

  /**
   * Can the missing part of the state only come from a peer, because it is cut from the log? A witness has no
   * state.
   */
  get isStateBehindLog(): boolean {
    const { options, ports, driver } = this.replica;
    return !options.witness && ports.state.appliedThrough < driver.cutThrough;
  }
}

function unavailable(message: string): ServingRefusal {
  return { code: 'KVD_UNAVAILABLE', message };
}
