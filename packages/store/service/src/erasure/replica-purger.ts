/**
 * This replica's part in a purge round (docs/internals/ERASURE.md). For the leader's target, it has the log truncated,
 * waits until the state has vacuumed the erased values, and then has the host rewrite the files.
 *
 * Rule: the files are rewritten only after the erased values are deleted from both the log and the state on disk.
 * Why it matters: a rewrite removes only deleted records, and its success is reported as proof that the values are gone.
 */
import type { ReplicaId, Slot } from '@kvd/paxos';
import type { Revision } from '@kvd/store-protocol';
import type { LogHandle, RefusedSnapshot } from '@kvd/log-core';
import type { PurgeTarget, KvStateMachine } from '../ports.js';
import { type MessageOf, QUARANTINED_MAX } from '../peer-protocol.js';
import { LaggingPeers } from './lagging-peers.js';
import type { ReplicaPorts } from '../api.js';
import type { Trace } from '../log-events.js';
import { UnvacuumedSnapshotError } from './unvacuumed-snapshot-error.js';

/** An archiver that never catches up must not keep erased values in the files forever. */
const ARCHIVE_WAIT_MS_MAX = 10 * 60_000;
const RETRY_MS = 5_000;
/**
 * After sending a snapshot, the log is kept for this long, so that the receiver can fetch the slots that follow it.
 * This covers a receiver that has not reported its progress yet.
 */
const SNAPSHOT_GRACE_MS = 10_000;

export interface ReplicaPurgerDependencies {
  readonly log: LogHandle;
  readonly ports: Pick<ReplicaPorts, 'purger'>;
  /** Null on a witness, which has only its log to purge. */
  readonly state: Pick<KvStateMachine, 'erasures'> | null;
  readonly tracer: Trace;
  readonly activeArchiveNeedsFrom: () => Slot;
}

export class ReplicaPurger {
  readonly laggingPeers = new LaggingPeers();
  /** It is finished before a later target is adopted, so that new erasures cannot postpone earlier ones forever. */
  private target: PurgeTarget | null = null;
  private targetSinceTick = 0;
  private isRewriting = false;
  /** The revision of the last erasure for which this process has begun to rewrite the files. */
  private rewritingRevision: Revision = 0;
  /** Replaces the recorded revision once a peer has proven that wrong, until the next purge. */
  private correctedRevision: Revision | null = null;
  /** By peer, the id of its last snapshot that was refused although it includes all purged erasures. */
  private readonly refusedSnapshotIds = new Map<ReplicaId, number>();
  /** The last failure to rewrite the files, until an attempt succeeds. */
  private failure: { readonly message: string; readonly retryAtTick: number } | null = null;
  /** The snapshot that was sent last: its slot, and until when the log is kept for its receiver. */
  private sentSnapshot = { slot: 0, keepUntilTick: 0 };
  /** The last target for which `purge-delayed` was logged. */
  private delayedTarget: PurgeTarget | null = null;
  private ticks = 0;

  constructor(private readonly deps: ReplicaPurgerDependencies) {}

  /** The slot through which the log should be truncated regardless of its retention, or 0. */
  get truncateThrough(): Slot {
    return this.target === null || this.whyLogIsKept(this.target) !== '' ? 0 : this.target.slot;
  }

  /**
   * The revision of the last erasure that is purged, or is being purged.
   *
   * Rule: no record of a snapshot is written unless the snapshot has vacuumed that erasure. (E4)
   * Why it matters: the sender may lag behind. Its erased values would stay in the files even if the snapshot were then
   *   refused or vacuumed, because no erasure is purged twice.
   * Why safe: no rewrite begins while a snapshot is being received, so this value does not grow during a transfer.
   */
  get purgedRevision(): Revision {
    return (
      this.correctedRevision ?? Math.max(this.deps.ports.purger?.purgedRevision ?? 0, this.rewritingRevision)
    );
  }

  /**
   * A state that had diverged before the purge may have supplied too high a revision, which no snapshot can satisfy.
   *
   * Rule: if two successive snapshots of one peer include all our truncated slots, the revision that the second has
   *   vacuumed is sufficient.
   * Why safe: every purged erasure is in a truncated slot, and slots do not depend on the state. The first snapshot
   *   shows that the peer had applied those erasures. The second was begun after that, so it has vacuumed them (E2).
   */
  onSnapshotRefused({ from, snapshotId, slot, error }: RefusedSnapshot): void {
    if (!(error instanceof UnvacuumedSnapshotError)) return;
    const previousId = this.refusedSnapshotIds.get(from) ?? Number.POSITIVE_INFINITY;
    this.refusedSnapshotIds.delete(from);
    if (slot < this.deps.log.slots.deletedThrough) return;
    if (snapshotId > previousId) this.correctedRevision = error.vacuumedRevision;
    else this.refusedSnapshotIds.set(from, snapshotId);
  }

  get status(): MessageOf<'purge-status'> {
    const { purgedThrough = 0, quarantined = [] } = this.deps.ports.purger ?? {};
    const omitted = quarantined.slice(QUARANTINED_MAX - 1);
    const named =
      omitted.length > 1
        ? [...quarantined.slice(0, QUARANTINED_MAX - 1), `and ${omitted.length} more`]
        : quarantined;
    return { type: 'purge-status', purgedThrough, waitingFor: this.waitingFor, quarantined: named };
  }

