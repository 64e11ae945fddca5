/** Computes how far this replica's durable data goes, which it reports to the leader. */
import type { Slot } from '@kvd/paxos';

/**
 * The last slot through which every chosen value is on disk, in the state (the applied data) or in the log.
 *
 * If the log continues where the state ends, everything through the log's chosenThrough is on disk. If the log was
 * truncated beyond the end of the state, slots are missing in between, and only the state counts. The same holds for a state that
 * cannot continue from the log, so that such a replica is not readmitted or promoted before it has a snapshot.
 * @param isTrusted false if the state has failed or diverged. Such a state counts as empty, whatever it reports.
 */
export function durableThrough(
  isTrusted: boolean,
  state: { readonly durableThrough: Slot; readonly needsPeerSnapshot?: boolean },
  log: { readonly chosenThrough: Slot; readonly truncatedThrough: Slot },
): Slot {
  const inState = isTrusted ? state.durableThrough : 0;
  const continuesInLog = inState >= log.truncatedThrough && state.needsPeerSnapshot !== true;
  return continuesInLog ? log.chosenThrough : Math.min(inState, log.chosenThrough);
}
