/**
 * Sites: the data centers or availability zones that members are labeled with (docs/guide/SIZING.md). This file validates
 * their names, and evaluates a layout: whether the cluster survives the loss of each site, and how long a write takes
 * from each site. No I/O.
 */
import type { ReplicaId } from './identifiers.js';

/** Limit for the name of a site. */
export const SITE_BYTES_MAX = 63;

const SITE_NAME = /^[A-Za-z0-9][A-Za-z0-9._-]*$/;

/** Why the text cannot be the name of a site, or '' if it can. */
export function whyInvalidSite(name: string): string {
  if (name === 'none') return "'none' is reserved for clearing the leader preference";
  if (SITE_NAME.test(name) && name.length <= SITE_BYTES_MAX) return '';
  return `a site name has 1 to ${SITE_BYTES_MAX} letters, digits, '.', '_' and '-', and begins with a letter or a digit`;
}

export interface SiteReport {
  readonly name: string;
  readonly members: readonly ReplicaId[];
  /** How many of the members vote, including witnesses. */
  readonly voters: number;
  /** True if the other sites can elect a leader and accept writes without this one, and lose no acknowledged write. */
  readonly survivesLoss: boolean;
  /** The measured round trip to each site, in ms. Sites without a measurement are left out. */
  readonly roundTripMs: Readonly<Record<string, number>>;
}

/** The predicted latency of a put or a linearizable get while the leader is at one site. */
export interface LatencyPrediction {
  readonly leaderSite: string;
  /** For a client at each site, in ms. Sites without a measurement are left out. */
  readonly putMs: Readonly<Record<string, number>>;
}

export interface SiteLayout {
  /** Sorted by name. */
  readonly sites: readonly SiteReport[];
  /** One for each site that has a voter that could lead, and from which a quorum can be reached now. */
  readonly predictions: readonly LatencyPrediction[];
  /** The leader site with the lowest mean latency over all sites. Empty if there is no prediction. */
  readonly bestLeaderSite: string;
  /** What is risky about the layout, in words. */
  readonly warnings: readonly string[];
}

export interface PlacedMember {
  readonly id: ReplicaId;
  readonly role: 'voter' | 'learner' | 'witness';
  /** Empty if the member has no site. */
  readonly site: string;
  /** The latency of a synced write on the member. */
  readonly syncMs: number;
}

export interface LayoutInput {
  readonly members: readonly PlacedMember[];
  /** The sizes of the quorums of phase 2 and phase 1. */
  readonly acceptQuorum: number;
  readonly prepareQuorum: number;
  readonly preferredSites: readonly string[];
  /** The round trip between two different members, or null if there is no recent measurement. */
  readonly roundTripMs: (a: ReplicaId, b: ReplicaId) => number | null;
}

/** Evaluates a layout. Returns null if no member has a site. */
export function describeLayout(input: LayoutInput): SiteLayout | null {
  const names = [...new Set(input.members.map(({ site }) => site))].filter((site) => site !== '').sort();
  if (names.length === 0) return null;
  const sites = names.map((name) => describeSite(name, names, input));
  const predictions = names.flatMap((name) => predictionFor(name, names, input) ?? []);
  const bestLeaderSite = fastestOf(predictions)?.leaderSite ?? '';
  return { sites, predictions, bestLeaderSite, warnings: warningsOf(sites, input) };
}

function describeSite(name: string, names: readonly string[], input: LayoutInput): SiteReport {
  const members = membersAt(name, input);
  const remaining = input.members.filter((member) => votes(member) && member.site !== name);
  return {
    name,
    members: members.map(({ id }) => id),
    voters: members.filter(votes).length,
    // A phase-1 quorum finds every chosen value. It includes a voter with data, since witnesses alone are no quorum.
    survivesLoss: remaining.length >= Math.max(input.acceptQuorum, input.prepareQuorum),
    roundTripMs: bySite(names, (other) => shortestRoundTripMs(members, membersAt(other, input), input)),
  };
}

