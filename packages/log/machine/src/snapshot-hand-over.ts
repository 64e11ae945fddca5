/**
 * Moves leadership away before a snapshot() that blocks the event loop. A transfer takes a few round trips, whereas a
 * blocked leader holds up all commands, until it returns or the others have timed out and held an election.
 *
 * The last call predicts the next. The snapshot waits for a bounded time, so it is taken even if no other replica can lead.
 */
import type { LogHandle } from '@kvd/log-core';
import type { MachineState } from './state/machine-state.js';

/** A leader hands over if its last snapshot has blocked for this fraction of the election timeout. */
const BLOCKED_FRACTION = 1 / 3;
/** The longest that a snapshot waits, in election timeouts. */
const WAIT_ELECTIONS = 4;

export class SnapshotHandOver {
  /** Null unless a snapshot that will block is due. */
  private waiting: { ticksLeft: number; hasHandedOver: boolean } | null = null;

  constructor(
    private readonly log: LogHandle,
    private readonly state: Pick<MachineState, 'metadata' | 'needsSnapshot' | 'snapshots' | 'writer'>,
  ) {}

  /** Called before the log asks whether a snapshot is due. Returns true if the snapshot must wait. */
  tick(): boolean {
    const { leadership, options, toTicks } = this.log;
    if (!this.isBlockingSnapshotDue) {
      this.waiting = null;
      return false;
    }
    this.waiting ??= { ticksLeft: toTicks(WAIT_ELECTIONS * options.electionTimeoutMs), hasHandedOver: false };
    const { waiting } = this;
    waiting.ticksLeft -= 1;
    if (waiting.ticksLeft < 0) return false;
    // The successor may need this replica's vote.
    if (waiting.hasHandedOver) return leadership.leader === 0;
    if (!leadership.isLeading || this.log.cluster.members.length === 1) return false;
    // The predecessor may just have begun its own snapshot, and must first be seen to fall behind.
    if (leadership.isNew) return true;
    waiting.hasHandedOver = leadership.handOver('a snapshot');
    return waiting.hasHandedOver;
  }

  private get isBlockingSnapshotDue(): boolean {
    const { log, state } = this;
    if (state.writer.blockedMs < BLOCKED_FRACTION * log.options.electionTimeoutMs) return false;
    // Before a change of version, all members take their snapshots at once.
    const isUpgrading = state.snapshots.slot < state.metadata.head.preparedSlot;
    const isPossible = !log.state.isTakingSnapshot && state.metadata.head.slot > state.snapshots.slot;
    return !isUpgrading && isPossible && state.needsSnapshot;
  }
}
