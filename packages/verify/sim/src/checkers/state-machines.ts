/**
 * The simulator's invariant checker for state machines. It checks the effect of each log slot on every replica. S6 and
 * so on are safety rules of PROTOCOL.md.
 * - Slots are applied in order, exactly once, with equal results on all replicas (S6).
 * - Replicas that applied the same slots have equal state hashes (S12), also after loading a state (S10).
 * - A retried mutation, recognized by its client session and sequence number, takes effect only once (S8).
 * - Cluster time, the replicated clock by which leases expire, never runs ahead of real time.
 * - Everything matches the reference model (reference/), an independent implementation that applies the same log.
 *
 * Some scenarios corrupt a replica's state on purpose. The hash of such a "diverged" replica is not compared.
 */
import type { Identity, Incarnation, ReplicaId, Slot, Value } from '@kvd/paxos';
import {
  type ClusterMs,
  type Command,
  type CommandResult,
  decodeCommand,
  encodeResult,
  INTERNAL_TOKEN,
  peekCommand,
  type Revision,
  splitToken,
  type TokenStorageUsage,
  type TxnCommand,
} from '@kvd/store-protocol';
import { type Batch, compareLeaders, decodeBatch, type LeaderBallot, NO_LEADER } from '@kvd/log-core';
import { crc32 } from 'node:zlib';
import type { KvStateMachine } from '@kvd/store-service';
import type { ReferenceModel } from '../reference/reference.js';
import { bytesOf, ENTIRE_KEYSPACE } from '../workload/keys.js';
import { safety } from './violation.js';
import { showResult } from './responses.js';
import type { WorkflowChecker } from './workflows.js';

/** The range of all keys, as bytes. It includes the system keys (below `kvd/`), which may be compacted further. */
const ALL_BYTES = bytesOf(ENTIRE_KEYSPACE);

/** The parts of a state machine that this checker inspects. */
type StateMachineView = Pick<
  KvStateMachine,
  | 'appliedThrough'
  | 'revision'
  | 'compactRevision'
  | 'compactRevisionOf'
  | 'clusterMs'
  | 'stateHash'
  | 'authReport'
>;

interface AppliedSlot {
  /** The checksum of the slot's results. */
  readonly resultsCrc: number;
  /** Null if only diverged replicas have applied the slot. */
  stateHash: string | null;
  readonly revision: number;
}

interface FirstResult {
  readonly slot: Slot;
  readonly result: CommandResult;
}

/** The progress of a state machine, as visible to clients. */
export interface StateProgress {
  readonly revision: Revision;
  readonly compactRevision: Revision;
}

export class StateChecker {
  /** The highest slot that any replica has applied. */
  appliedThrough: Slot = 0;
  /**
   * Every result that the log has produced, looked up as `progressByCommand.get(crc32(command)).get(resultText)`. The
   * value is the state's progress after the first slot that produced that result for that command.
   */
  private readonly progressByCommand = new Map<number, Map<string, StateProgress>>();
  /** How often each data directory (incarnation) has loaded a state. */
  private readonly loadCounts = new Map<Incarnation, number>();
  private readonly slots = new Map<Slot, AppliedSlot>();
  /** The replicas whose state was made to diverge and has not been replaced since. */
  private readonly diverged = new Map<Incarnation, ReplicaId>();
  /** The first result of each mutation, by "session/sequence". */
  private readonly firstResults = new Map<string, FirstResult>();
  /** The highest ballot of the applied batches. */
  private highestBallot: LeaderBallot = NO_LEADER;
  private clusterMs: ClusterMs = 0;
  /** The number of batches that had no effect because their leader had been superseded by a later one. */
  supersededBatches = 0;

  constructor(
    private readonly nowMs: () => number,
    /** The rate of the fastest replica's clock, where 1 is accurate. */
    private readonly fastestClockRate: number,
    /** If null, replicas are compared only with each other. */
    private readonly reference: ReferenceModel | null = null,
    private readonly workflows: WorkflowChecker | null = null,
  ) {}

  /** True if the log produced this result for the command. */
  hasProduced(command: Uint8Array, result: CommandResult): boolean {
    return this.progressAfter(command, result) !== null;
  }

  /** The state after the first slot that produced this result for the command, or null if no slot did. */
  progressAfter(command: Uint8Array, result: CommandResult): StateProgress | null {
    return this.progressByCommand.get(crc32(command))?.get(showResult(result)) ?? null;
  }

  /** How many times the replica has loaded a state, from its disk or from a snapshot. */
  loadCountOf({ incarnation }: Identity): number {
    return this.loadCounts.get(incarnation) ?? 0;
  }

