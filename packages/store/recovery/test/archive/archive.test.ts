/**
 * Point-in-time recovery: which states can be restored from an archive directory, and that they match what the replicas
 * had.
 */
import { baseName, expiredFilesOf, lockArchive, recoveryWindowsOf, segmentName } from '@kvd/archive';
import { type Command, versionOf } from '@kvd/store-protocol';
import { readdirSync, readFileSync, symlinkSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import t, { type Test, test } from 'tap';
import { planRestore } from '../../src/archive/restore-plan.js';
import { checkStoreArchive, readStoreArchive } from '../../src/archive/archive.js';
import { restoreFromArchive } from '../../src/archive/point-in-time.js';
import { KvCommands } from '@kvd/state';
import { wrap } from '../../../../verify/sim/src/bugs/patch.js';
import { useSmallCache } from '../../../data-directory/test/disk-stubs.js';
import { del, put, scratch } from '../../../state/test/helpers.js';
import { contentOf, follow, type Followed, HOUR, INITIAL_CONFIGURATION, maintain } from './followed.js';

useSmallCache(t);

test('every revision can be restored, even in the middle of a slot, without effects of later commands', async (t) => {
  const followed = await follow(t);
  await followed.do(5, HOUR, [put('a', '1'), put('b', '1')]);
  await followed.base(HOUR);
  await followed.do(5, HOUR + 1, [put('a', '2'), del('none'), put('b', '2'), put('c', '2')]);
  await followed.do(5, HOUR + 2, [{ type: 'open-session' }]);
  await followed.do(5, HOUR + 3, [del('a'), put('a', '4')]);
  followed.mark();
  await followed.save(HOUR + 4);
  const { state, folder } = followed;
  for (let revision = 2; revision <= state.revision; revision += 1) {
    const back = await restoreFromArchive(folder.path, { revision }, { scratch: scratch(t) });
    t.same(await contentOf(back.state), await contentOf(state, revision), `revision ${revision}`);
    t.equal(back.state.revision, revision);
    t.equal(back.comparedThrough, state.appliedThrough, 'it was compared beyond the revision');
    await back.close();
  }
  const newest = await restoreFromArchive(folder.path, {});
  t.equal(newest.state.stateHash, state.stateHash);
  await newest.close();
});

test('a revision can be restored when leases expired in its slot, each with its own revision', async (t) => {
  const followed = await follow(t);
  const origin = { session: 0, sequence: 0, lowestUnanswered: 0 };
  await followed.do(
    5,
    HOUR,
    [1, 2, 3].map(() => ({ type: 'lease-grant', origin, ttlMs: 1_000 })),
  );
  const leases = [0, 1, 2].map((i) => 2 * 65_536 + i);
  const txn = (lease: number): Command => ({
    type: 'txn',
    origin,
    compares: [],
    success: [{ type: 'put', key: Buffer.from(`leased ${lease}`), value: Buffer.from('x'), lease }],
    failure: [],
  });
  await followed.do(5, HOUR, leases.map(txn));
  await followed.base(HOUR);
  const before = followed.state.revision;
  await followed.do(5, HOUR + 9_000, [{ type: 'expire-leases', leases }, put('after', '1')]);
  t.equal(followed.state.revision, before + 4);
  followed.mark();
  await followed.save(HOUR + 9_001);
  await assertRestoresEachRevision(t, followed, before);
});

test('a revision can be restored when several schedules ran in one command, each with its own revision', async (t) => {
  const followed = await follow(t);
  const configuration = { ...INITIAL_CONFIGURATION, alpha: 1, level: versionOf('strict-queues') };
  await followed.take({ type: 'configuration', configuration: { ...configuration, replaces: 1 } });
  // The new cluster version takes effect after alpha slots.
  for (let slot = 0; slot < INITIAL_CONFIGURATION.alpha; slot += 1) await followed.do(5, HOUR, []);
  const ids = ['a', 'b', 'c'];
  const schedules = ids.map((id) => put(`kvd/queue/q/schedule/${id}`, '{"everyMs":1000,"nextMs":1}'));
  await followed.do(5, HOUR, schedules);
  await followed.base(HOUR);
  const before = followed.state.revision;
  const times = ids.map((id) => ({ queue: 'q', id, atMs: 1, nextMs: 2 * HOUR }));
  await followed.do(5, HOUR + 1, [{ type: 'tend-queues', queues: [], times }, put('after', '1')]);
  t.equal(followed.state.revision, before + 4);
  followed.mark();
  await followed.save(HOUR + 2);
  await assertRestoresEachRevision(t, followed, before);
});

async function assertRestoresEachRevision(
  t: Test,
  { state, folder }: Followed,
  after: number,
): Promise<void> {
  for (let revision = after + 1; revision <= state.revision; revision += 1) {
    const restored = await restoreFromArchive(folder.path, { revision });
    t.equal(restored.state.revision, revision);
    t.same(await contentOf(restored.state), await contentOf(state, revision), `revision ${revision}`);
    await restored.close();
  }
}

test('a batch from a leader that was superseded before the base backup has no effect after it', async (t) => {
  const followed = await follow(t);
  await followed.do(5, HOUR, [put('a', 'new')]);
  await followed.base(HOUR);
  await followed.do(4, HOUR + 1, [put('a', 'old')]);
  followed.mark();
  await followed.save(HOUR + 2);
  const back = await restoreFromArchive(followed.folder.path, {});
  t.same(await contentOf(back.state), ['a=new']);
  t.equal(back.state.stateHash, followed.state.stateHash);
  await back.close();
});

test('restoring to a point in time includes all changes up to that time', async (t) => {
  const followed = await follow(t);
  await followed.do(5, HOUR, [put('a', '1')]);
  await followed.base(HOUR);
  for (const minute of [1, 2, 3]) await followed.do(5, HOUR + minute * 60_000, [put('a', `${minute} min`)]);
  followed.mark();
  await followed.save(HOUR + 200_000);
  const at = async (atMs: number): Promise<string[]> => {
    const back = await restoreFromArchive(followed.folder.path, { atMs });
    const content = await contentOf(back.state);
    await back.close();
    return content;
  };
  t.same(await at(HOUR + 59_999), ['a=1']);
  t.same(await at(HOUR + 60_000), ['a=1 min']);
  t.same(await at(HOUR + 200_000), ['a=3 min']);
  await t.rejects(at(HOUR + 200_001), { message: /does not cover/ });
  await t.rejects(at(HOUR - 1), { message: /does not cover/ });
});

test("a point in time is found even if the leader's clock was temporarily wrong", async (t) => {
  const followed = await follow(t);
  const minute = 60_000;
  await followed.do(5, HOUR, [put('a', '0')]);
  await followed.base(HOUR);
  /** Each minute, the key is set to the number of that minute. A log segment covers ten minutes. */
  const aheadMs = (i: number): number =>
    i === 15 ? HOUR : i === 25 ? -HOUR : i > 40 && i < 48 ? 5 * minute : 0;
  for (let i = 1; i < 60; i += 1) {
    const atMs = HOUR + i * minute;
    await followed.do(5, atMs + aheadMs(i), [put('a', String(i))], atMs);
    if (i === 15) await followed.base(atMs + HOUR);
    if (i % 10 === 9) {
      followed.mark();
      await followed.save(atMs);
    }
  }
  const { folder } = followed;
  for (const i of [3, 14, 15, 16, 24, 25, 26, 41, 47, 48, 58]) {
    const back = await restoreFromArchive(folder.path, { atMs: HOUR + (i + 0.5) * minute });
    t.same(await contentOf(back.state), [`a=${i}`]);
    t.equal(back.changedMs, HOUR + i * minute, 'it tells when that was done');
    await back.close();
  }

  // Either there was no leader for four hours, or the clock was behind until now. The archive was offline, so it cannot
  // tell which.
  await followed.do(5, 6 * HOUR, [put('a', 'later')], 2 * HOUR);
  await followed.save(2 * HOUR);
  await followed.do(5, 6 * HOUR + minute, [put('a', 'last')], 2 * HOUR + minute);
  followed.mark();
  await followed.save(6 * HOUR + minute);
  const refused = restoreFromArchive(folder.path, { atMs: 4 * HOUR });
  await t.rejects(refused, {
    kind: 'ambiguous',
    message: /revision 60 \(made 1970-01-01T01:59:00.000Z\)/,
  });

  const [, damaged, beside] = (await folder.list()).segments;
  const file = join(folder.path, damaged?.name ?? '');
  writeFileSync(file, readFileSync(file).fill(0, 300, 400));
  t.ok(beside);
  for (const i of [3, 12]) {
    const back = await restoreFromArchive(folder.path, { atMs: HOUR + (i + 0.5) * minute });
    t.same(await contentOf(back.state), [`a=${i}`], 'later damage does not matter');
    await back.close();
  }
  await t.rejects(restoreFromArchive(folder.path, { atMs: HOUR + 14.5 * minute }), {
    message: /checksum|length/,
  });
});

test("a restored state that differs from the replicas' state is rejected and leaves no files behind", async (t) => {
  const followed = await follow(t);
  await followed.base(HOUR);
  await followed.do(5, HOUR, [put('a', '1')]);
  followed.mark('0'.repeat(16));
  await followed.save(HOUR + 1);
  const place = scratch(t);
  const refused = restoreFromArchive(followed.folder.path, { revision: 1 }, { scratch: place });
  await t.rejects(refused, { kind: 'differs', message: /after slot 2 .* kvd 1/ });
  t.same(readdirSync(place), []);
});

test('an archive directory is locked for a single writer', async (t) => {
  const path = scratch(t);
  const unlock = await lockArchive(path);
  await t.rejects(lockArchive(path), { message: /another process/ });
  await unlock();
  await (await lockArchive(path))();
});

test('recoverable ranges are split at log gaps, and the right base backup is chosen for a recovery target', async (t) => {
  const file = { name: '', bytes: 1 };
  const part = (first: number, last: number, revision = last * 10) => {
    const times = { latestMs: last, completeMs: last * HOUR };
    return { ...file, ...times, first, last, revision };
  };
  const base = (slot: number) => ({ ...file, slot, revision: slot * 10, wallMs: slot * HOUR, version: '1' });
  // The first segment has no base backup. Segment 5 to 9 was merged from two others that still exist.
  const parts = [part(1, 2), part(4, 4), part(5, 6), part(5, 9), part(7, 9), part(20, 30, 0)];
  const stretches = recoveryWindowsOf([base(4), base(8), base(25)], parts);
  t.match(stretches, [
    {
      bases: [{ slot: 4 }, { slot: 8 }],
      lastSlot: 9,
      revision: 90,
      segments: [{ first: 4 }, { first: 5, last: 9 }],
    },
    { bases: [{ slot: 25 }], lastSlot: 30 },
  ]);
  const baseOf = (moment: { revision?: number; slot?: number }): number =>
    planRestore(stretches, moment).base.slot;
  t.equal(baseOf({}), 25);
  t.equal(baseOf({ revision: 80 }), 4, 'commands without a revision may come before the base');
  t.equal(baseOf({ revision: 81 }), 8);
  t.equal(baseOf({ revision: 9_999 }), 25, 'the last part does not tell its revision');
  t.equal(baseOf({ slot: 8 }), 4, 'the log tells when its revision was made');
  t.equal(baseOf({ slot: 9 }), 8);
  t.throws(() => baseOf({ revision: 91 }), { kind: 'out-of-range', message: /revision 40 to 90.*and/ });
  t.throws(() => baseOf({ slot: 3 }), { message: /does not cover/ });
  const behind = { ...base(8), wallMs: 0 };
  t.same(expiredFilesOf([base(4), behind], [], 2 * HOUR), [], 'a base by a clock of 1970 makes nothing old');
  t.same(
    expiredFilesOf([base(4), behind], [part(5, 9)], 5 * HOUR),
    [],
    'the moments since then need the base before',
  );
  t.match(recoveryWindowsOf([base(4)], [part(4, 7), part(6, 9)]), [{ lastSlot: 9 }], 'parts may overlap');
  const quiet = recoveryWindowsOf([base(4)], [], { completeMs: 99 * HOUR, slot: 4, revision: 40 });
  t.equal(quiet[0]?.completeMs, 99 * HOUR, 'time goes on without new slots');
});

test('if a base backup is damaged, recovery uses the previous one and the log', async (t) => {
  const followed = await follow(t);
  await followed.do(5, HOUR, [put('a', '1')]);
  await followed.base(HOUR);
  await followed.do(5, HOUR + 1, [put('a', '2')]);
  await followed.base(HOUR);
  await followed.do(5, HOUR + 2, [put('a', '3')]);
  followed.mark();
  await followed.save(HOUR + 3);
  const { bases } = await followed.folder.list();
  const file = join(followed.folder.path, bases.at(-1)?.name ?? '');
  const bytes = readFileSync(file);
  bytes[bytes.length - 1] = (bytes.at(-1) ?? 0) ^ 1;
  writeFileSync(file, bytes);
  const back = await restoreFromArchive(followed.folder.path, { revision: 3 });
  t.same(await contentOf(back.state), ['a=3']);
  await back.close();
});

test('a dangling symbolic link is reported as a damaged file, and the rest of the archive is usable', async (t) => {
  const followed = await follow(t);
  await followed.base(HOUR);
  await followed.do(5, HOUR + 1, [put('a', '1')]);
  await followed.save(HOUR + 2);
  const { folder } = followed;
  const links = [baseName(100), segmentName(101, 102)];
  for (const name of links) symlinkSync(join(folder.path, 'missing'), join(folder.path, name));

  for (const { damagedFiles } of [await readStoreArchive(folder), await checkStoreArchive(folder, () => {})])
    t.matchOnly(
      damagedFiles,
      links.map((name) => ({ name, reason: /symbolic link to a missing file/ })),
    );
  const { revision } = followed.state;
  const message = new RegExp(`specify --revision ${revision},`);
  await t.rejects(restoreFromArchive(folder.path, {}), { kind: 'damaged', message });
  const restored = await restoreFromArchive(folder.path, { revision });
  t.same(await contentOf(restored.state), ['a=1']);
  await restored.close();
});

test('consecutive small segments are merged, and data past its retention is deleted', async (t) => {
  const followed = await follow(t);
  await followed.base(HOUR);
  for (let i = 1; i <= 70; i += 1) {
    await followed.do(5, HOUR + i, [put('a', String(i))]);
    followed.mark();
    await followed.save(HOUR + i);
    if (i === 68) await followed.base(2 * HOUR);
  }
  const { folder, state } = followed;
  const check = async (revision: number): Promise<void> => {
    const back = await restoreFromArchive(folder.path, { revision });
    t.same(await contentOf(back.state), [`a=${revision}`]);
    await back.close();
  };
  await maintain(folder, Number.POSITIVE_INFINITY);
  t.match(await folder.list(), { bases: { length: 2 }, segments: [{ first: 1, last: 71 }] });
  t.match(await checkStoreArchive(folder, () => undefined), { damagedFiles: [], windows: { length: 1 } });
  await check(9);
  await check(state.revision);
  await maintain(folder, 1.5 * HOUR, 99 * HOUR);
  t.match(await folder.list(), { bases: { length: 2 } }, 'a clock that is days ahead deletes nothing');
  await maintain(folder, 0, 2 * HOUR);
  t.match(await folder.list(), { bases: [{ slot: 69 }], segments: [{ last: 71 }] });
  await t.rejects(check(9), { message: /does not cover revision 9: .*revision 68 to 70/ });
  await check(69);
  await maintain(folder, 0);
  t.match(await folder.list(), { bases: { length: 1 } }, 'the present is never forgotten');
});

test('an entry that fails to apply is reported, and every revision before its slot can be restored', async (t) => {
  const followed = await follow(t);
  await followed.base(HOUR);
  await followed.do(5, HOUR + 1, [put('a', '1'), put('b', '1')]);
  await followed.do(5, HOUR + 2, [put('c', '1'), del('a')]);
  followed.mark();
  await followed.save(HOUR + 3);
  t.teardown(
    wrap(KvCommands.prototype, 'delete', () => () => {
      throw new TypeError('planted');
    }),
  );
  const message = /command 3:1 \(delete\) threw TypeError.*--revision 2/;
  await t.rejects(restoreFromArchive(followed.folder.path, {}), { kind: 'apply-failed', message });
  for (const revision of [1, 2]) {
    const back = await restoreFromArchive(followed.folder.path, { revision });
    t.same(await contentOf(back.state), ['a=1', 'b=1'].slice(0, revision));
    await back.close();
  }
});
