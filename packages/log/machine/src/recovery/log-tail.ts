/** Judges the slots of a closed replica that its log does not record as chosen. */
import { analyzeLogs, checksumOfValue, evidenceOf, type InspectedLog } from '@kvd/log-core';
import {
  type Configuration,
  ConfigurationSequence,
  type Identity,
  isPhase2Quorum,
  type Slot,
  type SlotEntry,
  ZERO_BALLOT,
} from '@kvd/paxos';
import type { JournalContents } from '../outcomes/apply-journal.js';
import type { Head } from '../metadata/metadata.js';

export interface LogTail {
  /** The last slot that the log, the snapshot and the journal prove to be chosen. */
  readonly provenThrough: Slot;
  /** The entries after the log's chosen slots and the snapshot, up to the first missing slot. */
  readonly accepted: readonly SlotEntry[];
  /** How many of them are proven to be chosen, or have the votes of a quorum. The others may have lost to other values. */
  readonly decided: number;
}

/** A recovery keeps a value that the survivor has only accepted, because it may have been chosen and acknowledged. */
export function tailOf(inspected: InspectedLog, snapshot: Head, journal: JournalContents): LogTail {
  const state = { appliedThrough: snapshot.slot, configurations: snapshot.configurations };
  const { slots, keepThrough, provenThrough, configurations } = analyzeLogs([
    evidenceOf({ ...inspected, accepted: withChosen(inspected.accepted, journal), state }),
  ]);
  const accepted = slots.flatMap(({ slot, entry }) => (entry !== null && slot <= keepThrough ? [entry] : []));
  const sequence = new ConfigurationSequence(configurations);
  const firstOpen = accepted.findIndex(
    (entry) =>
      entry.slot > provenThrough &&
      !entry.chosen &&
      !hasQuorum(entry, inspected.identity, sequence.at(entry.slot)),
  );
  return { provenThrough, accepted, decided: firstOpen < 0 ? accepted.length : firstOpen };
}

/** A replica applies only chosen values. A checksum shows that the log has that value, and not an earlier vote. */
function withChosen(votes: readonly SlotEntry[], { chosen }: JournalContents): readonly SlotEntry[] {
  const entries = new Map(votes.map((entry) => [entry.slot, entry]));
  for (const [slot, known] of chosen) {
    const vote = entries.get(slot);
    if (typeof known !== 'number')
      entries.set(slot, { slot, ballot: ZERO_BALLOT, value: known, chosen: true });
    else if (vote !== undefined && checksumOfValue(vote.value) === known)
      entries.set(slot, { ...vote, chosen: true });
  }
  return [...entries.values()];
}

/** Counts the survivor's vote, and that of the leader, which votes for each value as it proposes it. */
function hasQuorum(
  { ballot }: SlotEntry,
  survivor: Identity | null,
  configuration: Configuration | null,
): boolean {
  if (survivor === null || configuration === null) return false;
  const votes = new Map([survivor, ballot].map(({ replicaId, incarnation }) => [replicaId, incarnation]));
  return isPhase2Quorum(configuration, votes);
}
