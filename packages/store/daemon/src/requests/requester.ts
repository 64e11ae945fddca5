/**
 * A promise-based interface for sending the requests of HTTP clients to the replica. The replica enforces the
 * deadlines. If it never responds, a fallback timeout here ends the wait: with an unknown outcome for writes, and as
 * unavailable for reads.
 */
import type { ReplicaApi, ReplySink } from '@kvd/store-service';
import {
  errorResponse,
  isMutation,
  NO_TOKEN,
  type Request,
  type Response,
  type TokenId,
} from '@kvd/store-protocol';
import type { Socket } from 'node:net';
import type { ReadAuditLog } from '../auth/read-audit-log.js';
import { GatewaySession } from './gateway-session.js';
import { onClientDisconnect } from './client-disconnect.js';

const CLIENT_DISCONNECTED = errorResponse('KVD_OUTCOME_UNKNOWN', 'the client closed the connection');
const REPLICA_STOPPED = errorResponse(
  'KVD_OUTCOME_UNKNOWN',
  'this replica stopped before the outcome was known',
);
/** How long after its deadline a request may still get a response. */
const GRACE_MS = 2_000;

export class Requester implements ReplySink {
  readonly token: TokenId;
  readonly #replica: Pick<ReplicaApi, 'request' | 'dropRequests'>;
  readonly #auditLog: ReadAuditLog | null;
  readonly #pending = new Map<number, (response: Response) => void>();
  #lastId = 0;
  /** Numbers the writes that have no Idempotency-Key header, so that they apply only once even if retried. */
  readonly session = new GatewaySession((request, client) => this.request(request, client));

  /**
   * `token` identifies the auth token for all requests, including those of `session`. `auditLog` logs reads, if
   * enabled.
   */
  constructor(
    replica: Pick<ReplicaApi, 'request' | 'dropRequests'>,
    token: TokenId = NO_TOKEN,
    auditLog: ReadAuditLog | null = null,
  ) {
    this.#replica = replica;
    this.#auditLog = auditLog;
    this.token = token;
  }

  get isIdle(): boolean {
    return this.#pending.size === 0;
  }

  /**
   * Sends a request. Never rejects: errors are returned as responses. Gives up shortly after `client` disconnects
   * (client-disconnect.ts). `auditSocket` only supplies the client's address for the audit log.
   */
  request(request: Request, client?: Socket, auditSocket = client): Promise<Response> {
    this.#auditLog?.onRequest(this.token, auditSocket?.remoteAddress ?? '', request);
    return new Promise((settle) => {
      this.#lastId = (this.#lastId + 1) % 2 ** 31;
      const id = this.#lastId;
      const timer = setTimeout(() => this.reply(id, timeoutResponse(request)), request.timeoutMs + GRACE_MS);
      const unwatch = onClientDisconnect(client, () => {
        this.#replica.dropRequests(this, id);
        this.reply(id, CLIENT_DISCONNECTED);
      });
      this.#pending.set(id, (response) => {
        this.#pending.delete(id);
        clearTimeout(timer);
        unwatch();
        settle(response);
      });
      this.#replica.request(this, id, request);
    });
  }

  /** Called by the replica with its response. Only the first response to a request counts. */
  reply(requestId: number, response: Response): void {
    this.#pending.get(requestId)?.(response);
  }

  /** Fails all pending requests, because the replica has stopped. */
  close(): void {
    this.#replica.dropRequests(this);
    for (const id of this.#pending.keys()) this.reply(id, REPLICA_STOPPED);
  }
}

function timeoutResponse(request: Request): Response {
  const code = isMutation(request) ? 'KVD_OUTCOME_UNKNOWN' : 'KVD_TIMEOUT';
  return errorResponse(code, `no response within ${request.timeoutMs} ms`);
}