  /** Records that this replica's state hash differs from the others' until its state is replaced. */
  onDiverged({ replicaId, incarnation }: Identity): void {
    this.diverged.set(incarnation, replicaId);
  }

  /** The replicas whose state still diverges. */
  get unrepaired(): readonly ReplicaId[] {
    return [...this.diverged.values()];
  }

  onApplied(
    identity: Identity,
    slot: Slot,
    value: Value,
    results: readonly CommandResult[],
    state: StateMachineView,
  ): void {
    const applied: AppliedSlot = {
      resultsCrc: crcOf(results),
      stateHash: this.diverged.has(identity.incarnation) ? null : state.stateHash,
      revision: state.revision,
    };
    const expected = this.slots.get(slot);
    const who = `replica ${identity.replicaId} in slot ${slot}`;
    // The first replica to apply a slot sets what is expected of the others.
    if (expected === undefined) {
      this.slots.set(slot, applied);
      this.appliedThrough = Math.max(this.appliedThrough, slot);
      if (value.type === 'configuration') this.reference?.configure(slot, value.configuration);
      if (value.type === 'batch') this.checkBatch(slot, value.bytes, results, state);
      return;
    }
    if (expected.resultsCrc !== applied.resultsCrc)
      throw safety('S6', `${who} produced different results from another replica`);
    expected.stateHash ??= applied.stateHash;
    if (applied.stateHash !== null && expected.stateHash !== applied.stateHash)
      throw safety(
        'S12',
        `${who} has state hash ${applied.stateHash}, another replica ${expected.stateHash}`,
      );
    if (expected.revision !== applied.revision)
      throw safety(
        'S12',
        `${who} is at revision ${applied.revision}, another replica at ${expected.revision}`,
      );
  }

  /** Called when a replica has loaded a state from a snapshot or from its disk. */
  onLoaded(identity: Identity, state: StateMachineView): void {
    this.loadCounts.set(identity.incarnation, this.loadCountOf(identity) + 1);
    const expected = this.slots.get(state.appliedThrough);
    if (expected === undefined || expected.stateHash === null) return;
    if (expected.stateHash === state.stateHash) this.diverged.delete(identity.incarnation);
    else if (!this.diverged.has(identity.incarnation))
      throw safety(
        'S10',
        `replica ${identity.replicaId} loaded a state through slot ${state.appliedThrough} with hash ${state.stateHash}, not ${expected.stateHash}`,
      );
  }

  private checkBatch(
    slot: Slot,
    bytes: Uint8Array,
    results: readonly CommandResult[],
    state: StateMachineView,
  ): void {
    const batch = decodeBatch(bytes);
    if (this.recordBatchAndCheckSuperseded(slot, batch, results, state)) return;
    const { commands } = batch;
    if (results.length !== commands.length)
      throw safety(
        'S6',
        `slot ${slot} holds ${commands.length} commands but produced ${results.length} results`,
      );
    if (state.clusterMs > this.nowMs() * this.fastestClockRate + 1)
      throw safety(
        'cluster-time',
        `slot ${slot} advanced cluster time to ${state.clusterMs} ms, but only ${this.nowMs()} ms have passed`,
      );
    for (const [i, command] of commands.entries()) {
      const result = results[i] as CommandResult;
      this.checkExactlyOnce(slot, command, result);
      this.recordResult(command, result, state);
      if (result.type !== 'txn') continue;
      const txn = transactionIn(decodeCommand(splitToken(command).command));
      if (txn !== null) this.workflows?.onApplied(txn, result);
    }
    if (this.reference !== null) checkAgainstModel(this.reference, slot, batch, results, state);
  }

  /** Remembers that the log produced this result, for `progressAfter()`. */
  private recordResult(
    loggedCommand: Uint8Array,
    result: CommandResult,
    { revision, compactRevision }: StateProgress,
  ): void {
    // In the log, a command may carry the client's auth token. Remove that, to get the bytes that the client sent.
    const commandCrc = crc32(splitToken(loggedCommand).command);
    const progressByResult = this.progressByCommand.get(commandCrc) ?? new Map<string, StateProgress>();
    const resultText = showResult(result);
    if (!progressByResult.has(resultText)) progressByResult.set(resultText, { revision, compactRevision });
    this.progressByCommand.set(commandCrc, progressByResult);
  }

