/**
 * Plans the changes to the configuration that leave the members as they are: the leader preference, and the cluster
 * version. change-planner.ts plans the changes to the members. No I/O.
 */
import { clusterVersionOf, nextConfiguration, withPlacement } from '@kvd/paxos';
import type { OperatorHints } from '../service.js';
import type { SiteTracker } from '../sites/site-tracker.js';
import { assessStep, type ChangePlan } from './change-planner.js';
import type { ClusterVersionManager } from './cluster-version-manager.js';
import type { ProgressTracker } from './progress-tracker.js';

/** A site without members is probably a typo, so it has to be forced. */
export function planLeaderPreference(
  preferredSites: readonly string[],
  progress: ProgressTracker,
  sites: SiteTracker,
  { siteOption }: OperatorHints,
): ChangePlan {
  const { latest } = progress;
  const { configuration } = latest;
  const text = preferredSites.join(',') || 'none';
  if (preferredSites.join() === sites.preferredSites.join())
    return { type: 'nothing', message: `the leader preference is already ${text}` };
  const placement = { sites: sites.sitesOf(configuration), preferredSites };
  const next = withPlacement(nextConfiguration(latest, configuration.members), placement);
  const step = assessStep(`set the leader preference to ${text}`, configuration, next, progress);
  const known = [...new Set(placement.sites.map(({ site }) => site))].sort();
  const unknown = preferredSites.find((site) => !known.includes(site));
  if (unknown === undefined || step.refused !== '') return { type: 'steps', steps: [step] };
  const hint =
    known.length === 0 ? `no member was started with ${siteOption}` : `the sites are ${known.join(', ')}`;
  const refused = `no member is at site ${unknown}; ${hint}`;
  return { type: 'steps', steps: [{ ...step, refused, forceable: true }] };
}

/** Raises the cluster version although members were started with --hold-upgrade. All members must support it. */
export function planFinalization(progress: ProgressTracker, versions: ClusterVersionManager): ChangePlan {
  const { latest } = progress;
  const { configuration } = latest;
  const { members, acceptQuorum } = configuration;
  const target = versions.supported;
  if (clusterVersionOf(configuration) >= target)
    return { type: 'nothing', message: `the cluster is already at version ${target}` };
  const blockers = members.flatMap((member) => {
    const version = versions.ofMember(member);
    if (version === null) return [`replica ${member.replicaId} cannot be reached`];
    return version < target ? [`replica ${member.replicaId} runs an older release`] : [];
  });
  if (blockers.length > 0)
    return { type: 'refused', message: `the upgrade cannot be finalized: ${blockers.join(', ')}` };
  const next = nextConfiguration(latest, members, acceptQuorum, target);
  return {
    type: 'steps',
    steps: [assessStep(`raise the cluster version to ${target}`, configuration, next, progress)],
  };
}
