/**
 * Determines what the survivors' logs prove after quorum loss: which slots are chosen, which may be, and where a value
 * that no survivor has may have been chosen and acknowledged. A survivor is a replica whose data directory is still
 * available. No I/O.
 *
 * There are two kinds of evidence. The *presence* of a record ("accepted v at ballot b", "everything through n is
 * chosen") is always valid evidence: in a damaged log, in a learner's log, and in that of a replica that was wiped
 * later. The *absence* of a record ("accepted nothing in slot s", "promised nothing above b") counts only if the log
 * was verified, and if the slot's configuration lists this replica and incarnation (the id of its data directory) as a
 * voter (safety rule S5 of PROTOCOL.md: votes belong to an incarnation). All other voters of the slot count as
 * **lost**.
 *
 * A learner is a non-voting member. Alpha is the number of slots after which a new configuration takes effect. A value
 * is **unseen** if it may have been chosen although no survivor holds it.
 *
 * Let K be the last slot that some survivor knows to be chosen. The rules apply to a slot s above K. Its configuration
 * (safety rule S11: the last one chosen at or below s - alpha) has phase-2 quorums of size q and phase-1 quorums of
 * size p; `lost` is the number of its lost voters.
 *
 * 1. The value is *chosen* if a survivor fetched it from a peer that knew it to be chosen, or if q voters accepted it
 *   at one ballot.
 * 2. Let (b, v) be the entry with the highest ballot that any survivor holds in s. If a value was chosen in s at ballot
 *   b or below, it is v, because the proposer of b had to propose it (Paxos Made Simple, P2c). So v is the value to
 *   keep.
 * 3. v *may be chosen* only if the lost voters and the survivors that hold anything in s together number at least q.
 * 4. A value that *no survivor holds* may be chosen in s only if `lost` is at least q. A survivor that had voted for it
 *   would still hold it, or by rule 2 the same value at a higher ballot. It also needs a ballot above b, which p voters
 *   promised. So the lost voters, and the intact ones that promised more than b, must number at least p. It follows
 *   that no acknowledged write is missing if `lost` is below q.
 * 5. Slots are applied, and writes acknowledged, in order. So nothing was ever acknowledged from the first slot that
 *   cannot be chosen onward, though individual later slots may be chosen.
 * 6. A configuration takes effect alpha slots after its own, and a survivor that accepted in s knew everything through
 *   s - alpha. So the configuration is known for every slot in which a survivor accepted something. Later slots may
 *   depend on configurations that are accepted but perhaps not chosen; there, anything that one of them allows is
 *   possible. If `lost` is already at least q in slot K + 1, the lost replicas may have continued without the survivors
 *   indefinitely, and there is no bound.
 */
import {
  type Ballot,
  type Configuration,
  type ConfigurationAt,
  ConfigurationSequence,
  compareBallots,
  type Identity,
  isVoterOf,
  type SlotEntry,
  phase1Size,
  phase2Size,
  type ReplicaId,
  type Slot,
  sameBallot,
  votersOf,
  ZERO_BALLOT,
} from '@kvd/paxos';

/** The evidence of one survivor. */
export interface SurvivorLog {
  readonly identity: Identity;
  /** True if the log was verified. Then the absence of a record proves that the event did not happen. */
  readonly intact: boolean;
  readonly promised: Ballot;
  /** Every slot through this one is chosen, according to a verified log or state. */
  readonly knownThrough: Slot;
  /** Every slot through this one is chosen, according to a damaged log, which may have lost the values. */
  readonly claimedThrough: Slot;
  readonly configurations: readonly ConfigurationAt[];
  /** Entries above knownThrough. For a damaged log, those that are still readable. */
  readonly accepted: readonly SlotEntry[];
}

/**
 * - `chosen`: proven.
 * - `may-be-chosen`: possible, and no other value can be chosen at the ballots that survivors know.
 * - `not-chosen`: too few voters can have accepted it.
 * - `nothing-here`: no survivor holds anything in the slot.
 */
export type SlotStatus = 'chosen' | 'may-be-chosen' | 'not-chosen' | 'nothing-here';

