/**
 * Submits the application's commands. Those that arrive between two calls of pump(), usually in one turn of the event loop,
 * form a group (group-queue.ts). It is sent to the leader until it is applied (sent-groups.ts), and sessions make that
 * happen at most once (sessions.ts).
 */
import type { LogHandle } from '@kvd/log-core';
import { type ClusterMs, IDEMPOTENCY_KEY_BYTES_MAX, KvdError, type MsgpackWriter } from '@kvd/protocol';
import { prepareValue } from '@kvd/protocol/machine';
import type { SubmitOptions } from '../api.js';
import { SESSION_IDLE_MS } from '../deduplication/sessions.js';
import { isCaughtUp, REQUEST_TIMEOUT_MS, sendRequest } from '../requests.js';
import type { MachineState } from '../state/machine-state.js';
import { encodedGroupCodec } from '../wire.js';
import { type Call, checkCallOptions, DEFAULT_TIMEOUT_MS, obstacleOf } from './call.js';
import { type EncodedGroup, GroupQueue, type Submission } from './group-queue.js';
import type { OutcomeFinder } from './outcome-finder.js';
import { EMPTY_GROUP, type SentGroup, type SentGroups } from './sent-groups.js';

const MIB = 1024 * 1024;
const PENDING_COMMANDS_MAX = 100_000;
const PENDING_BYTES_MAX = 64 * MIB;
const ID_BYTES_MAX = 1024 * MIB;
/** Further commands wait in the queue, where a timeout still means that nothing was done. */
const SENT_GROUPS_MAX = 16;
/** More than the fields of a group before its commands. */
const GROUP_HEADER_BYTES = 256;
const EARLIER_COMMANDS = 'this replica to apply earlier commands';

export class Submitter {
  private readonly queue: GroupQueue;
  /** Encodes the requests. */
  private readonly writer: MsgpackWriter;
  /** The commands that have no deadline yet. */
  private untimed: Submission[] = [];
  private queuedCommands = 0;
  private queuedBytes = 0;
  /** The cluster time up to which this replica has seen that its pending groups were not applied (sessions.ts). */
  private seenMs: ClusterMs;
  /** True if a command was refused for lack of memory for its id. */
  private wantsIdsExpired = false;

  constructor(
    private readonly log: LogHandle,
    private readonly state: MachineState,
    private readonly sent: SentGroups,
    private readonly finder: OutcomeFinder,
    private readonly whyNotReady: () => string,
  ) {
    this.seenMs = state.clusterMs;
    this.queue = new GroupQueue(state.ports.buffers.createWriter());
    this.writer = state.ports.buffers.createWriter();
  }

  get pendingCommands(): number {
    return this.queuedCommands + this.sent.commands;
  }

  /** @throws KvdError */
  submit(command: unknown, options: SubmitOptions | undefined): Promise<unknown> {
    if (options !== undefined) checkCallOptions('submit()', options, 'id');
    if (options?.id !== undefined) this.checkId(options.id);
    const id = options?.id ?? '';
    const signal = options?.signal;
    const value = prepareValue(command);
    const pendingBytes = this.queuedBytes + this.sent.valueBytes;
    const pendingCommands = this.queuedCommands + this.sent.commands;
    if (pendingCommands >= PENDING_COMMANDS_MAX || pendingBytes + value.length > PENDING_BYTES_MAX)
      throw new KvdError(
        'KVD_OVERLOADED',
        `${pendingCommands} commands with ${pendingBytes} bytes are pending; nothing was done, try again when some have ended`,
      );
    const submission = this.queue.add(id, value, options?.timeoutMs ?? DEFAULT_TIMEOUT_MS, signal);
    // The loop never runs at once, so the state does not change in the middle of the application's code.
    if (this.untimed.push(submission) === 1) this.log.loop.drainAtEndOfTurn();
    this.queuedCommands += 1;
    this.queuedBytes += value.length;
    return submission.promise;
  }

