/** Quotas: what counts toward a token's usage, and which writes its quota rejects. */
import {
  type Command,
  type CommandResult,
  isOverQuota,
  NO_ORIGIN,
  op,
  type QuotaUpdate,
  tokenIdOf,
  type TxnOperation,
  type TokenStorageUsage,
  supports,
  versionOf,
} from '@kvd/store-protocol';
import type { SnapshotReader } from '@kvd/log-core';
import { test } from 'tap';
import { accountOf, checkRecord, entryOf, putRecord } from '../../src/kv/kv-record.js';
import {
  bytes,
  call,
  del,
  delRange,
  install,
  put,
  randomFrom,
  readSnapshot,
  scanAll,
  text,
} from '../helpers.js';
import { Cluster, WALL } from '../auth-cluster.js';
import { moveJob } from '../queue/move-job.js';

const SAME = { maxKeys: null, maxBytes: null, rateBytes: null };
const grantsOf = (prefixes: readonly string[]) =>
  prefixes.map((prefix) => ({ access: 'write', prefix: bytes(prefix) }) as const);

const create = (name: string, prefixes: readonly string[], quota?: Partial<QuotaUpdate>): Command => ({
  type: 'token-create',
  origin: NO_ORIGIN,
  name,
  token: tokenIdOf(name),
  rights: { admin: false, grants: grantsOf(prefixes), endsMs: 0, rate: 0 },
  ...(quota && { quota: { ...SAME, ...quota } }),
});
const update = (name: string, prefixes: readonly string[]): Command => ({
  type: 'token-update',
  origin: NO_ORIGIN,
  name,
  rights: { admin: false, grants: grantsOf(prefixes), endsMs: null, rate: null },
});
const limit = (name: string, quota: Partial<QuotaUpdate>): Command => ({
  type: 'token-limit',
  origin: NO_ORIGIN,
  name,
  limits: { endsMs: null, rate: null },
  quota: { ...SAME, ...quota },
});
const txn = (...success: readonly TxnOperation[]): Command => ({
  type: 'txn',
  origin: NO_ORIGIN,
  compares: [],
  success,
  failure: [],
});
const usedBy = ({ state }: Cluster, name: string): TokenStorageUsage | undefined =>
  state.authReport(tokenIdOf(name), WALL, false).tokens[0]?.used;
const isRefused = (result: CommandResult): boolean => result.type === 'error' && isOverQuota(result);

test('a record stores its quota account alongside the largest possible revision', async (t) => {
  const revision = Number.MAX_SAFE_INTEGER;
  for (const account of [0, 1, 2 ** 11, 2 ** 22 + 5, 2 ** 32 - 1]) {
    const record = putRecord(bytes('k'), bytes('v'), null, {
      revision,
      lease: { id: 0 },
      outOfLineBytes: 512,
      account,
    });
    t.equal(accountOf(checkRecord(bytes('k'), record)), account);
    t.match(entryOf(bytes('k'), record), { createRevision: revision, modRevision: revision, version: 1 });
  }
});

test('a token at its quota cannot add keys, but can replace and delete them', async (t) => {
  const cluster = await Cluster.start(versionOf('quotas'));
  await cluster.as('root', create('app', ['a/']));
  await cluster.as('app', put('a/1', 'one'), put('a/2', 'two'), put('a/3', 'six'));
  await cluster.as('root', put('a/of-root', 'x'), limit('app', { maxKeys: 2, maxBytes: 100 }));
  t.same(
    usedBy(cluster, 'app'),
    { keys: 3, bytes: 18 },
    'what it wrote before counts, and what others wrote does not',
  );
  t.match(await cluster.as('app', put('a/4', 'x')), {
    code: 'KVD_FORBIDDEN',
    message: /^quota exceeded: the token app has 3 keys, this adds 1, and --max-keys is 2\./,
  });
  t.match(await cluster.as('app', put('a/1', 'x'.repeat(100))), { message: /--max-bytes is 100/ });
  t.ok(isRefused(await cluster.as('app', txn(op.put('a/1', 'new'), op.add('a/n', 1)))));
  t.equal(text(cluster.state.get(bytes('a/1'))?.value ?? bytes('')), 'one', 'all or nothing');
  t.match(await cluster.as('app', put('a/1', 'longer')), { type: 'put' });
  t.match(await cluster.as('app', txn(op.delete('a/1'), op.put('a/5', 'x'))), { type: 'txn' });
  t.match(await cluster.as('app', del('a/2'), del('a/3'), put('a/4', 'x')), { type: 'put' });
  await cluster.as('root', limit('app', { maxKeys: 0 }));
  t.match(await cluster.as('app', put('a/6', 'x')), { type: 'put' });
  t.ok(isRefused(await cluster.as('app', put('a/7', 'x'.repeat(100)))), 'the other limit has stayed');
  await cluster.as('root', { type: 'auth-disable', origin: NO_ORIGIN });
  t.match(
    await cluster.as('app', put('a/7', 'x'.repeat(100))),
    { type: 'put' },
    'no limit while rights are off',
  );
});

