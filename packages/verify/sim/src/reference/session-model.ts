/**
 * The reference model of exactly-once writes. A session numbers a client's writes and keeps their results, so that a retry
 * is applied only once. A command's `origin` is its session and sequence number. An idempotency key does the same for one write.
 */
import {
  type Command,
  type CommandResult,
  IDEMPOTENCY_TTL_MS,
  type OperationOutcome,
  SESSION_TTL_MS,
} from '@kvd/store-protocol';
import { type CommandOf, DONE, error, type ModelCommandContext, type Mutation } from './command-context.js';
import { text } from './entries.js';

/** Session activity is recorded only if the last recorded activity is at least this old. */
const ACTIVITY_GRAIN_MS = 10_000;
/** Replaces a stored result that contained an erased value. */
const REDACTED = error('KVD_SEQUENCE_FORGOTTEN');

interface ModelSession {
  activeMs: number;
  /** The lowest sequence number whose result is still kept. */
  lowestSequence: number;
  /** The session's owner: the owner id of the token that opened it, or else the name that the client gave. */
  readonly owner: string;
  /** The results of its writes, by sequence number. */
  readonly results: Map<number, CommandResult>;
}

export class SessionModel {
  private clusterMs = 0;
  private readonly sessions = new Map<number, ModelSession>();
  /** Results by idempotency key. `command` is null if an outcome query blocked the key before any command used it. */
  private readonly idempotentResults = new Map<
    string,
    { readonly createdMs: number; readonly command: string | null; readonly result: CommandResult }
  >();
  /** For each transaction's result, the keys whose values it contains. Null if any erasure redacts it. */
  readonly valueKeys = new WeakMap<CommandResult, readonly string[] | null>();

  constructor(private readonly isAuthEnabled: () => boolean) {}

  advanceClock(clusterMs: number): void {
    this.clusterMs = clusterMs;
    for (const [id, { activeMs }] of this.sessions)
      if (clusterMs - activeMs >= SESSION_TTL_MS + ACTIVITY_GRAIN_MS) this.sessions.delete(id);
    for (const [key, { createdMs }] of this.idempotentResults)
      if (clusterMs - createdMs >= IDEMPOTENCY_TTL_MS) this.idempotentResults.delete(key);
  }

  ownerOf(id: number): string | undefined {
    return this.sessions.get(id)?.owner;
  }

  open(id: number, owner: string): CommandResult {
    this.sessions.set(id, { activeMs: this.clusterMs, lowestSequence: 1, owner, results: new Map() });
    return { type: 'session', session: id };
  }

  keepAlive(id: number): CommandResult {
    const session = this.sessions.get(id);
    if (session === undefined) return error('KVD_SESSION_EXPIRED');
    this.touch(session);
    return DONE;
  }

  close(id: number): CommandResult {
    this.sessions.delete(id);
    return DONE;
  }

  closeAllOf(owner: string): void {
    for (const [id, session] of this.sessions) if (session.owner === owner) this.sessions.delete(id);
  }

  /** Applies a write at most once: a retry within its session gets the stored result. */
  runOnce(command: Mutation, mutate: (sessionOwner: string) => CommandResult): CommandResult {
    const { session: id, sequence, lowestUnanswered } = command.origin;
    // Session 0 means no session, so retries are not detected.
    if (id === 0) return mutate('');
    const session = this.sessions.get(id);
    if (session === undefined) return error('KVD_SESSION_EXPIRED');
    this.touch(session);
    if (sequence < session.lowestSequence) return error('KVD_SEQUENCE_FORGOTTEN');
    // The client has received all responses before `lowestUnanswered`, so their results can be dropped.
    session.lowestSequence = Math.max(session.lowestSequence, lowestUnanswered);
    for (const storedSequence of session.results.keys())
      if (storedSequence < session.lowestSequence) session.results.delete(storedSequence);
    const storedResult = session.results.get(sequence);
    if (storedResult !== undefined) return storedResult;
    const result = mutate(session.owner);
    if (result.type !== 'error' && mayWrite(command)) session.results.set(sequence, result);
    return result;
  }

