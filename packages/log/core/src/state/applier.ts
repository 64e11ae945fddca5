/**
 * Applies chosen slots to the state machine, in order and exactly once (safety rule S6 of PROTOCOL.md). Newly chosen
 * slots come from a queue in memory. After a restart, or if the queue was full, they are replayed from the log.
 *
 * It also decides when to take a snapshot. That first captures the state at some slot, so that applying can continue. The
 * snapshot is persisted only once the log on disk records that slot as chosen (`driver.chosenThrough`, the durable commit
 * index), so that the state on disk is never ahead of the log.
 */
import type { ChosenEntry, SlotEntry, Slot } from '@kvd/paxos';
import { PAGE_BYTES_MAX } from '@kvd/protocol';
import type { LogDriver } from '../log/log-driver.js';
import { UnrepairedError } from '../log/log-repairer.js';
import type { LogStore, StateMachine } from '../ports.js';
import { ApplyError } from './apply-failure.js';

export interface ApplierHandler {
  onApplied(entry: ChosenEntry, results: readonly unknown[]): void;
  /** Called after slots were applied from an I/O callback rather than the main loop. Responses may wait for them. */
  onAppliedAsync(): void;
  /** The log is truncated beyond the state, so a snapshot is needed. */
  onStateBehindLog(): void;
  /** Reading or writing the state failed. Nothing is applied until resume(). */
  onStateFailure(error: Error): void;
  /** Asks the Paxos core to write its commit index to the log, because a snapshot or a replay waits for it. */
  persistChosenThrough(): void;
  /** Runs the task in a later turn of the event loop, after the inputs that have arrived meanwhile. */
  yieldThen(task: () => void): void;
  /** Called when the state has been captured for a snapshot. */
  onCaptured?(): void;
  /** Called when the write of a snapshot begins. Returns a function that is called when it ends. */
  onSnapshotWrite?(): ((error: Error | null) => void) | undefined;
}

/** The maximum number of chosen entries that wait in memory to be applied. Later ones are read from the log. */
const QUEUE_SLOTS_MAX = 1024;
const QUEUE_BYTES_MAX = 64 * 1024 * 1024;
/**
 * A change is in a snapshot after this long at the latest. The sync of a snapshot delays log writes on the same disk, so
 * snapshots are kept rare enough to affect fewer than one in a hundred isolated commands.
 */
const SNAPSHOT_INTERVAL_MS = 1000;

/**
 * Applying yields to the event loop when about this many records have changed, so that a replica that replays or catches up
 * still sends and answers heartbeats. Records measure the work better than bytes do: a small command may change several.
 */
const APPLY_RECORDS_PER_TURN = 2000;

export class Applier {
  queue: ChosenEntry[] = [];
  queuedBytes = 0;
  /** Why the next slot cannot be replayed, until it is repaired or a peer's snapshot covers it. */
  damage: UnrepairedError | null = null;
  /** True while waiting for a read (of the next entry's data, or of a page of the log), or for the next turn. */
  private isWaiting = false;
  private paused = false;
  /** A damaged slot is read once per tick. */
  private mayRetry = true;
  private isStopped = false;
  /** Incremented on each pause. Completions from an older generation are ignored. */
  private generation = 0;
  /** The snapshot that is being taken: the last slot that it includes, and whether its write has begun. */
  private pendingSnapshot: { readonly slot: Slot; hasWriteBegun: boolean } | null = null;
  /** A write of the state is in flight, possibly one from before the last pause. */
  private isStateWriteInFlight = false;
  /** The ticks for which there have been changes that are in no snapshot. */
  private dirtyTicks = 0;
  /** The slot at which apply last threw, or 0 if it never did. It is retried only when everything before it is on disk. */
  private failedSlot: Slot = 0;

  constructor(
    private readonly state: StateMachine,
    private readonly log: Pick<LogStore, 'read'>,
    private readonly driver: LogDriver,
    private readonly tickMs: number,
    private readonly handler: ApplierHandler,
    private readonly snapshotIntervalMs = SNAPSHOT_INTERVAL_MS,
    private readonly recordsPerTurn = APPLY_RECORDS_PER_TURN,
  ) {}

  get isPaused(): boolean {
    return this.paused;
  }

  get isTakingSnapshot(): boolean {
    return this.pendingSnapshot !== null;
  }

