/**
 * Tracks whether the other replicas have confirmed this replica's state (safety rule S12 of PROTOCOL.md). Only a
 * confirmed state is served.
 *
 *                       a comparison covers its log                   digests differ
 *     unconfirmed ------------------------------------> confirmed ----------------------> contested
 *          ^                                                ^                               |   |
 *          |                                                '-------------------------------'   | the majority has
 *          |        a peer's snapshot is installed              it matches the majority         | another state
 *          '------------------------------------------------------------------- overruled <-----'
 *
 * Rule: a replica that starts with a log is unconfirmed until a comparison has covered all of that log.
 * Why it matters: directories that were restored from different moments break the assumptions of Paxos, and no later
 *   message reveals that they have different values in the same slot.
 *
 * Rule: a contest ends only when this state matches a majority's in all that is disputed.
 * Why it matters: the replica that differs may leave, and a hash of the contents may fail or be dropped from the program.
 *   The remaining digests then agree, although the states still differ.
 * Persists: both that there is a contest, and that it is about the contents. An overruled replica restarts as contested.
 */
import type { Slot } from '@kvd/paxos';
import type { StateFlag } from '../ports.js';
import type { StateDigest } from './digest-voting.js';

export interface Contest {
  /** The states differed after this slot. */
  readonly slot: Slot;
  /** True if agreement on the history is not enough to end the contest. */
  readonly isAboutContents: boolean;
}

type ConfirmationState =
  | { readonly type: 'confirmed' }
  /** A comparison must reach the slot `through`. */
  | { readonly type: 'unconfirmed'; readonly through: Slot }
  | { readonly type: 'contested'; readonly contest: Contest; readonly through: Slot }
  | { readonly type: 'overruled' };

export interface ConfirmationPorts {
  hasFlag(flag: StateFlag): boolean;
  setFlag(flag: StateFlag, value: boolean): void;
  onContested(slot: Slot): void;
}

export class Confirmation {
  private state: ConfirmationState = { type: 'confirmed' };

  /** @param through the last chosen slot with which the replica starts, or 0 if it has no state to confirm */
  constructor(
    private readonly ports: ConfirmationPorts,
    through: Slot,
  ) {
    if (ports.hasFlag('state-contested')) {
      const contest = { slot: through, isAboutContents: ports.hasFlag('contents-contested') };
      this.state = { type: 'contested', contest, through };
    } else if (through > 0) this.state = { type: 'unconfirmed', through };
  }

  get isConfirmed(): boolean {
    return this.state.type === 'confirmed';
  }

  get contest(): Contest | null {
    return this.state.type === 'contested' ? this.state.contest : null;
  }

  /** A comparison at an earlier slot cannot confirm the state. */
  get awaitedSlot(): Slot {
    const { state } = this;
    return state.type === 'unconfirmed' || state.type === 'contested' ? state.through : 0;
  }

  /** False if the digest says nothing about what is disputed. It then is no vote, and confirms nothing. */
  isDecisive(digest: StateDigest): boolean {
    return digest.contents !== null || this.contest?.isAboutContents !== true;
  }

  onContested(contest: Contest): void {
    const { state } = this;
    if (state.type === 'overruled') return;
    if (state.type !== 'contested') {
      this.ports.onContested(contest.slot);
      this.state = { type: 'contested', contest, through: Math.max(this.awaitedSlot, contest.slot) };
    } else if (contest.isAboutContents && !state.contest.isAboutContents)
      this.state = { ...state, contest: { ...state.contest, isAboutContents: true } };
    else return;
    this.persist(contest.isAboutContents);
  }

  onOverruled(isAboutContents: boolean): void {
    this.state = { type: 'overruled' };
    this.persist(isAboutContents);
  }

  /** The leader's digest at the slot, which no voter contradicts, does not conflict with this state. */
  onUncontested(slot: Slot): void {
    if (this.state.type === 'unconfirmed' && slot >= this.state.through) this.state = { type: 'confirmed' };
  }

  /** The majority's digest at the slot does not conflict with this replica's `own`. */
  onMajority(slot: Slot, own: StateDigest, majority: StateDigest): void {
    const { state } = this;
    if (state.type !== 'contested') return this.onUncontested(slot);
    if (slot < state.through || !this.isDecisive(own) || !this.isDecisive(majority)) return;
    this.state = { type: 'confirmed' };
    this.clearFlags();
  }

  /** A peer's snapshot has replaced a state that had diverged. The log above it, through `through`, is still this replica's own. */
  onRepaired(through: Slot): void {
    const { state } = this;
    if (state.type === 'contested') this.state = { ...state, through };
    else {
      this.state = { type: 'unconfirmed', through };
      this.clearFlags();
    }
  }

  /** In this order, a crash never leaves a contest that seems to be about less than it is. */
  private persist(isAboutContents: boolean): void {
    if (isAboutContents) this.ports.setFlag('contents-contested', true);
    this.ports.setFlag('state-contested', true);
  }

  private clearFlags(): void {
    this.ports.setFlag('state-contested', false);
    this.ports.setFlag('contents-contested', false);
  }
}
