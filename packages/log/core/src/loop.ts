/**
 * The replica's main loop. After each input it takes the Paxos core's effects (its `Ready`, as in etcd's raft),
 * executes them, applies the chosen slots and responds to requests, until no more progress is possible without waiting.
 * It also handles failures of the log and the state.
 *
 * Rule: a pass does only what its input can have changed. It resumes the service after any input but replication, and after a
 *   slot has been applied, a read confirmed, or a write made that the service has asked for. It also does so, and notifies the host, when the core's soft state, the trust in
 *   the state or the health of the log has changed.
 * Why it holds: an accept, a vote and a completed write change nothing else that the service waits for. The simulator checks after every
 *   run that a full pass finds nothing more to do (missed-wake-ups.ts). Every tick resumes the service too.
 *
 * "The state" is the service's state machine. "The host" is the program that runs the replica: the daemon, openLog() or
 * the simulator. "Ports" are the interfaces through which the host provides the disk and the network.
 */
import type {
  ChosenEntry,
  Envelope,
  WriteNumber,
  Message,
  Persist,
  Ready,
  ReplicaId,
  Slot,
  SoftState,
} from '@kvd/paxos';
import { KvdError } from '@kvd/protocol';
import type { ReplicaComponents } from './components.js';
import type { ChangeNotifier } from './change-notifier.js';
import type { ReplicaFailure } from './api.js';
import type { Divergence } from './state/digest-voting.js';
import type { StateTrust } from './state/state-trust.js';

/** A slot with more commands than this is a sign of load: another slot will follow soon. */
const NOTICE_COMMANDS_MAX = 8;

/** Applying this many bytes takes longer than sending a message. */
const EARLY_NOTICE_BYTES = 4 * 1024;

/** Applying this many small slots in a row costs much less than applying each in a wake-up of its own. */
const APPLY_BATCH_SLOTS = 16;
/** Slots with more bytes than this in total are worth a wake-up. Deferring them would only make the pause longer. */
const APPLY_BATCH_BYTES = 16 * 1024;

/** What the loop runs for. `replication` is an accept, a vote for one, or the completed write of one. */
export type LoopInput = 'replication' | 'other';

export interface MainLoopDependencies
  extends Pick<
    ReplicaComponents,
    | 'identity'
    | 'options'
    | 'ports'
    | 'tracer'
    | 'steps'
    | 'node'
    | 'term'
    | 'logDriver'
    | 'traffic'
    | 'buffers'
    | 'killedRoles'
    | 'isStopped'
    | 'membership'
    | 'stateManager'
    | 'requests'
    | 'service'
    | 'catchUp'
  > {
  readonly notifier: ChangeNotifier;
}

export class MainLoop {
  isRunning = false;
  private hasFailed = false;
  /** True while an endOfTurn callback is scheduled. */
  isDrainScheduled = false;
  /** True if the last run left chosen slots to a later one. */
  private isApplyDeferred = false;
  /** The optional steps that the next pass has to take. */
  readonly due = { service: true, notifier: true };
  /** Set once the replica is stopping. It is called after each input, also if the loop has failed. */
  afterInput: (() => void) | null = null;
  /** The slot of which the service last wanted the log on disk to say that it is chosen, until it does. */
  private awaitedOnDisk: Slot | null = null;
  /** The last applied slot when the service was last resumed. */
  private resumedThrough: Slot = 0;
  /** What noteChanges() saw last. */
  private softState: SoftState | null = null;
  private trust: StateTrust | null = null;
  private isLogWritable = true;

  constructor(private readonly deps: MainLoopDependencies) {}

