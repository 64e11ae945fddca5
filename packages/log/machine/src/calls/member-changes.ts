/**
 * Changes of members, and transfers of leadership. Each asks the leader for its report until that shows the wanted
 * result, and requests the change while the report shows that it has not begun. So it survives changes of the leader.
 */
import type { LogHandle } from '@kvd/log-core';
import { KvdError, type MemberChange, type MembersReport, REPLICA_ID_MAX } from '@kvd/protocol';
import type { AddMemberOptions, CallOptions } from '../api.js';
import { REQUEST_TIMEOUT_MS, sendRequest } from '../requests.js';
import type { Response } from '../wire.js';
import { Call, checkCallOptions } from './call.js';

const DEFAULT_TIMEOUT_MS = 600_000;
/** A refusal is final when it has lasted this long. A replica that was just opened may still be connecting. */
const REFUSED_MS = 3_000;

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
}

export class MemberChanges {
  private pending: PendingChange[] = [];

  constructor(
    private readonly log: LogHandle,
    private readonly steadyMs: () => number,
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
    const pending = { change, call, isRequestInFlight: false, refusal: null, target: null };
    this.pending.push(pending);
    this.request(pending, null);
    return call.promise;
  }

  tick(): void {
    this.pending = this.pending.filter(({ call, change, refusal }) => {
      const obstacle = refusal === null ? '' : ` (${refusal.message})`;
      return call.check(
        this.steadyMs(),
        'KVD_UNAVAILABLE',
        `the change of replica ${change.replicaId}${obstacle}`,
      );
    });
    for (const pending of this.pending) {
      if (this.isOutsider)
        this.onRefused(
          pending,
          `replica ${this.log.identity.replicaId} is not a member: make this call at a member`,
        );
      else if (!pending.isRequestInFlight) this.request(pending, null);
    }
  }

  /** This replica was removed, and gets no more reports. */
  onRemoved(): void {
    for (const { change, call } of this.pending)
      if (change.type === 'remove' && change.replicaId === this.log.identity.replicaId) call.resolve();
  }

  /** Without a change, it asks for a report. */
  private request(pending: PendingChange, change: Change | null): void {
    pending.isRequestInFlight = true;
    pending.call.mayHaveEffect ||= change !== null;
    sendRequest(
      this.log,
      { type: 'members', timeoutMs: REQUEST_TIMEOUT_MS, change, plan: false, force: false },
      (response) => {
        pending.isRequestInFlight = false;
        if (change !== null) this.onResponse(pending, response);
        else if (response.type === 'members' && !pending.call.isSettled)
          this.onReport(pending, response.report);
      },
    );
  }

  private onReport(pending: PendingChange, report: MembersReport): void {
    const { change, call } = pending;
    const progress = progressOf(change, report);
    const problem = change.type === 'add' ? this.whyNotAdded(change.replicaId, report) : '';
    if (problem !== '') this.onRefused(pending, problem);
    else if (progress === 'done') {
      if (!this.isLearnerBehind(pending, report)) call.resolve();
    } else if (progress === 'impossible')
      call.reject(
        new KvdError(
          'KVD_MEMBERS_REFUSED',
          `replica ${change.replicaId} votes or is about to, and cannot become a learner`,
        ),
      );
    else if (progress === 'begun') {
      call.mayHaveEffect = true;
      pending.refusal = null;
    } else this.request(pending, change);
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
    if (response.type === 'error' && response.code === 'KVD_MEMBERS_REFUSED')
      this.onRefused(pending, response.message);
    else pending.refusal = null;
  }

  private onRefused(pending: PendingChange, message: string): void {
    const sinceMs = pending.refusal?.sinceMs ?? this.steadyMs();
    pending.refusal = { message, sinceMs };
    if (this.steadyMs() - sinceMs >= REFUSED_MS)
      pending.call.reject(new KvdError('KVD_MEMBERS_REFUSED', message));
  }
}

type Progress = 'not-begun' | 'begun' | 'done' | 'impossible';

function progressOf(change: Change, report: MembersReport): Progress {
  const { type, replicaId } = change;
  if (type === 'move-leader') return report.leader === replicaId ? 'done' : 'not-begun';
  const member = report.members.find(({ id }) => id === replicaId);
  if (type === 'add' && !change.promote && member !== undefined) {
    if (member.role !== 'learner' || member.promoteTo !== null) return 'impossible';
    return report.done ? 'done' : 'begun';
  }
  if (type === 'add' && member?.role === 'learner') return member.promoteTo === null ? 'not-begun' : 'begun';
  // It has lost its disk, and the leader is about to readmit it.
  if (type === 'add' && member !== undefined && member.stranger !== '') return 'begun';
  if ((member === undefined) === (type === 'add')) return 'not-begun';
  return report.done ? 'done' : 'begun';
}
