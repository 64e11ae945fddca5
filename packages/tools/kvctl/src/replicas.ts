/**
 * kvctl's HTTP requests to replicas. requestCluster() sends one request, failing over from one endpoint to the next.
 * fetchReplicaReports() asks all replicas for their status (GET /v1/status), and returns a *report* for each. A status
 * query covers the given addresses and every member that a response lists. A replica that is reachable at two addresses
 * is counted once.
 */
import { KvdError, type TlsDialler } from '@kvd/client';
import { type JsonFields, readErrorJson } from '@kvd/store-protocol';
import { unavailable } from './errors.js';
import {
  fieldsIn,
  type HttpCallResponse,
  httpCall,
  HttpError,
  type Method,
  notKvdMessage,
  objectsIn,
  parseObject,
} from './http.js';

/** How to reach a cluster over HTTP. */
export interface ClusterAccess {
  readonly endpoints: readonly string[];
  readonly timeoutMs: number;
  readonly tls: TlsDialler | null;
}

/** How long to wait for an endpoint once another one has reported its cluster id. */
const OTHER_ENDPOINTS_TIMEOUT_MS = 300;

/** How long anyStatus() waits for the other replicas once one has responded. */
const ANY_STATUS_STRAGGLERS_MS = 100;
/** The replica id in the report of an address that nothing identifies. */
const UNKNOWN_ID = 0;

/** The status of a replica, or why there is none. */
export interface ReplicaReport {
  /** 0 if the address did not respond and no other replica identifies it. */
  readonly id: number;
  readonly address: string;
  readonly reachable: boolean;
  /** Why it is unreachable, else empty. */
  readonly error: string;
  /** True if a replica of kvd/log has refused the request, as it does without `admin: true` or a replica's certificate. */
  readonly isRefusedByLog?: boolean;
  /** Its status response. Empty if it is unreachable. */
  readonly status: JsonFields;
}

/** The status of the leader, or else of any replica. Empty when none responds. */
export async function anyStatus({
  endpoints,
  timeoutMs,
  tls,
}: ClusterAccess): Promise<ReplicaReport['status']> {
  const allReports = await fetchReplicaReports(endpoints, timeoutMs, ANY_STATUS_STRAGGLERS_MS, tls);
  const reports = allReports.filter(({ reachable }) => reachable);
  return (reports.find(({ status }) => status.role === 'leader') ?? reports[0])?.status ?? {};
}

/**
 * Returns a report for every replica, sorted by id. Each request may take `timeoutMs`. Once one replica has responded,
 * the others have `stragglersMs` left, so that an unresponsive replica does not delay the result.
 */
export async function fetchReplicaReports(
  endpoints: readonly string[],
  timeoutMs: number,
  stragglersMs = timeoutMs,
  tls: TlsDialler | null = null,
): Promise<ReplicaReport[]> {
  // First round: the given endpoints.
  const endpointReports = await fetchEndpointReports(endpoints, timeoutMs, stragglersMs, tls);
  const reportByIdentity = new Map<string, ReplicaReport>();
  for (const report of endpointReports)
    if (report.reachable) reportByIdentity.set(identityOf(report), report);
  // Second round: the other members that those responses list.
  const memberReports = await Promise.all(
    [...membersWithoutReport(endpointReports, reportByIdentity)].map(async ([identity, { id, address }]) => {
      // An endpoint that did not respond is not queried again.
      const earlierFailure = endpointReports.find(
        (report) => !report.reachable && report.address === address,
      );
      const report =
        earlierFailure ?? (await fetchReport(address, id, Math.min(timeoutMs, stragglersMs), tls));
      return [identity, report.reachable ? report : { ...report, id }] as const;
    }),
  );
  for (const [identity, report] of memberReports)
    if (!reportByIdentity.has(identityOf(report))) reportByIdentity.set(identity, report);
  // List unresponsive endpoints only if no replica responded. Otherwise they are most likely members that are already
  // listed under another address.
  const listedReports = reportByIdentity.size > 0 ? [...reportByIdentity.values()] : endpointReports;
  return listedReports.sort((a, b) => a.id - b.id);
}

/**
 * Identifies the replica `id` in the cluster of `report`, as "REPLICA_ID CLUSTER_ID". The id alone is not enough,
 * because the endpoints may span two clusters with the same replica ids.
 */
