/**
 * Compares this replica's outcomes with those of the voters, off the path of a command (MACHINE.md, "Outcomes").
 *
 * On every tick, a voter announces its new votes. That decides nearly all commands. For the others, and for commands of which
 * this replica has no outcome, it asks its peers. A difference goes to the log as a divergence (S12).
 *
 * A vote is counted when it is announced, and again only when something arrives about it, or the voters change.
 */
import type { LogHandle } from '@kvd/log-core';
import { type Identity, majorityOf, type Member, type ReplicaId } from '@kvd/paxos';
import type { Message } from '../wire.js';
import { ALL, at, from, type IndexRange, IndexSet, through } from '../outcomes/index-set.js';
import type { MachineState } from '../state/machine-state.js';
import { OutcomeTable, rangeOf, REJECTION_BYTES_MAX } from '../outcomes/outcome-runs.js';
import { type Difference, tally, type Voter } from '../outcomes/outcome-voting.js';
import { PeerInquiry } from './peer-inquiry.js';
import { Waiters } from '../waiting.js';

/** Snapshots, archivers and close() wait this long after a command for its outcome to be agreed. After half of it, the peers are asked. */
const AGREEMENT_MS = 600;
const RETRY_MS = 500;
/** The memory for the open votes of each voter. It holds those of 60 million commands. Beyond that, the oldest become abstentions. */
const VOTES_MEMORY_BYTES_MAX = 16 * 1024 * 1024;

interface PeerVotes extends Voter {
  readonly answered: IndexSet;
  isCopy: boolean;
}

interface Search {
  readonly inquiry: PeerInquiry;
  /** True if a peer has an outcome that is not agreed yet, so that a later answer may have more. */
  isUndecided: boolean;
}

const ABSENT: Voter = { votes: new OutcomeTable(), answered: new IndexSet(), isCopy: false };
const queryFor = (range: IndexRange): Message => ({ type: 'votes-query', ...range });

export class OutcomeAgreement {
  /** True if this replica was the only voter at the last count. */
  hasDecidedAlone = true;
  private readonly peers = new Map<ReplicaId, PeerVotes>();
  private searches: Search[] = [];
  private readonly waiters = new Waiters();
  /** The last command at each of the ticks of the last AGREEMENT_MS, the oldest first. */
  private readonly recentIndexes = [0];
  /** The commands about which something has changed since they were last counted. */
  private readonly changed = new IndexSet();
  /** Who has voted, and which of them were copies, at the last count. */
  private electorate = '';
  private contestedIndex: number | null = null;
  private ticks = 0;

  constructor(
    private readonly log: LogHandle,
    private readonly state: Pick<MachineState, 'commands' | 'index' | 'isRestoring' | 'outcomes'>,
  ) {
    this.setContested(state.outcomes.disputedIndex);
  }

  /** True unless the outcome of this command, or of an earlier one, may be agreed in a moment. */
  isSettled(index: number): boolean {
    const recent = { first: (this.recentIndexes[0] as number) + 1, end: index + 1 };
    if (this.waiters.isClosed || this.state.outcomes.votes.known.rangesIn(recent).length === 0) return true;
    return !this.hasMajority;
  }

  /** True if a majority of the voters with a state is connected. */
  get hasMajority(): boolean {
    const { log, voters } = this;
    const isUp = ({ replicaId: id }: Member): boolean =>
      id === log.identity.replicaId || log.peers.versionOf(id) !== null;
    return voters.filter(isUp).length >= majorityOf(voters.length);
  }

  /** Resolves when isSettled() holds, which takes at most AGREEMENT_MS for a command that is applied. */
  settle(index: number): Promise<void> {
    return this.waiters.until(() => this.isSettled(index));
  }

