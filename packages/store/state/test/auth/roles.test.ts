/** Roles and passwords in the state machine. */
import {
  certificateIdOf,
  type Command,
  LOGIN_KEY_BYTES,
  LOGIN_KEYS_MAX,
  NO_EXTENDED_PERMISSIONS,
  NO_ORIGIN,
  INTERNAL_TOKEN,
  type TokenId,
  tokenIdOf,
  versionOf,
} from '@kvd/store-protocol';
import { test } from 'tap';
import { bytes, put } from '../helpers.js';
import { Cluster, WALL } from '../auth-cluster.js';

const origin = NO_ORIGIN;
const DONE = { type: 'done' } as const;
const FORBIDDEN = { code: 'KVD_FORBIDDEN' };
const UNAUTHENTICATED = { code: 'KVD_UNAUTHENTICATED' };
const REFUSED = { code: 'KVD_CONDITION_FALSE' };
const login = (text: string): TokenId => tokenIdOf(`login ${text}`);

const user = (name: string, password: string): Extract<Command, { type: 'token-create' }> => ({
  type: 'token-create',
  origin,
  name,
  token: tokenIdOf(`nobody has this ${name} ${password}`),
  rights: { admin: false, grants: [], endsMs: 0, rate: 0 },
  more: NO_EXTENDED_PERMISSIONS,
  password: { hash: 'slow', login: login(password) },
});
const role = (name: string): Command => ({ type: 'role-create', origin, role: name });
const give = (name: string, which: string, given = true): Command => ({
  type: 'token-role',
  origin,
  name,
  role: which,
  given,
});
const allow = (name: string, from: string, to: string, given = true): Command => ({
  type: 'role-grant',
  origin,
  role: name,
  grant: { access: 'write-only', from: bytes(from), to: bytes(to) },
  given,
});
const setKey = (key: string): Command => ({
  type: 'login-key',
  origin,
  key: bytes(key.padEnd(LOGIN_KEY_BYTES)),
});
const keysOf = ({ state }: Cluster): readonly string[] => {
  const text = Buffer.from(state.logins.loginKeys).toString();
  return Array.from({ length: text.length / LOGIN_KEY_BYTES }, (_, i) =>
    text.slice(i * LOGIN_KEY_BYTES, (i + 1) * LOGIN_KEY_BYTES).trim(),
  );
};

test('the permissions of a role apply to its tokens, immediately and after a restart', async (t) => {
  const cluster = await Cluster.start();
  await cluster.as('root', role('app'), allow('app', 'b', 'd'), user('ann', 'x'), give('ann', 'app'));
  await cluster.reload();
  t.match(await cluster.as(login('x'), put('c', '1')), { type: 'put' });
  t.match(await cluster.as(login('x'), put('d', '1')), FORBIDDEN);

  t.same(await cluster.as('root', allow('app', 'd', 'e')), DONE);
  t.match(await cluster.as(login('x'), put('d', '1')), { type: 'put' });
  t.match(await cluster.as('root', allow('app', 'b', 'e', false)), { code: 'KVD_NOT_FOUND' });
  t.same(await cluster.as('root', allow('app', 'b', 'd', false)), DONE);
  t.match(await cluster.as(login('x'), put('c', '1')), FORBIDDEN);

  t.same(await cluster.as('root', { type: 'role-delete', origin, role: 'app' }), DONE);
  t.match(await cluster.as(login('x'), put('d', '1')), FORBIDDEN);
  await cluster.as('root', role('app'), allow('app', 'b', 'e'));
  t.match(await cluster.as(login('x'), put('d', '1')), FORBIDDEN, 'a later role of this name is another one');
  await cluster.reload();
  t.same(
    cluster.state.authReport(tokenIdOf('root'), WALL, true).roles?.map(({ name }) => name),
    ['app'],
  );
});

test('a login becomes invalid when its password is changed or its user is deleted', async (t) => {
  const cluster = await Cluster.start();
  await cluster.as('root', user('ann', 'old'), give('ann', 'root'));
  t.match(await cluster.as(login('old'), put('a', '1')), { type: 'put' });
  const password = { hash: 'slow', login: login('new') };
  t.same(await cluster.as('root', { type: 'token-password', origin, name: 'ann', password }), DONE);
  t.match(await cluster.as(login('old'), put('a', '1')), UNAUTHENTICATED);
  t.match(await cluster.as(login('new'), put('a', '1')), { type: 'put' });
  await cluster.as('root', { type: 'token-revoke', origin, name: 'ann' }, user('ann', 'third'));
  t.match(await cluster.as(login('new'), put('a', '1')), UNAUTHENTICATED);
  t.match(await cluster.as(login('third'), put('a', '1')), FORBIDDEN, 'known, without the role');
  t.match(
    await cluster.as('root', user('bob', 'third')),
    { code: 'KVD_BAD_REQUEST' },
    'an id stands for one',
  );
});

