/** Tests that an idle process releases the memory that it no longer needs, and that this never ends it. */
import { spawnSync } from 'node:child_process';
import { join } from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';
import { fileURLToPath } from 'node:url';
import { test } from 'tap';
import { systemClock } from '@kvd/host';
import { scheduleGarbageCollection } from '../src/process/gc-scheduler.js';
import { FakeClock } from './fake-clock.js';

const MIB = 1024 * 1024;

/** Runs the scheduler's checks, and waits for the collections that they start. */
async function passChecks(clock: FakeClock, count: number): Promise<void> {
  for (let check = 0; check < count; check += 1) {
    clock.pass(1_000);
    while (clock.waiting === 0) await sleep(1);
  }
}

function leaveGarbage(): void {
  const requests = Array.from({ length: 1_500_000 }, (_, id) => ({ id, answers: [id] }));
  requests.length = 0;
}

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
  leaveGarbage();
  t.ok(process.memoryUsage().heapUsed > 80 * MIB);
  const peakRss = process.memoryUsage.rss();
  await passChecks(clock, 80);
  t.ok(process.memoryUsage().heapUsed - before < 20 * MIB);
  t.ok(peakRss - process.memoryUsage.rss() > 60 * MIB, 'the pages go back to the operating system');
});

/** Runs a scheduler through a burst that leaves so many objects, in a process that `setup` has prepared. */
function runAfterBurst(setup: string, objects: number) {
  const program = `
    import { syncBuiltinESMExports } from 'node:module';
    import v8 from 'node:v8';
    const fail = () => { throw new Error('not implemented'); };
    ${setup};
    syncBuiltinESMExports();
    const { scheduleGarbageCollection } = await import('${new URL('../dist/process/gc-scheduler.js', import.meta.url).href}');
    let checks = 0;
    scheduleGarbageCollection({ after: (_ms, check) => (checks++ < 80 && setImmediate(check), { cancel() {} }) });
    Array.from({ length: ${objects} }, (_, id) => ({ id, answers: [id] }));`;
  const { status, stdout, stderr } = spawnSync(process.execPath, ['--input-type=module', '--eval', program], {
    encoding: 'utf8',
  });
  return { status, output: stdout + stderr };
}

test('light load causes no collection, which would discard optimized code', async (t) => {
  t.same(runAfterBurst("globalThis.gc = () => console.log('gc')", 200_000), { status: 0, output: '' });
});

test('a runtime that cannot collect on request keeps running', async (t) => {
  t.same(runAfterBurst('v8.setFlagsFromString = fail', 0), { status: 0, output: '' });
  t.same(runAfterBurst("globalThis.gc = () => fail(console.log('gc'))", 1_500_000), {
    status: 0,
    output: 'gc\n',
  });
});

test('a collection switches no flag of V8, and prints no warning', async (t) => {
  const setup =
    'const set = v8.setFlagsFromString; v8.setFlagsFromString = (flag) => set(flag, console.log(flag))';
  t.same(runAfterBurst(setup, 1_500_000), { status: 0, output: '--expose-gc\n' });
});

test("the launcher keeps V8's memory reducer from running", async (t) => {
  const launcher = fileURLToPath(new URL('../../../../bin/memory.cjs', import.meta.url));
  // The reducer reports each time that its timer fires. The timer starts when the heap grows.
  const flags = [
    '--trace-gc-verbose',
    '--trace-memory-reducer',
    '--gc-memory-reducer-start-delay-ms=1',
  ].filter((flag) => spawnSync(process.execPath, [flag, '--version']).status === 0);
  const traceAfter = (setup: string): string => {
    const program = `${setup}; globalThis.kept = Array.from({ length: 400_000 }, (_, id) => ({ id })); setTimeout(() => {}, 500)`;
    const file = join(t.testdir({ 'program.cjs': program }), 'program.cjs');
    const { status, stdout } = spawnSync(process.execPath, [...flags, file], { encoding: 'utf8' });
    t.equal(status, 0);
    return stdout;
  };
  const launch = `require(${JSON.stringify(launcher)})()`;
  t.match(traceAfter(''), /Memory reducer/, 'it runs without the launcher');
  t.notMatch(traceAfter(launch), /Memory reducer/);
  t.notMatch(traceAfter(`delete process.execve; ${launch}`), /Memory reducer/, 'also without execve');
});
