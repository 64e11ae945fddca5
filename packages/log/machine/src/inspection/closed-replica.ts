/** Reads the snapshot and the slots of a replica that is not running, and tolerates damage to either. It writes nothing. */
import type { LogMaintenance, ScannedPage } from '@kvd/log-core';
import { type SlotEntry, type RecoveredLog, type Slot, type Value, ZERO_BALLOT } from '@kvd/paxos';
import { PAGE_BYTES_MAX } from '@kvd/protocol';
import { asPromise } from '@kvd/storage';
import type { MachineFiles } from '../ports.js';
import { type LogTail, tailOf } from '../recovery/log-tail.js';
import { ApplyJournal, type JournalContents } from '../outcomes/apply-journal.js';
import { CommandIndex } from '../command-index/command-index.js';
import { IndexSet } from '../outcomes/index-set.js';
import { EMPTY_HEAD, type Head, Metadata } from '../metadata/metadata.js';
import { OutcomeTable } from '../outcomes/outcome-runs.js';
import { PREFIX as SNAPSHOT_PREFIX } from '../snapshots/snapshot-store.js';
import { entriesInSlot } from '../wire.js';
import type { Hole, Outcomes, SlotSource } from './source.js';
import { INITIAL_SNAPSHOT, INITIAL_STATE_REPLACED } from '../snapshots/initial-snapshot.js';
import { StoredSnapshot } from './stored-snapshot.js';
import { numberedFiles } from '../files/whole-files.js';

export interface ClosedLog {
  /** Null if nothing of the log can be read. */
  readonly log: (Pick<LogMaintenance, 'scan'> & { readonly recovered: RecoveredLog }) | null;
  /** Why the log may lack its latest writes, or null. */
  readonly damage: string | null;
}

const SKIPPED = "a peer's snapshot has skipped its slot at this replica";

const UNREADABLE_LOG: Omit<RecoveredLog, 'identity' | 'writeNumber'> = {
  promised: ZERO_BALLOT,
  chosenThrough: 0,
  truncatedThrough: 0,
  configurations: [],
  accepted: [],
};

export class ClosedReplica implements SlotSource {
  readonly recovered: typeof UNREADABLE_LOG;
  readonly snapshots: readonly StoredSnapshot[];
  /** The last slot that is known to be chosen. */
  readonly committedThrough: Slot;
  /** The last slot that a recovery would keep. */
  readonly keptThrough: Slot;
  readonly truncatedThrough: Slot;
  /** A replica does not record for how long it has heard of no command. */
  readonly completeThroughMs = 0;
  readonly whyIncomplete: string | null;
  private readonly tail: LogTail;
  private commands: Promise<CommandIndex> | undefined;
  /** The outcomes that the command index has for the commands from `first` through `last`. */
  private page = { first: 0, last: -1, outcomes: new OutcomeTable() };

  private constructor(
    private readonly log: ClosedLog['log'],
    readonly logDamage: string | null,
    readonly files: MachineFiles,
    readonly snapshot: StoredSnapshot | null,
    /** EMPTY_HEAD if there is no snapshot, or its head is damaged. */
    readonly snapshotHead: Head,
    private readonly journal: JournalContents,
    readonly initialSnapshot: StoredSnapshot | null,
  ) {
    this.recovered = log?.recovered ?? UNREADABLE_LOG;
    this.snapshots = snapshot === null ? [] : [snapshot];
    const identity = log?.recovered.identity ?? null;
    // What is left of a damaged log is an earlier state of it, whose votes are valid.
    this.tail = tailOf({ ...this.recovered, identity, logDamage: null }, snapshotHead, journal);
    this.committedThrough = this.tail.provenThrough;
    this.keptThrough = this.tail.accepted.at(-1)?.slot ?? this.committedThrough;
    const { older, truncatedThrough } = this.recovered;
    this.truncatedThrough =
      log === null ? Math.max(1, snapshotHead.slot) : (older?.deletedThrough ?? truncatedThrough);
    this.whyIncomplete = logDamage ?? this.whyCommandsMayFollow();
  }

  static async open({ log, damage }: ClosedLog, files: MachineFiles): Promise<ClosedReplica> {
    const latest = (await numberedFiles(files, SNAPSHOT_PREFIX)).at(-1);
    const snapshot = latest === undefined ? null : StoredSnapshot.ofFile(files, latest.name);
    const head = (await snapshot?.readHead()) ?? EMPTY_HEAD;
    const journal = await new ApplyJournal(files).recover(log?.recovered.chosenThrough);
    const names = await files.list();
    const hasInitial = names.includes(INITIAL_SNAPSHOT) && !names.includes(INITIAL_STATE_REPLACED);
    const initial = hasInitial ? StoredSnapshot.ofFile(files, INITIAL_SNAPSHOT) : null;
    return new ClosedReplica(log, damage, files, snapshot, head, journal, initial);
  }

