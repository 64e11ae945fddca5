/**
 * Checks that replicas that applied the same slots have the same state (safety rule S12 of PROTOCOL.md).
 *
 * The leader runs *comparisons* (digest-poller.ts). Its heartbeats name a slot, each replica takes a digest of its state
 * after that slot, and the voters send theirs with their responses. The heartbeats then also carry the verdict
 * (digest-voting.ts). This class takes the digests and compares them with the verdicts. The outcome decides whether the
 * state is served (confirmation.ts), and whether it counts as an opinion of its own (provenance.ts).
 */
import { type Digest, type Member, type Slot, votersOf } from '@kvd/paxos';
import { messageOf } from '@kvd/protocol';
import type { ContentHash, StateFlag } from '../ports.js';
import type { ReplicaContext } from '../replica-context.js';
import { Confirmation } from './confirmation.js';
import { DigestPoller, PATIENCE } from './digest-poller.js';
import {
  conflict,
  decodeVerdict,
  type Divergence,
  encodeVote,
  NO_DIGEST,
  type StateDigest,
  UNDECIDED,
  type Verdict,
  type Vote,
} from './digest-voting.js';
import { Provenance } from './provenance.js';

/** While the log grows, a verdict is announced for this long, and at least in a few heartbeats. */
const COMPARISON_MS = 1000;
const COMPARISON_HEARTBEATS_MIN = 3;
/** A replica remembers this many comparisons. */
const COMPARISONS_RETAINED = 8;
/** A voter that lags by more slots than this abstains, so that no leader waits for it. */
const ABSTAINING_LAG_SLOTS = 1024;

export interface DivergenceDetectorDependencies
  extends Pick<
    ReplicaContext,
    'identity' | 'options' | 'ports' | 'node' | 'neighbors' | 'tracer' | 'versions' | 'toTicks'
  > {
  /** False while the state is distrusted, is being replaced, or waits for a snapshot, and on a witness. */
  readonly hasUsableState: () => boolean;
  readonly onDiverged: (divergence: Divergence) => void;
}

interface OwnDigest {
  readonly digest: StateDigest;
  readonly contentHash: ContentHash['type'];
  readonly index: number;
  ageTicks: number;
}

/** What this replica knows of one comparison. */
interface Comparison {
  own: OwnDigest | null;
  verdict: Verdict;
  /** For how long the leader's uncontested digest has been the verdict. */
  uncontestedTicks: number;
}

export class DivergenceDetector {
  readonly confirmation: Confirmation;
  readonly provenance: Provenance;
  readonly poller: DigestPoller;
  /** The index at which the service has found that replicas differ, while no majority has decided. */
  contestedIndex: number | null = null;
  /** By slot, the oldest first. */
  private readonly comparisons = new Map<Slot, Comparison>();
  private readonly pollTicks: number;

  constructor(private readonly deps: DivergenceDetectorDependencies) {
    const { options, ports, toTicks, node, tracer } = deps;
    const setFlag = (flag: StateFlag, value: boolean): void => this.trySetFlag(flag, value);
    this.pollTicks = toTicks(Math.max(COMPARISON_MS, COMPARISON_HEARTBEATS_MIN * options.heartbeatMs));
    this.provenance = new Provenance(ports.stateFlags, setFlag);
    this.confirmation = new Confirmation(
      {
        hasFlag: (flag) => ports.stateFlags?.has(flag) === true,
        setFlag,
        onContested: (slot) => tracer.event('error', 'state-contested', { slot }),
      },
      options.witness === true ? 0 : node.chosenThrough,
    );
    this.poller = new DigestPoller({
      ...deps,
      pollTicks: this.pollTicks,
      confirmation: this.confirmation,
      voters: () => this.voters,
      ownDigest: (slot) => this.ownVoteAt(slot),
      onVerdict: (slot, verdict) => {
        this.comparisonAt(slot).verdict = verdict;
        this.compare(slot);
      },
    });
  }

