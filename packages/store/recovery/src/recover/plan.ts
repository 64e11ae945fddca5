/**
 * The recovery plan: what a disaster recovery would do and what may be lost, as data for kvctl and other programs.
 * After quorum loss, recovery reads the data directories that are left (the survivors), takes the state (the database
 * of keys) of one survivor, and replays the surviving logs on it. The result is the recovered state, from which a new
 * cluster starts. If every state is damaged, one is `salvaged` instead: rebuilt from its readable records.
 *
 * kvctl prints these fields as JSON, so their names must not change. `knownThrough` is the last slot that a survivor
 * knows to be chosen, and `provenThrough` the last up to which the logs together prove it (log-analysis.ts).
 *
 * Above `knownThrough`, a value is *unseen* if it may have been chosen although no survivor holds it: all voters that
 * accepted it are lost. Unseen values are the writes that recovery may lose without being able to list them.
 */
import {
  type ClusterId,
  ConfigurationSequence,
  formatBallot,
  type Incarnation,
  isVoterOf,
  type MemberRole,
  memberOf,
  phase2Size,
  type ReplicaId,
  type Slot,
  votersOf,
} from '@kvd/paxos';
import { type DescribedValue, describeValue } from './describe-commands.js';
import type { Survivor } from './inspect.js';
import type { LogAnalysis, SlotVerdict, SlotStatus } from '@kvd/log-core';
import type { RecoveryReplayResult } from './replay.js';
import type { SkippedCommand } from './skipped-commands.js';

/** What was found in one survivor's data directory. */
export interface PlannedDirectory {
  readonly directory: string;
  readonly replicaId: ReplicaId | null;
  readonly incarnation: Incarnation | null;
  /**
   * The replica's role in the configuration of slot knownThrough + 1; null if that configuration does not list this
   * incarnation (the unique id of the data directory).
   */
  readonly role: MemberRole | null;
  /** What is wrong with the log; null if it passed verification. */
  readonly logDamage: string | null;
  /** What is wrong with the state; null if it passed verification, or if the directory has no state. */
  readonly stateDamage: string | null;
  /** Describes damage that affected only the state's history, and was repaired by dropping the history; else null. */
  readonly stateMended: string | null;
  /** The promised ballot, as COUNTER.REPLICA. */
  readonly promised: string;
  readonly chosenThrough: Slot;
  /** The log is truncated through this slot. */
  readonly cutThrough: Slot;
  /** Number of entries above chosenThrough. */
  readonly accepted: number;
  readonly state: {
    readonly appliedThrough: Slot;
    readonly revision: number;
    readonly stateHash: string;
    readonly contentHash: string;
    readonly keys: number;
  } | null;
}

/** What is known about one slot above `knownThrough`, and what the recovery does with it. */
export interface PlannedSlot {
  readonly slot: Slot;
  /** Whether the slot's value is chosen, may be chosen or cannot be. `nothing-here`: no survivor holds a value. */
  readonly verdict: SlotStatus;
  /** True if the recovered state includes the slot. */
  readonly kept: boolean;
  /** True if a value that no survivor has may have been chosen here instead. */
  readonly unseen: boolean;
  /**
   * True if a write in this slot *may* have been acknowledged to a client. False if this slot or an earlier one cannot
   * be chosen, because writes are acknowledged in slot order.
   */
  readonly acknowledged: boolean;
  /** The ballot of the value, as COUNTER.REPLICA; null if no survivor holds anything here. */
  readonly ballot: string | null;
  /** The voters that accepted the value at that ballot. */
  readonly holders: readonly ReplicaId[];
  /** The size of a phase-2 quorum; 0 if no configuration is known. */
  readonly quorum: number;
  /** The number of voters without a verified log; 0 if no configuration is known. */
  readonly lost: number;
  /** The revision before the slot was replayed, and the one after. Null if the slot is not kept. */
  readonly revisions: readonly [after: number, through: number] | null;
  readonly value: DescribedValue | null;
}

export interface SlotRange {
  readonly first: Slot;
  /** Null if there is no bound. */
  readonly last: Slot | null;
}

