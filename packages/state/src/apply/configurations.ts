/**
 * The membership configurations that a state retains (S9): the one in effect for the next slot, and all later ones.
 *
 * A configuration chosen in slot s takes effect at slot s + alpha. Rule numbers such as S9 refer to PROTOCOL.md.
 */
import { type Configuration, type ConfigurationAt, clusterVersionOf, type Slot } from '@kvd/paxos';

/** Adds the configuration chosen in `slot`. One that does not replace the latest is a no-op (S11). */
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
