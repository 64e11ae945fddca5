/** Tests the ordering between reads and writes. The test settles their promises manually. */
import { EventEmitter } from 'node:events';
import t from 'tap';
import { OperationOrder } from '../src/operation-order.js';

/** An operation that logs when it starts, and completes when the test triggers it. */
function operation(log: string[], name: string) {
  const outcome = new EventEmitter();
  const run = (): Promise<string> => {
    log.push(name);
    return new Promise((resolve, reject) => {
      outcome.once('end', () => resolve(name));
      outcome.once('fail', () => reject(new Error(name)));
    });
  };
  return { run, end: () => outcome.emit('end'), fail: () => outcome.emit('fail') };
}

/** Resolves once all runnable operations have advanced. */
const turn = () => new Promise<void>((resolve) => setImmediate(resolve));

t.test('a write waits for earlier reads and not for later ones', async (t) => {
  const order = new OperationOrder();
  const log: string[] = [];
  const [before, write, after] = ['before', 'write', 'after'].map((name) => operation(log, name));
  if (!before || !write || !after) return;
  const first = order.read(before.run);
  const second = order.write(write.run);
  const third = order.read(after.run);
  t.same(log, ['before', 'after'], 'reads begin at once');
  before.end();
  await first;
  await turn();
  t.same(log, ['before', 'after', 'write']);
  after.end();
  write.end();
  t.same(await Promise.all([second, third]), ['write', 'after']);
});

t.test('without earlier reads a write begins at once, and a read always does', async (t) => {
  const order = new OperationOrder();
  const log: string[] = [];
  const [write, read] = ['write', 'read'].map((name) => operation(log, name));
  if (!write || !read) return;
  const writing = order.write(write.run);
  const reading = order.read(read.run);
  await turn();
  t.same(log, ['write', 'read']);
  write.end();
  read.end();
  await Promise.all([writing, reading]);
});

t.test('a failed read unblocks the writes, and the order of responses does not matter', async (t) => {
  const order = new OperationOrder();
  const log: string[] = [];
  const [r1, w1, r2, w2] = ['r1', 'w1', 'r2', 'w2'].map((name) => operation(log, name));
  if (!r1 || !w1 || !r2 || !w2) return;
  const reads = [order.read(r1.run)];
  const writes = [order.write(w1.run)];
  reads.push(order.read(r2.run));
  writes.push(order.write(w2.run));
  r2.end();
  await reads[1];
  await turn();
  t.same(log, ['r1', 'r2'], 'both writes are behind r1');
  r1.fail();
  await t.rejects(Promise.resolve(reads[0]), { message: 'r1' });
  await turn();
  t.same(log, ['r1', 'r2', 'w1', 'w2'], 'in their order');
  w1.end();
  w2.fail();
  await writes[0];
  await t.rejects(Promise.resolve(writes[1]), { message: 'w2' });
});

t.test('idle() resolves when every operation has ended', async (t) => {
  const order = new OperationOrder();
  await order.idle();
  const log: string[] = [];
  const [read, write] = ['read', 'write'].map((name) => operation(log, name));
  if (!read || !write) return;
  const both = Promise.allSettled([order.read(read.run), order.write(write.run)]);
  let isIdle = false;
  const idle = order.idle().then(() => {
    isIdle = true;
  });
  read.fail();
  await turn();
  t.notOk(isIdle);
  write.end();
  await idle;
  await both;
});