  /** True once a comparison has covered the slot: a majority has this state, or a voter is down and the others have had time to contradict it. */
  hasCompared(slot: Slot): boolean {
    if (this.contestedIndex !== null) return false;
    if (slot <= this.provenance.agreedThrough) return true;
    this.poller.request(slot);
    const { identity, neighbors } = this.deps;
    const isVoterDown = this.voters.some(
      (voter) =>
        voter.role === 'voter' && voter.incarnation !== identity.incarnation && !neighbors.find(voter),
    );
    const isSettled = ([compared, { own, verdict, uncontestedTicks }]: [Slot, Comparison]): boolean =>
      compared >= slot &&
      own !== null &&
      (verdict.type === 'majority' || (isVoterDown && uncontestedTicks >= PATIENCE * this.pollTicks));
    return (
      this.confirmation.isConfirmed && this.deps.hasUsableState() && [...this.comparisons].some(isSettled)
    );
  }

  /** True while a contest waits for a hash of the contents that this replica has been unable to compute. */
  get lacksContentHash(): boolean {
    const latest = this.latestVote;
    return latest !== null && !this.confirmation.isDecisive(latest.vote);
  }

  tick(): void {
    for (const [slot, comparison] of this.comparisons) {
      const { own, verdict } = comparison;
      comparison.uncontestedTicks = verdict.type === 'uncontested' ? comparison.uncontestedTicks + 1 : 0;
      // An idle cluster begins no other comparison, so a hash that has failed is tried again.
      if (own?.contentHash !== 'unavailable' || slot !== this.deps.ports.state.appliedThrough) continue;
      own.ageTicks += 1;
      if (own.ageTicks < this.pollTicks || !this.deps.hasUsableState()) continue;
      comparison.own = null;
      this.onApplied(slot);
    }
    this.poller.tick();
  }

  /** @param hadDiverged true if the snapshot has replaced a state that a comparison had found wrong or undecidable */
  onSnapshotInstalled(
    slot: Slot,
    { isAgreed, hadDiverged }: { isAgreed: boolean; hadDiverged: boolean },
  ): void {
    const { node } = this.deps;
    this.comparisons.clear();
    this.poller.cancel();
    node.digest = NO_DIGEST;
    this.provenance.onStateReplaced();
    if (isAgreed) this.provenance.onAgreed(slot);
    if (hadDiverged) this.confirmation.onRepaired(node.chosenThrough);
  }

  onServiceContested(index: number | null): void {
    const { tracer, ports } = this.deps;
    if (index !== null && this.contestedIndex === null)
      tracer.event('error', 'state-contested', { slot: ports.state.appliedThrough });
    this.contestedIndex = index;
  }

  onServiceDiverged(index: number, isSplit: boolean): void {
    const { ports, hasUsableState, onDiverged } = this.deps;
    if (!hasUsableState()) return;
    if (!isSplit) this.confirmation.onOverruled(false);
    onDiverged({
      isSplit,
      isLogIntact: true,
      slot: ports.state.appliedThrough,
      index,
      agreedIndex: index - 1,
    });
  }

  onApplied(slot: Slot): void {
    if (!this.comparisons.has(slot)) return;
    this.compare(slot);
    this.poller.onOwnDigest(slot);
  }

  /** Called before the Paxos core responds to the heartbeat. */
  onHeartbeat({ slot, hash }: Digest): void {
    const { node, ports, hasUsableState } = this.deps;
    if (slot > 0) {
      const comparison = this.comparisonAt(slot);
      const verdict = decodeVerdict(hash);
      if (verdict.type !== 'undecided') comparison.verdict = verdict;
      this.compare(slot);
    }
    const lagSlots = slot - ports.state.appliedThrough;
    const hasMissedSlot = lagSlots < 0 && !this.comparisons.get(slot)?.own;
    const abstains = !hasUsableState() || hasMissedSlot || lagSlots > ABSTAINING_LAG_SLOTS;
    node.digest = abstains ? { slot, hash: encodeVote(null) } : this.response;
  }

