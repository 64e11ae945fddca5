/**
 * Submits the application's commands. Those of one turn of the event loop form a group, which is sent to the leader
 * until it is applied (sessions.ts). Outcomes come from this replica's own machine. So results never cross the
 * network, and a caller finds its command in the local state.
 */
import type { LogHandle } from '@kvd/log-core';
import {
  type ClusterMs,
  encodeAs,
  Fifo,
  IDEMPOTENCY_KEY_BYTES_MAX,
  KvdError,
  supports,
} from '@kvd/protocol/base';
import type { SubmitOptions } from '../api.js';
import { detached, errorOf, type Outcome } from '../outcome.js';
import type { MachinePorts } from '../ports.js';
import { isCaughtUp, REQUEST_TIMEOUT_MS, sendRequest } from '../requests.js';
import type { MachineState } from '../state/machine-state.js';
import { newSessionId } from '../state/sessions.js';
import { type OutcomeListener, outcomeOfRetry } from '../state/slot-applier.js';
import { encodeValue } from '../values.js';
import { type EncodedCommand, entryCodec, type Group, GROUP_COMMANDS_MAX } from '../wire.js';
import { Call, checkCallOptions, DEFAULT_TIMEOUT_MS, obstacleOf } from './call.js';
import type { OutcomeFinder } from './outcome-finder.js';

const MIB = 1024 * 1024;
const PENDING_COMMANDS_MAX = 100_000;
const PENDING_BYTES_MAX = 64 * MIB;
const ID_BYTES_MAX = 1024 * MIB;
/** A group ends with the command that takes it above this. */
const GROUP_BYTES = MIB / 4;
/** Further commands wait here, where a timeout still means that nothing was done. */
const GROUPS_IN_FLIGHT_MAX = 16;

class Submission extends Call<unknown> implements EncodedCommand {
  constructor(
    readonly id: string,
    readonly bytes: Uint8Array,
    deadlineMs: number,
    signal: AbortSignal | undefined,
  ) {
    super(deadlineMs, signal);
  }
}

interface SentGroup {
  commands: readonly Submission[];
  readonly bytes: number;
  /** `chosen`: the leader has applied it, and this replica will. */
  phase: 'unsent' | 'sent' | 'chosen';
}

export class Submitter {
  pendingCommands = 0;
  private pendingBytes = 0;
  private readonly queue = new Fifo<Submission>();
  /** By sequence number, in ascending order. */
  private readonly groups = new Map<number, SentGroup>();
  private readonly session: string;
  private lastSequence = 0;
  /** The cluster time up to which this replica has seen that its pending groups were not applied (sessions.ts). */
  private seenMs: ClusterMs;
  /** True if a command was refused for lack of memory for its id. */
  private wantsIdsExpired = false;

  constructor(
    private readonly log: LogHandle,
    private readonly state: MachineState,
    private readonly ports: MachinePorts,
    private readonly finder: OutcomeFinder,
    private readonly whyNotReady: () => string,
  ) {
    this.session = newSessionId(ports.random);
    this.seenMs = state.clusterMs;
  }

  /** @throws KvdError */
  submit(command: unknown, options: SubmitOptions | undefined): Promise<unknown> {
    if (options !== undefined) checkCallOptions('submit()', options, 'id');
    if (options?.id !== undefined) this.checkId(options.id);
    const bytes = encodeValue(command);
    if (this.pendingCommands >= PENDING_COMMANDS_MAX || this.pendingBytes + bytes.length > PENDING_BYTES_MAX)
      throw new KvdError(
        'KVD_OVERLOADED',
        `${this.pendingCommands} commands with ${this.pendingBytes} bytes are pending; nothing was done, try again when some have ended`,
      );
    const deadlineMs = this.ports.steadyMs() + (options?.timeoutMs ?? DEFAULT_TIMEOUT_MS);
    const submission = new Submission(options?.id ?? '', bytes, deadlineMs, options?.signal);
    this.pendingCommands += 1;
    this.pendingBytes += bytes.length;
    this.queue.push(submission);
    return submission.promise;
  }

  private checkId(id: string): void {
    if (
      typeof id !== 'string' ||
      id === '' ||
      !id.isWellFormed() ||
      Buffer.byteLength(id) > IDEMPOTENCY_KEY_BYTES_MAX
    )
      throw new KvdError('KVD_BAD_REQUEST', `id must be a string of 1 to ${IDEMPOTENCY_KEY_BYTES_MAX} bytes`);
    const { ids } = this.state.metadata;
    if (ids.bytes < ID_BYTES_MAX || ids.get(id) !== null) return;
    this.wantsIdsExpired = true;
    throw new KvdError(
      'KVD_OVERLOADED',
      `the ids and results of the last ${ids.retentionMs} ms take ${ids.bytes} bytes, which is the limit; nothing was done; a shorter idRetentionMs allows more commands with an id`,
    );
  }

  /**
   * Sends the queued commands. A replica that is far behind holds them back: it might get past them by a snapshot, and
   * would then not have their results.
   */
  pump(): void {
    while (this.queue.length > 0 && this.groups.size < GROUPS_IN_FLIGHT_MAX && isCaughtUp(this.log))
      this.sendNextGroup();
  }

