/**
 * Banners shown above every view of the web console: the data is stale, or now comes from a different replica. The page
 * sends its requests to one replica, the endpoint. At first that is the replica that served the page (`servedBy`). If
 * the endpoint stops responding, the page fails over to another replica.
 */
import { endpointUrl, reachability } from './api/call.js';
import { Command } from './ui/command.js';
import type { ChildrenProps } from './ui/text.js';
import { isPageCached } from './service-worker/register-worker.js';
import {
  endpointId,
  connection,
  isClusterKnown,
  isDataStale,
  leadership,
  problems,
  replicas,
  servedBy,
} from './state/cluster.js';
import { hrefOf, route } from './state/route.js';
import { isAdmin } from './state/session.js';

export function Notices() {
  if (reachability.value === 'foreign')
    return (
      <Notice>
        A different cluster is now running at this address. The data shown is stale. Reload the page to
        connect to the new cluster.
      </Notice>
    );
  if (connection.value === 'lost')
    return (
      <Notice>
        No replica is responding. The data shown is stale. The page will reconnect automatically.
      </Notice>
    );
  return (
    <>
      {isDataStale.value && route.value.view !== 'cluster' && <StaleDataNotice />}
      <FailoverNotice />
    </>
  );
}

/** Warns that the endpoint has no quorum and serves its local state. Adds the most severe problem and its remedy. */
function StaleDataNotice() {
  const alarm = problems.value.find(({ severity }) => severity === 'alarm');
  return (
    <Notice>
      <b>This data may be stale.</b> Replica {endpointId.value} has no leader, so it serves its local state
      and cannot accept writes.{' '}
      {alarm !== undefined && (
        <>
          {alarm.sentence} {alarm.command !== '' && <Command text={alarm.command} />}
        </>
      )}
    </Notice>
  );
}

/**
 * Reports that the page has failed over. Unless the service worker has cached the page, a reload would fail, so the
 * notice also links to the same view on the new endpoint.
 */
function FailoverNotice() {
  const isOriginReachable = replicas.value.get(servedBy.value)?.silent === false;
  const { view, query } = route.value;
  // An empty URL means that the endpoint is still the replica that served the page.
  if (endpointUrl.value === '' || isOriginReachable) return null;
  return (
    <p class="failover-notice" role="status">
      Replica {servedBy.value}, which served this page, is not responding. The page failed over to replica{' '}
      {endpointId.value}.
      {!isPageCached.value && (
        <>
          {' '}
          To reload it,{' '}
          <a href={`${endpointUrl.value}/${hrefOf(view, Object.fromEntries(query))}`}>open it there</a>.
        </>
      )}
    </p>
  );
}

/** Announces leader loss and leader changes to screen readers. */
export function Announcer() {
  // Non-admins see only the status reported by the current endpoint.
  const leader =
    (isAdmin.value ? leadership.value : replicas.value.get(endpointId.value)?.lastEvent.status)?.leader ?? 0;
  return (
    <p class="visually-hidden" role="status">
      {!isClusterKnown.value || connection.value !== 'open'
        ? ''
        : leader === 0
          ? 'There is no leader.'
          : `Replica ${leader} is the leader.`}
    </p>
  );
}

function Notice({ children }: ChildrenProps) {
  return (
    <section class="notice" role="alert">
      <p>{children}</p>
    </section>
  );
}
