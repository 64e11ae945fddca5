/**
 * Checks that replicas that applied the same slots have the same state (safety rule S12 of PROTOCOL.md).
 *
 * The leader runs *comparisons* (digest-poller.ts). Its heartbeats name a slot, each replica takes a digest of its state
 * after that slot, and the voters send theirs with their responses. The heartbeats then also carry the verdict
 * (digest-voting.ts). This class takes the digests and compares them with the verdicts. What it finds goes to the table in
 * state-trust.ts, which decides whether the state is served, and whether it counts as an opinion of its own.
 */
import { type Digest, type Member, type Slot, votersOf } from '@kvd/paxos';
import type { ContentHash } from '../ports.js';
import type { ReplicaContext } from '../replica-context.js';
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
import type { TrustKeeper } from './trust-keeper.js';

/** While the log grows, a verdict is announced for this long, and at least in a few heartbeats. */
const COMPARISON_MS = 1000;
const COMPARISON_HEARTBEATS_MIN = 3;
/** A replica remembers this many comparisons. */
const COMPARISONS_RETAINED = 8;
/** A voter that lags by more slots than this abstains, so that no leader waits for it. */
const ABSTAINING_LAG_SLOTS = 1024;

export interface DivergenceDetectorDependencies
  extends Pick<ReplicaContext, 'identity' | 'options' | 'ports' | 'node' | 'neighbors' | 'toTicks'> {
  readonly trust: TrustKeeper;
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
  readonly poller: DigestPoller;
  /** By slot, the oldest first. */
  private readonly comparisons = new Map<Slot, Comparison>();
  private readonly pollTicks: number;

  constructor(private readonly deps: DivergenceDetectorDependencies) {
    const { options, toTicks } = deps;
    this.pollTicks = toTicks(Math.max(COMPARISON_MS, COMPARISON_HEARTBEATS_MIN * options.heartbeatMs));
    this.poller = new DigestPoller({
      ...deps,
      pollTicks: this.pollTicks,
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
    const { identity, neighbors, trust, hasUsableState } = this.deps;
    if (trust.current.contestedIndex !== null) return false;
    if (trust.isAgreed(slot)) return true;
    this.poller.request(slot);
    const isVoterDown = this.voters.some(
      (voter) =>
        voter.role === 'voter' && voter.incarnation !== identity.incarnation && !neighbors.find(voter),
    );
    const isSettled = ([compared, { own, verdict, uncontestedTicks }]: [Slot, Comparison]): boolean =>
      compared >= slot &&
      own !== null &&
      (verdict.type === 'majority' || (isVoterDown && uncontestedTicks >= PATIENCE * this.pollTicks));
    return trust.isConfirmed && hasUsableState() && [...this.comparisons].some(isSettled);
  }

  /** True while a contest waits for a hash of the contents that this replica has been unable to compute. */
  get lacksContentHash(): boolean {
    const latest = this.latestVote;
    return latest !== null && !this.deps.trust.isDecisive(latest.vote);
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

  /** Forgets the comparisons of the state that a peer's snapshot has replaced. */
  onStateReplaced(): void {
    this.comparisons.clear();
    this.poller.cancel();
    this.deps.node.digest = NO_DIGEST;
  }

  onServiceContested(index: number | null): void {
    const { trust, ports } = this.deps;
    trust.dispatch({ type: 'service-contested', index, slot: ports.state.appliedThrough });
  }

  /** Resumes the repair of a state that an earlier process has found overruled. */
  start(): void {
    const { trust, ports, node } = this.deps;
    if (trust.current.confirmation.type !== 'overruled') return;
    const index = ports.state.index ?? 0;
    this.deps.onDiverged({
      isSplit: false,
      isLogIntact: true,
      slot: node.chosenThrough,
      index,
      agreedIndex: 0,
    });
  }

  onServiceDiverged(index: number, isSplit: boolean): void {
    const { trust, ports, node, hasUsableState } = this.deps;
    if (!hasUsableState()) return;
    // Without a peer that could send a snapshot, only the operator can replace the state.
    const members = node.configurations.latest?.configuration.members ?? [];
    if (!isSplit && members.filter(({ role }) => role !== 'witness').length > 1)
      trust.dispatch({ type: 'service-overruled' });
    const slot = ports.state.appliedThrough;
    this.deps.onDiverged({ isSplit, isLogIntact: true, slot, index, agreedIndex: index - 1 });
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
    const { options, ports, node, trust, hasUsableState } = this.deps;
    const comparison = this.comparisons.get(slot);
    if (comparison === undefined) return;
    const contest = (isAboutContents: boolean): void =>
      trust.dispatch({ type: 'contested', contest: { slot, isAboutContents } });
    if (!hasUsableState()) {
      // The snapshot that this replica is waiting for may be a copy of one of the states that differ.
      if (comparison.verdict.type === 'contested' && options.witness !== true)
        contest(comparison.verdict.isAboutContents);
      return;
    }
    if (comparison.own === null && ports.state.appliedThrough === slot) {
      comparison.own = this.takeDigest(slot);
      node.digest = this.response;
    }
    const { own, verdict } = comparison;
    const { agreedIndex } = trust;
    // Whatever has begun a contest, a state that has a hash of its contents needs that hash to end it.
    const hasContentHash = own !== null && own.contentHash !== 'none';
    switch (verdict.type) {
      case 'undecided':
        return;
      case 'contested':
        return contest(verdict.isAboutContents || hasContentHash);
      case 'split':
        contest(hasContentHash);
        return this.deps.onDiverged({
          isSplit: true,
          isLogIntact: false,
          slot,
          index: own?.index ?? ports.state.index ?? 0,
          agreedIndex,
        });
      case 'uncontested':
        if (own === null) return;
        if (!conflict(own.digest, verdict.digest)) return trust.dispatch({ type: 'matched-leader', slot });
        return contest(hasContentHash);
      case 'majority':
        if (own === null) return;
        if (!conflict(own.digest, verdict.digest)) return this.onMajority(slot, own, verdict.digest);
        trust.dispatch({ type: 'overruled', isAboutContents: verdict.digest.contents !== null });
        return this.deps.onDiverged({
          isSplit: false,
          isLogIntact: own.digest.chain === verdict.digest.chain,
          slot,
          index: own.index,
          agreedIndex,
        });
    }
  }

  private onMajority(slot: Slot, own: OwnDigest, majority: StateDigest): void {
    const { trust } = this.deps;
    const hasContents = own.digest.contents !== null && majority.contents !== null;
    trust.dispatch({ type: 'matched-majority', slot, hasContents });
    const isFullMatch =
      own.contentHash !== 'unavailable' &&
      own.digest.contents === majority.contents &&
      trust.isDecisive(majority);
    if (!isFullMatch) return;
    trust.dispatch({ type: 'agreed', slot, index: own.index });
    this.deps.ports.state.onAgreed?.(slot, own.index, own.digest);
  }

  private takeDigest(slot: Slot): OwnDigest {
    const { ports, node } = this.deps;
    const { state } = ports;
    const hash: ContentHash = state.hashContents?.(slot >= node.chosenThrough) ?? { type: 'none' };
    const digest = { chain: state.stateHash, contents: hash.type === 'computed' ? hash.hex : null };
    return { digest, contentHash: hash.type, index: state.index ?? 0, ageTicks: 0 };
  }

  private ownVoteAt(slot: Slot): Vote | null {
    const own = this.comparisons.get(slot)?.own;
    return own ? { ...own.digest, isCopy: this.deps.trust.isCopy } : null;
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
    return { slot, hash: encodeVote(this.deps.trust.isDecisive(vote) ? vote : null) };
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
    const configuration = node.configurations.at(node.chosenThrough + 1);
    return configuration === null ? [] : votersOf(configuration);
  }
}