  /** Takes the digest if the state is at that slot, and acts on the verdict. */
  compare(slot: Slot): void {
    const { confirmation, provenance } = this;
    const { options, ports, node, hasUsableState, onDiverged } = this.deps;
    const comparison = this.comparisons.get(slot);
    if (comparison === undefined) return;
    if (!hasUsableState()) {
      // The snapshot that this replica is waiting for may be a copy of one of the states that differ.
      if (comparison.verdict.type === 'contested' && options.witness !== true)
        confirmation.onContested({ slot, isAboutContents: comparison.verdict.isAboutContents });
      return;
    }
    if (comparison.own === null && ports.state.appliedThrough === slot) {
      comparison.own = this.takeDigest(slot);
      node.digest = this.response;
    }
    const { own, verdict } = comparison;
    const { agreedIndex } = provenance;
    // Whatever has begun a contest, a state that has a hash of its contents needs that hash to end it.
    const hasContentHash = own !== null && own.contentHash !== 'none';
    switch (verdict.type) {
      case 'undecided':
        return;
      case 'contested':
        return confirmation.onContested({ slot, isAboutContents: verdict.isAboutContents || hasContentHash });
      case 'split':
        confirmation.onContested({ slot, isAboutContents: hasContentHash });
        return onDiverged({ isSplit: true, slot, index: own?.index ?? ports.state.index ?? 0, agreedIndex });
      case 'uncontested':
        if (own === null) return;
        if (!conflict(own.digest, verdict.digest)) return confirmation.onUncontested(slot);
        return confirmation.onContested({ slot, isAboutContents: hasContentHash });
      case 'majority':
        if (own === null) return;
        if (!conflict(own.digest, verdict.digest)) return this.onMajority(slot, own, verdict.digest);
        confirmation.onOverruled(verdict.digest.contents !== null);
        return onDiverged({
          isSplit: false,
          isLogIntact: own.digest.history === verdict.digest.history,
          slot,
          index: own.index,
          agreedIndex,
        });
    }
  }

  private onMajority(slot: Slot, own: OwnDigest, majority: StateDigest): void {
    this.confirmation.onMajority(slot, own.digest, majority);
    const isFullMatch =
      own.contentHash !== 'unavailable' &&
      own.digest.contents === majority.contents &&
      this.confirmation.isDecisive(majority);
    if (isFullMatch) this.provenance.onAgreed(slot, own.index);
  }

  private takeDigest(slot: Slot): OwnDigest {
    const { ports, node } = this.deps;
    const { state } = ports;
    const hash: ContentHash = state.hashContents?.(slot >= node.chosenThrough) ?? { type: 'none' };
    const digest = { history: state.stateHash, contents: hash.type === 'computed' ? hash.hex : null };
    return { digest, contentHash: hash.type, index: state.index ?? 0, ageTicks: 0 };
  }

  private ownVoteAt(slot: Slot): Vote | null {
    const own = this.comparisons.get(slot)?.own;
    return own ? { ...own.digest, isCopy: this.provenance.isCopy } : null;
  }

  private get latestVote(): { readonly slot: Slot; readonly vote: Vote } | null {
    let latest: Slot = 0;
    for (const [slot, { own }] of this.comparisons) if (own !== null) latest = Math.max(latest, slot);
    const vote = this.ownVoteAt(latest);
    return vote && { slot: latest, vote };
  }

  /** What this replica tells the leader. */
  private get response(): Digest {
    const latest = this.latestVote;
    if (latest === null) return NO_DIGEST;
    const { slot, vote } = latest;
    return { slot, hash: encodeVote(this.confirmation.isDecisive(vote) ? vote : null) };
  }

  private comparisonAt(slot: Slot): Comparison {
    const comparison = this.comparisons.get(slot) ?? { own: null, verdict: UNDECIDED, uncontestedTicks: 0 };
    this.comparisons.set(slot, comparison);
    for (const oldest of this.comparisons.keys()) {
      if (this.comparisons.size <= COMPARISONS_RETAINED) break;
      this.comparisons.delete(oldest);
    }
    return comparison;
  }

  private get voters(): readonly Member[] {
    const { node } = this.deps;
    const configuration = node.history.at(node.chosenThrough + 1);
    return configuration === null ? [] : votersOf(configuration);
  }

  /** If the disk fails, this process goes on by what it has in memory. */
  private trySetFlag(flag: StateFlag, value: boolean): void {
    try {
      this.deps.ports.stateFlags?.set(flag, value);
    } catch (error) {
      this.deps.tracer.event('warn', 'not-noted', { reason: messageOf(error) });
    }
  }
}