  /** A pass proposes, persists and sends, applies, serves reads, and then lets the service queue more. */
  private run(input: LoopInput): void {
    const { requests, node, notifier, buffers, ports, logDriver } = this.deps;
    const { due } = this;
    this.noteChanges();
    do {
      requests.submit();
      for (let ready = node.takeReady(); ready; ready = node.takeReady()) this.execute(ready);
      this.applyChosenSlots(input);
      if (!due.service) break;
      this.resumeService();
      if (due.notifier) notifier.check();
      due.service = false;
      due.notifier = false;
      // Under load, the next proposal follows soon and tells the followers the same. If none follows, the next tick does.
      if (node.hasPendingNotice && requests.lastSlotCommands <= NOTICE_COMMANDS_MAX)
        node.step({ type: 'tell-chosen' });
    } while (this.noteChanges() || node.hasReady || requests.hasWork);
    if (buffers.firstSlot <= logDriver.chosenThrough)
      buffers.releaseThrough(
        Math.min(ports.state.appliedThrough, logDriver.chosenThrough, node.chosenThrough),
      );
  }

  /** Returns true if there is a change, which makes all steps due. */
  noteChanges(): boolean {
    const { node, stateManager, logDriver, term } = this.deps;
    const { softState } = node;
    const trust = stateManager.trust.current;
    const { isWritable } = logDriver;
    if (softState === this.softState && trust === this.trust && isWritable === this.isLogWritable)
      return false;
    this.softState = softState;
    this.trust = trust;
    this.isLogWritable = isWritable;
    term.update();
    this.due.service = true;
    this.due.notifier = true;
    return true;
  }

  applyChosenSlots(input: LoopInput): void {
    const { node, ports, stateManager, service } = this.deps;
    const { chosenThrough } = node;
    const { appliedThrough } = ports.state;
    // A snapshot that is being installed moves the state between two runs.
    this.due.service ||= appliedThrough !== this.resumedThrough || service.needsEveryPass?.() === true;
    const waitingSlots = chosenThrough - appliedThrough;
    this.isApplyDeferred = waitingSlots > 0 && input === 'replication' && this.mayDeferApply(waitingSlots);
    if (waitingSlots <= 0 || this.isApplyDeferred) return;
    if (stateManager.applier.queuedBytes >= EARLY_NOTICE_BYTES) this.notifyChosenBeforeApplying();
    stateManager.applier.pump(chosenThrough);
    this.due.service = true;
  }

  /** Continues all that may wait for an applied slot, a response or a tick. */
  private resumeService(): void {
    const { stateManager, service, requests, notifier, ports } = this.deps;
    this.resumedThrough = ports.state.appliedThrough;
    service.publishChanges?.();
    requests.pump();
    service.resumeQueuedWork();
    // The service may have asked for a comparison of the states.
    stateManager.divergence.poller.pump();
    notifier.checkForHigherBallot();
  }

  /**
   * True on a follower on which nothing waits for the few slots that are chosen but not applied. While the leader sends
   * one accept after the other, such a follower only votes, and applies the slots in batches. Any other input, at the
   * latest the next tick, applies them. Many bytes are applied as soon as the vote that is being written has been sent,
   * because the leader waits for that.
   *
   * Why safe: a vote depends on the log, never on the state, and a follower's state may lag by any amount.
   */
  private mayDeferApply(waitingSlots: number): boolean {
    const { node, options, requests, service } = this.deps;
    const { applyBatchSlots = APPLY_BATCH_SLOTS } = options;
    if (node.softState.leadingBallot !== null || waitingSlots >= applyBatchSlots) return false;
    if (requests.hasRecentRequests || service.slotUrgency() === 'apply') return false;
    return !this.hasManyBytesToApply || !node.isDiskIdle || this.isDrainScheduled;
  }

  private get hasManyBytesToApply(): boolean {
    return this.deps.stateManager.applier.queuedBytes >= APPLY_BATCH_BYTES;
  }

