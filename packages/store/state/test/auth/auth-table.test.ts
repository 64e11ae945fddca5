/** Tokens and permissions in the state machine: commands are authorized when they are applied. */
import {
  certificateIdOf,
  type Command,
  type CommandResult,
  type Grant,
  requiredPermissionsOfWatch,
  NO_ORIGIN,
  INTERNAL_TOKEN,
  encodeCommand,
  tokenIdOf,
  type TokenPermissions,
} from '@kvd/store-protocol';
import { test } from 'tap';
import type { MemoryStore } from '@kvd/storage';
import { KvState } from '../../src/kv-state.js';
import { freshState, loadState, type LoadedState } from '../../src/persistence/state-loader.js';
import { freshMemoryStore } from '../fresh-store.js';
import {
  apply,
  batch,
  bytes,
  call,
  flush,
  install,
  keyed,
  put,
  readSnapshot,
  run,
  text,
} from '../helpers.js';

const MEMBER = { replicaId: 1, incarnation: 'ab'.repeat(16), role: 'voter', address: '127.0.0.1:1' } as const;

/** A state with the given cluster version in effect from slot 2 on. */
async function stateAt(level: number, store?: MemoryStore): Promise<KvState> {
  const state = new KvState(store ?? (await freshMemoryStore()), freshState());
  const configuration = {
    clusterId: 'cd'.repeat(16),
    alpha: 1,
    replaces: 0,
    members: [MEMBER],
    acceptQuorum: 0,
    level,
  };
  await apply(state, { type: 'configuration', configuration });
  return state;
}

const asked = (name: string, command: Command): Command => ({
  type: 'asked',
  token: name === 'replica' ? INTERNAL_TOKEN : tokenIdOf(name),
  command: encodeCommand(command),
});

async function as(state: KvState, name: string, command: Command): Promise<CommandResult> {
  const [result] = await run(state, [name === '' ? command : asked(name, command)]);
  if (result === undefined) throw new Error('no result');
  return result;
}

const read = (prefix: string): Grant => ({ access: 'read', prefix: bytes(prefix) });
const write = (prefix: string): Grant => ({ access: 'write', prefix: bytes(prefix) });

function create(
  name: string,
  grants: readonly Grant[],
  more: Partial<TokenPermissions> = {},
  token = tokenIdOf(name),
): Command {
  const rights = { admin: false, grants, endsMs: 0, rate: 0, ...more };
  return { type: 'token-create', origin: NO_ORIGIN, name, token, rights };
}

const enable: Command = { type: 'auth-enable', origin: NO_ORIGIN, name: 'root', token: tokenIdOf('root') };
const disable: Command = { type: 'auth-disable', origin: NO_ORIGIN };
const revoke = (name: string): Command => ({ type: 'token-revoke', origin: NO_ORIGIN, name });
const rotate = (name: string, secret: string): Command => ({
  type: 'token-rotate',
  origin: NO_ORIGIN,
  name,
  token: tokenIdOf(secret),
});
const FORBIDDEN = { type: 'error', code: 'KVD_FORBIDDEN' };
const UNAUTHENTICATED = { type: 'error', code: 'KVD_UNAUTHENTICATED' };

/** Authentication is enabled; ann may write a/, and bob may read a/ and write b/. */
async function guarded(store?: MemoryStore): Promise<KvState> {
  const state = await stateAt(2, store);
  t_same(await run(state, [create('ann', [write('a/')]), create('bob', [read('a/'), write('b/')]), enable]));
  return state;
}

function t_same(results: readonly CommandResult[]): void {
  for (const result of results) if (result.type !== 'done') throw new Error(JSON.stringify(result));
}

test('with authentication disabled, everything is allowed, with or without a token', async (t) => {
  const state = await stateAt(2);
  t.match(await as(state, '', put('a/1', '1')), { type: 'put' });
  t.match(await as(state, 'stranger', put('a/1', '2')), { type: 'put' });
  t_same([await as(state, '', create('ann', []))]);
  t.match(await as(state, 'ann', put('a/1', '3')), { type: 'put' });
});

