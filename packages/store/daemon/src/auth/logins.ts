/**
 * Login with a user name and password. A successful login returns a signed login token that every replica can verify,
 * so nothing is stored for it. Each stored password has a random password id (the field `login`). The token contains
 * that id, and so becomes invalid when the password changes. Each replica signs with its own key, and publishes the
 * public key in the replicated state.
 *
 * Permissions are looked up by a `TokenId`. For a user who has logged in, the password id serves as that id.
 */
import { createHmac, randomBytes, timingSafeEqual } from 'node:crypto';
import {
  KvdError,
  NO_ORIGIN,
  type Password,
  type Response,
  type TokenId,
  tokenIdOf,
} from '@kvd/store-protocol';
import type { Requester } from '../requests/requester.js';
import { idempotentWrite, WHO_AM_I } from './auth-requests.js';
import { setBounded } from './bounded-map.js';
import { LoginSigner, verifyLoginToken } from './login-tokens.js';
import { type PasswordClient, PasswordQueue } from './password-queue.js';

/**
 * The lifetime of a login token. On a replica where it is in use, it expires only after being unused for this long
 * (sliding expiration).
 */
const LOGIN_TTL_MS = 3_600_000;
const ID_BYTES = 16;
const HASH_KEY_BYTES = 32;

/**
 * Limits concurrent calls of #catchUp(), each a query to the leader, since unauthenticated clients can present any
 * number of login tokens.
 */
const CATCH_UPS_MAX = 64;

/** The parts of the state that logins need. */
export interface LoginState {
  /** The public keys that the replicas have published, concatenated. */
  readonly loginKeys: Uint8Array;
  passwordOf(name: string): Password | null;
}

/** A login token whose signature has been verified. */
interface VerifiedLogin {
  /** The password id in the token. */
  readonly login: TokenId;
  /** `loginKeys` at the time of the check. When they change, the signature is verified again. */
  readonly keys: Uint8Array;
  expiresAtMs: number;
}

/** `unverified`: none of the public keys in the local state signed it. */
type LoginCheck =
  | { readonly type: 'valid'; readonly login: TokenId }
  | { readonly type: 'expired' }
  | { readonly type: 'unverified' };

export class LoginManager {
  /** Returns null on a witness, a member that votes but stores no state. */
  readonly #state: () => LoginState | null;
  /** Sends requests with the replica's own permissions. */
  readonly #internalRequester: Pick<Requester, 'request'>;
  readonly #passwordQueue: PasswordQueue;
  /** By login token. This and `#verifiedHashes` are caches, whose size `setBounded()` limits. */
  readonly #verifiedLogins = new Map<string, VerifiedLogin>();
  /**
   * A fast keyed hash (HMAC) of each verified password, by password id, so that a repeated login skips the slow scrypt
   * check. The HMAC key exists only in this process.
   */
  readonly #verifiedHashes = new Map<TokenId, Buffer>();
  /**
   * In-flight checks by user and password, for deduplication: many clients of one user reconnect at once when a replica
   * stops.
   */
  readonly #pendingPasswordChecks = new Map<string, Promise<boolean>>();
  readonly #hmacKey = randomBytes(HASH_KEY_BYTES);
  readonly #signer = new LoginSigner();
  #pendingCatchUps = 0;

  constructor(
    state: () => LoginState | null,
    internalRequester: Pick<Requester, 'request'>,
    passwordQueue: PasswordQueue = new PasswordQueue(),
  ) {
    this.#state = state;
    this.#internalRequester = internalRequester;
    this.#passwordQueue = passwordQueue;
  }