test('below the cluster version for quotas, usage is not counted and no quota can be set', async (t) => {
  const cluster = await Cluster.start(versionOf('quotas') - 1);
  await cluster.as('root', create('app', ['']));
  await cluster.as('app', put('old', 'x'));
  t.equal(usedBy(cluster, 'app'), undefined);
  t.match(await cluster.as('root', limit('app', { maxKeys: 1 })), { code: 'KVD_LEVEL_TOO_LOW' });
  await cluster.setLevel(versionOf('quotas'));
  await cluster.as('app', del('old'), put('new', 'x'));
  t.same(usedBy(cluster, 'app'), { keys: 1, bytes: 4 });
});

test('jobs can still be processed when the queue has filled the quota', async (t) => {
  const cluster = await Cluster.start(versionOf('quotas'));
  await cluster.as('root', create('app', ['kvd/queue/q/', 'kvd/journal/j/'], { maxKeys: 4 }));
  const add = (id: string): Promise<CommandResult> => cluster.as('app', txn(op.enqueue('q', {}, { id })));
  await add('1');
  await add('2');
  t.ok(isRefused(await add('3')));
  t.ok(isRefused(await cluster.as('app', txn(op.append('j', 'x')))));
  const granted = await cluster.as('app', { type: 'lease-grant', origin: NO_ORIGIN, ttlMs: 9_000 });
  const lease = granted.type === 'lease' ? granted.lease : 0;
  t.match(await cluster.as('app', txn(op.put('kvd/queue/q/worker/w', '{"room":2}', { lease }))), {
    type: 'txn',
  });
  for (const id of ['1', '2']) {
    const done = await cluster.as('app', txn(moveJob('q', id, 'done')));
    t.match(done, { results: [{ moved: true }] });
  }
  t.equal(usedBy(cluster, 'app')?.keys, 1, 'the worker');
  t.match(
    await cluster.as('app', txn(op.append('j', 'x'))),
    { results: [{ index: 1 }] },
    'no number was used up',
  );
  const notes = Array.from({ length: 7 }, (_, n) => op.put(`kvd/queue/q/notes/${n}`, 'x'));
  t.ok(isRefused(await cluster.as('app', txn(...notes))), 'workers have a bound, too');
});

for (const level of [versionOf('quotas'), versionOf('strict-queues')]) {
  test(`a token far over its quota can finish a job only from cluster version 7 on (version ${level})`, async (t) => {
    const cluster = await Cluster.start(level);
    await cluster.as('root', create('app', ['kvd/queue/q/']));
    await cluster.as('app', txn(op.enqueue('q', {}, { id: '1' })));
    const granted = await cluster.as('app', { type: 'lease-grant', origin: NO_ORIGIN, ttlMs: 9_000 });
    const lease = granted.type === 'lease' ? granted.lease : 0;
    await cluster.as('app', txn(op.put('kvd/queue/q/worker/w', '{"room":1}', { lease })));
    await cluster.as('root', limit('app', { maxBytes: 10 }));
    const fail = (length: number): TxnOperation => moveJob('q', '1', 'failed', { value: 'x'.repeat(length) });
    t.ok(isRefused(await cluster.as('app', txn(fail(511)))), 'a long error');
    t.ok(
      isRefused(await cluster.as('app', txn(fail(1), op.put('kvd/queue/q/notes/1', '{}')))),
      'another write',
    );
    t.equal(isRefused(await cluster.as('app', txn(fail(510)))), !supports(level, 'strict-queues'));
  });
}

