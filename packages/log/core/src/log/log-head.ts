/**
 * Describes the base of this replica's log (where it starts), for a lagging witness. A witness votes but keeps no
 * state, so instead of installing a snapshot it skips to the first slot that the sender's log still has (rule
 * W2 of MEMBERSHIP.md).
 */
import type { ConfigurationAt, ConfigurationSequence, Slot } from '@kvd/paxos';

export interface LogBase {
  /** The log is truncated through this slot. */
  readonly slot: Slot;
  /** The configurations (member lists) that were chosen through `slot`. */
  readonly configurations: readonly ConfigurationAt[];
}

/**
 * The base of this replica's log, or null if a witness must not skip to it.
 *
 * Rule: a witness may skip only slots that every data voter (a voter that is not a witness) has on disk (W1). That
 *   holds after an ordinary log truncation. A truncation caused by installing a snapshot shows only that we have them,
 *   so the slot must then be at most `heldThrough`, the last one that all data voters are known to have.
 * Rule: like an ordinary truncation, it must also be at least alpha slots behind our chosenThrough.
 * Why: a configuration that we have not learned may add a data voter that `heldThrough` has not counted. By W3, that voter
 *   has only the slots up to alpha before that configuration.
 */
export function logBaseOf(
  log: { readonly truncatedThrough: Slot; readonly installedThrough: Slot; readonly chosenThrough: Slot },
  sequence: Pick<ConfigurationSequence, 'all' | 'alpha'>,
  heldThrough: Slot,
): LogBase | null {
  const { truncatedThrough: slot, installedThrough } = log;
  const isHeldByAll =
    slot > installedThrough || slot <= Math.min(heldThrough, log.chosenThrough - sequence.alpha);
  if (slot === 0 || !isHeldByAll) return null;
  const configurations = sequence.all.filter((entry) => entry.slot <= slot);
  const [first] = configurations;
  // The configuration that governs the next slot must be among them. A configuration takes effect `alpha` slots after
  // its own slot. The initial one (`replaces === 0`) is in effect from the start.
  const isComplete =
    first !== undefined && (first.slot <= slot + 1 - sequence.alpha || first.configuration.replaces === 0);
  return isComplete ? { slot, configurations } : null;
}
