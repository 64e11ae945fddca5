/** The names of queues that are no longer used do not count against a limit. */
import { type Command, JOURNALS_MAX, NO_ORIGIN, op, queuePrefix, versionOf } from '@kvd/store-protocol';
import { test } from 'tap';
import { RELEASE_THRESHOLD } from '../../src/journal/journal-table.js';
import type { KvState } from '../../src/kv-state.js';
import { createMemoryState } from '../../src/memory-state.js';
import { setClusterVersion } from '../cluster-version.js';
import { call, delRange, flush, randomFrom, run, scanAll, text } from '../helpers.js';

const VERSION = versionOf('reusable-names');

function enqueue(...queues: readonly string[]): Command {
  const success = queues.map((queue) => op.enqueue(queue, null));
  return { type: 'txn', origin: NO_ORIGIN, compares: [], success, failure: [] };
}

const deleteQueue = (name: string): Command => delRange(`kvd/queue/${name}/`, `kvd/queue/${name}0`);

async function restart(state: KvState): Promise<void> {
  await flush(state);
  await call<void>((done) => state.reload(done));
}

test('an upgrade frees the names that were used up before it, and no number is repeated', async (t) => {
  const state = createMemoryState();
  await setClusterVersion(state, VERSION - 1);
  await run(state, [enqueue('busy', 'drained', 'drained', 'drained'), deleteQueue('drained')]);
  for (let i = 2; i < JOURNALS_MAX; i += 1)
    state.model.journals.recordAllocated(queuePrefix(`old-${i}`), 1, { owner: '' }, 0);
  t.match(await run(state, [enqueue('new')]), [{ code: 'KVD_OVERLOADED' }]);
  await setClusterVersion(state, VERSION);
  t.match(await run(state, [enqueue('new', 'busy', 'drained')]), [{ type: 'txn' }]);
  const keys = (await scanAll(state)).map(({ key }) => text(key));
  const positions = keys.flatMap((key) => /(\w+)\/ready\/0*(\d+)/.exec(key)?.slice(1).join(' ') ?? []);
  t.same(positions, ['busy 1', 'busy 2', 'drained 4', 'new 4']);
});

test('replicas release the same names whether or not they restart', async (t) => {
  const steady = createMemoryState();
  const restarting = createMemoryState();
  for (const state of [steady, restarting]) {
    await setClusterVersion(state, VERSION);
    // Retention policies are the cheapest names that stay in use.
    for (let i = 0; i < RELEASE_THRESHOLD - 4; i += 1)
      state.model.journals.setRetention(`kvd/journal/${i}/`, { keepEntries: 1, keepMs: 0 }, { owner: '' }, 0);
  }
  const random = randomFrom(1);
  const sizes: number[] = [];
  for (let step = 1; step <= 200; step += 1) {
    const name = `ä${Math.floor(random() * 8)}`;
    const command = random() < 0.5 ? enqueue(name) : deleteQueue(name);
    for (const state of [steady, restarting]) await run(state, [command]);
    if (step % 40 === 0) await restart(restarting);
    if (steady.contentHash !== restarting.contentHash)
      return void t.fail(`the states differ after step ${step}`);
    sizes.push(restarting.model.journals.size);
  }
  t.equal(restarting.model.journals.size, steady.model.journals.size, 'released records are gone from disk');
  t.ok(
    sizes.some((size, i) => size < (sizes[i - 1] ?? 0)),
    'names were released',
  );
});
