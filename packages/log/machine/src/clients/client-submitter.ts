/**
 * Serves the sessions of remote clients (docs/internals/LOG-CLIENTS.md). It checks the calls of a request, and proposes them as
 * one entry. Once this replica has applied that, it answers from the session (client-sessions.ts), so a first attempt, a retry and
 * a call that a snapshot has covered all take the same path. It repeats nothing: after an error, the client sends the calls again.
 *
 * Rule C3: an error says "nothing was done" only if this attempt can have had no effect. An outcome says what became of all attempts.
 */
import { crc32 } from 'node:zlib';
import type { LogHandle } from '@kvd/log-core';
import type { ReplicaId } from '@kvd/paxos';
import { type ErrorCode, KvdError, type MsgpackWriter, PAGE_BYTES_MAX } from '@kvd/protocol';
import {
  bytesOfCall,
  type ClientRequest,
  type ClientResponse,
  decodeUntrustedValue,
  encodeOutcome,
  errorResponseOf,
  type NumberedCall,
  refusalOf,
} from '@kvd/protocol/machine';
import { at } from '../outcomes/index-set.js';
import { PeerInquiry } from '../peers/peer-inquiry.js';
import { isCaughtUp, REQUEST_TIMEOUT_MS, sendRequest } from '../requests.js';
import {
  CLIENT_SESSIONS_MAX,
  type ClientSession,
  type ClientSessions,
} from '../deduplication/client-sessions.js';
import type { MachineState } from '../state/machine-state.js';
import { type EncodedCommand, type Entry, entryCodec, type Message } from '../wire.js';
import type { Submitter } from '../calls/submitter.js';

/** How long a request may wait for this replica's state, for a peer's result or for its client to read. */
const ANSWER_MS = 10_000;
/** More than the fields of an entry, and those of a call, besides ids and commands. */
const ENTRY_HEADER_BYTES = 256;
const CALL_HEADER_BYTES = 24;

const failure = (code: ErrorCode, message: string): Uint8Array =>
  new Uint8Array(encodeOutcome({ type: 'failed', code, message }));
const PASSED_OVER = failure('KVD_UNAVAILABLE', 'another replica has refused the command; nothing was done');
const FORGOTTEN = failure(
  'KVD_OUTCOME_UNKNOWN',
  'the results that this client had not received took too much memory, and were dropped; the command has probably been applied',
);
const LOST = failure(
  'KVD_RESULT_LOST',
  'apply() has run once for the command, but every member crashed before it had stored the outcome',
);

export type SessionRequest = ClientRequest<'open-session' | 'submit' | 'close-session'>;

/** One connection of a client. */
export interface RemoteClient {
  /** The caller, as limits count it. */
  readonly owner: string;
  /** The application's check of a command. It refuses by throwing. */
  check(command: unknown): void;
  /** While it is backlogged or has no room, outcomes stay in the session. */
  readonly isBacklogged: boolean;
  hasRoomFor(bytes: number): boolean;
  readonly isClosed: boolean;
}

/** Every request gets exactly one response that `isLast`, also if its client has gone. */
export type Respond = (response: ClientResponse, isLast: boolean) => void;

/** A call that this replica has refused. It keeps a command that has an id, which may have been applied before (C8). */
interface Refusal {
  readonly outcome: Uint8Array;
  readonly command: EncodedCommand | null;
}

/** A request whose entry was proposed. */
export interface ProposedRequest {
  readonly client: RemoteClient;
  readonly request: Pick<ClientRequest<'submit'>, 'key' | 'number'>;
  readonly respond: Respond;
  readonly sequences: readonly number[];
  readonly through: number;
  /** By sequence. */
  readonly refusals: ReadonlyMap<number, Refusal> | null;
  readonly deadlineMs: number;
  /** `refused`: the leader has applied the entry without effect. */
  phase: 'proposed' | 'chosen' | 'refused';
  /** The session as it was found last, and where. */
  found: { readonly session: ClientSession; readonly table: ClientSessions } | null;
  /** How many calls have their outcome. */
  answered: number;
  /** Null unless the peers are asked for the next call's outcome. */
  inquiry: PeerInquiry | null;
}

export class ClientSubmitter {
  private readonly batches = new Set<ProposedRequest>();
  /** Those that the leader has answered. */
  private readonly decided = new Set<ProposedRequest>();
  /** A client's last request, if all its calls were refused. The next one follows whatever that one would have followed. */
  private readonly omitted = new WeakMap<
    RemoteClient,
    { readonly through: number; readonly after: number }
  >();

  /** Encodes the entries, in the memory of the log's pool. Their requests release them. */
  private readonly writer: MsgpackWriter;

  constructor(
    private readonly log: LogHandle,
    private readonly state: Pick<MachineState, 'metadata' | 'ports'>,
    private readonly submitter: Pick<Submitter, 'checkId'>,
    private readonly whyNotReady: () => string,
  ) {
    this.writer = state.ports.buffers.createWriter();
  }

  get hasPendingCalls(): boolean {
    return this.batches.size > 0;
  }

