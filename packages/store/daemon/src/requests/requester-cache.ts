/**
 * An LRU cache of Requesters (requester.ts), which pass the requests of HTTP clients to the replica. There is one for
 * each auth token, and one for requests without a token. A Requester may hold a session, which makes retried writes
 * apply only once.
 */
import { NO_TOKEN, type TokenId } from '@kvd/store-protocol';
import type { ReplicaApi } from '@kvd/store-service';
import type { ReadAuditLog } from '../auth/read-audit-log.js';
import { Requester } from './requester.js';

/**
 * The cache is bounded because unauthenticated clients can send any number of tokens. Beyond this size, idle Requesters
 * are evicted.
 */
const CACHED_MAX = 1_024;

export class RequesterCache {
  readonly #replica: Pick<ReplicaApi, 'request' | 'dropRequests'>;
  readonly #auditLog: ReadAuditLog | null;
  readonly #byToken = new Map<TokenId, Requester>();
  readonly anonymous: Requester;

  /** `auditLog` is the audit log of clients' reads, or null if it is disabled. */
  constructor(replica: Pick<ReplicaApi, 'request' | 'dropRequests'>, auditLog: ReadAuditLog | null = null) {
    this.#replica = replica;
    this.#auditLog = auditLog;
    this.anonymous = new Requester(replica, NO_TOKEN, auditLog);
  }

  forToken(token: TokenId): Requester {
    if (token === NO_TOKEN) return this.anonymous;
    const cached = this.#byToken.get(token);
    const requester = cached ?? new Requester(this.#replica, token, this.#auditLog);
    // Keep the map in order of last use, so that #evictIdle() finds the least recently used first.
    this.#byToken.delete(token);
    this.#byToken.set(token, requester);
    if (cached === undefined) this.#evictIdle();
    return requester;
  }

  /** Fails all pending requests, because the replica has stopped. */
  close(): void {
    for (const requester of [this.anonymous, ...this.#byToken.values()]) requester.close();
  }

  #evictIdle(): void {
    if (this.#byToken.size <= CACHED_MAX) return;
    const idle = [...this.#byToken].filter(([, requester]) => requester.isIdle);
    // Prefer to keep Requesters that have a session: a new session would count against the cluster's limit, and their
    // tokens are known to be valid.
    const [token, requester] = idle.find(([, each]) => !each.session.isOpen) ?? idle[0] ?? [];
    if (token === undefined) return;
    requester?.close();
    this.#byToken.delete(token);
  }
}