  private sendNextGroup(): void {
    const commands: Submission[] = [];
    const nowMs = this.ports.steadyMs();
    let bytes = 0;
    while (commands.length < GROUP_COMMANDS_MAX && bytes < GROUP_BYTES) {
      const next = this.queue.shift();
      if (next === undefined) break;
      if (!this.checkQueued(next, nowMs, 'this replica to apply earlier commands')) continue;
      next.mayHaveEffect = true;
      bytes += next.bytes.length;
      commands.push(next);
    }
    this.log.loop.wake();
    this.lastSequence += 1;
    this.groups.set(this.lastSequence, { commands, bytes, phase: 'unsent' });
    this.sendGroups(this.lastSequence);
  }

  private sendGroups(fromSequence: number): void {
    let after = 0;
    for (const [sequence, group] of this.groups) {
      if (sequence >= fromSequence && group.phase === 'unsent') this.send(sequence, after, group);
      after = sequence;
    }
  }

  private send(sequence: number, after: number, group: SentGroup): void {
    const { commands, bytes } = group;
    const { session, seenMs } = this;
    const entry: Group = supports(this.log.cluster.version, 'stamped-groups')
      ? { type: 'stamped-group', session, sequence, after, commands, seenMs }
      : { type: 'group', session, sequence, after, commands };
    const command = encodeAs(entryCodec, entry, bytes + 8 * commands.length);
    group.phase = 'sent';
    sendRequest(this.log, { type: 'mutate', timeoutMs: REQUEST_TIMEOUT_MS, command }, (response) => {
      group.phase = response.type === 'result' && response.result ? 'chosen' : 'unsent';
    });
  }

  readonly listenerOf = ({ session, sequence }: Group): OutcomeListener | null => {
    const group = session === this.session ? this.groups.get(sequence) : undefined;
    if (group === undefined) return null;
    const { commands } = group;
    return (position, outcome) => {
      this.settle(commands[position] as Submission, outcome);
      if (position === commands.length - 1) this.forget(sequence, group);
    };
  };

  private settle(submission: Submission, outcome: Outcome): void {
    if (submission.isSettled) return;
    const own = detached(outcome);
    if (own.type === 'returned') submission.resolve(own.value);
    else if (own.type === 'failed') submission.reject(errorOf(own));
    else this.finder.find(submission.id, submission);
  }

  onApplied(): void {
    this.seenMs = this.state.clusterMs;
  }

  /** Settles the commands that a snapshot has covered, or may have covered. */
  onStateReplaced(): void {
    const { sessions, ids, head } = this.state.metadata;
    const mayBeForgotten = head.clusterMs - this.seenMs > this.state.sessionIdleMs;
    this.seenMs = head.clusterMs;
    for (const [sequence, group] of this.groups) {
      const isCovered = sequence <= sessions.lastSequenceOf(this.session);
      if (!isCovered && !mayBeForgotten) return;
      for (const command of group.commands) {
        const record = ids.get(command.id);
        if (record !== null) this.settle(command, outcomeOfRetry(command, record));
        else if (isCovered) this.settle(command, { type: 'missing' });
        else command.giveUp('KVD_UNAVAILABLE', 'this replica was out of touch for too long');
      }
      this.forget(sequence, group);
    }
  }

  tick(): void {
    const nowMs = this.ports.steadyMs();
    if (this.queue.length > 0) {
      const obstacle = obstacleOf(this.whyNotReady, 'this replica to apply earlier commands');
      this.queue.filter((submission) => this.checkQueued(submission, nowMs, obstacle));
    }
    const obstacle = obstacleOf(this.whyNotReady, 'the outcome of the command');
    for (const [sequence, group] of this.groups) {
      const waiting = group.commands.filter((command) => command.check(nowMs, 'KVD_UNAVAILABLE', obstacle));
      if (waiting.length === 0) this.forget(sequence, group);
    }
    this.sendGroups(0);
    // Ids expire by cluster time, which only a batch advances. An empty group will do.
    if (this.wantsIdsExpired && isCaughtUp(this.log)) this.sendNextGroup();
    this.wantsIdsExpired = false;
  }

  /** All calls that still wait. */
  get calls(): readonly Call<unknown>[] {
    return [...[...this.groups.values()].flatMap(({ commands }) => commands), ...this.queue];
  }

  private checkQueued(submission: Submission, nowMs: number, waitingFor: string | (() => string)): boolean {
    if (submission.check(nowMs, 'KVD_UNAVAILABLE', waitingFor)) return true;
    this.pendingCommands -= 1;
    this.pendingBytes -= submission.bytes.length;
    return false;
  }

  private forget(sequence: number, group: SentGroup): void {
    if (!this.groups.delete(sequence)) return;
    this.pendingCommands -= group.commands.length;
    this.pendingBytes -= group.bytes;
    // The group stays reachable for a while, which would promote all its commands to the heap's old generation.
    group.commands = [];
  }
}
