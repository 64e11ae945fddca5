/**
 * Power loss on a real file system. Three replicas write to ext4 on a loop device. They are killed, and the device's
 * image is copied immediately, so the copy lacks everything that was only in the page cache. The cluster restarts from
 * the copy.
 */
import { execFileSync, spawnSync } from 'node:child_process';
import { mkdirSync, mkdtempSync, readdirSync, renameSync, rmSync, symlinkSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import path from 'node:path';
import { connect } from '@kvd/client';
import { freePorts } from '@kvd/processes';
import { test } from 'tap';
import { TestCluster } from '../support/cluster.js';

/** Number of puts before each power loss. The first run ends before the first checkpoint of the write-ahead log. */
const PUTS = [40, 600];

const noLoopDevice =
  (process.getuid?.() !== 0 ||
    spawnSync('losetup', ['--find']).status !== 0 ||
    spawnSync('mkfs.ext4', ['-V']).status !== 0) &&
  'it takes root, a loop device and mkfs.ext4';

const run = (program: string, ...args: string[]): void => void execFileSync(program, args, { stdio: 'pipe' });

test('acknowledged writes survive a power loss on all replicas', {
  skip: noLoopDevice,
}, async (t) => {
  const place = mkdtempSync(path.join(tmpdir(), 'kvd-power-cut-'));
  const [image, copy, disk] = ['image', 'copy', 'disk'].map((name) => path.join(place, name)) as [
    string,
    string,
    string,
  ];
  // With this interval, the ext4 journal is committed only by an explicit sync.
  const mount = (): void => run('mount', '-o', 'loop,commit=300', image, disk);
  const cluster = new TestCluster(await freePorts(3), { replicas: 3 });
  t.teardown(async () => {
    await cluster.close();
    spawnSync('umount', ['-l', disk]);
    rmSync(place, { recursive: true, force: true });
  });
  mkdirSync(disk);
  run('mkfs.ext4', '-q', '-b', '4096', '-E', 'lazy_journal_init=1', image, '512M');
  mount();
  for (const id of cluster.ids) {
    mkdirSync(path.join(disk, `${id}`));
    symlinkSync(path.join(disk, `${id}`), cluster.dataDir(id));
  }
  const startAll = async (): Promise<unknown[]> => {
    await Promise.all(cluster.ids.map((id) => cluster.start(id)));
    await cluster.waitReady();
    return Promise.all(cluster.ids.map(async (id) => (await cluster.status(id))?.incarnation));
  };
  const incarnations = await startAll();

  let acknowledged = 0;
  for (const puts of PUTS) {
    const writer = await connect({ endpoints: cluster.endpoints, timeoutMs: 30_000 });
    for (let i = 0; i < puts; i += 1) await writer.put(`k/${acknowledged++}`, 'x'.repeat(1000));
    await Promise.all(cluster.ids.map((id) => cluster.kill(id)));
    void writer.close().catch(() => {});
    writeFileSync(path.join(disk, 'not-synced'), 'x');
    run('cp', '--sparse=always', image, copy);
    run('umount', disk);
    renameSync(copy, image);
    mount();
    t.same(readdirSync(disk).sort(), ['1', '2', '3', 'lost+found'], 'what was not synced is lost');
    t.same(await startAll(), incarnations, 'no replica has lost its vote');
    const reader = await connect({ endpoints: cluster.endpoints, timeoutMs: 30_000 });
    t.equal(await reader.count({ prefix: 'k/' }), acknowledged);
    await reader.close();
  }
});
