/**
 * The Cluster view: current problems, which replica leads and why, and the health of each replica. It is the start page
 * of kvd's web console, and renders the live state that state/cluster.ts maintains.
 *
 * The page is connected to one replica, the endpoint, and learns about the other replicas through it. A replica is
 * `silent` if it has stopped reporting to its peers. A local test cluster runs on one machine, and lets the console
 * stop, pause and partition its replicas.
 */
import type { Member } from '../api/types.js';
import { FaultButtons } from '../faults/fault-buttons.js';
import { MetricsView } from '../metrics/metrics-view.js';
import {
  endpointId,
  connection,
  isClusterKnown,
  leadership,
  nowMs,
  otherMembers,
  problems,
  type ObservedReplica,
  replicas,
  switchToMember,
  voters,
} from '../state/cluster.js';
import { processStateOf } from '../state/local.js';
import { isAdmin } from '../state/session.js';
import { Command } from '../ui/command.js';
import { Button } from '../ui/controls.js';
import { formatBytes, formatTime, count, formatDuration, formatLatency } from '../ui/format.js';
import { useAsyncTask } from '../ui/hooks.js';
import { Sparkline } from '../ui/sparkline.js';
import { EmptyState, HelpText, type ChildrenProps, ErrorMessage, Term } from '../ui/text.js';
import { DrillsPanel } from './drills-panel.js';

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
        {all.map((replica) => (
          <ReplicaCard key={replica.id} {...replica} />
        ))}
      </section>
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

/** Tooltips, by the role in a replica's status. `founding` is the API's word for bootstrapping. */
const ROLE_DESCRIPTIONS: Readonly<Record<string, string>> = {
  leader: 'Orders all writes and replicates them to the other replicas.',
  follower:
    'Persists and acknowledges the proposals of the leader. Campaigns if the leader stops responding.',
  candidate: 'Is campaigning to become the leader.',
  learner: 'Receives all data, but does not vote.',
  witness: 'Votes, but stores no data.',
  founding: 'Is waiting for the other replicas in order to bootstrap the cluster.',
  stopped: 'Is not participating in the cluster.',
};

/**
 * Labels for a silent replica, by the state of its process. That state is known only on a local test cluster; elsewhere
 * the process is assumed to be `running`.
 */
const UNREACHABLE_LABELS = {
  running: 'unreachable',
  stopped: 'not running',
  paused: 'paused',
  'cut-off': 'partitioned',
} as const;

/** One replica: its role, replication lag, disk, load and certificate. */
function ReplicaCard({ id, address, silent, lastSeenMs, lastEvent, cpu }: ObservedReplica) {
  const { status, load } = lastEvent;
  const role = silent ? 'unreachable' : (status?.role ?? 'unreachable');
  return (
    <article class={`replica ${role}`} aria-label={`Replica ${id}`}>
      <header>
        <h2>Replica {id}</h2>
        <span class="role">
          {silent ? (
            UNREACHABLE_LABELS[processStateOf(id) ?? 'running']
          ) : (
            <Term help={ROLE_DESCRIPTIONS[role] ?? ''}>{role}</Term>
          )}
        </span>
        <span class="address">
          {address}
          {id === endpointId.value ? ' · this page' : ''}
        </span>
      </header>
      <dl>
        {silent && (
          <Stat name="last seen" help="When this replica last reported to the others.">
            {lastSeenMs === 0 ? 'not since this page was opened' : `at ${formatTime(lastSeenMs)}`}
          </Stat>
        )}
        {silent || status?.appliedThrough === undefined ? null : (
          <Stat name="lag" help="The number of chosen slots that this replica has not applied yet.">
            {formatLag(status.appliedThrough)}
          </Stat>
        )}
        {load === null || silent ? null : (
          <>
            <Stat
              name="disk"
              help="Latency of a durable write (fsync), size of the data directory, and free disk space."
            >
              {load.syncMs === 0 ? 'no writes' : `${formatLatency(load.syncMs)} per write`} ·{' '}
              {formatBytes(load.dataBytes)} · {formatBytes(load.diskFreeBytes)} free
            </Stat>
            <Stat
              name="load"
              help="CPU usage as a percentage of one core, memory usage, and requests per second."
            >
              <Sparkline values={cpu} minScale={0.2} /> {Math.round(load.cpu * 100)} % ·{' '}
              {formatBytes(load.residentBytes)} · {count(Math.round(load.requestsPerSecond))}/s
            </Stat>
          </>
        )}
        {status?.tls !== undefined && (
          <Stat
            name="certificate"
            help="The TLS certificate that authenticates this replica to clients and peers."
          >
            {formatDuration(Math.max(0, Date.parse(status.tls.certExpires) - nowMs.value))} left
          </Stat>
        )}
        {status?.version === undefined || silent ? null : (
          <Stat name="uptime" help="Time since the replica started, and its version.">
            {formatDuration(status.uptimeMs ?? 0)} · {status.version}
          </Stat>
        )}
      </dl>
      <FaultButtons id={id} />
    </article>
  );
}

function Stat({ name, help, children }: { readonly name: string; readonly help: string } & ChildrenProps) {
  return (
    <div>
      <dt>
        <Term help={help}>{name}</Term>
      </dt>
      <dd>{children}</dd>
    </div>
  );
}

/** Formats how many log slots a replica has yet to apply, up to the highest slot that any replica knows is chosen. */
function formatLag(appliedThrough: number): string {
  const all = [...replicas.value.values()].map(({ lastEvent }) => lastEvent.status?.chosenThrough ?? 0);
  const lag = Math.max(0, Math.max(...all) - appliedThrough);
  return lag === 0 ? 'none' : count(lag);
}