  /**
   * True if a batch of commands with a higher ballot was applied before this batch. That happens when a deposed
   * leader's proposal is chosen late. Such a batch must have no effect, and this throws if it had one. Called once for
   * each slot, in order.
   */
  private recordBatchAndCheckSuperseded(
    slot: Slot,
    { ballot }: Batch,
    results: readonly CommandResult[],
    { clusterMs }: StateMachineView,
  ): boolean {
    const previousClusterMs = this.clusterMs;
    this.clusterMs = clusterMs;
    if (compareLeaders(ballot, this.highestBallot) >= 0) {
      this.highestBallot = ballot;
      return false;
    }
    this.supersededBatches += 1;
    if (results.length === 0 && clusterMs === previousClusterMs) return true;
    const { counter, replicaId } = ballot;
    // 'overtaken' is the name of this invariant in reports: a superseded batch has no effect.
    throw safety(
      'overtaken',
      `slot ${slot} had an effect, although its ballot ${counter}.${replicaId} was superseded`,
    );
  }

  /** S8: each sequence number of a session has one effect and one result, however many times it appears in the log. */
  private checkExactlyOnce(slot: Slot, command: Uint8Array, result: CommandResult): void {
    const { session, sequence } = peekCommand(command);
    // Session or sequence 0 means that the command is not numbered.
    if (session === 0 || sequence === 0 || result.type === 'error' || isSessionKeepAlive(command)) return;
    const mutationId = `${session}/${sequence}`;
    const first = this.firstResults.get(mutationId);
    if (first === undefined) {
      this.firstResults.set(mutationId, { slot, result });
      return;
    }
    if (crcOf([first.result]) === crcOf([result])) return;
    throw safety(
      'exactly-once',
      `session ${session}, sequence ${sequence} gave ${showResult(first.result)} in slot ${first.slot} and ${showResult(result)} in slot ${slot}`,
    );
  }
}

/**
 * True for an empty transaction, which a client sends to keep its session alive. It stores no result, so the next
 * mutation reuses its sequence number.
 */
function isSessionKeepAlive(bytes: Uint8Array): boolean {
  const command = decodeCommand(splitToken(bytes).command);
  return command.type === 'txn' && command.success.length + command.failure.length === 0;
}

/** The transaction that the command is, or that it wraps. */
function transactionIn(command: Command): TxnCommand | null {
  if (command.type === 'keyed' || command.type === 'noted')
    return transactionIn(decodeCommand(command.command));
  if (command.type === 'guarded') return transactionIn(command.command);
  return command.type === 'txn' ? command : null;
}

function crcOf(results: readonly CommandResult[]): number {
  let crc = 0;
  for (const result of results) crc = crc32(encodeResult(result), crc);
  return crc;
}

/** Compares the results and the revisions after a slot with those of the reference model. */
function checkAgainstModel(
  reference: ReferenceModel,
  slot: Slot,
  batch: Batch,
  results: readonly CommandResult[],
  state: StateMachineView,
): void {
  for (const [i, modelResult] of reference.apply(slot, batch).entries()) {
    const resultText = showResult(results[i] as CommandResult);
    const expected = showResult(modelResult);
    const { type } = peekCommand(batch.commands[i] as Uint8Array);
    if (resultText !== expected)
      throw safety('model', `slot ${slot}: a ${type} gave ${resultText}, not ${expected}`);
  }
  const show = (revision: number, allCompacted: number, systemCompacted: number): string =>
    `revision ${revision}, compacted ${allCompacted}, system keys compacted ${systemCompacted}`;
  const actual = show(state.revision, state.compactRevision, state.compactRevisionOf(ALL_BYTES));
  const { revision, compactRevision } = reference;
  const expected = show(revision, compactRevision, reference.compactRevisionOf(ENTIRE_KEYSPACE));
  if (actual !== expected) throw safety('model', `slot ${slot} is at ${actual}, not ${expected}`);
  checkQuotaUsage(reference, slot, state);
}

/** Compares each token's quota usage with the reference model. */
function checkQuotaUsage(reference: ReferenceModel, slot: Slot, state: StateMachineView): void {
  const show = (used: TokenStorageUsage | null): string => `${used?.keys} keys and ${used?.bytes} bytes`;
  // The wall-clock time does not matter for the usage.
  const wallMs = 0;
  const listsAllTokens = true;
  for (const { name, used } of state.authReport(INTERNAL_TOKEN, wallMs, listsAllTokens).tokens) {
    const expected = show(reference.usageOf(name));
    if (used !== undefined && show(used) !== expected)
      throw safety('quota', `after slot ${slot} the token ${name} uses ${show(used)}, not ${expected}`);
  }
}