export interface SlotVerdict {
  readonly slot: Slot;
  readonly verdict: SlotStatus;
  /** The value to keep: one known to be chosen, otherwise the one with the highest ballot. Null if there is none. */
  readonly entry: SlotEntry | null;
  /** Voters of the slot that accepted it at that ballot. */
  readonly holders: readonly ReplicaId[];
  /** Size of a phase-2 quorum, and number of lost voters; 0 if no configuration is known. */
  readonly quorum: number;
  readonly lost: number;
  /** True if a value may have been chosen here that no survivor holds. */
  readonly unseen: boolean;
  /** False from the first slot that cannot be chosen onward: nothing there was acknowledged. */
  readonly acknowledged: boolean;
}

export interface LogAnalysis {
  /** K in the opening comment: a survivor knows that everything through it is chosen. */
  readonly knownThrough: Slot;
  /** Every slot through this one is proven to be chosen. */
  readonly provenThrough: Slot;
  /** All slots from knownThrough + 1 to the last one in which a survivor holds anything. */
  readonly slots: readonly SlotVerdict[];
  /**
   * Slots that may hold acknowledged writes that no survivor has ("unseen" values); `last` is null if there is no
   * bound.
   */
  readonly unseen: { readonly first: Slot; readonly last: Slot | null } | null;
  /** The last slot up to which there is a value to keep in every slot. */
  readonly keepThrough: Slot;
  readonly configurations: readonly ConfigurationAt[];
}

interface HeldEntry {
  readonly holder: SurvivorLog;
  readonly entry: SlotEntry;
}

/** `logs` must have one entry for each incarnation. */
export function analyzeLogs(logs: readonly SurvivorLog[]): LogAnalysis {
  return new SurvivorLogAnalyzer(logs).analyze();
}

class SurvivorLogAnalyzer {
  /** K in the opening comment. */
  private readonly knownThrough: Slot;
  /** Like `knownThrough`, but also believing damaged logs. */
  private readonly claimedThrough: Slot;
  /** The survivors' entries above `knownThrough`, by slot. */
  private readonly held = new Map<Slot, HeldEntry[]>();
  /** The highest slot in `held`; `knownThrough` if there is none. */
  private readonly lastHeld: Slot;
  /** Configurations accepted above knownThrough. */
  private readonly proposed: ConfigurationAt[] = [];
  private readonly configurations: readonly ConfigurationAt[];
  private readonly sequence: ConfigurationSequence;

  constructor(private readonly logs: readonly SurvivorLog[]) {
    this.knownThrough = Math.max(0, ...logs.map((log) => log.knownThrough));
    this.claimedThrough = Math.max(this.knownThrough, ...logs.map((log) => log.claimedThrough));
    for (const holder of logs) for (const entry of holder.accepted) this.addEntry(holder, entry);
    this.lastHeld = [...this.held.keys()].reduce((a, b) => Math.max(a, b), this.knownThrough);
    this.configurations = this.knownConfigurations();
    this.sequence = new ConfigurationSequence(this.configurations);
  }

  analyze(): LogAnalysis {
    const { knownThrough, configurations } = this;
    const slots = this.verdicts();
    // The last slot of the unbroken run, from knownThrough + 1, of slots that satisfy `isInPrefix`.
    const endOfPrefix = (isInPrefix: (slot: SlotVerdict) => boolean): Slot => {
      const end = slots.findIndex((slot) => !isInPrefix(slot));
      return knownThrough + (end < 0 ? slots.length : end);
    };
    return {
      knownThrough,
      provenThrough: endOfPrefix(({ verdict }) => verdict === 'chosen'),
      slots,
      unseen: this.unseenSlots(slots),
      keepThrough: endOfPrefix(({ entry }) => entry !== null),
      configurations,
    };
  }

  private addEntry(holder: SurvivorLog, entry: SlotEntry): void {
    if (entry.slot <= this.knownThrough) return;
    const held = this.held.get(entry.slot);
    if (held === undefined) this.held.set(entry.slot, [{ holder, entry }]);
    else held.push({ holder, entry });
    const { slot, value } = entry;
    if (value.type === 'configuration') this.proposed.push({ slot, configuration: value.configuration });
  }

