/** Tests that an idle process releases the memory that it no longer needs, and keeps its optimized code. */
import { spawnSync } from 'node:child_process';
import { join } from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';
import { fileURLToPath } from 'node:url';
import { test } from 'tap';
import { systemClock } from '@kvd/host';
import { createGarbageCollector } from '../src/process/garbage-collector.js';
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

test('optimized code survives idle collections, although no object that it handles exists', async (t) => {
  const program = `
    import { scheduleGarbageCollection } from '${new URL('../dist/process/gc-scheduler.js', import.meta.url).href}';
    import { setTimeout as sleep } from 'node:timers/promises';
    // On a busy machine, the collector's deadline for marking on the main thread could pass.
    globalThis.setTimeout = () => undefined;
    let check = null;
    scheduleGarbageCollection({ after: (_ms, callback) => ((check = callback), { cancel() {} }) });

    class Incoming { constructor(id) { this.id = id; } }
    // V8 sometimes leaves a part of the heap to the final pause. It reaches a global early.
    globalThis.Incoming = Incoming;
    function handle(request) { return request.id; }
    function warmUp() {
      %PrepareFunctionForOptimization(handle);
      for (let id = 0; id < 20; id += 1) handle(new Incoming(id));
      %OptimizeFunctionOnNextCall(handle);
      handle(new Incoming(0));
    }
    function leaveGarbage() { Array.from({ length: 450_000 }, (_, id) => ({ id, answers: [id] })).length = 0; }

    warmUp();
    for (let burst = 0; burst < 3; burst += 1) {
      leaveGarbage();
      for (let count = 0; count < 80; count += 1) {
        const due = check;
        check = null;
        due();
        while (check === null) await sleep(1);
      }
      const isCollected = process.memoryUsage().heapUsed < 20 * 2 ** 20;
      console.log(\`collected: \${isCollected}, optimized: \${%ActiveTierIsTurbofan(handle)}\`);
    }`;
  // The flags leave all full collections to the scheduler, and keep a burst too small for its pages to be released.
  const flags = ['--no-memory-reducer', '--initial-old-space-size=512', '--max-semi-space-size=1'];
  const file = join(t.testdir({ 'program.mjs': program }), 'program.mjs');
  const { stdout, stderr } = spawnSync(process.execPath, [...flags, '--allow-natives-syntax', file], {
    encoding: 'utf8',
  });
  t.equal(stderr, '', 'there is no warning');
  // By default, V8 gives up a hidden class after two collections.
  t.equal(stdout, 'collected: true, optimized: true\n'.repeat(3));
});

test('an incremental collection finishes although the process stays busy', async (t) => {
  let isFinished = false;
  const finish = (): void => {
    isFinished = true;
  };
  void createGarbageCollector().collectIncrementally().then(finish);
  const before = process.memoryUsage().heapUsed;
  const isBounded = (): boolean => process.memoryUsage().heapUsed - before < 300 * MIB;
  const isRunning = (): boolean => !isFinished && isBounded();
  while (isRunning()) await new Promise(setImmediate);
  t.ok(isFinished);
});

test("the launcher keeps V8's memory reducer from running", async (t) => {
  const launcher = fileURLToPath(new URL('../../../bin/memory.cjs', import.meta.url));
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