export interface RecoveryPlan {
  readonly clusterId: ClusterId;
  /** The number of slots after which a new configuration takes effect. */
  readonly alpha: number;
  /** True if the recovered state has every write that was ever acknowledged. */
  readonly nothingLost: boolean;
  readonly directories: readonly PlannedDirectory[];
  /** The voters of the slot after knownThrough; null if no survivor knows them. */
  readonly voters: {
    readonly members: readonly {
      readonly replicaId: ReplicaId;
      readonly role: MemberRole;
      readonly survived: boolean;
    }[];
    /** Size of a phase-2 quorum: the replicas that had to accept a write before it was acknowledged. */
    readonly quorum: number;
    /** The number of voters without a verified log. */
    readonly lost: number;
  } | null;
  readonly knownThrough: Slot;
  readonly provenThrough: Slot;
  /** When the last known batch was proposed, by its leader's clock; null if no log has it. */
  readonly knownWallMs: number | null;
  /** The slots above knownThrough, up to the last one that a survivor holds, including empty ones in between. */
  readonly slots: readonly PlannedSlot[];
  /** Slots that may hold acknowledged writes that no survivor has. */
  readonly unseen: SlotRange | null;
  /**
   * Slots that are known to be chosen but are missing from the recovered state. Either no readable log has them, or the
   * state was `salvaged`, so that no log can be replayed on it.
   */
  readonly outOfReach: SlotRange | null;
  /** The commands omitted from the recovered state, because applying them fails or the operator asked to skip them. */
  readonly skipped: readonly SkippedCommand[];
  /** The recovered state has every acknowledged write up to this revision. */
  readonly safeThroughRevision: number;
  /** The survivor with the longest prefix known to be chosen; null if none knows of any chosen slot. */
  readonly startFrom: { readonly directory: string; readonly replicaId: ReplicaId | null } | null;
  /** The state with which a new cluster would begin; null if none can be made. */
  readonly recovered: {
    /** The directory whose state the replay began with; null if it began at slot 1. */
    readonly base: string | null;
    /** The last slot that was applied before the replay. */
    readonly baseSlot: Slot;
    /** The last slot that is applied after the replay. */
    readonly slot: Slot;
    readonly revision: number;
    readonly stateHash: string;
    readonly contentHash: string;
  } | null;
  /** Null if the recovered state is complete. Otherwise it was salvaged, because no state is intact. */
  readonly salvaged: {
    readonly directory: string;
    readonly keys: number;
    /** Number of keys before the damage; null if unknown. */
    readonly keysBefore: number | null;
    /** Number of keys known to be lost. More may be missing. */
    readonly lost: number;
    /** The first of those keys, in sort order. */
    readonly lostKeys: readonly Uint8Array[];
  } | null;
}

/** `replayed` is the recovered state with details of its replay; null if no state could be built. */
export function describePlan(
  survivors: readonly Survivor[],
  analysis: LogAnalysis,
  replayed: RecoveryReplayResult | null,
  skipped: readonly SkippedCommand[],
): RecoveryPlan {
  const { knownThrough, provenThrough, unseen, configurations } = analysis;
  const sequence = new ConfigurationSequence(configurations);
  const lastRecoveredSlot = replayed?.state.appliedThrough ?? 0;
  const slots = analysis.slots.map((slot) => planSlot(slot, replayed));
  const outOfReach =
    lastRecoveredSlot < knownThrough ? { first: lastRecoveredSlot + 1, last: knownThrough } : null;
  const nothingLost =
    unseen === null &&
    outOfReach === null &&
    !slots.some(mayLoseAcknowledgedWrite) &&
    // A replica may have applied and acknowledged a skipped command without having flushed it.
    skipped.length === 0 &&
    (replayed === null || replayed.salvaged === null);
  const revisionBeforeFirstSkip = skipped[0]?.afterRevision ?? Number.POSITIVE_INFINITY;
  return {
    clusterId: survivors.find(({ clusterId }) => clusterId !== '')?.clusterId ?? '',
    alpha: sequence.alpha,
    nothingLost,
    directories: survivors.map((survivor) => planDirectory(survivor, sequence, knownThrough)),
    voters: votersAt(survivors, sequence, knownThrough + 1),
    knownThrough,
    provenThrough,
    knownWallMs: replayed?.wallMs ?? null,
    slots,
    unseen,
    outOfReach,
    skipped,
    safeThroughRevision: Math.min(lastSafeRevision(replayed, unseen), revisionBeforeFirstSkip),
    startFrom: startFrom(survivors),
    recovered: recoveredOf(replayed),
    salvaged: salvagedOf(replayed),
  };
}

/** True if the slot may hold an acknowledged write, but is not in the recovered state. */
function mayLoseAcknowledgedWrite({ acknowledged, kept, unseen, verdict }: PlannedSlot): boolean {
  const mayHaveValue = unseen || verdict !== 'nothing-here';
  return mayHaveValue && acknowledged && !kept;
}

