/**
 * The authorization workload, which runs through a token's lifecycle: an admin creates it, a guest uses it, and the
 * admin revokes it. Each step starts after the previous one was acknowledged, so the previous step must be in effect,
 * whichever replica is the leader. `caller` is the simulated client that sends the requests of both admin and guest.
 *
 * The steps, whose callbacks are defined below in reverse order, are: create the token and enable authentication; write
 * a permitted key; fail to write a forbidden key; revoke the token during concurrent writes; fail to write; fail to
 * read.
 */
import { type Command, NO_ORIGIN, tokenIdOf } from '@kvd/protocol';
import { safety } from '../checkers/violation.js';
import type { CallCallback } from './caller.js';
import { bytes } from './keys.js';
import { keyed, recorded, type WorkloadTask } from './requests.js';

const PREFIX = 'guest/';
const CONCURRENT_WRITES = 4;
const EXPECTED_ERRORS = ['KVD_FORBIDDEN', 'KVD_UNAUTHENTICATED', 'KVD_LEVEL_TOO_LOW'] as const;

export function performTokenLifecycle(task: WorkloadTask): void {
  const { caller, index, done } = task;
  const name = `guest-${index}`;
  const token = tokenIdOf(name);
  let commandCount = 0;
  /** Sends a command with an idempotency key (`keyed()`): as the admin, or with the guest's token if one is passed. */
  const send = (
    command: Command,
    onDone: CallCallback,
    credentials: { readonly token?: string } = {},
  ): void =>
    caller.mutate(
      keyed(`${name}-${commandCount++}`, command),
      { retrySafe: true, accepts: EXPECTED_ERRORS, ...credentials },
      onDone,
    );
  const put = (key: string, onDone: CallCallback): void => {
    const value = `${name}-${commandCount}`;
    send(
      { type: 'put', origin: NO_ORIGIN, key: bytes(key), value: bytes(value) },
      recorded(task, { kind: 'put', keys: [key], value }, onDone),
      { token },
    );
  };
  /** Continues if the step was acknowledged. */
  const ifAcknowledged =
    (next: () => void): CallCallback =>
    (outcome) =>
      outcome === 'ok' ? next() : done();
  const mustFail =
    (what: string, next: () => void): CallCallback =>
    (outcome, response) => {
      if (outcome === 'ok') throw safety('rights', `${name} ${what}: ${JSON.stringify(response)}`);
      next();
    };

  const grants = [{ access: 'write', prefix: bytes(PREFIX) }] as const;
  // The token's permissions. It never expires (`endsMs: 0`) and has no rate limit (`rate: 0`).
  const rights = { admin: false, grants, endsMs: 0, rate: 0 };
  const create: Command = { type: 'token-create', origin: NO_ORIGIN, name, token, rights };
  const enable: Command = {
    type: 'auth-enable',
    origin: NO_ORIGIN,
    name: 'root',
    token: tokenIdOf('root'),
  };
  const revoke: Command = { type: 'token-revoke', origin: NO_ORIGIN, name };
  const readAfterRevocation = (): void =>
    caller.read(
      { type: 'get', timeoutMs: 1_000, consistency: 'linearizable', key: bytes(PREFIX), revision: 0 },
      mustFail('read with a revoked token', done),
      EXPECTED_ERRORS,
      token,
    );
  const writeAfterRevocation = (): void =>
    put(`${PREFIX}b`, mustFail('wrote with a revoked token', readAfterRevocation));
  /**
   * Revokes the token while writes with it are in flight. Some of the writes follow the revocation in the log, where
   * the reference model checks whether they are authorized.
   */
  const revokeWhileUsed = (): void => {
    // The writes and the revocation. The next step starts when all of them have completed.
    let pendingCalls = CONCURRENT_WRITES + 1;
    let next = done;
    const onCallDone = (): void => {
      pendingCalls -= 1;
      if (pendingCalls === 0) next();
    };
    const write = (): void => put(`${PREFIX}c`, onCallDone);
    write();
    send(revoke, (outcome) => {
      if (outcome === 'ok') next = writeAfterRevocation;
      onCallDone();
    });
    for (let i = 1; i < CONCURRENT_WRITES; i++) write();
  };
  const onFirstWrite: CallCallback = (outcome, response) => {
    if (outcome === 'refused')
      throw safety('rights', `${name} was denied a permitted write: ${JSON.stringify(response)}`);
    put('other', mustFail('wrote a key without permission', revokeWhileUsed));
  };
  send(
    create,
    ifAcknowledged(() =>
      send(
        enable,
        ifAcknowledged(() => put(`${PREFIX}a`, onFirstWrite)),
      ),
    ),
  );
}
