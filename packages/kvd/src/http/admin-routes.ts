/**
 * Answers what operators and drills ask one replica: status, health, metrics, chaos. None of it goes through
 * the log.
 */
import type { ReplicaStatus } from '@kvd/replica';
import type { Repair } from '@kvd/store';
import type { TwinReport } from '@kvd/transport';
import { type Fields, integerIn } from '../basics.js';
import type { Chaos } from '../chaos.js';
import { CHAOS_MS_MAX, PAXOS_ROLES } from '../options/option-table.js';
import type { TlsFacts } from '../tls/certificates.js';
import { type Call, fitting } from './call.js';
import { type Answer, errorAnswer, jsonAnswer, OK } from './respond.js';
import * as v from 'valibot';

/** What the daemon knows about itself. */
export interface DaemonFacts {
  readonly version: string;
  readonly uptimeMs: number;
  /** Why the process should be restarted, or empty. */
  readonly failure: string;
  readonly stopping: boolean;
  /** Why strangers can use this replica, or empty. */
  readonly exposure: string;
  /**
   * The free bytes on its disk, if the disk is so full that the replica has given up its reserve. Default,
   * and null: it has not.
   */
  readonly roomLeftBytes?: number | null;
  /** Numbers under which two processes run, on copies of one data directory. Default: none. */
  readonly twins?: readonly TwinReport[];
  /** What starts found damaged, and mended with the help of the others. Default: nothing. */
  readonly repairs?: readonly Repair[];
  /** The first slot that is kept for archives beside the log. Default, and Infinity: none is. */
  readonly logKeptFrom?: number;
  /** By how much its clock is ahead of the others'. Default: 0. */
  readonly clockOffsetMs?: number;
  /** The size of the state of another replica; 0: not known. */
  readonly stateBytesOf?: (id: number) => number;
  /** May the console break this cluster? Default: no. */
  readonly isLocal?: boolean;
  /** The replica's facts about TLS. Absent or null: it runs without TLS. */
  readonly tls?: TlsFacts | null;
}

/** Less is the ordinary drift of clocks. */
const CLOCK_OFFSET_MS = 1_000;

const CHAOS_SETTINGS = v.strictObject({
  failRate: v.exactOptional(v.pipe(v.number(), v.minValue(0), v.maxValue(1))),
  intervalMs: v.exactOptional(integerIn(10, CHAOS_MS_MAX)),
  downMs: v.exactOptional(integerIn(1, CHAOS_MS_MAX)),
  roles: v.exactOptional(
    v.pipe(v.array(v.picklist(PAXOS_ROLES)), v.minLength(1), v.maxLength(PAXOS_ROLES.length)),
  ),
});

/** `reachable` is for tools that ask many replicas and add lines for those that do not answer. */
export function statusJson(status: ReplicaStatus, facts: DaemonFacts): Fields {
  const {
    version,
    uptimeMs,
    exposure,
    isLocal = false,
    tls = null,
    roomLeftBytes = null,
    twins = [],
    repairs = [],
    clockOffsetMs = 0,
    logKeptFrom = Number.POSITIVE_INFINITY,
    stateBytesOf = () => 0,
  } = facts;
  const more = {
    version,
    uptimeMs,
    exposure,
    ...(roomLeftBytes !== null && { roomLeftBytes }),
    ...(twins.length > 0 && { twins }),
    ...(repairs.length > 0 && { repairs }),
    ...(Number.isFinite(logKeptFrom) && { logKeptFrom }),
    ...(Math.abs(clockOffsetMs) >= CLOCK_OFFSET_MS && { clockOffsetMs }),
    ...(isLocal && { local: true }),
    ...(tls !== null && { tls }),
  };
  const { copying, ...known } = status;
  return {
    ...known,
    reachable: true,
    ...more,
    ...(copying && { copying: progressOf(copying, stateBytesOf) }),
  };
}

/** The status for a token that is no admin's. It must not learn the keys or the author of another client's command. */
export function withoutAdminDetails(status: ReplicaStatus): ReplicaStatus {
  if (status.applyFailure === undefined) return status;
  const { details: _details, ...applyFailure } = status.applyFailure;
  return { ...status, applyFailure };
}

/** How far a copy of another replica's state is. `ofBytes` and `leftMs` are about right; null: not known. */
function progressOf(
  { from, bytes, ms }: NonNullable<ReplicaStatus['copying']>,
  stateBytesOf: (id: number) => number,
): Fields {
  const total = stateBytesOf(from);
  if (total === 0 || bytes === 0) return { from, bytes, ofBytes: null, leftMs: null };
  const ofBytes = Math.max(total, bytes);
  return { from, bytes, ofBytes, leftMs: Math.round(((ofBytes - bytes) / bytes) * ms) };
}

/**
 * The status for clients without a token, where rights are on. With `mayJoin` it has the addresses of the
 * members, which a new replica has to know.
 */
export function littleStatus(status: ReplicaStatus, mayJoin: boolean): Answer {
  const { id, role, ready, leader, clusterId, members } = status;
  const cluster = mayJoin ? { clusterId, members } : {};
  return jsonAnswer(200, { id, role, ready, leader, ...cluster, reachable: true, needsToken: true });
}

export function littleMetrics({ id, ready }: ReplicaStatus): Answer {
  return metricsAnswer(
    `# HELP kvd_ready 1 when linearizable requests can be answered. Other metrics need a valid token.
# TYPE kvd_ready gauge
kvd_ready{replica="${id}"} ${ready ? 1 : 0}
`,
  );
}

export function metricsAnswer(body: string): Answer {
  return { status: 200, headers: { 'Content-Type': 'text/plain; version=0.0.4; charset=utf-8' }, body };
}

/**
 * Alive means that the process answers and its disk has not failed for good. Supervisors have no token, so where
 * rights are on they learn no reasons.
 */
export function liveAnswer({ needsToken }: ReplicaStatus, { failure }: DaemonFacts): Answer {
  if (failure !== '') return errorAnswer('KVD_STORAGE', needsToken ? 'not alive' : failure);
  return OK;
}

/** Ready means that linearizable requests can be answered, here or by the leader, and that the replica keeps up. */
export function readyAnswer(status: ReplicaStatus, facts: DaemonFacts): Answer {
  if (facts.stopping) return errorAnswer('KVD_UNAVAILABLE', 'this replica is stopping');
  const { catchingUp } = status;
  if (status.ready && catchingUp === undefined) return OK;
  if (status.needsToken) return errorAnswer('KVD_UNAVAILABLE', 'not ready');
  if (status.ready) return errorAnswer('KVD_UNAVAILABLE', catchingUp ?? '');
  const why =
    status.leader === 0 ? 'no leader is known' : `the leader, replica ${status.leader}, does not answer`;
  return errorAnswer('KVD_UNAVAILABLE', status.reason === '' ? why : status.reason);
}

export function chaosAnswer(chaos: Chaos, status: ReplicaStatus): Answer {
  return jsonAnswer(200, { ...chaos.settings, down: status.down });
}

/** PUT /v1/chaos. Settings that are left out stay as they are. */
export async function setChaos(chaos: Chaos, call: Call): Promise<void> {
  const hint = ` (the settings are ${Object.keys(CHAOS_SETTINGS.entries).join(', ')})`;
  const settings = { ...chaos.settings, ...fitting(CHAOS_SETTINGS, await call.json(), hint) };
  chaos.configure({ ...settings, roles: [...new Set(settings.roles)] });
}
