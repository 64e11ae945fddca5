/**
 * The Prometheus metrics served at /metrics. Each replica has its own registry, so that several replicas can run in one
 * process. Counters that change often are kept in plain numbers, and copied to prom-client at each scrape. Values owned
 * by other components are read at each scrape.
 *
 * The etcd API port serves a separate page, with the names that etcd's dashboards and alerts use.
 *
 * `npm run docs:reference` copies the names, labels and help texts to docs/reference/METRICS.md.
 */
import { NO_TOKEN, type TokenId } from '@kvd/protocol';
import type { ReplicaStatus } from '@kvd/replica';
import type { PeerStats } from '@kvd/transport';
import { Counter, exponentialBuckets, Gauge, Histogram, Registry } from 'prom-client';
import type { TlsStatus } from '@kvd/host';
import { openFiles, openFilesMax } from '../flow-control/open-files.js';
import { PAXOS_ROLES } from '../options/option-table.js';
import type { DiskSpace } from '../storage/disk-space.js';
import type { StorageObserver } from '../storage/observed-storage.js';
import type { LagSeconds } from './loop-lag.js';
import { type QueueMetrics, queueRegistry } from './queue-metrics.js';
import type { RequestMeter } from './request-meter.js';
import type { ByteTotals } from './socket-bytes.js';

/** Values that are read at each scrape. */
export interface MetricSources {
  readonly status: () => ReplicaStatus;
  /** How often fault injection ("chaos", the --chaos-* flags) has stopped a Paxos role of this replica. */
  readonly chaosKills: () => number;
  /** The number of HTTP requests in flight. */
  readonly httpRequests: () => number;
  /** The traffic of WebSocket clients. */
  readonly clients: () => ByteTotals & { readonly connections: number };
  readonly peers: () => readonly PeerStats[];
  /** How slow this replica is: the latency of its synced log writes, or its longest recent event loop stall. */
  readonly slowMs: () => number;
  /** The lag of the event loop in the last minute or two. */
  readonly recentLag: () => LagSeconds;
  readonly diskSpace: () => DiskSpace;
  /** The number of keys. Undefined on a witness, a replica that votes but stores no keys. */
  readonly keys?: () => number;
  /** The age of the oldest erasure that is not complete, or 0. Undefined on a witness. */
  readonly purgeOutstandingMs?: () => number;
  /** Undefined on a witness. */
  readonly queues?: Pick<QueueMetrics, 'scrape'>;
  /** How far this machine's clock is ahead of the others. Null if no other replica has reported its time. */
  readonly clockOffsetMs: () => number | null;
  /** The traffic on the etcd API port, or undefined if there is no such port. */
  readonly etcdBytes: () => ByteTotals | undefined;
  /** Undefined without TLS. */
  readonly tls?: () => TlsStatus;
}

export interface MetricDescription {
  readonly name: string;
  /** `counter`, `gauge` or `histogram`. */
  readonly type: string;
  readonly labelNames: readonly string[];
  readonly help: string;
}

/**
 * What a metric's `read` function returns: a value, or one level of nested objects for each label. With the labels
 * `peer direction`, `{ 2: { in: 5 } }` becomes `{peer="2",direction="in"} 5`. Undefined counts as 0.
 */
type Reading = number | boolean | undefined | { readonly [label: string]: Reading };

/**
 * A metric that is read at each scrape. `nameAndLabels` is the metric name followed by its label names, separated by
 * spaces. It is a counter if its name ends with `_total`.
 */
type MetricDefinition = readonly [
  nameAndLabels: string,
  help: string,
  read: (status: ReplicaStatus) => Reading,
];

