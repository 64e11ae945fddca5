/** Tests logins at several replicas that share a state. */
import { decodeCommand, type Password, type Request, type Response, tokenIdOf } from '@kvd/store-protocol';
import { test } from 'tap';
import { withWrongSignature } from '../../../../test/security/support/forged-token.js';
import { verifyLoginToken } from '../src/auth/login-tokens.js';
import { LoginManager, type LoginState } from '../src/auth/logins.js';

const sender = { address: '127.0.0.1', connection: {}, onDisconnect: () => () => undefined } as const;

class State implements LoginState {
  loginKeys = new Uint8Array(0);
  password: Password | null = null;
  hasLeader = true;

  passwordOf(name: string): Password | null {
    return name === 'ann' ? this.password : null;
  }

  /** Creates the login service of a replica with this state, or with a given stale one. */
  replica(known: LoginState = this): LoginManager {
    const request = (asked: Request): Promise<Response> => {
      if (!this.hasLeader)
        return Promise.resolve({ type: 'error', code: 'KVD_TIMEOUT', message: 'nobody', outcome: 'unknown' });
      if (asked.type === 'mutate') {
        const keyed = decodeCommand(asked.command);
        const command = keyed.type === 'keyed' ? decodeCommand(keyed.command) : keyed;
        if (command.type === 'login-key') this.loginKeys = Buffer.concat([this.loginKeys, command.key]);
      }
      return Promise.resolve({ type: 'result', result: { type: 'done' } });
    };
    return new LoginManager(() => known, { request });
  }
}

test('a login token is valid at every replica, and cannot be forged from the state', async (t) => {
  const state = new State();
  const [one, other] = [state.replica(), state.replica()];
  t.teardown(() => Promise.all([one.close(), other.close()]));
  state.password = await one.newPassword('secret', sender);
  const proof = await one.logIn('ann', 'secret', sender);
  t.equal(await one.logIn('ann', 'wrong', sender), null);
  t.equal(await other.idOf(proof ?? ''), state.password.login);
  const second = await other.logIn('ann', 'secret', sender);
  t.equal(state.loginKeys.length, 64, 'each signs with a key of its own');
  t.equal(await one.idOf(second ?? ''), state.password.login);
  const changed = withWrongSignature(proof ?? '');
  t.equal(await other.idOf(changed), tokenIdOf(changed), 'the id of nobody');
  t.equal(
    verifyLoginToken(proof ?? '', state.loginKeys.subarray(32)),
    null,
    'only its own key shows that it is good',
  );
});

test('a login token that cannot be verified yet fails as unavailable, not as invalid', async (t) => {
  const state = new State();
  const one = state.replica();
  const behind = state.replica({ loginKeys: new Uint8Array(0), passwordOf: () => null });
  t.teardown(() => Promise.all([one.close(), behind.close()]));
  state.password = await one.newPassword('secret', sender);
  const proof = (await one.logIn('ann', 'secret', sender)) ?? '';
  state.hasLeader = false;
  t.equal(await one.idOf(proof), state.password.login, 'who knows the key asks nobody');
  await t.rejects(Promise.resolve(behind.idOf(proof)), { code: 'KVD_UNAVAILABLE' });
});
