/**
 * Authenticates calls: determines the token of a call from its headers, or from the client certificate of its
 * connection.
 */
import { bearerOf, NO_TOKEN, type TokenId, tokenIdOf } from '@kvd/protocol';
import type { Socket } from 'node:net';
import type { Caller, EtcdPorts } from '../ports.js';
import { Headers } from '../services/identity.js';
import { CODE, isStatus, StatusError, statusOf } from '../services/status.js';

/** The same as etcd's default request timeout. */
const TIMEOUT_MS = 7_000;

/** The metadata from a call's headers, for both gRPC and JSON. */
interface Shown extends Pick<Caller, 'needsLeader' | 'isGone' | 'whenGone' | 'hasRoom' | 'whenRoom'> {
  /** Set by etcd's clients to the token that Authenticate returned. */
  readonly token?: string | undefined;
  readonly authorization: string | undefined;
  readonly timeoutMs?: number | undefined;
}

/** Must be called with every error sent to a client, so that authorization failures are logged. */
export function noteRefusal(
  ports: EtcdPorts,
  { remoteAddress = '' }: Pick<Socket, 'remoteAddress'>,
  method: string,
  error: StatusError,
): void {
  if (error.refusal !== null)
    ports.onRefused(remoteAddress, method, error.refusal, isStatus(error, 'permissionDenied'));
}

export class Callers {
  readonly #ports: EtcdPorts;
  readonly #headers: Headers;
  readonly #known = new WeakMap<Socket, TokenId>();

  constructor(ports: EtcdPorts) {
    this.#ports = ports;
    this.#headers = new Headers(ports.replica);
  }

  /**
   * Returns the reason why the client may not make calls that require authentication, judging by the token alone, or
   * null if it may. Returns a promise only if the check cannot be completed synchronously. It runs before any of the
   * message is read, so that unauthenticated clients cannot make this process buffer it.
   */
  refusalOf(socket: Socket, token: TokenId): Promise<StatusError | null> | null {
    const judged = this.#ports.refusalOf(token);
    if (judged === null) {
      this.#know(socket, token);
      return null;
    }
    return judged.then((refusal) => {
      if (refusal !== null) return statusOf(refusal, token);
      this.#know(socket, token);
      return null;
    });
  }

  #know(socket: Socket, token: TokenId): void {
    if (this.#known.get(socket) === token) return;
    this.#known.set(socket, token);
    this.#ports.onKnown(socket, token);
  }

  /**
   * Returns a promise only for a login that is not yet known to this replica.
   * @throws StatusError when the certificate of the connection is missing or not trusted
   */
  callerOf(socket: Socket, shown: Shown): Caller | Promise<Caller> {
    const proof = this.#ports.proofOf(socket);
    if (proof.refusal !== null) throw new StatusError(CODE.unauthenticated, proof.refusal, proof.refusal);
    const login = this.#ports.logins.idOf(bareOf(shown));
    if (login instanceof Promise) return login.then((id) => this.#callerWith(id, socket, shown));
    const told = login ?? tokenIn(shown);
    return this.#callerWith(told === NO_TOKEN ? proof.token : told, socket, shown);
  }

  #callerWith(token: TokenId, socket: Socket, shown: Shown): Caller {
    return {
      ports: this.#ports,
      headers: this.#headers,
      token,
      asker: this.#ports.askerOf(token),
      remoteAddress: socket.remoteAddress ?? '',
      connection: socket,
      timeoutMs: Math.min(shown.timeoutMs ?? TIMEOUT_MS, TIMEOUT_MS),
      needsLeader: shown.needsLeader,
      isGone: shown.isGone,
      whenGone: shown.whenGone,
      hasRoom: shown.hasRoom,
      whenRoom: shown.whenRoom,
    };
  }
}

/** The token alone, without the word `Bearer` before it. */
function bareOf({ token, authorization = '' }: Shown): string {
  return token ?? authorization.replace(/^Bearer +/i, '');
}

/** Anything that is not a kvd token maps to an id that no token has. etcd's clients then log in again. */
function tokenIn({ token, authorization = '' }: Shown): TokenId {
  if (token) return tokenIdOf(token);
  return /^\S+$/.test(authorization) ? tokenIdOf(authorization) : bearerOf(authorization);
}