  push(entries: readonly ChosenEntry[]): void {
    for (const entry of entries) {
      const bytes = bytesOf(entry);
      if (this.queue.length >= QUEUE_SLOTS_MAX || this.queuedBytes + bytes > QUEUE_BYTES_MAX) return;
      this.queue.push(entry);
      this.queuedBytes += bytes;
    }
  }

  /** Applies as many slots as possible without waiting, up to `chosenThrough`, the Paxos core's commit index. */
  pump(chosenThrough: Slot): void {
    let changedRecords = 0;
    while (!this.isWaiting && !this.paused) {
      const slot = this.state.appliedThrough + 1;
      if (slot > chosenThrough) return;
      if (changedRecords >= this.recordsPerTurn) {
        this.pumpInNextTurn(chosenThrough);
        return;
      }
      // A failure reloads the state from disk, so a retry would otherwise undo the latest changes for a moment.
      if (slot === this.failedSlot && this.state.durableThrough < slot - 1) {
        this.takeSnapshot();
        return;
      }
      if (this.state.needsPeerSnapshot === true) return this.handler.onStateBehindLog();
      if (this.state.persistsOnApply === true && slot > this.driver.chosenThrough)
        return this.handler.persistChosenThrough();
      const entry = this.takeNext(slot);
      if (!entry) {
        this.replay(slot, chosenThrough);
        return;
      }
      if (!this.prepare(entry, chosenThrough)) return;
      changedRecords += this.apply(entry);
    }
  }

  private pumpInNextTurn(chosenThrough: Slot): void {
    const { generation } = this;
    this.isWaiting = true;
    this.handler.yieldThen(() => {
      if (generation !== this.generation) return;
      this.isWaiting = false;
      this.pump(chosenThrough);
      this.handler.onAppliedAsync();
    });
  }

  tick(): void {
    this.mayRetry = true;
    if (this.paused || this.state.appliedThrough === this.state.durableThrough) {
      this.dirtyTicks = 0;
      return;
    }
    this.dirtyTicks += 1;
    if (this.dirtyTicks * this.tickMs >= this.snapshotIntervalMs) this.takeSnapshot();
  }

  takeSnapshotIfDue(): void {
    if (!this.paused && this.state.isSnapshotDue === true) this.takeSnapshot();
  }

  /** Captures the state now. It is written when the log's chosenThrough covers it. */
  takeSnapshot(): void {
    if (
      this.pendingSnapshot ||
      this.isStateWriteInFlight ||
      this.paused ||
      this.state.appliedThrough === this.state.durableThrough
    )
      return;
    this.dirtyTicks = 0;
    const slot = this.state.captureSnapshot();
    if (this.isStopped) return;
    this.handler.onCaptured?.();
    this.pendingSnapshot = { slot, hasWriteBegun: false };
    this.persistPendingSnapshot();
  }

  /** Called when the log's chosenThrough has advanced. */
  onChosenThroughWritten(): void {
    if (this.pendingSnapshot !== null) this.persistPendingSnapshot();
  }

  /**
   * Stops applying, because chaos testing killed the Paxos learner, or the state is distrusted (it failed or diverged)
   * or about to be replaced. Completions in flight are ignored.
   */
  pause(): void {
    this.paused = true;
    this.generation += 1;
    this.isWaiting = false;
    this.pendingSnapshot = null;
  }

  /** Pauses for good. The state machine may cause this from inside any of its methods. */
  stop(): void {
    this.isStopped = true;
    this.pause();
  }

  /** Resumes from the state's current position. */
  resume(): void {
    this.paused = this.isStopped;
    this.damage = null;
    this.queue = [];
    this.queuedBytes = 0;
    this.dirtyTicks = 0;
  }

  /** Removes and returns the queued entry for `slot`, or null if it is not queued. Drops all earlier entries. */
  private takeNext(slot: Slot): ChosenEntry | null {
    let staleCount = 0;
    while (staleCount < this.queue.length && (this.queue[staleCount] as ChosenEntry).slot < slot)
      staleCount += 1;
    const entry = this.queue[staleCount];
    const found = entry?.slot === slot ? entry : null;
    for (const removed of this.queue.splice(0, found ? staleCount + 1 : staleCount)) {
      this.queuedBytes -= bytesOf(removed);
    }
    return found;
  }