function identityOf(report: ReplicaReport, id = report.id): string {
  return `${id} ${textOf(report, 'clusterId')}`;
}

/** The members that some report lists, but that have not responded themselves, by identityOf(). */
function membersWithoutReport(
  reports: readonly ReplicaReport[],
  reachableByIdentity: ReadonlyMap<string, ReplicaReport>,
): Map<string, { readonly id: number; readonly address: string }> {
  const reachableAddresses = new Set([...reachableByIdentity.values()].map(({ address }) => address));
  const members = new Map<string, { readonly id: number; readonly address: string }>();
  for (const report of reports) {
    for (const member of membersOf(report)) {
      const identity = identityOf(report, member.id);
      if (!reachableByIdentity.has(identity) && !reachableAddresses.has(member.address))
        members.set(identity, member);
    }
  }
  return members;
}

/** Queries only the given addresses, in parallel. */
export async function fetchEndpointReports(
  endpoints: readonly string[],
  timeoutMs: number,
  stragglersMs: number,
  tls: TlsDialler | null,
): Promise<ReplicaReport[]> {
  const stragglers = new AbortController();
  let timer: NodeJS.Timeout | undefined;
  const onResponse = (): void => {
    timer ??= setTimeout(() => stragglers.abort(), stragglersMs);
  };
  const reports = await Promise.all(
    [...new Set(endpoints)].map((address) =>
      fetchReport(address, UNKNOWN_ID, timeoutMs, tls, { onResponse, stop: stragglers.signal }),
    ),
  );
  clearTimeout(timer);
  return reports;
}

/**
 * Groups the reports by cluster. A replica that reports no cluster id is assigned to a cluster that lists it as a
 * member, or else to the first cluster.
 */
export function clustersIn(reports: readonly ReplicaReport[]): ReplicaReport[][] {
  const clusterOf = (report: ReplicaReport): string => textOf(report, 'clusterId');
  const clusterIds = [...new Set(reports.map(clusterOf))].filter((id) => id !== '');
  const clusterOfMember = ({ id }: ReplicaReport): string | undefined =>
    clusterIds.find((clusterId) =>
      reports.some(
        (other) => clusterOf(other) === clusterId && membersOf(other).some((member) => member.id === id),
      ),
    ) ?? clusterIds[0];
  if (clusterIds.length < 2) return [[...reports]];
  return clusterIds.map((clusterId) =>
    reports.filter((report) => (clusterOf(report) || clusterOfMember(report)) === clusterId),
  );
}

/** The error for replicas that belong to several clusters. */
export function multipleClustersError(clusters: readonly (readonly ReplicaReport[])[]): KvdError {
  const addressLists = clusters.map((reports) => reports.map(({ address }) => address).join(', '));
  const help =
    'specify the endpoints of only one. If a replica lost its disk, docs/guide/OPERATIONS.md, "Replace a failed disk", says what to do';
  return new KvdError(
    'KVD_WRONG_CLUSTER',
    `these are different clusters: ${addressLists.join(' and ')}; ${help}`,
  );
}

/** @throws KvdError KVD_WRONG_CLUSTER when the endpoints belong to different clusters */
export async function checkSingleCluster({ endpoints, timeoutMs, tls }: ClusterAccess): Promise<void> {
  if (endpoints.length < 2) return;
  const reports = await fetchEndpointReports(
    endpoints,
    timeoutMs,
    Math.min(timeoutMs, OTHER_ENDPOINTS_TIMEOUT_MS),
    tls,
  );
  const clusters = clustersIn(reports.filter(({ reachable }) => reachable));
  if (clusters.length > 1) throw multipleClustersError(clusters);
}

/**
 * Fetches one status. `id` goes into the report if the replica does not respond. Parallel requests
 * share a `stragglerControl`: the first onResponse() starts a timer, and `stop` aborts the remaining requests when the
 * timer fires.
 */