test('with authentication enabled, each token may do only what its permissions allow', async (t) => {
  const state = await guarded();
  t.match(await as(state, '', put('a/1', '1')), UNAUTHENTICATED);
  t.match(await as(state, 'stranger', put('a/1', '1')), UNAUTHENTICATED);
  t.match(await as(state, 'ann', put('a/1', '1')), { type: 'put' });
  t.match(await as(state, 'bob', put('a/1', '1')), FORBIDDEN);
  t.match(await as(state, 'bob', put('b/1', '1')), { type: 'put' });
  t.match(await as(state, 'root', put('c', '1')), { type: 'put' });
  t.match(await as(state, 'ann', disable), FORBIDDEN);
  t.match(await as(state, 'ann', { type: 'compact', revision: 1 }), FORBIDDEN);
  t.match(await as(state, 'replica', { type: 'compact', revision: 1 }), { type: 'done' });
  t_same([await as(state, 'root', disable)]);
  t.match(await as(state, '', put('a/1', '1')), { type: 'put' });
});

test('a command after a revocation in the same slot is refused', async (t) => {
  const state = await guarded();
  const results = await run(state, [
    asked('ann', put('a/1', 'before')),
    asked('root', revoke('ann')),
    asked('ann', put('a/1', 'after')),
  ]);
  t.match(results, [{ type: 'put' }, { type: 'done' }, UNAUTHENTICATED]);
  t.equal(text(state.get(bytes('a/1'))?.value ?? bytes('')), 'before');
});

test('a rotated token has a new secret, and other tokens are unaffected', async (t) => {
  const state = await guarded();
  t_same([await as(state, 'root', rotate('ann', 'new secret'))]);
  t.match(await as(state, 'ann', put('a/1', '1')), UNAUTHENTICATED);
  t.match(await as(state, 'new secret', put('a/1', '1')), { type: 'put' });
  t.match(await as(state, 'bob', put('b/1', '1')), { type: 'put' });
  t.match(await as(state, 'root', rotate('ann', 'bob')), { code: 'KVD_BAD_REQUEST' });
  t.match(await as(state, 'root', rotate('nobody', 'x')), { code: 'KVD_NOT_FOUND' });
  t.match(await as(state, 'root', create('ann', [])), { code: 'KVD_CONDITION_FALSE' });
});

test('a token expires according to the wall time in the batch', async (t) => {
  const state = await stateAt(2);
  t_same(await run(state, [create('ann', [write('')], { endsMs: 1_000 }), enable]));
  const at = async (wallMs: number): Promise<unknown> => {
    const value = batch([asked('ann', put('a', '1'))]);
    if (value.type !== 'batch') throw new Error('no batch');
    const { decodeBatch, encodeBatch } = await import('@kvd/log-core');
    const [result] = await apply(state, {
      type: 'batch',
      bytes: encodeBatch({ ...decodeBatch(value.bytes), wallMs }),
    });
    return result;
  };
  t.match(await at(999), { type: 'put' });
  t.match(await at(1_000), UNAUTHENTICATED);
});

test('the last non-expiring admin token cannot be revoked, which prevents a lockout', async (t) => {
  const state = await guarded();
  t_same([await as(state, 'root', create('guest', [], { admin: true, endsMs: 10 ** 15 }))]);
  t.match(await as(state, 'root', revoke('root')), { code: 'KVD_CONDITION_FALSE' });
  t_same([await as(state, 'root', create('second', [], { admin: true }))]);
  t_same([await as(state, 'root', revoke('root'))]);
  t.match(await as(state, 'root', put('a', '1')), UNAUTHENTICATED);
});

test('only the token that opened a session can use it, even if another has its id (outcomes, stored results)', async (t) => {
  const state = await guarded();
  const opened = await as(state, 'ann', { type: 'open-session', principal: 'somebody else' });
  const session = opened.type === 'session' ? opened.session : 0;
  const origin = { session, sequence: 1, lowestUnanswered: 1 };
  t.match(await as(state, 'ann', put('a/1', '1', origin)), { type: 'put' });
  t.match(await as(state, 'bob', { type: 'outcome', session, sequence: 1 }), { code: 'KVD_SESSION_EXPIRED' });
  t.match(await as(state, 'bob', put('b/1', '1', origin)), { code: 'KVD_SESSION_EXPIRED' });
  t.match(await as(state, 'bob', { type: 'close-session', session }), { code: 'KVD_SESSION_EXPIRED' });
  t.match(await as(state, 'ann', { type: 'outcome', session, sequence: 1 }), {
    outcome: { status: 'applied' },
  });
});

