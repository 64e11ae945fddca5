/** Snapshots are written and loaded one at a time, and the writing of one can be canceled. */
import { test } from 'tap';
import { MachineError } from '../src/driver/machine-driver.js';
import { SnapshotQueue } from '../src/snapshots/snapshot-queue.js';

test('work begins only when the earlier work has ended, also by failing', async (t) => {
  const queue = new SnapshotQueue(() => t.fail());
  const events: string[] = [];
  const first = queue.run(async () => {
    await new Promise(setImmediate);
    events.push('first');
    throw new Error('disk');
  });
  void queue.run(async () => events.push('second'));
  await t.rejects(first);
  await queue.idle;
  t.strictSame(events, ['first', 'second']);
});

test('a new generation ends the blocks of a snapshot that is being written, but not of one that is being loaded', async (t) => {
  const queue = new SnapshotQueue(() => t.fail());
  async function* blocks() {
    yield* [1, 2, 3];
  }
  const writing = queue.untilCanceled(blocks(), queue.generation);
  const loading = queue.untilCanceled(blocks());
  await Promise.all([writing.next(), loading.next()]);
  queue.generation += 1;
  await t.rejects(writing.next(), /no longer needed/);
  t.equal((await loading.next()).value, 2);
  queue.isClosed = true;
  await t.rejects(loading.next(), /no longer needed/);
});

test('a failure of the machine stops the replica, and one of the disk goes to the log', async (t) => {
  const reported: string[] = [];
  const queue = new SnapshotQueue(({ message }) => reported.push(`replica: ${message}`));
  for (const error of [new MachineError('restore'), new Error('disk')])
    queue.complete(Promise.reject(error), (failure) => reported.push(`log: ${failure?.message}`));
  await new Promise(setImmediate);
  t.strictSame(reported, ['replica: restore', 'log: disk']);
});