  /**
   * All configurations that a survivor knows to be chosen, by slot. If there are none, the one in slot 1, which
   * bootstraps the cluster and governs slot 1 itself.
   */
  private knownConfigurations(): ConfigurationAt[] {
    const bySlot = new Map<Slot, ConfigurationAt>();
    for (const { configurations } of this.logs)
      for (const configurationAt of configurations) bySlot.set(configurationAt.slot, configurationAt);
    const firstValue = this.entryToKeep(1)?.value;
    if (bySlot.size === 0 && firstValue?.type === 'configuration')
      bySlot.set(1, { slot: 1, configuration: firstValue.configuration });
    return [...bySlot.values()].sort((a, b) => a.slot - b.slot);
  }

  private verdicts(): SlotVerdict[] {
    const slots: SlotVerdict[] = [];
    let mayBeAcknowledged = true;
    for (let slot = this.knownThrough + 1; slot <= this.lastHeld; slot += 1) {
      const slotVerdict = this.verdictOf(slot);
      mayBeAcknowledged &&= mayHaveChosenValue(slotVerdict);
      slots.push({ ...slotVerdict, acknowledged: mayBeAcknowledged });
    }
    return slots;
  }

  private verdictOf(slot: Slot): Omit<SlotVerdict, 'acknowledged'> {
    const entry = this.entryToKeep(slot);
    const configuration = this.sequence.at(slot);
    // Only up to K + alpha is the slot's configuration certain (rule 6).
    const isConfigurationCertain = configuration !== null && slot <= this.knownThrough + configuration.alpha;
    const unseen = this.mayBeUnseen(slot, entry?.ballot ?? ZERO_BALLOT);
    const verdict = this.classify(slot, entry, isConfigurationCertain ? configuration : null, unseen);
    return {
      slot,
      verdict,
      entry,
      holders:
        isConfigurationCertain && entry !== null ? this.votersAt(configuration, slot, entry.ballot) : [],
      quorum: isConfigurationCertain ? phase2Size(configuration) : 0,
      lost: isConfigurationCertain ? this.lostVoterCount(configuration) : 0,
      unseen: unseen && verdict !== 'chosen',
    };
  }

  /**
   * Applies rules 1 to 3. `configuration` is null if the only evidence for the slot is from a learner or a damaged log.
   */
  private classify(
    slot: Slot,
    entry: SlotEntry | null,
    configuration: Configuration | null,
    unseen: boolean,
  ): SlotStatus {
    if (entry === null) return 'nothing-here';
    if (entry.chosen) return 'chosen';
    // A damaged log says that the slot is chosen. The chosen value is this entry, unless rule 4 allows an unseen one.
    if (slot <= this.claimedThrough) return unseen ? 'may-be-chosen' : 'chosen';
    if (configuration === null) return 'may-be-chosen';
    const held = this.heldIn(slot);
    const quorum = phase2Size(configuration);
    const isProven = held.some(
      (other) => this.votersAt(configuration, slot, other.entry.ballot).length >= quorum,
    );
    if (isProven) return 'chosen';
    const holders = votersAmong(configuration, held.map(({ holder }) => holder).filter(isIntact));
    return this.lostVoterCount(configuration) + holders.length >= quorum ? 'may-be-chosen' : 'not-chosen';
  }

  /** Applies rules 4 and 6: may a value that no survivor holds be chosen at a ballot above `highestHeldBallot`? */
  private mayBeUnseen(slot: Slot, highestHeldBallot: Ballot): boolean {
    // A damaged log says that the slot is chosen, but nobody has the value.
    if (slot <= this.claimedThrough && this.heldIn(slot).length === 0) return true;
    // No configuration is known at all, so nothing can be ruled out.
    if (!this.sequence.isBootstrapped) return true;
    return this.possibleConfigurations(slot).some((configuration) => {
      const lost = this.lostVoterCount(configuration);
      if (lost < phase2Size(configuration)) return false;
      const promisedHigher = this.logs.filter(
        (log) => log.intact && compareBallots(log.promised, highestHeldBallot) > 0,
      );
      return lost + votersAmong(configuration, promisedHigher).length >= phase1Size(configuration);
    });
  }

