/**
 * Exactly-once execution. Deduplicates commands by session sequence number or by Idempotency-Key, so that a command
 * takes effect once no matter how often it appears in the log. Also answers queries for a command's outcome (PROTOCOL,
 * "Exactly once"). The commands themselves are run by command-dispatcher.ts.
 *
 * A client can make its retries safe in two ways:
 * - It opens a session and numbers its commands. Each command's `origin` has the session (0 for none), its sequence
 *   number, and the lowest number that the client still awaits a result for. Results are stored until the client
 *   acknowledges them by raising that number (`session.lowest`).
 * - It sends an Idempotency-Key, under which the result is stored for a limited time. Such a command is of type
 *   `keyed`, and wraps the `inner` command.
 *
 * An `owner` identifies the client's auth token, and is empty without one. The space for stored results is limited per
 * owner (`quotaOwner`).
 */
import {
  type ClusterMs,
  type Command,
  type CommandResult,
  nameOfOwner,
  type Origin,
  type SessionId,
  supports,
  type TxnOperation,
} from '@kvd/store-protocol';
import { type DecodedCommand, DONE, errorResult, plainCommandOf } from '../apply/batches.js';
import type { CommandContext } from '../apply/command-context.js';
import { keyStringRangeOf } from '../kv/key-range.js';
import type { IdempotencyTable } from './idempotency-table.js';
import type { AuthTable } from '../auth/auth-table.js';
import type { SessionPager } from './session-pager.js';
import { largeBytesOf, type Session, type SessionTable } from './session-table.js';
import { isRedacted, type StoredResult, withCounterKeys, withoutCounterKeys } from './stored-result.js';

/**
 * Stored in place of a result after a client queries the outcome of an operation that was never applied. It fences the
 * operation, so that a delayed copy is rejected. No command returns this error by itself. The text is part of the
 * content hash, so it must never change.
 */
const FENCED = errorResult(
  'KVD_FENCED',
  'it was asked what became of this, when nothing had: now nothing will',
);

/** Stored in place of the result of a command that a recovery skipped (APPLY-FAILURES, "Skipping a command"). */
const SKIPPED = errorResult(
  'KVD_FENCED',
  'this request stopped the cluster and was skipped by kvctl recover; it was not applied and must not be sent again',
);

export type Mutation = Extract<Command, { readonly origin: Origin }>;

/** Executes the commands. */
interface CommandExecutor {
  nowMs(): ClusterMs;
  run(decoded: DecodedCommand, context: CommandContext): CommandResult;
  mutate(command: Mutation, context: CommandContext, session: Session): CommandResult;
  /** True if the command at this position is a placeholder for one that a recovery skips. */
  isSkipped(position: number): boolean;
}

export class ExactlyOnce {
  readonly sessions: SessionTable;
  private readonly pager: SessionPager;
  private readonly idempotency: IdempotencyTable;
  private readonly auth: AuthTable;

  constructor(
    tables: {
      sessions: SessionTable;
      sessionPager: SessionPager;
      idempotency: IdempotencyTable;
      auth: AuthTable;
    },
    private readonly executor: CommandExecutor,
  ) {
    this.sessions = tables.sessions;
    this.pager = tables.sessionPager;
    this.idempotency = tables.idempotency;
    this.auth = tables.auth;
  }

  /**
   * True if the command was already applied or never will be, so that its result does not depend on any keys. Also true
   * if its session is paged out, because it may then be a retry.
   * @throws StoreError
   */
  hasFixedResult(decoded: DecodedCommand, owner: string): boolean {
    if (decoded.type === 'error') return true;
    if (decoded.type === 'keyed') {
      const key = this.scopedKey(decoded.idempotencyKey, owner);
      return this.idempotency.resultOf(key) !== undefined || this.hasFixedResult(decoded.inner, owner);
    }
    const { command } = decoded;
    if (!('origin' in command) || command.origin.session === 0) return false;
    const session = this.sessions.get(command.origin.session);
    return (
      session === undefined ||
      command.origin.sequence < session.lowest ||
      session.results.has(command.origin.sequence)
    );
  }

