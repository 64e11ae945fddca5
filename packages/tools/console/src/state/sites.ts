/**
 * The sites of the cluster, derived from the statuses in cluster.ts. Every replica reports the whole layout, except for
 * one that runs a release without sites.
 */
import { computed } from '@preact/signals';
import type { ReplicaStatus, SiteLayout } from '../api/types.js';
import { endpointId, replicas } from './cluster.js';

/** The statuses of the replicas that are reporting, the endpoint's first. */
const currentStatuses = computed<readonly ReplicaStatus[]>(() =>
  [...replicas.value.values()]
    .flatMap(({ silent, lastEvent }) => (silent ? [] : (lastEvent.status ?? [])))
    .sort((a, b) => Number(b.id === endpointId.value) - Number(a.id === endpointId.value)),
);

/** The status that the sites are read from. The leader's is preferred, because it has the latest configuration. */
const source = computed<ReplicaStatus | undefined>(() => {
  const candidates = currentStatuses.value.filter((status) => status.layout !== undefined);
  return candidates.find(({ role }) => role === 'leader') ?? candidates[0];
});

/** Null in a cluster without sites. */
export const layout = computed<SiteLayout | null>(() => source.value?.layout ?? null);

/** The sites at which the leader should be, best first. */
export const preferredSites = computed<readonly string[]>(() => source.value?.preferredSites ?? []);

/** The site of the leader. Empty if there is no leader, or if it has no site. */
export const leaderSite = computed<string>(() => siteOf(source.value?.leader ?? 0));

/** The site of a replica, even if it is down or is not a member yet. Empty if it has none. */
export function siteOf(id: number): string {
  const site = layout.value?.sites.find(({ members }) => members.includes(id));
  return site?.name ?? currentStatuses.value.find((status) => status.id === id)?.site ?? '';
}
