/**
 * The authorization workload, which runs through a token's lifecycle: an admin creates it, a guest uses it, and the
 * admin revokes it. Each step starts after the previous one was acknowledged, so the previous step must be in effect,
 * whichever replica is the leader. `caller` is the simulated client that sends the requests of both admin and guest.
 *
 * A failed check throws `safety(name of the check, message)`. The check of permissions is named `rights`.
 */
import { type Command, NO_ORIGIN, type TokenId, tokenIdOf } from '@kvd/store-protocol';
import { safety } from '../checkers/violation.js';
import type { CallCallback } from './caller.js';
import { bytes } from './keys.js';
import { keyed, recorded, type WorkloadTask } from './requests.js';

/** The guest may write only below this prefix. */
const PREFIX = 'guest/';
const CONCURRENT_WRITES = 4;
/** KVD_LEVEL_TOO_LOW means that the cluster version is too old for tokens. */
const EXPECTED_ERRORS = ['KVD_FORBIDDEN', 'KVD_UNAUTHENTICATED', 'KVD_LEVEL_TOO_LOW'] as const;

export function performTokenLifecycle(task: WorkloadTask): void {
  new TokenLifecycle(task).createToken();
}

/** The steps are the methods from `createToken()` to `readAfterRevocation()`, in order. Each starts the next. */
class TokenLifecycle {
  /** The name of the guest's token, and its id. */
  private readonly name: string;
  private readonly token: TokenId;
  private commandCount = 0;

  constructor(private readonly task: WorkloadTask) {
    this.name = `guest-${task.index}`;
    this.token = tokenIdOf(this.name);
  }

  createToken(): void {
    const { name, token } = this;
    const grants = [{ access: 'write', prefix: bytes(PREFIX) }] as const;
    // The token's permissions. It never expires (`endsMs: 0`) and has no rate limit (`rate: 0`).
    const rights = { admin: false, grants, endsMs: 0, rate: 0 };
    this.send(
      { type: 'token-create', origin: NO_ORIGIN, name, token, rights },
      this.ifAcknowledged(() => this.enableAuthentication()),
    );
  }

  private enableAuthentication(): void {
    this.send(
      { type: 'auth-enable', origin: NO_ORIGIN, name: 'root', token: tokenIdOf('root') },
      this.ifAcknowledged(() => this.writePermittedKey()),
    );
  }

  private writePermittedKey(): void {
    this.putAsGuest(`${PREFIX}a`, (outcome, response) => {
      if (outcome === 'refused')
        throw safety('rights', `${this.name} was denied a permitted write: ${JSON.stringify(response)}`);
      this.writeForbiddenKey();
    });
  }

  private writeForbiddenKey(): void {
    this.putAsGuest(
      'other',
      this.mustFail('wrote a key without permission', () => this.revokeDuringWrites()),
    );
  }

  /**
   * Revokes the token while writes with it are in flight. Some of the writes follow the revocation in the log, where
   * the reference model checks whether they are authorized.
   */
  private revokeDuringWrites(): void {
    // The writes and the revocation. The next step starts when all of them have completed.
    let pendingCalls = CONCURRENT_WRITES + 1;
    let isRevoked = false;
    const onCallDone = (): void => {
      pendingCalls -= 1;
      if (pendingCalls > 0) return;
      if (isRevoked) this.writeAfterRevocation();
      else this.task.done();
    };
    this.putAsGuest(`${PREFIX}c`, onCallDone);
    this.send({ type: 'token-revoke', origin: NO_ORIGIN, name: this.name }, (outcome) => {
      if (outcome === 'ok') isRevoked = true;
      onCallDone();
    });
    for (let i = 1; i < CONCURRENT_WRITES; i++) this.putAsGuest(`${PREFIX}c`, onCallDone);
  }

  private writeAfterRevocation(): void {
    this.putAsGuest(
      `${PREFIX}b`,
      this.mustFail('wrote with a revoked token', () => this.readAfterRevocation()),
    );
  }

  private readAfterRevocation(): void {
    this.task.caller.read(
      { type: 'get', timeoutMs: 1_000, consistency: 'linearizable', key: bytes(PREFIX), revision: 0 },
      this.mustFail('read with a revoked token', this.task.done),
      EXPECTED_ERRORS,
      this.token,
    );
  }

  /** Sends a command with an idempotency key (`keyed()`): as the admin, or with the guest's token if one is passed. */
  private send(command: Command, onDone: CallCallback, credentials: { readonly token?: TokenId } = {}): void {
    this.task.caller.mutate(
      keyed(`${this.name}-${this.commandCount++}`, command),
      { retrySafe: true, accepts: EXPECTED_ERRORS, ...credentials },
      onDone,
    );
  }

  /** Writes a unique value, and records the write for the linearizability check. */
  private putAsGuest(key: string, onDone: CallCallback): void {
    const value = `${this.name}-${this.commandCount}`;
    this.send(
      { type: 'put', origin: NO_ORIGIN, key: bytes(key), value: bytes(value) },
      recorded(this.task, { kind: 'put', keys: [key], value }, onDone),
      { token: this.token },
    );
  }

  /** Continues with `next` if the call was acknowledged. Otherwise the lifecycle ends early. */
  private ifAcknowledged(next: () => void): CallCallback {
    return (outcome) => (outcome === 'ok' ? next() : this.task.done());
  }

  /** Reports `violation` if the call succeeded. Otherwise continues with `next`. */
  private mustFail(violation: string, next: () => void): CallCallback {
    return (outcome, response) => {
      if (outcome === 'ok') throw safety('rights', `${this.name} ${violation}: ${JSON.stringify(response)}`);
      next();
    };
  }
}
