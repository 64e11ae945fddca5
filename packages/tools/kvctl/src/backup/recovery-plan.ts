/**
 * Formats the plan of `kvctl recover` as text and as JSON. After a cluster has lost its majority, the plan examines the
 * data directories that are left (the survivors), and says which writes a new cluster would keep and which may be lost.
 * Scripts depend on the JSON fields, so add new ones but never change existing ones. No I/O.
 *
 * A slot is a position in the Paxos log. `RecoveryPlan` in @kvd/recovery documents all fields. The main ones:
 * - `knownThrough`: the last slot that a survivor knows to be chosen.
 * - `provenThrough`: the last slot that the survivors' logs, taken together, prove to be chosen.
 * - `unseen`: slots in which the lost replicas may have chosen a value that no survivor has.
 * - `outOfReach`: slots that are known to be chosen, but are missing from the recovered state.
 * - `recovered`: the state (keys and other applied data) with which the new cluster would start.
 * - `salvaged`: set if every state is damaged, so that only the readable keys of one are kept.
 * - `skipped`: commands left out because applying them fails, or at the operator's request.
 */
import { bytesField, type JsonFields, operationId } from '@kvd/store-protocol';
import type { DescribedCommand, PlannedDirectory, PlannedSlot, RecoveryPlan, SlotRange } from '@kvd/recovery';
import { pluralWithoutCommas, printable } from '../io/bytes.js';
import { timeOf } from '../io/entries.js';
import { tableOf } from '../io/fitted-table.js';
import { skipOptions, skippedJson, skippedText } from './skipped-commands.js';

/** Longer lists are truncated. -o json prints them in full. */
const COMMANDS_SHOWN = 5;
const SLOTS_SHOWN = 50;
const LOST_KEYS_SHOWN = 20;

export function planText(plan: RecoveryPlan): string {
  const parts = [
    `cluster ${plan.clusterId || 'unknown'}`,
    directoriesTable(plan),
    ...damageLines(plan),
    ...quorumText(plan),
    chosenText(plan),
    ...slotsTable(plan),
    ...recoveredText(plan),
    ...(plan.nothingLost ? ['No acknowledged write can be lost.'] : possibleLossText(plan)),
  ];
  return parts.join('\n');
}

/** Describes what may be lost. Empty if nothing can be lost. */
export function possibleLossText(plan: RecoveryPlan): string[] {
  const { unseen, outOfReach, voters, slots, recovered, salvaged } = plan;
  const lines = skippedText(plan.skipped);
  if (recovered === null) lines.push('NO STATE CAN BE RECOVERED from these directories.');
  if (salvaged !== null) lines.push(...salvagedText(plan, salvaged));
  else if (outOfReach !== null)
    lines.push(
      `LOST: slots ${outOfReach.first} to ${outOfReach.last} were chosen, and no survivor has their values.`,
      ...salvageHints(plan),
    );
  if (unseen !== null) {
    const bound = unseen.last === null ? 'and later, with no known upper bound' : `to ${unseen.last}`;
    const count = countOf(unseen);
    const reason =
      voters === null
        ? 'no surviving replica knows the membership'
        : `a write needs ${voters.quorum} votes, and ${voters.lost} voters are lost`;
    lines.push(
      `MAY BE LOST: acknowledged writes in slots ${unseen.first} ${bound}${count === null ? '' : ` (${count} slots at most)`}: ${reason}.`,
    );
    if (salvaged === null)
      lines.push(
        `Every acknowledged write up to revision ${plan.safeThroughRevision} is kept; the last batch that is known to be chosen is from ${timeOf(plan.knownWallMs) ?? 'an unknown time'}.`,
      );
  }
  // The slots that are not kept although a client may have been told that their writes succeeded.
  const dropped = slots.filter(
    ({ kept, value, acknowledged: mayBeAcknowledged }) => !kept && value !== null && mayBeAcknowledged,
  );
  if (dropped.length > 0)
    lines.push(
      `NOT KEPT, because an earlier slot is missing: slot ${dropped.map(({ slot }) => slot).join(', ')}; -o json lists its commands.`,
    );
  return lines;
}

/** Recovery prefers an intact state to a damaged one, even a newer one. These hints say how to override that. */
function salvageHints({ directories, recovered }: RecoveryPlan): string[] {
  if (recovered === null) return [];
  return directories
    .filter(({ stateDamage }) => stateDamage !== null)
    .map(({ directory }) => `To salvage the damaged state in ${directory}, specify only that directory.`);
}

