/** `--erasures` in the commands that restore a backup or an archive. */
import { ArchiveDirectory } from '@kvd/archive';
import { clusterVersionOf } from '@kvd/paxos';
import { erasureJson, NO_ORIGIN, versionOf } from '@kvd/store-protocol';
import { ArchivePurger } from '@kvd/recovery';
import type { KvState } from '@kvd/state';
import { closeStore } from '@kvd/storage';
import { existsSync, readdirSync, readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { fileURLToPath } from 'node:url';
import t, { type Test, test } from 'tap';
import { useEmptyReserve, useSmallCache } from '../../../store/data-directory/test/disk-stubs.js';
import { openState } from '../../../store/recovery/src/recover/open-copy.js';
import {
  CLUSTER,
  contentOf,
  erase,
  filesWith,
  follow,
  HOUR,
} from '../../../store/recovery/test/archive/followed.js';
import { keyed, put, scratch } from '../../../store/state/test/helpers.js';
import { runCli } from '../src/cli/run-cli.js';

useEmptyReserve(t);
useSmallCache(t);

const kvctl = (...words: readonly string[]): Promise<number> => runCli(['-o', 'json', ...words]);

/** Runs a restore command, and returns the state of the new replica. */
async function restore(t: Test, ...words: readonly string[]): Promise<{ state: KvState; secrets: string[] }> {
  const [data, scratchPath] = [scratch(t), scratch(t)];
  t.equal(await kvctl(...words, '--data', data, '--peers', '1=127.0.0.1:1', '--scratch', scratchPath), 0);
  t.same(readdirSync(scratchPath), []);
  const secrets = filesWith(data, 'SECRET');
  const state = await openState(join(data, 'replica-1'));
  return { state, secrets };
}

/** A cluster with a backup, and an archive that ends before the secrets are erased. */
async function erasedCluster(t: Test) {
  const followed = await follow(t, versionOf('erasure'));
  const [backup, list] = [join(scratch(t), 'kvd.backup'), join(scratch(t), 'erasures.jsonl')];
  const success = [{ type: 'get', key: Buffer.from('p/1') }] as const;
  await followed.do(5, HOUR, [
    put('p/1', 'SECRET'),
    put('p/large', 'SECRET'.repeat(10_000)),
    put('other', '1'),
    keyed('read', {
      type: 'txn',
      origin: NO_ORIGIN,
      compares: [],
      success: [...success, { type: 'delete', key: Buffer.from('none') }],
      failure: [],
    }),
  ]);
  writeFileSync(backup, await followed.backup(HOUR));
  await followed.base(HOUR);
  await followed.save(HOUR);
  await followed.do(5, HOUR + 5, [erase('p/', 'dana', 'consent withdrawn')]);
  const lines = followed.state.erasures
    .list(0, 9)
    .map((erasure) => `${JSON.stringify(erasureJson(erasure))}\n`);
  writeFileSync(list, lines.join(''));
  return { followed, backup, list };
}

async function assertErased(t: Test, ...words: readonly string[]): Promise<void> {
  const { state, secrets } = await restore(t, ...words);
  t.same(secrets, []);
  t.same(await contentOf(state), ['other=1']);
  t.match(state.erasures.list(0, 9), [
    { id: 1, principal: 'dana', reason: 'consent withdrawn', wallMs: HOUR + 5 },
  ]);
  await closeStore(state);
}

test('a second list of erasures is rejected, not ignored', async (t) => {
  const cluster = ['--data', join(scratch(t), 'new'), '--peers', '1=127.0.0.1:1'];
  const commands = [
    ['snapshot', 'status', 'kvd.backup'],
    ['snapshot', 'restore', 'kvd.backup', ...cluster],
    ['archive', 'restore', 'archive', ...cluster],
    ['restore-keys', 'p/', '--backup', 'kvd.backup'],
  ];
  for (const words of commands)
    await t.rejects(
      kvctl(...words, '--erasures', 'a', '--erasures', 'b'),
      /--erasures can be given only once/,
    );
});

test('a restore applies the listed erasures again, and keeps who, when and why', async (t) => {
  const { followed, backup, list } = await erasedCluster(t);
  const plain = await restore(t, 'snapshot', 'restore', backup);
  await closeStore(plain.state);
  t.not(plain.secrets.length, 0, 'without the list, the search finds the secret');
  await assertErased(t, 'snapshot', 'restore', backup, '--erasures', list);
  await assertErased(t, 'archive', 'restore', followed.folder.path, '--erasures', list);
  t.notOk((await followed.backup(HOUR + 6)).includes('SECRET'), 'a new backup has no trace');
});

test('while a purge is outstanding, an earlier point of the archive is restored without the erased values', async (t) => {
  const { followed } = await erasedCluster(t);
  await followed.save(HOUR + 6);
  t.ok((await ArchivePurger.open(new ArchiveDirectory(followed.folder.path))).isOutstanding);
  await assertErased(t, 'archive', 'restore', followed.folder.path, '--revision', '3');
});

test('damage before an unpurged erasure leaves earlier points restorable, but only with a list', async (t) => {
  const { followed, list } = await erasedCluster(t);
  const { folder, state } = followed;
  await followed.do(5, HOUR + 6, [put('other', 'UNREADABLE')]);
  await followed.do(5, HOUR + 7, [erase('other')]);
  await followed.save(HOUR + 8);
  await ArchivePurger.open(new ArchiveDirectory(folder.path));
  const file = join(folder.path, filesWith(folder.path, 'UNREADABLE')[0] ?? '');
  writeFileSync(file, readFileSync(file, 'latin1').replace('UNREADABLE', 'unreadable'), 'latin1');

  const words = ['archive', 'restore', folder.path, '--revision', '3'];
  const cluster = ['--data', join(scratch(t), 'new'), '--peers', '1=127.0.0.1:1'];
  await t.rejects(kvctl(...words, ...cluster), /is intact, but .*--erasures/);
  // The erasure before the damage is found in the log.
  writeFileSync(list, '');
  await assertErased(t, ...words, '--erasures', list);
  writeFileSync(
    list,
    state.erasures
      .list(0, 9)
      .map((erasure) => JSON.stringify(erasureJson(erasure)))
      .join('\n'),
  );
  const restored = await restore(t, ...words, '--erasures', list);
  t.same(await contentOf(restored.state), []);
  await closeStore(restored.state);
});

test('a record that was removed before the backup is not recorded again', async (t) => {
  const { followed, backup, list } = await erasedCluster(t);
  const { erasures } = followed.state.model;
  await followed.do(5, HOUR + 6, [erase('q/')]);
  writeFileSync(
    list,
    erasures
      .list(0, 1)
      .map((erasure) => JSON.stringify(erasureJson(erasure, CLUSTER)))
      .join(),
  );
  erasures.complete(2, HOUR + 7);
  erasures.forget(1, followed.state.revision);
  writeFileSync(backup, await followed.backup(HOUR + 8));
  const { state } = await restore(t, 'snapshot', 'restore', backup, '--erasures', list);
  t.match(state.erasures.list(0, 9), { length: 1, 0: { id: 2 } });
  await closeStore(state);
});

test('a backup of format 1 gets the cluster version that erasures require', async (t) => {
  const backup = fileURLToPath(
    new URL('../../../store/recovery/test/fixtures/format-1.backup', import.meta.url),
  );
  const list = join(scratch(t), 'erasures.jsonl');
  writeFileSync(list, '');
  const before = await restore(t, 'snapshot', 'restore', backup, '--erasures', list);
  const [first = '', ...others] = await contentOf(before.state);
  t.equal(
    clusterVersionOf(before.state.configurations.at(-1)?.configuration),
    0,
    'an empty list changes nothing',
  );
  await closeStore(before.state);
  const [key] = first.split('=');
  writeFileSync(list, JSON.stringify({ id: 3, revision: 900, key, erased: 1, time: '2026-01-31T12:00:00Z' }));
  const { state } = await restore(t, 'snapshot', 'restore', backup, '--erasures', list);
  t.same(await contentOf(state), others);
  t.equal(clusterVersionOf(state.configurations.at(-1)?.configuration), versionOf('erasure'));
  await closeStore(state);
});

test('a malformed list is refused before anything is written', async (t) => {
  const { followed, backup, list } = await erasedCluster(t);
  const valid = readFileSync(list, 'utf8');
  const data = join(scratch(t), 'new');
  const options = ['--erasures', list, '--data', data, '--peers', '1=127.0.0.1:1'];
  for (const line of ['erasure 2: key x', '{"id":2', '[]', valid.replace('"p/"', '""')]) {
    writeFileSync(list, valid + line);
    for (const words of [
      ['snapshot', 'restore', backup],
      ['archive', 'restore', followed.folder.path],
      ['recover', 'apply', data],
    ])
      await t.rejects(kvctl(...words, ...options), { message: /line 2.*nothing was done/ });
  }
  t.notOk(existsSync(data));
});
