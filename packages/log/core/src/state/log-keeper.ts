/**
 * Keeps the log in step with the state: it truncates behind snapshots, continues the log from a peer's snapshot,
 * and reports history that is lost. The rules are S9 and S10 of PROTOCOL.md, and L14 to L16 of WAL.md.
 */
import type { ConfigurationAt, RecoveredLog, ReplicaId, Slot } from '@kvd/paxos';
import type { MembershipManager } from '../membership/membership.js';
import type { ReplicaContext } from '../replica-context.js';
import type { Applier } from './applier.js';
import type { TrustKeeper } from './trust-keeper.js';
import type { LogRepairer } from '../log/log-repairer.js';
import { LogTruncator, MARK_HISTORY_MS } from '../log/log-truncator.js';
import type { Retention } from '../log/retention.js';

export interface LogKeeperDependencies
  extends Pick<
    ReplicaContext,
    'options' | 'ports' | 'service' | 'tracer' | 'node' | 'logDriver' | 'toTicks'
  > {
  readonly membership: Pick<MembershipManager, 'heldThrough' | 'progress' | 'wantsProposalPause'>;
  readonly repairer: Pick<LogRepairer, 'lostThrough'>;
  readonly applier: Pick<Applier, 'damage' | 'isTakingSnapshot'>;
  readonly trust: Pick<TrustKeeper, 'current' | 'dispatch'>;
  readonly retention: Retention;
  /** The first slot that a peer which is receiving a snapshot will need next. */
  readonly snapshotNeedsFrom: () => Slot;
}

export class LogKeeper {
  readonly truncator: LogTruncator;

  constructor(private readonly deps: LogKeeperDependencies) {
    const { state, log } = deps.ports;
    this.truncator = new LogTruncator(
      deps.options.snapshotSlots,
      deps.toTicks(MARK_HISTORY_MS),
      state,
      deps.node,
      deps.logDriver,
      deps.retention,
      {
        snapshotNeedsFrom: deps.snapshotNeedsFrom,
        heldThrough: () => deps.membership.heldThrough,
        quorumDurableThrough: () => deps.membership.progress.quorumDurableThrough,
        serviceTruncatesThrough: () => deps.service.truncateThrough?.() ?? 0,
        lostThrough: () => deps.repairer.lostThrough,
        divergedThrough: () => deps.trust.current.logDivergedThrough,
        markHistory: (slot) => log.maintenance?.markHistory(slot),
      },
    );
  }

  /** Called only while both the state and the log are healthy. */
  tick(): void {
    this.truncator.tick();
    this.coverLostSlots();
    this.forgetDivergedLog();
  }

  /** Which damaged command the replay needs next, and what the operator can do, or '' if there is none. */
  get whyReplayWaits(): string {
    const { damage } = this.deps.applier;
    if (damage === null) return '';
    const { index, appliedThrough } = this.deps.ports.state;
    const next =
      index === undefined ? `slot ${appliedThrough + 1}` : `the commands from index ${index + 1} on`;
    return `its state needs ${next}, but ${damage.message}. Start any member that is down. If none has a copy or a later snapshot, ${this.deps.service.hints.howToRecover}`;
  }

  /** True while a start would need this slot: as a vote, or to replay it. */
  isNeeded(slot: Slot): boolean {
    const inState = this.deps.options.witness === true ? slot : this.deps.ports.state.durableThrough;
    return slot > Math.min(this.truncator.historyThrough, inState);
  }

  /**
   * Called at startup. Installing a snapshot first replaces the state and then truncates the log. After a crash between
   * the two steps, the state is ahead of the log, and this performs the second step. (S10)
   */
  finishInstall(recovered: RecoveredLog): void {
    const { appliedThrough: slot, configurations } = this.deps.ports.state;
    if (slot > recovered.chosenThrough) this.continueLogFrom(slot, configurations);
  }

  /** Called when a peer's snapshot is on disk. */
  continueLogFrom(slot: Slot, configurations: readonly ConfigurationAt[], from?: ReplicaId): void {
    const { truncator } = this;
    const { node } = this.deps;
    const { chosenThrough } = node;
    const keepsHistory = this.deps.options.witness !== true && truncator.keepsHistory(slot);
    if (keepsHistory && slot > chosenThrough)
      this.deps.tracer.event('warn', 'log-gap', { slot: chosenThrough + 1, throughSlot: slot });
    // A log that has readers loses its history only if that has diverged.
    if (!keepsHistory && truncator.hasReadHistory)
      this.reportLoss(
        truncator.deletedThrough + 1,
        Math.min(slot, chosenThrough),
        `the history through slot ${slot} was deleted, because it differed from the majority's`,
      );
    node.step({ type: 'snapshot-installed', slot, configurations, from, keepsHistory });
  }

  /** No member has a copy of these damaged slots. */
  onSlotsLost(slot: Slot, throughSlot: Slot, reason: string): void {
    const consequence =
      slot > this.deps.ports.state.appliedThrough && this.whyReplayWaits !== ''
        ? `The replica serves nothing: ${this.whyReplayWaits}`
        : 'The state is intact, and all other history stays readable. Take a backup';
    const slots = slot === throughSlot ? `slot ${slot}` : `slots ${slot} to ${throughSlot}`;
    this.reportLoss(
      slot,
      throughSlot,
      `no member had a copy of ${slots} of the log (${reason}). ${consequence}`,
    );
  }

  private reportLoss(slot: Slot, throughSlot: Slot, reason: string): void {
    this.deps.tracer.event('error', 'log-history-lost', { slot, throughSlot, reason });
    this.deps.ports.listeners?.onHistoryLost?.(reason);
  }

  /** Makes the lost slots history, and has a snapshot cover them, so that no start and no peer needs them. */
  private coverLostSlots(): void {
    const { lostThrough } = this.deps.repairer;
    if (lostThrough === 0) return;
    const isErasing = (this.deps.service.truncateThrough?.() ?? 0) > 0;
    // An erasure truncates them, which takes alpha further slots (S9).
    const needed = lostThrough + (isErasing ? this.deps.node.configurations.alpha : 0);
    const { appliedThrough, durableThrough: snapshotSlot } = this.deps.ports.state;
    if (isErasing || this.truncator.historyThrough < lostThrough) this.proposeNoopsAfter(lostThrough);
    if (snapshotSlot < needed && appliedThrough >= needed && !this.deps.applier.isTakingSnapshot)
      this.deps.service.onSnapshotWanted?.();
  }

  private forgetDivergedLog(): void {
    const { trust, logDriver } = this.deps;
    const { logDivergedThrough } = trust.current;
    if (logDivergedThrough === null || logDriver.deletedThrough < logDivergedThrough) return;
    try {
      trust.dispatch({ type: 'diverged-log-deleted' });
    } catch {
      // The next tick tries again.
    }
  }

  /** See LogSlots. */
  proposeNoopsAfter(slot: Slot): void {
    const { node, options } = this.deps;
    const lastSlot = slot + node.configurations.alpha;
    while (
      node.proposedThrough < lastSlot &&
      node.proposedThrough - node.chosenThrough < options.inFlightSlots / 2 &&
      node.canPropose &&
      !this.deps.membership.wantsProposalPause
    )
      node.propose({ type: 'noop' });
  }
}
