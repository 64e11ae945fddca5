/**
 * The line in the Cluster view's summary that says at which site the leader is, and where it should be. If the two
 * differ, a health check says why, for example that the leader is pinned.
 */
import { layout, leaderSite, preferredSites } from '../state/sites.js';
import { Term } from '../ui/text.js';

export function LeaderPreference() {
  if (layout.value === null) return null;
  const preferred = preferredSites.value;
  return (
    <p>
      {leaderSite.value !== '' && `The leader is at ${leaderSite.value}. `}
      {preferred.length === 0 ? 'There is no ' : 'The '}
      <Term help="The sites at which the leader should be, best first. Set it with kvctl member prefer-leader.">
        leader preference
      </Term>
      {preferred.length === 0 ? '.' : ` is ${preferred.join(', then ')}.`}
    </p>
  );
}
