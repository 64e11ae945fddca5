/** An LRU cache of Requesters: one per token, and one for requests without a token. */
import { NO_TOKEN, type TokenId } from '@kvd/protocol';
import type { ReplicaApi } from '@kvd/replica';
import type { ReadLog } from '../auth/read-audit-log.js';
import { Requester } from './requester.js';

/**
 * The cache is bounded because unauthenticated clients can send any number of tokens. Beyond this size, idle Requesters
 * are evicted.
 */
const CACHED_MAX = 1_024;

export class Requesters {
  readonly #replica: Pick<ReplicaApi, 'request' | 'forgetSink'>;
  readonly #log: ReadLog | null;
  readonly #byToken = new Map<TokenId, Requester>();
  readonly withoutToken: Requester;

  /** `log` is the audit log of clients' reads, or null if it is disabled. */
  constructor(replica: Pick<ReplicaApi, 'request' | 'forgetSink'>, log: ReadLog | null = null) {
    this.#replica = replica;
    this.#log = log;
    this.withoutToken = new Requester(replica, NO_TOKEN, log);
  }

  of(token: TokenId): Requester {
    if (token === NO_TOKEN) return this.withoutToken;
    const known = this.#byToken.get(token);
    const requester = known ?? new Requester(this.#replica, token, this.#log);
    // Keep the map in order of last use, so that #dropIdle() finds the least recently used first.
    this.#byToken.delete(token);
    this.#byToken.set(token, requester);
    if (known === undefined) this.#dropIdle();
    return requester;
  }

  /** Fails all pending requests, because the replica has stopped. */
  close(): void {
    for (const requester of [this.withoutToken, ...this.#byToken.values()]) requester.close();
  }

  #dropIdle(): void {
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