  /** Asks the peers for outcomes that this replica lacks. Resolves when no connected one may have more, or after `waitMs`. */
  lookUp(wanted: readonly IndexRange[], waitMs: number): Promise<void> {
    const { agreed, votes, missing } = this.state.outcomes;
    const ranges = new IndexSet(wanted).rangesIn(ALL);
    for (const absent of ranges.flatMap((range) => agreed.known.absentIn(range)))
      for (const each of votes.known.absentIn(absent)) missing.add(each);
    if (this.decidesAlone) return Promise.resolve();
    this.ask();
    const deadline = this.ticks + this.log.toTicks(waitMs);
    const mayBeAnswered = (range: IndexRange): boolean =>
      missing.rangesIn(range).length > 0 &&
      this.searchesIn(range).some(({ inquiry, isUndecided }) => inquiry.mayBeAnswered || isUndecided);
    return this.waiters.until(() => this.ticks >= deadline || !ranges.some(mayBeAnswered));
  }

  /** The only voter need not wait for a tick. */
  decideAlone(): void {
    if (this.state.outcomes.uncounted > this.state.index) return;
    this.count();
    this.waiters.check();
  }

  tick(): void {
    const { recentIndexes, state } = this;
    this.ticks += 1;
    if (recentIndexes.push(state.index) > this.log.toTicks(AGREEMENT_MS) + 1) recentIndexes.shift();
    this.announce();
    this.count();
    this.freeMemory();
    this.ask();
    this.waiters.check();
  }

  /** The peers get the last votes, which they may need for their own directories. */
  close(): void {
    this.waiters.close();
    this.announce();
    this.count();
  }

  onVotes(sender: Identity, { isCopy, votes }: Message<'votes'>): void {
    // A replica that lags would only collect them.
    const isEarly = (votes[0]?.firstIndex ?? 0) > this.state.index && this.log.serving.isFarBehind;
    const peer = isEarly ? null : this.votesOf(sender, isCopy);
    if (peer === null) return;
    peer.votes.add(votes);
    for (const run of votes) this.changed.add(rangeOf(run));
    this.count();
    this.waiters.check();
  }

  onQuery(sender: Identity, query: Message<'votes-query'>): void {
    const { log, state } = this;
    const range = { first: query.first, end: Math.min(query.end, state.index + 1) };
    if (!this.mayCompare || range.first >= range.end) return;
    const reply = ({ outcomes, end: readTo }: { outcomes: OutcomeTable; end: number }): void => {
      const { votes, agreed } = state.outcomes;
      const read = { first: range.first, end: Math.min(readTo, state.index + 1) };
      outcomes.fillFrom(agreed, read);
      const answered = votes.limit(outcomes.limit(read, REJECTION_BYTES_MAX), REJECTION_BYTES_MAX);
      if (this.waiters.isClosed || !this.mayCompare) return;
      log.peers.send<Message>(sender.replicaId, {
        type: 'votes-reply',
        ...answered,
        isCopy: log.trust.isCopy,
        agreed: outcomes.runsIn(answered),
        votes: votes.runsIn(answered),
      });
    };
    // After a failure, the peer asks again.
    void state.commands
      .outcomesIn(state.outcomes.votes.limit(range, REJECTION_BYTES_MAX))
      .then(reply, () => undefined);
  }

  onReply(sender: Identity, reply: Message<'votes-reply'>): void {
    const { outcomes, index } = this.state;
    if (!this.mayCompare) return;
    const peer = this.votesOf(sender, reply.isCopy);
    const [agreed, votes] = [new OutcomeTable(reply.agreed), new OutcomeTable(reply.votes)];
    for (const search of this.searchesIn(reply)) {
      const { first, end } = search.inquiry.range;
      const range = { first: Math.max(first, reply.first), end: Math.min(end, reply.end, index + 1) };
      outcomes.agree(agreed, range);
      peer?.votes.delete(range);
      peer?.votes.fillFrom(votes, range);
      peer?.answered.add(range);
      this.changed.add(range);
      search.isUndecided ||= outcomes.missing
        .rangesIn(range)
        .some((each) => votes.known.rangesIn(each).length > 0);
      search.inquiry.onAnswer(sender.replicaId, reply);
    }
    this.count();
    this.waiters.check();
  }

  private get voters(): readonly Member[] {
    return this.log.cluster.members.filter(({ role }) => role === 'voter');
  }

