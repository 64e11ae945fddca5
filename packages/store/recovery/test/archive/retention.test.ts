/** Retention keeps every point of its period, and no value that was deleted one and a half periods ago. */
import { versionOf } from '@kvd/store-protocol';
import t, { test } from 'tap';
import { useSmallCache } from '../../../data-directory/test/disk-stubs.js';
import { put } from '../../../state/test/helpers.js';
import { restoreFromArchive } from '../../src/archive/point-in-time.js';
import { contentOf, erase, filesWith, follow, type Followed, HOUR, maintain } from './followed.js';

useSmallCache(t);

async function contentAt({ folder }: Followed, atMs: number): Promise<string[]> {
  const restored = await restoreFromArchive(folder.path, { atMs });
  const content = await contentOf(restored.state);
  await restored.close();
  return content;
}

test('an idle archive expires once both clocks agree, including the start of a segment that spans the base', async (t) => {
  const followed = await follow(t);
  const { folder } = followed;
  await followed.base(HOUR);
  await followed.do(5, HOUR, [put('a', 'SECRET'), put('a', '1')]);
  await followed.base(2 * HOUR);
  await followed.do(5, 2 * HOUR + 2, [put('a', '2')]);
  await followed.save(2 * HOUR + 3);
  await maintain(folder, 4 * HOUR, 7 * HOUR, 5 * HOUR);
  await maintain(folder, 4 * HOUR, 5 * HOUR, 7 * HOUR);
  t.equal(filesWith(folder.path, 'SECRET').length, 1);
  await maintain(folder, 4 * HOUR, 7 * HOUR, 7 * HOUR);
  t.same(filesWith(folder.path, 'SECRET'), []);
  t.same(await contentAt(followed, 2 * HOUR + 3), ['a=2']);
});

test('merging does not make old segments look recent', async (t) => {
  const followed = await follow(t);
  const stepMs = HOUR / 2;
  const keepMs = 60 * stepMs;
  await followed.base(HOUR);
  for (let i = 1; i <= 64; i += 1) {
    await followed.do(5, HOUR + i * stepMs, [put('a', i === 1 ? 'SECRET' : String(i))]);
    await followed.save(HOUR + i * stepMs);
    if (i % 15 === 0) await followed.base(HOUR + i * stepMs);
  }
  for (const nowMs of [HOUR + 64 * stepMs, HOUR + 1.5 * keepMs])
    await maintain(followed.folder, keepMs, nowMs, nowMs);
  t.same(filesWith(followed.folder.path, 'SECRET'), []);
  t.same(await contentAt(followed, HOUR + 0.5 * keepMs), ['a=30']);
});

test('regular purges leave enough bases for retention', async (t) => {
  const followed = await follow(t, versionOf('erasure'));
  const keepMs = 4 * HOUR;
  await followed.do(5, HOUR, [put('a', 'SECRET')]);
  await followed.base(HOUR);
  await followed.do(5, HOUR, [put('a', '1')]);
  for (let hour = 2; hour <= 7; hour += 1) {
    await followed.do(5, hour * HOUR, [put('a', String(hour)), erase('other/')]);
    await followed.purge(hour * HOUR, keepMs);
    await maintain(followed.folder, keepMs, hour * HOUR);
    if (hour === 5) t.equal(filesWith(followed.folder.path, 'SECRET').length, 1);
  }
  t.same(filesWith(followed.folder.path, 'SECRET'), []);
  t.same(await contentAt(followed, 3 * HOUR), ['a=3']);
});

test('an idle archive whose whole log has expired still restores every time of its period', async (t) => {
  const followed = await follow(t);
  const { folder } = followed;
  await followed.base(HOUR);
  await followed.do(5, HOUR, [put('a', 'SECRET'), put('a', '1')]);
  await followed.save(HOUR + 1);
  await followed.base(2 * HOUR);
  const { appliedThrough: slot, revision } = followed.state;
  await folder.writeProgress({ slot, revision, completeMs: 7 * HOUR });
  await maintain(folder, 4 * HOUR, 7 * HOUR, 7 * HOUR);
  t.same((await folder.list()).segments, []);
  for (const hour of [3, 7]) t.same(await contentAt(followed, hour * HOUR), ['a=1']);

  await followed.do(5, 8 * HOUR, [put('a', '2')]);
  await followed.save(8 * HOUR + 1);
  t.same(await contentAt(followed, 5 * HOUR), ['a=1']);
  t.same(await contentAt(followed, 8 * HOUR + 1), ['a=2']);
});