  /** Executes the core's effects. */
  private execute(ready: Ready): void {
    const { steps, node, traffic, membership, logDriver, stateManager, catchUp, requests, ports } = this.deps;
    const isLeading = node.softState.leadingBallot !== null;
    steps.onReady(ready, isLeading);
    // The path through the followers is longer than that through the leader's own disk, so it begins first.
    const isUrgent = ready.persist !== null && isLeading;
    if (ready.send.length > 0) {
      traffic.transmit(ready.send, isUrgent, this.onUnsent);
      if (ready.send.some(isHeartbeat)) membership.onHeartbeat();
    }
    if (isUrgent) ports.transport.flush?.();
    if (ready.persist) logDriver.write(ready.persist, ready.sendAfterPersist);
    else if (ready.sendAfterPersist.length > 0) traffic.transmit(ready.sendAfterPersist);
    if (ready.chosen.length > 0) stateManager.applier.push(ready.chosen);
    for (const { to, fromSlot, throughSlot } of ready.fetches) catchUp.serve(to, fromSlot, throughSlot);
    if (ready.confirmedReads.length + ready.refusedReads.length > 0) {
      requests.onReads(ready);
      this.due.service = true;
    }
    if (ready.snapshotFrom !== null) stateManager.snapshots.request(ready.snapshotFrom);
  }

  /** Tells the core of a `fetch` (a request for missing log entries) that could not be sent. */
  private readonly onUnsent = (peer: ReplicaId, type: Message['type']): void => {
    if (type === 'fetch') this.deps.node.step({ type: 'unsent', peer });
  };

  /** A log write is on disk, so the messages that waited for it are sent. */
  onPersisted(writeNumber: WriteNumber, deferredMessages: readonly Envelope[], persist: Persist): void {
    const { steps, traffic, node, logDriver, stateManager, ports, isStopped } = this.deps;
    if (isStopped()) return;
    steps.onWritten(persist, deferredMessages);
    // The votes go out before anything is applied.
    if (deferredMessages.length > 0) {
      traffic.transmit(deferredMessages, true);
      ports.transport.flush?.();
    }
    node.step({ type: 'persisted', writeNumber });
    stateManager.applier.onChosenThroughWritten();
    if (this.isApplyDeferred && this.hasManyBytesToApply) this.drainAtEndOfTurn();
    this.due.service ||= this.awaitedOnDisk !== null;
    if (this.awaitedOnDisk !== null && this.awaitedOnDisk <= logDriver.chosenThrough)
      this.awaitedOnDisk = null;
    this.drain('replication');
  }

  /** Has the log record all chosen slots as such, and then resumes the service. */
  persistChosenThrough(): void {
    const { node } = this.deps;
    this.awaitedOnDisk = node.chosenThrough;
    node.step({ type: 'persist-chosen-through' });
  }

  /** The state manager has applied a slot. */
  onApplied(entry: ChosenEntry, results: readonly unknown[]): void {
    const { service, requests, notifier, membership, buffers } = this.deps;
    buffers.onApplied(entry.value);
    service.onApplied(entry);
    requests.onApplied(entry, results);
    if (entry.value.type === 'configuration') notifier.checkConfiguration();
    membership.onApplied(entry.slot);
  }

  /** The slots through this one were skipped by installing a snapshot. */
  onSkipped(slot: Slot): void {
    const { requests, notifier, membership, service } = this.deps;
    requests.onSkipped(slot);
    notifier.checkConfiguration();
    membership.onApplied(slot);
    service.onStateReplaced();
  }

  /** Lets the followers that wait for the chosen slots apply them at the same time as the leader, if that takes long. */
  private notifyChosenBeforeApplying(): void {
    const { node, ports } = this.deps;
    if (!node.hasPendingNotice) return;
    node.step({ type: 'tell-chosen' });
    for (let ready = node.takeReady(); ready; ready = node.takeReady()) this.execute(ready);
    ports.transport.flush?.();
  }

  /**
   * Sends the answer to a `fetch`. The recipient may be this replica itself: a learner role that was rebuilt after a
   * failure fetches from its own log, if no peer is further ahead.
   */
  respondToFetch(to: ReplicaId, message: Message): void {
    const { identity, traffic, node, logDriver } = this.deps;
    if (to !== identity.replicaId) {
      traffic.send(to, message);
      return;
    }
    node.step({ type: 'message', from: identity, writeNumber: logDriver.writeNumber, message });
    this.drain();
  }

