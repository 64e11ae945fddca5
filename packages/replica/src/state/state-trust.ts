/**
 * Whether this replica believes its own state, and what mends the state if not. All transitions are here;
 * StateKeeper carries out what they ask for.
 *
 *               it fails                      it is read and believed
 *     trusted ------------> reload --> reloading ---------------------> trusted
 *        |                     ^           |
 *        |         no snapshot |           | it cannot be read, or a peer is asked first
 *        |             came    |           v
 *        +----------------------------> fetch ------------------------> trusted
 *          a majority disagrees               a peer's snapshot is installed
 */
import type { ReplicaId, Slot } from '@kvd/paxos';

export type Trust =
  | {
      readonly type: 'trusted';
      /**
       * When the state was last read anew after a failure and believed; -Infinity: never, or a snapshot came
       * since.
       */
      readonly reloadedAtTick: number;
    }
  | {
      readonly type: 'distrusted';
      readonly reason: string;
      /** A majority has another state, or there is no majority. Reading the disk again does not change that. */
      readonly isContradicted: boolean;
      readonly repair: Repair;
    };

export type Repair =
  /**
   * Read the state again from disk. If `believes` is false, a peer is asked for its state before this one is
   * believed.
   */
  | { readonly type: 'reload'; readonly believes: boolean }
  /** The state is being read. */
  | { readonly type: 'reloading'; readonly believes: boolean }
  /** Take a snapshot from this peer; null or 0: from any. */
  | { readonly type: 'fetch'; readonly from: ReplicaId | null };

const FETCH: Repair = { type: 'fetch', from: null };

export class StateTrust {
  private now: Trust = { type: 'trusted', reloadedAtTick: Number.NEGATIVE_INFINITY };
  private ticks = 0;

  /**
   * @param trialTicks how long a state that was read anew has to do well before its next failure counts as a
   *   first one
   */
  constructor(private readonly trialTicks: number) {}

  tick(): void {
    this.ticks += 1;
  }

  get isTrusted(): boolean {
    return this.now.type === 'trusted';
  }

  /** Why the state is not believed; empty when it is. */
  get reason(): string {
    return this.now.type === 'trusted' ? '' : this.now.reason;
  }

  /** What is to be done next; null while the state is trusted. */
  get repair(): Repair | null {
    return this.now.type === 'trusted' ? null : this.now.repair;
  }

  /**
   * The state could not be read or written. It is opened anew before anything else, for after a failed write
   * no other write succeeds, not even that of a snapshot.
   *
   * A state that fails again soon is damaged where a reload does not look. Then a peer's state is asked for
   * first.
   */
  onFailure(reason: string, hasPeer: boolean): void {
    if (this.now.type === 'distrusted') return;
    const isRepeated = this.ticks - this.now.reloadedAtTick < this.trialTicks;
    const repair: Repair = { type: 'reload', believes: !(isRepeated && hasPeer) };
    this.now = { type: 'distrusted', reason, isContradicted: false, repair };
  }

  /** The hashes of the voters say that this state is wrong. (S12) */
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
   * Called after the state was read anew, or could not be. True: if it was read, it may be believed, and
   * onMended() follows. Otherwise a peer is asked next, if there is one, because damage on the disk stays.
   */
  onReloaded(hasPeer: boolean): boolean {
    if (this.now.type === 'trusted' || this.now.repair.type !== 'reloading') return false;
    const { believes } = this.now.repair;
    const staysAlone = !this.now.isContradicted && !hasPeer;
    this.now = { ...this.now, repair: staysAlone ? { type: 'reload', believes: true } : FETCH };
    return believes;
  }

  /**
   * The snapshot that was asked for did not come, or could not be installed. All replicas may be in trouble
   * at once, over disks that were full. Then nobody has a snapshot until one of them reads its own state
   * again.
   */
  onNoSnapshot(whileInstalling: boolean): void {
    if (this.now.type === 'trusted') return;
    const { isContradicted, repair } = this.now;
    if (isContradicted)
      this.now = { ...this.now, repair: whileInstalling ? { type: 'reload', believes: false } : FETCH };
    else if (repair.type === 'fetch') this.now = { ...this.now, repair: { type: 'reload', believes: true } };
  }

  /** Called when the state is believed again, as read from disk or from a peer's snapshot. */
  onMended(how: 'reload' | 'snapshot'): void {
    this.now = {
      type: 'trusted',
      reloadedAtTick: how === 'reload' ? this.ticks : Number.NEGATIVE_INFINITY,
    };
  }
}

// How far this replica certainly has the chosen slots on its disk.

/**
 * The last slot through which every value is on disk, in the state or in the log.
 *
 * A state that is not trusted counts for nothing, whatever it says. The log alone is enough where nothing was
 * cut from it that the state lacks.
 */
export function durableThrough(
  isTrusted: boolean,
  state: { readonly durableThrough: Slot },
  log: { readonly chosenThrough: Slot; readonly cutThrough: Slot },
): Slot {
  const inState = isTrusted ? state.durableThrough : 0;
  return inState >= log.cutThrough ? log.chosenThrough : Math.min(inState, log.chosenThrough);
}
