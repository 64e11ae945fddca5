/** The write-ahead log on a simulated disk that completes its operations in any order, fails, and loses power. */
import { isDeepStrictEqual } from 'node:util';
import { test } from 'tap';
import { MemoryDisk, openMemoryDirectory } from '@kvd/data-directory';
import { CLUSTER_VERSION, CLUSTER_VERSION_MIN } from '@kvd/protocol';
import { seededRandom, testSeeds } from '../../../../../test/support/random.js';
import { ALL_KEYS } from '../../src/database/ordered-store.js';
import { StoreError } from '../../src/errors.js';
import { call, entry, persist } from '../../../../store/state/test/helpers.js';
import type { ScannedPage } from '@kvd/log-core';
import type { Persist } from '@kvd/paxos';
import { contents, inAnyOrder, initialMembers, OPTIONS, read, readAll, write } from './helpers.js';

test('once the database has run out of disk space, no write is accepted until space is available', async (t) => {
  const disk = new MemoryDisk();
  const opened = await openMemoryDirectory(disk, OPTIONS);
  await write(opened, initialMembers(opened));
  const full = new StoreError('no-space', 'full');
  disk.log?.failWrites(full, 'always');
  let slot = 2;
  const writeOn = async (): Promise<void> => {
    for (; slot < 1000; slot += 1) await write(opened, persist([entry(slot, String(slot))]));
  };
  await t.rejects(writeOn(), full);
  await t.rejects(
    call((done) => opened.log.reload(done)),
    full,
  );
  await t.rejects(writeOn(), full);
  disk.log?.heal();
  await call((done) => opened.log.reload(done));
  await writeOn();
  t.same(
    contents(await read(opened, 2, 999)),
    Array.from({ length: 998 }, (_, i) => String(i + 2)),
  );
});

test('a checkpoint that hangs delays no write, until the replay would become too long', async (t) => {
  const opened = await openMemoryDirectory(new MemoryDisk(), OPTIONS);
  await write(opened, initialMembers(opened));
  const { store, walFiles } = opened.log.dependencies;
  const { checkpointWrites } = walFiles.limits;
  const batch = store.batch.bind(store);
  const held: (() => void)[] = [];
  store.batch = (ops, done) => held.push(() => batch(ops, done));
  let written = 0;
  const writing = (async () => {
    for (; written < 20 * checkpointWrites; written += 1)
      await write(opened, persist([entry(written + 2, 'x')]));
  })();
  // All operations of this disk complete in microtasks.
  await new Promise(setImmediate);
  t.ok(written >= 8 * checkpointWrites && written < 10 * checkpointWrites, `${written} writes`);
  store.batch = batch;
  for (const resume of held) resume();
  await writing;
});

test('what was acknowledged can be read, and what was purged is gone, wherever the power fails', async (t) => {
  const seeds = testSeeds(20);
  t.comment(`seeds from ${seeds[0]}`);
  let crashes = 0;
  let purges = 0;
  for (const seed of seeds) {
    const random = seededRandom(seed);
    const below = (n: number): number => Math.floor(random() * n);
    const disk = new MemoryDisk();
    const { runUntil, finish, open, crash } = inAnyOrder(disk, below);
    let opened = await open();
    await finish(write(opened, initialMembers(opened, CLUSTER_VERSION_MIN)));
    const upgradeStep = below(120);
    const values = ['', 'configuration'];
    const replaced: string[] = [];
    let truncatedThrough = 1;
    let chosenThrough = 1;
    for (let step = 1; step <= 150; step += 1) {
      // Either rewrite one of the last slots or write the next one.
      const slot = Math.max(chosenThrough + 1, values.length - below(3));
      const value = `<${step}>${'x'.repeat(random() < 0.05 ? 20_000 : below(700))}`;
      const next = { chosenThrough: Math.max(chosenThrough, values.length - 4), truncatedThrough };
      if (step === upgradeStep)
        Object.assign(next, { configurations: initialMembers(opened).configurations });
      if (random() < 0.05) next.truncatedThrough = Math.max(truncatedThrough, chosenThrough - below(40));
      const isPurging = random() < 0.1;
      const erased = [...replaced, ...values.slice(2, truncatedThrough + 1)].map(
        (each) => each.split('x')[0] as string,
      );
      const number = opened.log.wal.lastWrite + 1;
      const from = Math.max(truncatedThrough, next.truncatedThrough) + 1;
      const copied = chosenThrough - below(30);
      let isAcknowledged = false;
      const work = Promise.all([
        readAll(opened, from, chosenThrough),
        write(opened, persist([entry(slot, value)], next)).then(() => (isAcknowledged = true)),
        read(opened, truncatedThrough + 1, chosenThrough),
        isPurging && call((done) => opened.log.purge(done)),
        // A copy of a slot that may be truncated or sealed by now.
        random() < 0.2 &&
          copied > 1 &&
          call((done) => opened.log.repair([entry(copied, values[copied] as string)], done)),
      ]);
      if (await runUntil(work, random() < 0.15 ? below(12) : undefined)) {
        if (!isDeepStrictEqual(contents((await work)[0]), values.slice(from, chosenThrough + 1)))
          return void t.fail(`seed ${seed}, step ${step}: a read beside a write`);
        const stored = [disk.log, disk.wal].flatMap(
          (content) => content?.slice(ALL_KEYS).map(([, bytes]) => bytes) ?? [],
        );
        const left = isPurging ? erased.filter((each) => Buffer.concat(stored).includes(each)) : [];
        if (left.length > 0) return void t.fail(`seed ${seed}, step ${step}: the purge left ${left.join()}`);
        purges += Number(isPurging);
      } else {
        crash();
        crashes += 1;
        opened = await open();
        const isKept = opened.log.recovered.writeNumber === number;
        if (opened.repairNotices.length > 0 || (isAcknowledged && !isKept))
          return void t.fail(
            `seed ${seed}, step ${step}: write ${number} is lost: ${opened.repairNotices.join()}`,
          );
        if (!isKept) continue;
      }
      if (slot < values.length) replaced.push(values[slot] as string);
      values[slot] = value;
      ({ truncatedThrough, chosenThrough } = next);
      const found = contents(await finish(readAll(opened, truncatedThrough + 1, values.length)));
      if (!isDeepStrictEqual(found, values.slice(truncatedThrough + 1)))
        return void t.fail(`seed ${seed}, step ${step}`);
    }
  }
  t.ok(crashes > 50 && purges > 50, `${crashes} crashes and ${purges} purges`);
});