/** The values of the label of `kvd_role`. `founding` means that the replica is bootstrapping a new cluster. */
const ROLES = ['leader', 'follower', 'candidate', 'learner', 'witness', 'founding', 'stopped'];
const MEMBER_ROLES = ['voter', 'learner', 'witness'];
/** The two stores of a replica: the Paxos log, and the state (the keys that result from applying the log). */
const STORES = ['log', 'state'];
const BUSIEST_HELP = 'per second by each of the five busiest tokens on this replica';
const RECENT_LAG_HELP = 'lag of the event loop in the last minute or two';
const LAG_BUCKETS_SECONDS = [0.001, 0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1, 2.5, 5, 10];
const WRITE_BUCKETS_SECONDS = [0.0001, 0.00025, 0.0005, 0.001, 0.0025, 0.005, 0.01, 0.025, 0.05, 0.1, 0.5, 2];

const ETCD_BUCKETS_SECONDS = exponentialBuckets(0.001, 2, 14);

export class Metrics {
  readonly #registry = new Registry();
  readonly #etcdRegistry = new Registry();
  readonly #status: MetricSources['status'];
  readonly #queues: MetricSources['queues'];
  readonly #defaultLabels: { readonly replica: string };
  readonly #loopLagHistogram = this.#histogram(
    'kvd_event_loop_lag_seconds',
    'Event loop lag',
    LAG_BUCKETS_SECONDS,
  );
  readonly #observeLogWrite = this.#createLatencyObserver(
    'kvd_log_write_seconds',
    'etcd_disk_wal_fsync_duration_seconds',
    'Latency of synced log writes',
  );
  readonly #observeStateFlush = this.#createLatencyObserver(
    'kvd_state_flush_seconds',
    'etcd_disk_backend_commit_duration_seconds',
    'Latency of synced flushes of the state',
  );
  /** Totals since startup: leader changes, elections won, log entries and bytes written, and failures by store. */
  readonly #counts = { leaders: 0, elections: 0, entries: 0, bytes: 0, failures: { log: 0, state: 0 } };
  /** The status of the replica at this scrape. */
  #scrapedStatus: ReplicaStatus;

  /** Observes the writes of the stores. */
  readonly storage: Omit<StorageObserver, 'onLogWriteStart'> = {
    onLogWritten: (entries, bytes, seconds) => {
      this.#observeLogWrite(seconds);
      this.#counts.entries += entries;
      this.#counts.bytes += bytes;
    },
    onStateFlushed: this.#observeStateFlush,
    onFailure: (part) => {
      this.#counts.failures[part] += 1;
    },
  };

  constructor(
    replicaId: number,
    version: string,
    meter: RequestMeter,
    sources: MetricSources,
    { hideDeprecated = false }: { readonly hideDeprecated?: boolean } = {},
  ) {
    this.#status = sources.status;
    this.#scrapedStatus = sources.status();
    this.#queues = sources.queues;
    this.#defaultLabels = { replica: String(replicaId) };
    this.#registry.setDefaultLabels(this.#defaultLabels);
    this.#registry.registerMetric(meter.histogram);
    const counts = this.#counts;
    const { diskSpace, clients, slowMs, recentLag, keys, purgeOutstandingMs, tls, etcdBytes } = sources;
    const byPeer = (read: (stats: PeerStats) => Reading) => (): Reading =>
      Object.fromEntries(sources.peers().map((stats) => [stats.id, read(stats)]));
    const startSeconds = Date.now() / 1e3 - process.uptime();
    const filesMax = openFilesMax();

    this.#register(
      [this.#registry],
      [
        [
          'kvd_info version node',
          'Always 1; the labels give the versions of kvd and Node.js',
          () => ({ [version]: { [process.version]: 1 } }),
        ],
        [
          'kvd_role role',
          '1 for the current role of this replica, 0 for the other roles',
          (status) => byName(ROLES, (role) => role === status.role),
        ],
        ['kvd_ready', '1 if linearizable requests can be served', (status) => status.ready],
        [
          'kvd_leader',
          'Id of the leader known to this replica, or 0 if there is none',
          (status) => status.leader,
        ],
        ['kvd_leader_changes_total', 'Leader changes seen by this replica', () => counts.leaders],
        [
          'kvd_elections_won_total',
          'Elections won by this replica, excluding leadership transfers',
          () => counts.elections,
        ],
        [
          'kvd_members role',
          'Members of the cluster in each role',
          (status) =>
            byName(MEMBER_ROLES, (name) => status.members.filter(({ role }) => role === name).length),
        ],
        [
          'kvd_peers_connected',
          'Other members that this replica is connected to',
          (status) => status.members.filter(({ id, connected }) => id !== status.id && connected).length,
        ],
        [
          'kvd_site_info site',
          'Always 1; the label gives the site of this replica. Absent if it has none',
          ({ site }) => (site ? { [site]: 1 } : {}),
        ],
        [
          'kvd_site_survives_loss site',
          '1 if the members at the other sites form a quorum, assuming that they are all running',
          ({ layout }) =>
            Object.fromEntries((layout?.sites ?? []).map((site) => [site.name, site.survivesLoss])),
        ],
        [
          'kvd_site_members_connected site',
          'Members at each site that this replica is connected to, including itself',
          connectedMembersBySite,
        ],
        [
          'kvd_peer_round_trip_seconds peer',
          'Round trip to another member; absent in a cluster without sites, and while the member does not respond',
          roundTripSecondsByPeer,
        ],
        [
          'kvd_leader_at_preferred_site',
          '1 if the leader is at the first preferred site; NaN without a leader preference or without a leader',
          isLeaderAtPreferredSite,
        ],
        [
          'kvd_leader_pinned',
          '1 on a leader that stays outside the first preferred site because move-leader put it there',
          (status) => status.leaderPinned,
        ],
        [
          'kvd_chosen_through_slot',
          'The log slot up to which this replica knows all chosen (committed) values',
          (status) => status.chosenThrough,
        ],
        [
          'kvd_applied_through_slot',
          'The log slot up to which this replica has applied the log',
          (status) => status.appliedThrough,
        ],
        [
          'kvd_apply_failed_slot index type',
          'The log slot that this replica cannot apply, or 0; the labels give the position and type of the failing command',
          ({ applyFailure: failure }) => ({
            [failure?.index ?? '']: { [failure?.type ?? '']: failure?.slot },
          }),
        ],
        [
          'kvd_cut_through_slot',
          'The log slot up to which this replica has truncated its log',
          (status) => status.cutThrough,
        ],
        ['kvd_revision', 'The latest revision that this replica has applied', (status) => status.revision],
        ['kvd_pending_requests', 'Requests waiting for a response', (status) => status.pendingRequests],
        ['kvd_token_requests_per_second token', `Requests ${BUSIEST_HELP}`, byToken('requestsPerSecond')],
        ['kvd_token_bytes_per_second token', `Bytes written ${BUSIEST_HELP}`, byToken('bytesPerSecond')],
        ['kvd_token_held_back token', '1 while fair scheduling throttles the token', byToken('heldBack')],
        ['kvd_http_requests_active', 'HTTP requests in flight', sources.httpRequests],
        [
          'kvd_replica_slow_seconds',
          'Recent latency of synced log writes, including event loop stalls',
          () => slowMs() / 1e3,
        ],
        [
          'kvd_chaos_down role',
          '1 while fault injection keeps this Paxos role down',
          (status) => byName(PAXOS_ROLES, (role) => status.down.includes(role)),
        ],
        ['kvd_chaos_kills_total', 'Paxos roles that fault injection has stopped', sources.chaosKills],
        // Every comparison with NaN is false, so an unknown value raises no alert.
        [
          'kvd_clock_offset_seconds',
          "How far this machine's clock is ahead of the other replicas' clocks; NaN if unknown",
          () => (sources.clockOffsetMs() ?? Number.NaN) / 1e3,
        ],
        [
          'kvd_disk_free_bytes',
          'Free bytes on the disk of the data directory',
          () => diskSpace().disk?.freeBytes ?? Number.NaN,
        ],
        [
          'kvd_disk_total_bytes',
          'Size of the disk of the data directory',
          () => diskSpace().disk?.totalBytes ?? Number.NaN,
        ],
        [
          'kvd_disk_reserve_used',
          '1 while the disk is full and the replica is using its reserved space',
          () => diskSpace().isReserveReleased,
        ],
        ['kvd_data_bytes', 'Total size of the files in the data directory', () => diskSpace().dataBytes],
        [
          'kvd_damage_repaired part',
          'Corrupted parts of the data directory that were quarantined or rebuilt; reported until the file `repairs` in that directory is deleted',
          () => byName(STORES, (name) => diskSpace().repairs.filter(({ part }) => part === name).length),
        ],
        [
          'kvd_storage_failures_total part',
          'Failed writes and reloads of the log or the state',
          () => counts.failures,
        ],
        ['kvd_log_written_entries_total', 'Entries written to the log and synced', () => counts.entries],
        [
          'kvd_log_written_bytes_total',
          'Bytes of command batches written to the log and synced',
          () => counts.bytes,
        ],
        ['kvd_client_connections', 'Open WebSocket connections of clients', () => clients().connections],
        [
          'kvd_client_bytes_total direction',
          'Bytes received from and sent to WebSocket clients',
          () => ({ in: clients().bytesIn, out: clients().bytesOut }),
        ],
        [
          'kvd_peer_frames_total peer direction',
          'WebSocket frames received from and sent to another replica; a frame holds one or more messages',
          byPeer((peer) => ({ in: peer.framesReceived, out: peer.framesSent })),
        ],
        [
          'kvd_peer_bytes_total peer direction',
          'Bytes received from and sent to another replica',
          byPeer((peer) => ({ in: peer.bytesReceived, out: peer.bytesSent })),
        ],
        [
          'kvd_peer_messages_total peer direction',
          'Messages received from and sent to another replica',
          byPeer((peer) => ({ in: peer.messagesReceived, out: peer.messagesSent })),
        ],
        [
          'kvd_peer_dropped_total peer reason',
          'Messages not sent, because the link was down or the send queue was full',
          byPeer((peer) => ({ down: peer.droppedDown, full: peer.droppedFull })),
        ],
        // These have the names that dashboards for Node.js expect.
        [
          'nodejs_heap_size_used_bytes',
          'Memory in use on the JavaScript heap',
          () => process.memoryUsage().heapUsed,
        ],
        ['nodejs_eventloop_lag_p50_seconds', `Median ${RECENT_LAG_HELP}`, () => recentLag().p50],
        [
          'nodejs_eventloop_lag_p99_seconds',
          `99th percentile of the ${RECENT_LAG_HELP}`,
          () => recentLag().p99,
        ],
        ['nodejs_eventloop_lag_max_seconds', `Longest ${RECENT_LAG_HELP}`, () => recentLag().max],
      ],
    );
    if (!hideDeprecated) this.#register([this.#registry], deprecatedMetrics(sources));
    if (keys !== undefined)
      this.#register([this.#registry], [['kvd_keys', 'Number of keys; a witness does not report it', keys]]);
    if (purgeOutstandingMs !== undefined)
      this.#register(
        [this.#registry],
        [
          [
            'kvd_purge_outstanding_seconds',
            'Age of the oldest erasure that a member has yet to purge, or 0; a witness does not report it',
            () => purgeOutstandingMs() / 1e3,
          ],
        ],
      );
    if (tls !== undefined)
      this.#register(
        [this.#registry],
        [
          [
            'kvd_tls_expiry_timestamp_seconds of',
            'Unix time at which the certificate and the CA expire',
            () => ({
              certificate: Date.parse(tls().certExpires) / 1e3,
              ca: Date.parse(tls().caExpires) / 1e3,
            }),
          ],
          ['kvd_plain_connections', 'Open connections without TLS', () => tls().plainConnections],
        ],
      );
    this.#register(
      [this.#registry, this.#etcdRegistry],
      [
        ['process_start_time_seconds', 'Unix time at which the process started', () => startSeconds],
        [
          'process_cpu_seconds_total',
          'CPU time used',
          () => {
            const { user, system } = process.cpuUsage();
            return (user + system) / 1e6;
          },
        ],
        ['process_resident_memory_bytes', 'Resident memory size', () => process.memoryUsage.rss()],
        ['process_open_fds', 'Open files and connections', openFiles],
        ['process_max_fds', 'Maximum number of open files and connections', () => filesMax],
      ],
    );
    this.#register(
      [this.#etcdRegistry],
      [
        [
          'etcd_server_id server_id',
          'Always 1; the label gives the id of this replica in hexadecimal',
          () => ({ [replicaId.toString(16)]: 1 }),
        ],
        ['etcd_server_has_leader', '1 when a leader is known', (status) => status.leader !== 0],
        ['etcd_server_is_leader', '1 if this replica is the leader', (status) => status.leader === status.id],
        ['etcd_server_leader_changes_seen_total', 'Same as kvd_leader_changes_total', () => counts.leaders],
        [
          'etcd_server_proposals_committed_total',
          'Same as kvd_chosen_through_slot',
          (status) => status.chosenThrough,
        ],
        [
          'etcd_server_proposals_applied_total',
          'Same as kvd_applied_through_slot',
          (status) => status.appliedThrough,
        ],
        ['etcd_server_proposals_pending', 'Same as kvd_pending_requests', (status) => status.pendingRequests],
        [
          'etcd_server_proposals_failed_total',
          'Writes that ended with an unknown outcome',
          () => meter.unknownOutcomeCount,
        ],
        [
          'etcd_server_quota_backend_bytes',
          'The sum of kvd_data_bytes and kvd_disk_free_bytes',
          () => diskSpace().dataBytes + (diskSpace().disk?.freeBytes ?? Number.NaN),
        ],
        ['etcd_mvcc_db_total_size_in_bytes', 'Same as kvd_data_bytes', () => diskSpace().dataBytes],
        ['etcd_mvcc_db_total_size_in_use_in_bytes', 'Same as kvd_data_bytes', () => diskSpace().dataBytes],
        [
          'etcd_network_client_grpc_received_bytes_total',
          'Bytes received on the etcd API port',
          () => etcdBytes()?.bytesIn,
        ],
        [
          'etcd_network_client_grpc_sent_bytes_total',
          'Bytes sent on the etcd API port',
          () => etcdBytes()?.bytesOut,
        ],
        [
          'etcd_network_peer_received_bytes_total From',
          'Bytes received from another replica',
          byPeer((peer) => peer.bytesReceived),
        ],
        [
          'etcd_network_peer_sent_bytes_total To',
          'Bytes sent to another replica',
          byPeer((peer) => peer.bytesSent),
        ],
        [
          'etcd_network_peer_sent_failures_total To',
          'Messages to another replica that were dropped',
          byPeer((peer) => peer.droppedDown + peer.droppedFull),
        ],
      ],
    );
  }

  /** `wonElection` means that this replica is now the leader, and not through a leadership transfer. */
  onLeaderChange(wonElection: boolean): void {
    this.#counts.leaders += 1;
    if (wonElection) this.#counts.elections += 1;
  }

  observeLoopLag(seconds: number): void {
    this.#loopLagHistogram.observe(seconds);
  }

  /** Renders the metrics page of kvd's own port, or of the etcd API port. The token decides which queues appear. */
  async text(port: 'own' | 'etcd' = 'own', token: TokenId = NO_TOKEN): Promise<string> {
    this.#scrapedStatus = this.#status();
    if (port === 'etcd') return this.#etcdRegistry.metrics();
    const text = await this.#registry.metrics();
    const queues = await this.#queues?.scrape(token);
    if (queues === undefined) return text;
    queues.setDefaultLabels(this.#defaultLabels);
    return `${text}\n${await queues.metrics()}`;
  }

  /** The metrics of kvd's own port, or of the etcd API port, including those that have no samples yet. */
  descriptions(port: 'own' | 'etcd'): readonly MetricDescription[] {
    // prom-client's metrics have these fields, but its type declarations omit `labelNames`.
    const registries = port === 'own' ? [this.#registry, queueRegistry()] : [this.#etcdRegistry];
    return registries.flatMap((registry) => registry.getMetricsAsArray() as unknown as MetricDescription[]);
  }

  close(): void {
    this.#registry.clear();
    this.#etcdRegistry.clear();
  }

  #histogram(name: string, help: string, buckets: number[], registry = this.#registry): Histogram {
    return new Histogram({ name, help, buckets, registers: [registry] });
  }

  /** Returns a function that records a duration in both registries. */
  #createLatencyObserver(name: string, etcdName: string, help: string): (seconds: number) => void {
    const kvdHistogram = this.#histogram(name, help, WRITE_BUCKETS_SECONDS);
    const etcdHistogram = this.#histogram(etcdName, help, ETCD_BUCKETS_SECONDS, this.#etcdRegistry);
    return (seconds) => {
      kvdHistogram.observe(seconds);
      etcdHistogram.observe(seconds);
    };
  }

  #register(registers: Registry[], definitions: readonly MetricDefinition[]): void {
    for (const [nameAndLabels, help, read] of definitions) {
      const [name = '', ...labelNames] = nameAndLabels.split(' ');
      // Flattens nested readings. collect() resets the metric first, so inc() sets the value, even of a counter.
      const emit = (reading: Reading, labels: readonly string[]): void => {
        if (typeof reading === 'object')
          for (const [label, each] of Object.entries(reading)) emit(each, [...labels, label]);
        else metric.labels(...labels).inc(Number(reading ?? 0));
      };
      const collect = (): void => {
        metric.reset();
        emit(read(this.#scrapedStatus), []);
      };
      const metric: Counter | Gauge = new (name.endsWith('_total') ? Counter : Gauge)({
        name,
        help,
        labelNames,
        registers,
        collect,
      });
    }
  }
}

