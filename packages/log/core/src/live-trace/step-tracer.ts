/**
 * Live tracing: turns events in this replica (a request arrives, a slot is proposed, chosen or applied, an election
 * begins) into records called steps (step.ts), and passes them to the recorder. The recorder is the host's object that
 * streams steps to observers such as the web console.
 *
 * `recorder.step()` gets a full record, and, except for elections, only while someone observes (`isRecording`).
 * `recorder.mark()` only notes that a slot has reached a stage, and is called for every slot at all times.
 */
import {
  type Ballot,
  type Envelope,
  formatBallot,
  type Message,
  type Persist,
  type Ready,
  type ReplicaId,
  sameBallot,
  type Slot,
  type Value,
} from '@kvd/paxos';
import type { Recorder } from '../ports.js';
import type { PendingRequest } from '../requests/pending-request.js';
import { decodeBatch } from '../wire/batch.js';
import type { CampaignKind, RequestName, Step, RequestSummarizer } from '../step.js';
import { VoteTracker } from './vote-tracker.js';

interface Proposal {
  readonly ballot: Ballot;
  readonly slot: Slot;
  readonly value: Value;
}

export class StepTracer {
  /** True if this replica leads, and not because of a leadership transfer. */
  hasWonElection = false;
  /** The ballot and the slot of this replica's last proposal. A retransmitted `accept` is not a new step. */
  private lastProposalBallot: Ballot | null = null;
  private lastProposalSlot: Slot = 0;
  private requestCount = 0;
  /** The requests of batches that have a slot and were not sent yet. */
  private readonly requestsBySlot = new Map<Slot, readonly PendingRequest[]>();
  /** Records which peers have accepted each slot or promised each ballot. */
  private readonly votes = new VoteTracker();
  // The last ballots for which a `promised` and a `probing` (pre-vote) step were recorded, to record each only once.
  private lastPromisedBallot = '';
  private lastProbedBallot = '';
  /** The reason for the next campaign, if there is a more specific one than the leader's silence. */
  private nextCampaignReason = '';
  private nextCampaignKind: CampaignKind = 'election';
  private hadLeader = false;

  /** @param recorder if omitted, nothing is ever recorded */
  constructor(
    private readonly self: ReplicaId,
    private readonly recorder: Recorder | null = null,
  ) {}

  get isRecording(): boolean {
    return this.recorder !== null && this.recorder.isRecording;
  }

  record(step: Step): void {
    if (this.isRecording) this.recorder?.step(step);
  }

  // Requests

  /** Starts tracing a request that has just arrived, if it is sampled. Called only while isRecording. */
  onRequest(pending: PendingRequest, summarizer: RequestSummarizer): void {
    if (this.recorder?.shouldSampleRequest() !== true) return;
    const { sink, forwarded, requestId, request } = pending;
    this.requestCount += 1;
    // `sink.from` is the peer that forwarded the request. `forwarded` without a peer marks a leader's internal request.
    const from = sink.from ?? (forwarded ? 'self' : 'client');
    // The id of the request in the trace: `2:7` is the 7th that replica 2 traced, `2:f31` one that it forwarded.
    const name =
      sink.from === undefined ? `${this.self}:${this.requestCount}` : leaderRequestIdOf(sink.from, requestId);
    pending.traced = {
      name,
      record: (step) => this.record(step),
      onAnswered: (response) =>
        this.record({ type: 'answered', request: name, ...summarizer.ofResponse(response) }),
    };
    this.record({ type: 'received', request: name, from, about: summarizer.ofRequest(request) });
  }

  onForwarded(request: RequestName, to: ReplicaId, forwardId: number): void {
    // `as` is the id under which the leader reports the same request.
    this.record({ type: 'forwarded', request, to, as: leaderRequestIdOf(this.self, forwardId) });
  }

  nowMs(): number {
    return this.recorder?.nowMs() ?? 0;
  }

  /** Called when a batch with these requests was proposed in the slot. */
  onBatch(slot: Slot, requests: readonly PendingRequest[]): void {
    // The slot counts as arrived when its first request did.
    this.recorder?.mark('arrived', slot, requests[0]?.arrivedMs);
    if (this.isRecording) this.requestsBySlot.set(slot, requests);
  }

  // Slots

  /** Called just before a peer's message is passed to the Paxos core. */
  onMessage(from: ReplicaId, message: Message): void {
    if (this.recorder !== null) this.votes.onMessage(from, message);
  }

  /** Called with each `Ready` of the Paxos core: the messages to send, the entries to write, the chosen slots. */
  onReady({ send, persist, chosen }: Ready, isLeading: boolean): void {
    const { recorder } = this;
    if (recorder === null) return;
    for (const { message } of send) {
      if (message.type === 'accept') this.onProposal(recorder, message);
      else if (message.type === 'probe') this.onProbe(formatBallot(message.ballot));
    }
    for (const entry of persist?.entries ?? []) {
      // An entry that is already chosen was fetched from a peer, not accepted.
      if (!entry.chosen) this.onAccepted(recorder, entry);
    }
    for (const { slot } of chosen) this.onChosen(recorder, slot, isLeading);
  }

