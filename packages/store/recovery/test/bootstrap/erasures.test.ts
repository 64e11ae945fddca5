/** Which erasures a restore applies again, and which keys they erase. */
import { type Erasure, versionOf } from '@kvd/store-protocol';
import { test } from 'tap';
import { put } from '../../../state/test/helpers.js';
import { missingErasures } from '../../src/erasure/missing-erasures.js';
import { reapplyErasures, restorePointOf } from '../../src/erasure/reapply-erasures.js';
import { contentOf, erase, follow, HOUR } from '../archive/followed.js';

function erasureOf(prefix: string, revision: number, wallMs: number): Erasure {
  const target = { type: 'prefix', prefix: Buffer.from(prefix) } as const;
  return { id: 1, revision, target, erased: 1, principal: '', reason: '', wallMs, completedMs: null };
}

test('an erasure that the state contains is not repeated, but another one with the same id is applied', async (t) => {
  const followed = await follow(t, versionOf('erasure'));
  const { state } = followed;
  await followed.do(5, HOUR, [put('p/1', 'old'), put('q/1', 'old'), erase('p/'), put('p/1', 'new')]);
  const list = [...state.erasures.list(0, 1), erasureOf('q/', 1_000_000_007, 2 * HOUR)];
  t.match(await reapplyErasures(state, restorePointOf(state, HOUR), [...list, ...list]), {
    applied: 1,
    erasedKeys: 1,
  });
  t.same(await contentOf(state), ['p/1=new']);
  t.match(await reapplyErasures(state, restorePointOf(state, HOUR), list), { applied: 0 });
});

test('a state that is newer than a missing erasure keeps what was written after it', async (t) => {
  const followed = await follow(t, versionOf('erasure'));
  const { state } = followed;
  await followed.do(5, HOUR, [put('p/1', 'old'), put('other', '1'), put('p/2', 'new')]);
  const reapplied = await reapplyErasures(state, restorePointOf(state, HOUR), [erasureOf('p/', 2, HOUR - 1)]);
  t.match(reapplied, { erasedKeys: 1, keptKeys: 1 });
  t.same(await contentOf(state), ['other=1', 'p/2=new']);
});

test('a later erasure of a cluster with lower revisions erases all keys of its target', async (t) => {
  const point = { revision: 900, wallMs: HOUR, erasures: [] };
  t.match(missingErasures(point, [erasureOf('p/', 2, HOUR + 1)]), [
    { erasesBelow: Number.POSITIVE_INFINITY },
  ]);
});

test('of two equal erasures in one millisecond, the second is missing from a state that has the first', async (t) => {
  const [first, second] = [erasureOf('p/', 2, HOUR), erasureOf('p/', 4, HOUR)];
  const missing = missingErasures({ revision: 3, wallMs: HOUR, erasures: [first] }, [second, first]);
  t.same(
    missing.map(({ erasure }) => erasure),
    [second],
  );
});

test('an erasure that keeps a later key is recorded all the same, also among the erasures of the state', async (t) => {
  const followed = await follow(t, versionOf('erasure'));
  const { state } = followed;
  await followed.do(5, HOUR, [put('p/1', 'old'), erase('q/'), put('p/1', 'new'), erase('r/')]);
  const list = [erasureOf('p/', 2, HOUR - 1)];
  await reapplyErasures(state, restorePointOf(state, HOUR), list);
  t.equal(state.model.erasures.dirtySize, 0, 'the record is on disk');
  t.same(await contentOf(state), ['p/1=new']);
  t.same(
    [1, 3].map((revision) => state.model.erasures.isCopyErased('p/1', revision, null)),
    [true, false],
  );
  t.same(
    state.erasures.list(0, 9).map(({ id, revision }) => [id, revision]),
    [
      [1, 2],
      [2, 3],
      [3, 4],
    ],
  );
  t.match(await reapplyErasures(state, restorePointOf(state, HOUR), list), { applied: 0 });
});

test('an erasure that is listed for two clusters is one erasure', async (t) => {
  const list = [
    { ...erasureOf('p/', 2, HOUR), cluster: 'a' },
    { ...erasureOf('p/', 9, HOUR), cluster: 'b' },
  ];
  t.same(missingErasures({ revision: 3, wallMs: HOUR, erasures: [erasureOf('p/', 2, HOUR)] }, list), []);
});

test('removed records are recognized through a chain of restores, but an erasure that a restore missed is not', async (t) => {
  const listOf = (cluster: string, ...revisions: readonly number[]) =>
    revisions.map((revision) => ({ ...erasureOf(`${revision}/`, revision, revision), cluster }));
  // Cluster b was restored from a backup of a at revision 2, without the list. Cluster c was restored from b.
  const list = [...listOf('a', 1, 2, 3), ...listOf('b', 2, 101, 102)];
  const point = {
    clusterId: 'c',
    revision: 200,
    wallMs: HOUR,
    erasures: listOf('c', 102),
    forgottenThrough: 101,
  };
  t.same(
    missingErasures(point, list).map(({ erasure }) => erasure.revision),
    [3],
  );
});
