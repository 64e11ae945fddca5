/**
 * Reads and changes the members over HTTP (/v1/members). Any replica passes the request to the leader, so
 * when one does not answer, the next one is asked. A change says what the members are to be, so it may be
 * sent again whatever became of it. The exception is `move-leader` without a replica, which would move it twice.
 */
import { ERRORS, KvdError, type TlsDialler } from '@kvd/client';
import {
  type MembersQuery,
  type MembersReport,
  membersQueryJson,
  parseMembersReport,
  readErrorJson,
} from '@kvd/protocol';
import { setTimeout as sleep } from 'node:timers/promises';
import { unavailable } from '../errors.js';
import { type HttpAnswer, HttpError, httpCall, notKvd } from '../http.js';

/**
 * An attempt gets a third of the whole time, and at least a second. A paused replica accepts the connection
 * and never answers.
 */
const ATTEMPT_MS_MIN = 1_000;
const ATTEMPTS_IN_TIME = 3;
const PAUSE_MS = 100;
/** With less time left there is no further attempt. Its timeout would hide the error of an earlier one. */
const ATTEMPT_MS_LEAST = 300;
/**
 * The replica must give up first, and say why. So a part of an attempt's time is kept for the answer to
 * travel.
 */
const ANSWER_SHARE = 1 / 3;
const ANSWER_MS_MAX = 500;

/** No replica answered. Errors that a replica answered say more. */
class Unanswered extends KvdError {}

export class MembersClient {
  private readonly addresses: string[];
  private at = 0;

  /** `timeoutMs` limits each request with all its attempts. */
  constructor(
    endpoints: readonly string[],
    private readonly timeoutMs: number,
    private readonly tls: TlsDialler | null = null,
  ) {
    this.addresses = [...endpoints];
  }

  /** Returns the members. @throws KvdError, or CliError unavailable */
  ask(): Promise<MembersReport> {
    return this.exchange(null);
  }

  /**
   * Changes the members. With `plan` it only returns what the change would do. @throws KvdError, or CliError
   * unavailable
   */
  request(query: MembersQuery): Promise<MembersReport> {
    return this.exchange(query);
  }

  private async exchange(query: MembersQuery | null): Promise<MembersReport> {
    const deadlineMs = performance.now() + this.timeoutMs;
    let failure: unknown = unavailable('no replica was asked');
    let tried = 0;
    do {
      try {
        const report = await this.attempt(query, deadlineMs - performance.now());
        this.learn(report);
        return report;
      } catch (error) {
        if (weightOf(error) >= weightOf(failure)) failure = error;
        if (error instanceof KvdError && !mayRetry(query, error)) break;
      }
      this.at = (this.at + 1) % this.addresses.length;
      tried += 1;
      if (tried % this.addresses.length === 0) await sleep(PAUSE_MS);
    } while (deadlineMs - performance.now() > Math.min(ATTEMPT_MS_LEAST, this.timeoutMs / 2));
    throw failure;
  }

  private async attempt(query: MembersQuery | null, leftMs: number): Promise<MembersReport> {
    const address = this.addresses[this.at] ?? '';
    // A hand-over is answered after an election, or after several if the replicas have to retry it.
    const isHandOver = query?.change?.type === 'move-leader' && !query.plan;
    const patienceMs = isHandOver ? leftMs : Math.max(ATTEMPT_MS_MIN, this.timeoutMs / ATTEMPTS_IN_TIME);
    const attemptMs = Math.ceil(Math.max(1, Math.min(leftMs, patienceMs)));
    const [method, body] = query === null ? (['GET'] as const) : (['POST', membersQueryJson(query)] as const);
    const answerMs = Math.min(ANSWER_MS_MAX, attemptMs * ANSWER_SHARE);
    const headers = { 'Kvd-Timeout-Ms': String(Math.max(1, Math.floor(attemptMs - answerMs))) };
    const answer = await httpCall(method, address, '/v1/members', attemptMs, body, {
      headers,
      tls: this.tls,
    }).catch((error: unknown) => {
      throw lostConnection(error, address, query !== null && !query.plan);
    });
    if (answer.status !== 200) throw errorOf(answer, address);
    try {
      return parseMembersReport(answer.body);
    } catch {
      throw new Unanswered('KVD_UNAVAILABLE', `${address}: ${notKvd(answer)}`);
    }
  }

  /** Remembers the members. The given endpoints may leave the cluster. */
  private learn(report: MembersReport): void {
    for (const { address } of report.members)
      if (!this.addresses.includes(address)) this.addresses.push(address);
  }
}

function mayRetry(query: MembersQuery | null, error: KvdError): boolean {
  const movesToAny = query?.change?.type === 'move-leader' && query.change.replicaId === 0;
  return ERRORS[error.code].retry && !(movesToAny && error.outcome === 'unknown');
}

/** A change is certainly not done only when no connection was made. */
function lostConnection(error: unknown, address: string, isChange: boolean): KvdError {
  const why = `${address}: ${error instanceof Error ? error.message : String(error)}`;
  const isRefused = error instanceof HttpError && error.isRefused;
  if (isRefused || !isChange) return new Unanswered('KVD_UNAVAILABLE', why);
  return new Unanswered('KVD_OUTCOME_UNKNOWN', `${why}; it is safe to run the same command again`);
}

/**
 * The failure with the highest weight is reported. An attempt that may have changed something matters more
 * than a later one that did nothing.
 */
function weightOf(error: unknown): number {
  if (!(error instanceof KvdError)) return 0;
  if (error.outcome === 'unknown') return 3;
  return error instanceof Unanswered ? 1 : 2;
}

function errorOf(answer: HttpAnswer, address: string): KvdError {
  try {
    const error = readErrorJson(JSON.parse(answer.body));
    if (error !== null) return new KvdError(error.code, error.message);
  } catch {
    // Not JSON. The errors below cover that.
  }
  // A proxy may have forwarded the request before it failed.
  if (answer.status >= 500) return new KvdError('KVD_INTERNAL', `${address}: HTTP ${answer.status}`);
  return new Unanswered('KVD_UNAVAILABLE', `${address}: ${notKvd(answer)}`);
}