  private onAccepted(recorder: Recorder, entry: Proposal): void {
    // A leader without peers sends no `accept`, so its proposal shows only in its own log write.
    if (entry.ballot.replicaId === this.self) this.onProposal(recorder, entry);
    recorder.mark('accepted', entry.slot);
    if (recorder.isRecording)
      recorder.step({ type: 'accepted', slot: entry.slot, ballot: formatBallot(entry.ballot) });
  }

  /** Only the leader's step lists the votes that chose the slot. */
  private onChosen(recorder: Recorder, slot: Slot, isLeading: boolean): void {
    const votes = this.votes.take(slot);
    recorder.mark('chosen', slot);
    if (!isLeading || votes === null) {
      if (recorder.isRecording) recorder.step({ type: 'chosen', slot });
      return;
    }
    recorder.recordVotes(slot, votes);
    const ballot = formatBallot(this.votes.ballot);
    if (recorder.isRecording) recorder.step({ type: 'chosen', slot, ballot, votes });
  }

  /** A log write is on disk, and the messages that waited for it are sent. */
  onWritten({ entries }: Persist, deferredMessages: readonly Envelope[]): void {
    const { recorder } = this;
    if (recorder === null) return;
    for (const { slot, ballot } of entries) {
      recorder.mark('durable', slot);
      if (recorder.isRecording) recorder.step({ type: 'durable', slot, ballot: formatBallot(ballot) });
    }
    for (const { to, message } of deferredMessages) {
      if (message.type === 'promise') this.onPromise(formatBallot(message.ballot), to[0] ?? 0);
      else if (message.type === 'prepare')
        recorder.step({
          type: 'preparing',
          ballot: formatBallot(message.ballot),
          why: this.campaignReason,
        });
    }
  }

  private onProposal(recorder: Recorder, { ballot, slot, value }: Proposal): void {
    const isRetransmission =
      this.lastProposalBallot !== null &&
      sameBallot(ballot, this.lastProposalBallot) &&
      slot <= this.lastProposalSlot;
    if (isRetransmission) return;
    this.lastProposalBallot = ballot;
    this.lastProposalSlot = slot;
    this.votes.propose(slot, ballot);
    recorder.mark('proposed', slot);
    if (recorder.isRecording) {
      const requests = this.requestsBySlot.get(slot);
      recorder.step({
        type: 'proposed',
        slot,
        ballot: formatBallot(ballot),
        value: value.type,
        bytes: value.type === 'batch' ? value.bytes.length : 0,
        commands: requests?.length ?? (value.type === 'batch' ? decodeBatch(value.bytes).commands.length : 0),
        requests: (requests ?? []).flatMap(({ traced }) => (traced === null ? [] : [traced.name])),
      });
    }
    if (this.requestsBySlot.size > 0) this.requestsBySlot.clear();
  }

  // Elections. They are recorded even without an observer, so that one who connects later sees how the leader won.

  /** Sets the reason for the next campaign. */
  setCampaignReason(reason: string, kind: CampaignKind = 'election'): void {
    this.nextCampaignReason = reason;
    this.nextCampaignKind = kind;
  }

  /** Called when the leader changes. `leader` is 0 if none is known. */
  onLeader(leader: ReplicaId, isLeading: boolean, ballot: string): void {
    this.hasWonElection = isLeading && this.nextCampaignKind === 'election';
    if (isLeading)
      this.recorder?.step({
        type: 'leading',
        ballot,
        why: this.campaignReason,
        campaign: this.nextCampaignKind,
        votes: this.votes.promisesFor(ballot),
      });
    else this.recorder?.step({ type: 'following', leader });
    if (leader === 0) return;
    this.hadLeader = true;
    this.setCampaignReason('');
  }

  private get campaignReason(): string {
    if (this.nextCampaignReason !== '') return this.nextCampaignReason;
    return this.hadLeader ? 'the leader was silent for too long' : 'it knew of no leader';
  }

  private onProbe(ballot: string): void {
    if (ballot === this.lastProbedBallot) return;
    this.lastProbedBallot = ballot;
    this.recorder?.step({ type: 'probing', ballot, why: this.campaignReason });
  }

  private onPromise(ballot: string, to: ReplicaId): void {
    if (ballot === this.lastPromisedBallot) return;
    this.lastPromisedBallot = ballot;
    this.recorder?.step({ type: 'promised', ballot, to });
  }
}

/** The id that a request has in the leader's trace, after replica `from` has forwarded it. */
function leaderRequestIdOf(from: ReplicaId, forwardId: number): RequestName {
  return `${from}:f${forwardId}`;
}