/**
 * Released metrics that break Prometheus's naming conventions: one abbreviates its unit, and the other has a label that
 * is reserved for summaries. They are served by default, because dashboards may use them.
 */
function deprecatedMetrics({ slowMs, recentLag }: MetricSources): MetricDefinition[] {
  return [
    ['kvd_replica_slow_ms', 'Deprecated: use kvd_replica_slow_seconds', slowMs],
    [
      'nodejs_eventloop_lag_seconds quantile',
      'Deprecated: use nodejs_eventloop_lag_p50_seconds, nodejs_eventloop_lag_p99_seconds and nodejs_eventloop_lag_max_seconds',
      () => {
        const { p50, p99, max } = recentLag();
        return { 0.5: p50, 0.99: p99, 1: max };
      },
    ],
  ];
}

/** Returns a `read` function that reports `field` for each of the busiest auth tokens. `heldBack` means throttled. */
function byToken(field: 'requestsPerSecond' | 'bytesPerSecond' | 'heldBack'): MetricDefinition[2] {
  return ({ busiest = [] }) => Object.fromEntries(busiest.map((usage) => [usage.token, usage[field]]));
}

function connectedMembersBySite({ layout, members }: ReplicaStatus): Reading {
  const sites = (layout?.sites ?? []).map(({ name }) => name);
  return byName(sites, (name) => members.filter(({ site, connected }) => site === name && connected).length);
}

function roundTripSecondsByPeer({ members }: ReplicaStatus): Reading {
  return Object.fromEntries(
    members.flatMap(({ id, roundTripMs }) =>
      typeof roundTripMs === 'number' ? [[id, roundTripMs / 1e3]] : [],
    ),
  );
}

function isLeaderAtPreferredSite({ members, leader, preferredSites = [] }: ReplicaStatus): Reading {
  const member = members.find(({ id }) => id === leader);
  return member === undefined || preferredSites.length === 0 ? Number.NaN : member.site === preferredSites[0];
}

function byName<Name extends string>(names: readonly Name[], read: (name: Name) => Reading): Reading {
  return Object.fromEntries(names.map((name) => [name, read(name)]));
}
