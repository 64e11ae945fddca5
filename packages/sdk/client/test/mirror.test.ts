/** Tests a mirror against a replica that returns small pages and whose watch lags. */
import type { Response } from '@kvd/store-protocol';
import t from 'tap';
import { setUp } from './support/set-up.js';

t.test('sync() finds a new key beyond the first page before the watch has reported it', async (t) => {
  const { cluster, kv } = await setUp(t, 1);
  // The fake replicas return three keys per page.
  for (const key of ['k/1', 'k/2', 'k/3']) await kv.put(key, '');
  const mirror = await kv.mirror({ prefix: 'k/' });
  const { revision } = await kv.put('k/4', 'new');
  const entry = [...cluster.store.values()].find(({ modRevision }) => modRevision === revision);
  if (entry === undefined) throw new Error('the fake cluster has lost a key');
  const note = {
    wallMs: 0,
    session: 0,
    sequence: 0,
    idempotencyKey: new Uint8Array(0),
    principal: '',
    reason: '',
  };
  const revisions = [{ revision, note, events: [{ type: 'put', entry, previous: null }] }] as const;
  const history: Response = { type: 'history', revisions, next: null, revision, compactRevision: 0 };
  cluster.replica(1).misbehave = ({ type }, reply) => {
    if (type !== 'history') return false;
    reply(history);
    return true;
  };
  await mirror.sync();
  t.equal(mirror.get('k/4')?.text(), 'new');
  t.equal(mirror.size, 4);
});
