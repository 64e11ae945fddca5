/**
 * Write batching on the leader: queues clients' mutations while a log write is in flight, proposes them as one batch
 * (the value of one slot), and responds to each with its result when the slot is applied. A batch is proposed in only
 * one slot. If it is not chosen there, its requests are handed back to the caller to be retried.
 *
 * Batches take the commands in the order of their arrival, unless the service has a scheduler.
 */
import type { ChosenEntry, Slot, Value } from '@kvd/paxos';
import { Fifo, hasCapacityFor, type MsgpackWriter } from '@kvd/protocol';
import { compareLeaders, encodeBatch, type LeaderBallot, peekBatchBallot } from '../wire/batch.js';
import type { ClusterClock } from '../time/cluster-clock.js';
import type { PendingRequest } from './pending-request.js';
import type { WriteQueue, WriteScheduler } from './scheduler.js';

interface ProposedBatch {
  readonly ballot: LeaderBallot;
  readonly value: Value;
  /** The requests in the order of the commands; null for a request that was handed back to be retried. */
  readonly requests: (PendingRequest | null)[];
  /** True if the value was proposed during the current leadership, so it will be chosen soon. */
  isInFlight: boolean;
  /** When the batch was proposed, by the scheduler's clock. */
  readonly atMs: number;
}

interface NewBatch {
  readonly value: Value;
  readonly requests: PendingRequest[];
}

export interface BatcherLimits {
  readonly batchBytes: number;
  readonly batchCommands: number;
  /** The maximum bytes of commands that may be queued for proposal. */
  readonly queueBytesMax: number;
}

class ArrivalQueue extends Fifo<PendingRequest> implements WriteQueue {
  takeAll(): PendingRequest[] {
    return Array.from({ length: this.length }, () => this.shift() as PendingRequest);
  }
}

export class Batcher {
  queuedCommands = 0;
  private readonly queue: WriteQueue;
  private queuedBytes = 0;
  private readonly proposedBySlot = new Map<Slot, ProposedBatch>();
  /** Commands that were proposed in this leadership and are not applied yet. */
  private inFlightCommands = 0;

  constructor(
    private readonly limits: BatcherLimits,
    private readonly clock: ClusterClock,
    private readonly scheduler?: WriteScheduler,
    /** Encodes the batches. */
    private readonly writer?: MsgpackWriter,
  ) {
    this.queue = scheduler ?? new ArrivalQueue();
  }

  /** True if a command is queued that the scheduler does not hold back. */
  get hasNext(): boolean {
    return this.queuedCommands > 0 && this.queue.peek() !== undefined;
  }

  canEnqueue(pending: PendingRequest): boolean {
    const heldBytes = this.scheduler?.queuedBytesAgainst(pending) ?? this.queuedBytes;
    return hasCapacityFor(heldBytes, this.queuedBytes, this.limits.queueBytesMax);
  }

  /** True if a full batch is queued. It gets a slot even while the disk is busy. */
  get isFull(): boolean {
    return this.queuedCommands >= this.limits.batchCommands || this.queuedBytes >= this.limits.batchBytes;
  }

  /**
   * True if it pays to propose another slot now: at least as many commands are queued as are in flight. A slot costs
   * about as much as twenty commands, so commands that arrive one by one wait for more, or for a slot to complete.
   */
  get isWorthASlot(): boolean {
    return this.queuedCommands >= this.inFlightCommands;
  }

  add(pending: PendingRequest, command: Uint8Array): void {
    pending.loggedCommand = command;
    this.queue.push(pending);
    this.queuedCommands += 1;
    this.queuedBytes += command.length;
  }

  /**
   * The next batch, to be proposed at `ballot`, or null if all queued requests have been answered in the meantime.
   * `stateClusterMs` is the state machine's cluster time, from which the batch's timestamp is
   * derived.
   */
  takeBatch(ballot: LeaderBallot, stateClusterMs: number, wallMs: number): NewBatch | null {
    const requests: PendingRequest[] = [];
    const commands: Uint8Array[] = [];
    let bytes = 0;
    while (this.queuedCommands > 0 && requests.length < this.limits.batchCommands) {
      const pending = this.queue.peek();
      if (pending === undefined) break;
      // Only a peek so far: a command that does not fit stays queued for the next batch.
      const command = commandOf(pending);
      if (commands.length > 0 && bytes + command.length > this.limits.batchBytes) break;
      this.queue.shift();
      this.queuedCommands -= 1;
      this.queuedBytes -= command.length;
      if (pending.answered) continue;
      this.scheduler?.onProposed(pending, command);
      requests.push(pending);
      commands.push(command);
      bytes += command.length;
    }
    if (commands.length === 0) return null;
    const clusterMs = this.clock.read(stateClusterMs);
    const encoded = encodeBatch({ ballot, clusterMs, wallMs, commands }, this.writer);
    return { value: { type: 'batch', bytes: encoded }, requests };
  }