/** Describes what was salvaged from a damaged state. */
function salvagedText(
  { outOfReach }: RecoveryPlan,
  { directory, keys, keysBefore, lost: lostKeyCount, lostKeys }: NonNullable<RecoveryPlan['salvaged']>,
): string[] {
  const ofTotalText = keysBefore === null ? '' : ` of ${keysBefore}`;
  const lines = [
    `SALVAGED: no intact state is left. In the damaged state in ${directory}, ${keys}${ofTotalText} keys are intact and are kept.`,
  ];
  if (lostKeyCount > 0) {
    const shown = lostKeys.slice(0, LOST_KEYS_SHOWN).map(printable).join(' ');
    const omittedText =
      lostKeyCount > LOST_KEYS_SHOWN
        ? ` … and ${lostKeyCount - LOST_KEYS_SHOWN} more; -o json lists up to 1000`
        : '';
    lines.push(
      `LOST, among the keys whose names are known: ${pluralWithoutCommas(lostKeyCount, 'key')}: ${shown}${omittedText}`,
    );
  }
  lines.push(
    'MAY BE LOST: keys whose names are also lost. Other keys may have an older value, and deleted keys may reappear.',
    'All sessions have ended, and all leases restart with their full TTL.',
  );
  if (outOfReach !== null)
    lines.push(
      `NOT APPLIED: slots ${outOfReach.first} to ${outOfReach.last} were chosen, but their commands may depend on what is missing.`,
    );
  return lines;
}

function directoriesTable({ directories }: RecoveryPlan): string {
  const head = [
    'replica',
    'role',
    'log',
    'promised',
    'chosen',
    'accepted above',
    'applied',
    'revision',
    'state hash',
    'directory',
  ];
  const rows = directories.map(
    ({ replicaId, role, logDamage, promised, chosenThrough, accepted, state, directory }) =>
      [
        replicaId ?? '?',
        role ?? 'non-member',
        logDamage === null ? 'ok' : 'DAMAGED',
        promised,
        chosenThrough,
        accepted,
        state?.appliedThrough ?? '-',
        state?.revision ?? '-',
        state?.stateHash ?? '-',
        directory,
      ].map(String),
  );
  return tableOf(head, rows).toString();
}

/** Lists each directory's incarnation (its unique identity) and any damage to its log or state. */
function damageLines({ directories }: RecoveryPlan): string[] {
  return directories.flatMap(({ directory, incarnation, logDamage, stateDamage, stateMended }) =>
    [
      `incarnation ${incarnation ?? 'unknown'}`,
      logDamage && `its log is damaged and counts as lost, except for what can be read: ${logDamage}`,
      stateDamage && `its state is damaged: ${stateDamage}`,
      stateMended &&
        `its state is damaged, but intact at the slot shown here, without its history: ${stateMended}`,
    ].flatMap((line) => (line ? `${directory}: ${line}` : [])),
  );
}

function quorumText({ voters }: RecoveryPlan): string[] {
  if (voters === null) return ['no surviving replica knows the membership'];
  const { members, quorum, lost: lostVoterCount } = voters;
  const lostIds = members.filter(({ survived }) => !survived).map(({ replicaId }) => replicaId);
  const lostIdsText = lostVoterCount === 0 ? '' : `: ${lostIds.join(', ')}`;
  return [`${members.length} voters, ${quorum} must accept; ${lostVoterCount} lost${lostIdsText}`];
}

function chosenText({ knownThrough, provenThrough, knownWallMs, startFrom }: RecoveryPlan): string {
  const time = knownWallMs === null ? '' : ` (${timeOf(knownWallMs)})`;
  const provenText = provenThrough > knownThrough ? `, proven through ${provenThrough}` : '';
  const mostRecentText =
    startFrom === null
      ? ''
      : `; replica ${startFrom.replicaId ?? '?'} is the most up to date: ${startFrom.directory}`;
  return `known chosen through slot ${knownThrough}${time}${provenText}${mostRecentText}`;
}

/** A table of the slots after `knownThrough`. A slot's `verdict` says whether it is, may be, or is not chosen. */
function slotsTable({ slots }: RecoveryPlan): string[] {
  if (slots.length === 0) return ['no survivor has accepted anything above that slot'];
  const head = ['slot', 'verdict', 'kept', 'another value', 'ballot', 'held by', 'revisions', 'time', 'what'];
  const table = tableOf(head, slots.slice(0, SLOTS_SHOWN).map(slotCells));
  const omittedCount = slots.length - SLOTS_SHOWN;
  return [
    table.toString(),
    ...(omittedCount > 0 ? [`… and ${omittedCount} more slots; -o json lists all`] : []),
  ];
}

/**
 * One row of that table. `kept`: the recovered state includes the slot. `holders`: the voters that have its value.
 * `otherValuePossible`: a value that no survivor has may have been chosen instead.
 */
function slotCells(planned: PlannedSlot): string[] {
  const {
    slot,
    verdict,
    kept,
    unseen: otherValuePossible,
    acknowledged: mayBeAcknowledged,
    ballot,
    holders,
    quorum,
    revisions,
    value,
  } = planned;
  const contents = value === null ? '' : value.type === 'batch' ? commandsText(value.commands) : value.type;
  return [
    String(slot),
    mayBeAcknowledged ? verdict : `${verdict}, never acknowledged`,
    kept ? 'yes' : 'no',
    otherValuePossible ? 'POSSIBLE' : 'no',
    ballot ?? '-',
    ballot === null ? '-' : `${holders.join(',') || 'no voter'} (quorum ${quorum})`,
    // `revisions` is [before the slot, after the slot]. They are equal if the slot changed no key.
    revisions === null ? '-' : revisions[0] === revisions[1] ? 'none' : `${revisions[0] + 1}-${revisions[1]}`,
    timeOf(value?.wallMs) ?? '',
    contents,
  ];
}

