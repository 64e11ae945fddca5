/** A process that handled large values, and has nothing to do, does not keep their memory. */
import { test } from 'tap';
import { systemClock } from '../src/clock.js';
import { collectGarbage } from '../src/garbage.js';
import { FakeClock } from './fake-clock.js';

const MIB = 1024 * 1024;

test('bytes that nobody uses any more are given back by an idle process', async (t) => {
  const before = process.memoryUsage().arrayBuffers;
  const used = Buffer.alloc(MIB, 1);
  // As V8 has it after some collections: only a full one finds them.
  let large: Buffer[] | null = Array.from({ length: 300 }, () => Buffer.alloc(MIB, 1));
  t.ok(process.memoryUsage().arrayBuffers - before > 300 * MIB);
  t.equal(large.length, 300);
  large = null;
  const collecting = collectGarbage(systemClock);
  t.teardown(() => collecting.cancel());
  while (process.memoryUsage().arrayBuffers - before > 50 * MIB)
    await new Promise((resolve) => setTimeout(resolve, 50));
  t.equal(used.length, MIB);
});

test('the heap that a flood has left behind is given back when it is calm', async (t) => {
  const clock = new FakeClock();
  const collecting = collectGarbage(clock);
  t.teardown(() => collecting.cancel());
  const before = process.memoryUsage().heapUsed;
  const requests = Array.from({ length: 1_500_000 }, (_, id) => ({ id, answers: [id] }));
  t.ok(process.memoryUsage().heapUsed - before > 80 * MIB);
  requests.length = 0;
  for (let look = 0; look < 80; look += 1) clock.pass(1_000);
  t.ok(process.memoryUsage().heapUsed - before < 20 * MIB);
});
