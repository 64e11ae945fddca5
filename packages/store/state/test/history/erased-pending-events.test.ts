/** Revisions that an erasure changes before watchers have received them. */
import { NO_ORIGIN, versionOf } from '@kvd/store-protocol';
import { test } from 'tap';
import { Cluster } from '../auth-cluster.js';
import { bytes, putAll } from '../helpers.js';

test('a revision that loses some events is read from the history, where the others keep their indexes', async (t) => {
  const cluster = await Cluster.start(versionOf('erasure'));
  cluster.state.watchRevisions(true);
  const erase = { type: 'erase', origin: NO_ORIGIN, target: { type: 'key', key: bytes('a') } } as const;
  await cluster.as('root', putAll(['a', 'c', 'b']), putAll(['a']), putAll(['d']), erase);
  const [mixed, erased, other, deletion] = cluster.state.takeRevisions();
  t.same(mixed?.events, []);
  t.same(mixed?.overflowRange, { from: bytes('b'), to: bytes('c\0') });
  t.same([erased?.events, erased?.overflowRange], [[], undefined]);
  t.match(other?.events, [{ type: 'put' }]);
  t.match(deletion?.events, [{ type: 'delete', previous: null }]);
});
