/** `kv.history()` with `reverse`, on a real replica. */
import { type HistoryOptions, op } from '@kvd/client';
import { test } from 'tap';
import { startCluster } from '../support/cluster.js';

test('the history in reverse has the same whole revisions, newest first', async (t) => {
  const cluster = await startCluster({ replicas: 1 });
  t.teardown(() => cluster.close());
  const kv = await cluster.connect();
  t.teardown(() => kv.close());
  const read = async (options: HistoryOptions): Promise<string[]> => {
    const found: string[] = [];
    for await (const { revision, events } of kv.history(options))
      found.push(`${revision}:${events.map((event) => event.keyText()).join('')}`);
    return found;
  };
  t.same(await read({ reverse: true }), []);

  // Revision 2 takes two pages. Revision 3 takes three, because its events include the previous values.
  const large = kv.txn().then(...['a', 'b', 'c'].map((key) => op.put(key, 'x'.repeat(400_000))));
  await kv.put('a', 'first');
  await large.commit();
  await large.commit();
  await kv.delete('b');

  t.same(await read({}), ['1:a', '2:abc', '3:abc', '4:b']);
  t.same(await read({ limit: 2 }), ['1:a', '2:abc']);
  t.same(await read({ reverse: true }), ['4:b', '3:abc', '2:abc', '1:a']);
  t.same(await read({ reverse: true, limit: 2 }), ['4:b', '3:abc']);
  t.same(await read({ reverse: true, key: 'a', limit: 2 }), ['3:a', '2:a']);
  t.same(await read({ reverse: true, fromRevision: 2 }), ['4:b', '3:abc', '2:abc']);
  t.same(await read({ reverse: true, fromRevision: 5 }), []);
  await t.rejects(read({ reverse: 'yes' as never }), { code: 'KVD_BAD_REQUEST' });

  await kv.compact(2);
  t.same(await read({ reverse: true }), ['4:b', '3:abc']);
  await t.rejects(read({ reverse: true, fromRevision: 2 }), { code: 'KVD_COMPACTED' });
});