  /** Runs a command that has an Idempotency-Key, or returns the result stored under that key. */
  runKeyed(
    { idempotencyKey, bytes, inner }: Extract<DecodedCommand, { type: 'keyed' }>,
    context: CommandContext,
  ): CommandResult {
    // Reject an outcome query with a key of its own. Its stored result would contain another result, and querying that
    // key in turn would nest results without limit. A `plain` command is one that is not wrapped again.
    if (inner.type === 'plain' && OUTCOME_QUERIES.has(inner.command.type))
      return errorResult('KVD_BAD_REQUEST', 'a request about an outcome cannot have an Idempotency-Key');
    const key = this.scopedKey(idempotencyKey, context.quotaOwner.owner);
    // `bytes` is the encoded command. It is a conflict if the key was used for a different one.
    const stored = this.idempotency.find(key, bytes);
    if (stored === 'conflict') {
      return errorResult('KVD_IDEMPOTENCY_CONFLICT', 'this Idempotency-Key was used for another request');
    }
    if (stored !== undefined) return withoutCounterKeys(stored);
    if (!this.idempotency.hasCapacity(context.quotaOwner)) return TOO_MANY_KEYS;
    // The result of a retry within a session was produced by an earlier command, which may have had other keys.
    const storedInSession = this.storedInSession(inner, context);
    const result = this.executor.run(inner, { ...context, idempotencyKey });
    // A session stores the results of its own commands, so nothing is lost if this table has no space for one.
    const allowsLarge = this.idempotency.hasCapacityForLargeResult(context.quotaOwner);
    const skipsStoring = hasSequenceNumber(inner) && !allowsLarge && largeBytesOf(result) > 0;
    if (result.type === 'error' || skipsStoring) return result;
    const toStore = storedInSession ?? storedFormOf(result, plainCommandOf(inner), context);
    this.idempotency.store(
      key,
      bytes,
      fitted(toStore, allowsLarge),
      this.executor.nowMs(),
      context.quotaOwner,
    );
    return result;
  }

  private storedInSession(decoded: DecodedCommand, context: CommandContext): StoredResult | undefined {
    if (decoded.type !== 'plain' || !('origin' in decoded.command)) return undefined;
    const { session: id, sequence } = decoded.command.origin;
    const session = id === 0 ? undefined : this.pager.get(id, context);
    return session === 'no-room' ? undefined : session?.results.get(sequence);
  }

  /**
   * Removes the values of the keys in these ranges from the results in memory, for an erasure (rule E1 of ERASURE.md). The
   * requests are still never executed again: a retry gets an error that says that it was applied. After the next flush,
   * their records no longer have the values. The result store needs no call, because it consults the erasure table.
   *
   * The time that it takes depends on the results that it replaces, not on how many are stored.
   */
  redact(ranges: readonly { readonly from: Uint8Array; readonly to: Uint8Array }[]): void {
    const keyRanges = ranges.map(keyStringRangeOf);
    this.sessions.redact(keyRanges);
    this.idempotency.inMemory.redact(keyRanges);
  }

  /**
   * Returns the key under which the table stores an Idempotency-Key. While authentication is enabled, that is the
   * scoped key `OWNER\0KEY`, so that no client can obtain another's result. Otherwise it is the bare `KEY`.
   *
   * A request may be retried after authentication was turned on or off, and must not be applied twice. So whichever
   * form already has a result is used. The exception is a bare key that looks like a scoped one: a client that sends
   * `alice\0k` must not get the result that the token alice stored for `k`.
   */
  private scopedKey(key: Uint8Array, owner: string): Uint8Array {
    if (owner === '') return key;
    const scoped = Buffer.concat([Buffer.from(`${owner}\0`), key]);
    if (this.idempotency.resultOf(scoped) !== undefined) return scoped;
    if (!this.auth.enabled) return key;
    const wasStoredWithoutAuth = this.idempotency.resultOf(key) !== undefined && !this.isTokenScoped(key);
    return wasStoredWithoutAuth ? key : scoped;
  }

  /** True if the key, in the form that the table stores, is scoped to a token. */
  private isTokenScoped(key: Uint8Array): boolean {
    const end = key.indexOf(0);
    if (end <= 0) return false;
    const name = nameOfOwner(Buffer.from(key.subarray(0, end)).toString('utf8'));
    return this.auth.has(name) || this.auth.wasRevoked(name);
  }

