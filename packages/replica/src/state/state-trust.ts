/**
 * Tracks whether this replica trusts its own state, and how the state is to be repaired if not. All transitions are
 * here; `StateKeeper` executes the repairs that they call for.
 *
 *               it fails                      it is read and trusted
 *     trusted ------------> reload --> reloading ---------------------> trusted
 *        |                     ^           |
 *        |         no snapshot |           | it cannot be read, or a peer is asked first
 *        |             arrived |           v
 *        +----------------------------> fetch ------------------------> trusted
 *          a majority disagrees               a peer's snapshot is installed
 */
import type { ReplicaId } from '@kvd/paxos';

export type Trust =
  | {
      readonly type: 'trusted';
      /**
       * When the state was last reloaded after a failure and trusted again; -Infinity if never, or if a snapshot was
       * installed since.
       */
      readonly reloadedAtTick: number;
    }
  | {
      readonly type: 'distrusted';
      readonly reason: string;
      /**
       * True if a majority has a different state, or there is no majority. Reloading from disk does not change that.
       */
      readonly isContradicted: boolean;
      readonly repair: Repair;
    };

export type Repair =
  /**
   * Reload the state from disk. If `believes` is false, a snapshot is requested from a peer before this state is
   * trusted.
   */
  | { readonly type: 'reload'; readonly believes: boolean }
  /** The state is being read. */
  | { readonly type: 'reloading'; readonly believes: boolean }
  /** Fetch a snapshot from this peer, or from any peer if null or 0. */
  | { readonly type: 'fetch'; readonly from: ReplicaId | null };

const FETCH: Repair = { type: 'fetch', from: null };

export class StateTrust {
  private now: Trust = { type: 'trusted', reloadedAtTick: Number.NEGATIVE_INFINITY };
  private ticks = 0;

  /** @param probationTicks how long a reloaded state must work before its next failure counts as a first failure */
  constructor(private readonly probationTicks: number) {}

  tick(): void {
    this.ticks += 1;
  }

  get isTrusted(): boolean {
    return this.now.type === 'trusted';
  }

  /** Why the state is not trusted, or '' if it is. */
  get reason(): string {
    return this.now.type === 'trusted' ? '' : this.now.reason;
  }

  /** What is to be done next; null while the state is trusted. */
  get repair(): Repair | null {
    return this.now.type === 'trusted' ? null : this.now.repair;
  }

  /**
   * Called when the state could not be read or written. It is reopened before anything else, because after a failed
   * write no other write succeeds, not even that of a snapshot.
   *
   * A state that fails again soon has damage that a reload does not detect. A peer's snapshot is then requested first.
   */
  onFailure(reason: string, hasPeer: boolean): void {
    if (this.now.type === 'distrusted') return;
    const isRepeated = this.ticks - this.now.reloadedAtTick < this.probationTicks;
    const repair: Repair = { type: 'reload', believes: !(isRepeated && hasPeer) };
    this.now = { type: 'distrusted', reason, isContradicted: false, repair };
  }

  /** The voters' hashes show that this state is wrong. (S12) */
  onContradicted(reason: string, from: ReplicaId | null): void {
    if (this.now.type === 'distrusted') return;
    this.now = { type: 'distrusted', reason, isContradicted: true, repair: { type: 'fetch', from } };
  }

  onReloadBegun(): void {
    if (this.now.type === 'distrusted' && this.now.repair.type === 'reload')
      this.now = { ...this.now, repair: { ...this.now.repair, type: 'reloading' } };
  }

  /** Called when the learner was killed during a reload. */
  onReloadInterrupted(): void {
    if (this.now.type === 'distrusted' && this.now.repair.type === 'reloading')
      this.now = { ...this.now, repair: { ...this.now.repair, type: 'reload' } };
  }

  /**
   * Called after a reload, whether or not it succeeded. Returns true if the state may be trusted provided that it was
   * read, and onMended() then follows. Otherwise a peer is asked next, if there is one, because damage on the disk
   * persists.
   */
  onReloaded(hasPeer: boolean): boolean {
    if (this.now.type === 'trusted' || this.now.repair.type !== 'reloading') return false;
    const { believes } = this.now.repair;
    const staysAlone = !this.now.isContradicted && !hasPeer;
    this.now = { ...this.now, repair: staysAlone ? { type: 'reload', believes: true } : FETCH };
    return believes;
  }

  /**
   * Called when the requested snapshot did not arrive, or could not be installed. All replicas may have failed at once,
   * because their disks were full. Then none has a snapshot until one of them reloads its own state.
   */
  onNoSnapshot(whileInstalling: boolean): void {
    if (this.now.type === 'trusted') return;
    const { isContradicted, repair } = this.now;
    if (isContradicted)
      this.now = { ...this.now, repair: whileInstalling ? { type: 'reload', believes: false } : FETCH };
    else if (repair.type === 'fetch') this.now = { ...this.now, repair: { type: 'reload', believes: true } };
  }

  /** Called when the state is trusted again, after a reload from disk or a peer's snapshot. */
  onMended(how: 'reload' | 'snapshot'): void {
    this.now = {
      type: 'trusted',
      reloadedAtTick: how === 'reload' ? this.ticks : Number.NEGATIVE_INFINITY,
    };
  }
}
