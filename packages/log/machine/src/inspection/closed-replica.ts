/** Reads the snapshot and the slots of a replica that is not running, and tolerates damage to either. It writes nothing. */
import type { LogHistory, ScannedPage } from '@kvd/log-core';
import { type SlotEntry, type RecoveredLog, type Slot, ZERO_BALLOT } from '@kvd/paxos';
import { PAGE_BYTES_MAX } from '@kvd/protocol';
import { asPromise } from '@kvd/storage';
import type { MachineFiles } from '../ports.js';
import { type LogTail, tailOf } from '../recovery/new-cluster.js';
import { CommandIndex } from '../state/command-index.js';
import { EMPTY_HEAD, type Head, Metadata } from '../state/metadata.js';
import { numberedFiles } from '../state/numbered-files.js';
import { PREFIX as SNAPSHOT_PREFIX } from '../state/snapshot-store.js';
import { StoredSnapshot } from './stored-snapshot.js';

export interface ClosedLog {
  /** Null if nothing of the log can be read. */
  readonly log: (Pick<LogHistory, 'scan'> & { readonly recovered: RecoveredLog }) | null;
  /** Why the log may lack its latest writes, or null. */
  readonly damage: string | null;
}

/** Slots that cannot be read. */
export interface Gap {
  readonly slot: Slot;
  readonly throughSlot: Slot;
  readonly reason: string;
}

/** The reason of a gap that is no damage. */
export const SKIPPED = "a peer's snapshot has skipped its slot at this replica";

export const isGap = (found: SlotEntry | Gap): found is Gap => 'reason' in found;

const UNREADABLE_LOG: Omit<RecoveredLog, 'identity' | 'writeNumber'> = {
  promised: ZERO_BALLOT,
  chosenThrough: 0,
  truncatedThrough: 0,
  configurations: [],
  accepted: [],
};

export class ClosedReplica {
  readonly recovered: typeof UNREADABLE_LOG;
  /** The last slot that is known to be chosen. */
  readonly committedThrough: Slot;
  /** The last slot that a recovery would keep. */
  readonly keptThrough: Slot;
  /** The log has no slot up to this one. */
  readonly truncatedThrough: Slot;
  private readonly tail: LogTail;

  private constructor(
    private readonly closed: ClosedLog,
    readonly files: MachineFiles,
    readonly snapshot: StoredSnapshot | null,
    /** EMPTY_HEAD if there is no snapshot, or its head is damaged. */
    readonly snapshotHead: Head,
  ) {
    this.recovered = closed.log?.recovered ?? UNREADABLE_LOG;
    const identity = closed.log?.recovered.identity ?? null;
    // What is left of a damaged log is an earlier state of it, whose votes are valid.
    this.tail = tailOf({ ...this.recovered, identity, logDamage: null }, snapshotHead);
    this.committedThrough = this.tail.provenThrough;
    this.keptThrough = this.tail.accepted.at(-1)?.slot ?? this.committedThrough;
    this.truncatedThrough = this.recovered.older?.deletedThrough ?? this.recovered.truncatedThrough;
  }

  static async open(closed: ClosedLog, files: MachineFiles): Promise<ClosedReplica> {
    const latest = (await numberedFiles(files, SNAPSHOT_PREFIX)).at(-1);
    const snapshot = latest === undefined ? null : new StoredSnapshot(files, latest.name);
    return new ClosedReplica(closed, files, snapshot, (await snapshot?.readHead()) ?? EMPTY_HEAD);
  }

  get logDamage(): string | null {
    return this.closed.damage;
  }

  /** Empty if neither the log nor the snapshot has a configuration. */
  get clusterId(): string {
    const known = this.recovered.configurations[0] ?? this.snapshotHead.configurations[0];
    return known?.configuration.clusterId ?? '';
  }

  get isUntruncated(): boolean {
    return this.closed.log !== null && this.truncatedThrough === 0;
  }

  /** The metadata from which the latest commands can be numbered. Null if there is none. */
  async readLatestMetadata(): Promise<Metadata | null> {
    return (await this.snapshot?.readMetadata()) ?? (this.isUntruncated ? new Metadata() : null);
  }

  /** The index of the commands that precede the snapshot, and perhaps of later ones. */
  async openCommandIndex(): Promise<CommandIndex> {
    const commands = new CommandIndex(this.files);
    await commands.open(this.committedThrough);
    const { slot, index } = commands.storedThrough;
    commands.continueFrom({
      slot: Math.max(slot, this.snapshotHead.slot),
      index: Math.max(index, this.snapshotHead.index),
    });
    commands.trim(this.truncatedThrough, slot);
    await commands.settle();
    return commands;
  }

  /** Accounts for every slot of the range, in order. `throughSlot` must not exceed `keptThrough`. */
  async *slots(fromSlot: Slot, throughSlot: Slot): AsyncGenerator<SlotEntry | Gap> {
    const { log, damage } = this.closed;
    const { accepted } = this.tail;
    const storedThrough = Math.min(throughSlot, this.recovered.chosenThrough);
    let slot = fromSlot;
    if (slot <= Math.min(this.truncatedThrough, throughSlot)) {
      const reason = 'the log is truncated';
      yield { slot, throughSlot: Math.min(this.truncatedThrough, throughSlot), reason };
      slot = this.truncatedThrough + 1;
    }
    while (log !== null && slot <= storedThrough) {
      const page = await asPromise<ScannedPage>((done) =>
        log.scan(slot, storedThrough, PAGE_BYTES_MAX, done),
      );
      const gaps = page.damaged.map((each) => ({
        slot: each.slot,
        throughSlot: each.slot,
        reason: each.reason,
      }));
      if (page.entries.length + gaps.length === 0)
        yield { slot, throughSlot: page.throughSlot, reason: SKIPPED };
      yield* [...page.entries, ...gaps].sort((a, b) => a.slot - b.slot);
      slot = page.throughSlot + 1;
    }
    const missingThrough = Math.min(this.snapshotHead.slot, throughSlot);
    // Without damage, the replica has crashed between installing a snapshot and recording that in its log.
    if (slot <= missingThrough) yield { slot, throughSlot: missingThrough, reason: damage ?? SKIPPED };
    yield* accepted.filter((entry) => entry.slot >= fromSlot && entry.slot <= throughSlot);
  }
}
