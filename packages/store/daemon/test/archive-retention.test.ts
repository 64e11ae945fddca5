/** What a replica retains for an archiver, with and without the spool of an earlier release. test/backup has real replicas. */
import { existsSync, writeFileSync } from 'node:fs';
import path from 'node:path';
import { ArchiveDirectory, encodeLogItem, SegmentBuilder } from '@kvd/archive';
import { LogReaders } from '@kvd/host';
import { type Test, test } from 'tap';
import { until } from '../../../../test/support/kvd-process.js';
import { ArchiveRetention } from '../src/archive/archive-retention.js';
import { LeftoverSpool } from '../src/archive/leftover-spool.js';
import { FakeClock } from './fake-clock.js';

const MIB = 1024 ** 2;
const CLUSTER_ID = 'ab'.repeat(16);

/** A replica whose log begins with slot 191, and whose spool has these segments. Each slot takes 1 MiB. */
async function replicaWith(
  t: Test,
  segments = [
    [101, 150],
    [151, 200],
  ],
  clusterId = CLUSTER_ID,
) {
  const folder = path.join(t.testdir({}), 'kept-log');
  const directory = new ArchiveDirectory(folder);
  await directory.create();
  await directory.initialize({ clusterId, service: 'kvd' });
  for (const [firstSlot = 0, lastSlot = 0] of segments) {
    const segment = new SegmentBuilder(
      encodeLogItem({ type: 'origin', clusterId, replicaId: 1, version: '1', firstSlot }),
    );
    for (let slot = firstSlot; slot <= lastSlot; slot += 1) {
      const item = { type: 'entry', slot, value: { type: 'noop' } } as const;
      segment.add({ item, bytes: encodeLogItem(item) });
    }
    await segment.write(directory, 0);
  }
  const clock = new FakeClock();
  const readers = new LogReaders(() => clock.nowMs);
  const log = { deletedThrough: 190, lastSlot: 300, freeBytes: 10_000 * MIB };
  const spool = new LeftoverSpool(folder, () => undefined);
  await spool.open(CLUSTER_ID);
  const retention = new ArchiveRetention({
    readers,
    spool,
    deletedThrough: () => log.deletedThrough,
    slotOfLast: (bytes) => Math.max(1, log.lastSlot - bytes / MIB + 1),
    freeBytes: () => log.freeBytes,
  });
  const timer = retention.start(clock);
  t.teardown(() => timer.cancel());
  const pass = async (ms: number): Promise<void> => {
    clock.pass(ms);
    await new Promise(setImmediate);
  };
  const untilDeleted = () =>
    until(
      () => !existsSync(folder),
      'the deletion of the spool',
      () => folder,
    );
  return { directory, folder, readers, log, spool, retention, pass, untilDeleted };
}

async function slotsFrom(spool: LeftoverSpool, first: number): Promise<number[]> {
  const slots: number[] = [];
  for (let next = first; spool.has(next); next = (slots.at(-1) ?? next) + 1)
    for await (const { item } of spool.read(next)) if (item.type === 'entry') slots.push(item.slot);
  return slots;
}

test('the log is retained for a day, up to 1 GiB, and within the free space', async (t) => {
  const { readers, log, retention, pass } = await replicaWith(t, []);
  t.equal(retention.retainFrom, Number.POSITIVE_INFINITY);
  readers.setPosition('archive', 250);
  for (const [changes, retainFrom] of [
    [{ lastSlot: 1273 }, 250],
    [{ lastSlot: 1300 }, 277],
    [{ freeBytes: 300 * MIB }, 1001],
    [{ freeBytes: 255 * MIB }, Number.POSITIVE_INFINITY],
    [{ freeBytes: 10_000 * MIB }, 277],
  ] as const) {
    Object.assign(log, changes);
    await pass(1_000);
    t.equal(retention.retainFrom, retainFrom, JSON.stringify(changes));
  }
  await pass(24 * 3_600_000);
  t.equal(retention.retainFrom, Number.POSITIVE_INFINITY);
});

test('the spool and the log after it stay until the archiver has read the spool', async (t) => {
  const { readers, spool, retention, pass, untilDeleted } = await replicaWith(t);
  readers.setPosition('archive', 120);
  await pass(1_000);
  t.match(retention, { firstSlot: 101, retainFrom: 120 });
  t.same(
    await slotsFrom(spool, 120),
    Array.from({ length: 81 }, (_, i) => 120 + i),
  );
  readers.setPosition('archive', 191);
  await pass(1_000);
  await untilDeleted();
  t.match(retention, { firstSlot: 191, retainFrom: 191 });
});

test('a purge spares the whole spool for an active archiver, and then deletes it', async (t) => {
  const { folder, readers, spool, retention, pass } = await replicaWith(t);
  readers.setPosition('archive', 160);
  t.equal(retention.activeReadersNeedFrom, 101);
  await pass(91_000);
  t.equal(retention.activeReadersNeedFrom, Number.POSITIVE_INFINITY);
  await spool.purgeThrough(100);
  t.ok(existsSync(folder), 'it begins after the erasure');
  await spool.purgeThrough(101);
  t.notOk(existsSync(folder));
});

test('a spool is deleted if it is of no use', async (t) => {
  await t.test('it has a gap', async (t) =>
    (
      await replicaWith(t, [
        [101, 150],
        [152, 200],
      ])
    ).untilDeleted(),
  );
  await t.test("it is another cluster's", async (t) =>
    (await replicaWith(t, undefined, 'cd'.repeat(16))).untilDeleted(),
  );
  await t.test('the log does not continue it', async (t) => {
    const { readers, pass, untilDeleted } = await replicaWith(t, [[101, 189]]);
    readers.setPosition('archive', 120);
    await pass(1_000);
    await untilDeleted();
  });
  await t.test('it is damaged', async (t) => {
    const { directory, folder, spool, untilDeleted } = await replicaWith(t);
    writeFileSync(path.join(folder, (await directory.list()).segments[0]?.name ?? ''), 'damaged');
    t.same(await slotsFrom(spool, 101), []);
    await untilDeleted();
  });
});