  /**
   * The session's id is the command's position in the log. `principal` is the name that the client gives itself, which
   * is used only if it has no token.
   */
  openSession({ position, quotaOwner }: CommandContext, principal: string): CommandResult {
    if (!this.sessions.mayOpen(quotaOwner)) return TOO_MANY_SESSIONS;
    this.sessions.open(position, this.executor.nowMs(), quotaOwner.owner || principal);
    return { type: 'session', session: position };
  }

  keepAlive(id: SessionId, context: CommandContext): CommandResult {
    const session = this.pager.get(id, context);
    if (session === 'no-room') return TOO_MANY_SESSIONS;
    if (session === undefined) return sessionExpired(id);
    this.sessions.touch(session, this.executor.nowMs());
    return DONE;
  }

  closeSession(id: SessionId, context: CommandContext): CommandResult {
    const session = this.pager.get(id, context);
    if (session === 'no-room') return TOO_MANY_SESSIONS;
    if (session !== undefined) this.sessions.remove(session);
    return DONE;
  }

  /**
   * Runs a session's command exactly once. A retry gets the stored result, as safety rule S8 of PROTOCOL.md demands.
   * Errors are not stored: they changed nothing, so a later attempt may succeed.
   */
  mutateOnce(command: Mutation, context: CommandContext): CommandResult {
    const { session: id, sequence, lowestUnanswered } = command.origin;
    const session = this.pager.get(id, context);
    if (session === 'no-room') return TOO_MANY_SESSIONS;
    if (session === undefined) return sessionExpired(id);
    this.sessions.touch(session, this.executor.nowMs());
    if (sequence < session.lowest) {
      const message = `session ${id} has acknowledged all results below ${session.lowest}, so that of ${sequence} is gone`;
      return errorResult('KVD_SEQUENCE_FORGOTTEN', message);
    }
    this.sessions.discardResultsBelow(session, lowestUnanswered);
    const stored = session.results.get(sequence);
    if (stored !== undefined) return withoutCounterKeys(stored);
    if (!this.sessions.hasCapacity(session, context.quotaOwner)) return tooManyResults(id);
    const result = this.executor.mutate(command, context, session);
    // A client that revokes its own token thereby closes this session.
    const isOpen = this.sessions.get(id) === session;
    if (isOpen && result.type !== 'error' && mayModifyState(command)) {
      const toStore = storedFormOf(result, command.type === 'guarded' ? command.command : command, context);
      this.sessions.store(
        session,
        sequence,
        fitted(toStore, this.sessions.hasCapacityForLargeResult(session)),
      );
    }
    return result;
  }

  /** True if there is space for a large result, both in the session and under the idempotency key. */
  hasCapacityForLargeResult(
    { idempotencyKey, quotaOwner }: CommandContext,
    session: Session | null,
  ): boolean {
    if (session !== null && !this.sessions.hasCapacityForLargeResult(session)) return false;
    return idempotencyKey.length === 0 || this.idempotency.hasCapacityForLargeResult(quotaOwner);
  }

  /**
   * Tells a client what became of the command with this sequence number in the session `id`:
   * - `applied`, with its result.
   * - `never`: it was not applied. It is fenced now: a stored error ensures that it never will be.
   * - `answered`: the client has acknowledged the result, or an erasure has removed it.
   * - `forgotten`: the session is gone, so the outcome is unknown.
   */
  outcome(id: number, sequence: number, context: CommandContext): CommandResult {
    const { quotaOwner, position } = context;
    const session = this.pager.get(id, context);
    if (session === 'no-room') return TOO_MANY_SESSIONS;
    if (session === undefined) return outcomeOf({ status: 'forgotten' });
    const stored = session.results.get(sequence);
    if (stored !== undefined) return outcomeFromStored(stored);
    if (sequence < session.lowest) return outcomeOf({ status: 'answered' });
    if (!this.sessions.hasCapacity(session, quotaOwner)) return tooManyResults(id);
    this.sessions.store(session, sequence, this.fenceAt(position));
    return outcomeOf({ status: 'never' });
  }