  /** It keeps no view of the request's bytes. */
  serve(client: RemoteClient, request: SessionRequest, respond: Respond): void {
    const refusal = this.refusal;
    if (refusal !== null) return respond(errorResponseOf(refusal), true);
    this.log.loop.wake();
    if (request.type === 'submit') this.submit(client, request, respond);
    else if (request.type === 'open-session') this.open(client, request.key, respond);
    else
      this.propose({ type: 'close-client', key: request.key, number: request.number }, respond, () =>
        respond({ type: 'outcomes', outcomes: [] }, true),
      );
  }

  pump(): void {
    if (this.decided.size > 0) for (const batch of this.decided) this.answer(batch);
  }

  tick(): void {
    const nowMs = this.state.ports.steadyMs();
    for (const batch of this.decided) {
      if (batch.client.isClosed || nowMs >= batch.deadlineMs)
        this.fail(batch, 'this replica did not get the outcome of the command in time');
      else if (batch.inquiry !== null) batch.inquiry.tick();
      else this.answer(batch);
    }
  }

  /** From now on it answers nothing, because the state may be half changed. */
  close(reason: string): void {
    for (const batch of this.batches) this.fail(batch, reason);
  }

  onQuery(from: ReplicaId, query: Message<'result-query'>): void {
    const { log, state } = this;
    const { clients } = state.metadata;
    const session = clients.get(query);
    const isBehind = session === undefined ? !clients.hasEnded(query) : session.last < query.sequence;
    if (isBehind || log.trust.refusal !== null) return;
    const outcome = session?.resultOf(query.sequence)?.outcome ?? new Uint8Array(0);
    log.peers.send<Message>(from, { ...query, type: 'result-reply', outcome });
  }

  onReply(from: ReplicaId, { key, number, sequence, outcome }: Message<'result-reply'>): void {
    for (const { request, sequences, answered, found, inquiry } of this.decided) {
      if (request.key !== key || request.number !== number || sequences[answered] !== sequence) continue;
      if (outcome.length === 0) inquiry?.onAnswer(from, inquiry.range);
      else found?.table.repairResult(found.session, sequence, outcome);
    }
    this.pump();
  }

  private get refusal(): KvdError | null {
    const { log, whyNotReady } = this;
    const { refusal } = log.trust;
    if (refusal !== null) return new KvdError(refusal.code, refusal.message);
    if (isCaughtUp(log)) return null;
    return new KvdError(
      'KVD_UNAVAILABLE',
      `this replica is not ready: ${whyNotReady() || 'it is catching up'}`,
    );
  }

  private open(client: RemoteClient, key: string, respond: Respond): void {
    // The log and its archives need not keep the addresses of clients.
    this.propose({ type: 'open-client', key, owner: crc32(client.owner).toString(16) }, respond, (isOpen) => {
      const session = this.state.metadata.clients.withKey(key);
      session?.attach(client);
      if (session !== undefined) return respond({ type: 'session', number: session.number }, true);
      const error = isOpen
        ? new KvdError('KVD_UNAVAILABLE', 'this replica is catching up')
        : new KvdError(
            'KVD_OVERLOADED',
            `the cluster has too many sessions of clients (limit: ${CLIENT_SESSIONS_MAX}): share one client within a process, and close it`,
          );
      respond(errorResponseOf(error), true);
    });
  }

  private submit(client: RemoteClient, request: ClientRequest<'submit'>, respond: Respond): void {
    const { key, number, acknowledged, calls } = request;
    const table = this.state.metadata.clients;
    if (table.hasEnded(request)) return respond(sessionEnded('not-done'), true);
    const omitted = this.omitted.get(client);
    const after = omitted?.through === request.after ? omitted.after : request.after;
    const through = calls.at(-1)?.sequence ?? acknowledged;
    const refusals = this.refusalsOf(client, calls);
    // After an earlier attempt, only the log can tell whether nothing was done. Its entry then ends that attempt too.
    // Once it is applied, this replica also knows every id that was acknowledged before.
    if (refusals?.size === calls.length && !request.isRetry && calls.every(({ id }) => id === '')) {
      this.omitted.set(client, { through, after });
      return respond(
        { type: 'outcomes', outcomes: Array.from(refusals.values(), ({ outcome }) => outcome) },
        true,
      );
    }
    const sequences = calls.map(sequenceOf);
    const commands = refusals === null ? calls : calls.filter(({ sequence }) => !refusals.has(sequence));
    const session = table.get(request);
    session?.attach(client);
    const batch: ProposedRequest = {
      client,
      request: { key, number },
      respond,
      sequences,
      through,
      refusals,
      deadlineMs: this.state.ports.steadyMs() + ANSWER_MS,
      phase: 'proposed',
      found: session === undefined ? null : { session, table },
      answered: 0,
      inquiry: null,
    };
    this.batches.add(batch);
    const entry: Entry = {
      type: 'client-group',
      key,
      number,
      after,
      acknowledged,
      through,
      sequences: refusals === null ? sequences : commands.map(sequenceOf),
      commands,
    };
    this.propose(
      entry,
      (error) => this.end(batch, error),
      (hasTakenEffect) => {
        if (!this.batches.has(batch)) return;
        batch.phase = hasTakenEffect ? 'chosen' : 'refused';
        this.decided.add(batch);
        this.answer(batch);
      },
    );
  }

