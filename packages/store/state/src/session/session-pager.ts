/**
 * Pages idle sessions out to the result store when the session table is nearly full, and back in when they are used
 * (RESULT-STORE.md, "Sessions"). Without it, processes that exit without closing their sessions would fill the table.
 *
 * Rule: a session is either in the table or in the store, with all its results. (S8)
 * Why safe: both moves are part of apply, and depend only on the replicated state. The store keeps an entry for longer
 *   than an idle session lives.
 */
import {
  type ClusterMs,
  bin,
  decodeAs,
  encodeAs,
  list,
  nameOfOwner,
  PRINCIPAL_BYTES_MAX,
  record,
  SESSION_IN_FLIGHT_MAX,
  type SessionId,
  SESSIONS_MAX,
  str,
  uint,
} from '@kvd/store-protocol';
import { damaged } from '@kvd/storage';
import { DONE } from '../apply/batches.js';
import type { AuthTable } from '../auth/auth-table.js';
import type { QuotaOwner } from '../auth/quota-owner.js';
import type { ResultStore } from '../result-store/result-store.js';
import { NAMESPACES } from '../result-store/result-records.js';
import {
  ACTIVITY_GRANULARITY_MS,
  isSessionExpired,
  type Session,
  type SessionTable,
} from './session-table.js';
import { decodeStoredResult, encodeStoredResult, valueKeysOf } from './stored-result.js';

/** A slot pages out this many sessions more than it must, so that few slots have to sort the sessions. */
const EXTRA_SESSIONS = 128;
/** A slot stops paging out once it has moved this many results, and one more for each of its commands. */
const RESULTS_PER_SLOT = 1_024;
/** A session that holds more than this is expensive to move, and is paged out only after IDLE_MS. */
const SMALL_SESSION = { results: 64, largeBytes: 128 * 1024 };
const IDLE_MS = 2 * ACTIVITY_GRANULARITY_MS;
/** A result of up to this size that contains no value is stored in its session's entry. */
const INLINE_BYTES_MAX = 48;
const NO_METADATA = new Uint8Array(0);

const PAGED_SESSION = record('session', {
  activeMs: uint('activity'),
  lowest: uint('lowest unanswered'),
  principal: str('principal', PRINCIPAL_BYTES_MAX),
  largeBytes: uint('size of large results'),
  inline: list(
    'results',
    SESSION_IN_FLIGHT_MAX,
    record('result', { sequence: uint('sequence'), encoded: bin('result', INLINE_BYTES_MAX) }),
  ),
  /** The sequence numbers of the results that have entries of their own. */
  separate: list('results', SESSION_IN_FLIGHT_MAX, uint('sequence')),
});

/** What the pager needs of the state model. */
interface PagerContext {
  readonly sessions: SessionTable;
  readonly results: ResultStore;
  readonly auth: AuthTable;
  readonly clusterMs: ClusterMs;
}

export class SessionPager {
  constructor(private readonly model: PagerContext) {}

  /** Pages out the least recently used sessions as needed, at the start of a slot with this many commands. */
  makeRoom(commands: number): void {
    const { sessions } = this.model;
    const excess = sessions.size + commands - SESSIONS_MAX;
    if (excess > 0) this.pageOutOldest(excess + EXTRA_SESSIONS, commands, () => true);
    if (sessions.isShortOfResults)
      this.pageOutOldest(EXTRA_SESSIONS, commands, ({ results }) => results.size > SMALL_SESSION.results);
    if (sessions.isShortOfLargeResults)
      this.pageOutOldest(EXTRA_SESSIONS, commands, ({ largeBytes }) => largeBytes > 0);
  }

  /**
   * Returns the session, after paging it in if necessary. Undefined if it is not open, and `no-room` if it is open but
   * the table cannot take it now.
   * @throws StoreError
   */
  get(
    id: SessionId,
    { quotaOwner, isAdmin }: { readonly quotaOwner: QuotaOwner; readonly isAdmin: boolean },
  ): Session | 'no-room' | undefined {
    const { sessions, results, auth, clusterMs } = this.model;
    const inMemory = sessions.get(id);
    if (inMemory !== undefined) return inMemory;
    const entry = results.get(sessionName(id));
    if (entry === undefined) return undefined;
    const paged = decodeAs(PAGED_SESSION, entry.metadata, 'session');
    if (isSessionExpired(paged, clusterMs)) return undefined;
    // Authorization knows only the owners of the sessions in memory.
    if (auth.enabled && !isAdmin && paged.principal !== quotaOwner.owner) return undefined;
    if (!sessions.mayPageIn(quotaOwner, paged.largeBytes)) return 'no-room';

    results.delete(sessionName(id));
    const session = sessions.open(id, clusterMs, paged.principal);
    sessions.discardResultsBelow(session, paged.lowest);
    for (const { sequence, encoded } of paged.inline)
      sessions.store(session, sequence, decodeStoredResult(encoded));
    for (const sequence of paged.separate) {
      const stored = results.get(resultName(id, sequence));
      if (stored === undefined) throw damaged(`result ${sequence} of session ${id} is missing`);
      sessions.store(session, sequence, stored.result);
    }
    return session;
  }

  private pageOutOldest(count: number, commands: number, isWanted: (session: Session) => boolean): void {
    const { sessions, results } = this.model;
    // The table's own order is not the same on all replicas, because a restart reorders ties.
    const candidates = [...sessions.sessions.values()]
      .filter((session) => isWanted(session) && this.isSmallOrIdle(session))
      .sort((a, b) => a.activeMs - b.activeMs || a.id - b.id);
    const targetSize = sessions.size - count;
    let resultsLeft = RESULTS_PER_SLOT + commands;
    for (const session of candidates) {
      if (sessions.size <= targetSize || resultsLeft <= 0) return;
      const owner = this.ownerOf(session);
      if (!results.hasCapacity(owner)) continue;
      resultsLeft -= session.results.size;
      this.pageOut(session, owner);
    }
  }

  private isSmallOrIdle({ results, largeBytes, activeMs }: Session): boolean {
    const isSmall = results.size <= SMALL_SESSION.results && largeBytes <= SMALL_SESSION.largeBytes;
    return isSmall || this.model.clusterMs - activeMs >= IDLE_MS;
  }

  /** Clients without a token choose their own names, and all count as one owner. */
  private ownerOf({ principal }: Session): string {
    return this.model.auth.ownerOfName(nameOfOwner(principal)) === principal ? principal : '';
  }

  private pageOut(session: Session, owner: string): void {
    const { sessions, results } = this.model;
    const inline: { sequence: number; encoded: Uint8Array }[] = [];
    const separate: number[] = [];
    // A restart also reorders the results.
    for (const [sequence, result] of [...session.results].sort(([a], [b]) => a - b)) {
      const encoded = valueKeysOf(result).length === 0 ? encodeStoredResult(result) : null;
      if (encoded !== null && encoded.length <= INLINE_BYTES_MAX) {
        inline.push({ sequence, encoded });
      } else {
        separate.push(sequence);
        results.set(resultName(session.id, sequence), owner, { metadata: NO_METADATA, result });
      }
    }
    const metadata = encodeAs(PAGED_SESSION, { ...session, inline, separate });
    results.set(sessionName(session.id), owner, { metadata, result: DONE });
    sessions.remove(session);
  }
}

const sessionName = (id: SessionId): string => `${NAMESPACES.session}${id}`;
const resultName = (id: SessionId, sequence: number): string =>
  `${NAMESPACES.sessionResult}${id}.${sequence}`;