test('the last admin cannot lose admin status, even if it comes from a role', async (t) => {
  const cluster = await Cluster.start();
  await cluster.as('root', user('ann', 'x'), give('ann', 'root'));
  t.same(await cluster.as(login('x'), { type: 'token-revoke', origin, name: 'root' }), DONE);
  t.match(await cluster.as(login('x'), give('ann', 'root', false)), REFUSED);
  t.match(await cluster.as(login('x'), { type: 'role-delete', origin, role: 'root' }), REFUSED);
  t.match(await cluster.as(login('x'), { type: 'token-revoke', origin, name: 'ann' }), REFUSED);
  await cluster.as(login('x'), { type: 'auth-disable', origin });
  t.same(await cluster.as('', give('ann', 'root', false)), DONE);
  t.match(await cluster.as('', { type: 'auth-resume', origin }), REFUSED, 'nobody could change rights');
});

test('a certificate-only admin does not count as a replacement for the last admin with a password', async (t) => {
  const cluster = await Cluster.start();
  const bare: Command = { ...user('bare', ''), token: certificateIdOf('bare'), password: null };
  await cluster.as('root', user('ann', 'x'), give('ann', 'root'), bare, give('bare', 'root'));
  t.same(await cluster.as(login('x'), { type: 'token-revoke', origin, name: 'root' }), DONE);
  t.match(await cluster.as(login('x'), give('ann', 'root', false)), REFUSED);
  t.match(await cluster.as(login('x'), { type: 'token-revoke', origin, name: 'ann' }), REFUSED);
  t.same(await cluster.as(login('x'), give('bare', 'root', false)), DONE);
  await cluster.as(login('x'), give('bare', 'root'));
  const password = { hash: 'slow', login: login('of bare') };
  t.same(await cluster.as(login('x'), { type: 'token-password', origin, name: 'bare', password }), DONE);
  t.same(await cluster.as(login('x'), { type: 'token-revoke', origin, name: 'ann' }), DONE);
});

test('below the cluster version for roles, a certificate-only admin counts as a replacement, as on members of that version', async (t) => {
  const cluster = await Cluster.start(versionOf('roles') - 1);
  const rights = { admin: true, grants: [], endsMs: 0, rate: 0 };
  const bare: Command = {
    type: 'token-create',
    origin,
    name: 'bare',
    token: certificateIdOf('bare'),
    rights,
  };
  t.same(await cluster.as('root', bare), DONE);
  t.same(await cluster.as('root', { type: 'token-revoke', origin, name: 'root' }), DONE);
  t.match(await cluster.as('bare', { type: 'token-revoke', origin, name: 'bare' }), { type: 'error' });
});

test('only replicas may add login keys, and only the most recent keys are kept', async (t) => {
  const cluster = await Cluster.start();
  t.match(await cluster.as('root', setKey('an admin')), FORBIDDEN, 'it would outlive his rights');
  t.match(await cluster.as(INTERNAL_TOKEN, { type: 'login-key', origin, key: bytes('short') }), {
    code: 'KVD_BAD_REQUEST',
  });
  const names = Array.from({ length: LOGIN_KEYS_MAX + 1 }, (_, i) => `key ${i}`);
  for (const name of names) t.same(await cluster.as(INTERNAL_TOKEN, setKey(name)), DONE);
  t.same(keysOf(cluster), names.slice(1));
  await cluster.as('root', user('ann', 'x'), give('ann', 'root'), give('ann', 'root', false));
  await cluster.reload();
  t.same(keysOf(cluster), names.slice(1), 'changes of users end no other login');
  await cluster.as('root', { type: 'auth-disable', origin });
  await cluster.as('', setKey('anybody'), { type: 'auth-resume', origin });
  t.same(keysOf(cluster), [], 'everybody could add one meanwhile');
  await cluster.reload();
});

test('roles, passwords and login keys are unavailable at lower cluster versions', async (t) => {
  const cluster = await Cluster.start(versionOf('ranges'));
  const changes = [user('ann', 'x'), role('app'), setKey('k'), { type: 'auth-resume', origin }] as const;
  for (const change of changes)
    t.match(await cluster.as('root', change), { code: 'KVD_LEVEL_TOO_LOW' }, change.type);
  const { roles, tokens } = cluster.state.authReport(tokenIdOf('root'), WALL, true);
  t.same([roles, Object.keys(tokens[0] ?? {})], [undefined, ['name', 'id', 'rights', 'createdMs']]);
});
