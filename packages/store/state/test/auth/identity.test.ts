/**
 * Token identity from capability `token-identity` on: each created token gets a new number, which owns everything that
 * the token creates.
 */
import {
  type Command,
  datedCertificateIdOf,
  NO_ORIGIN,
  wireIdOf,
  SESSIONS_MAX,
  type TokenId,
  tokenIdOf,
  type TokenPermissions,
  versionOf,
} from '@kvd/store-protocol';
import { test } from 'tap';
import { bytes, keyed, put } from '../helpers.js';
import { Cluster, WALL } from '../auth-cluster.js';

const DAY = 86_400_000;
const DONE = { type: 'done' } as const;
const UNAUTHENTICATED = { code: 'KVD_UNAUTHENTICATED' };

function create(name: string, secret = name, rights: Partial<TokenPermissions> = {}): Command {
  const grants = [{ access: 'write', prefix: bytes('') }] as const;
  const all = { admin: false, grants, endsMs: 0, rate: 0, ...rights };
  return { type: 'token-create', origin: NO_ORIGIN, name, token: tokenIdOf(secret), rights: all };
}

const update = (name: string, prefix: string): Command => ({
  type: 'token-update',
  origin: NO_ORIGIN,
  name,
  rights: { admin: false, grants: [{ access: 'write', prefix: bytes(prefix) }], endsMs: null, rate: null },
});
const revoke = (name: string): Command => ({ type: 'token-revoke', origin: NO_ORIGIN, name });
const open: Command = { type: 'open-session' };
const grant: Command = { type: 'lease-grant', origin: NO_ORIGIN, ttlMs: DAY };

for (const restarts of [false, true]) {
  test(`a token with a reused name owns nothing of its predecessor${restarts ? ', also after a restart' : ''}`, async (t) => {
    const cluster = await Cluster.start();
    t.same(await cluster.as('root', create('app', 'first')), DONE);
    const session = await cluster.as('first', open);
    const lease = await cluster.as('first', grant);
    const result = await cluster.as('first', keyed('k', put('a', '1')));
    if (session.type !== 'session' || lease.type !== 'lease') throw new Error('no session or lease');
    if (restarts) await cluster.reload();
    t.same(await cluster.as('first', { type: 'keep-alive', session: session.session }), DONE);
    t.same(await cluster.as('first', keyed('k', put('a', '1'))), result, 'the same request again');

    t.same(await cluster.as('root', revoke('app')), DONE);
    t.match(await cluster.as('root', { type: 'keep-alive', session: session.session }), {
      code: 'KVD_SESSION_EXPIRED',
    });
    if (restarts) await cluster.reload();
    t.same(await cluster.as('root', create('app', 'second')), DONE);
    t.match(await cluster.as('first', open), UNAUTHENTICATED);
    t.match(await cluster.as('second', { type: 'lease-keep-alive', lease: lease.lease }), {
      code: 'KVD_FORBIDDEN',
    });
    t.notSame(await cluster.as('second', keyed('k', put('a', '1'))), result, 'it is a request of its own');
    t.notSame(await cluster.as('second', keyed('app\0k', put('a', '1'))), result);
  });
}

test('a token keeps what it owns when its permissions change or its secret is rotated', async (t) => {
  const cluster = await Cluster.start();
  await cluster.as('root', create('app', 'first', { endsMs: WALL + DAY, rate: 7 }));
  const lease = await cluster.as('first', grant);
  if (lease.type !== 'lease') throw new Error('no lease');
  t.same(await cluster.as('root', update('app', 'b/')), DONE);
  t.match(await cluster.as('first', put('a', '1')), { code: 'KVD_FORBIDDEN' });
  t.match(await cluster.as('first', put('b/1', '1')), { type: 'put' });
  await cluster.as('root', { type: 'token-rotate', origin: NO_ORIGIN, name: 'app', token: tokenIdOf('new') });
  t.match(await cluster.as('new', { type: 'lease-keep-alive', lease: lease.lease }), { type: 'lease' });
  const { rights } = cluster.state.authReport(tokenIdOf('root'), WALL, true).tokens[0] ?? {};
  t.match(rights, { endsMs: WALL + DAY, rate: 7 }, 'its end and rate stay');
  t.match(await cluster.as('root', update('nobody', '')), { code: 'KVD_NOT_FOUND' });
  t.match(await cluster.as('root', update('root', '')), { code: 'KVD_CONDITION_FALSE' }, 'the last admin');
});

test('a token that revokes itself ends the session in which it does so', async (t) => {
  const cluster = await Cluster.start();
  await cluster.as('root', create('second', 'second', { admin: true }));
  const session = await cluster.as('second', open);
  if (session.type !== 'session') throw new Error('no session');
  const origin = { session: session.session, sequence: 1, lowestUnanswered: 1 };
  t.same(await cluster.as('second', { type: 'token-revoke', origin, name: 'second' }), DONE);
  await cluster.reload();
});

