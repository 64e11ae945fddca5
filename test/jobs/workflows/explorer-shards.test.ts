/** The shards of a scope together have each of its schedules (docs/internals/WORKFLOWS.md, "The explorer"). */
import { test } from 'tap';
import { searchSchedules, type Shard } from './support/explorer/search.js';
import type { Choice } from './support/explorer/trial.js';

const CHOICES: readonly Choice[] = [
  { label: 'default' },
  { label: 'fail', deviation: 'failure' },
  { label: 'reorder', deviation: 'order' },
];

async function schedulesOf(shard?: Shard): Promise<string[]> {
  const schedules: string[] = [];
  const search = searchSchedules(
    'four choices',
    { intervention: 0, failure: 2, order: 1, total: 2 },
    async (choose) => {
      schedules.push(Array.from({ length: 4 }, () => choose(CHOICES)).join(''));
      return { violation: undefined, trace: [] };
    },
    shard,
  );
  await Array.fromAsync(search);
  return schedules;
}

test('every schedule with a deviation is in exactly one shard', async (t) => {
  const [, ...whole] = await schedulesOf();
  const shards = await Promise.all([0, 1, 2].map((index) => schedulesOf({ index, count: 3 })));
  t.strictSame(shards.flatMap((schedules) => schedules.slice(1)).sort(), whole.sort());
  t.ok(shards.every(({ length }) => length > 1));
});
