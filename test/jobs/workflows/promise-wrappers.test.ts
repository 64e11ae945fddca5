/** The wrappers of `Promise` work in unusual processes, change no outcome, and are removed again (rule H12). */
import { execFile } from 'node:child_process';
import { inspect, promisify } from 'node:util';
import {} from '@kvd/client';
import t from 'tap';
import { root } from '../../support/cluster.js';
import { receive, REFUSAL, resultOf, send, STRICT, tracesPassLosers } from './support/signal-races.js';
import { follower, newQueue, raise, start } from './support/workflow-cluster.js';

t.test('forwarding in evaluated code is refused', async (t) => {
  // oxlint-disable-next-line no-eval
  const forward = eval('(promise) => new Promise((resolve) => promise.then(resolve))');
  await t.rejects(resultOf(await start(t, (job) => forward(receive(job)), STRICT)), REFUSAL);
});

/** `worker` is code that starts a worker for `queue`, whose job has the signal x. `before` runs before kvd is loaded. */
async function resultInNewProcess(worker: string, flags: string[] = [], before = ''): Promise<string> {
  const queue = newQueue();
  await queue.add(null, { id: 'a' });
  await send(queue, 'x');
  const program = `${before}
const { connect } = await import('@kvd/client');
const kv = await connect({ endpoints: '${follower}', timeoutMs: 60_000 });
const queue = kv.queue('${queue.name}');
${worker}
console.log(String(await queue.result('a').catch(({ message }) => message)));
await kv.close();`;
  const args = [...flags, '--input-type=module', '--eval', program];
  return (await promisify(execFile)(process.execPath, args, { cwd: `${root}/test` })).stdout;
}

const HOSTS: Record<string, [flags: string[], before: string, inHandler: string]> = {
  'frozen built-in objects': [['--frozen-intrinsics'], '', ''],
  'a fixed formatter for stack traces': [
    [],
    "Object.defineProperty(Error, 'prepareStackTrace', { value: undefined, writable: false });",
    '',
  ],
  'a wrapper of then() that is added during a job': [
    [],
    '',
    'const { then } = Promise.prototype; Promise.prototype.then = function (a, b) { return then.call(this, a, b); };',
  ],
};
for (const [host, [flags, before, inHandler]] of Object.entries(HOSTS))
  t.test(`a workflow with strictSignals completes in a process with ${host}`, async (t) => {
    const worker = `const receive = async (job) => await job.waitFor('x');
queue.workflow(async (job) => { ${inHandler} return receive(job); }, { strictSignals: true });`;
    t.equal(await resultInNewProcess(worker, flags, before), '1\n');
  });

t.test(
  'work() stops wrapping then() when that gets costly, until a handler waits for a signal',
  async (t) => {
    const worker = `const builtIns = () => [Promise.prototype.then, Promise.__lookupGetter__(Symbol.species)];
const before = builtIns();
queue.work(async (job) => {
  const wrapped = [];
  const check = () => wrapped.push(builtIns().some((each, index) => each !== before[index]));
  check();
  for (let count = 0; count < 20_000; count++) await (async () => Promise.resolve())();
  check();
  await job.step('ask', () => undefined);
  check();
  const signal = job.waitFor('x');
  check();
  return [...wrapped, await signal].join();
});`;
    t.equal(await resultInNewProcess(worker), `${tracesPassLosers},false,false,true,1\n`);
  },
);

t.test('work() reports a function that was forwarded before the first waitFor of its process', async (t) => {
  const worker = `queue.work((job) => new Promise((resolve) => {
  const patience = job.step('ask', () => undefined);
  const receive = async (...steps) => {
    await patience;
    for (const step of steps) await job.step(step, () => undefined);
    return await job.waitFor('x');
  };
  receive().then(resolve);
  patience.then(() => resolve(receive('fall back')));
}));
console.log(await new Promise((resolve) => process.once('warning', ({ message }) => resolve(message))));
process.exit();`;
  t.match(await resultInNewProcess(worker), /a signal from 'x#2'/);
});

t.test(
  'the first job of work() in a process may wait twice for a signal, also after a slow schema',
  async (t) => {
    const worker = `process.on('warning', ({ message }) => console.log(message));
const validate = (value) => new Promise((resolve) => setImmediate(resolve, { value }));
kv.queue(queue.name, { schema: { '~standard': { version: 1, vendor: 'test', validate } } }).work(async (job) => {
  await job.step('ask', () => undefined);
  return [await job.waitFor('x'), await job.waitFor('x', { timeoutMs: 0 })].join();
});`;
    t.equal(await resultInNewProcess(worker), '1,\n');
  },
);

t.test('the built-in objects are restored when the last worker has closed', async (t) => {
  const worker = `const builtIns = () => [Promise.prototype.then, Promise.race, Promise.__lookupGetter__(Symbol.species)];
const before = builtIns();
const worker = queue.workflow((job) => job.waitFor('x'));
await queue.result('a');
await worker.close();
console.log(builtIns().map((each, index) => each === before[index]).join());`;
  t.equal(await resultInNewProcess(worker), 'true,true,true\n1\n');
});

