/** The replicas of the Cluster view, grouped by site. Each group says whether the cluster survives its loss. */
import type { Site } from '../api/types.js';
import { replicas, voters } from '../state/cluster.js';
import { siteOf } from '../state/sites.js';
import { Term } from '../ui/text.js';
import { ReplicaCard } from './replica-card.js';

export function SiteGroups({ sites }: { readonly sites: readonly Site[] }) {
  const all = [...replicas.value.values()];
  // The replicas without a site come last.
  const names = [...new Set(all.map(({ id }) => siteOf(id)))].sort(
    (a, b) => Number(a === '') - Number(b === '') || (a < b ? -1 : 1),
  );
  return (
    <>
      {names.map((name) => {
        const site = sites.find((each) => each.name === name);
        return (
          <section key={name} class="site" aria-label={name === '' ? 'No site' : `Site ${name}`}>
            <header>
              <h2>{name || 'No site'}</h2>
              {site !== undefined && <SiteLoss {...site} />}
            </header>
            {all
              .filter(({ id }) => siteOf(id) === name)
              .map((replica) => (
                <ReplicaCard key={replica.id} {...replica} />
              ))}
          </section>
        );
      })}
    </>
  );
}

/** The site's share of the votes, and what its loss would mean. */
function SiteLoss({ members, voters: votes, survivesLoss }: Site) {
  // `survivesLoss` describes the configuration. It promises nothing while voters at other sites are down.
  const isVoterDownElsewhere = voters.value.some(
    ({ id }) => !members.includes(id) && replicas.value.get(id)?.silent === true,
  );
  return (
    <>
      <span class="votes">
        {votes} of {voters.value.length} votes
      </span>
      <p class={survivesLoss && !isVoterDownElsewhere ? '' : 'at-risk'}>
        The cluster{' '}
        <Term help="The cluster survives the loss of a site if the voters at the other sites can still elect a leader and accept writes.">
          {survivesLoss ? (isVoterDownElsewhere ? 'normally survives' : 'survives') : 'does not survive'}
        </Term>{' '}
        the loss of this site
        {survivesLoss && isVoterDownElsewhere
          ? ', but not all voters at the other sites are reachable.'
          : '.'}
      </p>
    </>
  );
}
