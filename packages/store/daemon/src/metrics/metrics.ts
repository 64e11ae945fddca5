/**
 * The Prometheus metrics served at /metrics: those of the log (log-metrics.ts in @kvd/host), of the store and of the
 * process. Values owned by other components are read at each scrape.
 *
 * The etcd API port serves a separate page, with the names that etcd's dashboards and alerts use.
 *
 * `npm run docs:reference` copies the names, labels and help texts to docs/reference/METRICS.md.
 */
import { NO_TOKEN, type TokenId } from '@kvd/store-protocol';
import type { ReplicaStatus } from '@kvd/store-service';
import {
  byName,
  defineMetrics,
  Histogram,
  type LogMetrics,
  type Metric,
  type MetricDefinition,
  type MetricDescription,
  readerByPeer,
  type Reading,
  renderMetrics,
} from '@kvd/host';
import { openFiles, openFilesMax } from '../flow-control/open-files.js';
import { PAXOS_ROLES } from '../options/option-table.js';
import type { LagSeconds } from './loop-lag.js';
import { QUEUE_METRICS, type QueueMetrics } from './queue-metrics.js';
import type { RequestMeter } from './request-meter.js';
import type { ByteTotals } from './socket-bytes.js';

/** Values that are read at each scrape. */
export interface MetricSources {
  readonly log: LogMetrics;
  readonly status: () => ReplicaStatus;
  /** How often fault injection ("chaos", the --chaos-* flags) has stopped a Paxos role of this replica. */
  readonly chaosKills: () => number;
  /** The number of HTTP requests in flight. */
  readonly httpRequests: () => number;
  /** The traffic of WebSocket clients. */
  readonly clients: () => ByteTotals & { readonly connections: number };
  /** The lag of the event loop in the last minute or two. */
  readonly recentLag: () => LagSeconds;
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
  readonly plainConnections?: () => number;
}

type Definition = MetricDefinition<ReplicaStatus>;

const BUSIEST_HELP = 'per second by each of the five busiest tokens on this replica';
const RECENT_LAG_HELP = 'lag of the event loop in the last minute or two';
const LAG_BUCKETS_SECONDS = [0.001, 0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1, 2.5, 5, 10];
const ETCD_BUCKETS_SECONDS = Array.from({ length: 14 }, (_, i) => 0.001 * 2 ** i);

export class Metrics {
  readonly #own: Metric<ReplicaStatus>[];
  readonly #etcd: Metric<ReplicaStatus>[];
  readonly #status: MetricSources['status'];
  readonly #queues: MetricSources['queues'];
  readonly #labels: { readonly replica: string };
  readonly #loopLag = new Histogram('kvd_event_loop_lag_seconds', 'Event loop lag', LAG_BUCKETS_SECONDS);
  readonly etcdLogWrites: Histogram;
  readonly etcdFlushes: Histogram;

