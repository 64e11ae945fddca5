/**
 * The hash of all keys can be recomputed for any past revision, and is equal in all states that applied the same
 * commands.
 */
import type { Command } from '@kvd/store-protocol';
import { test } from 'tap';
import type { KeysHash } from '../../src/kv/keys-hash.js';
import { KvState } from '../../src/kv-state.js';
import { openDirectory } from '@kvd/data-directory';
import { freshState } from '../../src/persistence/state-loader.js';
import { SMALL_CACHE } from '../fresh-store.js';
import { call, del, delRange, flush, kept, put, putAll, randomFrom, run, scratch } from '../helpers.js';
import { testSeed } from '../../../../../test/support/random.js';

const hashOf = (state: KvState, revision: number | null, isWanted = () => true): Promise<KeysHash> =>
  call((done) => state.hashKeys({ revision, isWanted }, done));

test('the hash at a revision is the same when it is current, later on, and in another state', async (t) => {
  const seed = testSeed();
  t.comment(`seed ${seed}`);
  const random = randomFrom(seed);
  const int = (below: number): number => Math.floor(random() * below);
  const states: KvState[] = [];
  for (const spanRevisions of [50, 1_000]) {
    const opened = await openDirectory(scratch(t), {
      replicaId: 1,
      initialCluster: '1=127.0.0.1:1',
      reserve: false,
      state: SMALL_CACHE,
    });
    t.teardown(() => opened.close());
    const { store } = kept(opened.state);
    const options = { cacheBytes: 0, outOfLineBytes: 8, spanRevisions, versionLayout: 'spans' } as const;
    states.push(new KvState(store, freshState(), { ...options, bulkDeleteKeysMin: 12 }));
  }
  const [one, other] = states as [KvState, KvState];
  const key = (): string => `${['a', 'b', 'é', 'ж'][int(4)]}${int(40)}`;
  const command = (): Command => {
    if (random() < 0.02) return delRange(key(), '');
    return random() < 0.2 ? del(key()) : put(key(), 'x'.repeat(int(12)));
  };

  const known = new Map([[0, (await hashOf(one, null)).hash]]);
  for (let slot = 0; slot < 150; slot += 1) {
    const commands = [command()];
    await run(one, commands);
    await run(other, commands);
    if (random() < 0.2) await flush(one);
    if (random() < 0.1) await flush(other);
    known.set(one.revision, (await hashOf(one, null)).hash);
  }
  t.ok(new Set(known.values()).size > 100, 'it changes with the keys');
  /** Flushes first, because data that is not yet on disk would be lost. */
  const reload = async (state: KvState): Promise<void> => {
    await flush(state);
    await call<void>((done) => state.reload(done));
  };
  for (const isReloaded of [false, true])
    for (const state of states) {
      if (isReloaded) await reload(state);
      // A hash from the disk takes a scan of every span, so only every third revision is checked.
      const wanted = new Map([...known].filter(([revision]) => !isReloaded || revision % 3 === 0));
      const found = new Map<number, string>();
      for (const revision of wanted.keys()) found.set(revision, (await hashOf(state, revision)).hash);
      t.strictSame(found, wanted, isReloaded ? 'from the disk' : 'as it was noted');
    }

  await run(other, [put('a1', 'one')]);
  await run(one, [put('a1', 'two')]);
  t.equal(one.revision, other.revision);
  t.not((await hashOf(one, null)).hash, (await hashOf(other, null)).hash, 'it shows another value');
  await t.rejects(hashOf(one, one.revision + 1), { code: 'KVD_FUTURE_REVISION' });

  for (let part = 0; part < 52; part += 1)
    await run(one, [putAll(Array.from({ length: 1_000 }, (_, i) => `many/${part}/${i}`))]);
  const { hash, revision } = await hashOf(one, null);
  await run(one, [put('many/7/7', 'x'), del('many/8/8'), put('a1', 'three')]);
  await reload(one);
  let pages = 0;
  t.equal((await hashOf(one, revision, () => (pages += 1) > 0)).hash, hash);
  t.ok(pages > 1, `${pages} pages`);
  await t.rejects(
    hashOf(one, 1, () => false),
    { code: 'KVD_TIMEOUT' },
  );
});
