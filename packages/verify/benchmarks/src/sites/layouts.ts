/** The sites of the `sites` benchmark, the round trips between them, and the ways to place replicas there. */

export const SITES = ['berlin', 'paris', 'boston'] as const;
export type Site = (typeof SITES)[number];

/** The leader preference. Every measurement begins with the leader at the first of these sites. */
export const PREFERRED_SITES = ['berlin', 'paris'] as const;
export const [MAIN_SITE] = PREFERRED_SITES;

export const ROUND_TRIP_MS: Readonly<Record<Site, Readonly<Record<Site, number>>>> = {
  berlin: { berlin: 1, paris: 30, boston: 80 },
  paris: { berlin: 30, paris: 1, boston: 150 },
  boston: { berlin: 80, paris: 150, boston: 1 },
};

export interface PlacedReplica {
  readonly site: Site;
  readonly role: 'voter' | 'learner' | 'witness';
}

export interface Layout {
  readonly title: string;
  /** In the order of their ids. The first is a voter at the main site. */
  readonly replicas: readonly PlacedReplica[];
}

const voter = (site: Site): PlacedReplica => ({ site, role: 'voter' });

export const LAYOUTS = {
  'three-sites': {
    title: '2 + 2 + 1',
    replicas: [voter('berlin'), voter('berlin'), voter('paris'), voter('paris'), voter('boston')],
  },
  witness: {
    title: 'two sites and a witness',
    replicas: [voter('berlin'), voter('paris'), { site: 'boston', role: 'witness' }],
  },
  learners: {
    title: 'one site with distant learners',
    replicas: [
      voter('berlin'),
      voter('berlin'),
      voter('berlin'),
      { site: 'paris', role: 'learner' },
      { site: 'boston', role: 'learner' },
    ],
  },
} as const satisfies Record<string, Layout>;

/** The network's share of a put: to the leader at the main site, and from there to its nearest majority. */
export function minimumLatencyMs({ replicas }: Layout, clientSite: Site): number {
  const fromLeader = ROUND_TRIP_MS[MAIN_SITE];
  const [, ...otherVoters] = replicas.filter(({ role }) => role !== 'learner');
  const voteMs = [0, ...otherVoters.map(({ site }) => fromLeader[site])].sort((a, b) => a - b);
  return fromLeader[clientSite] + (voteMs[voteMs.length >> 1] ?? 0);
}
