/**
 * Formats the sites of a cluster for `kvctl member` and `kvctl status`: the layout with its round trips, the leader
 * preference, and the predicted latencies. Each function returns lines, and none for a cluster without sites. No I/O.
 */
import type { MembersReport, SiteLayout } from '@kvd/store-protocol';
import { tableOf } from '../io/fitted-table.js';

type Moment = 'now' | 'after the change';

/** Where the leader is, and where it should be. */
export interface LeaderPlacement {
  /** Best first. */
  readonly preferredSites: readonly string[];
  /** 0 if there is no leader. */
  readonly leader: number;
  /** Empty if the leader has no site. */
  readonly leaderSite: string;
  readonly leaderPinned: boolean;
}

export function leaderPlacementOf(report: MembersReport): LeaderPlacement {
  const { preferredSites = [], leader, leaderPinned = false, members } = report;
  const leaderSite = members.find(({ id }) => id === leader)?.site ?? '';
  return { preferredSites, leader, leaderSite, leaderPinned };
}

/** A table with a row for each site: its members, whether the cluster survives its loss, and its round trips. */
export function layoutLines(layout: SiteLayout | undefined, when: Moment = 'now'): string[] {
  if (layout === undefined) return [];
  const names = layout.sites.map(({ name }) => name);
  const rows = layout.sites.map(({ name, members, voters, survivesLoss, roundTripMs }) => [
    name,
    members.join(', '),
    String(voters),
    survivesLoss ? 'yes' : 'NO',
    ...durationCells(names, roundTripMs),
  ]);
  const head = ['site', 'replicas', 'votes', 'survives loss', ...names.map((name) => `to ${name}`)];
  return [
    when === 'now' ? 'sites and round trips:' : `sites and round trips ${when}:`,
    tableOf(head, rows).toString(),
  ];
}

export function layoutWarningLines(layout: SiteLayout | undefined): string[] {
  return (layout?.warnings ?? []).map((warning) => `warning: ${warning}`);
}

/** The preference in the form in which `kvctl member prefer-leader` accepts it. */
export function preferenceText(sites: readonly string[]): string {
  return sites.join(',') || 'none';
}

export function leaderPlacementLines(placement: LeaderPlacement): string[] {
  const { preferredSites, leader, leaderSite, leaderPinned } = placement;
  if (preferredSites.length === 0 && leaderSite === '') return [];
  const location = leaderSite === '' ? '' : `; the leader, replica ${leader}, is at ${leaderSite}`;
  const preference = `leader preference: ${preferenceText(preferredSites)}${location}`;
  return leaderPinned ? [preference, pinnedLeaderText(placement)] : [preference];
}

export function pinnedLeaderText({ leader, preferredSites }: LeaderPlacement): string {
  return `replica ${leader} is pinned as the leader by move-leader; to release it: kvctl member prefer-leader ${preferenceText(preferredSites)}`;
}

/** A table with a row for each possible leader site, and a column for the clients at each site. */
export function predictionLines(layout: SiteLayout | undefined, when: Moment): string[] {
  if (layout === undefined) return [];
  const title = `predicted put latency ${when}`;
  if (layout.predictions.length === 0)
    return [`${title}: unknown, because the round trips to a quorum have not been measured`];
  const names = layout.sites.map(({ name }) => name);
  const head = ['leader at', ...names.map((name) => `client at ${name}`)];
  const rows = layout.predictions.map(({ leaderSite, putMs }) => [
    leaderSite,
    ...durationCells(names, putMs),
  ]);
  return [`${title}:`, tableOf(head, rows).toString(), `best leader site ${when}: ${layout.bestLeaderSite}`];
}

/** `?` stands for a duration that has not been measured. */
export function durationText(ms: number | null | undefined): string {
  return typeof ms === 'number' ? `${ms.toFixed(1)} ms` : '?';
}

function durationCells(sites: readonly string[], msBySite: Readonly<Record<string, number>>): string[] {
  return sites.map((site) => durationText(msBySite[site]));
}
