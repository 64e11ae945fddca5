/**
 * The Cluster view: current problems, which replica leads and why, and the health of each replica. It is the start page
 * of kvd's web console, and renders the live state that state/cluster.ts maintains.
 *
 * The page is connected to one replica, the endpoint, and learns about the other replicas through it. A replica is
 * `silent` if it has stopped reporting to its peers. A local test cluster runs on one machine, and lets the console
 * stop, pause and partition its replicas.
 */
import type { Member } from '../api/types.js';
import { MetricsView } from '../metrics/metrics-view.js';
import {
  endpointId,
  connection,
  isClusterKnown,
  leadership,
  nowMs,
  otherMembers,
  problems,
  replicas,
  switchToMember,
  voters,
} from '../state/cluster.js';
import { processStateOf } from '../state/local.js';
import { isAdmin } from '../state/session.js';
import { layout } from '../state/sites.js';
import { Command } from '../ui/command.js';
import { Button } from '../ui/controls.js';
import { formatTime, formatDuration } from '../ui/format.js';
import { useAsyncTask } from '../ui/hooks.js';
import { EmptyState, HelpText, ErrorMessage, Term } from '../ui/text.js';
import { DrillsPanel } from './drills-panel.js';
import { LeaderPreference } from './leader-preference.js';
import { ReplicaCard } from './replica-card.js';
import { SiteGroups } from './site-groups.js';
import { SiteLatencies } from './site-latencies.js';

export function ClusterView() {
  const all = [...replicas.value.values()];
  if (!isClusterKnown.value)
    return (
      <EmptyState>
        {connection.value === 'lost' ? 'No replica has responded yet.' : 'Connecting to the replicas…'}
      </EmptyState>
    );
  return (
    <>
      <Summary />
      <Findings />
      <section class="replicas" aria-label="Replicas">
        {layout.value === null ? (
          all.map((replica) => <ReplicaCard key={replica.id} {...replica} />)
        ) : (
          <SiteGroups sites={layout.value.sites} />
        )}
      </section>
      {layout.value !== null && <SiteLatencies {...layout.value} />}
      <MetricsView />
      <DrillsPanel />
      {!isAdmin.value && (
        <HelpText>
          Your token shows details only for the replica that this page is connected to. An admin token shows
          all replicas.
        </HelpText>
      )}
    </>
  );
}

/** The state of the cluster at a glance. */
function Summary() {
  // `problems` is sorted most severe first: `alarm`, `warning`, then `note`, which is only informational.
  const worst = problems.value.find(({ severity }) => severity !== 'note')?.severity;
  const isStale = connection.value === 'lost';
  const title = { alarm: 'Needs immediate attention', warning: 'Available, with warnings' };
  const voterCount = voters.value.length;
  const toleratedFailures = Math.ceil(voterCount / 2) - 1;
  return (
    <section class={`summary ${isStale ? 'stale' : (worst ?? 'healthy')}`}>
      <h1>
        {isStale
          ? `Last known state, at ${formatTime(nowMs.value)}`
          : worst === undefined || worst === 'note'
            ? 'Healthy'
            : title[worst]}
      </h1>
      <p>
        <Leader />
        {worst === undefined && voterCount > 0 && (
          <>
            {' '}
            {voterCount} replicas{' '}
            <Term help="Every write must be accepted by a quorum, normally a majority of the voters.">
              vote
            </Term>
            : the cluster tolerates the failure of {toleratedFailures === 0 ? 'none' : toleratedFailures} of
            them.
          </>
        )}
      </p>
      <LeaderPreference />
      <PartitionHint />
    </section>
  );
}

/**
 * Offers a switch to the other replicas. A partitioned replica hears from none of its peers, even though they may be
 * healthy.
 */
function PartitionHint() {
  const others = otherMembers.value;
  const areAllUnreachable = others.every(({ id }) => replicas.value.get(id)?.silent);
  const areAllStopped = others.every(({ id }) => processStateOf(id) === 'stopped');
  if (!areAllUnreachable || areAllStopped) return null;
  return (
    <div class="partition-hint">
      This is the view of replica {endpointId.value}. If it is partitioned, another replica may have more
      information: <OtherReplicas />
    </div>
  );
}

function Leader() {
  const current = leadership.value;
  if (current === null) {
    // `leadership`, which has the time of the election, needs an admin token. Fall back to the endpoint's status.
    const leader = replicas.value.get(endpointId.value)?.lastEvent.status?.leader ?? 0;
    return <>{leader === 0 ? 'There is currently no leader.' : `Replica ${leader} is the leader.`}</>;
  }
  return (
    <>
      Replica {current.leader} has been the{' '}
      <Term help="The replica that orders all writes. The others follow it, and elect a new leader if it stops responding.">
        leader
      </Term>{' '}
      for {formatDuration(Math.max(0, nowMs.value - current.since))}, since {formatTime(current.since)}.
      {current.why === '' ? '' : ` It campaigned because ${current.why}.`}
    </>
  );
}

/** Lists the problems that the health checks found, each with a suggested command if there is one. */
function Findings() {
  if (problems.value.length === 0) return null;
  return (
    <ul class="findings" aria-label="Problems, most severe first">
      {problems.value.map(({ severity, sentence, command }) => (
        <li key={sentence} class={severity}>
          <p>{sentence}</p>
          {command !== '' && <Command text={command} />}
        </li>
      ))}
    </ul>
  );
}

/** Lets the user switch to another replica, which may have more information. */
function OtherReplicas() {
  const { isBusy, errorMessage, rerun } = useAsyncTask();
  const switchTo = async (member: Member): Promise<void> => {
    if (!(await switchToMember(member)))
      throw new Error(`Replica ${member.id} is not reachable from this page at ${member.address}.`);
  };
  return (
    <>
      <span class="actions">
        {otherMembers.value.map((member) => (
          <Button key={member.id} disabled={isBusy.value} onClick={() => rerun(() => switchTo(member))}>
            Switch to replica {member.id}
          </Button>
        ))}
      </span>
      <ErrorMessage text={errorMessage.value} />
    </>
  );
}
