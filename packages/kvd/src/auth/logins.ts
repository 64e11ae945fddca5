/**
 * Login with a user name and password. A successful login returns a signed login token that every replica can verify,
 * so nothing is stored for it. The token contains the id of the password (`login` in tokens.ts), and so becomes invalid
 * together with that password.
 */
import { createHmac, randomBytes, timingSafeEqual } from 'node:crypto';
import { KvdError, NO_ORIGIN, type Password, type Response, type TokenId, tokenIdOf } from '@kvd/protocol';
import type { Requester } from '../requests/requester.js';
import { onlyOnce, WHO_AM_I } from './auth-requests.js';
import { remember } from './bounded-map.js';
import { LoginSigner, verifyLoginToken } from './login-tokens.js';
import { type PasswordClient, PasswordQueue } from './password-queue.js';

/**
 * The lifetime of a login token. On a replica where it is in use, it expires only after being unused for this long
 * (sliding expiration).
 */
const LOGIN_MS = 3_600_000;
const ID_BYTES = 16;
const HASH_KEY_BYTES = 32;

/** Limits concurrent queries to the leader, since unauthenticated clients can present any number of login tokens. */
const QUERIES_MAX = 64;

/** The parts of the state that logins need. */
export interface LoginState {
  readonly loginKeys: Uint8Array;
  passwordOf(name: string): Password | null;
}

interface VerifiedLogin {
  readonly login: TokenId;
  /** The keys that were valid at the time of the check. */
  readonly keys: Uint8Array;
  untilMs: number;
}

/** `unverified`: none of the public keys in the local state signed it. */
type LoginCheck =
  | { readonly type: 'valid'; readonly login: TokenId }
  | { readonly type: 'expired' }
  | { readonly type: 'unverified' };

export class Logins {
  /** Returns null on a witness. */
  readonly #state: () => LoginState | null;
  /** Sends requests with the replica's own permissions. */
  readonly #own: Pick<Requester, 'request'>;
  readonly #passwords: PasswordQueue;
  readonly #checked = new Map<string, VerifiedLogin>();
  /** A fast keyed hash (HMAC) of each verified password, by password id. Its key exists only in this process. */
  readonly #verifiedHashes = new Map<TokenId, Buffer>();
  /**
   * In-flight checks by user and password, for deduplication: many clients of one user reconnect at once when a replica
   * stops.
   */
  readonly #inFlight = new Map<string, Promise<boolean>>();
  readonly #ownKey = randomBytes(HASH_KEY_BYTES);
  readonly #signer = new LoginSigner();
  #queries = 0;

  constructor(
    state: () => LoginState | null,
    own: Pick<Requester, 'request'>,
    passwords: PasswordQueue = new PasswordQueue(),
  ) {
    this.#state = state;
    this.#own = own;
    this.#passwords = passwords;
  }

  /**
   * Returns the id of the token or user that the login token stands for. If it is invalid, returns an id that matches
   * no user.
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
  async logIn(name: string, password: string, sender: PasswordClient): Promise<string | null> {
    await this.#catchUp();
    const stored = this.#requireState().passwordOf(name);
    if (stored === null || !this.#matchesCachedHash(stored, password)) {
      if (!(await this.#checkOnce(name, password, stored?.hash ?? null, sender)) || stored === null)
        return null;
      remember(this.#verifiedHashes, stored.login, this.#fastHash(password));
    }
    await this.#publishKey();
    return this.#signer.sign(stored.login, Date.now() + LOGIN_MS);
  }

  #checkOnce(name: string, password: string, hash: string | null, sender: PasswordClient): Promise<boolean> {
    const what = `${name}\0${hash}\0${this.#fastHash(password).toString('hex')}`;
    const inFlight = this.#inFlight.get(what);
    if (inFlight !== undefined) return inFlight;
    // Other clients may be waiting for this check even after this one disconnects.
    const checking = this.#passwords
      .check(password, hash, { ...sender, whenGone: () => undefined })
      .finally(() => this.#inFlight.delete(what));
    this.#inFlight.set(what, checking);
    return checking;
  }

  /** @throws KvdError KVD_OVERLOADED */
  async newPassword(password: string, sender: PasswordClient): Promise<Password> {
    const hash = await this.#passwords.hash(password, sender);
    const login = randomBytes(ID_BYTES).toString('hex');
    // A user who has just been given a password usually logs in soon, and often on this replica.
    remember(this.#verifiedHashes, login, this.#fastHash(password));
    return { hash, login };
  }

  close(): Promise<void> {
    return this.#passwords.close();
  }

  #check(loginToken: string): LoginCheck {
    const keys = this.#state()?.loginKeys;
    if (keys === undefined) return { type: 'unverified' };
    const nowMs = Date.now();
    let checked = this.#checked.get(loginToken);
    if (checked?.keys !== keys) {
      const read = verifyLoginToken(loginToken, keys);
      if (read === null) return { type: 'unverified' };
      checked = { untilMs: checked?.untilMs ?? read.untilMs, login: read.login, keys };
    }
    if (checked.untilMs <= nowMs) return { type: 'expired' };
    checked.untilMs = Math.max(checked.untilMs, nowMs + LOGIN_MS);
    remember(this.#checked, loginToken, checked);
    return { type: 'valid', login: checked.login };
  }

  #matchesCachedHash({ login }: Password, password: string): boolean {
    const right = this.#verifiedHashes.get(login);
    return right !== undefined && timingSafeEqual(right, this.#fastHash(password));
  }

  #fastHash(password: string): Buffer {
    return createHmac('sha256', this.#ownKey).update(password.normalize()).digest();
  }

  /** Publishes this replica's public key, so that all replicas can verify what it signs. */
  async #publishKey(): Promise<void> {
    if (this.#signer.isKnownBy(this.#requireState().loginKeys)) return;
    const name = Buffer.concat([Buffer.from('login key '), randomBytes(ID_BYTES)]);
    orThrow(
      await this.#own.request(
        onlyOnce(name, { type: 'login-key', origin: NO_ORIGIN, key: this.#signer.publicKey }),
      ),
    );
    if (!this.#signer.isKnownBy(this.#requireState().loginKeys))
      throw new KvdError('KVD_UNAVAILABLE', 'the authentication settings have just changed; try again');
  }

  /** Resolves once the local state contains everything that was acknowledged before the call. */
  async #catchUp(): Promise<void> {
    orThrow(await this.#own.request(WHO_AM_I));
  }

  #requireState(): LoginState {
    const state = this.#state();
    if (state === null)
      throw new KvdError('KVD_UNAVAILABLE', 'a witness stores no passwords: log in on another member');
    return state;
  }
}

/** @throws KvdError if the request was rejected */
function orThrow(response: Response): void {
  const result = response.type === 'result' ? response.result : response;
  if (result.type === 'error') throw new KvdError(result.code, result.message);
}