  /**
   * The configurations that may govern the slot: the known one, and accepted ones that would be in force if
   * they are chosen.
   */
  private possibleConfigurations(slot: Slot): Configuration[] {
    const known = this.sequence.at(slot);
    const lastEffectiveSlot = slot - this.sequence.alpha;
    const proposed = this.proposed
      .filter((configurationAt) => configurationAt.slot <= lastEffectiveSlot)
      .map((configurationAt) => configurationAt.configuration);
    return known === null ? proposed : [known, ...proposed];
  }

  /**
   * The range of slots that may hold unseen values. By rule 5, the scan ends at the first slot that cannot be chosen.
   */
  private unseenSlots(slots: readonly SlotVerdict[]): LogAnalysis['unseen'] {
    let first: Slot | null = null;
    let last: Slot = 0;
    // Beyond this slot, the verdicts no longer change.
    const horizon = Math.max(this.lastHeld, this.claimedThrough) + this.sequence.alpha + 1;
    for (let slot = this.knownThrough + 1; slot <= horizon; slot += 1) {
      const isOnlyClaimed = slot > this.lastHeld && slot <= this.claimedThrough;
      const slotVerdict = slots[slot - this.knownThrough - 1] ?? this.verdictOf(slot);
      if (!mayHaveChosenValue(slotVerdict)) return first === null ? null : { first, last };
      if (!slotVerdict.unseen) continue;
      first ??= slot;
      // Skip ahead: the remaining slots that a damaged log reports as chosen have the same verdict.
      if (isOnlyClaimed) slot = this.claimedThrough;
      last = slot;
    }
    return first === null ? null : { first, last: null };
  }

  /** The value to keep. A value known to be chosen comes first, then the highest ballot. (Rule 2) */
  private entryToKeep(slot: Slot): SlotEntry | null {
    let entryToKeep: SlotEntry | null = null;
    for (const { entry } of this.heldIn(slot)) {
      if (entryToKeep === null || isStronger(entry, entryToKeep)) entryToKeep = entry;
    }
    return entryToKeep;
  }

  private heldIn(slot: Slot): readonly HeldEntry[] {
    return this.held.get(slot) ?? [];
  }

  /**
   * The voters that accepted a value in the slot at this ballot. Includes voters with damaged logs, because a recorded
   * acceptance remains valid evidence.
   */
  private votersAt(configuration: Configuration, slot: Slot, ballot: Ballot): ReplicaId[] {
    const holders = this.heldIn(slot).filter(
      ({ entry }) => !entry.chosen && sameBallot(entry.ballot, ballot),
    );
    return votersAmong(
      configuration,
      holders.map(({ holder }) => holder),
    );
  }

  /** Number of voters without a verified log. */
  private lostVoterCount(configuration: Configuration): number {
    return votersOf(configuration).length - votersAmong(configuration, this.logs.filter(isIntact)).length;
  }
}

const isIntact = (log: SurvivorLog): boolean => log.intact;

/** The distinct voters among the logs, by replica and incarnation (S5). */
function votersAmong(configuration: Configuration, logs: readonly SurvivorLog[]): ReplicaId[] {
  const ids = logs
    .filter((log) => isVoterOf(configuration, log.identity))
    .map((log) => log.identity.replicaId);
  return [...new Set(ids)].sort((a, b) => a - b);
}

function mayHaveChosenValue({ verdict, unseen }: Pick<SlotVerdict, 'verdict' | 'unseen'>): boolean {
  return unseen || verdict === 'chosen' || verdict === 'may-be-chosen';
}

function isStronger(a: SlotEntry, b: SlotEntry): boolean {
  if (a.chosen !== b.chosen) return a.chosen;
  return compareBallots(a.ballot, b.ballot) > 0;
}
