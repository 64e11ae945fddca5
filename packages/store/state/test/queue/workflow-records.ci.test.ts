/**
 * Applies random operations and records written by hand to two states, of which one is reloaded again and again. Apply
 * must not throw, the two must stay equal, and the timers must run out of work.
 */
import assert from 'node:assert/strict';
import { encodeAs, op, responseCodec, type TxnOperation } from '@kvd/store-protocol';
import { test } from 'tap';
import { randomFrom } from '../helpers.js';
import { startQueues, waitOf } from './workflow-fixture.js';
import { testSeeds } from '../../../../../test/support/random.js';
import { moveJob } from './move-job.js';

const QUEUES = ['q', 'children'];
const IDS = ['a', 'b', 'c', 'd/é'];
const NAMES = ['x', 'y'];

function randomOperation(random: () => number): TxnOperation {
  const pick = <T>(items: readonly T[]): T => items[Math.floor(random() * items.length)] as T;
  const [queue, id, name] = [pick(QUEUES), pick(IDS), pick(NAMES)];
  const enqueue = () =>
    op.enqueue(pick(QUEUES), null, {
      id: pick(IDS),
      group: pick([undefined, 'g', 'ü']),
      delayMs: pick([0, 0, 20]),
      priority: pick([0, 0, 1]),
    });
  const escaped = id.replace('/', '%2F');
  const kind = pick(['group', 'parent', 'suspended', 'done', 'failed', 'job', 'running']);
  const key = `kvd/queue/${queue}/${pick([`${kind}/${id}`, `${kind}/${id}`, `wait/${escaped}/${name}`, `signal/${escaped}/${name}/0000000000000001`, 'concurrency'])}`;
  const other = { queue: pick(QUEUES), id: pick(IDS) };
  const value = pick([
    JSON.stringify({
      sinceMs: 1,
      untilMs: pick([1, 1e15, null]),
      signal: pick([name, 7]),
      child: pick([other, null, 3]),
    }),
    JSON.stringify({
      ...other,
      name,
      group: pick(['g', '\ud800', '']),
      place: pick([1, 2, 9]),
      perGroup: pick([0, 2]),
      total: pick([-1, 1]),
    }),
    '{"sentMs":1,"data":[}',
    '{"endMs":1',
    '['.repeat(5_000),
    '',
  ]);
  return pick([
    enqueue,
    enqueue,
    () => moveJob(queue, id, pick(['done', 'failed', 'delayed', 'waiting']), { value: pick([undefined, 1]) }),
    () => moveJob(queue, id, 'suspended'),
    () =>
      op.wait(waitOf(id, name, queue), { signal: pick([undefined, name]), timeoutMs: pick([0, 30, 1e6]) }),
    () => op.call(waitOf(id, name, queue), enqueue()),
    () => op.signal(queue, id, name),
    () => op.cancel(queue, id),
    () => op.put(key, value),
    () => op.delete(key),
  ])();
}

test('a reloaded state applies groups, waits and malformed records like one that kept running', async (t) => {
  for (const seed of testSeeds(8)) {
    const random = randomFrom(seed);
    const [running, reloaded] = [await startQueues(2), await startQueues(2)];
    for (let step = 0; step < 150; step += 1) {
      const where = `seed ${seed}, step ${step}`;
      const operations = Array.from({ length: 1 + Math.floor(random() * 3) }, () => randomOperation(random));
      const written = operations.flatMap((each) => ('key' in each ? [String(each.key)] : []));
      if (new Set(written).size < written.length) continue;
      assert.deepEqual(await reloaded.commit(...operations), await running.commit(...operations), where);
      if (random() < 0.3) await reloaded.cluster.reload();
      if (random() < 0.3) assert.equal(await reloaded.advance(25), await running.advance(25), where);
      assert.equal(reloaded.cluster.state.stateHash, running.cluster.state.stateHash, where);
      for (const name of IDS) encodeAs(responseCodec, running.page({ name }));
    }
  }
  t.pass();
});
