/** The functions of kvd that this package uses, and what it knows of the client of a request. */
import type { Origin, Password, Refusal, Request, Response, Revision, TokenId } from '@kvd/protocol';
import type { ReplicaApi } from '@kvd/replica';
import type { IncomingMessage, ServerResponse } from 'node:http';
import type { Socket } from 'node:net';
import type { KeyRange } from './kv/ranges.js';
import type { Headers } from './services/identity.js';

/** Sends requests with the rights of one token. It never rejects: an error is a response. */
export interface Asker {
  request(request: Request): Promise<Response>;
  /** Changes get a number here, so that they may be sent again when their leader dies. */
  readonly session: {
    mutate(timeoutMs: number, encode: (origin: Origin) => Uint8Array): Promise<Response>;
  };
}

/** Why a connection may not be used: a certificate that is missing or not trusted. */
interface Proof {
  /** The token that the certificate stands for; empty: none. */
  readonly token: TokenId;
  /** Why the connection may not be used; null: it may. */
  readonly refusal: string | null;
}

/** A number for all keys with their values at a revision, the same on every replica. */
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

/** Logins with a name and a password. Of those who send too many, some are refused with KVD_OVERLOADED. */
export interface Logins {
  /** The id of whoever shows this; null: it is no proof of a login. */
  idOf(shown: string): TokenId | Promise<TokenId> | null;
  /** A proof to be shown with each call; null: there is no such user, or the password is wrong. @throws KvdError */
  logIn(name: string, password: string, caller: Caller): Promise<string | null>;
  /** @throws KvdError */
  newPassword(password: string, caller: Caller): Promise<Password>;
}

export interface EtcdPorts {
  readonly replica: Pick<ReplicaApi, 'watch' | 'unwatch' | 'forgetWatches' | 'watchedThrough' | 'status'>;
  readonly askerOf: (token: TokenId) => Asker;
  readonly logins: Logins;
  /** Can clients show certificates? */
  readonly hasTls: boolean;
  /**
   * Why rights protect nothing at present, for instance because anybody can pose as a replica; null: they do
   * protect.
   */
  whyRightsAreWorthless(): Promise<string | null>;
  /** What the client has shown when it connected. */
  proofOf(socket: Socket): Proof;
  /** Notes who watches which keys, if reads are logged. */
  onWatch(token: TokenId, remoteAddress: string, request: Parameters<ReplicaApi['watch']>[2]): void;
  /**
   * May this request over HTTP/1.1 be answered? Pages in a browser may not, as on kvd's own port. If not, it is
   * answered already. @throws KvdError
   */
  admits(request: IncomingMessage, response: ServerResponse): boolean;
  /**
   * Why nobody may use this token; null: it is valid, or none is needed. A promise only if the answer takes
   * time.
   */
  refusalOf(token: TokenId): Promise<Refusal | null> | null;
  /** As refusalOf(), for what only admins may do. */
  adminRefusalOf(token: TokenId): Promise<Refusal | null> | null;
  /** Called when the client of this connection has shown a valid token, or needs none. */
  onKnown(socket: Socket, token: TokenId): void;
  /** Called when a client had no right to a method. `isKnown`: its token is valid, and has too few rights. */
  onRefused(remoteAddress: string, method: string, reason: string, isKnown: boolean): void;
  /** How often users, roles and rights have changed, as far as this replica has applied. */
  rightsChanges(): number;
  /** The metrics of the replica under etcd's names, as Prometheus reads them. */
  metrics(): Promise<string>;
  /** The size of the data directory. 0: it was not measured yet. */
  diskBytes(): number;
  /** How much more its disk can take. */
  diskFreeBytes(): number;
  /** The members that have no room for their log, as far as this replica has heard. */
  fullMembers(): readonly number[];
  /**
   * Reads the keys of this replica; `revision` null: as they are now. Once `isWanted` says no, it fails with KVD_TIMEOUT.
   * @throws KvdError
   */
  hashKeys(revision: Revision | null, isWanted: () => boolean): Promise<KeysHash>;
  /**
   * What a revision did to the keys of a range, in order, even if it is the compact revision. It checks no permissions.
   * Null: this replica does not know all of it.
   */
  keyChangesAt(query: KeyRange & { readonly revision: Revision }): Promise<readonly KeyChange[] | null>;
  /** The URL of the replica with this address. */
  peerUrlOf(address: string): string;
  /** URLs of the etcd API of a member; none: it has none, or it is not known. */
  clientUrlsOf(member: number): readonly string[];
  log(level: 'debug' | 'warn' | 'error', event: string, fields: Readonly<Record<string, unknown>>): void;
}

/** The client that a request came from. */
export interface Caller {
  readonly ports: EtcdPorts;
  readonly headers: Headers;
  readonly token: TokenId;
  readonly asker: Asker;
  readonly remoteAddress: string;
  /** Stands for the connection. */
  readonly connection: object;
  readonly timeoutMs: number;
  /** Is the client to be told when this replica knows no leader? */
  readonly needsLeader: boolean;
  /** Has the client hung up? */
  isGone(): boolean;
  /** Calls back once the client has hung up, or at once if it has. Returns a function that cancels this. */
  readonly whenGone: (callback: () => void) => () => void;
  /** Has the client read most of the answers that it has got? */
  hasRoom(): boolean;
  /** Calls back once the client has read most of them, or is gone. */
  whenRoom(callback: () => void): void;
}
