/**
 * Keeps what a crash would otherwise lose about the commands that apply() has received since the last snapshot:
 *
 *     outcomes-N   the outcomes of commands with an id, for a machine with storage of its own, which a start does not apply again
 *     applied-N    the agreed outcomes and this replica's votes (outcome-ledger.ts), which slots were applied before the log on
 *                  disk had them as chosen, and of a machine's own storage, the last command that has changed it and its outbox (outbox-records.ts)
 *     disputed-1   a vote that differs from another replica's
 *
 * A write costs more than applying a small slot, so the blocks of `applied-N` wait in memory for flush().
 *
 * Only the last file is synced, and `applied-N` at its first event. That a command is applied once never depends on them, because that
 * follows from the log. What is missing here is unknown, and is requested from the peers (outcome-finder.ts, outcome-agreement.ts).
 */
import { checksumOfValue, valueCodec } from '@kvd/log-core';
import type { Slot, Value } from '@kvd/paxos';
import { bin, type Decoded, decodeAs, encodeAs, PAGE_BYTES_MAX, record, uint } from '@kvd/protocol';
import { OUTCOME_BYTES_MAX } from '@kvd/protocol/machine';
import { type BlockContent, encodeBlocks } from '@kvd/storage';
import { Outbox } from '../events/outbox.js';
import { OutboxRecordWriter, RecoveredOutbox } from '../events/outbox-records.js';
import type { MachineFiles } from '../ports.js';
import { numberedFiles, writeFile } from '../files/whole-files.js';
import { JournalFiles } from '../files/journal-files.js';
import { ALL } from './index-set.js';
import { type OutcomeRun, OutcomeTable, rangeOf, runsCodec } from './outcome-runs.js';

export const APPLIED_PREFIX = 'applied-';
export const DISPUTED_PREFIX = 'disputed-';
const KIND = { outcome: 1, chosen: 2, agreed: 3, value: 4, votes: 5, changed: 6, outbox: 7 } as const;
const outcomeCodec = record('outcome', { index: uint('index'), outcome: bin('outcome', OUTCOME_BYTES_MAX) });
const chosenCodec = record('chosen', { slot: uint('slot'), checksum: uint('checksum') });
const changedCodec = uint('index');
/** Only release 0.10.0 has written these. */
const chosenValueCodec = record('chosen value', { slot: uint('slot'), value: valueCodec });

export type IdOutcome = Decoded<typeof outcomeCodec>;

/** What earlier processes have written. */
export class JournalContents {
  /** The encoded outcomes of commands with an id, by index. */
  readonly idOutcomes = new Map<number, Uint8Array>();
  readonly agreed = new OutcomeTable();
  readonly votes = new OutcomeTable();
  disputedIndex: number | null = null;
  /** Chosen values. Of one that the log had as a vote, there is only the checksum. */
  readonly chosen = new Map<Slot, Value | number>();
  readonly outbox = new RecoveredOutbox();
}

/** The first files that a snapshot does not cover. */
export interface JournalPosition {
  readonly outcomes: number;
  readonly applied: number;
}

export class ApplyJournal {
  recovered = new JournalContents();
  private changedIndex = 0;
  private readonly outcomeFiles: JournalFiles;
  private readonly appliedFiles: JournalFiles;
  private unwrittenSlots: Decoded<typeof chosenCodec>[] = [];
  private readonly unwritten: Record<'agreed' | 'votes', OutcomeRun[]> = { agreed: [], votes: [] };
  /** Null unless the machine has storage of its own. */
  private readonly outboxRecords: OutboxRecordWriter | null;
  private hasSyncedOutbox = false;

  /** @param outbox that of a machine with storage of its own */
  constructor(
    private readonly files: MachineFiles,
    private readonly outbox: Outbox | null = null,
  ) {
    this.outboxRecords = outbox && new OutboxRecordWriter(outbox);
    if (outbox !== null) outbox.onEmit = () => this.syncOutbox();
    this.outcomeFiles = new JournalFiles(files, 'outcomes-');
    this.appliedFiles = new JournalFiles(files, APPLIED_PREFIX);
  }

  /** Chosen values are read only for the slots after `chosenThrough`. */
  async recover(chosenThrough: Slot = Number.POSITIVE_INFINITY): Promise<JournalContents> {
    const { idOutcomes, agreed, votes, chosen } = this.recovered;
    await this.outcomeFiles.recover(({ body }) => {
      const { index, outcome } = decodeAs(outcomeCodec, body, 'outcome');
      idOutcomes.set(index, outcome);
    });
    await new JournalFiles(this.files, DISPUTED_PREFIX).recover(({ body }) => {
      votes.add(decodeAs(runsCodec, body, 'runs'));
      this.recovered.disputedIndex = votes.known.head?.first ?? null;
    });
    await this.appliedFiles.recover(({ kind, body }) => {
      if (kind === KIND.votes) votes.add(decodeAs(runsCodec, body, 'runs'));
      else if (kind === KIND.changed) this.changedIndex = decodeAs(changedCodec, body, 'index');
      else if (kind === KIND.outbox) this.recovered.outbox.add(body);
      else if (kind === KIND.agreed) {
        const runs = decodeAs(runsCodec, body, 'runs');
        agreed.add(runs);
        for (const run of runs) votes.delete(rangeOf(run));
      } else if (kind === KIND.chosen) {
        const { slot, checksum } = decodeAs(chosenCodec, body, 'chosen');
        if (slot > chosenThrough) chosen.set(slot, checksum);
      } else if (kind === KIND.value) {
        const { slot, value } = decodeAs(chosenValueCodec, body, 'chosen value');
        if (slot > chosenThrough) chosen.set(slot, value);
      }
    });
    return this.recovered;
  }

