/**
 * Referrals: a witness, which votes but keeps no state, points a lagging replica to the members that do, by
 * sending it the latest configuration (MEMBERSHIP.md, "Removal"). A replica that returns after many changes may know no
 * member other than a witness, which cannot bring it up to date.
 */
import type { Chosen, ChosenEntry, Configuration } from '@kvd/paxos';
import type { ProgressReport } from '../wire/peer-messages.js';
import type { MembershipDependencies } from './dependencies.js';

/**
 * A witness's response to a report, or null if there is none.
 *
 * Rule: send the latest configuration if the reporter lacks it, needs slots that are truncated here, and is not
 *   connected to any member that has a state.
 * Why safe: it is on our disk as chosen, so any replica may learn it (S4). Only the leader decides whether the reporter
 *   was removed.
 */
export function referralFor(
  { hears, durableThrough }: ProgressReport,
  deps: Pick<MembershipDependencies, 'node' | 'logDriver' | 'durableThrough'>,
): Chosen | null {
  const { node, logDriver } = deps;
  const { latest } = node.configurations;
  if (!latest || latest.slot > deps.durableThrough()) return null;
  const { slot, configuration } = latest;
  if (durableThrough >= Math.min(slot, logDriver.truncatedThrough)) return null;
  // `hears` lists the replicas that the reporter is connected to.
  const connected = new Set(hears.map(({ incarnation }) => incarnation));
  const { members } = configuration;
  if (members.some(({ role, incarnation }) => role !== 'witness' && connected.has(incarnation))) return null;
  const entries = [{ slot, value: { type: 'configuration', configuration } }] as const;
  return { type: 'chosen', entries, chosenThrough: node.chosenThrough };
}

/** The configuration that we are referred to, or null if there is none or our own log has it. */
export function referralIn(entries: readonly ChosenEntry[], chosenThrough: number): Configuration | null {
  for (const { slot, value } of entries)
    if (slot > chosenThrough && value.type === 'configuration') return value.configuration;
  return null;
}