  private whyCommandsMayFollow(): string | null {
    const { committedThrough, recovered, journal } = this;
    const advice = "another replica's directory may have more";
    if ([...journal.chosen.keys()].some((slot) => slot > committedThrough))
      return `the replica has applied later commands, which a crash has lost; ${advice}`;
    if (recovered.accepted.some(({ slot, value }) => slot > committedThrough && hasCommands(value)))
      return `the replica has received later commands, but has stopped before it learned whether they were committed; ${advice}`;
    return null;
  }

  /** Empty if neither the log nor the snapshot has a configuration. */
  get clusterId(): string {
    const known = this.recovered.configurations[0] ?? this.snapshotHead.configurations[0];
    return known?.configuration.clusterId ?? '';
  }

  get isUntruncated(): boolean {
    return this.truncatedThrough === 0;
  }

  /** The metadata from which the latest commands can be numbered. Null if there is none. */
  async readLatestMetadata(): Promise<Metadata | null> {
    return (await this.snapshot?.readMetadata()) ?? (this.isUntruncated ? new Metadata() : null);
  }

  /** The index of the commands that precede the snapshot, and perhaps of later ones. */
  openCommandIndex(): Promise<CommandIndex> {
    this.commands ??= this.readCommandIndex();
    return this.commands;
  }

  async outcomesFrom(firstIndex: number): Promise<Outcomes> {
    if (firstIndex < this.page.first || firstIndex > this.page.last) {
      const slots = await (await this.openCommandIndex()).slotsFrom(firstIndex);
      const outcomes = new OutcomeTable(slots.flatMap((applied) => applied.outcomes));
      this.page = { first: firstIndex, last: slots.at(-1)?.lastIndex ?? Number.POSITIVE_INFINITY, outcomes };
    }
    const { outcomes } = this.page;
    return { get: (index) => outcomes.get(index) ?? this.journal.agreed.get(index) };
  }

  private async readCommandIndex(): Promise<CommandIndex> {
    const ledger = { agreed: this.journal.agreed, unfiled: new IndexSet(), onFiled: () => undefined };
    const commands = new CommandIndex(this.files, ledger);
    await commands.open(this.committedThrough);
    const { slot, index } = commands.storedThrough;
    const { snapshotHead: head } = this;
    commands.continueFrom({ slot: Math.max(slot, head.slot), index: Math.max(index, head.index) });
    commands.trim(this.truncatedThrough, slot);
    await commands.settle();
    return commands;
  }

  /** Accounts for every slot of the range, in order. `throughSlot` must not exceed `keptThrough`. */
  async *slots(fromSlot: Slot, throughSlot: Slot): AsyncGenerator<SlotEntry | Hole> {
    const { log, logDamage: damage } = this;
    const { accepted } = this.tail;
    const storedThrough = Math.min(throughSlot, this.recovered.chosenThrough);
    let slot = fromSlot;
    if (slot <= Math.min(this.truncatedThrough, throughSlot)) {
      const reason = 'the log is truncated';
      yield { slot, throughSlot: Math.min(this.truncatedThrough, throughSlot), reason, isDamage: false };
      slot = this.truncatedThrough + 1;
    }
    while (log !== null && slot <= storedThrough) {
      const page = await asPromise<ScannedPage>((done) =>
        log.scan(slot, storedThrough, PAGE_BYTES_MAX, done),
      );
      const holes = page.damaged.map((each) => ({ ...each, throughSlot: each.slot, isDamage: true }));
      if (page.entries.length + holes.length === 0)
        yield { slot, throughSlot: page.throughSlot, reason: SKIPPED, isDamage: false };
      yield* [...page.entries, ...holes].sort((a, b) => a.slot - b.slot);
      slot = page.throughSlot + 1;
    }
    const missingThrough = Math.min(this.snapshotHead.slot, throughSlot);
    // Without damage, the replica has crashed between installing a snapshot and recording that in its log.
    if (slot <= missingThrough)
      yield { slot, throughSlot: missingThrough, reason: damage ?? SKIPPED, isDamage: damage !== null };
    yield* accepted.filter((entry) => entry.slot >= fromSlot && entry.slot <= throughSlot);
  }
}

const hasCommands = (value: Value): boolean => entriesInSlot(value).some((entry) => 'commands' in entry);
