/** A worker leaves its process alone. */
import { execFile } from 'node:child_process';
import { promisify } from 'node:util';
import { transformSync } from 'esbuild';
import t from 'tap';
import { root } from '../../support/cluster.js';
import { send } from './support/signal-races.js';
import { follower, newQueue } from './support/workflow-cluster.js';

/** Defines `changed()`, which lists the properties of the built-in classes that differ from what they were before kvd was loaded. */
const WATCH_BUILT_INS = `const classes = { Promise, Error, Object, Function, Array, Map, Set, Symbol, AbortSignal };
const properties = () => new Map(Object.keys(classes).flatMap((name) => [globalThis[name], globalThis[name].prototype].flatMap((owner, level) =>
  Reflect.ownKeys(owner).map((key) => {
    const { value, get } = Reflect.getOwnPropertyDescriptor(owner, key);
    return [name + ['.', '#'][level] + String(key), get ?? value];
  }))));
const originals = properties();
const changed = () => [...properties()].flatMap(([name, value]) => (originals.has(name) && value === originals.get(name) ? [] : name))
  .concat(Object.getOwnPropertyNames((async () => {})()));`;

/** `worker` is code that starts a worker for `queue`, whose job has the signal x twice. `before` runs before kvd is loaded. */
async function resultInNewProcess(worker: string, flags: string[] = [], before = ''): Promise<unknown> {
  const queue = newQueue();
  await queue.add(null, { id: 'a' });
  await send(queue, 'x', 'x');
  const program = `${before}
${WATCH_BUILT_INS}
const { connect } = await import('@kvd/client');
const kv = await connect({ endpoints: '${follower}', timeoutMs: 60_000 });
const queue = kv.queue('${queue.name}');
${worker}
const result = await queue.result('a', { timeoutMs: 30_000 });
await kv.close();
console.log(JSON.stringify({ result, afterClose: changed() }));`;
  const args = [...flags, '--input-type=module', '--eval', program];
  return JSON.parse((await promisify(execFile)(process.execPath, args, { cwd: `${root}/test` })).stdout);
}
const gives = (...result: unknown[]): unknown => ({ result, afterClose: [] });

/** As in zone.js, its combinators index their argument, and pass ordinary functions to then(). */
const PROMISE_LIBRARY = `globalThis.Promise = class extends Promise {
  static all(inputs) { return super.all(Array.prototype.slice.call(inputs)); }
  static race(inputs) {
    return new this((resolve, reject) => {
      for (let i = 0; i < inputs.length; i++) inputs[i].then((value) => resolve(value), (error) => reject(error));
    });
  }
};`;

const WORKFLOW_WORKER = `queue.workflow(async (job) => {
  const seen = [];
  const loser = async (job) => {
    try {
      seen.push(await job.waitFor('x'));
    } finally {
      seen.push(await job.nonCancelable((job) => job.step('undo', changed)));
    }
  };
  const { value } = await job.race({ winner: async (job) => await job.waitFor('x'), loser });
  const rest = await job.all([(job) => job.waitFor('x'), (job) => Promise.all([job.step('a', () => 3), job.sleep('b', 1).then(() => null)])]);
  return [value, seen, rest, changed()];
}, { alwaysReplay: true });`;

const HOSTS: Record<string, Parameters<typeof resultInNewProcess>> = {
  'in an ordinary process': [WORKFLOW_WORKER],
  'with --frozen-intrinsics': [WORKFLOW_WORKER, ['--frozen-intrinsics']],
  'compiled to ES2016': [
    transformSync(WORKFLOW_WORKER, { target: 'es2016' }).code,
    ['--no-async-stack-traces'],
  ],
  'with a library as Promise': [WORKFLOW_WORKER, [], PROMISE_LIBRARY],
};
for (const [how, host] of Object.entries(HOSTS))
  t.test(`a workflow changes no built-in object, and works ${how}`, async (t) => {
    t.strictSame(await resultInNewProcess(...host), gives(1, [[]], [2, [3, null]], []));
  });

t.test('work() changes no built-in object', async (t) => {
  const worker = `queue.work(async (job) => [changed(), await job.step('a', changed), changed()]);`;
  t.strictSame(await resultInNewProcess(worker), gives([], [], []));
});
