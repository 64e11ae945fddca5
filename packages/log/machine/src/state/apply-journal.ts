/**
 * Keeps what a crash would otherwise lose about the commands that apply() has received since the last snapshot:
 *
 *     outcomes-N   the outcomes of commands with an id, for a machine with storage of its own, which a start does not apply again
 *     applied-N    which commands were rejected, and which slots were applied before the log on disk had them as chosen.
 *                  Written from the capability `recorded-outcomes` on
 *
 * A write costs more than applying a small slot, so the blocks of `applied-N` wait in memory for flush().
 *
 * The files are not synced. That a command is applied once never depends on them, because that follows from the log. What is
 * missing here is unknown, and is requested from the peers (outcome-finder.ts, outcome-repairer.ts).
 */
import { checksumOfValue, valueCodec } from '@kvd/log-core';
import type { Slot, Value } from '@kvd/paxos';
import { bin, type Decoded, decodeAs, encodeAs, record, uint } from '@kvd/protocol';
import type { BlockContent } from '@kvd/storage';
import { OUTCOME_BYTES_MAX } from '../outcome.js';
import type { MachineFiles } from '../ports.js';
import { JournalFiles } from './journal-files.js';
import { type OutcomeRun, OutcomeTable, runsCodec } from './outcome-runs.js';

export const APPLIED_PREFIX = 'applied-';
const KIND = { outcome: 1, chosen: 2, runs: 3, value: 4 } as const;
const outcomeCodec = record('outcome', { index: uint('index'), outcome: bin('outcome', OUTCOME_BYTES_MAX) });
const chosenCodec = record('chosen', { slot: uint('slot'), checksum: uint('checksum') });
/** Only release 0.10.0 has written these. */
const chosenValueCodec = record('chosen value', { slot: uint('slot'), value: valueCodec });

export type IdOutcome = Decoded<typeof outcomeCodec>;

/** What earlier processes have written. */
export class JournalContents {
  /** The encoded outcomes of commands with an id, by index. */
  readonly idOutcomes = new Map<number, Uint8Array>();
  readonly outcomes = new OutcomeTable();
  /** Chosen values. Of one that the log had as a vote, there is only the checksum. */
  readonly chosen = new Map<Slot, Value | number>();
}

/** The first files that a snapshot does not cover. */
export interface JournalPosition {
  readonly outcomes: number;
  readonly applied: number;
}

export class ApplyJournal {
  recovered = new JournalContents();
  private readonly outcomeFiles: JournalFiles;
  private readonly appliedFiles: JournalFiles;
  private unwrittenSlots: Decoded<typeof chosenCodec>[] = [];
  private unwrittenRuns: OutcomeRun[] = [];

  constructor(
    files: MachineFiles,
    private readonly recordsOutcomes: () => boolean = () => false,
  ) {
    this.outcomeFiles = new JournalFiles(files, 'outcomes-');
    this.appliedFiles = new JournalFiles(files, APPLIED_PREFIX);
  }

  /** Chosen values are read only for the slots after `chosenThrough`. */
  async recover(chosenThrough: Slot = Number.POSITIVE_INFINITY): Promise<JournalContents> {
    const { idOutcomes, outcomes, chosen } = this.recovered;
    await this.outcomeFiles.recover(({ body }) => {
      const { index, outcome } = decodeAs(outcomeCodec, body, 'outcome');
      idOutcomes.set(index, outcome);
    });
    await this.appliedFiles.recover(({ kind, body }) => {
      if (kind === KIND.runs) for (const run of decodeAs(runsCodec, body, 'runs')) outcomes.add(run);
      else if (kind === KIND.chosen) {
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

  /** For a slot that the log on disk does not record as chosen yet. */
  appendChosen(slot: Slot, value: Value): void {
    if (this.recordsOutcomes()) this.unwrittenSlots.push({ slot, checksum: checksumOfValue(value) });
  }

  /** A replay repeats nothing, so that the journal does not grow with every start. */
  appendRuns(runs: readonly OutcomeRun[]): void {
    if (this.recordsOutcomes() && !runs.every((run) => this.recovered.outcomes.has(run)))
      this.unwrittenRuns.push(...runs);
  }

  /** Returns true if it has written, which takes one system call. The log on disk records the slots through `chosenThrough` as chosen by now. */
  flush(chosenThrough: Slot = 0): boolean {
    if (this.unwrittenSlots.length + this.unwrittenRuns.length === 0) return false;
    const blocks: BlockContent[] = this.unwrittenSlots
      .filter(({ slot }) => slot > chosenThrough)
      .map((each) => ({ kind: KIND.chosen, body: encodeAs(chosenCodec, each) }));
    if (this.unwrittenRuns.length > 0)
      blocks.push({ kind: KIND.runs, body: encodeAs(runsCodec, this.unwrittenRuns) });
    this.unwrittenSlots = [];
    this.unwrittenRuns = [];
    if (blocks.length > 0) this.appliedFiles.appendAll(blocks);
    return blocks.length > 0;
  }

  /** Called when a snapshot is captured, and at the end. Returns the argument for removeBefore(), for when the snapshot is on disk. */
  rotate(): JournalPosition {
    this.flush();
    return { outcomes: this.outcomeFiles.rotate(), applied: this.appliedFiles.rotate() };
  }

  async removeBefore({ outcomes, applied }: JournalPosition): Promise<void> {
    await this.outcomeFiles.removeBefore(outcomes);
    await this.appliedFiles.removeBefore(applied);
  }

  /** Frees the memory of what was recovered. */
  forgetRecovered(): void {
    this.recovered = new JournalContents();
  }

  /** Discards the outcomes of a state that has diverged. */
  clear(): Promise<void> {
    this.forgetRecovered();
    return this.removeBefore(this.rotate());
  }
}

/** Gives an empty directory the journal's record of which commands were rejected. */
export async function copyRuns(from: MachineFiles, to: MachineFiles): Promise<void> {
  const copy = new JournalFiles(to, APPLIED_PREFIX);
  try {
    await new JournalFiles(from, APPLIED_PREFIX).recover(({ kind, body }) => {
      if (kind === KIND.runs) copy.append(kind, body);
    });
  } finally {
    copy.rotate();
  }
}
