/**
 * The HTTP client of `kvctl member`, for reading and changing the membership (/v1/members). Any replica forwards the
 * request to the leader, so the client fails over to the next replica if one does not respond. A change states the
 * desired membership, so it is idempotent and can always be retried. The exception is `move-leader` without a target
 * replica: a retry would transfer leadership a second time.
 */
import { ERRORS, KvdError, type TlsDialler } from '@kvd/client';
import {
  type MembersQuery,
  type MembersReport,
  membersQueryJson,
  messageOf,
  parseMembersReport,
  readErrorJson,
} from '@kvd/store-protocol';
import { setTimeout as sleep } from 'node:timers/promises';
import { unavailable } from '../errors.js';
import { checkTokenCanBeSent, type HttpCallResponse, HttpError, httpCall, notKvdMessage } from '../http.js';

/**
 * Each attempt gets a third of the total timeout, but at least a second, because a paused replica accepts the
 * connection and never responds.
 */
const ATTEMPT_MS_MIN = 1_000;
const ATTEMPTS_PER_TIMEOUT = 3;
/** The pause after each round through all addresses. */
const PAUSE_MS = 100;
/**
 * No further attempt starts with less time left than this, because its timeout would mask the error of an earlier one.
 */
const REMAINING_MS_MIN = 300;
/**
 * The replica must time out first, so that it can report why. Part of each attempt's time is therefore reserved for the
 * response to travel back.
 */
const RESPONSE_FRACTION = 1 / 3;
const RESPONSE_MS_MAX = 500;

/** No replica responded. An error returned by a replica is more informative and takes precedence. */
class NoResponseError extends KvdError {}

export class MembersClient {
  private readonly addresses: string[];
  private addressIndex = 0;

  /** `timeoutMs` limits each request with all its attempts. */
  constructor(
    endpoints: readonly string[],
    private readonly timeoutMs: number,
    private readonly tls: TlsDialler | null = null,
  ) {
    this.addresses = [...endpoints];
  }

  /** Returns the members. @throws KvdError, or CliError unavailable */
  list(): Promise<MembersReport> {
    return this.exchange(null);
  }

  /**
   * Changes the members. With `query.plan` it is a dry run. @throws KvdError, or CliError unavailable
   */
  request(query: MembersQuery): Promise<MembersReport> {
    return this.exchange(query);
  }

  /** Tries the replicas in turn until one succeeds or the time is up. A null `query` only lists the members. */
  private async exchange(query: MembersQuery | null): Promise<MembersReport> {
    await checkTokenCanBeSent(this.addresses, this.tls);
    const deadlineMs = performance.now() + this.timeoutMs;
    let errorToReport: unknown = unavailable('no replica was contacted');
    let attemptCount = 0;
    do {
      try {
        const report = await this.attempt(query, deadlineMs - performance.now());
        this.addAddresses(report);
        return report;
      } catch (error) {
        if (priorityOf(error) >= priorityOf(errorToReport)) errorToReport = error;
        if (error instanceof KvdError && !mayRetry(query, error)) break;
      }
      this.addressIndex = (this.addressIndex + 1) % this.addresses.length;
      attemptCount += 1;
      if (attemptCount % this.addresses.length === 0) await sleep(PAUSE_MS);
    } while (deadlineMs - performance.now() > Math.min(REMAINING_MS_MIN, this.timeoutMs / 2));
    throw errorToReport;
  }

  private async attempt(query: MembersQuery | null, remainingMs: number): Promise<MembersReport> {
    const address = this.addresses[this.addressIndex] ?? '';
    // A leadership transfer returns only after an election, or after several if the replicas have to retry it.
    const isLeadershipTransfer = query?.change?.type === 'move-leader' && !query.plan;
    const attemptMsMax = isLeadershipTransfer
      ? remainingMs
      : Math.max(ATTEMPT_MS_MIN, this.timeoutMs / ATTEMPTS_PER_TIMEOUT);
    const attemptMs = Math.ceil(Math.max(1, Math.min(remainingMs, attemptMsMax)));
    const [method, body] = query === null ? (['GET'] as const) : (['POST', membersQueryJson(query)] as const);
    const responseMarginMs = Math.min(RESPONSE_MS_MAX, attemptMs * RESPONSE_FRACTION);
    const headers = { 'Kvd-Timeout-Ms': String(Math.max(1, Math.floor(attemptMs - responseMarginMs))) };
    const response = await httpCall(method, address, '/v1/members', attemptMs, body, {
      headers,
      tls: this.tls,
    }).catch((error: unknown) => {
      throw connectionErrorOf(error, address, query !== null && !query.plan);
    });
    if (response.status !== 200) throw errorOf(response, address);
    try {
      return parseMembersReport(response.body);
    } catch {
      throw new NoResponseError('KVD_UNAVAILABLE', `${address}: ${notKvdMessage(response)}`);
    }
  }

  /** Adds the members to the address list, because the configured endpoints may leave the cluster. */
  private addAddresses(report: MembersReport): void {
    for (const { address } of report.members)
      if (!this.addresses.includes(address)) this.addresses.push(address);
  }
}

function mayRetry(query: MembersQuery | null, error: KvdError): boolean {
  // Replica id 0 means that no target was named.
  const isTransferWithoutTarget = query?.change?.type === 'move-leader' && query.change.replicaId === 0;
  return ERRORS[error.code].retry && !(isTransferWithoutTarget && error.outcome === 'unknown');
}

/** The error for a request without a response. The outcome of a change is indeterminate if a connection was made. */
function connectionErrorOf(error: unknown, address: string, isChange: boolean): KvdError {
  const message = `${address}: ${messageOf(error)}`;
  const isRefused = error instanceof HttpError && error.isRefused;
  if (isRefused || !isChange) return new NoResponseError('KVD_UNAVAILABLE', message);
  return new NoResponseError('KVD_OUTCOME_UNKNOWN', `${message}; it is safe to run the same command again`);
}

/**
 * Of all failed attempts, the one with the highest priority is reported. From highest to lowest: the attempt may
 * have changed something (3), a replica returned an error (2), no replica responded (1), any other error (0).
 */
function priorityOf(error: unknown): number {
  if (!(error instanceof KvdError)) return 0;
  if (error.outcome === 'unknown') return 3;
  return error instanceof NoResponseError ? 1 : 2;
}

function errorOf(response: HttpCallResponse, address: string): KvdError {
  try {
    const error = readErrorJson(JSON.parse(response.body));
    if (error !== null) return new KvdError(error.code, error.message);
  } catch {
    // Not JSON. The errors below cover that.
  }
  // A proxy may have forwarded the request before it failed.
  if (response.status >= 500) return new KvdError('KVD_INTERNAL', `${address}: HTTP ${response.status}`);
  return new NoResponseError('KVD_UNAVAILABLE', `${address}: ${notKvdMessage(response)}`);
}
