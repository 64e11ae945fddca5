/** An archiver that is down for longer than the replicas retain their log. */
import { existsSync, readdirSync, rmSync } from 'node:fs';
import path from 'node:path';
import { ArchiveDirectory } from '@kvd/archive';
import type { ReplicaStatus } from '@kvd/store-service';
import { test } from 'tap';
import { Archiver, contentOf, restored } from './support/archiver.js';
import { startCluster } from '../support/cluster.js';

/** The log is retained for ten times as many slots for archives. */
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
  const hasSpooled = async ({ id, chosenThrough }: ReplicaStatus): Promise<boolean> => {
    const spool = new ArchiveDirectory(path.join(cluster.dataDir(id), 'kept-log'));
    const { segments } = await spool.list().catch(() => ({ segments: [] }));
    return segments.some(({ last }) => last > chosenThrough - 2 * SLOTS);
  };
  // A replica spools once a second, and a log this short would not last that long under continuous writes.
  let within = 0;
  for (let burst = 0; burst < 3; burst += 1) {
    within = await write(6 * SLOTS);
    await cluster.waitFor('all replicas to spool the log', async () => {
      const spooled = await Promise.all((await cluster.statuses()).map(hasSpooled));
      return spooled.every(Boolean) || undefined;
    });
  }
  const had = await contentOf(kv);
  await cluster.waitFor('shorter logs', async () => (await cutThrough()) > 13 * SLOTS || undefined);
  for (const id of cluster.ids) {
    await cluster.stop(id);
    await cluster.restart(id);
    await write(SLOTS);
  }
  archiver.start();
  await archiver.until(await write(1));
  t.same(archiver.events('gap'), []);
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
