/**
 * Point-in-time recovery: installs a base backup (a full copy of the state) and replays the archived log up to the
 * recovery target, which is a revision or a slot. The state is verified against the replicas' state hashes wherever the
 * log records one. If the log has no hash at the target itself, the replay continues in memory to the next hash, and
 * those extra changes are then discarded.
 *
 * The log has items of three types: `entry` (a slot and its batch of commands), `state` (a replica's state hash after a
 * slot), and `origin` (the replica that sent the items that follow). Applying an entry changes only memory. A flush
 * writes the changes to disk, and `state.reload()` returns to the last flush.
 */
import {
  type ArchiveDirectory,
  ArchiveError,
  itemsAfter,
  type LogItem,
  stampOf,
  type StateCheckpoint,
} from '@kvd/archive';
import type { Slot } from '@kvd/paxos';
import { ApplyError } from '@kvd/log-core';
import { asPromise } from '@kvd/storage';
import type { RecoveryTarget, RestorePlan } from './restore-plan.js';
import {
  applyOffline,
  BackgroundFlush,
  type ClockStamp,
  type DecodedCommand,
  decodeSlot,
  DEFAULT_STATE_OPTIONS,
  type KvState,
} from '@kvd/state';
import { type BackupProgress, installBackup } from '../backup/backup-source.js';
import { createState } from '../recover/open-copy.js';

/** The state is flushed when this many keys, or FLUSH_BYTES bytes, have changed in memory. */
export const FLUSH_KEYS = 20_000;
export const FLUSH_BYTES = 32 * 1024 * 1024;
/** Maximum number of log bytes replayed past the target, only for verification. */
const BYTES_PAST_TARGET_MAX = 32 * 1024 * 1024;

/**
 * More revisions than any slot creates. Only within this distance of the target revision is an entry decoded in
 * advance, to see whether it may reach the target.
 */
const NEAR_REVISIONS = 100_000;

type Entry = Extract<LogItem, { type: 'entry' }>;

/** The log cannot be read or applied beyond a slot, so only targets up to that slot can be restored. */
export class ReplayStoppedError extends ArchiveError {
  constructor(
    kind: 'damaged' | 'apply-failed',
    message: string,
    readonly usableThrough: Slot,
  ) {
    super(kind, message);
  }
}

export interface ArchiveReplayResult {
  /** The caller closes it. */
  readonly state: KvState;
  /** The last slot after which the state was verified to match the replicas' state; 0 if none was compared. */
  readonly comparedThrough: Slot;
  /** Timestamps of the batch that created the state's revision. Undefined if that is older than the base backup. */
  readonly revisionStamp: ClockStamp | undefined;
}

/**
 * Builds the state in `scratch`, a new directory.
 * @throws ArchiveError damaged, differs, out-of-range; BackupError: the base backup is damaged
 */
export async function replayArchive(
  directory: ArchiveDirectory,
  plan: RestorePlan,
  target: RecoveryTarget,
  scratch: string,
  onProgress?: BackupProgress,
): Promise<ArchiveReplayResult> {
  const state = await createState(scratch, { ...DEFAULT_STATE_OPTIONS, keepsHistory: false });
  try {
    await installBackup(state, directory.read(plan.base.name), onProgress);
    const replay = new Replay(state, plan, target);
    await replay.run(itemsAfter(directory, plan));
    return { state, comparedThrough: replay.comparedThrough, revisionStamp: replay.revisionStamp };
  } catch (error) {
    await asPromise<void>((done) => state.close(done));
    throw error;
  }
}

/** Applies the archived log to `state` up to the target, and verifies the result against the recorded state hashes. */
class Replay {
  comparedThrough: Slot = 0;
  /** The last entry, up to the target, that raised the revision. */
  private lastChangingEntry: Entry | undefined;
  /** The kvd version of the replica whose state hashes are compared. */
  private replicaVersion = '';
  /**
   * The entry that created the target revision. Its later commands may go past the target. So run() discards its
   * effects, and applies it again only up to the target revision.
   */
  private targetEntry: Entry | null = null;
  /** Once true, entries are applied only in memory, to reach the next state hash. */
  private hasReachedTarget = false;
  private bytesPastTarget = 0;
  private readonly flush: BackgroundFlush;

  constructor(
    private readonly state: KvState,
    private readonly plan: RestorePlan,
    private readonly target: RecoveryTarget,
  ) {
    this.flush = new BackgroundFlush(state);
  }

  get revisionStamp(): ClockStamp | undefined {
    return this.lastChangingEntry && stampOf(this.lastChangingEntry.value);
  }

  async run(items: AsyncIterable<LogItem>): Promise<void> {
    const { state, target } = this;
    const { hasFailedPastTarget } = await this.replayItems(this.untilLaterDamage(items));
    const { revision: targetRevision } = target;
    if (targetRevision !== undefined && state.revision < targetRevision)
      throw new ArchiveError('out-of-range', `the archive ends at revision ${state.revision}`);
    // Nothing was flushed from `targetEntry` on, or past the target. So a reload discards exactly those entries.
    const hasEntriesToDiscard = this.hasReachedTarget && state.appliedThrough > state.durableThrough;
    if (hasFailedPastTarget || hasEntriesToDiscard) await asPromise<void>((done) => state.reload(done));
    if (this.targetEntry !== null) await applyOffline(state, this.targetEntry, targetRevision);
    await this.flush.finish();
  }

