/** Judges the slots of a closed replica that its log does not record as chosen. */
import { analyzeLogs, checksumOfValue, evidenceOf, type InspectedLog } from '@kvd/log-core';
import type { Slot, SlotEntry } from '@kvd/paxos';
import type { JournalContents } from '../state/apply-journal.js';
import type { Head } from '../state/metadata.js';

export interface LogTail {
  /** The last slot that the log, the snapshot and the journal prove to be chosen. */
  readonly provenThrough: Slot;
  /** The entries after the log's chosen slots and the snapshot, up to the first gap. */
  readonly accepted: readonly SlotEntry[];
}

/** A recovery keeps a value that the survivor has only accepted, because it may have been chosen and acknowledged. */
export function tailOf(inspected: InspectedLog, snapshot: Head, journal: JournalContents): LogTail {
  const state = { appliedThrough: snapshot.slot, configurations: snapshot.configurations };
  // A replica applies only chosen values. The checksum shows that the log has that value, and not an earlier vote.
  const votes = inspected.accepted.map((entry) =>
    journal.chosen.get(entry.slot) === checksumOfValue(entry.value) ? { ...entry, chosen: true } : entry,
  );
  const { slots, keepThrough, provenThrough } = analyzeLogs([
    evidenceOf({ ...inspected, accepted: votes, state }),
  ]);
  const accepted = slots.flatMap(({ slot, entry }) => (entry !== null && slot <= keepThrough ? [entry] : []));
  return { provenThrough, accepted };
}
