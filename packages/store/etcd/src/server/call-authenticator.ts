/**
 * Authenticates calls to kvd's etcd-compatible API, over both gRPC and JSON. `callerOf()` works out which user makes a
 * call, and `refusalOf()` checks that this user is valid. A refusal is the reason for denying a client access. A user
 * id has the type `TokenId`, because the rest of kvd calls a user a token. NO_TOKEN is the id of an anonymous client.
 *
 * A header may hold an auth token: either the temporary one from a password login, or a user's secret. Without one, the
 * call is made as the user that the connection's client certificate maps to, if any.
 */
import { bearerOf, NO_TOKEN, type TokenId, tokenIdOf } from '@kvd/store-protocol';
import type { Socket } from 'node:net';
import { type CallChannel, ResponseMemory } from '../kv/response-memory.js';
import type { Caller, CallSender, EtcdPorts } from '../ports.js';
import { ResponseHeaders } from '../services/id-mapping.js';
import { CODE, StatusError, statusOf } from '../services/status.js';

/** The same as etcd's default request timeout. */
const TIMEOUT_MS = 7_000;

/** The metadata from a call's headers, for both gRPC and JSON. */
interface CallMetadata
  extends Pick<Caller, 'requiresLeader' | 'isDisconnected' | 'onDisconnect' | 'isWritable' | 'whenWritable'> {
  /** Set by etcd's clients to the auth token that Authenticate returned. */
  readonly token?: string | undefined;
  readonly authorization: string | undefined;
  readonly timeoutMs?: number | undefined;
}

/** Must be called with every error sent to a client, so that authorization failures are logged. */
export function logRefusal(
  ports: EtcdPorts,
  { remoteAddress = '' }: Pick<Socket, 'remoteAddress'>,
  method: string,
  error: StatusError,
): void {
  if (error.refusal !== null) ports.onRefused(remoteAddress, method, error.refusal, error.refusedUserId);
}

export class CallAuthenticator {
  readonly #ports: EtcdPorts;
  readonly #headers: ResponseHeaders;
  readonly #userIdBySocket = new WeakMap<Socket, TokenId>();

  constructor(ports: EtcdPorts) {
    this.#ports = ports;
    this.#headers = new ResponseHeaders(ports.replica);
  }

  /**
   * Checks that the user is valid, but not what it may access. Returns null at once if it is known to be valid.
   * Otherwise returns a promise of the error to send, or of null. Call this before reading the request message, so that
   * unauthenticated clients cannot make this process buffer large messages.
   */
  refusalOf(sender: CallSender, userId: TokenId): Promise<StatusError | null> | null {
    const { socket } = sender;
    const pendingRefusal = this.#ports.refusalOf(userId, sender);
    if (pendingRefusal === null) {
      this.#markAuthenticated(socket, userId);
      return null;
    }
    return pendingRefusal.then((refusal) => {
      if (refusal !== null) return statusOf(refusal, userId);
      this.#markAuthenticated(socket, userId);
      return null;
    });
  }

  #markAuthenticated(socket: Socket, userId: TokenId): void {
    if (this.#userIdBySocket.get(socket) === userId) return;
    this.#userIdBySocket.set(socket, userId);
    this.#ports.onAuthenticated(socket, userId);
  }

  /**
   * Builds the context of a call, including its user id. Returns a promise only if the call presents a login's auth
   * token that this replica does not know yet.
   * @throws StatusError when the certificate of the connection is missing or not trusted
   */
  callerOf(socket: Socket, metadata: CallMetadata): Caller | Promise<Caller> {
    const certificate = this.#ports.certificateIdentityOf(socket);
    if (certificate.refusal !== null)
      // The reason is both the message for the client and the text that `logRefusal()` logs.
      throw new StatusError(CODE.unauthenticated, certificate.refusal, certificate.refusal);
    const loginUserId = this.#ports.logins.idOf(bareAuthTokenOf(metadata));
    if (loginUserId instanceof Promise)
      return loginUserId.then((id) => this.#callerWith(id, socket, metadata));
    const presentedUserId = loginUserId ?? userIdFromSecret(metadata);
    // `certificate.token` is the id of the user that the client certificate maps to.
    return this.#callerWith(
      presentedUserId === NO_TOKEN ? certificate.token : presentedUserId,
      socket,
      metadata,
    );
  }

  #callerWith(userId: TokenId, socket: Socket, metadata: CallMetadata): Caller {
    const channel: CallChannel = {
      timeoutMs: Math.min(metadata.timeoutMs ?? TIMEOUT_MS, TIMEOUT_MS),
      isDisconnected: metadata.isDisconnected,
      onDisconnect: metadata.onDisconnect,
      isWritable: metadata.isWritable,
      whenWritable: metadata.whenWritable,
    };
    return {
      ports: this.#ports,
      headers: this.#headers,
      userId,
      replicaClient: this.#ports.replicaClientOf(userId),
      remoteAddress: socket.remoteAddress ?? '',
      connection: socket,
      memory: new ResponseMemory(channel),
      requiresLeader: metadata.requiresLeader,
      ...channel,
    };
  }
}

/** The auth token alone, without the word `Bearer` before it. */
function bareAuthTokenOf({ token, authorization = '' }: CallMetadata): string {
  return token ?? authorization.replace(/^Bearer +/i, '');
}

/**
 * The id of the user whose secret is in the headers, bare or as `Bearer SECRET`. A string that is not a kvd secret
 * maps to an id that no user has. The call is then rejected, which makes etcd's clients log in again.
 */
function userIdFromSecret({ token, authorization = '' }: CallMetadata): TokenId {
  if (token) return tokenIdOf(token);
  return /^\S+$/.test(authorization) ? tokenIdOf(authorization) : bearerOf(authorization);
}
