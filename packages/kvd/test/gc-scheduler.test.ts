/** Tests that an idle process releases the memory of the large values it has handled. */
import { test } from 'tap';
import { systemClock } from '../src/time/clock.js';
import { scheduleGarbageCollection } from '../src/process/gc-scheduler.js';
import { FakeClock } from './fake-clock.js';

const MIB = 1024 * 1024;

test('an idle process frees unreferenced buffers', async (t) => {
  const before = process.memoryUsage().arrayBuffers;
  const used = Buffer.alloc(MIB, 1);
  // Mimics buffers that have survived several V8 collections: only a full GC frees them.
  let large: Buffer[] | null = Array.from({ length: 300 }, () => Buffer.alloc(MIB, 1));
  t.ok(process.memoryUsage().arrayBuffers > 300 * MIB);
  t.equal(large.length, 300);
  large = null;
  const collecting = scheduleGarbageCollection(systemClock);
  t.teardown(() => collecting.cancel());
  while (process.memoryUsage().arrayBuffers - before > 50 * MIB)
    await new Promise((resolve) => setTimeout(resolve, 50));
  t.equal(used.length, MIB);
});

test('heap garbage from a burst of requests is collected once the process is idle', async (t) => {
  const clock = new FakeClock();
  const collecting = scheduleGarbageCollection(clock);
  t.teardown(() => collecting.cancel());
  const before = process.memoryUsage().heapUsed;
  const requests = Array.from({ length: 1_500_000 }, (_, id) => ({ id, answers: [id] }));
  t.ok(process.memoryUsage().heapUsed > 80 * MIB);
  requests.length = 0;
  for (let look = 0; look < 80; look += 1) clock.pass(1_000);
  t.ok(process.memoryUsage().heapUsed - before < 20 * MIB);
});
