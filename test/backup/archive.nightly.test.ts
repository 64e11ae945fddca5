/**
 * Archiving through many kills and leader changes, with twenty point-in-time restores; restoring keys; TLS. The quick
 * tests are in packages/tools/kvctl/test/archive.nightly.test.ts.
 */
import { mkdirSync, writeFileSync } from 'node:fs';
import path from 'node:path';
import { freePorts } from '@kvd/processes';
import { test } from 'tap';
import { CLUSTER_VERSION } from '@kvd/store-protocol';
import { MixedLoad, runArchiveScenario } from './support/archive-scenario.js';
import { Archiver, contentOf, restored } from './support/archiver.js';
import {
  jsonLines,
  kvctlBin,
  kvdBin,
  localClusterDirectory,
  runProgram,
  type RunResult,
  startCluster,
} from '../support/cluster.js';
import { until } from '../support/kvd-process.js';
import { PREVIOUS_RELEASE, releasedProgram } from '../support/released.js';
import { seededRandom, testSeed } from '../support/random.js';

const random = seededRandom(testSeed());

test('an archive has every revision although the archiver is killed repeatedly under load', async (t) => {
  await runArchiveScenario(t, { seed: testSeed(), kills: 8, revisions: 10, writes: 400 });
});

const released = releasedProgram(PREVIOUS_RELEASE);

test('archiving continues through a rolling upgrade under load', async (t) => {
  const upgraded = new Set<number>();
  const programOf = (id: number): string => (upgraded.has(id) ? kvdBin : released.kvd);
  const cluster = await startCluster({ replicas: 3, programOf });
  t.teardown(() => cluster.close());
  const kv = await cluster.connect();
  t.teardown(() => kv.close());
  const load = new MixedLoad(kv, random);
  const archiver = new Archiver(t, cluster.endpoints);
  archiver.start();
  const revisions: number[] = [];
  for (const id of cluster.ids) {
    await cluster.stop(id);
    upgraded.add(id);
    await cluster.restart(id);
    revisions.push(await kv.revision());
    await archiver.until(revisions.at(-1) ?? 0);
  }
  await cluster.waitFor('the level to rise', async () => {
    const statuses = await cluster.statuses();
    return statuses.every(({ level }) => level === CLUSTER_VERSION) ? true : undefined;
  });
  const enough = load.done + 500;
  await cluster.waitFor('writes', () => (load.done >= enough ? true : undefined));
  await load.stop();
  revisions.push(await kv.revision());
  await archiver.until(revisions.at(-1) ?? 0);
  t.match(await archiver.status(), { gaps: [], damages: [] });
  for (const revision of revisions.slice(1)) {
    const had = await contentOf(kv, revision);
    const moment = ['--revision', String(revision)];
    await restored(t, cluster, archiver, moment, async (copy) => t.same(await contentOf(copy), had));
  }
});