  /** Like `outcome()`, for a command that was sent with an Idempotency-Key. */
  keyedOutcome(
    idempotencyKey: Uint8Array,
    { tokenName, isAdmin, quotaOwner, position }: CommandContext,
  ): CommandResult {
    const key = this.scopedKey(idempotencyKey, quotaOwner.owner);
    // If the client has a token but `scopedKey()` returned the bare key, the result was stored before authentication
    // was enabled, and may be another client's.
    const predatesAuth = tokenName !== '' && key === idempotencyKey;
    if (this.auth.enabled && predatesAuth && !isAdmin) return KEY_PREDATES_AUTH;
    const stored = this.idempotency.resultOf(key);
    if (stored !== undefined) return outcomeFromStored(stored);
    if (!this.idempotency.hasCapacity(quotaOwner)) return TOO_MANY_KEYS;
    this.idempotency.fence(key, this.fenceAt(position), this.executor.nowMs(), quotaOwner);
    return outcomeOf({ status: 'never' });
  }

  private fenceAt(position: number): CommandResult {
    return this.executor.isSkipped(position) ? SKIPPED : FENCED;
  }
}

const TOO_MANY_SESSIONS = errorResult('KVD_OVERLOADED', 'too many sessions are open');
const TOO_MANY_KEYS = errorResult('KVD_OVERLOADED', 'too many Idempotency-Keys are in use');

const KEY_PREDATES_AUTH = errorResult(
  'KVD_FORBIDDEN',
  'this Idempotency-Key is from before the rights: an admin may ask about it, or repeat the request with it',
);

const OUTCOME_QUERIES: ReadonlySet<Command['type']> = new Set(['outcome', 'keyed-outcome']);

/** True if the command can modify the state in some circumstances. Its result is then stored for retries. */
export function mayModifyState(command: Command): boolean {
  // A guarded command wraps another command.
  if (command.type === 'guarded') return mayModifyState(command.command);
  if (command.type !== 'txn') return true;
  return command.success.some(isWrite) || command.failure.some(isWrite);
}

const isWrite = ({ type }: TxnOperation): boolean => type !== 'get';

/** True if the command has a sequence number in a session. */
function hasSequenceNumber(decoded: DecodedCommand): boolean {
  return decoded.type === 'plain' && 'origin' in decoded.command && decoded.command.origin.session > 0;
}

/** The form in which to store the result that `command` has just produced. */
function storedFormOf(
  result: CommandResult,
  command: Command | undefined,
  { quotaOwner }: CommandContext,
): StoredResult {
  if (result.type !== 'txn' || command?.type !== 'txn' || !supports(quotaOwner.clusterVersion, 'erasure'))
    return result;
  return withCounterKeys(result, command);
}

/** Drops the counter keys if there is no space for them. That is safe: any erasure then redacts the result. */
function fitted(stored: StoredResult, allowsLarge: boolean): StoredResult {
  return allowsLarge || largeBytesOf(stored) === 0 ? stored : withoutCounterKeys(stored);
}

type Outcome = Extract<CommandResult, { type: 'outcome' }>['outcome'];

function outcomeOf(outcome: Outcome): CommandResult {
  return { type: 'outcome', outcome };
}

function outcomeFromStored(stored: StoredResult): CommandResult {
  if (isRedacted(stored)) return outcomeOf({ status: 'answered' });
  // Released clients cannot decode a stored response.
  if (stored.type === 'response') return outcomeOf({ status: 'applied', result: DONE });
  const fenced = stored.type === 'error' && stored.code === 'KVD_FENCED';
  return outcomeOf(fenced ? { status: 'never' } : { status: 'applied', result: withoutCounterKeys(stored) });
}

function tooManyResults(session: number): CommandResult {
  return errorResult(
    'KVD_OVERLOADED',
    `session ${session} has too many results that its client has not acknowledged`,
  );
}

function sessionExpired(session: number): CommandResult {
  return errorResult(
    'KVD_SESSION_EXPIRED',
    `session ${session} is not open: it expired, was closed, or never existed`,
  );
}
