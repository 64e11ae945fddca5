/** What close() leaves behind: no file is open, and the machine's snapshot is no longer read. */
import { existsSync, readdirSync, readlinkSync } from 'node:fs';
import { setTimeout as sleep } from 'node:timers/promises';
import { test } from 'tap';
import { DiskFiles } from '../../packages/log/library/src/disk-files.js';
import { until } from '../support/kvd-process.js';
import { Counter, Counters, PATIENT } from './support/counters.js';

for (const [which, slowFrom] of [
  ['the initial', 0],
  ['a later', 1],
] as const)
  test(`${which} snapshot is ended at its next chunk, however small`, async (t) => {
    const progress = { chunks: 0, hasEnded: false };
    async function* endless(): AsyncGenerator<Uint8Array> {
      try {
        for (;;) {
          await sleep(10);
          progress.chunks += 1;
          yield Buffer.from(' ');
        }
      } finally {
        progress.hasEnded = true;
      }
    }
    const counter = new Counter();
    const machine = Object.assign(counter, {
      snapshot: () => (counter.total < slowFrom ? [Buffer.from('0')] : endless()),
    });
    const log = await new Counters(t).open('1', { machine });
    await log.submit(1, PATIENT);
    const backup = t.rejects(log.backup(PATIENT), { code: 'KVD_CLOSED' });
    await until(() => progress.chunks > 0, 'the snapshot');
    await Promise.all([log.close(), backup]);
    await until(() => progress.hasEnded, 'the end of the snapshot');
  });

test('files that are open or being opened are closed with their directory', {
  skip: !existsSync('/proc/self/fd'),
}, async (t) => {
  const directory = new Counters(t).path('snapshots');
  const openFiles = (): string[] =>
    readdirSync('/proc/self/fd')
      .map((fd) => `/proc/self/fd/${fd}`)
      .filter((link) => existsSync(link) && readlinkSync(link).startsWith(directory));
  const files = await DiskFiles.open(directory);
  await (await files.createDraft()).commit('a');
  const held = [await files.open('a'), await files.createDraft()];
  t.equal(openFiles().length, held.length);
  const opening = [files.open('a'), files.createDraft()];
  await files.close();
  await Promise.all(opening);
  t.same(openFiles(), []);
  await t.rejects(files.open('a'), { message: 'the log is closed' });
});
