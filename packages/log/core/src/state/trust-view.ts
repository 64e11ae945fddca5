/** Derives from the current value of the table in state-trust.ts what may be done with the state. It changes nothing. */
import type { Slot } from '@kvd/paxos';
import type { LogTrust, ServingRefusal } from '../handle.js';
import type { ApplyError } from './apply-failure.js';
import type { Divergence, StateDigest } from './digest-voting.js';
import { type Contest, type StateRepair, type StateTrust, STUCK_ATTEMPTS } from './state-trust.js';

export class TrustView implements LogTrust {
  constructor(
    public current: StateTrust,
    private readonly state: { readonly appliedThrough: Slot },
  ) {}

  // What a service reads. LogTrust describes these.

  get refusal(): ServingRefusal | null {
    const { unusableReason } = this;
    return unusableReason === '' ? null : { code: 'KVD_STATE_DIVERGED', message: unusableReason };
  }

  get isConfirmed(): boolean {
    return this.areDigestsConfirmed && this.current.contestedIndex === null;
  }

  get mayServe(): boolean {
    return this.isConfirmed && this.isTrusted && this.stuckOn === null;
  }

  get isDisputed(): boolean {
    return this.hasDiverged || this.contest !== null || this.current.contestedIndex !== null;
  }

  get isLogConfirmed(): boolean {
    return this.areDigestsConfirmed && !this.hasDiverged;
  }

  get mayShareLog(): boolean {
    return this.isConfirmed && !this.isDisputed;
  }

  get isCopy(): boolean {
    return this.current.isCopy;
  }

  get agreedIndex(): number {
    return this.current.agreedIndex;
  }

  // Health

  get isTrusted(): boolean {
    return this.current.health.type === 'trusted';
  }

  /** Why the state is not trusted, or '' if it is. */
  get distrustReason(): string {
    const { health } = this.current;
    return health.type === 'trusted' ? '' : health.reason;
  }

  /** Why the state serves nothing, or '' if it is healthy. */
  get unusableReason(): string {
    const { stuckOn } = this;
    // Also applies while a stuck replica retries, so that it does not briefly appear ready.
    if (stuckOn !== null) return `it is stuck: ${stuckOn.message} repeatedly; see docs/guide/BACKUP.md`;
    return this.distrustReason;
  }

  /** The latest failure at a slot that has thrown repeatedly and is still not applied, or null if there is none. */
  get stuckOn(): ApplyError | null {
    const { applyFailure } = this.current;
    if (applyFailure === null || applyFailure.attempts < STUCK_ATTEMPTS) return null;
    return this.state.appliedThrough < applyFailure.error.failure.slot ? applyFailure.error : null;
  }

  /** What is to be done next; null while the state is trusted. */
  get repair(): StateRepair | null {
    const { health } = this.current;
    return health.type === 'trusted' ? null : health.repair;
  }

  /** True while the state is being read from disk, or chaos testing has dropped it. */
  get isOffline(): boolean {
    return this.current.isLearnerDown || this.repair?.type === 'reloading';
  }

  /** The divergence that a peer's snapshot has yet to repair, or null if there is none. */
  get divergence(): Divergence | null {
    const { health } = this.current;
    return health.type === 'trusted' ? null : health.divergence;
  }

  /** True if that divergence may be in the log too, and not only in the state. */
  get isLogSuspect(): boolean {
    return this.divergence?.isLogIntact === false;
  }

  private get hasDiverged(): boolean {
    return this.divergence !== null || this.current.logDivergedThrough !== null;
  }

  // Comparisons

  /** Unlike `isConfirmed`, this leaves out what the service itself compares. */
  get areDigestsConfirmed(): boolean {
    return this.current.confirmation.type === 'confirmed';
  }

  get contest(): Contest | null {
    const { confirmation } = this.current;
    return confirmation.type === 'contested' ? confirmation.contest : null;
  }

  /** A comparison at an earlier slot cannot confirm the state. */
  get awaitedSlot(): Slot {
    const { confirmation } = this.current;
    return confirmation.type === 'unconfirmed' || confirmation.type === 'contested'
      ? confirmation.through
      : 0;
  }

  /** False if the digest says nothing about what is disputed. It then is no vote, and confirms nothing. */
  isDecisive(digest: StateDigest): boolean {
    return digest.contents !== null || this.contest?.isAboutContents !== true;
  }

  /** True if a majority has agreed with this state at the slot or a later one. */
  isAgreed(slot: Slot): boolean {
    return slot <= this.current.agreedThrough;
  }
}