async function fetchReport(
  address: string,
  id: number,
  timeoutMs: number,
  tls: TlsDialler | null,
  stragglerControl?: { readonly onResponse: () => void; readonly stop: AbortSignal },
): Promise<ReplicaReport> {
  const deadlineMs = performance.now() + timeoutMs;
  let response: HttpCallResponse | undefined;
  try {
    response = await httpCall('GET', address, '/v1/status', timeoutMs, undefined, {
      stop: stragglerControl?.stop,
      tls,
    });
    const fields = statusIn(response);
    stragglerControl?.onResponse();
    const reasonField = await fetchNotReadyReason(address, fields, deadlineMs - performance.now(), tls);
    return { id: fields.id, address, reachable: true, error: '', status: { ...fields, ...reasonField } };
  } catch (error) {
    return {
      id,
      address,
      reachable: false,
      error: (error as Error).message,
      ...(response !== undefined && isRefusalOfLog(response) && { isRefusedByLog: true }),
      status: {},
    };
  }
}

function isRefusalOfLog({ status, body }: HttpCallResponse): boolean {
  return status >= 400 && status < 500 && fieldsIn(body)['service'] === 'kvd/log';
}

/** @throws Error if the response is not a status, with kvd's error or a message that the server is not kvd */
function statusIn(response: HttpCallResponse): JsonFields & { readonly id: number } {
  const fields = fieldsIn(response.body);
  const { id, code = readErrorJson(fields)?.code, message } = fields;
  if (response.status === 200 && typeof id === 'number') return { ...fields, id };
  if (code === undefined && isRefusalOfLog(response)) throw new Error(String(message));
  throw new Error(typeof code === 'string' ? `${code}: ${String(message)}` : notKvdMessage(response));
}

/**
 * Queries /readyz for the reason that a replica is not ready. The status includes a reason only if the cause lies in
 * that replica itself, rather than in the rest of the cluster.
 */
async function fetchNotReadyReason(
  address: string,
  { ready, reason }: JsonFields,
  timeoutMs: number,
  tls: TlsDialler | null,
): Promise<{ readonly reason?: string }> {
  if (ready !== false || (typeof reason === 'string' && reason !== '')) return {};
  // The status without a reason is still worth showing.
  const response = await httpCall('GET', address, '/readyz', Math.max(1, Math.ceil(timeoutMs)), undefined, {
    tls,
  }).catch(() => null);
  const { message } = response?.status === 503 ? fieldsIn(response.body) : ({} as JsonFields);
  return typeof message === 'string' ? { reason: message } : {};
}

/** A field of the replica's status as text. Empty if it is missing. */
export function textOf(report: ReplicaReport, field: string): string {
  const value = report.status[field];
  return typeof value === 'string' || typeof value === 'number' ? String(value) : '';
}

/** A numeric field of the replica's status. 0 if it is missing. */
export function numberOf(report: ReplicaReport, field: string): number {
  const value = report.status[field];
  return typeof value === 'number' ? value : 0;
}

function membersOf({ status }: ReplicaReport): { id: number; address: string }[] {
  return objectsIn(status['members']).flatMap(({ id, address }) =>
    typeof id === 'number' && typeof address === 'string' ? { id, address } : [],
  );
}

/** True if the reports are those of a kvd/log cluster, and not of the key-value store. */
export function isLogCluster(reports: readonly ReplicaReport[]): boolean {
  return reports.some((report) => textOf(report, 'service') === 'kvd/log');
}

/** The id of the leader, or 0 when none responds. */
export function leaderOf(reports: readonly ReplicaReport[]): number {
  return reports.find((report) => textOf(report, 'role') === 'leader')?.id ?? 0;
}

/**
 * Sends a request to the endpoints in turn, and returns the response body as parsed by `parseBody`.
 * @throws KvdError, CliError unavailable
 */
export async function requestCluster<T>(
  access: ClusterAccess,
  parseBody: (body: string) => T,
  method: Method,
  path: string,
  body?: unknown,
  headers: Readonly<Record<string, string>> = {},
): Promise<T> {
  const { endpoints, timeoutMs, tls } = access;
  await checkSingleCluster(access);
  const failures: string[] = [];
  for (const address of endpoints) {
    try {
      const response = await httpCall(method, address, path, timeoutMs, body, { headers, tls });
      if (response.status === 200) return parseBody(response.body);
      const error = readErrorJson(parseObject(response.body));
      if (error !== null) throw new KvdError(error.code, error.message);
      failures.push(`${address}: ${notKvdMessage(response)}`);
    } catch (error) {
      if (!(error instanceof HttpError || error instanceof SyntaxError)) throw error;
      failures.push(`${address}: ${error.message}`);
    }
  }
  throw unavailable(failures.join('; '));
}