/**
 * A write travels from the client to the leader and back. In between, the leader waits for the slowest member of its
 * fastest quorum: one round trip, and that member's disk. The members at a site stand in for its clients.
 */
function predictionFor(
  leaderSite: string,
  names: readonly string[],
  input: LayoutInput,
): LatencyPrediction | null {
  const candidates = membersAt(leaderSite, input).filter(({ role }) => role === 'voter');
  const predictions = candidates.flatMap((leader) => {
    const quorumMs = quorumLatencyMs(leader, input);
    if (quorumMs === null) return [];
    const putMs = bySite(names, (site) => {
      const clientMs = shortestRoundTripMs([leader], membersAt(site, input), input);
      return clientMs === null ? null : clientMs + quorumMs;
    });
    return [{ leaderSite, putMs }];
  });
  return fastestOf(predictions) ?? null;
}

/** How long the leader waits for the votes of a quorum, or null if too few voters have a measurement. */
function quorumLatencyMs(
  leader: PlacedMember,
  { members, acceptQuorum, roundTripMs }: LayoutInput,
): number | null {
  const voteMs = members.filter(votes).flatMap(({ id, syncMs }) => {
    const networkMs = id === leader.id ? 0 : roundTripMs(leader.id, id);
    return networkMs === null ? [] : [networkMs + syncMs];
  });
  return voteMs.sort((a, b) => a - b)[acceptQuorum - 1] ?? null;
}

/** The shortest round trip between the two groups. Within a site that has no second member to measure, it is 0. */
function shortestRoundTripMs(
  from: readonly PlacedMember[],
  to: readonly PlacedMember[],
  { roundTripMs }: LayoutInput,
): number | null {
  const measured = from.flatMap((a) =>
    to.flatMap((b) => (a.id === b.id ? null : roundTripMs(a.id, b.id)) ?? []),
  );
  if (measured.length > 0) return Math.min(...measured);
  return from[0]?.site === to[0]?.site ? 0 : null;
}

/** The prediction with the lowest mean latency, among those that cover the most sites. */
function fastestOf(predictions: readonly LatencyPrediction[]): LatencyPrediction | undefined {
  const siteCount = ({ putMs }: LatencyPrediction): number => Object.keys(putMs).length;
  const totalMs = ({ putMs }: LatencyPrediction): number =>
    Object.values(putMs).reduce((sum, ms) => sum + ms, 0);
  return predictions.toSorted((a, b) => siteCount(b) - siteCount(a) || totalMs(a) - totalMs(b))[0];
}

function warningsOf(sites: readonly SiteReport[], input: LayoutInput): string[] {
  const voters = input.members.filter(votes);
  const needed = Math.max(input.acceptQuorum, input.prepareQuorum);
  const critical = sites
    .filter(({ survivesLoss }) => !survivesLoss)
    .map(
      (site) =>
        `the cluster does not survive the loss of site ${site.name}: ` +
        `it has ${site.voters} of the ${voters.length} votes, and ${needed} ${needed === 1 ? 'is' : 'are'} needed`,
    );
  const unlabeled = voters
    .filter(({ site }) => site === '')
    .map(
      ({ id }) => `replica ${id} has no site, so it is assumed to fail independently: start it with a site`,
    );
  const unusable = input.preferredSites
    .filter((site) => !membersAt(site, input).some(({ role }) => role === 'voter'))
    .map((site) => `the preferred site ${site} has no voter that could lead`);
  return [...critical, ...unlabeled, ...unusable];
}

/** A table of durations by site name, rounded to a tenth of a ms. */
function bySite(names: readonly string[], msOf: (site: string) => number | null): Record<string, number> {
  const entries = names.flatMap((name) => {
    const ms = msOf(name);
    return ms === null ? [] : [[name, Math.round(ms * 10) / 10] as const];
  });
  return Object.fromEntries(entries);
}

function membersAt(site: string, { members }: LayoutInput): PlacedMember[] {
  return members.filter((member) => member.site === site);
}

function votes({ role }: PlacedMember): boolean {
  return role !== 'learner';
}