  /**
   * Returns the id under which the permissions of a login token are looked up: its password id. For an invalid login
   * token, returns an id that matches no user.
   */
  idOf(loginToken: string): TokenId | Promise<TokenId> {
    const invalidId = tokenIdOf(loginToken);
    const check = this.#checkLoginToken(loginToken);
    if (check.type === 'valid') return check.login;
    if (check.type === 'expired' || this.#state() === null) return invalidId;
    // The local state may not have the signing replica's public key yet.
    return this.#recheckAfterCatchUp(loginToken, invalidId);
  }

  /**
   * @throws KvdError if the validity cannot be determined now. Reporting the token as invalid would make the client log
   *   in again needlessly.
   */
  async #recheckAfterCatchUp(loginToken: string, invalidId: TokenId): Promise<TokenId> {
    if (this.#pendingCatchUps >= CATCH_UPS_MAX)
      throw new KvdError('KVD_OVERLOADED', 'too many authentication checks are in progress; try again');
    this.#pendingCatchUps += 1;
    try {
      await this.#catchUp();
    } catch {
      throw new KvdError('KVD_UNAVAILABLE', 'cannot verify the login token: no leader responded');
    } finally {
      this.#pendingCatchUps -= 1;
    }
    const check = this.#checkLoginToken(loginToken);
    return check.type === 'valid' ? check.login : invalidId;
  }

  /**
   * Returns a login token for the user, or null if the password is wrong or the user does not exist.
   * @throws KvdError KVD_OVERLOADED if too many logins are in progress
   */
  async logIn(name: string, password: string, client: PasswordClient): Promise<string | null> {
    await this.#catchUp();
    const storedPassword = this.#requireState().passwordOf(name);
    if (storedPassword === null || !this.#matchesCachedHash(storedPassword, password)) {
      // The slow check also runs for an unknown user, so that timing does not reveal which users exist.
      const storedHash = storedPassword?.hash ?? null;
      const isCorrect = await this.#checkPasswordDeduplicated(name, password, storedHash, client);
      if (!isCorrect || storedPassword === null) return null;
      setBounded(this.#verifiedHashes, storedPassword.login, this.#fastHash(password));
    }
    await this.#publishKey();
    return this.#signer.sign(storedPassword.login, Date.now() + LOGIN_TTL_MS);
  }

  /** Runs the slow check, or joins an identical one that is in progress. `hash` is null for an unknown user. */
  #checkPasswordDeduplicated(
    name: string,
    password: string,
    hash: string | null,
    client: PasswordClient,
  ): Promise<boolean> {
    const deduplicationKey = `${name}\0${hash}\0${this.#fastHash(password).toString('hex')}`;
    const pendingCheck = this.#pendingPasswordChecks.get(deduplicationKey);
    if (pendingCheck !== undefined) return pendingCheck;
    // Other clients may be waiting for this check even after this one disconnects.
    const newCheck = this.#passwordQueue
      .check(password, hash, { ...client, onDisconnect: () => undefined })
      .finally(() => this.#pendingPasswordChecks.delete(deduplicationKey));
    this.#pendingPasswordChecks.set(deduplicationKey, newCheck);
    return newCheck;
  }

  /**
   * Returns what is stored for a new password: its slow hash, and a new password id (`login`).
   * @throws KvdError KVD_OVERLOADED
   */
  async newPassword(password: string, client: PasswordClient): Promise<Password> {
    const hash = await this.#passwordQueue.hash(password, client);
    const login = randomBytes(ID_BYTES).toString('hex');
    // A user who has just been given a password usually logs in soon, and often on this replica.
    setBounded(this.#verifiedHashes, login, this.#fastHash(password));
    return { hash, login };
  }

  close(): Promise<void> {
    return this.#passwordQueue.close();
  }

  /** Checks the token's signature and expiry against the local state. A valid token's lifetime is extended. */
  #checkLoginToken(loginToken: string): LoginCheck {
    const keys = this.#state()?.loginKeys;
    if (keys === undefined) return { type: 'unverified' };
    const nowMs = Date.now();
    let verified = this.#verifiedLogins.get(loginToken);
    // Verify the signature if the token is new to this replica, or if the public keys have changed since.
    if (verified?.keys !== keys) {
      const claims = verifyLoginToken(loginToken, keys);
      if (claims === null) return { type: 'unverified' };
      verified = { expiresAtMs: verified?.expiresAtMs ?? claims.expiresAtMs, login: claims.login, keys };
    }
    if (verified.expiresAtMs <= nowMs) return { type: 'expired' };
    verified.expiresAtMs = Math.max(verified.expiresAtMs, nowMs + LOGIN_TTL_MS);
    setBounded(this.#verifiedLogins, loginToken, verified);
    return { type: 'valid', login: verified.login };
  }

  #matchesCachedHash({ login }: Password, password: string): boolean {
    const cachedHash = this.#verifiedHashes.get(login);
    return cachedHash !== undefined && timingSafeEqual(cachedHash, this.#fastHash(password));
  }

  #fastHash(password: string): Buffer {
    return createHmac('sha256', this.#hmacKey).update(password.normalize()).digest();
  }

  /** Publishes this replica's public key, so that all replicas can verify what it signs. */
  async #publishKey(): Promise<void> {
    if (this.#signer.isPublishedIn(this.#requireState().loginKeys)) return;
    // NO_ORIGIN: the write has no client session.
    const idempotencyKey = Buffer.concat([Buffer.from('login key '), randomBytes(ID_BYTES)]);
    throwIfError(
      await this.#internalRequester.request(
        idempotentWrite(idempotencyKey, {
          type: 'login-key',
          origin: NO_ORIGIN,
          key: this.#signer.publicKey,
        }),
      ),
    );
    if (!this.#signer.isPublishedIn(this.#requireState().loginKeys))
      throw new KvdError('KVD_UNAVAILABLE', 'the authentication settings have just changed; try again');
  }

  /**
   * Resolves once the local state contains everything that was acknowledged before the call. Any linearizable read
   * achieves that, so the response to WHO_AM_I is ignored.
   */
  async #catchUp(): Promise<void> {
    throwIfError(await this.#internalRequester.request(WHO_AM_I));
  }

  #requireState(): LoginState {
    const state = this.#state();
    if (state === null)
      throw new KvdError('KVD_UNAVAILABLE', 'a witness stores no passwords: log in on another member');
    return state;
  }
}

/** @throws KvdError if the request was rejected */
function throwIfError(response: Response): void {
  const result = response.type === 'result' ? response.result : response;
  if (result.type === 'error') throw new KvdError(result.code, result.message);
}
