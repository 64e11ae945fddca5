/**
 * Changes of members, and transfers of leadership. Each asks the leader for its report until that shows the wanted
 * result, and requests the change while the report shows that it has not begun. So it survives changes of the leader.
 */
import type { LogHandle } from '@kvd/log-core';
import {
  type ErrorResponse,
  KvdError,
  type MemberChange,
  type MembersReport,
  progressOf,
  REPLICA_ID_MAX,
} from '@kvd/protocol';
import type { AddMemberOptions, CallOptions } from '../api.js';
import { REQUEST_TIMEOUT_MS, sendRequest } from '../requests.js';
import type { Response } from '../wire.js';
import { Call, checkCallOptions } from './call.js';
import type { StopNotices } from './stop-notices.js';

const DEFAULT_TIMEOUT_MS = 600_000;
/** A refusal is final when it has lasted this long. A replica that was just opened may still be connecting. */
const REFUSED_MS = 3_000;
/** How long a call waits for a quorum to connect. It is the default timeout of a command. */
const NO_QUORUM_MS = 5_000;

/** A learner has caught up when it applies all that the leader had within this time, plus that of the reports. */
const CATCH_UP_MS = 1_000;

type Change = Extract<MemberChange, { type: 'add' | 'remove' | 'move-leader' }>;

interface PendingChange {
  readonly change: Change;
  readonly call: Call<void>;
  isRequestInFlight: boolean;
  /** The latest refusal, and since when the change has been refused without interruption. */
  refusal: { readonly message: string; readonly sinceMs: number } | null;
  /** The slot that a new learner must reach, and when the leader had it. */
  target: { readonly slot: number; readonly atMs: number } | null;
  /** What the leader has last said about the replica, such as why it is not promoted yet. */
  note: string;
  /** When the call began, or a quorum was last within reach. */
  quorumAtMs: number;
  /** True once a report has shown the replica waiting to be added. Only then may the call remove it again. */
  wasWaiting: boolean;
}

export class MemberChanges {
  private pending: PendingChange[] = [];

  constructor(
    private readonly log: LogHandle,
    private readonly steadyMs: () => number,
    private readonly stopNotices: StopNotices,
    private readonly whyNotReady: () => string,
  ) {}

  get calls(): readonly Call<void>[] {
    return this.pending.map(({ call }) => call);
  }

  /** A replica that waits to be added knows no leader, so it can request nothing. */
  private get isOutsider(): boolean {
    const { cluster, leadership, identity } = this.log;
    const { members } = cluster;
    return (
      leadership.leader === 0 &&
      members.length > 0 &&
      members.every(({ replicaId }) => replicaId !== identity.replicaId)
    );
  }

  /** True if this replica knows no other leader, and is connected to too few voters for any quorum. */
  private get lacksQuorum(): boolean {
    const { cluster, leadership, identity, peers } = this.log;
    if (leadership.leader !== 0 && leadership.leader !== identity.replicaId) return false;
    const voters = cluster.members.filter(({ role }) => role !== 'learner');
    const connected = voters.filter(
      ({ replicaId }) => replicaId === identity.replicaId || peers.versionOf(replicaId) !== null,
    );
    return voters.length > 0 && 2 * connected.length <= voters.length;
  }

  /** @throws KvdError */
  add(replicaId: number, options: AddMemberOptions = {}): Promise<void> {
    checkCallOptions('addMember()', options, 'learner');
    const { learner = false, ...callOptions } = options;
    if (typeof learner !== 'boolean') throw new KvdError('KVD_BAD_REQUEST', 'learner must be true or false');
    return this.begin('addMember()', { type: 'add', replicaId, promote: !learner, replaces: 0 }, callOptions);
  }

  /** @throws KvdError */
  begin(name: string, change: Change, options: CallOptions = {}): Promise<void> {
    const id = change.replicaId;
    if (!Number.isInteger(id) || id < 1 || id > REPLICA_ID_MAX)
      throw new KvdError('KVD_BAD_REQUEST', `${name} takes the id of a replica, a positive integer`);
    checkCallOptions(name, options);
    const call = new Call<void>(this.steadyMs() + (options.timeoutMs ?? DEFAULT_TIMEOUT_MS), options.signal);
    const pending: PendingChange = {
      change,
      call,
      isRequestInFlight: false,
      refusal: null,
      target: null,
      note: '',
      quorumAtMs: this.steadyMs(),
      wasWaiting: false,
    };
    this.pending.push(pending);
    this.request(pending, null);
    return call.promise;
  }

  tick(): void {
    for (const pending of this.pending) this.checkQuorum(pending);
    this.pending = this.pending.filter((pending) =>
      pending.call.check(this.steadyMs(), 'KVD_UNAVAILABLE', () => this.describe(pending)),
    );
    for (const pending of this.pending) {
      if (this.isOutsider)
        this.onRefused(
          pending,
          `replica ${this.log.identity.replicaId} is not a member: make this call at a member`,
        );
      else if (!pending.isRequestInFlight) this.request(pending, null);
    }
  }

  /** A change of members that has begun goes on when the quorum returns, so its call keeps waiting. */
  private checkQuorum(pending: PendingChange): void {
    const { call, change } = pending;
    const hasBegun = call.mayHaveEffect && change.type !== 'move-leader';
    if (hasBegun || this.isOutsider || !this.lacksQuorum) pending.quorumAtMs = this.steadyMs();
    else if (this.steadyMs() - pending.quorumAtMs >= NO_QUORUM_MS)
      call.giveUp('KVD_UNAVAILABLE', `no quorum is connected for ${this.describe(pending)}`);
  }

