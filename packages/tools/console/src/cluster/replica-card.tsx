/** The card that shows one replica in the Cluster view. */
import { FaultButtons } from '../faults/fault-buttons.js';
import { endpointId, nowMs, type ObservedReplica, replicas } from '../state/cluster.js';
import { processStateOf } from '../state/local.js';
import { layout, siteOf } from '../state/sites.js';
import { count, formatBytes, formatDuration, formatLatency, formatTime } from '../ui/format.js';
import { Sparkline } from '../ui/sparkline.js';
import { type ChildrenProps, Term } from '../ui/text.js';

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

/** One replica: its role, site, replication lag, disk, load and certificate. */
export function ReplicaCard({ id, address, silent, lastSeenMs, lastEvent, cpu }: ObservedReplica) {
  const { status, load } = lastEvent;
  const role = silent ? 'unreachable' : (status?.role ?? 'unreachable');
  const site = siteOf(id);
  // In a cluster with sites, the card is below the heading of its site.
  const Heading = layout.value === null ? 'h2' : 'h3';
  return (
    <article class={`replica ${role}`} aria-label={`Replica ${id}`}>
      <header>
        <Heading>Replica {id}</Heading>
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
        {site !== '' && (
          <Stat name="site" help="The data center or availability zone of this replica, as set with --site.">
            {site}
          </Stat>
        )}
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
        {!silent && status?.holdsUpgrade === true && (status.level ?? 0) < (status.ownLevel ?? 0) && (
          <Stat
            name="upgrade"
            help="This replica was started with --hold-upgrade. It can return to the previous release until the upgrade is finalized."
          >
            held at cluster version {status.level}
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
