/**
 * Tests authorization of the requests that a replica serves locally, including when its state is stale or it has no
 * state.
 */
import { ADMIN, ANY_TOKEN, type AuthReport, type Refusal, type Response } from '@kvd/store-protocol';
import { Socket } from 'node:net';
import { test } from 'tap';
import { Authorizer } from '../src/auth/authorizer.js';

const OFF: AuthReport = { enabled: false, name: '', admin: false, tokens: [] };
const ON: AuthReport = { ...OFF, enabled: true };
const ANN: AuthReport = { ...ON, name: 'ann' };
const ROOT: AuthReport = { ...ON, name: 'root', admin: true };
const BUSY: Response = { type: 'error', code: 'KVD_OVERLOADED', message: 'busy', outcome: 'not-done' };
const REFUSED: Refusal = { code: 'KVD_FORBIDDEN', message: 'as of here' };

const TRUSTS_NOBODY = { trusts: () => false, unlistedRefusalOf: () => null };

interface World {
  leader: AuthReport | Response | 'silent' | null;
  here: Refusal | null;
  isStuck?: boolean;
  isEnabledHere?: boolean;
}

function doorOf(isWitness: boolean, world: World, isNewWithTls = false): Authorizer {
  return new Authorizer({
    isWitness,
    startedEmpty: isNewWithTls,
    hasTls: isNewWithTls,
    protectedMode: TRUSTS_NOBODY,
    isAuthEnabled: () => world.isEnabledHere ?? false,
    hasLeader: () => world.leader !== null,
    refusalOf: () => world.here,
    isStuck: () => world.isStuck ?? false,
    queryLeader: async () => {
      const { leader } = world;
      if (leader === null || leader === 'silent') return new Promise(() => undefined);
      return 'type' in leader ? leader : { type: 'auth', report: leader };
    },
  });
}

test("a replica with stale state authorizes by the leader's response", async (t) => {
  const world: World = { leader: ANN, here: REFUSED };
  const door = doorOf(false, world);
  t.equal(await door.refusalOf(ANY_TOKEN, 'a'), null, 'a token that is new here');
  t.match(await door.refusalOf(ADMIN, 'a'), { code: 'KVD_FORBIDDEN' });
  world.here = null;
  t.match(await door.refusalOf(ADMIN, ''), { code: 'KVD_FORBIDDEN' }, 'here rights are still off');
  for (const leader of [null, BUSY]) {
    world.leader = leader;
    world.here = REFUSED;
    t.equal(await door.refusalOf(ANY_TOKEN, 'a'), REFUSED, 'without an answer its own state counts');
  }
  world.leader = 'silent';
  world.here = null;
  const beganMs = performance.now();
  t.equal(await door.refusalOf(ADMIN, ''), null, 'who may do it as far as is known waits for a moment only');
  t.ok(performance.now() - beganMs < 900);
});

test('a witness that learns that authentication is enabled drops its cached authorizations', async (t) => {
  const world: World = { leader: OFF, here: null };
  const door = doorOf(true, world);
  t.equal(await door.refusalOf(ADMIN, ''), null);
  world.leader = ANN;
  t.match(await door.refusalOf(ADMIN, 'a'), { code: 'KVD_FORBIDDEN' });
  world.leader = null;
  t.match(await door.refusalOf(ANY_TOKEN, ''), { code: 'KVD_UNAUTHENTICATED' });
});

test('a witness authorizes through the leader and caches the result', async (t) => {
  const world: World = { leader: null, here: null };
  const fresh = doorOf(true, world);
  t.equal(await fresh.refusalOf(ANY_TOKEN, ''), null, 'its status is no secret');
  t.match(
    await fresh.refusalOf(ADMIN, ''),
    { code: 'KVD_UNAVAILABLE' },
    'nobody has said that rights are off',
  );
  world.leader = BUSY;
  t.match(await fresh.refusalOf(ADMIN, ''), { code: 'KVD_UNAVAILABLE' });

  const guarded = doorOf(true, world);
  world.leader = ROOT;
  t.equal(await guarded.refusalOf(ADMIN, 'root'), null);
  t.ok(guarded.isAuthEnabled);
  world.leader = null;
  t.equal(await guarded.refusalOf(ADMIN, 'root'), null, 'also when the leader is gone');
  t.match(await guarded.refusalOf(ADMIN, 'other'), { code: 'KVD_UNAUTHENTICATED' });

  const open = doorOf(true, world);
  world.leader = OFF;
  open.refreshAuthEnabled();
  await new Promise(setImmediate);
  world.leader = null;
  t.equal(await open.refusalOf(ADMIN, ''), null, 'it has heard that rights are off');
});

