/**
 * Maintains the list of membership configurations that the state machine stores: the one in effect for the next slot,
 * and all later ones. The state must keep them because the log slots that chose them may be truncated (safety rule S9
 * in PROTOCOL.md).
 *
 * A configuration chosen in slot s takes effect at slot s + alpha, as in Lamport's Multi-Paxos. Each configuration also
 * sets the cluster version: the feature level that all members support.
 */
import { type Configuration, type ConfigurationAt, clusterVersionOf, type Slot } from '@kvd/paxos';

/**
 * Adds the configuration chosen in `slot`. Its `replaces` is the slot of the configuration that it was derived from. If
 * that is no longer the latest one, the change is a no-op (safety rule S11: the voters of a slot are known in advance).
 */
export function addConfiguration(
  list: readonly ConfigurationAt[],
  slot: Slot,
  configuration: Configuration,
): readonly ConfigurationAt[] {
  const latest = list.at(-1)?.slot ?? 0;
  return configuration.replaces === latest ? [...list, { slot, configuration }] : list;
}

/** Returns the cluster version in effect at `slot`. The list may be from before or after that slot was applied. */
export function clusterVersionAt(list: readonly ConfigurationAt[], slot: Slot): number {
  const alpha = list[0]?.configuration.alpha ?? 1;
  const inEffect = list.findLast((each) => each.slot <= slot - alpha) ?? list[0];
  return clusterVersionOf(inEffect?.configuration);
}

/** Removes configurations that no slot after `appliedThrough` needs. */
export function trimConfigurations(
  list: readonly ConfigurationAt[],
  appliedThrough: Slot,
): readonly ConfigurationAt[] {
  if (list.length < 2) return list;
  const alpha = list[0]?.configuration.alpha ?? 1;
  // The configuration in effect for slot s is the last one chosen at or below s - alpha.
  const inEffect = list.findLastIndex(({ slot }) => slot <= appliedThrough + 1 - alpha);
  return inEffect > 0 ? list.slice(inEffect) : list;
}
