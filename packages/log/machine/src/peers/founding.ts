/**
 * Gives a new cluster one initial state. When the first version takes effect, each founder saves its own (initial-snapshot.ts).
 * The leader collects the checksums, and appends the entry `initial-state`, which names the founders that have the most common
 * one. Every other replica stops before that entry, and needs a peer's snapshot like one that has fallen behind.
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

/** After the first checksum, the leader waits this long for the others. A founder that is later copies the state. */
const PATIENCE_MS = 2_000;

export class Founding {
  /** Asks the peers for their checksums, and later whether they have the cluster's state. */
  private inquiry: PeerInquiry | null = null;
  private readonly checksums = new Map<ReplicaId, number>();
  private readonly holders = new Set<ReplicaId>();
  private waitedTicks = 0;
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
      this.inquiry = new PeerInquiry(
        log,
        { first: step, end: step + 1 },
        () => ({ type: 'founding-query' }),
        0,
      );
    this.inquiry.tick();
    if (isFounding) this.choose(this.inquiry);
  }

  onQuery(from: ReplicaId): void {
    const { isFounded, needsPeerSnapshot, metadata, initial } = this.state;
    const checksum = metadata.isFounding ? initial.checksum() : null;
    if (!needsPeerSnapshot && (isFounded || checksum !== null))
      this.log.peers.send<Message>(from, {
        type: 'founding-reply',
        hasState: isFounded,
        checksum: checksum ?? 0,
      });
  }

  onReply(from: ReplicaId, { hasState, checksum }: Message<'founding-reply'>): void {
    if (hasState) this.holders.add(from);
    else this.checksums.set(from, checksum);
    const step = Number(hasState);
    this.inquiry?.onAnswer(from, { first: step, end: step + 1 });
  }

  /** Among equally common states, that of the lowest id wins. */
  private choose(inquiry: PeerInquiry): void {
    const { log, checksums } = this;
    const own = this.state.initial.checksum();
    if (own !== null) checksums.set(log.identity.replicaId, own);
    const ids = [...checksums.keys()].sort((a, b) => a - b);
    const [founders] = [...Map.groupBy(ids, (id) => checksums.get(id)).values()].sort(
      (a, b) => b.length - a.length,
    );
    if (founders === undefined || this.isProposing) return;
    this.waitedTicks += 1;
    const isDecided =
      own !== null && (inquiry.isExhausted || (!inquiry.mayBeAnswered && this.isQuorum(founders)));
    if (!isDecided && this.waitedTicks < log.toTicks(PATIENCE_MS)) return;
    this.isProposing = true;
    proposeHere(log, { type: 'initial-state', founders }, () => (this.isProposing = false));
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
