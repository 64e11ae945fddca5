/**
 * Records the decisions of one replica process as steps of the specification. It wraps methods of that process's objects, so
 * the production code contains nothing for it. It only reports what the code has done, and judges nothing.
 */
import { type Ballot, type Message, type PaxosNode, type Slot, type Value, ZERO_BALLOT } from '@kvd/paxos';
import type { Replica } from '@kvd/store-service';
import { wrap } from '../bugs/patch.js';
import type { DiskRecorder } from './disk-recorder.js';
import type { Step } from './step.js';

export class ProcessRecorder {
  private readonly node: PaxosNode;
  /** The proposer's state during its latest phase 1. */
  private campaign: unknown;
  /** What it has proposed since then. An accept that is sent again is no step. */
  private readonly proposals = new Map<Slot, Value>();
  /** The value that the replica is proposing for a client or an operator. */
  private newValue: Value | undefined;
  private hasWaitingReplies = false;
  /** By token. A read is a step only if it is served. */
  private readonly reads = new Map<number, Step>();

  constructor(
    private readonly replica: Replica,
    private readonly disk: DiskRecorder,
    private readonly nextReadId: () => number,
  ) {
    this.node = replica.log.internals.node;
  }

  observe(): void {
    this.observeOutbox();
    this.observeNode();
    this.observeLearner();
    this.observeTruncation();
    wrap(this.replica.log.internals.traffic, 'transmit', (transmit) => (envelopes, ...others) => {
      for (const { message } of envelopes) this.onSent(message);
      transmit(envelopes, ...others);
    });
  }

  private observeOutbox(): void {
    const { disk } = this;
    const { out } = this.node.context;
    wrap(out, 'sendNow', (sendNow) => (to, message) => {
      this.onQueued(message);
      sendNow(to, message);
    });
    wrap(out, 'sendAfterPersist', (send) => (to, message) => {
      if (message.type === 'promise') this.onPromise(message);
      send(to, message);
    });
    wrap(out, 'persistEntry', (persist) => (entry) => {
      if (!entry.chosen) disk.record('OnAccept', entry.ballot, entry.slot, entry.value);
      persist(entry);
    });
    wrap(out, 'takePersist', (take) => () => {
      const persist = take();
      if (persist === null) this.onNothingToWrite();
      else disk.onWriteBegun(persist);
      this.hasWaitingReplies = false;
      return persist;
    });
    wrap(out, 'takeToSelf', (take) => (isDiskIdle) => {
      if (isDiskIdle && !out.needsWrite) this.onNothingToWrite();
      return take(isDiskIdle);
    });
    wrap(out, 'dropAcceptor', (drop) => () => {
      disk.record('CrashAcceptor');
      drop();
    });
  }

  private onNothingToWrite(): void {
    if (this.hasWaitingReplies) this.disk.record('ReplyWithoutWrite');
    this.hasWaitingReplies = false;
  }

  private onPromise({ ballot, fromSlot, throughSlot }: Extract<Message, { type: 'promise' }>): void {
    const state = this.node.context.proposer?.state;
    if (state?.phase === 'preparing' && state !== this.campaign) {
      this.campaign = state;
      this.proposals.clear();
      this.disk.record('Campaign', state.ballot);
    }
    this.disk.record('OnPrepare', ballot, fromSlot, throughSlot ?? Infinity);
    this.hasWaitingReplies = true;
  }

  private onQueued(message: Message): void {
    const { disk } = this;
    if (message.type === 'accept') this.onProposal(message.ballot, message.slot, message.value);
    else if (message.type === 'heartbeat') {
      disk.record('BeginRound', message.ballot, message.round);
      // The leader's own acceptor answers without a message.
      if (this.node.context.acceptor?.hasNoHigherPromise(message))
        disk.record('OnHeartbeat', message.ballot, message.round);
    } else if ((message.type === 'heartbeat-answer' || message.type === 'eager-answer') && message.round > 0)
      disk.record('OnHeartbeat', message.ballot, message.round);
  }

  private onProposal(ballot: Ballot, slot: Slot, value: Value): void {
    if (this.proposals.get(slot) === value) return;
    this.proposals.set(slot, value);
    const newAction = value.type === 'configuration' ? 'ProposeMembers' : 'ProposeNew';
    this.disk.record(value === this.newValue ? newAction : 'ProposeFilling', ballot, slot, value);
    this.newValue = undefined;
  }

