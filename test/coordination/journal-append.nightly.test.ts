/** Appends to a journal with an idempotency key, or at an expected index. */
import { connect } from '@kvd/client';
import t from 'tap';
import { startCluster } from '../support/cluster.js';

const cluster = await startCluster({ replicas: 1 });
t.teardown(() => cluster.close());
const open = () => connect({ endpoints: cluster.address(1), principal: 'shop', timeoutMs: 60_000 });
const kv = await open();
t.teardown(() => kv.close());

t.test('an id is applied once, also after the writer and the replica have restarted', async (t) => {
  const writer = await open();
  const options = { id: 'request-17', ifLast: 1 };
  const appends = [writer.journal('once').append('a'), writer.journal('once').append('b', options)];
  await writer.close();
  t.same(await Promise.all(appends), [{ index: 1 }, { index: 2 }], 'in order, and close() waits for them');
  await cluster.kill(1);
  await cluster.restart(1);
  const journal = kv.journal('once');
  t.same(await journal.append('b', options), { index: 2 });
  await t.rejects(journal.append('c', options), { code: 'KVD_IDEMPOTENCY_CONFLICT', outcome: 'not-done' });
  const entries: string[] = [];
  for await (const entry of journal.read()) entries.push(`${entry.principal} ${entry.text()}`);
  t.same(entries, ['shop a', 'shop b']);
});

t.test('ifLast admits one of several writers, also when the entries are trimmed', async (t) => {
  const journal = kv.journal('conditional');
  const race = await Promise.allSettled(['a', 'b', 'c'].map((text) => journal.append(text, { ifLast: 0 })));
  t.equal(race.filter(({ status }) => status === 'fulfilled').length, 1);
  await journal.trim({ before: 2 });
  for (const ifLast of [0, 2])
    await t.rejects(journal.append('x', { ifLast, id: 'x' }), {
      code: 'KVD_CONDITION_FALSE',
      outcome: 'not-done',
    });
  t.same(
    await journal.appendAll(['d', 'e'], { ifLast: 1, id: 'x' }),
    { first: 2, last: 3 },
    'a failure leaves its id unused',
  );
  for (const options of [{ ifLast: -1 }, { ifLast: 1.5 }, { id: '' }, { id: 'é'.repeat(129) }])
    await t.rejects(journal.append('x', options), { code: 'KVD_BAD_REQUEST' });
});
