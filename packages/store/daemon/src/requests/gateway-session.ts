/**
 * A client session that the server holds on behalf of its HTTP clients, for writes without an Idempotency-Key header. A
 * session numbers its writes, and the replicas retain each result until the session acknowledges it. So a write can be
 * retried when the leader fails, and is still applied at most once (safety rule S8 in PROTOCOL.md). HTTP clients
 * therefore get a response even across a leader change.
 *
 * Writes are numbered as in kvd's client library (session.ts), but here the replica does the retrying. No client can
 * ask about these numbers later, so a number counts as acknowledged as soon as its request has ended.
 */
import {
  encodeCommand,
  errorIn,
  errorResponse,
  NO_ORIGIN,
  type Origin,
  type Request,
  type Response,
  SESSION_IN_FLIGHT_MAX,
} from '@kvd/store-protocol';
import { Session } from '@kvd/client/core';
import { steadyMs } from '@kvd/socket';
import type { Socket } from 'node:net';
import { onClientDisconnect } from './client-disconnect.js';

/**
 * The replicas retain all results from a session's lowest unacknowledged number on, up to a limit. One slow request
 * could use up that limit and block later writes, so a new session is opened above this many retained results.
 */
const UNACKNOWLEDGED_MAX = SESSION_IN_FLIGHT_MAX / 2;
/**
 * The timeout for opening a session. A request waits only until its own timeout, but the session is still opened for
 * later requests.
 */
const OPEN_TIMEOUT_MS = 60_000;

type SendRequest = (request: Request, clientSocket?: Socket) => Promise<Response>;

export class GatewaySession {
  readonly #sendRequest: SendRequest;
  readonly #now: () => number;
  #session: Session | null = null;
  #opening: Promise<Response> | null = null;

  constructor(request: SendRequest, now: () => number = steadyMs) {
    this.#sendRequest = request;
    this.#now = now;
  }

  get isOpen(): boolean {
    return this.#session !== null;
  }

  /**
   * Sends a write. `encode` builds the command from its origin: the session id and sequence number that ensure it is
   * executed at most once. Never rejects: errors are returned as responses. Gives up shortly after `clientSocket`
   * disconnects.
   */
  async mutate(
    timeoutMs: number,
    encode: (origin: Origin) => Uint8Array,
    clientSocket?: Socket,
  ): Promise<Response> {
    const startMs = this.#now();
    // Open a session if there is none, if it has been unused for too long, or if it retains too many results.
    if (
      this.#session === null ||
      this.#session.isStale(startMs) ||
      this.#session.retainedResults > UNACKNOWLEDGED_MAX
    ) {
      this.#session = null;
      const openError = await this.#waitForSession(timeoutMs, clientSocket);
      if (openError !== null) return openError;
    }
    const nowMs = this.#now();
    const remainingMs = Math.max(1, Math.ceil(timeoutMs - Math.max(0, nowMs - startMs)));
    const session = this.#session;
    // The cluster is at its session limit. Send the command without a sequence number, and without retries.
    if (session === null) return this.#send(remainingMs, encode(NO_ORIGIN), clientSocket);
    // Encode before allocating the sequence number, so that a command that is too large throws without using one up.
    const command = encode(session.reportOrigin());
    const sequenceNumber = session.nextSequenceNumber();
    const response = await this.#send(remainingMs, command, clientSocket);
    // Acknowledges the number whatever the response was, so that the replicas may discard its result.
    sequenceNumber.state = 'known';
    if (errorIn(response)?.code !== 'KVD_SESSION_EXPIRED') {
      if (response.type === 'result') session.recordUse(nowMs);
      return response;
    }
    if (this.#session === session) this.#session = null;
    return errorResponse('KVD_OUTCOME_UNKNOWN', 'the session of this replica has expired');
  }

  #send(timeoutMs: number, command: Uint8Array, clientSocket?: Socket): Promise<Response> {
    return this.#sendRequest({ type: 'mutate', timeoutMs, command }, clientSocket);
  }

  /**
   * Waits for a session. Returns an error response (nothing was executed), or null if a session is open or the cluster
   * is at its session limit.
   */
  async #waitForSession(timeoutMs: number, clientSocket?: Socket): Promise<Response | null> {
    this.#opening ??= this.#openSession();
    let cleanUp = (): void => undefined;
    const aborted = new Promise<Response>((resolve) => {
      const abort = (): void => resolve(notDone('no leader accepted the request in time'));
      const timer = setTimeout(abort, timeoutMs);
      const unwatch = onClientDisconnect(clientSocket, abort);
      cleanUp = () => {
        clearTimeout(timer);
        unwatch();
      };
    });
    const response = await Promise.race([this.#opening, aborted]);
    cleanUp();
    if (response.type !== 'error') return null;
    // Even if the outcome of opening the session is unknown, the client's write was never sent.
    return response.outcome === 'not-done'
      ? response
      : notDone('it is not known whether a session was opened');
  }

  async #openSession(): Promise<Response> {
    const command = encodeCommand({ type: 'open-session' });
    const response = await this.#send(OPEN_TIMEOUT_MS, command);
    this.#opening = null;
    if (response.type === 'result' && response.result.type === 'session')
      this.#session = new Session(response.result.session, this.#now());
    return response;
  }
}

function notDone(message: string): Response {
  return errorResponse('KVD_UNAVAILABLE', `${message}; nothing was done`);
}
