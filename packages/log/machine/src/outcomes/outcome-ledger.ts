/**
 * What this replica knows of the outcomes of commands, apart from the files of the command index. The outcome that its own
 * machine has produced is its *vote*. It becomes *agreed* in outcome-agreement.ts.
 *
 * Rule O1: only agreed outcomes reach the command index, an archive or a tool.
 * Why safe: a machine that is wrong about a command then changes nothing that a recovery trusts.
 *
 * Rule O2: a machine that contradicts an agreed outcome of this replica stops it.
 * Why: the replica has applied that command before, so the program has changed. A repair would hide that until all have it.
 *
 * Persists: both tables, in the journal, which is not synced. A lost vote is an abstention, and a lost agreed outcome is
 *   requested from the peers. Only a vote that is known to differ from another outcome is synced.
 */
import type { ApplyJournal, JournalPosition } from './apply-journal.js';
import { ALL, at, from, type IndexRange, IndexSet, through } from './index-set.js';
import { MachineError } from '../driver/machine-driver.js';
import {
  type OutcomeRun,
  OutcomeTable,
  rangeOf,
  type RecordedOutcome,
  REJECTION_BYTES_MAX,
} from './outcome-runs.js';
import { WorkQueue } from '../waiting.js';

/** Outcomes that are in the index stay here too, up to this size. A lagging peer may ask for them after the log is truncated. */
const CACHED_BYTES = 1024 * 1024;

export class OutcomeLedger {
  /** Those that are not agreed yet, and those that an agreed outcome contradicts. */
  readonly votes = new OutcomeTable();
  readonly agreed = new OutcomeTable();
  /** The agreed outcomes that no file of the index has yet. */
  readonly unfiled = new IndexSet();
  /** Applied commands without a vote or an agreed outcome, for which the peers are to be asked. */
  readonly missing = new IndexSet();
  /** The peers have been told of the votes before this index. */
  unannounced = 0;
  /** The votes before this index have been offered for a count. */
  uncounted = 0;
  /** A vote that is known to differ from another outcome, until it is confirmed or the state is replaced. */
  disputedIndex: number | null = null;
  readonly writes = new WorkQueue();
  private unjournaled = 0;

  constructor(
    private readonly journal: ApplyJournal,
    /** True if a restart does not apply the commands again, and so cannot compute their outcomes. */
    private readonly hasOwnStorage: boolean,
  ) {}

  async recover(): Promise<void> {
    const { agreed, votes, disputedIndex } = await this.journal.recover();
    this.agreed.add(agreed.runsIn(ALL));
    this.votes.add(votes.runsIn(ALL));
    for (const range of agreed.known.rangesIn(ALL)) this.unfiled.add(range);
    this.unjournaled = votes.known.end;
    this.disputedIndex = votes.differencesFrom(agreed, ALL)[0] ?? disputedIndex;
  }

  /** Takes the outcomes that the machine has just produced. @throws MachineError */
  record(run: OutcomeRun): void {
    const { firstIndex } = run;
    this.votes.add([run]);
    this.unannounced = Math.min(this.unannounced, firstIndex);
    this.uncounted = Math.min(this.uncounted, firstIndex);
    this.unjournaled = Math.min(this.unjournaled, firstIndex);
    if (firstIndex >= this.agreed.known.end) return;
    const [index] = this.votes.differencesFrom(this.agreed, rangeOf(run));
    if (index === undefined) return;
    throw contradiction(index, this.votes.get(index) as RecordedOutcome);
  }

  /** Called for a command that the machine already had. */
  recordMissing(index: number): void {
    if (!this.agreed.known.has(index) && !this.votes.known.has(index)) this.missing.add(at(index));
  }

  /** If the disk fails, this process goes on by what it has in memory. */
  setDisputed(index: number | null): void {
    if (index === this.disputedIndex) return;
    this.disputedIndex = index;
    const runs = index === null ? [] : this.votes.runsIn(at(index));
    void this.writes.run(() => this.journal.saveDisputed(runs));
  }

