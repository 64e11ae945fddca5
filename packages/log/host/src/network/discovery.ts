/**
 * Cluster discovery: asks other replicas which cluster they belong to and who its members are. A starting replica uses
 * it for --join, and to check --peers. The responses only determine which replicas to connect to. The authoritative
 * membership is in the log.
 */
import { setTimeout as sleep } from 'node:timers/promises';
import { errorMessage, initialIdsAndRoles, matchesMembers } from '@kvd/protocol';
import type { Trace } from '@kvd/log-core';
import type { Service } from '@kvd/log-directory';
import { performance } from '@kvd/socket';
import { formatPeers, type InitialMember, type PeerAddress } from '../addresses.js';
import type { Certificates } from '../tls/certificates.js';
import { type HttpGetResponse, httpGet, NoTlsError } from './http-get.js';
import { StartError } from '../start-error.js';
import { SERVICE_PATHS } from './services.js';
import * as v from 'valibot';

const RESPONSE_TIMEOUT_MS = 2_000;
const BACK_OFF_MIN_MS = 100;
const BACK_OFF_MAX_MS = 5_000;
/** How long to look for a replica that knows the current membership. All machines may be starting at the same time. */
const MEMBERS_TIMEOUT_MS = 10_000;

/** The fields of GET /v1/status that are needed. */
const STATUS = v.object({
  clusterId: v.pipe(v.string(), v.regex(/^([0-9a-f]{32})?$/, 'is not a cluster id')),
  // `ready` is described in DiscoveredCluster. `clusterId` is empty while the replica belongs to no cluster.
  ready: v.optional(v.boolean(), false),
  members: v.array(
    v.object({
      id: v.number(),
      address: v.string(),
      incarnation: v.string(),
      connected: v.boolean(),
      role: v.optional(v.string(), 'voter'),
    }),
  ),
});

/** What a store with tokens tells a caller that may not join. */
const STATUS_WITHOUT_MEMBERS = v.object({ needsToken: v.literal(true) });

/** Every response of kvd/log names its service. One of kvd is recognized by its error code. */
const RESPONSE_OF_OTHER_SERVICE = {
  kvd: v.object({ service: v.literal('kvd/log') }),
  'kvd/log': v.object({ code: v.pipe(v.string(), v.startsWith('KVD_')) }),
};

/** A replica of kvd has found one of kvd/log, or the reverse. */
export class OtherServiceError extends StartError {
  constructor(message: string) {
    super('badUsage', message);
  }
}

/** The replica that asks. */
export interface Asker {
  readonly service: Service;
  /** Null without TLS. */
  readonly certificates: Certificates | null;
  /** Ends the queries, and the polling, which then throws. */
  readonly signal?: AbortSignal | undefined;
}

const PLAIN_KVD: Asker = { service: 'kvd', certificates: null };

export interface DiscoveredCluster {
  readonly clusterId: string;
  /** Whether the responding replica knows a leader with a quorum. */
  readonly ready: boolean;
  readonly members: readonly (PeerAddress & {
    /** Identifies the member's data directory. It changes when the member loses its disk. */
    readonly incarnation: string;
    /** Whether the responding replica is connected to this member. */
    readonly connected: boolean;
    readonly role: string;
  })[];
}

/** Receives an address that has not reported a cluster, and the reason. */
export type JoinWaitListener = (address: string, reason: string) => void;

/**
 * Polls, without a time limit, until a replica at one of `addresses` reports its cluster. Each distinct problem is
 * logged once, and passed to `onWait`.
 * @throws StartError if an address belongs to the other service, and none reports a cluster
 */
export async function findCluster(
  addresses: readonly string[],
  trace: Trace,
  asker: Asker = PLAIN_KVD,
  onWait?: JoinWaitListener,
): Promise<DiscoveredCluster> {
  const discovered = await pollUntil(addresses, trace, asker, (cluster) => cluster, { onWait });
  if (discovered === null) throw new Error('cluster discovery ended without a result');
  return discovered;
}

/**
 * Whether `peers`, the list from --peers, names the cluster's current members. It asks the other replicas in the list,
 * because this replica has been offline and its own log may be outdated. Also returns false if none of them gives a
 * definite answer in time.
 */
export async function matchesCurrentMembers(
  peers: readonly InitialMember[],
  ownId: number,
  trace: Trace,
  asker: Asker,
): Promise<boolean> {
  const addresses = peers.filter(({ id }) => id !== ownId).map(({ address }) => address);
  const expectedMembers = initialIdsAndRoles(formatPeers(peers));
  // A match counts from any replica. A mismatch counts only from a ready replica, since others may be out of date. Null
  // means "ask again".
  const decide = ({ members, ready }: DiscoveredCluster): 'match' | 'mismatch' | null => {
    const reportedMembers = members.map((member) => ({ ...member, replicaId: member.id }));
    if (matchesMembers(expectedMembers, reportedMembers)) return 'match';
    return ready ? 'mismatch' : null;
  };
  if (addresses.length === 0) return false;
  const decision = await pollUntil(addresses, trace, asker, decide, { timeoutMs: MEMBERS_TIMEOUT_MS });
  return decision === 'match';
}