  /** Returns false while the data that the entry reads is being loaded. apply() is called when that completes. */
  private prepare(entry: ChosenEntry, chosenThrough: Slot): boolean {
    if (this.state.prepare === undefined) return true;
    const { generation } = this;
    // Set before the call, because it may complete synchronously.
    this.isWaiting = true;
    try {
      const isLoaded = this.state.prepare(entry.value, (error) => {
        if (generation !== this.generation) return;
        this.isWaiting = false;
        if (error) return this.fail(error);
        this.apply(entry);
        this.pump(chosenThrough);
        this.handler.onAppliedAsync();
      });
      if (isLoaded) this.isWaiting = false;
      return isLoaded;
    } catch (error) {
      this.fail(error as Error);
      return false;
    }
  }

  /** Returns an estimate of the number of records that the slot changed. An unfinished slot uses up the turn. */
  private apply(entry: ChosenEntry): number {
    const dirtyRecordsBefore = this.state.dirtyRecords ?? 0;
    let results: readonly unknown[] | null = null;
    try {
      results = this.state.apply(entry.slot, entry.value);
    } catch (error) {
      this.fail(error as Error);
    }
    if (this.paused) return 0;
    if (results === null) {
      this.queue.unshift(entry);
      this.queuedBytes += bytesOf(entry);
      return this.recordsPerTurn;
    }
    const changedRecords = Math.max(results.length, (this.state.dirtyRecords ?? 0) - dirtyRecordsBefore);
    this.handler.onApplied(entry, results);
    this.takeSnapshotIfDue();
    return changedRecords;
  }

  /** Refills the queue with a page of entries from the log, starting at `fromSlot`, and continues applying. */
  private replay(fromSlot: Slot, chosenThrough: Slot): void {
    if (fromSlot <= this.driver.truncatedThrough) {
      this.handler.onStateBehindLog();
      return;
    }
    // Above its chosenThrough, the log may hold values that were not chosen.
    const through = Math.min(chosenThrough, this.driver.chosenThrough);
    if (through < fromSlot) {
      this.handler.persistChosenThrough();
      return;
    }
    if (this.damage !== null && !this.mayRetry) return;
    const { generation } = this;
    this.isWaiting = true;
    this.mayRetry = false;
    this.log.read(fromSlot, through, PAGE_BYTES_MAX, (error, entries) => {
      if (generation !== this.generation) return;
      this.isWaiting = false;
      // The log failed, not the state. Both will be reloaded.
      if (error && this.driver.hasFailed) return;
      this.damage = error instanceof UnrepairedError ? error : null;
      if (this.damage !== null) {
        // A snapshot costs far more than the slot, so the peers are first asked for that.
        if (this.damage.wasRefused) this.handler.onStateBehindLog();
        return this.handler.onAppliedAsync();
      }
      if (error) return this.fail(error);
      this.queue = entries.map(({ slot, value }: SlotEntry) => ({ slot, value }));
      this.queuedBytes = 0;
      for (const entry of this.queue) this.queuedBytes += bytesOf(entry);
      if (entries.length === 0) return;
      this.pump(chosenThrough);
      this.handler.onAppliedAsync();
    });
  }

  private persistPendingSnapshot(): void {
    const { pendingSnapshot, generation } = this;
    if (!pendingSnapshot || pendingSnapshot.hasWriteBegun) return;
    if (this.driver.chosenThrough < pendingSnapshot.slot) {
      this.handler.persistChosenThrough();
      return;
    }
    pendingSnapshot.hasWriteBegun = true;
    this.isStateWriteInFlight = true;
    const onEnded = this.handler.onSnapshotWrite?.();
    this.state.persistSnapshot((error) => {
      onEnded?.(error);
      this.isStateWriteInFlight = false;
      if (generation !== this.generation) return;
      this.pendingSnapshot = null;
      if (error) this.fail(error);
      else this.takeSnapshotIfDue();
    });
  }

  private fail(error: Error): void {
    if (error instanceof ApplyError) this.failedSlot = error.failure.slot;
    this.pause();
    this.handler.onStateFailure(error);
  }
}

const bytesOf = ({ value }: ChosenEntry): number => (value.type === 'batch' ? value.bytes.length : 0);