function planSlot(slotVerdict: SlotVerdict, replayed: RecoveryReplayResult | null): PlannedSlot {
  const { slot, entry, unseen, acknowledged, holders, quorum, lost } = slotVerdict;
  const revisionBefore = replayed?.revisions.get(slot - 1);
  const revisionAfter = replayed?.revisions.get(slot);
  const revisions =
    revisionBefore === undefined || revisionAfter === undefined
      ? null
      : ([revisionBefore, revisionAfter] as const);
  return {
    slot,
    verdict: slotVerdict.verdict,
    kept: revisions !== null,
    unseen,
    acknowledged,
    ballot: entry === null ? null : formatBallot(entry.ballot),
    holders,
    quorum,
    lost,
    revisions,
    value: entry === null ? null : describeValue(entry.value),
  };
}

function planDirectory(
  survivor: Survivor,
  sequence: ConfigurationSequence,
  knownThrough: Slot,
): PlannedDirectory {
  const { directory, identity, logDamage, stateDamage, repairedStateDamage } = survivor;
  const { promised, chosenThrough, truncatedThrough, state } = survivor;
  const configuration = sequence.at(knownThrough + 1);
  const member = identity && configuration ? memberOf(configuration, identity) : undefined;
  return {
    directory,
    replicaId: identity?.replicaId ?? null,
    incarnation: identity?.incarnation ?? null,
    role: member?.role ?? null,
    logDamage,
    stateDamage,
    stateMended: repairedStateDamage,
    promised: formatBallot(promised),
    chosenThrough,
    cutThrough: truncatedThrough,
    accepted: survivor.accepted.length,
    state: state && {
      appliedThrough: state.appliedThrough,
      revision: state.revision,
      stateHash: state.runningHash.toString(),
      contentHash: state.contentHash.toString(),
      keys: state.keys,
    },
  };
}

function votersAt(
  survivors: readonly Survivor[],
  sequence: ConfigurationSequence,
  slot: Slot,
): RecoveryPlan['voters'] {
  const configuration = sequence.at(slot);
  if (configuration === null) return null;
  const intact = survivors.filter(
    ({ logDamage, identity }) => logDamage === null && identity && isVoterOf(configuration, identity),
  );
  const members = votersOf(configuration).map(({ replicaId, role }) => ({
    replicaId,
    role,
    survived: intact.some(({ identity }) => identity?.replicaId === replicaId),
  }));
  const lost = members.filter(({ survived }) => !survived).length;
  return { members, quorum: phase2Size(configuration), lost };
}

function lastSafeRevision(replayed: RecoveryReplayResult | null, unseen: LogAnalysis['unseen']): number {
  if (replayed === null || replayed.salvaged !== null) return 0;
  const { state, revisions } = replayed;
  // Everything before the first slot with an unseen value is safe.
  return unseen === null ? state.revision : (revisions.get(unseen.first - 1) ?? state.revision);
}

/** The most up-to-date survivor. All agree on what is chosen, so its chosen prefix includes those of the others. */
function startFrom(survivors: readonly Survivor[]): RecoveryPlan['startFrom'] {
  const lastApplied = ({ state }: Survivor): Slot => state?.appliedThrough ?? 0;
  const lastKnownChosen = (survivor: Survivor): Slot =>
    Math.max(survivor.logDamage === null ? survivor.chosenThrough : 0, lastApplied(survivor));
  const [mostAdvanced] = survivors.toSorted(
    (a, b) => lastKnownChosen(b) - lastKnownChosen(a) || lastApplied(b) - lastApplied(a),
  );
  if (mostAdvanced === undefined || lastKnownChosen(mostAdvanced) === 0) return null;
  return { directory: mostAdvanced.directory, replicaId: mostAdvanced.identity?.replicaId ?? null };
}

function recoveredOf(replayed: RecoveryReplayResult | null): RecoveryPlan['recovered'] {
  if (replayed === null) return null;
  const { state, base, baseSlot } = replayed;
  return {
    base: base?.directory ?? null,
    baseSlot,
    slot: state.appliedThrough,
    revision: state.revision,
    stateHash: state.stateHash,
    contentHash: state.contentHash,
  };
}

function salvagedOf(replayed: RecoveryReplayResult | null): RecoveryPlan['salvaged'] {
  if (replayed === null || replayed.salvaged === null) return null;
  const { directory, head, keysBefore, lost, lostKeys } = replayed.salvaged;
  return { directory, keys: head.keys, keysBefore, lost, lostKeys };
}
