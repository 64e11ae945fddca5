/** Tests batched range deletion (`inParts`) against a fake replica that simulates a large number of keys. */
import { decodeCommand, type Request, type Response } from '@kvd/store-protocol';
import t from 'tap';
import { failure, setUp } from './support/set-up.js';
import type { FakeCluster } from './support/fake-cluster.js';

const keyOf = (n: number): Uint8Array => Buffer.from(`big/${String(n).padStart(7, '0')}`);
const numberOf = (key: Uint8Array): number => Number(Buffer.from(key).toString().slice(4)) || 0;

/**
 * Simulates `keys` keys named big/0000000, …, rejects deletions of more than `keysMax` keys at once, and records the
 * deletions.
 */
function pretend(cluster: FakeCluster, keys: number, keysMax: number, failAt = Number.POSITIVE_INFINITY) {
  const seen = { deletions: [] as number[], refusals: 0 };
  const answer = (request: Request): Response | null => {
    if (request.type === 'scan') {
      const first = numberOf(request.from);
      const count = Math.min(request.limit, 50_000, keys - first);
      const next = first + count < keys ? keyOf(first + count) : null;
      return { type: 'page', entries: [], count, next, revision: 1 };
    }
    const command = request.type === 'mutate' ? decodeCommand(request.command) : null;
    if (command?.type !== 'delete-range') return null;
    const isLast = Buffer.from(command.to).toString() === 'big0';
    const deleted = (isLast ? keys : numberOf(command.to)) - numberOf(command.from);
    if (seen.deletions.length === failAt)
      return { type: 'result', result: { type: 'error', code: 'KVD_BAD_REQUEST', message: 'no more' } };
    if (deleted > keysMax) {
      seen.refusals += 1;
      return { type: 'result', result: { type: 'error', code: 'KVD_TOO_LARGE', message: 'in parts' } };
    }
    seen.deletions.push(deleted);
    return { type: 'result', result: { type: 'deleted', revision: 10 + seen.deletions.length, deleted } };
  };
  cluster.replica(1).misbehave = (request, reply) => {
    const response = answer(request);
    if (response !== null) reply(response);
    return response !== null;
  };
  return seen;
}

t.test('a range that fits in one revision is deleted atomically, even with inParts', async (t) => {
  const { cluster, kv } = await setUp(t, 1);
  const seen = pretend(cluster, 100_000, 100_000);
  const onPart = () => t.fail('there are no parts');
  t.same(await kv.delete({ prefix: 'big/' }, { inParts: true, onPart }), { revision: 11, deleted: 100_000 });
  t.same(seen, { deletions: [100_000], refusals: 0 });
});

t.test(
  'a larger range is deleted in batches, without sending a request that is certain to be rejected',
  async (t) => {
    const { cluster, kv } = await setUp(t, 1);
    const seen = pretend(cluster, 100_001, 100_000);
    const told: number[] = [];
    const onPart = ({ deleted }: { deleted: number }) => void told.push(deleted);
    const result = await kv.deleteRange({ prefix: 'big/' }, { inParts: true, onPart });
    t.same(result, { revision: 21, deleted: 100_001 });
    t.same(seen.deletions, [...Array.from({ length: 10 }, () => 10_000), 1]);
    t.equal(seen.refusals, 0);
    t.same(told.slice(0, 2), [10_000, 20_000]);
  },
);

t.test('batches shrink when their keys hold too many bytes for one revision', async (t) => {
  const { cluster, kv } = await setUp(t, 1);
  const seen = pretend(cluster, 300, 64);
  t.match(await kv.deleteRange({ prefix: 'big/' }, { inParts: true }), { deleted: 300 });
  t.ok(Math.max(...seen.deletions) <= 64);
  t.ok(seen.refusals <= 5, `${seen.refusals} refusals until a part was small enough`);
});

t.test('without inParts, a range that is too large is rejected', async (t) => {
  const { cluster, kv } = await setUp(t, 1);
  const seen = pretend(cluster, 100_001, 100_000);
  const error = await failure(kv.deleteRange({ prefix: 'big/' }));
  t.match(error, { code: 'KVD_TOO_LARGE', outcome: 'not-done' });
  t.same(seen, { deletions: [], refusals: 1 });
});

t.test('a failure after some batches reports how many keys were deleted', async (t) => {
  const { cluster, kv } = await setUp(t, 1);
  pretend(cluster, 200_000, 100_000, 2);
  const error = await failure(kv.deleteRange({ prefix: 'big/' }, { inParts: true }));
  t.match(error, { code: 'KVD_BAD_REQUEST', outcome: 'unknown', message: /20000 keys were deleted/ });
});