test('a new replica with TLS rejects all requests until it knows whether authentication is enabled', async (t) => {
  const world: World = { leader: null, here: null };
  const door = doorOf(false, world, true);
  for (const needs of [ADMIN, ANY_TOKEN])
    t.match(await door.refusalOf(needs, ''), { code: 'KVD_UNAVAILABLE' }, 'there is no leader to ask');
  world.leader = ON;
  t.match(await door.refusalOf(ADMIN, ''), { code: 'KVD_UNAUTHENTICATED' });
  world.leader = ANN;
  world.here = REFUSED;
  t.equal(await door.refusalOf(ANY_TOKEN, 'a'), null);
  world.here = null;
  t.equal(door.refusalOf(ANY_TOKEN, 'a'), null, 'its own state can tell by now');

  const open = doorOf(false, { leader: OFF, here: null }, true);
  t.equal(await open.refusalOf(ADMIN, ''), null);
});

test('a flood of unauthenticated requests causes only a bounded number of queries to the leader', async (t) => {
  let asked = 0;
  const door = new Authorizer({
    isWitness: false,
    startedEmpty: false,
    hasTls: true,
    protectedMode: TRUSTS_NOBODY,
    isAuthEnabled: () => true,
    hasLeader: () => true,
    refusalOf: () => REFUSED,
    queryLeader: async () => {
      asked += 1;
      await new Promise(setImmediate);
      return { type: 'auth', report: ON };
    },
  });
  t.match(await door.refusalOf(ANY_TOKEN, ''), { code: 'KVD_UNAUTHENTICATED' });
  const verdicts = await Promise.all(
    Array.from({ length: 10_000 }, async (_, n) =>
      door.refusalOf(ANY_TOKEN, n % 2 === 0 ? '' : `stranger ${n}`),
    ),
  );
  t.ok(verdicts.every((verdict) => verdict !== null));
  t.ok(asked <= 300, `${asked} questions`);
});

test('invalid tokens cannot crowd out the leader queries for valid tokens', async (t) => {
  const waiting: (() => void)[] = [];
  const door = new Authorizer({
    isWitness: false,
    startedEmpty: false,
    hasTls: true,
    protectedMode: TRUSTS_NOBODY,
    isAuthEnabled: () => true,
    hasLeader: () => true,
    refusalOf: (_needs, token) => (token === 'root' || token === 'small' ? null : REFUSED),
    queryLeader: (token) =>
      new Promise((resolve) => {
        const report = token === 'root' ? ROOT : ANN;
        if (token === 'root') resolve({ type: 'auth', report });
        else waiting.push(() => resolve({ type: 'auth', report }));
      }),
  });
  const others = Array.from({ length: 1_000 }, async (_, n) =>
    door.refusalOf(ADMIN, n % 2 === 0 ? 'small' : `invented ${n}`),
  );
  t.ok(waiting.length < 600, `${waiting.length} questions`);
  t.equal(await door.refusalOf(ADMIN, 'root'), null);
  for (const answer of waiting) answer();
  t.ok((await Promise.all(others)).every((verdict) => verdict !== null));
});

test('a new replica with TLS that is stuck on an apply failure authorizes from its own state', async (t) => {
  const world: World = { leader: null, here: null };
  const door = doorOf(false, world, true);
  t.match(await door.refusalOf(ANY_TOKEN, 'a'), { code: 'KVD_UNAVAILABLE' });
  world.isStuck = true;
  t.equal(await door.refusalOf(ANY_TOKEN, 'a'), null);
  world.here = REFUSED;
  t.equal(await door.refusalOf(ANY_TOKEN, 'b'), REFUSED);
});

test('protected mode follows the leader when the local state is stale', async (t) => {
  const refused = { code: 'KVD_UNAUTHENTICATED', message: /protected mode/ };
  const check = (world: World, isWitness = false): Promise<Refusal | null> | null =>
    doorOf(isWitness, world).refusalOf(ANY_TOKEN, 'a', { socket: new Socket(), headers: {} });
  t.match(await check({ leader: OFF, here: REFUSED, isEnabledHere: true }), refused, 'just disabled');
  t.equal(await check({ leader: ANN, here: null }), null, 'just enabled');
  for (const leader of [OFF, BUSY, null]) t.match(await check({ leader, here: null }), refused);
  t.match(await check({ leader: OFF, here: null }, true), refused, 'at a witness');
  t.equal(await check({ leader: ANN, here: null }, true), null, 'at a witness, with a valid token');
});