  constructor(replicaId: number, version: string, meter: RequestMeter, sources: MetricSources) {
    this.#status = sources.status;
    this.#queues = sources.queues;
    this.#labels = { replica: String(replicaId) };
    const { log } = sources;
    this.etcdLogWrites = new Histogram(
      'etcd_disk_wal_fsync_duration_seconds',
      log.logWrites.help,
      ETCD_BUCKETS_SECONDS,
    );
    this.etcdFlushes = new Histogram(
      'etcd_disk_backend_commit_duration_seconds',
      log.stateFlushes.help,
      ETCD_BUCKETS_SECONDS,
    );
    this.#own = [this.#loopLag, meter.histogram, ...log.metrics];
    this.#etcd = [this.etcdLogWrites, this.etcdFlushes];
    const { counts } = log;
    const { diskSpace } = log.sources;
    const { clients, recentLag, keys, purgeOutstandingMs, plainConnections, etcdBytes } = sources;
    const startSeconds = Date.now() / 1e3 - process.uptime();
    const filesMax = openFilesMax();

    addTo(
      [this.#own],
      [
        [
          'kvd_info version node',
          'Always 1; the labels give the versions of kvd and Node.js',
          () => ({ [version]: { [process.version]: 1 } }),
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
          'kvd_apply_failed_slot index type',
          'The log slot that this replica cannot apply, or 0; the labels give the position and type of the failing command',
          ({ applyFailure: failure }) => ({
            [failure?.index ?? '']: { [failure?.type ?? '']: failure?.slot },
          }),
        ],
        ['kvd_revision', 'The latest revision that this replica has applied', (status) => status.revision],
        ['kvd_token_requests_per_second token', `Requests ${BUSIEST_HELP}`, byToken('requestsPerSecond')],
        ['kvd_token_bytes_per_second token', `Bytes written ${BUSIEST_HELP}`, byToken('bytesPerSecond')],
        ['kvd_token_held_back token', '1 while fair scheduling throttles the token', byToken('heldBack')],
        ['kvd_http_requests_active', 'HTTP requests in flight', sources.httpRequests],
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
        ['kvd_client_connections', 'Open WebSocket connections of clients', () => clients().connections],
        [
          'kvd_client_bytes_total direction',
          'Bytes received from and sent to WebSocket clients',
          () => ({ in: clients().bytesIn, out: clients().bytesOut }),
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
    if (keys !== undefined)
      addTo([this.#own], [['kvd_keys', 'Number of keys; a witness does not report it', keys]]);
    if (purgeOutstandingMs !== undefined)
      addTo(
        [this.#own],
        [
          [
            'kvd_purge_outstanding_seconds',
            'Age of the oldest erasure that a member has yet to purge, or 0; a witness does not report it',
            () => purgeOutstandingMs() / 1e3,
          ],
        ],
      );
    if (plainConnections !== undefined)
      addTo([this.#own], [['kvd_plain_connections', 'Open connections without TLS', plainConnections]]);
    addTo(
      [this.#own, this.#etcd],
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
    addTo(
      [this.#etcd],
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
          readerByPeer(log.sources, (peer) => peer.bytesReceived),
        ],
        [
          'etcd_network_peer_sent_bytes_total To',
          'Bytes sent to another replica',
          readerByPeer(log.sources, (peer) => peer.bytesSent),
        ],
        [
          'etcd_network_peer_sent_failures_total To',
          'Messages to another replica that were dropped',
          readerByPeer(log.sources, (peer) => peer.droppedDown + peer.droppedFull),
        ],
      ],
    );
  }

  observeLoopLag(seconds: number): void {
    this.#loopLag.observe(seconds);
  }

  /** Renders the metrics page of kvd's own port, or of the etcd API port. The token decides which queues appear. */
  async text(port: 'own' | 'etcd' = 'own', token: TokenId = NO_TOKEN): Promise<string> {
    if (port === 'etcd') return renderMetrics(this.#etcd, this.#status());
    const text = renderMetrics(this.#own, this.#status(), this.#labels);
    const queues = await this.#queues?.scrape(token);
    return queues === undefined ? text : `${text}\n${renderMetrics(QUEUE_METRICS, queues, this.#labels)}`;
  }

  /** The metrics of kvd's own port, or of the etcd API port, including those that have no samples yet. */
  descriptions(port: 'own' | 'etcd'): readonly MetricDescription[] {
    return port === 'own' ? [...this.#own, ...QUEUE_METRICS] : this.#etcd;
  }
}

function addTo(pages: readonly Metric<ReplicaStatus>[][], definitions: readonly Definition[]): void {
  for (const page of pages) page.push(...defineMetrics(definitions));
}

/** Returns a `read` function that reports `field` for each of the busiest auth tokens. `heldBack` means throttled. */
function byToken(field: 'requestsPerSecond' | 'bytesPerSecond' | 'heldBack'): Definition[2] {
  return ({ busiest = [] }) => Object.fromEntries(busiest.map((usage) => [usage.token, usage[field]]));
}

function isLeaderAtPreferredSite({ members, leader, preferredSites = [] }: ReplicaStatus): Reading {
  const member = members.find(({ id }) => id === leader);
  return member === undefined || preferredSites.length === 0 ? Number.NaN : member.site === preferredSites[0];
}