test('the history records the token name, not the principal that the client claims', async (t) => {
  const state = await guarded();
  state.watchRevisions(true);
  const claim = (key: string): Command => ({
    type: 'noted',
    principal: 'the boss',
    reason: 'why not',
    command: encodeCommand(put(key, '1')),
  });
  await as(state, 'ann', claim('a/1'));
  const page = await call<{ revisions: readonly { note: { principal: string; reason: string } }[] }>((done) =>
    state.history(
      {
        from: bytes(''),
        to: bytes(''),
        start: { revision: 0, index: 0 },
        limit: 0,
        previous: false,
      },
      done,
    ),
  );
  t.match(page.revisions.at(-1)?.note, { principal: 'ann', reason: 'why not' });
});

test('the same idempotency key does not collide between two tokens', async (t) => {
  const state = await stateAt(2);
  const before = await as(state, '', keyed('old', put('a/0', '1')));
  t_same(await run(state, [create('ann', [write('a/')]), create('bob', [write('')]), enable]));
  t.same(await as(state, 'ann', keyed('old', put('a/0', '1'))), before, 'a retry from before the tokens');
  const first = await as(state, 'ann', keyed('k', put('a/1', '1')));
  t.match(await as(state, 'bob', { type: 'keyed-outcome', idempotencyKey: bytes('other') }), {
    outcome: { status: 'never' },
  });
  t.match(
    await as(state, 'ann', keyed('other', put('a/2', '1'))),
    { type: 'put' },
    'nobody fences it for her',
  );
  t.same(await as(state, 'ann', keyed('k', put('a/1', '1'))), first, 'a retry');
  t.notSame(await as(state, 'bob', keyed('k', put('a/1', '1'))), first, 'a request of his own');
});

test('after authentication is disabled, a retry is deduplicated for as long as its token exists', async (t) => {
  const state = await guarded();
  const first = await as(state, 'ann', keyed('k', put('a/1', '1')));
  t_same([await as(state, 'root', disable)]);
  t.same(await as(state, 'ann', keyed('k', put('a/1', '1'))), first);
  t_same([await as(state, '', revoke('ann'))]);
  t.notSame(await as(state, 'ann', keyed('k', put('a/1', '1'))), first, 'nobody knows whose request it was');
});

test('a token id that equals the certificate id of another name is rejected', async (t) => {
  const state = await guarded();
  const forged = (of: string): Command => create('eve', [write('')], {}, certificateIdOf(of));
  t.match(await as(state, 'root', forged('ann')), { code: 'KVD_BAD_REQUEST' });
  t.match(await as(state, 'root', forged('zoe')), { type: 'done' });
  t.match(await as(state, 'root', create('zoe', [])), { code: 'KVD_BAD_REQUEST' });
});

test('a token cannot forge the idempotency key of another token', async (t) => {
  const state = await guarded();
  const first = await as(state, 'ann', keyed('k', put('a/1', '1')));
  t.match(first, { type: 'put' });
  t.notSame(await as(state, 'root', keyed('ann\0k', put('a/1', '1'))), first, 'it is a request of its own');
});

test('another non-admin token cannot use a lease that it was not granted (GHSA-x35m-3gp4-4fh5, GHSA-3p4g-rcw5-8298)', async (t) => {
  const state = await guarded();
  const granted = await as(state, 'ann', { type: 'lease-grant', origin: NO_ORIGIN, ttlMs: 60_000 });
  const lease = granted.type === 'lease' ? granted.lease : 0;
  const attach = (key: string): Command => ({
    type: 'txn',
    origin: NO_ORIGIN,
    compares: [],
    success: [{ type: 'put', key: bytes(key), value: bytes('1'), lease }],
    failure: [],
  });
  t.match(await as(state, 'bob', attach('b/1')), FORBIDDEN);
  t.match(await as(state, 'bob', { type: 'lease-keep-alive', lease }), FORBIDDEN);
  t.match(await as(state, 'bob', { type: 'lease-revoke', origin: NO_ORIGIN, lease }), FORBIDDEN);
  t.match(await as(state, 'ann', attach('a/1')), { type: 'txn', succeeded: true });
  t.match(await as(state, 'ann', { type: 'lease-keep-alive', lease }), { type: 'lease' });
  t.match(await as(state, 'ann', { type: 'lease-revoke', origin: NO_ORIGIN, lease }), { deleted: 1 });
});

