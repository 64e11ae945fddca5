/**
 * Tracks whether this replica trusts its own state, and how the state is to be repaired if not. All transitions are
 * here; `StateManager` executes the repairs that they call for.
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

export type TrustState =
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
      readonly repair: StateRepair;
    };

export type StateRepair =
  /**
   * Reload the state from disk. If `trustsReload` is false, a snapshot is requested from a peer before this state is
   * trusted.
   */
  | { readonly type: 'reload'; readonly trustsReload: boolean }
  /** The state is being read. */
  | { readonly type: 'reloading'; readonly trustsReload: boolean }
  /** Fetch a snapshot from this peer, or from any peer if null or 0. */
  | { readonly type: 'fetch'; readonly from: ReplicaId | null };

const FETCH: StateRepair = { type: 'fetch', from: null };

export class StateTrust {
  private current: TrustState = { type: 'trusted', reloadedAtTick: Number.NEGATIVE_INFINITY };
  private ticks = 0;

  /** @param probationTicks how long a reloaded state must work before its next failure counts as a first failure */
  constructor(private readonly probationTicks: number) {}

  tick(): void {
    this.ticks += 1;
  }

  get isTrusted(): boolean {
    return this.current.type === 'trusted';
  }

  /** Why the state is not trusted, or '' if it is. */
  get reason(): string {
    return this.current.type === 'trusted' ? '' : this.current.reason;
  }

  /** What is to be done next; null while the state is trusted. */
  get repair(): StateRepair | null {
    return this.current.type === 'trusted' ? null : this.current.repair;
  }

  /**
   * Called when the state could not be read or written. It is reopened before anything else, because after a failed
   * write no other write succeeds, not even that of a snapshot.
   *
   * A state that fails again soon has damage that a reload does not detect. A peer's snapshot is then requested first.
   */
  onFailure(reason: string, hasPeer: boolean): void {
    if (this.current.type === 'distrusted') return;
    const isRepeated = this.ticks - this.current.reloadedAtTick < this.probationTicks;
    const repair: StateRepair = { type: 'reload', trustsReload: !(isRepeated && hasPeer) };
    this.current = { type: 'distrusted', reason, isContradicted: false, repair };
  }

  /** The voters' hashes show that this state is wrong. (S12) */
  onContradicted(reason: string, from: ReplicaId | null): void {
    if (this.current.type === 'distrusted') return;
    this.current = { type: 'distrusted', reason, isContradicted: true, repair: { type: 'fetch', from } };
  }

  onReloadBegun(): void {
    if (this.current.type === 'distrusted' && this.current.repair.type === 'reload')
      this.current = { ...this.current, repair: { ...this.current.repair, type: 'reloading' } };
  }

  /** Called when the learner was killed during a reload. */
  onReloadInterrupted(): void {
    if (this.current.type === 'distrusted' && this.current.repair.type === 'reloading')
      this.current = { ...this.current, repair: { ...this.current.repair, type: 'reload' } };
  }

  /**
   * Called after a reload, whether or not it succeeded. Returns true if the state may be trusted provided that it was
   * read, and onRepaired() then follows. Otherwise a peer is asked next, if there is one, because damage on the disk
   * persists.
   */
  onReloaded(hasPeer: boolean): boolean {
    if (this.current.type === 'trusted' || this.current.repair.type !== 'reloading') return false;
    const { trustsReload } = this.current.repair;
    const mustRetryLocally = !this.current.isContradicted && !hasPeer;
    this.current = {
      ...this.current,
      repair: mustRetryLocally ? { type: 'reload', trustsReload: true } : FETCH,
    };
    return trustsReload;
  }

  /**
   * Called when the requested snapshot did not arrive, or could not be installed. All replicas may have failed at once,
   * because their disks were full. Then none has a snapshot until one of them reloads its own state.
   */
  onNoSnapshot(whileInstalling: boolean): void {
    if (this.current.type === 'trusted') return;
    const { isContradicted, repair } = this.current;
    if (isContradicted)
      this.current = {
        ...this.current,
        repair: whileInstalling ? { type: 'reload', trustsReload: false } : FETCH,
      };
    else if (repair.type === 'fetch')
      this.current = { ...this.current, repair: { type: 'reload', trustsReload: true } };
  }

  /** Called when the state is trusted again, after a reload from disk or a peer's snapshot. */
  onRepaired(how: 'reload' | 'snapshot'): void {
    this.current = {
      type: 'trusted',
      reloadedAtTick: how === 'reload' ? this.ticks : Number.NEGATIVE_INFINITY,
    };
  }
}
