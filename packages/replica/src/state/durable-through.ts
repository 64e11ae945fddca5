/** Computes how far this replica's durable data goes, which it reports to the leader. */
import type { Slot } from '@kvd/paxos';

/**
 * The last slot through which every value is on disk, in the state or in the log.
 *
 * A state that is not trusted does not count, whatever it reports. If the log continues where the state ends,
 * everything through the log's chosenThrough is on disk. Otherwise there is a gap, and only the state counts.
 */
export function durableThrough(
  isTrusted: boolean,
  state: { readonly durableThrough: Slot },
  log: { readonly chosenThrough: Slot; readonly truncatedThrough: Slot },
): Slot {
  const inState = isTrusted ? state.durableThrough : 0;
  return inState >= log.truncatedThrough ? log.chosenThrough : Math.min(inState, log.chosenThrough);
}