test('reads and watches are authorized by the same rules', async (t) => {
  const state = await guarded();
  const needs = requiredPermissionsOfWatch({ from: bytes('a/'), to: bytes('a0') });
  t.equal(
    state.refusalOf(() => needs, tokenIdOf('bob'), 0),
    null,
  );
  t.match(
    state.refusalOf(() => needs, '', 0),
    { code: 'KVD_UNAUTHENTICATED' },
  );
  const { version } = state.authState;
  t_same([await as(state, 'root', revoke('bob'))]);
  t.match(
    state.refusalOf(() => needs, tokenIdOf('bob'), 0),
    { code: 'KVD_UNAUTHENTICATED' },
  );
  t.ok(state.authState.version > version, 'so that open watches are judged again');
  t.match(state.authReport(tokenIdOf('ann'), 0, true), { enabled: true, name: 'ann', tokens: [{}, {}] });
});

test('in a cluster with an older member, auth commands are rejected and authentication stays disabled', async (t) => {
  const state = await stateAt(1);
  const tooLow = { code: 'KVD_LEVEL_TOO_LOW' };
  t.match(await run(state, [enable, asked('ann', put('a', '1')), put('a', '1')]), [
    tooLow,
    tooLow,
    { type: 'put' },
  ]);
  t.notOk(state.authState.enabled);
});

test('tokens survive a restart and are included in a snapshot', async (t) => {
  const store = await freshMemoryStore();
  const state = await guarded(store);
  const granted = await as(state, 'ann', { type: 'lease-grant', origin: NO_ORIGIN, ttlMs: 60_000 });
  await as(state, 'root', revoke('bob'));
  await flush(state);
  const loaded = await call<LoadedState | null>((done) => loadState(store, done));
  if (loaded === null) throw new Error('nothing was loaded');
  const again = new KvState(store, loaded);
  t.equal(again.stateHash, state.stateHash);
  await call<void>((done) => again.scrub(done));

  const reader = await call((done: Parameters<KvState['openSnapshot']>[0]) => state.openSnapshot(done));
  const other = new KvState(await freshMemoryStore(), freshState());
  await install(other, await readSnapshot(reader), state.appliedThrough);
  t.equal(other.stateHash, state.stateHash);
  for (const each of [again, other]) {
    t.match(await as(each, 'ann', put('a/1', '1')), { type: 'put' });
    t.match(await as(each, 'bob', put('b/1', '1')), UNAUTHENTICATED);
    t.match(await as(each, '', put('a/1', '1')), UNAUTHENTICATED);
    const lease = granted.type === 'lease' ? granted.lease : 0;
    t.match(await as(each, 'ann', { type: 'lease-keep-alive', lease }), { type: 'lease' });
  }
});

test('from cluster version 6 on, every token may grant a lease, and permission changes are counted', async (t) => {
  for (const [level, granted, changes] of [
    [5, FORBIDDEN, 0],
    [6, { type: 'lease' }, 2],
  ] as const) {
    const store = await freshMemoryStore();
    const state = await stateAt(level, store);
    t_same(await run(state, [create('eve', [read('a/')]), enable]));
    t.match(await as(state, 'eve', { type: 'lease-grant', origin: NO_ORIGIN, ttlMs: 60_000 }), granted);
    t.match(await as(state, 'eve', disable), FORBIDDEN);
    t.equal(state.authState.changeCount, changes, `level ${level}`);
    await flush(state);
    const loaded = await call<LoadedState | null>((done) => loadState(store, done));
    const again = new KvState(store, loaded ?? freshState());
    t.same([again.authState.changeCount, again.stateHash], [changes, state.stateHash], 'also after a start');
  }
});

test('a small transaction cannot cause a large write through puts that keep large existing values', async (t) => {
  const state = await stateAt(6);
  const keys = ['a', 'b', 'c', 'd', 'e'].map((key) => bytes(key));
  for (const key of keys)
    await run(state, [{ type: 'put', origin: NO_ORIGIN, key, value: Buffer.alloc(2 ** 20) }]);
  const keeps = { value: true, lease: false };
  const keep = (count: number): Command => ({
    type: 'txn',
    origin: NO_ORIGIN,
    compares: [],
    success: keys.slice(0, count).map((key) => ({ type: 'put', key, value: bytes(''), lease: 0, keeps })),
    failure: [],
  });
  await flush(state);
  t.match(await as(state, '', keep(5)), { code: 'KVD_TOO_LARGE' });
  t.match(await as(state, '', keep(1)), { succeeded: true });
  t.same([state.get(bytes('a'))?.version, state.get(bytes('a'))?.value.length], [2, 2 ** 20]);
});
