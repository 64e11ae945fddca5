/** The thread that writes the WAL has one shared buffer, whatever the size of the writes. */
import { randomBytes } from 'node:crypto';
import { closeSync, openSync, readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';
import { test } from 'tap';
import { DURABILITY } from '../../src/durability.js';
import { SegmentWriter } from '../../src/wal/segment-writer.js';
import { WriterThread } from '../../src/wal/writer-thread.js';

test('large and small writes alternate without new shared memory', async (t) => {
  const file = join(t.testdir(), 'segment');
  writeFileSync(file, '');
  const writer = new SegmentWriter(true, DURABILITY);
  t.teardown(() => writer.close());
  writer.open(file);
  const large = randomBytes(20 * 2 ** 20);
  const write = (bytes: Buffer, offset: number, isDirect = false) =>
    new Promise((resolve) =>
      writer.write(offset, [bytes.subarray(0, 7), bytes.subarray(7)], isDirect, (error, isWhole) =>
        resolve(error ?? isWhole),
      ),
    );
  t.equal(await write(large, 0, true), true);
  t.ok(readFileSync(file).equals(large), 'a direct write in several parts');
  t.equal(await write(large, 1, true), true, 'one that the file system refuses is buffered');
  const { rss } = process.memoryUsage();
  for (let round = 0; round < 10; round++) {
    t.equal(await write(large, 1), true);
    await write(Buffer.of(round), 0);
  }
  t.ok(process.memoryUsage().rss - rss < 3 * large.length);
  t.ok(readFileSync(file).equals(Buffer.concat([Buffer.of(9), large])));
});

test('a failure is reported, and fast writes leave the event loop to timers', async (t) => {
  const file = join(t.testdir({ segment: '' }), 'segment');
  const [writable, readOnly] = [openSync(file, 'w'), openSync(file, 'r')];
  const thread = WriterThread.start(Buffer.from(new SharedArrayBuffer(4096))) as WriterThread;
  t.teardown(() => {
    thread.stop();
    closeSync(writable);
    closeSync(readOnly);
  });
  while (!thread.isReady) await sleep(5);
  const failure = await new Promise((resolve) => thread.write(readOnly, 1, 0, resolve));
  t.match(failure, { message: /^EBADF/ });
  let writesInTurn = 0;
  let mostInTurn = 0;
  const results = new Set<unknown>();
  await new Promise<void>((resolve) => {
    const write = (length: number): void =>
      thread.write(writable, length, 0, (error, written) => {
        results.add(error ?? written - length);
        mostInTurn = Math.max(mostInTurn, ++writesInTurn);
        setImmediate(() => (writesInTurn = 0));
        if (length < 3000) write(length + 1);
        else resolve();
      });
    write(1);
  });
  t.strictSame([...results], [0], 'each write gets its own result');
  t.ok(mostInTurn <= 16, `at most ${mostInTurn} writes in one turn`);
});