t.test('the species getter is restored when the only worker that observes has closed', async (t) => {
  const worker = `const species = () => Promise.__lookupGetter__(Symbol.species);
const before = species();
kv.queue('idle-' + queue.name).work(String);
const worker = queue.workflow((job) => job.waitFor('x'));
await queue.result('a');
await worker.close();
console.log(species() === before);`;
  t.equal(await resultInNewProcess(worker), 'true\n1\n');
});

t.test('a handler that begins after its worker has closed leaves the built-in objects alone', async (t) => {
  const worker = `const species = () => Promise.__lookupGetter__(Symbol.species);
const before = species();
const slow = await new Promise((onValidating) => {
  const validate = (value) => new Promise((resolve) => onValidating(async () => {
    await worker.close({ timeoutMs: 0 });
    resolve({ value });
  }));
  const worker = kv.queue(queue.name, { schema: { '~standard': { version: 1, vendor: 'test', validate } } }).work(String);
});
await slow();
await new Promise((resolve) => setImmediate(resolve));
console.log(species() === before);
process.exit();`;
  t.equal(await resultInNewProcess(worker), 'true\n');
});

t.test('a getter of Promise[Symbol.species] that is defined during a job outlasts the worker', async (t) => {
  const worker = `const get = function () { return this; };
const worker = queue.workflow((job) => {
  Object.defineProperty(Promise, Symbol.species, { get });
  return job.waitFor('x');
});
await queue.result('a');
await worker.close();
console.log(Promise.__lookupGetter__(Symbol.species) === get);`;
  t.equal(await resultInNewProcess(worker), 'true\n1\n');
});

t.test('frozen built-in objects are reported if a handler waits twice for a signal', async (t) => {
  const worker = `process.on('warning', ({ message }) => console.log(message));
queue.workflow(async (job) => [await job.waitFor('x'), await job.waitFor('x', { timeoutMs: 0 })].join());`;
  const output = await resultInNewProcess(worker, ['--frozen-intrinsics']);
  t.equal(/'x#2'.*do not freeze/.test(output), tracesPassLosers, output);
});

t.test('the promises of a handler have their usual constructor, and look as usual', async (t) => {
  class Subclass extends Promise<unknown> {}
  const observe = (): unknown[] => {
    const [plain, assigned] = [Promise.resolve(1), Promise.resolve(2)];
    const derived = Subclass.resolve(3).then(Number);
    assigned.constructor = Subclass;
    const copy = Object.create(null, Object.getOwnPropertyDescriptors(plain));
    const objects = [plain, assigned, derived, Object.create(plain), new Proxy(derived, {})];
    return [
      ...objects.map(({ constructor }) => constructor.name),
      Promise.resolve(plain) === plain,
      Object.keys(plain),
      Object.keys(assigned),
      typeof copy.constructor,
      inspect(plain).includes('constructor'),
    ];
  };
  t.strictSame(await resultOf(await start(t, observe)), observe());
});

t.test('a promise that other code has awaited is not kept alive', async (t) => {
  const worker = `const io = () => new Promise((resolve) => setImmediate(resolve));
queue.workflow(async (job) => {
  let page = Promise.resolve([]);
  const reference = new WeakRef(page);
  await io().then(() => page.then(String));
  page = undefined;
  await job.step('ask', io);
  gc();
  const isCollected = reference.deref() === undefined;
  await job.waitFor('x');
  return isCollected;
});`;
  t.equal(await resultInNewProcess(worker, ['--expose-gc']), 'true\n');
});

t.test('a runtime without promise hooks is reported if a handler waits twice for a signal', async (t) => {
  const before = "(await import('node:v8')).default.promiseHooks = undefined;";
  const worker = `process.on('warning', ({ message }) => console.log(message));
queue.workflow(async (job) => [await job.waitFor('x'), await job.waitFor('x', { timeoutMs: 0 })].join());`;
  const output = await resultInNewProcess(worker, [], before);
  t.match(output, tracesPassLosers ? /^[^\n]*'x#2'.*promise hooks.*\n1,\n$/ : /^1,\n$/);
});

t.test('forwarding has the same outcomes in the same order inside and outside of a handler', async (t) => {
  const then = Reflect.get(Promise.prototype, 'then');
  const observe = async (): Promise<unknown[]> => {
    const seen: unknown[] = [];
    const record = (name: string, promise: Promise<unknown>): Promise<unknown> =>
      promise.then(
        (value) => seen.push(`${name} gave ${String(value)}`),
        (error) => seen.push(`${name} threw ${error}`),
      );
    for (const input of [
      () => Promise.resolve(1),
      () => Promise.reject(2),
      () => Promise.resolve(3).then(Number),
    ])
      for (const onRejected of [undefined, () => 4, raise, () => Promise.resolve(5)]) {
        const target = new Promise((resolve) => void record('then()', input().then(resolve, onRejected)));
        void record('the target', target);
        for (let tick = 0; tick < 8; tick++) seen.push(await Promise.resolve(tick));
      }
    return seen;
  };
  const queue = await start(t, observe);
  t.strictSame(await resultOf(queue), await observe());
  t.equal(Reflect.get(Promise.prototype, 'then'), then, 'the method is restored');
});