  /**
   * Runs the loop; called after each input. It terminates because ports complete only asynchronously. After an error
   * the loop never runs again, and the host exits or stops the replica.
   */
  drain(input: LoopInput = 'other'): void {
    // This run may send what an input of the service has queued for the end of the turn.
    this.due.service ||= input === 'other' || this.isDrainScheduled;
    if (this.hasFailed) return this.afterInput?.();
    if (this.isRunning || this.deps.isStopped()) return;
    this.isRunning = true;
    try {
      this.run(input);
    } catch (error) {
      const { onInternalError } = this.deps.ports.listeners ?? {};
      if (onInternalError !== undefined) {
        this.hasFailed = true;
        return onInternalError(error);
      }
      // Also throw in a separate event loop turn, so that the process ends even if a caller catches the throw below.
      this.deps.ports.endOfTurn(() => {
        throw asInternalError(error);
      });
      throw asInternalError(error);
    }
    this.isRunning = false;
    this.afterInput?.();
  }

  /** Called before an input that reads the state at once, such as a stale read. */
  applyDeferredSlots(): void {
    if (this.isApplyDeferred) this.drain();
  }

  /** Defers the loop, so that the requests of one event loop turn share a slot or a read round. */
  drainAtEndOfTurn(): void {
    if (this.isDrainScheduled) return;
    this.isDrainScheduled = true;
    this.deps.ports.endOfTurn(this.endTurn);
  }

  private readonly endTurn = (): void => {
    this.isDrainScheduled = false;
    this.drain();
  };

  /** Called when an operation has completed that the host may be waiting for. */
  onProgress(): void {
    this.drain();
    this.deps.notifier.notifyHost();
  }

  // Failures

  /**
   * The log cannot be written. The replica stops voting, because a promise or an acceptance must be on disk before it
   * is sent (safety rule S1 of PROTOCOL.md).
   */
  onLogFailure(error: Error): void {
    this.deps.tracer.event('error', 'log-failed', { error: error.message });
    this.deps.node.onLogFailure();
    // Reports at once that this replica cannot vote.
    this.deps.membership.onStateChanged();
    this.onFailure({ kind: 'log', error });
  }

  /**
   * Called with an error when the state can no longer be trusted (it failed, or differs from that of a majority), and
   * with null when it is repaired. In between, this replica must not lead, so its proposer role is shut down.
   */
  onTrustChanged(error: Error | null, divergence?: Divergence): void {
    const { node, membership, requests, service, stateManager, notifier, killedRoles, ports } = this.deps;
    membership.onStateChanged();
    if (error !== null) {
      node.killRole('proposer');
      requests.onStateDistrusted();
      service.onStateDistrusted(stateManager.trust.unusableReason, divergence);
      ports.listeners?.onFailure?.({ kind: 'state', error });
    } else {
      service.onStateReplaced();
      if (!killedRoles.has('proposer')) node.restoreRole('proposer', ports.log.recovered);
    }
    notifier.notifyHost();
  }

  /** Notifies the host. */
  onFailure(failure: ReplicaFailure): void {
    this.deps.ports.listeners?.onFailure?.(failure);
    this.onProgress();
  }
}

/**
 * Turns a KvdError from the replica's own work into a plain Error. Callers treat a KvdError as the fault of the client
 * or peer that sent the input, and carry on. But after a bug the replica must stop: its work is half done, and could
 * contradict messages that it has already sent.
 */
function asInternalError(error: unknown): unknown {
  if (!(error instanceof KvdError)) return error;
  return new Error(`internal error in this replica: ${error.code}: ${error.message}`, { cause: error });
}

export function rethrowAsInternalError<Result>(work: () => Result): Result {
  try {
    return work();
  } catch (error) {
    throw asInternalError(error);
  }
}

const isHeartbeat = ({ message }: Envelope): boolean => message.type === 'heartbeat';
