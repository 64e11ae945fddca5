/**
 * Gives a new cluster one initial state. When the first version takes effect, each founder saves its own (initial-snapshot.ts).
 * The leader collects a summary of each, and appends the entry `initial-state`, which names the founders that have the chosen
 * one. Every other replica stops before that entry, and needs a peer's snapshot like one that has fallen behind.
 *
 * Rule: the leader chooses only when every member has answered, or every connected one has and a majority has the same bytes.
 * Why: the choice overwrites the other states, and the founder with the most data answers last.
 *
 * Rule: nothing is read before that entry, and no command is proposed before a quorum has the state.
 * Why: the commands are worth nothing without it, so it must survive the same failures.
 */
import type { LogHandle } from '@kvd/log-core';
import { majorityOf, type ReplicaId } from '@kvd/paxos';
import { supports } from '@kvd/protocol';
import { PeerInquiry } from './peer-inquiry.js';
import { proposeHere } from '../requests.js';
import type { MachineState } from '../state/machine-state.js';
import type { Message } from '../wire.js';
import { at } from '../outcomes/index-set.js';

type Summary = Omit<Message<'founding-reply'>, 'type'>;

const NO_STATE = { hasState: false, isFounder: false, checksum: 0, hash: '', bytes: 0 };

export class Founding {
  /** Asks the peers for their summaries, and later whether they have the cluster's state. */
  private inquiry: PeerInquiry | null = null;
  private readonly summaries = new Map<ReplicaId, Summary>();
  private readonly holders = new Set<ReplicaId>();
  private isProposing = false;

  constructor(
    private readonly log: LogHandle,
    private readonly state: Pick<
      MachineState,
      'index' | 'initial' | 'isFounded' | 'metadata' | 'needsPeerSnapshot' | 'snapshots'
    >,
  ) {}

  /** Asked only before the first command. */
  get holdsCommands(): boolean {
    const { metadata, snapshots, initial } = this.state;
    if (metadata.isFounding) return true;
    // A snapshot does not say how many founders had the state.
    if (initial.founders === null && snapshots.latest === null) return false;
    const holders = [this.log.identity.replicaId, ...this.holders, ...(initial.founders ?? [])];
    return supports(this.log.cluster.version, 'one-initial-state') && !this.isQuorum(holders);
  }

  tick(): void {
    const { log, state } = this;
    if (state.index > 0 || !log.leadership.isEstablished || state.needsPeerSnapshot || !this.holdsCommands)
      return;
    const { isFounding } = state.metadata;
    const step = isFounding ? 0 : 1;
    if (this.inquiry?.range.first !== step)
      this.inquiry = new PeerInquiry(log, at(step), () => ({ type: 'founding-query' }), 0);
    this.inquiry.tick();
    if (isFounding) this.choose(this.inquiry);
  }

  onQuery(from: ReplicaId): void {
    const { summary } = this;
    if (summary !== null) this.log.peers.send<Message>(from, { type: 'founding-reply', ...summary });
  }

  onReply(from: ReplicaId, summary: Summary): void {
    if (summary.hasState) this.holders.add(from);
    else this.summaries.set(from, summary);
    this.inquiry?.onAnswer(from, at(Number(summary.hasState)));
  }

  /** Null until this replica knows what it has. */
  private get summary(): Summary | null {
    const { isFounded, needsPeerSnapshot, metadata, initial } = this.state;
    if (needsPeerSnapshot || isFounded) return { ...NO_STATE, hasState: !needsPeerSnapshot };
    const own = metadata.isFounding ? initial.summary() : null;
    return own && { ...NO_STATE, ...own, isFounder: true };
  }

  /**
   * The state that most founders have wins, by its bytes or its hash(). Equal states may differ in their bytes, so among equally
   * common ones the largest wins, and an empty founder never replaces imported data. Then the lowest id decides.
   */
  private choose(inquiry: PeerInquiry): void {
    const { log, summaries, summary: own } = this;
    if (own === null || inquiry.mayBeAnswered || this.isProposing) return;
    summaries.set(log.identity.replicaId, own);
    // A founder that has been removed meanwhile would send its state to nobody.
    const all = log.cluster.members.flatMap(({ replicaId: id }) => {
      const each = summaries.get(id);
      return each?.isFounder === true ? { id, ...each } : [];
    });
    const ranked = all.map(({ id, checksum, hash, bytes }) => ({
      id,
      bytes,
      founders: all.filter((other) => other.checksum === checksum).map((other) => other.id),
      alike: all.filter((other) => other.checksum === checksum || (hash !== '' && other.hash === hash))
        .length,
    }));
    const [best] = ranked.sort(
      (a, b) =>
        b.alike - a.alike || b.founders.length - a.founders.length || b.bytes - a.bytes || a.id - b.id,
    );
    const members = log.cluster.members.filter(({ role }) => role !== 'witness').length;
    if (best === undefined || (!inquiry.isExhausted && best.founders.length < majorityOf(members))) return;
    this.isProposing = true;
    proposeHere(log, { type: 'initial-state', founders: best.founders }, () => (this.isProposing = false));
  }

  /** A witness stands in only for a voter that is down. */
  private isQuorum(holders: readonly ReplicaId[]): boolean {
    const { cluster, peers } = this.log;
    const voters = cluster.members.filter(({ role }) => role !== 'learner');
    const others = voters.filter(({ replicaId, role }) => role === 'voter' && !holders.includes(replicaId));
    const witnesses = voters.filter(({ role }) => role === 'witness').length;
    const isOtherUp = others.some(({ replicaId }) => peers.versionOf(replicaId) !== null);
    return voters.length - others.length - (isOtherUp ? witnesses : 0) >= majorityOf(voters.length);
  }
}
