/**
 * A promise-based interface for sending the requests of HTTP clients to the replica. The replica enforces the
 * deadlines. If it never responds, a fallback timeout here ends the wait: with an unknown outcome for writes, and as
 * unavailable for reads.
 */
import type { ReplicaApi, ReplySink } from '@kvd/replica';
import { errorResponse, isChange, NO_TOKEN, type Request, type Response, type TokenId } from '@kvd/protocol';
import type { Socket } from 'node:net';
import type { ReadLog } from '../auth/read-audit-log.js';
import { OwnSession } from './gateway-session.js';
import { whenGone } from './client-disconnect.js';

const GONE = errorResponse('KVD_OUTCOME_UNKNOWN', 'the client closed the connection');
const STOPPED = errorResponse('KVD_OUTCOME_UNKNOWN', 'this replica stopped before the outcome was known');
/** How long after its deadline a request may still get a response. */
const GRACE_MS = 2_000;

export class Requester implements ReplySink {
  readonly token: TokenId;
  readonly #replica: Pick<ReplicaApi, 'request' | 'forgetSink'>;
  readonly #log: ReadLog | null;
  readonly #waiting = new Map<number, (response: Response) => void>();
  #lastId = 0;
  /** The session for writes without an Idempotency-Key. */
  readonly session = new OwnSession((request, client) => this.request(request, client));

  /** `token` is sent with all requests, so the session is usable only by this token. */
  constructor(
    replica: Pick<ReplicaApi, 'request' | 'forgetSink'>,
    token: TokenId = NO_TOKEN,
    log: ReadLog | null = null,
  ) {
    this.#replica = replica;
    this.#log = log;
    this.token = token;
  }

  get isIdle(): boolean {
    return this.#waiting.size === 0;
  }

  /**
   * Sends a request. Never rejects: errors are returned as responses. Gives up shortly after `client` disconnects
   * (client-disconnect.ts). `from` supplies the client's address for the log.
   */
  request(request: Request, client?: Socket, from = client): Promise<Response> {
    this.#log?.onRequest(this.token, from?.remoteAddress ?? '', request);
    return new Promise((settle) => {
      this.#lastId = (this.#lastId + 1) % 2 ** 31;
      const id = this.#lastId;
      const timer = setTimeout(() => this.reply(id, unanswered(request)), request.timeoutMs + GRACE_MS);
      const unwatch = whenGone(client, () => {
        this.#replica.forgetSink(this, id);
        this.reply(id, GONE);
      });
      this.#waiting.set(id, (response) => {
        this.#waiting.delete(id);
        clearTimeout(timer);
        unwatch();
        settle(response);
      });
      this.#replica.request(this, id, request);
    });
  }

  reply(requestId: number, response: Response): void {
    this.#waiting.get(requestId)?.(response);
  }

  /** Fails all pending requests, because the replica has stopped. */
  close(): void {
    this.#replica.forgetSink(this);
    for (const id of this.#waiting.keys()) this.reply(id, STOPPED);
  }
}

function unanswered(request: Request): Response {
  const code = isChange(request) ? 'KVD_OUTCOME_UNKNOWN' : 'KVD_TIMEOUT';
  return errorResponse(code, `no response within ${request.timeoutMs} ms`);
}
