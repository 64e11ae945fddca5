/**
 * Extends the plan of a random simulator run (plan.ts) with stale reads that have bounds, with sites and a leader
 * preference, and with upgrades that are held. Scenarios use the same building blocks.
 */
import { Random, times } from '../run/random.js';
import { memberChange, sortedByTime } from './fault-random.js';
import type { ClientPlan, Fault, Plan, PlannedOperation, SitePlan } from './plan.js';

/**
 * Only seeds from here on are extended. Lower seeds keep their plans, because tests record some of them as having
 * exposed a bug.
 */
export const EXTENDED_SEEDS_FROM = 2 ** 32;
const SITES_PROBABILITY = 0.5;
const HELD_UPGRADE_PROBABILITY = 0.15;
const SITE_NAMES = ['berlin', 'paris', 'boston'] as const;
/** The round trips between the sites above, in ms. */
const ROUND_TRIPS_MS = [
  [0, 30, 80],
  [30, 0, 150],
  [80, 150, 0],
] as const;
/** The round trips above suit this election timeout, which is kvd's default. */
const DEFAULT_ELECTION_TIMEOUT_MS = 400;
/** The number of stale reads in a run. */
const STALE_READS = 80;

export function withSitesAndBounds(basePlan: Plan): Plan {
  if (basePlan.seed < EXTENDED_SEEDS_FROM) return basePlan;
  const random = new Random(basePlan.seed, 'sites');
  const upgraded = random.chance(HELD_UPGRADE_PROBABILITY) ? withHeldUpgrade(random, basePlan) : basePlan;
  const plan = random.chance(SITES_PROBABILITY) ? withSites(random, upgraded) : upgraded;
  return withStaleReads(random, plan);
}

/** Places machine N at the site with the index `placement[N - 1]`. `scale` multiplies all round trips. */
export function sitesOf(placement: readonly number[], holdDownMs: number, scale = 1): SitePlan {
  return {
    names: SITE_NAMES,
    placement,
    roundTripsMs: ROUND_TRIPS_MS.map((row) => row.map((ms) => ms * scale)),
    holdDownMs,
  };
}

/** The ids of the machines at the site with this index. */
export function machinesAt({ placement }: SitePlan, site: number): number[] {
  return placement.flatMap((placed, i) => (placed === site ? i + 1 : []));
}

/** Partitions a site from all others. If `isDetected` is false, it is a black hole in which no connection closes. */
export function loseSite(
  sites: SitePlan,
  site: number,
  { atMs, forMs, isDetected }: { atMs: number; forMs: number; isDetected: boolean },
): Fault {
  return { kind: 'partition', isolated: machinesAt(sites, site), oneWay: false, isDetected, forMs, atMs };
}

/**
 * One client for each machine, which reads only there. A client that moves between replicas soon sees a recent
 * revision, and that bound on its reads would hide a violation of the staleness bound.
 */
export function localReaders({ replicas, spares, electionTimeoutMs }: Plan): ClientPlan[] {
  return times(replicas + spares, (i) => ({
    session: false,
    concurrency: 8,
    attemptMs: electionTimeoutMs,
    deadlineMs: electionTimeoutMs,
    backoffMs: electionTimeoutMs / 10,
    hedging: 0,
    responseDelayMs: 0,
    stickiness: 1,
    replicas: [i + 1],
  }));
}

/** Adds stale reads, most of them while a fault is active or just after it. Local readers send half of them. */
function withStaleReads(random: Random, plan: Plan): Plan {
  const { faults, electionTimeoutMs, faultsEndMs, clients, keys } = plan;
  const readers = localReaders(plan);
  const drawTimeMs = (): number => {
    if (faults.length === 0 || random.chance(0.3)) return random.between(0, faultsEndMs);
    const fault = random.pick(faults);
    const atMs = fault.atMs + ('forMs' in fault && random.chance(0.5) ? fault.forMs : 0);
    return Math.min(atMs + random.between(0, 3) * electionTimeoutMs, faultsEndMs);
  };
  const reads = times(STALE_READS, (i): PlannedOperation => {
    const isLocal = i % 2 === 0;
    return {
      atMs: drawTimeMs(),
      client: isLocal
        ? clients.length + random.integer(0, readers.length - 1)
        : random.integer(0, clients.length - 1),
      kind: !isLocal && random.chance(0.4) ? 'put-then-stale-get' : 'stale-get',
      key: random.integer(0, keys - 1),
      span: 1,
      valueBytes: 0,
      ...((isLocal || random.chance(0.4)) && {
        maxStalenessMs: Math.round(electionTimeoutMs * random.pick([0.1, 0.7, 1, 1.5, 4])),
      }),
    };
  });
  return {
    ...plan,
    hasSteadyClocks: true,
    clients: [...clients, ...readers],
    operations: sortedByTime([...plan.operations, ...reads]),
  };
}

/** Spreads the machines over two or three sites, sets a leader preference once or more, and may lose whole sites. */
function withSites(random: Random, plan: Plan): Plan {
  const { replicas, spares, electionTimeoutMs, faultsEndMs, upgradedMs = [] } = plan;
  const siteCount = random.pick([2, 3, 3]);
  const scale = random.pick([0.1, 0.3, 1]) * Math.min(1, electionTimeoutMs / DEFAULT_ELECTION_TIMEOUT_MS);
  const sites = sitesOf(
    times(replicas + spares, () => random.integer(0, siteCount - 1)),
    Math.round(electionTimeoutMs * random.pick([0.5, 2, 6])),
    scale,
  );
  const used = SITE_NAMES.filter((_, site) => sites.placement.includes(site));
  // The first preference comes early, so that most faults find it in force. A later one may also clear it.
  const firstMs = Math.max(0, ...upgradedMs) + random.between(0.02, 0.1) * faultsEndMs;
  const preferences = times(random.pick([1, 1, 2, 3]), (i) =>
    memberChange(i === 0 ? firstMs : random.between(firstMs, 0.9 * faultsEndMs), {
      type: 'prefer-leader',
      sites: random.sample(used, random.integer(i === 0 ? 1 : 0, used.length)),
    }),
  );
  const losses = times(random.pick([0, 1, 2]), () =>
    loseSite(sites, random.pick(sites.placement), {
      atMs: random.between(0.1, 0.9) * faultsEndMs,
      forMs: electionTimeoutMs * random.between(1, 8),
      isDetected: random.chance(0.5),
    }),
  );
  return {
    ...plan,
    sites,
    // Recording the sites and setting the preference are configuration changes, each of which fills alpha slots.
    alpha: Math.min(plan.alpha, 32),
    faults: sortedByTime([...plan.faults, ...preferences, ...losses]),
  };
}

/** Starts on the old release, upgrades each initial member with --hold-upgrade, and then finalizes the upgrade. */
function withHeldUpgrade(random: Random, plan: Plan): Plan {
  const { replicas, faultsEndMs, electionTimeoutMs } = plan;
  const upgradedMs = times(replicas, () => random.between(0.1, 0.4) * faultsEndMs);
  const restarts = upgradedMs.map(
    (atMs, i): Fault => ({ kind: 'stop', replica: i + 1, downMs: electionTimeoutMs, atMs }),
  );
  const finalization = memberChange(random.between(0.35, 0.7) * faultsEndMs, { type: 'finalize-upgrade' });
  return {
    ...plan,
    upgradedMs,
    holdsUpgrade: true,
    faults: sortedByTime([...plan.faults, ...restarts, finalization]),
  };
}
