/**
 * The simulator's record of what each replica's data directory has on disk, and of what the replica told its peers
 * about that. The invariant checkers keep it up to date (protocol.ts). Directories are identified by their incarnation,
 * an id that changes when the disk is lost. In the comments below, "it" is the directory, and its "state" is the
 * key-value data that results from applying the log.
 */
import type { Ballot, Identity, Incarnation, LogGap, Slot } from '@kvd/paxos';

export class DirectoryRecord {
  promised: Ballot | null = null;
  /** The highest ballot that it sent in a `promise` or `accepted` message. */
  reportedBallot: Ballot | null = null;
  readonly accepted = new Map<Slot, Ballot>();
  /** Hash of the value that each slot holds, whether it was accepted or fetched as chosen. */
  readonly valueHashes = new Map<Slot, string>();
  chosenThrough: Slot = 0;
  /** Slots of the configurations that its log keeps. */
  configurations: ReadonlySet<Slot> = new Set();
  /** What it knew to be chosen when its log was last opened. */
  chosenAtOpening: Slot = 0;
  truncatedThrough: Slot = 0;
  /** It keeps the history after this slot, except for the gaps. */
  deletedThrough: Slot = 0;
  gaps: readonly LogGap[] = [];
  /** The slot through which its state is on disk. */
  stateThrough: Slot = 0;
  /** The slot of a peer's snapshot that is on its disk, while the state is being loaded from that. */
  unloadedSnapshot: Slot = 0;
  /**
   * The slot through which it has at some time held every chosen value. Damage to its state does not lower this,
   * because such damage counts as a lost disk.
   */
  heldThrough: Slot = 0;
  /** True if it has applied a configuration that includes it. */
  hasAppliedOwnMembership = false;

  constructor(
    readonly identity: Identity,
    /** The highest slot that any directory knew to be chosen when this one was formatted. */
    readonly chosenAtFormat: Slot,
  ) {}
}

export class DirectoryRecords {
  private readonly records = new Map<Incarnation, DirectoryRecord>();
  /** The highest slot that any directory has recorded as chosen. */
  private knownThrough: Slot = 0;
  /** The same for each directory, even if it was lost or rolled back since. */
  private readonly everChosenThrough = new Map<Incarnation, Slot>();

  recordOf(identity: Identity): DirectoryRecord {
    const record = this.records.get(identity.incarnation) ?? new DirectoryRecord(identity, this.knownThrough);
    this.records.set(identity.incarnation, record);
    return record;
  }

  recordChosenThrough({ incarnation }: Identity, through: Slot): void {
    this.knownThrough = Math.max(this.knownThrough, through);
    this.everChosenThrough.set(incarnation, Math.max(this.everChosenThrough.get(incarnation) ?? 0, through));
  }

  /** True if the directory has ever recorded the slot as chosen. */
  hasHad({ incarnation }: Identity, slot: Slot): boolean {
    return (this.everChosenThrough.get(incarnation) ?? 0) >= slot;
  }

  forget({ incarnation }: Identity): void {
    this.records.delete(incarnation);
  }
}
