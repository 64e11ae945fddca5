/** Tests fair scheduling of password checks: which senders wait, and which are rejected. */
import { EventEmitter } from 'node:events';
import type { Worker } from 'node:worker_threads';
import { test } from 'tap';
import { networkOf, PasswordQueue, type PasswordClient } from '../src/auth/password-queue.js';
import type { PasswordTask } from '../src/auth/password-thread.js';

/** A fake worker thread that responds when the test triggers it. */
class SlowThread extends EventEmitter {
  readonly taken: string[] = [];
  unref(): void {}
  terminate(): Promise<number> {
    return Promise.resolve(0);
  }
  postMessage({ password }: PasswordTask): void {
    this.taken.push(password);
  }
}

function start(): { readonly queue: PasswordQueue; readonly thread: SlowThread } {
  const thread = new SlowThread();
  return { thread, queue: new PasswordQueue(() => thread as unknown as Worker) };
}

const from = (address: string, connection: object = {}): PasswordClient => ({
  address,
  connection,
  onDisconnect: () => undefined,
});

test('a sender with many password checks waits behind senders with few, and is rejected first', async (t) => {
  const { queue, thread } = start();
  const greedy = from('10.0.0.1');
  const answers = Array.from({ length: 40 }, (_, i) => queue.check(`greedy ${i}`, null, greedy));
  const settled = Promise.allSettled(answers);
  const neighbour = queue.check('neighbour', null, from('10.0.0.1'));
  const other = queue.check('other', null, from('10.0.0.2'));
  for (let i = 0; i < 4; i += 1) thread.emit('message', true);
  t.same(thread.taken, ['greedy 0', 'greedy 1', 'other', 'neighbour', 'greedy 2']);
  t.same([await neighbour, await other], [true, true]);
  for (let i = 0; i < 40; i += 1) thread.emit('message', false);
  const refused = (await settled).flatMap((each) =>
    each.status === 'rejected' ? [each.reason as Error] : [],
  );
  t.equal(refused.length, 9, 'one at work and 32 that wait, two of them from others');
  t.match(refused[0], { code: 'KVD_OVERLOADED' });
});

test('a queued password check is skipped when its client has disconnected', async (t) => {
  const { queue, thread } = start();
  const first = queue.check('first', null, from('10.0.0.1'));
  let hangUp = (): void => undefined;
  const gone = queue.check('gone', null, {
    ...from('10.0.0.2'),
    onDisconnect: (callback) => (hangUp = callback),
  });
  const last = queue.check('last', null, from('10.0.0.3'));
  hangUp();
  thread.emit('message', true);
  thread.emit('message', true);
  await t.rejects(gone, { code: 'KVD_TIMEOUT' });
  t.same([await first, await last, thread.taken], [true, true, ['first', 'last']]);
});

test('password guessing from many different networks does not block a legitimate login', async (t) => {
  const { queue, thread } = start();
  const guess = (i: number): Promise<boolean> =>
    queue.check('wrong', null, from(`2001:db8:0:${i.toString(16)}::${i}`)).catch(() => false);
  const first = Array.from({ length: 33 }, (_, i) => guess(i));
  for (const _ of first) thread.emit('message', false);
  await Promise.all(first);
  for (let i = 0; i < 33; i += 1) void guess(i);
  const honest = queue.check('right', null, from('10.0.0.7'));
  for (let i = 0; i < 33; i += 1) void guess(i);
  for (let i = 0; i < 40 && !thread.taken.includes('right'); i += 1) thread.emit('message', false);
  thread.emit('message', true);
  t.equal(await honest, true);
});

test('IPv6 addresses are grouped by their /64 network', async (t) => {
  t.equal(networkOf('10.0.0.1'), '10.0.0.1');
  t.equal(networkOf('::ffff:10.0.0.1'), '::ffff:10.0.0.1');
  t.equal(networkOf('2001:db8:1:2:3:4:5:6'), '2001:db8:1:2');
  t.equal(networkOf('2001:db8::6'), '2001:db8:0:0');
  t.equal(networkOf('::1'), '0:0:0:0');
});
