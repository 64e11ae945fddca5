/** Notices shown on every view: the data is stale, or now comes from a different replica. */
import { asked, reachability } from './api/call.js';
import { Command } from './ui/command.js';
import type { Parent } from './ui/text.js';
import { isPageCached } from './service-worker/register-worker.js';
import {
  askedId,
  connection,
  isKnown,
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
        Another cluster has taken the address of this page. What you see is old. Load the page again to see
        the other cluster.
      </Notice>
    );
  if (connection.value === 'lost')
    return <Notice>No replica answers. What you see is old. The page goes on as soon as one does.</Notice>;
  return (
    <>
      {isDataStale.value && route.value.view !== 'cluster' && <StaleDataNotice />}
      <FailoverNotice />
    </>
  );
}

/**
 * Without a quorum, data may be stale. Explains that the page shows one replica's local state, and suggests a remedy.
 */
function StaleDataNotice() {
  const alarm = problems.value.find(({ severity }) => severity === 'alarm');
  return (
    <Notice>
      <b>This may be old.</b> Replica {askedId.value} hears no leader, so it shows what it has itself, and
      nothing can be changed.{' '}
      {alarm !== undefined && (
        <>
          {alarm.sentence} {alarm.command !== '' && <Command text={alarm.command} />}
        </>
      )}
    </Notice>
  );
}

/**
 * Reports a failover to another replica. If the browser has not cached the page, it links to that replica for
 * reloading.
 */
function FailoverNotice() {
  const isBack = replicas.value.get(servedBy.value)?.silent === false;
  const { view, query } = route.value;
  if (asked.value === '' || isBack) return null;
  return (
    <p class="moved-on" role="status">
      Replica {servedBy.value}, which this page came from, is silent. The page goes on with replica{' '}
      {askedId.value}.
      {!isPageCached.value && (
        <>
          {' '}
          To load it again,{' '}
          <a href={`${asked.value}/${hrefOf(view, Object.fromEntries(query))}`}>open it there</a>.
        </>
      )}
    </p>
  );
}

/** Announces leader loss and leader changes to screen readers. */
export function Announcer() {
  // Non-admins see only the status reported by the current endpoint.
  const leader =
    (isAdmin.value ? leadership.value : replicas.value.get(askedId.value)?.last.status)?.leader ?? 0;
  return (
    <p class="for-readers" role="status">
      {!isKnown.value || connection.value !== 'open'
        ? ''
        : leader === 0
          ? 'No replica leads.'
          : `Replica ${leader} leads.`}
    </p>
  );
}

function Notice({ children }: Parent) {
  return (
    <section class="lost" role="alert">
      <p>{children}</p>
    </section>
  );
}
