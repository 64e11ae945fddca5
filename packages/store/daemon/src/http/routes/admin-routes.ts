/**
 * Builds the responses of the endpoints that describe or control this one replica: /v1/status,
 * /metrics and /v1/chaos (fault injection). None of them goes through the Paxos log.
 *
 * A ReplicaStatus is the replica's view of itself and the cluster. Its `needsToken` means that authentication is
 * enabled, and a `leader` of 0 that no leader is known.
 */
import type { Repair } from '@kvd/data-directory';
import type { ReplicaStatus } from '@kvd/store-service';
import type { DuplicateIncarnationReport } from '@kvd/transport';
import { type HostHealth, type HttpResponse, jsonResponse, metricsResponse, type TlsReport } from '@kvd/host';
import type { Chaos } from '../../faults/chaos.js';
import type { Fields } from '../../logging/fields.js';

/** The TLS status that a replica reports. */
interface TlsStatus extends TlsReport {
  /** Open connections without TLS. They will be closed once TLS is required. */
  readonly plainConnections: number;
}

/** The daemon's information about itself. Most fields appear in GET /v1/status under these names. */
export interface DaemonInfo extends HostHealth {
  readonly version: string;
  readonly uptimeMs: number;
  /** Why unauthenticated clients can use this replica, or an empty string. */
  readonly exposure: string;
  /**
   * The free disk space in bytes, if the disk is so full that the replica has released its reserve file (space that it
   * preallocates for this case). Otherwise null (the default).
   */
  readonly roomLeftBytes?: number | null;
  /** Replica ids under which two processes are running, on copies of one data directory. Default: none. */
  readonly twins?: readonly DuplicateIncarnationReport[];
  /** Corruption that was found at startup and repaired from other replicas. Default: none. */
  readonly repairs?: readonly Repair[];
  /** Which damaged slots wait for a peer's copy. Default: null, for none. */
  readonly unrepairedDamage?: string | null;
  /** The first slot that the replica can send to an archiver. Default: Infinity, which leaves the field out. */
  readonly logKeptFrom?: number;
  /** The cluster version that a release must support to open the data directory. Default: the cluster version. */
  readonly dataLevel?: number;
  /** How far this replica's clock is ahead of the others. Default: 0. */
  readonly clockOffsetMs?: number;
  /** The replica's wall clock, in ms since 1970. */
  readonly wallMs?: number;
  /** The size of another replica's state, or 0 if unknown. */
  readonly stateBytesOf?: (id: number) => number;
  /** Whether the console may inject faults into this cluster. Default: false. */
  readonly isLocal?: boolean;
  /** The replica's TLS status. Absent or null without TLS. */
  readonly tls?: TlsStatus | null;
}

/** A smaller offset is ordinary clock drift, and is not reported. */
const REPORTED_CLOCK_OFFSET_MS_MIN = 500;

/**
 * Builds the response of GET /v1/status. `reachable` is always true here. Tools that query many replicas add rows with
 * `reachable: false` for those that do not respond.
 */
export function statusJson(status: ReplicaStatus, info: DaemonInfo): Fields {
  const {
    version,
    uptimeMs,
    exposure,
    isLocal = false,
    tls = null,
    roomLeftBytes = null,
    twins = [],
    repairs = [],
    unrepairedDamage = null,
    dataLevel = status.level,
    clockOffsetMs = 0,
    logKeptFrom = Number.POSITIVE_INFINITY,
    stateBytesOf = () => 0,
  } = info;
  const daemonFields = {
    version,
    uptimeMs,
    exposure,
    dataLevel,
    ...(roomLeftBytes !== null && { roomLeftBytes }),
    ...(twins.length > 0 && { twins }),
    ...(repairs.length > 0 && { repairs }),
    ...(unrepairedDamage !== null && { unrepairedDamage }),
    ...(Number.isFinite(logKeptFrom) && { logKeptFrom }),
    ...(Math.abs(clockOffsetMs) >= REPORTED_CLOCK_OFFSET_MS_MIN && { clockOffsetMs }),
    ...(info.wallMs !== undefined && { wallMs: info.wallMs }),
    ...(isLocal && { local: true }),
    ...(tls !== null && { tls }),
  };
  const { copying, ...replicaFields } = status;
  return {
    ...replicaFields,
    reachable: true,
    ...daemonFields,
    ...(copying && { copying: transferProgressOf(copying, stateBytesOf) }),
  };
}

/**
 * The status for a non-admin token. `applyFailure.details` describes a command that could not be applied, including its
 * keys and author, so it is removed.
 */
export function withoutAdminDetails(status: ReplicaStatus): ReplicaStatus {
  if (status.applyFailure === undefined) return status;
  const { details: _details, ...applyFailure } = status.applyFailure;
  return { ...status, applyFailure };
}

/**
 * The progress of a snapshot transfer (the field `copying`): `bytes` were received from replica `from` in `ms`. The
 * total size `ofBytes` and the remaining time `leftMs` are estimates, or null if unknown.
 */
function transferProgressOf(
  { from, bytes, ms }: NonNullable<ReplicaStatus['copying']>,
  stateBytesOf: (id: number) => number,
): Fields {
  const senderStateBytes = stateBytesOf(from);
  if (senderStateBytes === 0 || bytes === 0) return { from, bytes, ofBytes: null, leftMs: null };
  const ofBytes = Math.max(senderStateBytes, bytes);
  return { from, bytes, ofBytes, leftMs: Math.round(((ofBytes - bytes) / bytes) * ms) };
}

/**
 * The status for clients without a token when authentication is enabled. With `mayJoin` it includes the members'
 * addresses, which a joining replica needs.
 */
export function anonymousStatus(status: ReplicaStatus, mayJoin: boolean): HttpResponse {
  const { id, role, ready, leader, clusterId, members } = status;
  const cluster = mayJoin ? { clusterId, members } : {};
  return jsonResponse(200, { id, role, ready, leader, ...cluster, reachable: true, needsToken: true });
}

export function anonymousMetrics({ id, ready }: ReplicaStatus): HttpResponse {
  return metricsResponse(
    `# HELP kvd_ready 1 if linearizable requests can be served. Other metrics need a valid token.
# TYPE kvd_ready gauge
kvd_ready{replica="${id}"} ${ready ? 1 : 0}
`,
  );
}

export function chaosResponse(chaos: Chaos, status: ReplicaStatus): HttpResponse {
  return jsonResponse(200, { ...chaos.settings, down: status.down });
}

/** PUT /v1/chaos. Omitted settings are left unchanged. */
export function setChaos(chaos: Chaos, changes: Partial<Chaos['settings']>): void {
  const settings = { ...chaos.settings, ...changes };
  chaos.configure({ ...settings, roles: [...new Set(settings.roles)] });
}