  onTarget(from: ReplicaId, { erasureId, slot }: PurgeTarget): void {
    const { log, ports } = this.deps;
    if (this.target === null) this.targetSinceTick = this.ticks;
    if (
      from === log.leadership.leader &&
      erasureId > (ports.purger?.purgedThrough ?? Number.POSITIVE_INFINITY)
    )
      this.target ??= { erasureId, slot };
  }

  tick(): void {
    const { options, slots, toTicks } = this.deps.log;
    this.ticks += 1;
    this.laggingPeers.tick(options.tickMs);
    const slot = slots.snapshotReceiverNeedsFrom;
    if (Number.isFinite(slot))
      this.sentSnapshot = { slot, keepUntilTick: this.ticks + toTicks(SNAPSHOT_GRACE_MS) };
    const { target, failure } = this;
    if (target === null || this.isRewriting || (failure !== null && this.ticks < failure.retryAtTick)) return;
    if (this.whyNotReady(target) === '') this.rewriteFiles(target);
    else this.logDelay(target);
  }

  /** Why the files cannot be rewritten for this target yet, or '' if they can. */
  whyNotReady(target: PurgeTarget): string {
    const { log, state } = this.deps;
    if (log.slots.hasFailed) return 'its log has failed';
    if (log.trust.refusal !== null) return 'its state is being repaired';
    // The snapshot may be older than the erasure.
    if (log.state.isReceivingSnapshot) return 'it is receiving a snapshot';
    // Even if the log is truncated, the archiver may need an earlier release's spool, which the rewrite deletes.
    if (this.isKeepingLogForArchive(target.slot)) return this.whyLogIsKept(target);
    if (log.slots.deletedThrough < target.slot) return this.whyNotTruncated(target);
    const isVacuumed = state === null || state.erasures.vacuumedThrough >= target.erasureId;
    return isVacuumed ? '' : 'the erased values are being deleted from its state';
  }

  private get waitingFor(): string {
    const { target, failure } = this;
    if (target === null) return '';
    if (failure !== null) return `its files could not be rewritten: ${failure.message}`;
    return (this.isRewriting ? '' : this.whyNotReady(target)) || 'its files are being rewritten';
  }

  private whyNotTruncated(target: PurgeTarget): string {
    if (this.deps.log.slots.chosenThrough < target.slot) return 'it is catching up';
    const reason = this.whyLogIsKept(target);
    if (reason !== '') return reason;
    return this.deps.log.slots.witnessBound < target.slot
      ? 'its log is kept until every voter has caught up, because the cluster has a witness'
      : 'its log is being truncated';
  }

  /** For which reader of the log the purge postpones the truncation, or '' if for none. */
  private whyLogIsKept({ slot }: PurgeTarget): string {
    if (this.isKeepingLogForArchive(slot)) return 'its log is kept until an archiver has saved it';
    const peer = this.laggingPeers.needing(slot);
    if (peer !== null)
      return `its log is kept for replica ${peer.id}, which is catching up (at slot ${peer.slot} of ${slot})`;
    const hasSentSnapshot = this.ticks < this.sentSnapshot.keepUntilTick && this.sentSnapshot.slot <= slot;
    return hasSentSnapshot ? 'its log is kept for a replica to which it has sent a snapshot' : '';
  }

  private logDelay(target: PurgeTarget): void {
    const { log, tracer } = this.deps;
    if (this.delayedTarget === target || log.slots.deletedThrough >= target.slot) return;
    const reason = this.whyLogIsKept(target);
    if (reason === '') return;
    this.delayedTarget = target;
    tracer.event('info', 'purge-delayed', { erasure: target.erasureId, reason });
  }

  /**
   * Rule: a purge waits, for a limited time, until every active archiver has saved the slots through its target. (E9)
   * Why: those slots also hold the recovery points of all other keys.
   */
  private isKeepingLogForArchive(slot: Slot): boolean {
    const { log, activeArchiveNeedsFrom } = this.deps;
    return (
      this.ticks < this.targetSinceTick + log.toTicks(ARCHIVE_WAIT_MS_MAX) && activeArchiveNeedsFrom() <= slot
    );
  }

  private rewriteFiles(target: PurgeTarget): void {
    const { log, ports, tracer } = this.deps;
    this.isRewriting = true;
    this.correctedRevision = null;
    this.refusedSnapshotIds.clear();
    this.rewritingRevision = this.deps.state?.erasures.list(target.erasureId - 1, 1)[0]?.revision ?? 0;
    ports.purger?.purge(target, (error) => {
      this.isRewriting = false;
      if (log.loop.phase === 'stopped') return;
      if (error === null) {
        this.target = null;
        this.failure = null;
        tracer.event('info', 'purged', { erasure: target.erasureId, quarantined: this.status.quarantined });
      } else {
        this.failure = { message: error.message, retryAtTick: this.ticks + log.toTicks(RETRY_MS) };
        // The cause may be a damaged slot, which a repair removes.
        log.slots.scrubSoon();
        tracer.event('warn', 'purge-failed', { erasure: target.erasureId, reason: error.message });
      }
    });
  }
}
