/**
 * The leader's part in a purge round (docs/internals/ERASURE.md): picks the target, tells the replicas, collects their
 * progress, and records in the log when all members have purged. It does nothing in a cluster without erasures.
 *
 * Rule: an erasure is complete only when every member, in its current incarnation, has reported it as purged.
 * A new leader starts without reports, and asks again.
 */
import type { Identity, Incarnation, Member, Slot } from '@kvd/paxos';
import { encodeCommand, type ErasureId, type PurgeProgress } from '@kvd/store-protocol';
import type { LogHandle } from '@kvd/log-core';
import type { PurgeTarget, KvStateMachine } from '../ports.js';
import type { MessageOf } from '../peer-protocol.js';
import type { ReplicaPurger } from './replica-purger.js';

const POLL_MS = 250;
/** A round begins this long after the first new erasure, because erasures often come in bursts. */
const GATHER_MS = 1_000;
/** Rounds begin at least this far apart, so that many erasures share the work of rewriting files. */
const ROUND_INTERVAL_MS = 15_000;
/** How long a round waits for connected replicas to store its slot, before their peers truncate it. */
const CATCH_UP_MS = 10_000;
/** Only asks for a replica's status. */
const NO_TARGET: PurgeTarget = { erasureId: 0, slot: 0 };

interface Round {
  readonly target: PurgeTarget;
  readonly startTick: number;
  /** True once the replicas may be told the target. */
  isAnnounced: boolean;
}

export interface PurgeCoordinatorDependencies {
  readonly log: LogHandle;
  readonly state: Pick<KvStateMachine, 'erasures' | 'appliedThrough'>;
  readonly ownPurger: ReplicaPurger;
  /** Proposes an internal command. `done` is called when it has been applied or has failed. */
  readonly propose: (command: Uint8Array, done: () => void) => void;
}

export class PurgeCoordinator {
  private round: Round | null = null;
  /** The tick from which the next round may begin, or null if none is needed. */
  private nextRoundTick: number | null = null;
  private readonly statuses = new Map<Incarnation, MessageOf<'purge-status'>>();
  private isCompleting = false;
  private ticks = 0;

  constructor(private readonly deps: PurgeCoordinatorDependencies) {}

  get progress(): readonly PurgeProgress[] {
    const { lastId } = this.deps.state.erasures;
    return this.members.map((member) => {
      const { purgedThrough = null, waitingFor = '', quarantined = [] } = this.statusOf(member) ?? {};
      const isDone = this.purgedThroughOf(member) >= lastId;
      const reason =
        this.deps.log.peers.reportOf(member) !== null
          ? waitingFor || 'the next purge round has not begun'
          : 'it cannot be reached, and will purge when it returns';
      return { id: member.replicaId, purgedThrough, waitingFor: isDone ? '' : reason, quarantined };
    });
  }

  tick(): void {
    const { log, state } = this.deps;
    const { isLeading, isEstablished } = log.leadership;
    this.ticks += 1;
    if (!isLeading) return this.reset();
    if (!isEstablished || state.erasures.lastId === 0 || this.ticks % log.toTicks(POLL_MS) !== 0) return;
    this.beginRoundIfDue();
    this.poll();
    this.completeErasures();
  }

  onStatus({ incarnation }: Identity, status: MessageOf<'purge-status'>): void {
    if (this.deps.log.leadership.isLeading) this.statuses.set(incarnation, status);
  }

  /** The replica may have quarantined files when it restarted. */
  onConnected({ incarnation }: Identity): void {
    this.statuses.delete(incarnation);
  }

  /** Lets the logs be truncated through the target. Called whenever the service resumes its work. */
  proposeNoops(): void {
    if (this.round !== null) this.deps.log.slots.proposeNoopsAfter(this.round.target.slot);
  }

  private reset(): void {
    this.round = null;
    this.nextRoundTick = null;
    if (this.statuses.size > 0) this.statuses.clear();
  }

  private get members(): readonly Member[] {
    return this.deps.log.cluster.members;
  }

  /** Includes replicas that are not members yet, since they have copied the log too. */
  private get peers(): readonly Identity[] {
    return this.deps.log.peers.all.map(({ identity }) => identity);
  }

  private statusOf({ incarnation }: Identity): MessageOf<'purge-status'> | undefined {
    const { log, ownPurger } = this.deps;
    return incarnation === log.identity.incarnation ? ownPurger.status : this.statuses.get(incarnation);
  }

  private purgedThroughOf(replica: Identity): ErasureId {
    return this.statusOf(replica)?.purgedThrough ?? this.deps.state.erasures.completedThrough;
  }

  private beginRoundIfDue(): void {
    const { log, state } = this.deps;
    const { erasures, appliedThrough } = state;
    const { round } = this;
    if (round?.target.erasureId === erasures.lastId) return;
    if ([log.identity, ...this.peers].every((replica) => this.purgedThroughOf(replica) >= erasures.lastId))
      return;
    const afterLastRound = round === null ? 0 : round.startTick + log.toTicks(ROUND_INTERVAL_MS);
    this.nextRoundTick ??= Math.max(this.ticks + log.toTicks(GATHER_MS), afterLastRound);
    if (this.ticks < this.nextRoundTick) return;
    this.nextRoundTick = null;
    const target = { erasureId: erasures.lastId, slot: appliedThrough };
    this.round = { target, startTick: this.ticks, isAnnounced: false };
  }

  /** Sends the target to the replicas that have not purged it, and asks those whose status is unknown. */
  private poll(): void {
    const { log, ownPurger, state } = this.deps;
    const { round } = this;
    if (round !== null)
      round.isAnnounced ||=
        this.ticks >= round.startTick + log.toTicks(CATCH_UP_MS) || this.havePeersStored(round.target.slot);
    const target = round?.isAnnounced === true ? round.target : NO_TARGET;
    ownPurger.onTarget(log.identity.replicaId, target);
    for (const peer of this.peers)
      if ((this.statusOf(peer)?.purgedThrough ?? 0) < state.erasures.lastId)
        log.peers.send<MessageOf<'purge'>>(peer.replicaId, { type: 'purge', ...target });
  }

  private havePeersStored(slot: Slot): boolean {
    return this.peers.every((peer) => (this.deps.log.peers.reportOf(peer)?.durableThrough ?? slot) >= slot);
  }

  private completeErasures(): void {
    const through = Math.min(...this.members.map((member) => this.purgedThroughOf(member)));
    if (this.isCompleting || through <= this.deps.state.erasures.completedThrough) return;
    this.isCompleting = true;
    this.deps.propose(encodeCommand({ type: 'complete-erasures', through }), () => {
      this.isCompleting = false;
    });
  }
}