  /** Like runOnce(), for a command with an idempotency key. */
  runKeyed(
    command: CommandOf<'keyed'>,
    context: ModelCommandContext,
    run: () => CommandResult,
  ): CommandResult {
    const key = this.scopedKey(text(command.idempotencyKey), context);
    const encodedCommand = text(command.fingerprint ?? command.command);
    const stored = this.idempotentResults.get(key);
    if (stored !== undefined)
      return stored.command === null || stored.command === encodedCommand
        ? stored.result
        : error('KVD_IDEMPOTENCY_CONFLICT');
    const result = run();
    if (result.type !== 'error')
      this.idempotentResults.set(key, { createdMs: this.clusterMs, command: encodedCommand, result });
    return result;
  }

  redactResults(covers: (key: string) => boolean): void {
    const redacted = (result: CommandResult): CommandResult => {
      const keys = this.valueKeys.get(result);
      return keys === null || keys?.some(covers) === true ? REDACTED : result;
    };
    for (const { results } of this.sessions.values())
      for (const [sequence, result] of results) results.set(sequence, redacted(result));
    for (const [key, stored] of this.idempotentResults)
      this.idempotentResults.set(key, { ...stored, result: redacted(stored.result) });
  }

  private touch(session: ModelSession): void {
    if (this.clusterMs - session.activeMs >= ACTIVITY_GRAIN_MS) session.activeMs = this.clusterMs;
  }

  /**
   * Returns the map key under which an idempotency key's result is stored. While authentication is enabled, each token
   * has its own namespace, `OWNER\0KEY`. A result that was already recorded without a namespace is still found.
   */
  private scopedKey(key: string, { owner }: ModelCommandContext): string {
    if (owner === '') return key;
    const namespacedKey = `${Buffer.from(owner).toString('latin1')}\0${key}`;
    if (this.idempotentResults.has(namespacedKey)) return namespacedKey;
    if (this.idempotentResults.has(key)) return key;
    return this.isAuthEnabled() ? namespacedKey : key;
  }

  /**
   * Answers whether a session's write was applied. `forgotten`: the session is gone. `answered`: the client already
   * received the result, which is no longer kept. `never`: the write was not applied, and is now fenced, so that a late
   * copy fails with KVD_FENCED.
   */
  outcome(id: number, sequence: number): CommandResult {
    const session = this.sessions.get(id);
    if (session === undefined) return outcomeResult({ status: 'forgotten' });
    const storedResult = session.results.get(sequence);
    if (storedResult !== undefined) return outcomeOfResult(storedResult);
    if (sequence < session.lowestSequence) return outcomeResult({ status: 'answered' });
    session.results.set(sequence, error('KVD_FENCED'));
    return outcomeResult({ status: 'never' });
  }

  /** Like outcome(), for a write with an idempotency key. */
  keyedOutcome(command: CommandOf<'keyed-outcome'>, context: ModelCommandContext): CommandResult {
    const unscoped = text(command.idempotencyKey);
    const key = this.scopedKey(unscoped, context);
    // A non-admin token may query only the idempotency keys in its own namespace.
    const isForeign =
      this.isAuthEnabled() && context.tokenName !== '' && !context.isAdmin && key === unscoped;
    if (isForeign) return error('KVD_FORBIDDEN');
    const stored = this.idempotentResults.get(key);
    if (stored !== undefined)
      return outcomeOfResult(stored.result.type === 'response' ? DONE : stored.result);
    this.idempotentResults.set(key, {
      createdMs: this.clusterMs,
      command: null,
      result: error('KVD_FENCED'),
    });
    return outcomeResult({ status: 'never' });
  }
}

/** False for a transaction that only reads. Its result is not kept, so a retry reads again. */
function mayWrite(command: Command): boolean {
  if (command.type === 'guarded') return mayWrite(command.command);
  return (
    command.type !== 'txn' || [...command.success, ...command.failure].some(({ type }) => type !== 'get')
  );
}

function outcomeResult(outcome: OperationOutcome): CommandResult {
  return { type: 'outcome', outcome };
}

function outcomeOfResult(result: CommandResult): CommandResult {
  if (result === REDACTED) return outcomeResult({ status: 'answered' });
  const fenced = result.type === 'error' && result.code === 'KVD_FENCED';
  return outcomeResult(fenced ? { status: 'never' } : { status: 'applied', result });
}