  /** Takes those of the range's outcomes that are new here, and ends the votes that they confirm. */
  agree(outcomes: OutcomeTable, range: IndexRange, confirmed: readonly IndexRange[] = []): void {
    const runs = this.agreed.fillFrom(outcomes, range);
    for (const run of runs) {
      this.unfiled.add(rangeOf(run));
      this.missing.delete(rangeOf(run));
    }
    for (const each of confirmed) this.votes.delete(each);
    // In the journal, an agreed outcome cancels the votes before it, so those that it has not confirmed are written again.
    this.journal.append('agreed', this.hasOwnStorage ? outcomes.runsIn(range) : runs);
    for (const { first, end } of outcomes.known.rangesIn(range))
      this.journal.append('votes', this.votes.runsIn({ first, end }));
  }

  /** Returns true if it has written, which takes one system call. The log on disk has the slots through `chosenThrough` as chosen. */
  flush(chosenThrough = 0): boolean {
    if (this.hasOwnStorage) this.journalVotes();
    return this.journal.flush(chosenThrough);
  }

  /**
   * Begins a journal with all that the index will lack once it has the commands through this one. While many votes are open, the
   * earlier files are kept instead, or each snapshot of a long outage would take longer than the one before.
   */
  rotate(index: number): JournalPosition {
    const position = this.journal.rotate();
    const keepsFiles = this.votes.rejectionBytes > REJECTION_BYTES_MAX;
    if (!keepsFiles) {
      this.journal.append(
        'agreed',
        this.unfiled.rangesIn(from(index + 1)).flatMap((range) => this.agreed.runsIn(range)),
      );
      this.unjournaled = 0;
    }
    this.journalVotes();
    this.journal.flush();
    return keepsFiles ? { ...position, applied: 0 } : position;
  }

  private journalVotes(): void {
    if (this.unjournaled === Number.POSITIVE_INFINITY) return;
    this.journal.append('votes', this.votes.runsIn(from(this.unjournaled)));
    this.unjournaled = Number.POSITIVE_INFINITY;
  }

  onFiled(range: IndexRange): void {
    const { agreed, unfiled } = this;
    unfiled.delete(range);
    if (agreed.rejectionBytes <= CACHED_BYTES) return;
    const oldest = agreed.limit(through(range.end - 1), agreed.rejectionBytes - CACHED_BYTES);
    for (const filed of unfiled.absentIn(oldest)) agreed.delete(filed);
  }

  /** Called for commands that the machine is about to get, in a lineage that may not be the one on record. */
  forgetAfter(index: number): void {
    for (const each of [this.votes, this.agreed, this.unfiled]) each.delete(from(index + 1));
  }

  /** Discards all votes of a machine that has diverged, and the agreed outcomes too if its log has. */
  async discard(isLogIntact: boolean): Promise<void> {
    const trustedThrough = isLogIntact ? Number.POSITIVE_INFINITY : 0;
    for (const range of this.votes.known.rangesIn(through(trustedThrough)))
      for (const absent of this.agreed.known.absentIn(range)) this.missing.add(absent);
    this.votes.delete(ALL);
    this.forgetAfter(trustedThrough);
    this.journal.forgetRecovered();
    this.setDisputed(null);
    await Promise.all([this.journal.removeBefore(this.rotate(0)), this.writes.idle]);
  }
}

/** A replay has not repeated the past. */
export class Contradiction extends MachineError {}

export function contradiction(
  index: number,
  { isRejected }: Pick<RecordedOutcome, 'isRejected'>,
): MachineError {
  const [now, before] = isRejected ? ['rejects', 'accepted'] : ['accepts', 'rejected'];
  return new Contradiction(
    `apply() ${now} the command at index ${index}, which the log has recorded as ${before}. Either its rules have changed, or it is not deterministic. Keep the old rules for the commands of the current version, and give the new rules a new version. If no program can repeat the old outcomes, rebuild the state with replayLog({ skip: [${index}] }), which leaves that command out, and restoreLog()`,
    { index },
  );
}