  private get decidesAlone(): boolean {
    const { cluster, identity } = this.log;
    if (cluster.members.length === 0) return false;
    return cluster.members.every(
      ({ role, incarnation }) => (role === 'voter') === (incarnation === identity.incarnation),
    );
  }

  /** In another lineage, the same index means another command. */
  private get mayCompare(): boolean {
    return this.log.trust.isLogConfirmed && !this.state.isRestoring;
  }

  private votesOf({ replicaId, incarnation }: Identity, isCopy: boolean): PeerVotes | null {
    if (!this.mayCompare || !this.voters.some((voter) => voter.incarnation === incarnation)) return null;
    const peer = this.peers.get(replicaId) ?? { votes: new OutcomeTable(), answered: new IndexSet(), isCopy };
    this.peers.set(replicaId, peer);
    return Object.assign(peer, { isCopy });
  }

  private announce(): void {
    const { log } = this;
    const { outcomes, index } = this.state;
    if (!this.mayCompare) return;
    const range = outcomes.votes.limit({ first: outcomes.unannounced, end: index + 1 }, REJECTION_BYTES_MAX);
    const votes = outcomes.votes.runsIn(range);
    outcomes.unannounced = range.end;
    if (
      votes.length === 0 ||
      !this.voters.some(({ incarnation }) => incarnation === log.identity.incarnation)
    )
      return;
    for (const { replicaId, role } of log.cluster.members)
      if (role !== 'witness' && replicaId !== log.identity.replicaId)
        log.peers.send<Message>(replicaId, { type: 'votes', isCopy: log.trust.isCopy, votes });
  }

  /** Decides the votes about which something has changed. A large backlog takes several calls. */
  private count(): void {
    const { log, state, changed } = this;
    const { outcomes } = state;
    const { votes } = outcomes;
    if (outcomes.disputedIndex === null) this.setContested(null);
    if (votes.known.end === 0 && outcomes.disputedIndex === null) return changed.delete(ALL);
    if (state.isRestoring || log.state.isReceivingSnapshot || log.trust.refusal !== null) return;
    const voters = this.currentVoters();
    // A vote is announced before it ends, because the peers need it too.
    const end = Math.min(
      state.index + 1,
      this.hasDecidedAlone || !this.mayCompare ? Number.POSITIVE_INFINITY : outcomes.unannounced,
    );
    changed.add({ first: outcomes.uncounted, end });
    outcomes.uncounted = end;
    const { disputedIndex } = outcomes;
    const differences: Difference[] = [];
    const decide = (range: IndexRange): void => {
      const { agreed, confirmed, difference } = tally(votes, range, outcomes.agreed, voters);
      if (agreed.length > 0) outcomes.agree(new OutcomeTable(agreed), range, confirmed);
      if (difference !== null) differences.push(difference);
    };
    if (disputedIndex !== null && disputedIndex < end) decide(at(disputedIndex));
    const stop = votes.limit({ first: changed.head?.first ?? end, end }, REJECTION_BYTES_MAX).end;
    for (const range of changed.rangesIn(through(stop - 1))) decide(range);
    changed.delete(through(stop - 1));
    changed.delete(from(end));
    if (!this.waiters.isClosed) this.report(differences);
  }

  /** All votes must be counted again if the voters have changed. */
  private currentVoters(): readonly Voter[] {
    const { log, decidesAlone } = this;
    const { votes } = this.state.outcomes;
    const own: Voter = { votes, answered: null, isCopy: log.trust.isCopy && !decidesAlone };
    const members = decidesAlone ? [log.identity] : this.voters;
    const voters = members.map(({ replicaId }) =>
      replicaId === log.identity.replicaId ? own : (this.peers.get(replicaId) ?? ABSENT),
    );
    const electorate = members.map(({ replicaId }, at) => `${replicaId} ${voters[at]?.isCopy}`).join();
    if (electorate !== this.electorate) this.changed.add(ALL);
    this.electorate = electorate;
    this.hasDecidedAlone = decidesAlone;
    return voters.length === 0 ? [ABSENT] : voters;
  }