  appendIdOutcomes(outcomes: readonly IdOutcome[]): void {
    this.outcomeFiles.appendAll(
      outcomes.map((each) => ({ kind: KIND.outcome, body: encodeAs(outcomeCodec, each) })),
    );
  }

  /** Called once the machine has committed the command, and before its caller gets the result. */
  writeChangedIndex(index: number): void {
    if (index !== this.changedIndex)
      this.appliedFiles.appendAll([{ kind: KIND.changed, body: encodeAs(changedCodec, index) }]);
    this.changedIndex = index;
  }

  /** True if the machine has accepted a command after this one. Release 0.11.0 has noted that in the name of a file. */
  async hasChangeAfter(index: number): Promise<boolean> {
    return this.changedIndex > index || (await this.files.list()).includes(`changed-after-${index}`);
  }

  /** For a slot that the log on disk does not record as chosen yet. */
  appendChosen(slot: Slot, value: Value): void {
    this.unwrittenSlots.push({ slot, checksum: checksumOfValue(value) });
  }

  append(kind: 'agreed' | 'votes', runs: readonly OutcomeRun[]): void {
    for (const run of runs) this.unwritten[kind].push(run);
  }

  saveDisputed(votes: readonly OutcomeRun[]): Promise<unknown> {
    const name = `${DISPUTED_PREFIX}1`;
    if (votes.length === 0) return this.files.remove(name);
    return writeFile(this.files, name, [encodeBlocks([...blocksOf(KIND.votes, votes)])]);
  }

  /** Returns true if it has written, which takes one system call. The log on disk records the slots through `chosenThrough` as chosen by now. */
  flush(chosenThrough: Slot = 0): boolean {
    const hasOutbox = this.outbox?.isUsed === true;
    const { agreed, votes } = this.unwritten;
    if (!hasOutbox && this.unwrittenSlots.length + agreed.length + votes.length === 0) return false;
    const blocks: BlockContent[] = [];
    if (hasOutbox)
      for (const body of this.outboxRecords?.take() ?? []) blocks.push({ kind: KIND.outbox, body });
    for (const each of this.unwrittenSlots)
      if (each.slot > chosenThrough) blocks.push({ kind: KIND.chosen, body: encodeAs(chosenCodec, each) });
    if (agreed.length > 0) blocks.push(...blocksOf(KIND.agreed, agreed));
    if (votes.length > 0) blocks.push(...blocksOf(KIND.votes, votes));
    this.unwrittenSlots = [];
    agreed.length = 0;
    votes.length = 0;
    if (blocks.length > 0) this.appliedFiles.appendAll(blocks);
    return blocks.length > 0;
  }

  /** Before the machine can commit a command with events, the disk shows that it emits some. A start relies on that (E5). */
  private syncOutbox(): void {
    if (this.hasSyncedOutbox) return;
    this.hasSyncedOutbox = true;
    this.flush();
    this.appliedFiles.sync();
  }

  /** Called when a snapshot is captured, and at the end. Returns the argument for removeBefore(), for when the snapshot is on disk. */
  rotate(): JournalPosition {
    this.flush();
    this.outboxRecords?.beginFile();
    this.hasSyncedOutbox = false;
    return { outcomes: this.outcomeFiles.rotate(), applied: this.appliedFiles.rotate() };
  }

  async removeBefore({ outcomes, applied }: JournalPosition): Promise<void> {
    await this.outcomeFiles.removeBefore(outcomes);
    await this.appliedFiles.removeBefore(applied);
    for (const { name } of await numberedFiles(this.files, 'changed-after-')) await this.files.remove(name);
  }

  /** Frees the memory of what was recovered. */
  forgetRecovered(): void {
    this.recovered = new JournalContents();
  }
}

/** A block has a limited size. */
function* blocksOf(kind: number, runs: readonly OutcomeRun[]): Generator<BlockContent> {
  const table = new OutcomeTable(runs);
  for (let first = 0; first < table.known.end;) {
    const range = table.limit({ first, end: table.known.end }, PAGE_BYTES_MAX);
    yield { kind, body: encodeAs(runsCodec, table.runsIn(range)) };
    first = range.end;
  }
}

/** Gives an empty directory the journal's outcomes and its outbox, but not what it says about slots. */
export async function copyOutcomes(from: MachineFiles, to: MachineFiles): Promise<void> {
  const { agreed, votes, outbox: recovered } = await new ApplyJournal(from).recover();
  // Without a snapshot, a machine's own storage continues, and does not emit these events again.
  const outbox = new Outbox();
  outbox.reset(recovered.through ?? 0, recovered.pending);
  outbox.isUsed = recovered.through !== null;
  const copy = new ApplyJournal(to, outbox);
  copy.append('agreed', agreed.runsIn(ALL));
  // Without a majority that could repair this state, its overruled votes would only stop the new cluster.
  copy.append(
    'votes',
    agreed.known.absentIn(ALL).flatMap((absent) => votes.runsIn(absent)),
  );
  copy.rotate();
}