  /** @throws KvdError KVD_BAD_REQUEST, KVD_OVERLOADED */
  checkId(id: string): void {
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
    const { queue, sent } = this;
    if (sent.withoutOutcome.length > 0)
      for (const submission of sent.withoutOutcome.splice(0)) this.finder.find(submission.id, submission);
    if (this.untimed.length === 0 && (this.queuedCommands === 0 || sent.size >= SENT_GROUPS_MAX)) return;
    // The timeouts of one turn begin together, which saves a reading of two clocks for each command.
    const nowMs = this.state.ports.steadyMs();
    for (const submission of this.untimed) submission.deadlineMs = nowMs + submission.timeoutMs;
    this.untimed = [];
    while (this.queuedCommands > 0 && sent.size < SENT_GROUPS_MAX && isCaughtUp(this.log)) {
      const group = queue.shift(nowMs, (submission) => this.checkQueued(submission, nowMs, EARLIER_COMMANDS));
      if (group.submissions.length > 0) this.sendNew(group);
    }
  }

  private sendNew(group: EncodedGroup): void {
    let valueBytes = 0;
    for (const submission of group.submissions) {
      submission.mayHaveEffect = true;
      valueBytes += submission.valueBytes;
    }
    this.queuedCommands -= group.submissions.length;
    this.queuedBytes -= valueBytes;
    const { sequence } = this.sent.add(group, valueBytes);
    this.log.loop.wake();
    this.sendUnsent(sequence);
  }

  private sendUnsent(fromSequence: number): void {
    let after = 0;
    for (const group of this.sent.all) {
      if (group.sequence >= fromSequence && group.phase === 'unsent') this.send(group, after);
      after = group.sequence;
    }
  }

  private send(group: SentGroup, after: number): void {
    const { sequence, encoded } = group;
    const commands = { count: encoded.submissions.length, bytes: encoded.bytes };
    const { seenMs } = this;
    const { session } = this.sent;
    const entry = { type: 'stamped-group', session, sequence, after, commands, seenMs } as const;
    group.phase = 'sent';
    this.writer.begin(GROUP_HEADER_BYTES + encoded.bytes.length);
    encodedGroupCodec.write(this.writer, entry);
    const request = { type: 'mutate', timeoutMs: REQUEST_TIMEOUT_MS, command: this.writer.finish() } as const;
    sendRequest(this.log, request, (response) => {
      group.phase = response.type === 'result' && response.result ? 'chosen' : 'unsent';
    });
  }

  onApplied(): void {
    this.seenMs = this.state.clusterMs;
  }

  onStateReplaced(): void {
    const { metadata, clusterMs, options } = this.state;
    const mayBeForgotten = clusterMs - this.seenMs > (options.sessionIdleMs ?? SESSION_IDLE_MS);
    this.seenMs = clusterMs;
    this.sent.onStateReplaced(metadata, mayBeForgotten);
  }

  tick(): void {
    const nowMs = this.state.ports.steadyMs();
    if (this.queuedCommands > 0) {
      const obstacle = obstacleOf(this.whyNotReady, EARLIER_COMMANDS);
      this.queue.filter((submission) => this.checkQueued(submission, nowMs, obstacle));
    }
    const obstacle = obstacleOf(this.whyNotReady, 'the outcome of the command');
    for (const group of this.sent.all) {
      const waiting = group.encoded.submissions.filter((each) =>
        each.check(nowMs, 'KVD_UNAVAILABLE', obstacle),
      );
      if (waiting.length === 0) this.sent.remove(group);
    }
    this.sendUnsent(0);
    // Ids expire by cluster time, which only a batch advances. An empty group will do.
    if (this.wantsIdsExpired && isCaughtUp(this.log)) this.sendNew(EMPTY_GROUP);
    this.wantsIdsExpired = false;
  }

  /** All calls that still wait. */
  get calls(): readonly Call<unknown>[] {
    const { sent, queue } = this;
    const inFlight = [...sent.all].flatMap(({ encoded }) => encoded.submissions);
    const held = sent.held.map(({ submission }) => submission);
    return [...sent.withoutOutcome, ...held, ...inFlight, ...queue.submissions];
  }

  private checkQueued(submission: Submission, nowMs: number, waitingFor: string | (() => string)): boolean {
    if (submission.check(nowMs, 'KVD_UNAVAILABLE', waitingFor)) return true;
    this.queuedCommands -= 1;
    this.queuedBytes -= submission.valueBytes;
    return false;
  }
}