/** Polls with exponential backoff until `decide` returns something other than null. Returns null on timeout. */
async function pollUntil<T>(
  addresses: readonly string[],
  trace: Trace,
  asker: Asker,
  decide: (cluster: DiscoveredCluster) => T | null,
  {
    timeoutMs = Number.POSITIVE_INFINITY,
    onWait,
  }: { timeoutMs?: number; onWait?: JoinWaitListener | undefined },
): Promise<T | null> {
  const loggedProblems = new Set<string>();
  let wrongAddress = '';
  const onProblem = (address: string, reason: string, error?: unknown): void => {
    if (error instanceof OtherServiceError) wrongAddress = `${address} ${reason}`;
    if (loggedProblems.has(`${address} ${reason}`)) return;
    loggedProblems.add(`${address} ${reason}`);
    trace.event('warn', 'join-waits', { address, reason });
    onWait?.(address, reason);
  };
  const deadlineMs = performance.now() + timeoutMs;
  for (let backOffMs = BACK_OFF_MIN_MS; ; backOffMs = Math.min(BACK_OFF_MAX_MS, backOffMs * 2)) {
    const cluster = await queryAll(addresses, onProblem, asker);
    if (cluster === null && wrongAddress !== '') throw new OtherServiceError(wrongAddress);
    const decision = cluster === null ? null : decide(cluster);
    if (decision !== null || performance.now() + backOffMs > deadlineMs) return decision;
    await sleep(backOffMs, undefined, { signal: asker.signal });
  }
}

/**
 * Queries all addresses in parallel. Returns one response, preferably from a ready replica. Returns null if no replica
 * belongs to a cluster, or if they belong to different clusters. `onProblem` receives every problem.
 */
export async function queryAll(
  addresses: readonly string[],
  onProblem: (address: string, reason: string, error?: unknown) => void,
  asker: Asker = PLAIN_KVD,
): Promise<DiscoveredCluster | null> {
  const clustersByAddress = new Map<string, DiscoveredCluster>();
  const queries = addresses.map(async (address) => {
    try {
      clustersByAddress.set(address, await queryCluster(address, asker));
    } catch (error) {
      if (asker.signal?.aborted !== true) onProblem(address, errorMessage(error), error);
    }
  });
  await Promise.all(queries);
  const clusters = [...clustersByAddress.values()];
  if (new Set(clusters.map(({ clusterId }) => clusterId)).size > 1) {
    for (const [address, { clusterId }] of clustersByAddress)
      onProblem(
        address,
        `belongs to cluster ${clusterId}, but other listed replicas belong to a different cluster`,
      );
    return null;
  }
  return clusters.find(({ ready }) => ready) ?? clusters[0] ?? null;
}

/** Queries one replica. @throws Error if it does not respond properly, or belongs to no cluster yet */
export async function queryCluster(address: string, asker: Asker): Promise<DiscoveredCluster> {
  const { status, text } = await getStatus(address, asker);
  if (v.is(RESPONSE_OF_OTHER_SERVICE[asker.service], parseJson(text)))
    throw new OtherServiceError(
      `is a replica of ${asker.service === 'kvd' ? 'kvd/log' : 'kvd'}, not of ${asker.service}`,
    );
  if (status !== 200) throw new Error(`responded with status ${status}: ${text.trim().slice(0, 200)}`);
  const body = parseJson(text);
  const parsed = v.safeParse(STATUS, body);
  if (!parsed.success && v.is(STATUS_WITHOUT_MEMBERS, body))
    throw new Error(
      "lists its members only for a replica's certificate: add this host to its --tls-peer-names, or connect with TLS",
    );
  if (!parsed.success) throw new Error('is not a kvd replica');
  const { clusterId, members } = parsed.output;
  if (clusterId === '' || members.length === 0) throw new Error('does not belong to a cluster yet');
  return parsed.output;
}

/** Tries TLS first, and falls back to plaintext only if this replica also accepts connections without TLS. */
async function getStatus(
  address: string,
  { service, certificates, signal }: Asker,
): Promise<HttpGetResponse> {
  const get = (tls = certificates?.dialWithHostCheck() ?? null): Promise<HttpGetResponse> =>
    httpGet(address, SERVICE_PATHS[service].status, RESPONSE_TIMEOUT_MS, tls, signal);
  try {
    return await get();
  } catch (error) {
    if (!(error instanceof NoTlsError) || !certificates?.acceptsPlain) throw error;
    return get(null);
  }
}

function parseJson(text: string): unknown {
  try {
    return JSON.parse(text);
  } catch {
    return null;
  }
}