  /** Rule C4: only bytes that every replica can decode enter the log, because a command that cannot be applied stops them all. */
  private refusalsOf(client: RemoteClient, calls: readonly NumberedCall[]): Map<number, Refusal> | null {
    let refusals: Map<number, Refusal> | null = null;
    for (const { sequence, id, bytes } of calls) {
      try {
        client.check(decodeUntrustedValue(bytes, 'the command'));
        if (id !== '') this.submitter.checkId(id);
      } catch (error) {
        const { code, message } = refusalOf(error);
        const command = id === '' ? null : { id, bytes: new Uint8Array(bytes) };
        (refusals ??= new Map()).set(sequence, { outcome: failure(code, message), command });
      }
    }
    return refusals;
  }

  private propose(entry: Entry, onError: Respond, onApplied: (hasTakenEffect: boolean) => void): void {
    const { log, writer } = this;
    const commands = 'commands' in entry ? entry.commands : [];
    writer.begin(
      commands.reduce((sum, each) => sum + CALL_HEADER_BYTES + bytesOfCall(each), ENTRY_HEADER_BYTES),
    );
    entryCodec.write(writer, entry);
    const request = { type: 'mutate', timeoutMs: REQUEST_TIMEOUT_MS, command: writer.finish() } as const;
    sendRequest(log, request, (response) => {
      if (response.type === 'error') onError(errorResponseOf({ ...response, code: 'KVD_UNAVAILABLE' }), true);
      else onApplied(response.type === 'result' && response.result);
    });
  }

  /** Sends what can be said of the batch by now. */
  private answer(batch: ProposedRequest): void {
    const { refusal } = this.log.trust;
    if (refusal !== null) return this.fail(batch, refusal.message, refusal.code);
    const session = this.sessionOf(batch);
    if (session === null) {
      if (this.state.metadata.clients.hasEnded(batch.request)) this.end(batch, sessionEnded('unknown'));
    } else if (session.last >= batch.through) this.sendOutcomes(batch, session);
    else if (session.hasEnded)
      this.end(batch, sessionEnded(session.last < (batch.sequences[0] ?? 0) ? 'not-done' : 'unknown'));
    else if (batch.phase === 'refused')
      this.fail(batch, 'the command has reached the log before an earlier one');
  }

  /** An ended session is still good for an answer, unless a snapshot has replaced the state in which it was found. */
  private sessionOf(batch: ProposedRequest): ClientSession | null {
    const table = this.state.metadata.clients;
    if (batch.found?.table !== table) {
      const session = table.get(batch.request);
      session?.attach(batch.client);
      batch.found = session === undefined ? null : { session, table };
    }
    return batch.found?.session ?? null;
  }

  private sendOutcomes(batch: ProposedRequest, session: ClientSession): void {
    const { sequences } = batch;
    while (!batch.client.isBacklogged) {
      const outcomes: Uint8Array[] = [];
      for (let bytes = 0; batch.answered < sequences.length && bytes < PAGE_BYTES_MAX; batch.answered += 1) {
        const outcome = this.outcomeOf(batch, session, sequences[batch.answered] as number);
        if (outcome === null || !batch.client.hasRoomFor(bytes + outcome.length)) break;
        batch.inquiry = null;
        outcomes.push(outcome);
        bytes += outcome.length;
      }
      if (batch.answered === sequences.length) return this.end(batch, { type: 'outcomes', outcomes });
      if (outcomes.length === 0) return;
      batch.respond({ type: 'outcomes', outcomes }, false);
    }
  }

  /** Null while the peers are asked for it. */
  private outcomeOf(batch: ProposedRequest, session: ClientSession, sequence: number): Uint8Array | null {
    if (sequence <= session.forgottenThrough) return FORGOTTEN;
    const result = session.resultOf(sequence);
    if (result === undefined) {
      const { outcome = PASSED_OVER, command } = batch.refusals?.get(sequence) ?? {};
      return (command && this.state.metadata.ids.outcomeOf(command)) ?? outcome;
    }
    if (result.outcome.length > 0) return result.outcome;
    if (batch.inquiry === null) {
      const query: Message = { type: 'result-query', ...batch.request, sequence };
      batch.inquiry = new PeerInquiry(this.log, at(sequence), () => query, 0);
      batch.inquiry.tick();
    }
    return batch.inquiry.isExhausted ? LOST : null;
  }

  private fail(batch: ProposedRequest, reason: string, code: ErrorCode = 'KVD_UNAVAILABLE'): void {
    this.end(batch, errorResponseOf({ code, message: reason, outcome: 'unknown' }));
  }

  private end(batch: ProposedRequest, response: ClientResponse): void {
    this.decided.delete(batch);
    if (this.batches.delete(batch)) batch.respond(response, true);
  }
}

const sequenceOf = ({ sequence }: NumberedCall): number => sequence;

function sessionEnded(outcome: KvdError['outcome']): ClientResponse {
  return errorResponseOf({ code: 'KVD_SESSION_EXPIRED', message: "the client's session has ended", outcome });
}
