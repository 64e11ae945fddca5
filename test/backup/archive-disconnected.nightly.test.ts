/** An archiver that is down for longer than the replicas retain their log for each other. */
import { existsSync, readdirSync, rmSync } from 'node:fs';
import path from 'node:path';
import { test } from 'tap';
import { Archiver, contentOf, restored } from './support/archiver.js';
import { startCluster } from '../support/cluster.js';

const SLOTS = 20;

test('an archiver that is killed and stays down for a long time, through a rolling restart, misses nothing', async (t) => {
  const flags = ['--snapshot-slots', String(SLOTS), '--alpha', '16'];
  const cluster = await startCluster({ replicas: 3, flags });
  t.teardown(() => cluster.close());
  const kv = await cluster.connect();
  t.teardown(() => kv.close());
  let written = 0;
  const write = async (writes: number): Promise<number> => {
    for (let i = 1; i < writes; i += 1) await kv.put(`k${written++ % 70}`, String(written));
    return (await kv.put('last', String(written++))).revision;
  };
  const cutThrough = async (): Promise<number> =>
    Math.min(...(await cluster.statuses()).map((status) => status.cutThrough));

  const archiver = new Archiver(t, cluster.endpoints);
  archiver.start();
  await archiver.until(await write(20));
  const isKnown = (id: number): boolean => existsSync(path.join(cluster.dataDir(id), 'log-readers'));
  await cluster.waitFor('all to know of the archive', () => cluster.ids.every(isKnown) || undefined);
  await archiver.end('SIGKILL');
  const within = await write(18 * SLOTS);
  const had = await contentOf(kv);
  for (const id of cluster.ids) {
    await cluster.stop(id);
    await cluster.restart(id);
    await write(SLOTS);
  }
  archiver.start();
  // Each of these writes goes to a segment of its own.
  for (let count = 0; count < 3; count += 1) await archiver.until(await write(1));
  t.same(archiver.events('gap'), []);
  await cluster.waitFor('shorter logs', async () => (await cutThrough()) > 13 * SLOTS || undefined);
  t.match(await archiver.status(), { gaps: [], damages: [] });
  t.match(await archiver.kvctl('check'), { code: 0 });
  await restored(t, cluster, archiver, ['--revision', String(within)], async (copy) =>
    t.same(await contentOf(copy), had),
  );

  await archiver.end('SIGTERM');
  const parts = readdirSync(archiver.directory).filter((name) => name.endsWith('.part'));
  t.ok(parts.length > 2, 'there is something after the second part');
  rmSync(path.join(archiver.directory, parts[1] ?? ''));
  t.match(await archiver.kvctl('status'), { code: 1, stdout: /"beforeRevision":null/ }, 'the gap is shown');
  archiver.start();
  const isMended = async (): Promise<boolean> =>
    (await archiver.status())['revision'] === (await kv.revision());
  await cluster.waitFor('a new base', async () => (await isMended()) || undefined);
});
