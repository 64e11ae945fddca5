/**
 * The start of a log, for a lagging witness. A witness keeps no state, so instead of installing a snapshot it skips to
 * the first slot that the log still has. (W2)
 */
import type { ConfigurationAt, ConfigurationHistory, Slot } from '@kvd/paxos';

export interface LogHead {
  /** The log is truncated through this slot. */
  readonly slot: Slot;
  readonly configurations: readonly ConfigurationAt[];
}

/**
 * The head of this replica's log, or null if a witness must not skip to it.
 *
 * Rule: every data voter holds what was truncated behind our own state (W1). A truncation caused by a snapshot shows
 *   only that we hold it. In that case, the slot must be one that all of them hold.
 */
export function logHeadOf(
  log: { readonly truncatedThrough: Slot; readonly installedThrough: Slot },
  history: Pick<ConfigurationHistory, 'all' | 'alpha'>,
  heldThrough: Slot,
): LogHead | null {
  const { truncatedThrough: slot, installedThrough } = log;
  if (slot === 0 || (slot <= installedThrough && slot > heldThrough)) return null;
  const configurations = history.all.filter((entry) => entry.slot <= slot);
  const [first] = configurations;
  // The configuration that governs the next slot must be among them.
  const isComplete =
    first !== undefined && (first.slot <= slot + 1 - history.alpha || first.configuration.replaces === 0);
  return isComplete ? { slot, configurations } : null;
}