  /** A dispute ends only when the vote is confirmed, and not when the other side leaves or forgets. */
  private report(differences: readonly Difference[]): void {
    const { outcomes, index } = this.state;
    const earlier = outcomes.disputedIndex;
    const verdict =
      differences.find(({ type }) => type === 'overruled') ??
      differences.find(({ type }) => type === 'split');
    const isOpen = earlier !== null && (earlier > index || outcomes.votes.known.has(earlier));
    if (earlier === null && differences.length === 0) return;
    // Only one difference is remembered, so the next must be found before anything is served.
    const next = (): number | null =>
      [outcomes.agreed, ...[...this.peers.values()].map(({ votes }) => votes)]
        .map((table) => outcomes.votes.differencesFrom(table, through(index))[0])
        .find((each) => each !== undefined) ?? null;
    outcomes.setDisputed(isOpen ? earlier : (differences[0]?.index ?? next()));
    this.setContested(verdict === undefined ? outcomes.disputedIndex : null);
    if (verdict !== undefined) this.log.state.onDiverged(verdict.index, verdict.type === 'split');
  }

  private setContested(index: number | null): void {
    if (index !== this.contestedIndex) this.log.state.onContested(index);
    this.contestedIndex = index;
  }

  /** Peers' votes matter only while this replica has, or will have, an open vote. */
  private freeMemory(): void {
    const { outcomes, index, commands } = this.state;
    const { votes } = outcomes;
    if (outcomes.disputedIndex === null) {
      if (votes.rejectionBytes > REJECTION_BYTES_MAX)
        votes.delete(through(Math.min(commands.firstIndex - 1, this.recentIndexes[0] as number)));
      votes.shrink(VOTES_MEMORY_BYTES_MAX);
    }
    const decided = votes.known.absentIn(through(index));
    for (const peer of this.peers.values())
      for (const range of [...decided, peer.votes.shrink(VOTES_MEMORY_BYTES_MAX)]) {
        peer.votes.delete(range);
        peer.answered.delete(range);
      }
  }

  /** Keeps one inquiry going for each command that has no agreed outcome, unless announcements may still decide it. */
  private ask(): void {
    const { votes, missing } = this.state.outcomes;
    if (votes.known.end + missing.end + this.searches.length === 0) return;
    if (this.decidesAlone && this.voters.length === 1) missing.delete(ALL);
    const staleThrough = this.recentIndexes.at(-1 - this.log.toTicks(AGREEMENT_MS / 2)) ?? 0;
    const stale = votes.known.rangesIn(through(staleThrough));
    const open = new IndexSet([...stale, ...missing.rangesIn(through(this.state.index))]);
    this.searches = this.searches.filter((search) => this.continueSearch(search, open));
    for (const { inquiry } of this.searches) open.delete(inquiry.range);
    for (const range of open.rangesIn(from(1))) {
      const previous = this.searches.find(({ inquiry }) => inquiry.range.end === range.first)?.inquiry;
      if (previous !== undefined) previous.range = { first: previous.range.first, end: range.end };
      else {
        const inquiry = new PeerInquiry(this.log, range, queryFor, RETRY_MS);
        this.searches.push({ inquiry, isUndecided: false });
      }
    }
    if (this.mayCompare) for (const { inquiry } of this.searches) inquiry.tick();
  }

  /** Returns false when it has ended. */
  private continueSearch(search: Search, open: IndexSet): boolean {
    const { inquiry } = search;
    const [left] = open.rangesIn(inquiry.range);
    if (left === undefined) return false;
    inquiry.range = { first: left.first, end: inquiry.range.end };
    if (inquiry.mayBeAnswered) return true;
    if (inquiry.isExhausted && !search.isUndecided)
      for (const range of this.state.outcomes.missing.rangesIn(inquiry.range)) {
        this.state.outcomes.missing.delete(range);
        open.delete(range);
      }
    if (inquiry.isExhausted || search.isUndecided || this.state.outcomes.disputedIndex !== null)
      inquiry.repeat();
    search.isUndecided = false;
    return true;
  }

  private searchesIn({ first, end }: IndexRange): readonly Search[] {
    return this.searches.filter(({ inquiry: { range } }) => range.first < end && first < range.end);
  }
}
