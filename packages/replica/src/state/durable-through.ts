/** Computes how far this replica's durable data goes, which it reports to the leader. */
import type { Slot } from '@kvd/paxos';

/**
 * The last slot through which every value is on disk, in the state or in the log.
 *
 * A state that is not trusted does not count, whatever it reports. The log alone is enough if nothing that the state
 * lacks was truncated from it.
 */
export function durableThrough(
  isTrusted: boolean,
  state: { readonly durableThrough: Slot },
  log: { readonly chosenThrough: Slot; readonly truncatedThrough: Slot },
): Slot {
  const inState = isTrusted ? state.durableThrough : 0;
  return inState >= log.truncatedThrough ? log.chosenThrough : Math.min(inState, log.chosenThrough);
}