  /** Ends at damage that lies past the target, where the log serves only for verification. */
  private async *untilLaterDamage(items: AsyncIterable<LogItem>): AsyncGenerator<LogItem> {
    try {
      yield* items;
    } catch (error) {
      if (!(error instanceof ArchiveError && error.kind === 'damaged')) throw error;
      const { appliedThrough } = this.state;
      if (!this.isPastTarget(appliedThrough + 1))
        throw new ReplayStoppedError('damaged', error.message, appliedThrough);
    }
  }

  /**
   * Applies entries up to the target, and then on to the next state hash. Past the target, it also stops after
   * BYTES_PAST_TARGET_MAX, or at an entry that cannot be applied.
   */
  private async replayItems(
    items: AsyncIterable<LogItem>,
  ): Promise<{ readonly hasFailedPastTarget: boolean }> {
    for await (const item of items) {
      if (item.type === 'origin') this.replicaVersion = item.version;
      else if (item.type === 'state') {
        this.verifyCheckpoint(item);
        if (this.hasReachedTarget) break;
      } else if (item.type === 'entry') {
        if (!this.hasReachedTarget && this.isPastTarget(item.slot)) await this.onTargetReached();
        if (this.hasReachedTarget) {
          this.bytesPastTarget += item.value.type === 'batch' ? item.value.bytes.length : 0;
          if (this.bytesPastTarget > BYTES_PAST_TARGET_MAX) break;
        }
        const isApplied = await this.tryApply(item);
        if (!isApplied) return { hasFailedPastTarget: true };
      }
    }
    return { hasFailedPastTarget: false };
  }

  /**
   * Returns false if applying fails on an entry past the target, which is replayed only to compare states.
   * @throws ArchiveError apply-failed: the entry is needed to reach the target
   */
  private async tryApply(entry: Entry): Promise<boolean> {
    const { revision } = this.state;
    try {
      await this.apply(entry);
      return true;
    } catch (error) {
      if (!(error instanceof ApplyError)) throw error;
      if (this.hasReachedTarget) return false;
      throw new ReplayStoppedError(
        'apply-failed',
        `${error.message}. Revision ${revision} is the last one before that slot: restore it with --revision ${revision}, or use a release without this bug`,
        entry.slot - 1,
      );
    }
  }

  private async apply(entry: Entry): Promise<void> {
    const { state, hasReachedTarget } = this;
    const { revision: targetRevision = Number.POSITIVE_INFINITY } = this.target;
    const { revision: revisionBefore } = state;
    const mayReachTarget = !hasReachedTarget && mayAdvanceBy(entry, targetRevision - revisionBefore);
    // Flush first, so that a reload can return to the state just before this entry.
    if (mayReachTarget) await this.flush.finish();
    await applyOffline(state, entry);
    if (!hasReachedTarget && state.revision > revisionBefore) this.lastChangingEntry = entry;
    if (mayReachTarget && state.revision >= targetRevision) {
      this.targetEntry = entry;
      this.hasReachedTarget = true;
    } else if (!hasReachedTarget) await this.flush.onApplied(FLUSH_KEYS, FLUSH_BYTES);
  }

  /** True if the state has already reached the target before this slot. */
  private isPastTarget(slot: Slot): boolean {
    const {
      revision: targetRevision = Number.POSITIVE_INFINITY,
      slot: targetSlot = Number.POSITIVE_INFINITY,
    } = this.target;
    return slot > targetSlot || this.state.revision >= targetRevision;
  }

  private async onTargetReached(): Promise<void> {
    this.hasReachedTarget = true;
    await this.flush.finish();
  }

  /** Compares the replayed state with a `state` item of the log. @throws ArchiveError differs */
  private verifyCheckpoint({ slot, revision, stateHash }: StateCheckpoint): void {
    const { state, plan, replicaVersion } = this;
    if (slot !== state.appliedThrough) return;
    if (stateHash === state.stateHash && revision === state.revision) {
      this.comparedThrough = slot;
      return;
    }
    const baseVersionNote =
      replicaVersion === plan.base.version ? '' : `, and the base backup was made with ${plan.base.version}`;
    throw new ArchiveError(
      'differs',
      `after slot ${slot} the state differs from that of the replicas. They ran kvd ${replicaVersion}${baseVersionNote}: restore with that version`,
    );
  }
}

/** True if the entry may create this many revisions. */
function mayAdvanceBy({ value }: Entry, revisions: number): boolean {
  if (value.type !== 'batch' || revisions > NEAR_REVISIONS) return false;
  let revisionsMax = 0;
  for (const decoded of decodableCommands(value.bytes)) revisionsMax += revisionsMaxOf(decoded);
  return revisionsMax >= revisions;
}

/**
 * The most revisions that a command can create. Usually that is one. But `expire-leases` creates one for each lease,
 * and `tend-queues` (the command that fires queue timers) one more for each run of a job schedule in its `times`.
 * A write creates two if it first deletes expired keys.
 */
function revisionsMaxOf(decoded: DecodedCommand): number {
  if (decoded.type !== 'plain') return 2;
  const { command } = decoded;
  if (command.type === 'expire-leases') return command.leases.length;
  if (command.type === 'put' || command.type === 'txn' || command.type === 'guarded') return 2;
  return command.type === 'tend-queues' ? command.times.length + 1 : 1;
}

/** Returns no commands if decoding throws. Applying the entry then reports that failure. */
function decodableCommands(bytes: Uint8Array): readonly DecodedCommand[] {
  try {
    return decodeSlot(bytes).commands;
  } catch {
    return [];
  }
}
