/**
 * Tests the archive spool, which retains the log while an archive is offline. test/backup/archive-disconnected.nightly.test.ts
 * covers this with real replicas.
 */
import { LogReaders } from '@kvd/host';
import { encodeBatch } from '@kvd/log-core';
import { existsSync, readdirSync, writeFileSync } from 'node:fs';
import { setImmediate } from 'node:timers/promises';
import { type Test, test } from 'tap';
import { until } from '../../../../test/support/kvd-process.js';
import { ArchiveSpool } from '../src/archive/archive-spool.js';
import { FakeClock } from './fake-clock.js';
import path from 'node:path';

const GIB = 1024 ** 3;

/** A fake replica that truncates its log as soon as no reader needs it. */
class Scene {
  readonly clock = new FakeClock();
  readonly readers = new LogReaders(() => this.clock.nowMs);
  readonly events: string[] = [];
  readonly folder: string;
  slot = 100;
  truncatedThrough = 0;
  freeBytes = GIB;
  kept: ArchiveSpool;

  constructor(t: Test) {
    this.folder = path.join(t.testdir({}), 'kept-log');
    this.kept = this.#create();
    t.teardown(() => this.kept.stop());
  }

  #create(): ArchiveSpool {
    const batch = {
      ballot: { counter: 1, replicaId: 1, incarnation: '' },
      clusterMs: 1,
      wallMs: 1,
      commands: [],
    };
    const value = { type: 'batch', bytes: encodeBatch(batch) } as const;
    return new ArchiveSpool(this.folder, {
      checkpoint: () => ({ slot: this.slot, revision: this.slot, stateHash: 'h' }),
      read: async (from, through) => {
        const slots = Array.from({ length: Math.max(0, through - from + 1) }, (_, i) => from + i);
        await setImmediate();
        return from > this.truncatedThrough ? slots.map((slot) => ({ slot, value })) : [];
      },
      storedSlots: () => ({ truncatedThrough: this.truncatedThrough, chosenThrough: this.slot }),
      origin: () => ({ replicaId: 1, clusterId: 'ab'.repeat(16), version: '1' }),
      isReady: () => true,
      readers: this.readers,
      snapshotSlots: 10,
      freeBytes: () => this.freeBytes,
      clock: this.clock,
      nowMs: () => this.clock.nowMs,
      logEvent: (event, { reason = '' }) => this.events.push(`${event} ${String(reason)}`.trim()),
    });
  }

  /** Advances the clock until the condition holds, truncating the log as far as allowed. */
  async until(isSo: () => boolean, what: string): Promise<void> {
    await until(
      () => {
        if (isSo()) return true;
        this.clock.pass(1_000);
        this.truncatedThrough = Math.max(
          this.truncatedThrough,
          Math.min(this.slot, this.kept.logNeededFrom - 1),
        );
        return false;
      },
      what,
      () => JSON.stringify(this.events),
    );
  }

  /** Simulates a restart of the replica. */
  async restart(): Promise<void> {
    await this.kept.stop();
    this.kept = this.#create();
    await this.kept.start();
  }

  async slotsFrom(first: number): Promise<readonly number[]> {
    const slots: number[] = [];
    for (let next = first; this.kept.has(next); next = (slots.at(-1) ?? next) + 1)
      for await (const { item } of this.kept.read(next)) if (item.type === 'entry') slots.push(item.slot);
    return slots;
  }
}

const range = (first: number, last: number): number[] =>
  Array.from({ length: last - first + 1 }, (_, i) => first + i);

test('a purge spares the whole spool for an archiver that reads it, until it has been absent for long', async (t) => {
  const scene = new Scene(t);
  scene.readers.setPosition('archive', 101);
  await scene.kept.start();
  scene.slot = 200;
  await scene.until(() => scene.truncatedThrough > 180, 'a shorter log');
  scene.readers.setPosition('archive', 150);
  t.equal(scene.kept.activeReadersNeedFrom, 101);
  scene.readers.setPosition('other', 201);
  scene.clock.pass(91_000);
  t.equal(scene.kept.activeReadersNeedFrom, Number.POSITIVE_INFINITY);
});

test('the log is spooled while an archive is offline, also across a restart, and only as long as needed', async (t) => {
  const scene = new Scene(t);
  scene.readers.setPosition('archive', 101);
  await scene.kept.start();
  scene.slot = 140;
  scene.clock.pass(2_000);
  t.same(scene.events, [], 'one that is a little behind finds all in the log');
  scene.slot = 200;
  await scene.until(() => scene.truncatedThrough > 180, 'a shorter log');
  await scene.restart();
  scene.slot = 300;
  await scene.until(() => scene.truncatedThrough > 280, 'a shorter log');
  const slots = await scene.slotsFrom(101);
  t.same(slots, range(101, slots.at(-1) ?? 0));
  t.ok((slots.at(-1) ?? 0) >= scene.truncatedThrough, 'no slot is missing between the files and the log');

  scene.readers.setPosition('archive', 250);
  await scene.until(() => scene.kept.firstSpooledSlot > 200, 'the end of what it has');
  scene.readers.setPosition('archive', 301);
  await scene.until(() => scene.events.length > 1, 'the word that nothing is kept');
  t.notOk(existsSync(scene.folder));
  t.same(scene.events, ['log-kept', 'log-kept-no-more no reader needs it anymore']);
});

test('an archive that never returns does not fill the disk', async (t) => {
  const scene = new Scene(t);
  scene.readers.setPosition('archive', 101);
  await scene.kept.start();
  scene.slot = 1_000;
  await scene.until(() => scene.kept.has(900), 'the files');
  scene.freeBytes = 100;
  await scene.until(() => !existsSync(scene.folder), 'the end of the files');
  scene.freeBytes = GIB;
  await scene.until(() => scene.truncatedThrough === 1_000, 'the end of the log');
  scene.slot = 2_000;
  scene.readers.setPosition('other', 1_001);
  await scene.until(() => scene.kept.has(1_900), 'the files for another archive');
  scene.clock.pass(25 * 3_600_000);
  await scene.until(() => !existsSync(scene.folder), 'the end of the files after a day');
});

test('a damaged spool file is not sent, and the spool is dropped when a gap appears', async (t) => {
  const scene = new Scene(t);
  scene.readers.setPosition('archive', 101);
  await scene.kept.start();
  scene.slot = 200;
  await scene.until(() => scene.truncatedThrough > 180, 'a shorter log');
  const [name = ''] = readdirSync(scene.folder).filter((each) => each.startsWith('log-'));
  writeFileSync(path.join(scene.folder, name), 'nonsense');
  t.same(await scene.slotsFrom(101), []);
  t.equal(scene.kept.firstSpooledSlot, Number.POSITIVE_INFINITY);
  scene.slot = 300;
  scene.readers.setPosition('archive', 201);
  await scene.until(() => scene.kept.has(250), 'the files');
  scene.slot = 350;
  scene.truncatedThrough = 350;
  await scene.until(() => scene.events.at(-1)?.includes('snapshot') === true, 'the end of the files');
});

test('a purge deletes the spool, unless it begins after the purged slot', async (t) => {
  const scene = new Scene(t);
  scene.readers.setPosition('archive', 101);
  await scene.kept.start();
  scene.slot = 200;
  await scene.until(() => scene.truncatedThrough > 180, 'a shorter log');
  await scene.kept.purgeThrough(100);
  t.ok(scene.kept.has(101));
  await scene.kept.purgeThrough(101);
  t.notOk(scene.kept.has(101));
  t.notOk(existsSync(scene.folder));
  t.equal(scene.events.at(-1), 'log-kept-no-more it may contain erased values');
});
