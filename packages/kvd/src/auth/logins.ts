/**
 * Login with a user name and password. A successful login returns a signed login token that every replica can verify,
 * so nothing is stored for it. Each stored password has a random id, called `login`. The token contains that id, and so
 * becomes invalid when the password changes. Each replica signs with its own key, and publishes the public key in the
 * replicated state.
 */
import { createHmac, randomBytes, timingSafeEqual } from 'node:crypto';
import { KvdError, NO_ORIGIN, type Password, type Response, type TokenId, tokenIdOf } from '@kvd/protocol';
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

/** Limits concurrent queries to the leader, since unauthenticated clients can present any number of login tokens. */
const QUERIES_MAX = 64;

/** The parts of the state that logins need. */
export interface LoginState {
  /** The public keys that the replicas have published, concatenated. */
  readonly loginKeys: Uint8Array;
  passwordOf(name: string): Password | null;
}

interface VerifiedLogin {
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
  readonly #passwords: PasswordQueue;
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
  readonly #inFlight = new Map<string, Promise<boolean>>();
  readonly #hmacKey = randomBytes(HASH_KEY_BYTES);
  readonly #signer = new LoginSigner();
  #queries = 0;

  constructor(
    state: () => LoginState | null,
    internalRequester: Pick<Requester, 'request'>,
    passwords: PasswordQueue = new PasswordQueue(),
  ) {
    this.#state = state;
    this.#internalRequester = internalRequester;
    this.#passwords = passwords;
  }

  /**
   * Returns the id under which the permissions of a login token are looked up: its password id. For an invalid login
   * token, returns an id that matches no user.
   */
  idOf(loginToken: string): TokenId | Promise<TokenId> {
    const invalidId = tokenIdOf(loginToken);
    const check = this.#check(loginToken);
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
    if (this.#queries >= QUERIES_MAX)
      throw new KvdError('KVD_OVERLOADED', 'too many authentication checks are in progress; try again');
    this.#queries += 1;
    try {
      await this.#catchUp();
    } catch {
      throw new KvdError('KVD_UNAVAILABLE', 'cannot verify the login token: no leader responded');
    } finally {
      this.#queries -= 1;
    }
    const check = this.#check(loginToken);
    return check.type === 'valid' ? check.login : invalidId;
  }

  /**
   * Returns a login token for the user, or null if the password is wrong or the user does not exist.
   * @throws KvdError KVD_OVERLOADED if too many logins are in progress
   */
  async logIn(name: string, password: string, client: PasswordClient): Promise<string | null> {
    await this.#catchUp();
    const stored = this.#requireState().passwordOf(name);
    if (stored === null || !this.#matchesCachedHash(stored, password)) {
      // The slow check also runs for an unknown user, so that timing does not reveal which users exist.
      if (!(await this.#checkDeduplicated(name, password, stored?.hash ?? null, client)) || stored === null)
        return null;
      setBounded(this.#verifiedHashes, stored.login, this.#fastHash(password));
    }
    await this.#publishKey();
    return this.#signer.sign(stored.login, Date.now() + LOGIN_TTL_MS);
  }

  #checkDeduplicated(
    name: string,
    password: string,
    hash: string | null,
    client: PasswordClient,
  ): Promise<boolean> {
    const deduplicationKey = `${name}\0${hash}\0${this.#fastHash(password).toString('hex')}`;
    const inFlight = this.#inFlight.get(deduplicationKey);
    if (inFlight !== undefined) return inFlight;
    // Other clients may be waiting for this check even after this one disconnects.
    const checking = this.#passwords
      .check(password, hash, { ...client, onDisconnect: () => undefined })
      .finally(() => this.#inFlight.delete(deduplicationKey));
    this.#inFlight.set(deduplicationKey, checking);
    return checking;
  }

  /** @throws KvdError KVD_OVERLOADED */
  async newPassword(password: string, client: PasswordClient): Promise<Password> {
    const hash = await this.#passwords.hash(password, client);
    const login = randomBytes(ID_BYTES).toString('hex');
    // A user who has just been given a password usually logs in soon, and often on this replica.
    setBounded(this.#verifiedHashes, login, this.#fastHash(password));
    return { hash, login };
  }

  close(): Promise<void> {
    return this.#passwords.close();
  }

  #check(loginToken: string): LoginCheck {
    const keys = this.#state()?.loginKeys;
    if (keys === undefined) return { type: 'unverified' };
    const nowMs = Date.now();
    let checked = this.#verifiedLogins.get(loginToken);
    if (checked?.keys !== keys) {
      const claims = verifyLoginToken(loginToken, keys);
      if (claims === null) return { type: 'unverified' };
      checked = { expiresAtMs: checked?.expiresAtMs ?? claims.expiresAtMs, login: claims.login, keys };
    }
    if (checked.expiresAtMs <= nowMs) return { type: 'expired' };
    checked.expiresAtMs = Math.max(checked.expiresAtMs, nowMs + LOGIN_TTL_MS);
    setBounded(this.#verifiedLogins, loginToken, checked);
    return { type: 'valid', login: checked.login };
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
    // `name` is the idempotency key of the write. NO_ORIGIN: the write has no client session.
    const name = Buffer.concat([Buffer.from('login key '), randomBytes(ID_BYTES)]);
    throwIfError(
      await this.#internalRequester.request(
        idempotentWrite(name, { type: 'login-key', origin: NO_ORIGIN, key: this.#signer.publicKey }),
      ),
    );
    if (!this.#signer.isPublishedIn(this.#requireState().loginKeys))
      throw new KvdError('KVD_UNAVAILABLE', 'the authentication settings have just changed; try again');
  }

  /** Resolves once the local state contains everything that was acknowledged before the call. */
  // WHO_AM_I is used only because it is a linearizable read.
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
