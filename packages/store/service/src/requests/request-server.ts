/**
 * Admits the requests that reach this replica, which may be a witness, and decides which of them need the leader. The
 * log brings those there (request-router.ts in @kvd/log-core). A request's `token` is its client's auth token.
 */
import {
  type Request,
  type Response,
  NO_TOKEN,
  type TokenId,
  errorIn,
  errorResponse,
  requestSummary,
} from '@kvd/store-protocol';
import type { ForwardedRequest, LogHandle, RequestSummarizer } from '@kvd/log-core';
import type { Identity } from '@kvd/paxos';
import type { FairScheduler } from '../flow-control/fair-scheduler.js';
import { KvRequest } from './kv-request.js';
import type { KvStateMachine } from '../ports.js';
import { RateLimiter } from '../flow-control/rate-limiter.js';
import type { ReplySink } from '../api.js';
import { StaleReadGate } from '../stale-reads/stale-read-gate.js';
import { VersionGate } from './version-gate.js';

/** How many requests may be unanswered at once. */
const OUTSTANDING_MAX = 100_000;

export interface RequestServerDependencies {
  readonly log: LogHandle;
  /** Null on a witness, which leaves all checks of tokens to the leader. */
  readonly state: Pick<KvStateMachine, 'authState' | 'revision'> | null;
  readonly scheduler: FairScheduler;
  readonly readStale: (pending: KvRequest) => void;
}

export class RequestServer {
  readonly staleReads: StaleReadGate;
  readonly rateLimiter: RateLimiter;
  readonly versionGate: VersionGate;

  constructor(private readonly deps: RequestServerDependencies) {
    const { log, state } = deps;
    this.rateLimiter = new RateLimiter(log.requests.outstanding, () => state?.authState, log.options.tickMs);
    this.versionGate = new VersionGate(log);
    this.staleReads = new StaleReadGate({
      revision: () => state?.revision ?? 0,
      freshness: log.state,
      electionTicks: log.toTicks(log.options.electionTimeoutMs),
      readLocally: deps.readStale,
      readLinearizably: (pending) => {
        pending.needsLeader = true;
        log.requests.route(pending);
      },
    });
  }

  get isAuthEnabled(): boolean {
    return this.deps.state?.authState.enabled ?? false;
  }

  /** The token's name, or '' if this replica knows no such token. */
  nameOf(token: TokenId): string {
    return this.deps.state?.authState.nameOf(token) ?? '';
  }

  /**
   * Accepts a request, whose response will go to `sink`. Returns null if it was rejected immediately. `forwarded` is
   * true if it must not be passed on to another replica: a peer forwarded it, or it is the leader's own.
   */
  request(sink: ReplySink, requestId: number, request: Request, forwarded: boolean): KvRequest | null {
    const admission = this.rateLimiter.admit(sink.token ?? NO_TOKEN, request, OUTSTANDING_MAX);
    if (admission.type === 'rejected') {
      sink.reply(requestId, errorResponse('KVD_OVERLOADED', admission.message));
      return null;
    }
    const pending = new KvRequest(sink, requestId, request, forwarded, admission.outstanding);
    // Fair scheduling turns on when several tokens are active. Unknown tokens do not count, so that an unauthenticated
    // client cannot turn it on.
    if (pending.token !== NO_TOKEN && this.nameOf(pending.token) !== '')
      this.deps.scheduler.onRequest(pending);
    if (request.type === 'mutate') pending.arrivedMs = this.deps.scheduler.exactMs();
    this.deps.log.requests.add(pending, SUMMARIZER);
    return pending;
  }

  /**
   * Handles a forwarded request. When authentication is enabled, only members may forward. The forwarder states which
   * auth token its client presented and is believed, so a removed replica could otherwise act as any client.
   */
  onForwarded(
    from: Identity,
    { forwardId, senderId: token, request }: ForwardedRequest<Request>,
    sink: ReplySink,
  ): void {
    const { members } = this.deps.log.cluster;
    const member = members.find(({ replicaId }) => replicaId === from.replicaId);
    if (!this.isAuthEnabled || member?.incarnation === from.incarnation) {
      this.request(token === undefined ? sink : { ...sink, token }, forwardId, request, true);
      return;
    }
    // The client is not at fault, so it gets an error that makes it try another replica.
    const reason = member ? 'has not been readmitted yet' : 'is not a member of this cluster';
    sink.reply(forwardId, errorResponse('KVD_UNAVAILABLE', `replica ${from.replicaId} ${reason}`));
  }

  /** False if the leader's onForwarded() would refuse this replica. */
  get mayForward(): boolean {
    const { cluster, identity } = this.deps.log;
    const { members } = cluster;
    const member = members.find(({ replicaId }) => replicaId === identity.replicaId);
    return !this.isAuthEnabled || members.length === 0 || member?.incarnation === identity.incarnation;
  }

  /** Deals with a stale read, or with a request that the cluster version does not allow. Returns false for any other. */
  intercept(pending: KvRequest): boolean {
    const version = this.versionGate.checkRequest(pending.request);
    // `undecided`: a new leader does not know the cluster version yet.
    if (version.type === 'undecided') this.deps.log.requests.postpone(pending);
    else if (version.type === 'too-low') pending.fail('KVD_LEVEL_TOO_LOW', version.message);
    else if (pending.isStaleRead) this.routeStale(pending);
    else return false;
    return true;
  }

  private routeStale(pending: KvRequest): void {
    const { bounds } = pending.request;
    if (bounds === undefined) this.deps.readStale(pending);
    else this.staleReads.admit(pending, bounds);
  }

  tick(): void {
    this.rateLimiter.tick();
    this.deps.scheduler.tick();
    this.staleReads.tick();
  }
}

const SUMMARIZER: RequestSummarizer = {
  ofRequest: requestSummary,
  ofResponse(response: Response) {
    const result = response.type === 'result' ? response.result : response;
    return {
      revision: 'revision' in result ? result.revision : null,
      error: errorIn(response)?.code ?? null,
    };
  },
};
