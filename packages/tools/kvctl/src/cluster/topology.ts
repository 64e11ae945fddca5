/**
 * The topology of a local cluster: the site of each replica (--sites), and the simulated round trips between the sites
 * (--rtt). This file parses and validates both options. No I/O.
 */
import { whyInvalidSite } from '@kvd/store-protocol';
import { usage } from '../errors.js';

export interface Topology {
  /** The site of each initial member, in the order of their ids. */
  readonly sites: readonly string[];
  /** One for each pair of sites, sorted. Empty if no link is delayed. */
  readonly roundTrips: readonly RoundTrip[];
}

interface RoundTrip {
  /** Two different sites, sorted. */
  readonly between: readonly string[];
  readonly ms: number;
}

export const REPLICAS_MAX = 9;
const ROUND_TRIP_MS_MAX = 2_000;

/** The help texts of the options, for `kvctl cluster up` and `npm start`. */
export const SITES_HELP =
  'create replicas at these sites, at the first start, such as berlin=2,paris=2,boston=1';
export const RTT_HELP =
  'delay the links between the sites by these round trips in ms, such as berlin-paris=30 [no delay]';

/**
 * Parses --sites and --rtt. Returns undefined if neither is given.
 * @throws CliError usage
 */
export function parseTopology(sitesText?: string, rttText?: string): Topology | undefined {
  if (sitesText === undefined) {
    if (rttText !== undefined) throw usage('--rtt requires --sites');
    return undefined;
  }
  const sites = parseSites(sitesText);
  return { sites, roundTrips: rttText === undefined ? [] : parseRoundTrips(rttText, [...new Set(sites)]) };
}

/** The options that create this topology. */
export function topologyFlags({ sites, roundTrips }: Topology): string {
  const counts = [...new Set(sites)].map((name) => `${name}=${sites.filter((site) => site === name).length}`);
  const pairs = roundTrips.map(({ between, ms }) => `${between.join('-')}=${ms}`);
  return `--sites ${counts.join(',')}${pairs.length === 0 ? '' : ` --rtt ${pairs.join(',')}`}`;
}

/** The round trip between two sites. Within a site it is 0. */
export function roundTripMs({ roundTrips }: Topology, a: string, b: string): number {
  return roundTrips.find(({ between }) => between.join() === pairOf(a, b).join())?.ms ?? 0;
}

/**
 * Checks the --site of a replica that is added to a cluster.
 * @throws CliError usage
 */
export function checkSiteOfNewReplica(topology: Topology | undefined, site: string | undefined): void {
  if (topology === undefined) {
    if (site !== undefined) throw usage('--site: this cluster was created without --sites');
    return;
  }
  const names = [...new Set(topology.sites)].join(', ');
  if (site === undefined) throw usage(`this cluster has sites: choose one of ${names} with --site`);
  if (!topology.sites.includes(site)) throw usage(`--site: unknown site '${site}'; the sites are ${names}`);
}

/** True if a value from cluster.json is a topology for this many initial members. */
export function isTopology(value: unknown, replicas: number): value is Topology {
  const { sites, roundTrips } = (value ?? {}) as Partial<Topology>;
  return (
    Array.isArray(sites) &&
    sites.length === replicas &&
    sites.every((site) => typeof site === 'string') &&
    Array.isArray(roundTrips) &&
    roundTrips.every(({ between, ms }) => Array.isArray(between) && Number.isFinite(ms))
  );
}

function parseSites(text: string): string[] {
  const sites: string[] = [];
  for (const item of text.split(',')) {
    const [, name, countText] = /^(.*)=(\d+)$/.exec(item) ?? [];
    if (name === undefined) throw usage(`--sites: '${item}' is not SITE=REPLICAS, such as berlin=2`);
    const reason = whyInvalidSite(name);
    if (reason !== '') throw usage(`--sites: invalid site '${name}': ${reason}`);
    if (sites.includes(name)) throw usage(`--sites: ${name} is listed twice`);
    const count = Number(countText);
    if (count === 0) throw usage(`--sites: ${name} needs at least one replica`);
    if (sites.length + count > REPLICAS_MAX)
      throw usage(`--sites: a local cluster has at most ${REPLICAS_MAX} replicas`);
    sites.push(...Array.from({ length: count }, () => name));
  }
  return sites;
}

function parseRoundTrips(text: string, names: readonly string[]): RoundTrip[] {
  const msByPair = new Map<string, number>();
  for (const item of text.split(',')) {
    const [, pairText, msText] = /^(.*)=(\d+(?:\.\d+)?)$/.exec(item) ?? [];
    if (pairText === undefined) throw usage(`--rtt: '${item}' is not SITE-SITE=MS, such as berlin-paris=30`);
    const pair = parsePair(pairText, names);
    if (msByPair.has(pair.join())) throw usage(`--rtt: ${pair.join(' and ')} are listed twice`);
    if (Number(msText) > ROUND_TRIP_MS_MAX)
      throw usage(`--rtt: '${item}' exceeds the maximum of ${ROUND_TRIP_MS_MAX} ms`);
    msByPair.set(pair.join(), Number(msText));
  }
  return pairsOf(names).map((between) => {
    const ms = msByPair.get(between.join());
    if (ms === undefined) throw usage(`--rtt: the round trip ${between.join('-')} is missing`);
    return { between, ms };
  });
}

/** Site names may contain '-', so the text is compared with every pair instead of being split. */
function parsePair(text: string, names: readonly string[]): readonly string[] {
  const [pair, otherPair] = pairsOf(names).filter(([a, b]) => text === `${a}-${b}` || text === `${b}-${a}`);
  if (pair === undefined)
    throw usage(`--rtt: '${text}' does not name two different sites; the sites are ${names.join(', ')}`);
  if (otherPair !== undefined)
    throw usage(
      `--rtt: '${text}' can mean ${pair.join(' and ')}, or ${otherPair.join(' and ')}: ` +
        'write the two sites in the other order, or rename one',
    );
  return pair;
}

function pairsOf(names: readonly string[]): string[][] {
  const sorted = names.toSorted();
  return sorted.flatMap((a, index) => sorted.slice(index + 1).map((b) => [a, b]));
}

function pairOf(a: string, b: string): string[] {
  return [a, b].sort();
}