for (const seed of [1, 2]) {
  test(`usage and rejections match a simple reference model (seed ${seed})`, async (t) => {
    const random = randomFrom(seed);
    const below = (count: number): number => Math.floor(random() * count);
    const pick = <T>(all: readonly T[]): T => all[below(all.length)] as T;
    const [prefixes, names, quota] = [['a/', 'b/'], ['ann', 'bob'], { maxKeys: 400, maxBytes: 30_000 }];
    let cluster = await Cluster.start(versionOf('quotas'));
    const rights = new Map(names.map((name) => [name, prefixes]));
    for (const name of names) await cluster.as('root', create(name, prefixes, quota));
    /** The last writer of each key, and the length of its value. */
    let keys = new Map<string, { by: string; length: number }>();
    const count = (all: typeof keys, name: string): TokenStorageUsage => {
      const usage = { keys: 0, bytes: 0 };
      for (const [key, { by, length }] of all) {
        if (by !== name || !rights.get(name)?.includes(key.slice(0, 2))) continue;
        usage.keys += 1;
        usage.bytes += key.length + length;
      }
      return usage;
    };
    const seen = { refused: 0, large: 0 };

    const write = async (name: string): Promise<void> => {
      const prefix = pick(rights.get(name) ?? prefixes);
      const puts = new Set(Array.from({ length: pick([1, 1, 5, 300]) }, () => `${prefix}k${below(600)}`));
      const next = new Map(keys);
      const operations: TxnOperation[] = [];
      const granted =
        below(4) === 0 && (await cluster.as(name, { type: 'lease-grant', origin: NO_ORIGIN, ttlMs: 9_000 }));
      const lease = granted && granted.type === 'lease' ? granted.lease : 0;
      for (const key of puts) {
        const length = below(20) === 0 ? 600 : below(60);
        next.set(key, { by: name, length });
        operations.push(op.put(key, 'x'.repeat(length), lease > 0 ? { lease } : {}));
      }
      const [before, after] = [count(keys, name), count(next, name)];
      const isOver = (unit: keyof TokenStorageUsage, max: number): boolean =>
        after[unit] > Math.max(max, before[unit]);
      const mustRefuse =
        name !== 'root' && (isOver('keys', quota.maxKeys) || isOver('bytes', quota.maxBytes));
      const result = await cluster.as(name, txn(...operations));
      if (mustRefuse ? !isRefused(result) : result.type !== 'txn')
        throw new Error(JSON.stringify({ before, after, result }));
      if (mustRefuse) seen.refused += 1;
      else keys = next;
      if (lease === 0) return;
      await cluster.as(name, { type: 'lease-revoke', origin: NO_ORIGIN, lease });
      if (!mustRefuse) for (const key of puts) keys.delete(key);
    };
    const erase = async (): Promise<void> => {
      const from = `${pick(prefixes)}k${pick(['', '', '1', '2', '55'])}`;
      const result = await cluster.as('root', delRange(from, `${from}~`));
      if (result.type === 'deleted' && result.deleted >= 256) seen.large += 1;
      for (const key of keys.keys()) if (key.startsWith(from)) keys.delete(key);
    };
    const changeRights = async (name = pick(names)): Promise<void> => {
      rights.set(name, pick([prefixes, prefixes, ['a/'], ['b/']]));
      await cluster.as('root', update(name, rights.get(name) ?? []));
    };
    const renew = async (name = pick(names)): Promise<void> => {
      await cluster.as(
        'root',
        { type: 'token-revoke', origin: NO_ORIGIN, name },
        create(name, prefixes, quota),
      );
      rights.set(name, prefixes);
      for (const [key, { by, length }] of keys) if (by === name) keys.set(key, { by: '', length });
    };
    const move = async (): Promise<void> => {
      await cluster.reload();
      const other = await Cluster.start(versionOf('quotas'));
      const reader = await call<SnapshotReader>((done) => cluster.state.openSnapshot(done));
      await install(other.state, await readSnapshot(reader, 100_000), cluster.state.appliedThrough);
      cluster = other;
    };
    const writes = [...names, ...names, ...names, ...names, 'root'].map((name) => () => write(name));
    const steps = [...writes, ...writes, erase, erase, changeRights, renew, () => cluster.reload(), move];
    const untried = new Set(steps);
    for (let step = 0; step < 120; step += 1) {
      const next = pick(steps);
      untried.delete(next);
      await next();
      const [told, counted] = [
        names.map((name) => usedBy(cluster, name)),
        names.map((name) => count(keys, name)),
      ];
      if (JSON.stringify(told) !== JSON.stringify(counted))
        return void t.same(told, counted, `after step ${step}`);
    }
    t.equal(untried.size, 0, 'every kind of step was taken');
    t.equal((await scanAll(cluster.state)).length, keys.size);
    t.ok(seen.refused > 0 && seen.large > 0, `it met refusals and large deletions: ${JSON.stringify(seen)}`);
  });
}
