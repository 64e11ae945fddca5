/** The thread that writes the WAL has one shared buffer, whatever the size of the writes. */
import { randomBytes } from 'node:crypto';
import { closeSync, openSync, readFileSync } from 'node:fs';
import { join } from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';
import { test } from 'tap';
import { WriterThread } from '../../src/wal/writer-thread.js';

test('large and small writes alternate without new shared memory', async (t) => {
  const file = join(t.testdir(), 'segment');
  const fd = openSync(file, 'w');
  const thread = WriterThread.start() as WriterThread;
  t.teardown(() => {
    thread.stop();
    closeSync(fd);
  });
  while (!thread.isReady) await sleep(5);
  const large = randomBytes(20 * 2 ** 20);
  const write = (bytes: Buffer, offset: number) =>
    new Promise((resolve) => thread.write(fd, bytes, offset, (error, written) => resolve(error ?? written)));
  const { rss } = process.memoryUsage();
  for (let round = 0; round < 10; round++) {
    t.equal(await write(large, 1), large.length);
    await write(Buffer.of(round), 0);
  }
  t.ok(process.memoryUsage().rss - rss < 3 * large.length);
  t.ok(readFileSync(file).equals(Buffer.concat([Buffer.of(9), large])));
});
