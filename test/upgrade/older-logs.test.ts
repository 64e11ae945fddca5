/**
 * Logs that the storage code of earlier releases has written (WAL.md, "Logs of earlier releases"): this release continues
 * them, and each release either reads a directory whole or refuses it (L8).
 */
import { join } from 'node:path';
import t, { test } from 'tap';
import { type OpenedDirectory, openDirectory } from '@kvd/data-directory';
import { openRecovery } from '@kvd/recovery';
import { DISK_WAL_LIMITS, segmentFileName } from '../../packages/log/storage/src/wal/disk-wal-files.js';
import {
  CLUSTER,
  contents,
  flipBit,
  initialMembers,
  readAll,
  REQUEST,
  start,
  VOTES,
  write,
} from '../../packages/log/storage/test/wal/helpers.js';
import { useSmallCache, verifyInProcess } from '../../packages/store/data-directory/test/disk-stubs.js';
import { entry, persist, scratch } from '../../packages/store/state/test/helpers.js';
import { PREVIOUS_RELEASE, type Release, releasedDataDirectory } from '../support/released.js';

useSmallCache(t);
verifyInProcess(t);
Object.assign(DISK_WAL_LIMITS, { segmentSlots: 20 });

/** The entries of the first are in LevelDB. The second has padded frames, and pointers without the checksum of the value. */
const CLUSTER_VERSIONS = [
  ['0.7.0', 9],
  ['0.8.0', 10],
  ['0.9.0', 11],
] as const;

const textOf = (slot: number): string => `the command of slot ${slot}`;
const textsThrough = (last: number): string[] => Array.from({ length: last - 1 }, (_, i) => textOf(i + 2));

async function openWith(release: Release, path: string): Promise<OpenedDirectory> {
  return (await releasedDataDirectory(release)).openDirectory(path, REQUEST);
}

async function fill(opened: OpenedDirectory, from: number, through: number): Promise<void> {
  for (let slot = from; slot <= through; slot += 1)
    await write(opened, persist([entry(slot, textOf(slot))], { chosenThrough: slot }));
}

/** Closes the directory. */
async function textsIn(opened: OpenedDirectory): Promise<string[]> {
  const texts = contents(await readAll(opened, 2, opened.log.recovered.chosenThrough));
  await opened.close();
  return [...opened.repairNotices, ...texts];
}

for (const [release, clusterVersion] of CLUSTER_VERSIONS)
  test(`a log of ${release}`, async (t) => {
    const path = join(scratch(t), 'data');
    const old = await openWith(release, path);
    await write(old, initialMembers(old, clusterVersion));
    await fill(old, 2, 50);
    await old.close();

    await t.rejects(openDirectory(path, { ...REQUEST, initialCluster: '1=127.0.0.1:1,2=127.0.0.1:2' }), {
      name: 'DirectoryError',
      kind: 'founding-differs',
    });
    t.same(
      await textsIn(await openWith(release, path)),
      textsThrough(50),
      'a refused start leaves it to that release',
    );

    t.same(await textsIn(await openDirectory(path, REQUEST)), textsThrough(50));
    await t.rejects(
      openWith(release, path),
      { name: 'DirectoryError', kind: 'newer-format' },
      'also before the first write',
    );

    const opened = await openDirectory(path, REQUEST);
    let last = 50;
    for (; opened.log.wal.database.head.sealedThrough < 50 && last < 1000; last += 1)
      await fill(opened, last + 1, last + 1);
    t.ok(opened.log.wal.database.head.sealedThrough >= 50, 'the old slots are sealed');
    opened.log.markHistory(last);
    await opened.close();
    t.same(await textsIn(await openWith(PREVIOUS_RELEASE, path)), textsThrough(last));
    t.same(await textsIn(await openDirectory(path, REQUEST)), textsThrough(last));
  });

test('a log of 0.8.0 has no salts in its checkpoint, so a replay needs the header of its segment', async (t) => {
  const path = join(scratch(t), 'data');
  const old = await openWith('0.8.0', path);
  await write(old, initialMembers(old, 10));
  for (const vote of VOTES) await write(old, vote);
  old.setClusterId(CLUSTER);
  await old.close();
  flipBit(join(path, 'log', segmentFileName(1)), 9);
  const recovery = await openRecovery([path], { scratch: scratch(t) });
  await recovery.close();
  t.match(recovery.plan.directories[0], { logDamage: /header/, accepted: 4 }, 'salvage finds the frames');
  t.match(await start(path), { setAside: /header of WAL segment 1/ });
});

test('a new directory that knows no members yet is refused by all releases but the previous one', async (t) => {
  const path = join(scratch(t), 'data');
  const opened = await openDirectory(path, REQUEST);
  await fill(opened, 1, 5);
  await opened.close();
  for (const [release] of CLUSTER_VERSIONS)
    await t.rejects(openWith(release, path), { name: 'DirectoryError', kind: 'newer-format' }, release);
  t.same(await textsIn(await openWith(PREVIOUS_RELEASE, path)), textsThrough(5));
});
