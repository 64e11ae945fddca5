/**
 * What kvd's etcd-compatible API needs from the rest of kvd. `EtcdPorts` lists those dependencies ("ports" as in ports
 * and adapters, not TCP ports), and etcd-listener.ts in @kvd/daemon implements it. `Caller` is the context of one call.
 *
 * This package uses etcd's terms. What the rest of kvd calls a token is a user here, so a user id has the type
 * `TokenId`. A client authenticates with a client certificate or an auth token, which is either the user's secret or
 * the temporary token that a password login returns. A refusal is the reason for denying a client access.
 */
import type { Origin, Password, Refusal, Request, Response, Revision, TokenId } from '@kvd/store-protocol';
import type { LogEvent, ReplicaApi } from '@kvd/store-service';
import type { IncomingHttpHeaders, IncomingMessage, ServerResponse } from 'node:http';
import type { Socket } from 'node:net';
import type { KeyRange } from './kv/ranges.js';
import type { CallChannel, ResponseMemory } from './kv/response-memory.js';
import type { ResponseHeaders } from './services/id-mapping.js';

/**
 * Sends requests to the replica with the permissions of one user. Its promises never reject: errors are returned as
 * responses.
 */
export interface ReplicaClient {
  request(request: Request): Promise<Response>;
  /** Assigns sequence numbers to mutations, so that they can be retried safely when the leader fails. */
  readonly session: {
    mutate(timeoutMs: number, encode: (origin: Origin) => Uint8Array): Promise<Response>;
  };
}

/**
 * The result of checking a connection's client certificate. The connection is refused if the certificate is missing or
 * not trusted.
 */
interface CertificateIdentity {
  /** The id of the user that the certificate maps to. Empty if there is none. */
  readonly token: TokenId;
  /** The reason for refusing the connection, or null if it may be used. */
  readonly refusal: string | null;
}

/** A hash of all keys and their values at a revision. It is the same on every replica. */
export interface KeysHash {
  readonly hash: string;
  readonly revision: Revision;
  readonly compactRevision: Revision;
}

/** What a revision did to one key. */
export interface KeyChange {
  readonly type: 'put' | 'delete';
  readonly key: Uint8Array;
  /** True if the key existed before the change. */
  readonly hadPrevious: boolean;
}

/** Password authentication. If a client sends too many logins, some are rejected with KVD_OVERLOADED. */
export interface Logins {
  /** Returns the user id for an auth token, or null if the string did not come from a password login. */
  idOf(authToken: string): TokenId | Promise<TokenId> | null;
  /**
   * Returns an auth token to send with each call, or null if the user does not exist or the password is wrong.
   * @throws KvdError
   */
  logIn(name: string, password: string, caller: Caller): Promise<string | null>;
  /** @throws KvdError */
  newPassword(password: string, caller: Caller): Promise<Password>;
}

export interface EtcdPorts {
  readonly replica: Pick<ReplicaApi, 'watch' | 'unwatch' | 'dropWatches' | 'deliveredThrough' | 'status'>;
  readonly replicaClientOf: (userId: TokenId) => ReplicaClient;
  readonly logins: Logins;
  /** True if TLS is on, so that clients can present certificates. */
  readonly hasTls: boolean;
  /**
   * Returns the reason why enabling authentication would protect nothing, for example because anyone can impersonate a
   * replica. Null if there is no such reason.
   */
  authIneffectiveReason(): Promise<string | null>;
  /** Returns the identity that the client presented when it connected. */
  certificateIdentityOf(socket: Socket): CertificateIdentity;
  /** Called when a watch is opened. Logs which user watches which keys, if the logging of reads is enabled. */
  onWatch(userId: TokenId, remoteAddress: string, request: Parameters<ReplicaApi['watch']>[2]): void;
  /**
   * The origin check (against CSRF and DNS rebinding) for HTTP/1.1 requests, the same as on kvd's own HTTP port.
   * Returns false if it has already sent a response, so that the request must not be handled further.
   * @throws KvdError if the request is not allowed
   */
  checkOrigin(request: IncomingMessage, response: ServerResponse): boolean;
  /**
   * Checks a user id and where its call comes from. Returns null at once if it is known to be valid or none is required. Otherwise returns a
   * promise of the reason for rejecting it, or of null if it turns out to be valid.
   */
  refusalOf(userId: TokenId, sender: CallSender): Promise<Refusal | null> | null;
  /** Like `refusalOf()`, for admin-only operations. */
  adminRefusalOf(userId: TokenId): Promise<Refusal | null> | null;
  /** Called when the client of this connection has authenticated as a valid user, or does not need to. */
  onAuthenticated(socket: Socket, userId: TokenId): void;
  /**
   * Called when a client was denied access to a method. `userId` is its user if that is valid but lacks the
   * permission, and null if the client is not authenticated.
   */
  onRefused(remoteAddress: string, method: string, reason: string, userId: TokenId | null): void;
  /** The number of changes to users, roles and permissions that this replica has applied. */
  authChangeCount(): number;
  /** The id of the last erasure that this replica has applied, or 0. */
  lastErasureId(): number;
  /** True if kvd's own API has ever given a key a TTL, as far as this replica has applied. */
  hasUsedKeyTtls(): boolean;
  /** The replica's metrics under etcd's names, in the Prometheus text format. */
  metrics(): Promise<string>;
  /** The size of the data directory, or 0 if it has not been measured yet. */
  diskBytes(): number;
  /** The free space on its disk. */
  diskFreeBytes(): number;
  /** The members that have no disk space left for their log, according to this replica's latest information. */
  membersWithFullDisk(): readonly number[];
  /**
   * Hashes the keys of this replica at `revision`, or at the current revision if it is null. Fails with KVD_TIMEOUT
   * once `isWanted` returns false.
   * @throws KvdError
   */
  hashKeys(revision: Revision | null, isWanted: () => boolean): Promise<KeysHash>;
  /**
   * Returns the changes that a revision made to the keys of a range, in order, even if it is the compact revision. It
   * checks no permissions. Returns null if this replica does not have all of them.
   */
  keyChangesAt(query: KeyRange & { readonly revision: Revision }): Promise<readonly KeyChange[] | null>;
  /** The URL of the replica with this address. */
  peerUrlOf(address: string): string;
  /** The URLs of a member's etcd API. Empty if it has none or they are unknown. */
  clientUrlsOf(member: number): readonly string[];
  log(level: 'debug' | 'warn' | 'error', event: LogEvent, fields: Readonly<Record<string, unknown>>): void;
}

/** The client that a request came from. */
export interface Caller extends CallChannel {
  readonly ports: EtcdPorts;
  /** Builds etcd's response headers. */
  readonly headers: ResponseHeaders;
  readonly userId: TokenId;
  readonly replicaClient: ReplicaClient;
  readonly remoteAddress: string;
  /** An opaque object that identifies the connection. */
  readonly connection: object;
  readonly memory: ResponseMemory;
  /** True if the client wants the call to fail when this replica has no leader (etcd's require-leader option). */
  readonly requiresLeader: boolean;
}

/** The connection and the headers of a call. */
export interface CallSender {
  readonly socket: Socket;
  readonly headers: IncomingHttpHeaders | ReadonlyMap<string, string>;
}
