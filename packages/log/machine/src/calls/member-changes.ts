/**
 * Changes of members, and transfers of leadership. Each waits like `kvctl member` (waitForChange() in @kvd/protocol), and requests
 * the change while the leader's report shows that it has not begun. So it survives changes of the leader.
 */
import type { LogHandle } from '@kvd/log-core';
import {
  type ChangeProgress,
  KvdError,
  type MemberChange,
  type MemberReport,
  type MembersReport,
  REPLICA_ID_MAX,
  waitForChange,
} from '@kvd/protocol';
import type { AddMemberOptions, CallOptions } from '../api.js';
import { askLeader, REQUEST_TIMEOUT_MS } from '../requests.js';
import type { Request } from '../wire.js';
import { Call, checkCallOptions, checkFlag } from './call.js';
import type { StopNotices } from './stop-notices.js';
import { Waiters } from '../waiting.js';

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
  private readonly ticks = new Waiters();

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
    const { learner, ...callOptions } = options;
    const promote = !checkFlag('learner', learner);
    return this.begin('addMember()', { type: 'add', replicaId, promote, replaces: 0 }, callOptions);
  }

  /** @throws KvdError */
  begin(name: string, change: Change, options: CallOptions = {}): Promise<void> {
    const id = change.replicaId;
    if (!Number.isInteger(id) || id < 1 || id > REPLICA_ID_MAX)
      throw new KvdError('KVD_BAD_REQUEST', `${name} takes the id of a replica, a positive integer`);
    checkCallOptions(name, options);
    const quorumAtMs = this.steadyMs();
    const call = new Call<void>(quorumAtMs + (options.timeoutMs ?? DEFAULT_TIMEOUT_MS), options.signal);
    const pending = { change, call, refusal: null, target: null, note: '', quorumAtMs, wasWaiting: false };
    this.pending.push(pending);
    this.carryOut(pending).catch((error: unknown) => call.reject(error));
    return call.promise;
  }

  tick(): void {
    const notMember = `replica ${this.log.identity.replicaId} is not a member: make this call at a member`;
    for (const pending of this.pending) {
      this.checkQuorum(pending);
      const isWaiting = pending.call.check(this.steadyMs(), 'KVD_UNAVAILABLE', () => this.describe(pending));
      if (isWaiting && this.isOutsider) this.onRefused(pending, notMember);
    }
    this.pending = this.pending.filter(({ call }) => !call.isSettled);
    this.ticks.check();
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

  private async carryOut(pending: PendingChange): Promise<void> {
    const { change, call } = pending;
    const nextReport = async ({ isDone, hasBegun }: ChangeProgress): Promise<MembersReport | null> => {
      if (!hasBegun) await this.request(pending, change);
      else if (!isDone) {
        call.mayHaveEffect = true;
        pending.refusal = null;
      }
      await this.ticks.next();
      return this.fetchReport(pending);
    };
    const isSettled = (report: MembersReport): boolean => !this.isLearnerBehind(pending, report);
    const first = await this.fetchReport(pending);
    if (
      first !== null &&
      (await waitForChange(first, { change, leaderBefore: 0, nextReport, isSettled })).isDone
    )
      call.resolve();
  }

  /** Tries once in a tick, until a report shows no obstacle. Null once the call has ended. */
  private async fetchReport(pending: PendingChange): Promise<MembersReport | null> {
    for (; !pending.call.isSettled; await this.ticks.next()) {
      const response = await askLeader(this.log, requestFor(null));
      if (response.type !== 'members' || pending.call.isSettled) continue;
      if (await this.mayProceed(pending, response.report)) return response.report;
    }
    return null;
  }

  private async request(pending: PendingChange, change: Change): Promise<void> {
    const { call } = pending;
    const hadEffect = call.mayHaveEffect;
    if (call.isSettled) return;
    call.mayHaveEffect = true;
    const response = await askLeader(this.log, requestFor(change));
    if (response.type === 'error' && response.code === 'KVD_MEMBERS_REFUSED') {
      call.mayHaveEffect = hadEffect;
      this.onRefused(pending, response.message);
    } else pending.refusal = null;
  }

  /** Returns false if the report shows why the replica cannot be added. @throws KvdError if it never can be */
  private async mayProceed(pending: PendingChange, report: MembersReport): Promise<boolean> {
    const { change, call } = pending;
    const { replicaId } = change;
    const member = report.members.find(({ id }) => id === replicaId);
    pending.note = member?.note ?? '';
    if (change.type !== 'add') return true;
    pending.wasWaiting ||= report.waiting.some(({ id }) => id === replicaId);
    const wasAdded = pending.wasWaiting && call.mayHaveEffect;
    const stopped = this.whyStopped(replicaId, member, wasAdded);
    // A learner that is down prevents every new version, so the call that has added it removes it again.
    if (stopped !== '' && member !== undefined && wasAdded) {
      pending.note = stopped;
      await this.request(pending, { type: 'remove', replicaId });
      return false;
    }
    const problem = stopped || this.whyNotAdded(replicaId, report);
    if (problem !== '') this.onRefused(pending, problem);
    else if (
      !change.promote &&
      member !== undefined &&
      (member.role !== 'learner' || member.promoteTo !== null)
    )
      throw new KvdError(
        'KVD_MEMBERS_REFUSED',
        `replica ${replicaId} votes or is about to, and cannot become a learner`,
      );
    return problem === '';
  }

  /** The replica to be added may have stopped by itself, as a program does that is too old for the cluster's state. */
  private whyStopped(id: number, member: MemberReport | undefined, wasAdded: boolean): string {
    const reason = this.stopNotices.reasonOf(id);
    if (reason === null || (member !== undefined && member.role !== 'learner')) return '';
    const problem = `replica ${id} has stopped: ${reason}`;
    if (member === undefined)
      return `${problem}; it is not a member: correct that, and open it again${wasAdded ? ' with a new data directory' : ''}`;
    return wasAdded
      ? problem
      : `${problem}; it remains a learner: correct that and open it again, or call removeMember()`;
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

  private onRefused(pending: PendingChange, message: string): void {
    const sinceMs = pending.refusal?.sinceMs ?? this.steadyMs();
    pending.refusal = { message, sinceMs };
    if (this.steadyMs() - sinceMs >= REFUSED_MS)
      pending.call.reject(new KvdError('KVD_MEMBERS_REFUSED', message));
  }
}

function requestFor(change: Change | null): Request {
  return { type: 'members', timeoutMs: REQUEST_TIMEOUT_MS, change, plan: false, force: false };
}