test('the keys under a prefix are restored from an archive or a backup, and nothing else changes', async (t) => {
  const cluster = await startCluster({ replicas: 1 });
  t.teardown(() => cluster.close());
  const kv = await cluster.connect();
  t.teardown(() => kv.close());
  const kvctl = (...words: readonly string[]): Promise<RunResult> =>
    runProgram(kvctlBin, ['-e', cluster.address(1), '-o', 'json', ...words]);
  const lease = await kv.lease.grant({ ttlMs: 900_000 });
  await kv.put('shop/lamp', 'on');
  await kv.put('shop/sign', 'open', { lease: lease.id });
  await kv.put('shop/same', 'same');
  await kv.put('shoq', 'beside');
  const archiver = new Archiver(t, cluster.endpoints);
  archiver.start();
  const { revision: good } = await kv.put('shop/last', 'x');
  await archiver.until(good);
  const atMs = Date.parse(String((await archiver.status())['to']));
  const backup = path.join(archiver.directory, '..', 'a.backup');
  t.equal((await kvctl('snapshot', 'save', backup)).code, 0);
  await cluster.waitFor('a later ms', () => (Date.now() > atMs + 1 ? true : undefined));

  const spoil = async (): Promise<number> => {
    await kv.delete({ prefix: 'shop/l' });
    await kv.delete('shop/sign');
    await kv.put('shoq', 'newer');
    return (await kv.put('shop/new', 'spoiled')).revision;
  };
  const content = async (): Promise<Record<string, unknown>> => {
    const found: Record<string, unknown> = {};
    for await (const entry of kv.scan({ prefix: 'sho' })) found[entry.key] = [entry.text(), entry.lease];
    return found;
  };
  const wanted = {
    'shop/lamp': ['on', 0],
    'shop/last': ['x', 0],
    'shop/same': ['same', 0],
    'shop/sign': ['open', lease.id],
    shoq: ['newer', 0],
  };
  const scratch = path.join(archiver.directory, '..', 'scratch');
  mkdirSync(scratch);
  const sources = [
    ['--archive', archiver.directory, '--revision', String(good), '--scratch', scratch],
    ['--archive', archiver.directory, '--at', new Date(atMs).toISOString()],
    ['--backup', backup],
  ];
  for (const source of sources) {
    await archiver.until(await spoil());
    const plan = await kvctl('restore-keys', 'shop/', ...source, '--dry-run');
    t.match(jsonLines(plan).at(-1), { put: 3, deleted: 1, same: 1 }, plan.stderr);
    const done = await kvctl('restore-keys', 'shop/', ...source, '--in-parts');
    t.match(jsonLines(done), [{ put: 3, deleted: 1, same: 1, transactions: 1 }], done.stderr);
    t.same(await content(), wanted, source.join(' '));
  }
  const log = await kvctl('log', 'shop/lamp', '--last', '1');
  t.match(log.stdout, `"reason":"restored as of revision ${good}"`);

  for (const words of [
    ['--archive', archiver.directory],
    ['--archive', archiver.directory, '--backup', backup],
    ['--backup', backup, '--revision', '1'],
    [],
  ])
    t.equal((await kvctl('restore-keys', 'shop/', ...words)).code, 2, words.join(' '));
});

test('archiving works over TLS, with a token that has only the backup permission', async (t) => {
  const directory = localClusterDirectory(t);
  const [port = 0] = await freePorts(1);
  const up = ['cluster', 'up', '--dir', directory, '--replicas', '1', '--port', String(port), '--secure'];
  t.equal((await runProgram(kvctlBin, up)).code, 0);
  const secrets = path.join(directory, 'secrets');
  const endpoint = `https://127.0.0.1:${port}`;
  const by = (token: string): string[] => ['--tls-ca', path.join(secrets, 'ca.pem'), '--token-file', token];
  const asAdmin = (...words: readonly string[]): Promise<RunResult> =>
    runProgram(kvctlBin, ['-e', endpoint, ...by(path.join(secrets, 'admin.token')), ...words]);
  const { stdout: token, stderr } = await asAdmin('token', 'create', 'archive', '--role', 'kvd-backup');
  t.match(token, /^kvd_/, stderr);
  const file = path.join(directory, 'archive.token');
  writeFileSync(file, token);
  t.equal((await asAdmin('put', 'a', '1')).code, 0);
  const archiver = new Archiver(t, [endpoint], by(file), directory);
  archiver.start();
  await archiver.until(1);
  for (const words of [
    ['get', 'a'],
    ['put', 'a', '2'],
    ['token', 'list'],
    ['member', 'list'],
  ])
    t.match(await runProgram(kvctlBin, ['-e', endpoint, ...by(file), ...words]), {
      code: 4,
      stderr: /FORBIDDEN/,
    });
  t.match(await asAdmin('token', 'create', 'other', '--all-keys', 'read'), { code: 0 });
  t.equal((await asAdmin('token', 'revoke', 'archive')).code, 0);
  await until(
    () => archiver.events('waiting').some(({ reason }) => String(reason).includes('asks for a token')),
    'the end of its rights',
    () => archiver.stdout,
  );
});