  /**
   * Records a proposed batch. Returns the requests that we proposed in this slot under an earlier ballot. They can no
   * longer be chosen there.
   */
  onProposed(slot: Slot, ballot: LeaderBallot, { value, requests }: NewBatch): readonly PendingRequest[] {
    const earlier = this.proposedBySlot.get(slot);
    if (earlier) this.endInFlight(earlier);
    for (const pending of requests) pending.mayHaveEffect = true;
    this.inFlightCommands += requests.length;
    this.proposedBySlot.set(slot, {
      ballot,
      value,
      requests,
      isInFlight: true,
      atMs: this.scheduler?.exactMs() ?? 0,
    });
    return earlier === undefined ? [] : requestsStillWaiting(earlier);
  }

  /**
   * Responds to the requests that were proposed in the slot. If another value was chosen, or our batch had no effect
   * because our leadership was superseded, returns those requests instead, to be retried.
   */
  onApplied(entry: ChosenEntry, results: readonly unknown[]): readonly PendingRequest[] {
    const proposed = this.proposedBySlot.get(entry.slot);
    if (!proposed) return [];
    this.proposedBySlot.delete(entry.slot);
    // There are no results if the state machine ignored the batch, because it had applied one of a higher ballot.
    const wasApplied = results.length > 0 && isProposed(proposed, entry.value);
    this.endInFlight(proposed, wasApplied);
    if (!wasApplied) return requestsStillWaiting(proposed);
    for (const [i, pending] of proposed.requests.entries()) {
      if (pending === null) continue;
      pending.loggedCommand = null;
      pending.reply({ type: 'result', result: results[i] });
    }
    return [];
  }

  /** Called when a snapshot has covered the slots through this one. The outcome of our batches in them is unknown. */
  takeSkipped(slot: Slot): PendingRequest[] {
    const skipped: PendingRequest[] = [];
    for (const [batchSlot, proposed] of this.proposedBySlot) {
      if (batchSlot > slot) continue;
      this.proposedBySlot.delete(batchSlot);
      this.endInFlight(proposed);
      skipped.push(...requestsStillWaiting(proposed));
    }
    return skipped;
  }

  /**
   * Called when the leadership ends. Returns the requests that may be retried at the next leader: those that were never
   * proposed, and those that are safe to send twice.
   *
   * A proposed batch may be lost, and its slot may stay undecided for as long as nothing else is proposed. So only
   * requests that must not be sent twice keep waiting for their slot.
   */
  takeRetryable(): PendingRequest[] {
    const retryable: PendingRequest[] = [];
    for (const proposed of this.proposedBySlot.values()) {
      this.endInFlight(proposed);
      for (const [i, pending] of proposed.requests.entries()) {
        if (!pending?.retrySafe) continue;
        proposed.requests[i] = null;
        retryable.push(pending);
      }
    }
    for (const pending of this.queue.takeAll()) {
      this.queuedCommands -= 1;
      this.queuedBytes -= commandOf(pending).length;
      retryable.push(pending);
    }
    return retryable.filter((pending) => !pending.answered);
  }

  /** Stops counting the batch as in flight. `wasApplied` is true if it was chosen and applied. */
  private endInFlight(proposed: ProposedBatch, wasApplied = false): void {
    if (!proposed.isInFlight) return;
    this.inFlightCommands -= proposed.requests.length;
    this.scheduler?.onSlotFinished(proposed.requests, wasApplied ? proposed.atMs : undefined);
    proposed.isInFlight = false;
  }
}

/** The requests that still wait for the slot. */
function requestsStillWaiting({ requests }: ProposedBatch): PendingRequest[] {
  return requests.filter((pending) => pending !== null);
}

/**
 * True if the chosen value is the proposed batch. If it came from a peer, comparing ballots is enough, because a slot has at
 * most one value for each ballot (safety rule S4 of PROTOCOL.md).
 */
function isProposed(proposed: ProposedBatch, chosen: Value): boolean {
  if (chosen === proposed.value) return true;
  return chosen.type === 'batch' && compareLeaders(peekBatchBallot(chosen.bytes), proposed.ballot) === 0;
}

function commandOf(pending: PendingRequest): Uint8Array {
  if (pending.loggedCommand === null) throw new Error('only commands are batched');
  return pending.loggedCommand;
}