function commandsText(commands: readonly DescribedCommand[]): string {
  const shown = commands.slice(0, COMMANDS_SHOWN).map((command) => {
    const { type, session, sequence, keys } = command;
    // A client's write is identified by its session and sequence number. Sequence 0 means that it has none.
    const operation = sequence === 0 ? '' : ` [${operationId(session, sequence)}]`;
    return `${type} ${keys.map(printable).join(' ')}${operation}`;
  });
  const omittedCount = commands.length - shown.length;
  return [...shown, ...(omittedCount > 0 ? [`… and ${omittedCount} more`] : [])].join('\n');
}

function recoveredText({ recovered, salvaged, nothingLost, skipped }: RecoveryPlan): string[] {
  if (recovered === null) return [];
  const { base, baseSlot, slot, revision, stateHash, contentHash } = recovered;
  const origin = base === null ? 'the logs alone' : `the state of ${base} at slot ${baseSlot}`;
  const from =
    salvaged === null ? `${origin}, and the logs through slot ${slot}` : `the intact part of ${origin}`;
  const lossOptions = nothingLost ? '' : `${skipOptions(skipped)} --accept-loss`;
  return [
    `recovered: ${from}: revision ${revision}, state ${stateHash}, contents ${contentHash}`,
    `next: kvctl recover apply --data NEW --peers 1=HOST:PORT,…${lossOptions} followed by the same directories`,
  ];
}

export function planJson(plan: RecoveryPlan): JsonFields {
  const { clusterId, alpha, nothingLost, voters, knownThrough, provenThrough, startFrom, recovered } = plan;
  return {
    cluster: clusterId,
    // The number of slots after which a membership change takes effect.
    alpha,
    nothingLost,
    directories: plan.directories.map(directoryJson),
    voters:
      voters === null
        ? null
        : voters.members.map(({ replicaId, ...rest }) => ({ replica: replicaId, ...rest })),
    quorum: voters?.quorum ?? null,
    lost: voters?.lost ?? null,
    knownThrough,
    knownTime: timeOf(plan.knownWallMs),
    provenThrough,
    slots: plan.slots.map(slotJson),
    mayBeMissing: rangeJson(plan.unseen),
    outOfReach: rangeJson(plan.outOfReach),
    safeThroughRevision: plan.safeThroughRevision,
    startFrom: startFrom && { directory: startFrom.directory, replica: startFrom.replicaId },
    recovered,
    salvaged: salvagedJson(plan),
    skipped: plan.skipped.map(skippedJson),
  };
}

/** The number of slots in a range, or null if it is unbounded. */
function countOf({ first, last }: SlotRange): number | null {
  return last === null ? null : last - first + 1;
}

function rangeJson(range: SlotRange | null): JsonFields | null {
  return range && { firstSlot: range.first, lastSlot: range.last, slots: countOf(range) };
}

function directoryJson(planned: PlannedDirectory): JsonFields {
  const { directory, replicaId, state, ...rest } = planned;
  const noState = { appliedThrough: null, revision: null, stateHash: null, contentHash: null, keys: null };
  return { directory, replica: replicaId, ...rest, ...(state ?? noState) };
}

function salvagedJson({ salvaged }: RecoveryPlan): JsonFields | null {
  if (salvaged === null) return null;
  const { lostKeys, ...rest } = salvaged;
  return { ...rest, lostKeys: lostKeys.map((key) => bytesField('key', key)) };
}

function slotJson(planned: PlannedSlot): JsonFields {
  const {
    slot,
    verdict,
    kept,
    unseen: otherValuePossible,
    acknowledged: mayBeAcknowledged,
    ballot,
    holders,
    quorum,
    lost: lostVoterCount,
    revisions,
    value,
  } = planned;
  return {
    slot,
    verdict,
    kept,
    otherPossible: otherValuePossible,
    acknowledgedPossible: mayBeAcknowledged,
    ballot,
    holders,
    quorum,
    lost: lostVoterCount,
    revisions: revisions && { after: revisions[0], through: revisions[1] },
    value: value?.type ?? null,
    time: timeOf(value?.wallMs),
    commands: value?.commands.map(commandJson) ?? [],
  };
}

function commandJson(command: DescribedCommand): JsonFields {
  const { type, session, sequence, idempotencyKey, principal, keys } = command;
  return {
    type,
    ...(session === 0 ? {} : { session }),
    ...(sequence === 0 ? {} : { operation: operationId(session, sequence) }),
    ...(idempotencyKey.length === 0 ? {} : bytesField('idempotencyKey', idempotencyKey)),
    ...(principal === '' ? {} : { principal }),
    keys: keys.map((key) => bytesField('key', key)),
  };
}