test('the slots around gaps survive sealing, truncation, repair, a purge and a power failure at any point', async (t) => {
  const seeds = testSeeds(12);
  t.comment(`seeds from ${seeds[0]}`);
  const seen = { crashes: 0, gaps: 0, sealedGaps: 0 };
  for (const seed of seeds) {
    const random = seededRandom(seed);
    const below = (n: number): number => Math.floor(random() * n);
    const disk = new MemoryDisk();
    const { runUntil, finish, open, crash } = inAnyOrder(disk, below);
    let opened = await open();
    await finish(
      write(opened, initialMembers(opened, seed % 3 === 0 ? CLUSTER_VERSION_MIN : CLUSTER_VERSION)),
    );
    const scanAll = async (from: number, through: number): Promise<number[]> => {
      if (from > through) return [];
      const page = await call<ScannedPage>((done) => opened.log.scan(from, through, 1e9, done));
      if (page.damaged.length > 0) throw new Error(`seed ${seed}: ${page.damaged[0]?.reason}`);
      const slots = contents(page.entries).map((text) => Number.parseInt(text, 10));
      return [...slots, ...(await scanAll(page.throughSlot + 1, through))];
    };
    // The slots that the log must have. Two votes follow the last chosen one.
    let model = { slots: [] as number[], chosenThrough: 1, deletedThrough: 1, gapThrough: 0 };
    for (let step = 1; step <= 120; step += 1) {
      const { slots, chosenThrough: before } = model;
      const skips = random() < 0.08;
      const gapThrough = skips ? before + 1 + below(random() < 0.5 ? 3 : 1e9) : model.gapThrough;
      const chosen = skips && random() < 0.5 ? [] : [Math.max(before, gapThrough) + 1];
      const chosenThrough = chosen[0] ?? gapThrough;
      const deletedThrough = Math.max(
        model.deletedThrough,
        random() < 0.03 ? (slots[below(slots.length)] ?? 0) + below(2) : 0,
      );
      const next = {
        slots: [...slots, ...chosen].filter((slot) => slot > deletedThrough),
        chosenThrough,
        deletedThrough,
        gapThrough,
      };
      const update: Persist = {
        entries: [...chosen, chosenThrough + 1, chosenThrough + 2].map((slot) =>
          entry(slot, `${slot}${' '.repeat(below(600))}`),
        ),
        chosenThrough,
        truncatedThrough: deletedThrough,
        ...(skips && { gaps: [{ firstSlot: before + 1, lastSlot: gapThrough }] }),
      };
      const number = opened.log.wal.lastWrite + 1;
      const copied = Math.max(2, before - below(20));
      let isAcknowledged = false;
      const work = Promise.all([
        write(opened, update).then(() => (isAcknowledged = true)),
        random() < 0.05 && call((done) => opened.log.purge(done)),
        random() < 0.2 && call((done) => opened.log.repair([entry(copied, `${copied}`)], done)),
      ]);
      if (await runUntil(work, random() < (skips ? 0.5 : 0.1) ? below(14) : undefined)) model = next;
      else {
        crash();
        seen.crashes += 1;
        opened = await open();
        const { writeNumber, truncatedThrough, chosenThrough: found } = opened.log.recovered;
        if (isAcknowledged || writeNumber === number) model = next;
        const expected = [[], model.chosenThrough, Math.max(model.deletedThrough, model.gapThrough)];
        if (!isDeepStrictEqual([opened.repairNotices, found, Math.max(1, truncatedThrough)], expected))
          return void t.fail(
            `seed ${seed}, step ${step}: the log has changed: ${opened.repairNotices.join()}`,
          );
      }
      const { gaps, sealedThrough } = opened.log.wal.database.head;
      seen.gaps += Number(skips);
      seen.sealedGaps += Number(gaps.some(({ lastSlot }) => lastSlot < sealedThrough));
      if (
        step % 4 === 0 &&
        !isDeepStrictEqual(await finish(scanAll(model.deletedThrough + 1, model.chosenThrough)), model.slots)
      )
        return void t.fail(`seed ${seed}, step ${step}`);
    }
  }
  t.ok(Math.min(...Object.values(seen)) > 20, JSON.stringify(seen));
});