test('a certificate issued before its name was revoked is rejected', async (t) => {
  const cluster = await Cluster.start();
  const of = (validFromMs: number): TokenId => wireIdOf(datedCertificateIdOf('app', validFromMs));
  await cluster.as('root', create('app'));
  t.match(await cluster.as(of(WALL - DAY), put('a', '1')), { type: 'put' }, 'it may be older than the token');
  cluster.wallMs += DAY;
  await cluster.as('root', revoke('app'));
  t.match(await cluster.as(of(WALL), put('a', '1')), UNAUTHENTICATED);
  await cluster.reload();
  await cluster.as('root', create('app', 'second'));
  t.match(await cluster.as(of(WALL), put('a', '1')), UNAUTHENTICATED);
  t.match(await cluster.as(datedCertificateIdOf('app', 0).slice(0, 32), put('a', '1')), UNAUTHENTICATED);
  t.match(await cluster.as(of(WALL + DAY), put('a', '1')), { type: 'put' });
});

test("tokens expire by cluster time, regardless of any machine's wall clock", async (t) => {
  const cluster = await Cluster.start();
  await cluster.as('root', create('guest', 'guest', { endsMs: WALL + DAY }));
  cluster.wallMs = WALL + 365 * DAY;
  t.match(await cluster.as('guest', put('a', '1')), { type: 'put' }, 'one clock is a year ahead');
  cluster.wallMs = WALL;
  t.equal(cluster.state.authState.nextExpiryMs, 1_000 + DAY);
  cluster.clusterMs += DAY;
  t.match(await cluster.as('guest', put('a', '1')), UNAUTHENTICATED);
  cluster.wallMs = WALL - DAY;
  t.match(await cluster.as('guest', put('a', '1')), UNAUTHENTICATED, 'the clock went back');
  await cluster.reload();
  t.match(await cluster.as('guest', put('a', '1')), UNAUTHENTICATED);
});

test('tokens created before tokens had numbers keep their expiry and what they own', async (t) => {
  const cluster = await Cluster.start(versionOf('token-identity') - 1);
  await cluster.as('root', create('guest', 'guest', { endsMs: WALL + DAY }));
  const lease = await cluster.as('guest', grant);
  if (lease.type !== 'lease') throw new Error('no lease');
  t.match(await cluster.as('root', update('guest', '')), { code: 'KVD_LEVEL_TOO_LOW' });
  cluster.wallMs += DAY / 2;
  await cluster.setLevel(versionOf('token-identity'));
  t.match(await cluster.as('guest', { type: 'lease-keep-alive', lease: lease.lease }), { type: 'lease' });
  t.equal(cluster.state.authState.nextExpiryMs, 1_000 + DAY / 2);
  await cluster.reload();
  await cluster.as('root', revoke('guest'));
  await cluster.as('root', create('guest', 'again'));
  t.match(await cluster.as('again', { type: 'lease-keep-alive', lease: lease.lease }), {
    code: 'KVD_FORBIDDEN',
  });
});

test('a token that exhausts the sessions does not prevent others from opening one', async (t) => {
  const cluster = await Cluster.start();
  await cluster.as('root', create('greedy'), create('modest'));
  const some = Array.from({ length: 1_000 }, () => open);
  for (let opened = 0; opened < SESSIONS_MAX; opened += some.length)
    t.match(await cluster.as('greedy', ...some), { type: 'session' });
  t.match(await cluster.as('greedy', open), { code: 'KVD_OVERLOADED' });
  t.match(await cluster.as('modest', open), { type: 'session' });
  t.match(await cluster.as('', open), { type: 'session' }, 'a replica');
  await cluster.reload();
  t.match(await cluster.as('greedy', open), { code: 'KVD_OVERLOADED' });
  t.match(await cluster.as('modest', open), { type: 'session' });
  await cluster.as('root', revoke('greedy'));
  await cluster.as('root', create('greedy', 'again'));
  t.match(await cluster.as('again', open), { type: 'session' }, 'a revoked token holds none');
});

test('a token that exhausts the space for stored results leaves room for others', async (t) => {
  const cluster = await Cluster.start();
  await cluster.as('root', create('greedy'), create('modest'));
  await cluster.as('root', { ...put('large', ''), value: Buffer.alloc(63_000) } as Command);
  const read = { type: 'get', key: bytes('large') } as const;
  const txn: Command = { type: 'txn', origin: NO_ORIGIN, compares: [], success: [read], failure: [] };
  let kept = 0;
  const more = (): Command[] => Array.from({ length: 64 }, () => keyed(`key ${kept++}`, txn));
  while ((await cluster.as('greedy', ...more())).type === 'txn') t.ok(kept < 5_000);
  t.match(await cluster.as('greedy', keyed('one more', txn)), { code: 'KVD_OVERLOADED' });
  t.match(await cluster.as('modest', keyed('one more', txn)), { type: 'txn' });
  await cluster.reload();
  t.match(await cluster.as('greedy', keyed('one more', txn)), { code: 'KVD_OVERLOADED' });
  t.match(await cluster.as('modest', keyed('another', txn)), { type: 'txn' });
});
