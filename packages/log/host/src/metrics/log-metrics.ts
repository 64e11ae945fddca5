/**
 * The metrics of a replicated log, whatever runs on it. The daemon and kvd/log both report them.
 *
 * `npm run docs:reference` copies the names, labels and help texts to docs/reference/METRICS.md.
 */
import { countRepairs } from '@kvd/log-directory';
import type { LogStatus } from '@kvd/log-core';
import type { PeerStats } from '@kvd/transport';
import type { DiskSpace } from '../storage/disk-space.js';
import { byName, defineMetrics, Histogram, type Metric, type Reading } from './prometheus.js';

/** Values that are read at each scrape. */
export interface LogMetricSources {
  readonly peers: () => readonly PeerStats[];
  /** How slow this replica is: the latency of its synced log writes, or its longest recent event loop stall. */
  readonly slowMs: () => number;
  readonly diskSpace: () => DiskSpace;
  /** Undefined without TLS. */
  readonly tls?: () => { readonly certExpires: string; readonly caExpires: string };
}

/** Totals since startup. */
interface Counts {
  leaders: number;
  /** The elections that this replica has won. */
  elections: number;
  /** What was written to the log. */
  entries: number;
  bytes: number;
  readonly failures: Record<StorePart, number>;
  hasUnrepairedDamage: boolean;
}

/** The values of the label of `kvd_role`. `founding` means that the replica is bootstrapping a new cluster. */
const ROLES = ['leader', 'follower', 'candidate', 'learner', 'witness', 'founding', 'stopped'];
const MEMBER_ROLES = ['voter', 'learner', 'witness'];
/** The two stores of a replica: the Paxos log, and the state (what results from applying the log). */
const STORES = ['log', 'state'] as const;
export type StorePart = (typeof STORES)[number];
const WRITE_BUCKETS_SECONDS = [0.0001, 0.00025, 0.0005, 0.001, 0.0025, 0.005, 0.01, 0.025, 0.05, 0.1, 0.5, 2];

export class LogMetrics {
  readonly metrics: readonly Metric<LogStatus>[];
  readonly counts: Counts = {
    leaders: 0,
    elections: 0,
    entries: 0,
    bytes: 0,
    failures: { log: 0, state: 0 },
    hasUnrepairedDamage: false,
  };
  readonly logWrites = new Histogram(
    'kvd_log_write_seconds',
    'Latency of synced log writes',
    WRITE_BUCKETS_SECONDS,
  );
  readonly stateFlushes = new Histogram(
    'kvd_state_flush_seconds',
    'Latency of synced flushes of the state',
    WRITE_BUCKETS_SECONDS,
  );
  #lastLeader = 0;

  constructor(readonly sources: LogMetricSources) {
    this.metrics = [
      this.logWrites,
      this.stateFlushes,
      ...scrapedMetrics(sources, this.counts),
      ...tlsMetrics(sources),
    ];
  }

  /** `leader` is 0 if none is known. `hasWonElection`: this replica leads, and not through a leadership transfer. */
  onLeader(leader: number, hasWonElection: boolean): void {
    if (leader === 0 || leader === this.#lastLeader) return;
    this.#lastLeader = leader;
    this.counts.leaders += 1;
    if (hasWonElection) this.counts.elections += 1;
  }

  onLogWritten(entries: number, bytes: number, seconds: number): void {
    this.logWrites.observe(seconds);
    this.counts.entries += entries;
    this.counts.bytes += bytes;
  }
}

/** Returns a `read` function whose first label is the id of a peer. */
export function readerByPeer(
  { peers }: LogMetricSources,
  read: (stats: PeerStats) => Reading,
): () => Reading {
  return () => Object.fromEntries(peers().map((stats) => [stats.id, read(stats)]));
}

function scrapedMetrics(sources: LogMetricSources, counts: Counts): Metric<LogStatus>[] {
  const { slowMs, diskSpace } = sources;
  return defineMetrics<LogStatus>([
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
      (status) => byName(MEMBER_ROLES, (name) => status.members.filter(({ role }) => role === name).length),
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
      ({ layout }) => Object.fromEntries((layout?.sites ?? []).map((site) => [site.name, site.survivesLoss])),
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
      'kvd_cut_through_slot',
      'The log slot up to which this replica has truncated its log',
      (status) => status.cutThrough,
    ],
    ['kvd_pending_requests', 'Requests waiting for a response', (status) => status.pendingRequests],
    [
      'kvd_replica_slow_seconds',
      'Recent latency of synced log writes, including event loop stalls',
      () => slowMs() / 1e3,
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
      'Corrupted parts of the data directory that were quarantined, rebuilt or repaired, and as the part `divergence`, repairs of a machine that differed from the majority; reported until the file `repairs` in that directory is deleted',
      () =>
        byName([...STORES, 'divergence'], (name) =>
          countRepairs(
            diskSpace().repairs.filter(({ part }) => (part === 'history' ? 'log' : part) === name),
          ),
        ),
    ],
    [
      'kvd_damage_unrepaired',
      '1 while damaged slots of the log, or their index, wait for a copy from another replica',
      () => counts.hasUnrepairedDamage,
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
    [
      'kvd_peer_frames_total peer direction',
      'WebSocket frames received from and sent to another replica; a frame holds one or more messages',
      readerByPeer(sources, (peer) => ({ in: peer.framesReceived, out: peer.framesSent })),
    ],
    [
      'kvd_peer_bytes_total peer direction',
      'Bytes received from and sent to another replica',
      readerByPeer(sources, (peer) => ({ in: peer.bytesReceived, out: peer.bytesSent })),
    ],
    [
      'kvd_peer_messages_total peer direction',
      'Messages received from and sent to another replica',
      readerByPeer(sources, (peer) => ({ in: peer.messagesReceived, out: peer.messagesSent })),
    ],
    [
      'kvd_peer_dropped_total peer reason',
      'Messages not sent, because the link was down or the send queue was full',
      readerByPeer(sources, (peer) => ({ down: peer.droppedDown, full: peer.droppedFull })),
    ],
  ]);
}

function tlsMetrics({ tls }: LogMetricSources): Metric<LogStatus>[] {
  if (tls === undefined) return [];
  return defineMetrics([
    [
      'kvd_tls_expiry_timestamp_seconds of',
      'Unix time at which the certificate and the CA expire',
      () => ({
        certificate: Date.parse(tls().certExpires) / 1e3,
        ca: Date.parse(tls().caExpires) / 1e3,
      }),
    ],
  ]);
}

function connectedMembersBySite({ layout, members }: LogStatus): Reading {
  const sites = (layout?.sites ?? []).map(({ name }) => name);
  return byName(sites, (name) => members.filter(({ site, connected }) => site === name && connected).length);
}

function roundTripSecondsByPeer({ members }: LogStatus): Reading {
  return Object.fromEntries(
    members.flatMap(({ id, roundTripMs }) =>
      typeof roundTripMs === 'number' ? [[id, roundTripMs / 1e3]] : [],
    ),
  );
}
