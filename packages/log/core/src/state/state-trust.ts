/**
 * Tracks whether this replica trusts its own state (the data that results from applying the log). The state
 * is distrusted when it fails (it cannot be read or written), or has diverged (its hash differs from the
 * majority's). There are two repairs: reload the state from disk, or fetch a peer's snapshot. This class only decides
 * which repair comes next; `StateManager` performs it.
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
      readonly hasDiverged: boolean;
      readonly repair: StateRepair;
    };

export type StateRepair =
  /**
   * Reload the state from disk. If `trustsReload` is false, the reload only reopens the store so that it accepts
   * writes, and a peer's snapshot is requested next.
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

  /** @param probationTicks if the state fails again within this many ticks of a reload, another reload is not enough */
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
   * Called when the state could not be read or written. The repair always starts with a reload, which reopens
   * the store: after a failed write, no other write succeeds, not even that of a snapshot.
   *
   * A state that fails again soon has damage that a reload does not detect, so a peer's snapshot is preferred.
   * @param hasPeer true if a connected peer may have a snapshot to offer
   */
  onFailure(reason: string, hasPeer: boolean): void {
    if (this.current.type === 'distrusted') return;
    const failedDuringProbation = this.ticks - this.current.reloadedAtTick < this.probationTicks;
    const repair: StateRepair = { type: 'reload', trustsReload: !(failedDuringProbation && hasPeer) };
    this.current = { type: 'distrusted', reason, hasDiverged: false, repair };
  }

  /**
   * Called when the voters' state hashes show that this state is wrong. (Safety rule S12 of PROTOCOL.md: equal logs
   * give equal states.) `from` is the peer to ask for a snapshot, or null for any peer.
   */
  onDiverged(reason: string, from: ReplicaId | null): void {
    if (this.current.type === 'distrusted') return;
    this.current = { type: 'distrusted', reason, hasDiverged: true, repair: { type: 'fetch', from } };
  }

  onReloadBegun(): void {
    if (this.current.type === 'distrusted' && this.current.repair.type === 'reload')
      this.current = { ...this.current, repair: { ...this.current.repair, type: 'reloading' } };
  }

  /** Called when chaos testing killed the Paxos learner role during a reload. The reload must be repeated. */
  onReloadInterrupted(): void {
    if (this.current.type === 'distrusted' && this.current.repair.type === 'reloading')
      this.current = { ...this.current, repair: { ...this.current.repair, type: 'reload' } };
  }

  /**
   * Called after a reload, whether or not it succeeded. Returns true if a successful reload is enough, in which case
   * the caller calls onRepaired().
   *
   * In case onRepaired() is not called, this also sets the next repair. That is a peer's snapshot, because damage on
   * the disk persists. Only a failed state with no peer to ask is reloaded again.
   */
  onReloaded(hasPeer: boolean): boolean {
    if (this.current.type === 'trusted' || this.current.repair.type !== 'reloading') return false;
    const { trustsReload } = this.current.repair;
    const mustRetryLocally = !this.current.hasDiverged && !hasPeer;
    this.current = {
      ...this.current,
      repair: mustRetryLocally ? { type: 'reload', trustsReload: true } : FETCH,
    };
    return trustsReload;
  }

  /**
   * Called when the requested snapshot did not arrive, or could not be installed (`whileInstalling`).
   *
   * A failed state falls back to a reload. All replicas may have failed at once, because their disks were full, and
   * then none has a snapshot until one of them reloads its own state. A diverged state can only fetch again, after
   * reopening the store if the installation failed.
   */
  onNoSnapshot(whileInstalling: boolean): void {
    if (this.current.type === 'trusted') return;
    const { hasDiverged, repair } = this.current;
    if (hasDiverged)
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