  private onSent(message: Message): void {
    const { disk } = this;
    if (message.type === 'prepare') disk.record('SentPrepare', message.ballot);
    else if (message.type === 'accepted') disk.record('SentAccepted', message.ballot, message.slots);
    else if (message.type === 'promise') {
      const { ballot, fromSlot, throughSlot, chosenThrough, accepted } = message;
      const entries = accepted.map((entry) => [entry.slot, entry.ballot, entry.value]);
      disk.record('SentPromise', ballot, fromSlot, throughSlot ?? Infinity, chosenThrough, entries);
    }
  }

  private observeNode(): void {
    const { node, disk, reads } = this;
    wrap(node, 'propose', (propose) => (value) => {
      this.newValue = value;
      return propose(value);
    });
    wrap(node, 'step', (step) => (input) => {
      if (input.type === 'read')
        reads.set(
          input.token,
          Object.assign(disk.record('OnRead', this.nextReadId()), { isTentative: true }),
        );
      step(input);
    });
    wrap(node, 'takeReady', (takeReady) => () => {
      const ready = takeReady();
      for (const { token, slot } of ready?.confirmedReads ?? []) {
        const read = reads.get(token) as Step;
        read.isTentative = false;
        disk.record('ServeRead', ...read.args, slot);
      }
      return ready;
    });
    wrap(node, 'onLogFailure', (onLogFailure) => () => {
      disk.onCrash();
      onLogFailure();
    });
    wrap(node, 'restoreRole', (restoreRole) => (role, recovered) => {
      restoreRole(role, recovered);
      if (role === 'learner') this.observeLearner();
    });
  }

  private observeLearner(): void {
    const { disk } = this;
    const { learner } = this.node.context;
    if (learner === null) return;
    let leaderBallot = ZERO_BALLOT;
    wrap(learner, 'onLeaderChosenThrough', (announce) => (leader, ballot, chosenThrough) => {
      leaderBallot = ballot;
      announce(leader, ballot, chosenThrough);
    });
    wrap(learner, 'choose', (choose) => (slot, value, ballot) => {
      if (slot > disk.chosenThrough) {
        if (ballot === null) disk.record('LearnFromPeer', slot, value);
        else if (learner.chosenOutOfOrder.get(slot)?.ballot === ballot)
          disk.record('LearnFromVotes', ballot, slot, value);
        else disk.record('LearnFromLeader', leaderBallot, slot);
        disk.chosenThrough = slot;
      }
      choose(slot, value, ballot);
    });
  }

  private observeTruncation(): void {
    const { disk } = this;
    const { stateManager, membership, traffic } = this.replica.log.internals;
    const { out } = this.node.context;
    let purgeThrough = 0;
    wrap(
      stateManager.logKeeper.truncator,
      'earlyBound',
      (bound) => (safeThrough) => (purgeThrough = bound(safeThrough)),
    );
    wrap(out, 'persistInstalled', (persist) => (slot, gap) => {
      disk.onSnapshotInstalled(slot);
      persist(slot, gap);
    });
    wrap(out, 'persistTruncation', (persist) => (slot) => {
      if (slot > disk.truncatedThrough) disk.record(slot <= purgeThrough ? 'Purge' : 'Truncate', slot);
      disk.truncatedThrough = Math.max(disk.truncatedThrough, slot);
      persist(slot);
    });
    wrap(stateManager.snapshots, 'sendLogBase', (sendLogBase) => (witness) => {
      const restore = wrap(traffic, 'send', (send) => (to, message) => {
        if (message.type === 'snapshot-chunk') disk.record('OfferSkip', message.slot);
        return send(to, message);
      });
      sendLogBase(witness);
      restore();
    });
    const { witnessGuard } = membership;
    let lastBound = '';
    wrap(witnessGuard, 'update', (update) => (proposed) => {
      const restore = wrap(witnessGuard, 'mergeBound', (merge) => (bound) => {
        const key = JSON.stringify([bound, this.node.leadingBallot]);
        if (key !== lastBound) disk.record('ComputeBound', bound.through);
        lastBound = key;
        merge(bound);
      });
      update(proposed);
      restore();
    });
  }
}