  /** The change, and what it waits for. */
  private describe({ change, refusal, note }: PendingChange): string {
    const obstacle = this.whyNotReady() || (refusal?.message ?? note);
    return `the change of replica ${change.replicaId}${obstacle === '' ? '' : ` (${obstacle})`}`;
  }

  /** This replica was removed, and gets no more reports. */
  onRemoved(): void {
    for (const { change, call } of this.pending)
      if (change.type === 'remove' && change.replicaId === this.log.identity.replicaId) call.resolve();
  }

  /** Without a change, it asks for a report. */
  private request(pending: PendingChange, change: Change | null): void {
    pending.isRequestInFlight = true;
    const { call } = pending;
    const hadEffect = call.mayHaveEffect;
    call.mayHaveEffect ||= change !== null;
    sendRequest(
      this.log,
      { type: 'members', timeoutMs: REQUEST_TIMEOUT_MS, change, plan: false, force: false },
      (response) => {
        pending.isRequestInFlight = false;
        if (isRefusal(response)) call.mayHaveEffect = hadEffect;
        if (change !== null) this.onResponse(pending, response);
        else if (response.type === 'members' && !pending.call.isSettled)
          this.onReport(pending, response.report);
      },
    );
  }

  private onReport(pending: PendingChange, report: MembersReport): void {
    const { change, call } = pending;
    const member = report.members.find(({ id }) => id === change.replicaId);
    pending.note = member?.note ?? '';
    pending.wasWaiting ||= report.waiting.some(({ id }) => id === change.replicaId);
    const stopReason = change.type === 'add' ? this.stopNotices.reasonOf(change.replicaId) : null;
    if (stopReason !== null && (member === undefined || member.role === 'learner'))
      return this.onStopped(pending, stopReason, member !== undefined);
    const { isDone, hasBegun } = progressOf(change, report, 0);
    const votes = member !== undefined && (member.role !== 'learner' || member.promoteTo !== null);
    const problem = change.type === 'add' ? this.whyNotAdded(change.replicaId, report) : '';
    if (problem !== '') this.onRefused(pending, problem);
    else if (change.type === 'add' && !change.promote && votes)
      call.reject(
        new KvdError(
          'KVD_MEMBERS_REFUSED',
          `replica ${change.replicaId} votes or is about to, and cannot become a learner`,
        ),
      );
    else if (isDone) {
      if (!this.isLearnerBehind(pending, report)) call.resolve();
    } else if (hasBegun) {
      call.mayHaveEffect = true;
      pending.refusal = null;
    } else this.request(pending, change);
  }

  /**
   * The replica to be added has stopped by itself, as a program does that is too old for the cluster's state. If this call
   * has made it a learner, it removes it again, because a learner that is down prevents every new version.
   */
  private onStopped(pending: PendingChange, reason: string, isLearner: boolean): void {
    const { call, change } = pending;
    const { replicaId } = change;
    const problem = `replica ${replicaId} has stopped: ${reason}`;
    const wasAdded = pending.wasWaiting && call.mayHaveEffect;
    if (isLearner && wasAdded) {
      pending.note = problem;
      return this.request(pending, { type: 'remove', replicaId });
    }
    const remedy = isLearner
      ? 'it remains a learner: correct that and open it again, or call removeMember()'
      : `it is not a member: correct that, and open it again${wasAdded ? ' with a new data directory' : ''}`;
    this.onRefused(pending, `${problem}; ${remedy}`);
  }

  /** Commands keep arriving, so a learner catches up in rounds, as in Raft. The last one must be short. */
  private isLearnerBehind(pending: PendingChange, { members, chosenThrough }: MembersReport): boolean {
    const member = members.find(({ id }) => id === pending.change.replicaId);
    // The leader knows the cluster version (`level`) of exactly those members that it is connected to.
    if (pending.change.type !== 'add' || member?.role !== 'learner' || member.level === null) return false;
    const nowMs = this.steadyMs();
    const reached = member.durableThrough ?? 0;
    if (reached >= chosenThrough) return false;
    const { target } = pending;
    if (target !== null && reached < target.slot) return true;
    if (target !== null && nowMs - target.atMs <= CATCH_UP_MS + 2 * this.log.options.electionTimeoutMs)
      return false;
    pending.target = { slot: chosenThrough, atMs: nowMs };
    return true;
  }

  private whyNotAdded(id: number, { members, waiting }: MembersReport): string {
    const member = members.find((each) => each.id === id);
    if (member === undefined)
      return waiting.some((each) => each.id === id)
        ? ''
        : `replica ${id} is not connected: open it with the option join, and try again`;
    // A replica connects to every id but its own, so a leader cannot see a duplicate of itself.
    const isDuplicated =
      member.stranger !== '' ||
      this.log.peers.all.some(
        ({ identity }) => identity.replicaId === id && identity.incarnation !== member.incarnation,
      );
    return member.reachable && isDuplicated
      ? `the id ${id} is already in use by the member that runs at ${member.address}: open the new replica with another id and a new data directory`
      : '';
  }

  private onResponse(pending: PendingChange, response: Response): void {
    if (isRefusal(response)) this.onRefused(pending, response.message);
    else pending.refusal = null;
  }

  private onRefused(pending: PendingChange, message: string): void {
    const sinceMs = pending.refusal?.sinceMs ?? this.steadyMs();
    pending.refusal = { message, sinceMs };
    if (this.steadyMs() - sinceMs >= REFUSED_MS)
      pending.call.reject(new KvdError('KVD_MEMBERS_REFUSED', message));
  }
}

function isRefusal(response: Response): response is ErrorResponse & { readonly code: 'KVD_MEMBERS_REFUSED' } {
  return response.type === 'error' && response.code === 'KVD_MEMBERS_REFUSED';
}
