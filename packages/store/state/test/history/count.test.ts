/**
 * Counts, which do not read records, agree with scans: at the current revision, at a past revision, and under
 * concurrent writes.
 */
import type { Command, ScanPage, TxnOperation } from '@kvd/store-protocol';
import { test } from 'tap';
import { KvState } from '../../src/kv-state.js';
import { openDirectory } from '@kvd/data-directory';
import { freshState } from '../../src/persistence/state-loader.js';
import { SMALL_CACHE } from '../fresh-store.js';
import {
  bytes,
  call,
  delRange,
  flush,
  kept,
  put,
  randomFrom,
  run,
  scanRequest,
  scratch,
} from '../helpers.js';
import { testSeed } from '../../../../../test/support/random.js';

const PAGE = 7;

interface Total {
  readonly count: number;
  readonly revision: number;
  readonly pages: number;
}

async function total(state: KvState, countOnly: boolean, from: string, to: string, at = 0): Promise<Total> {
  let [count, pages, revision, next] = [0, 0, at, bytes(from) as Uint8Array | null];
  while (next !== null) {
    const request = scanRequest({ from: next, to: bytes(to), countOnly, keysOnly: true, revision });
    const page: ScanPage = await call((done) => state.scan(request, done));
    count += countOnly ? page.count : page.entries.length;
    pages += 1;
    ({ next, revision } = page);
  }
  return { count, revision, pages };
}

test('a count matches the number of keys in a scan, despite concurrent changes', async (t) => {
  const seed = testSeed();
  t.comment(`seed ${seed}`);
  const random = randomFrom(seed);
  const int = (below: number): number => Math.floor(random() * below);
  const directory = scratch(t);
  const opened = await openDirectory(directory, {
    replicaId: 1,
    initialCluster: '1=127.0.0.1:1',
    reserve: false,
    state: SMALL_CACHE,
  });
  t.teardown(() => opened.close());
  const { store } = kept(opened.state);
  const options = { cacheBytes: 0, outOfLineBytes: 8, spanRevisions: 50, versionLayout: 'spans' } as const;
  const state = new KvState(store, freshState(), {
    ...options,
    bulkDeleteKeysMin: 12,
    countPageKeysMax: PAGE,
  });
  const key = (): string => `${['a', 'b', 'é', 'ж', '\u0001'][int(5)]}${int(40)}${['', 'é'][int(2)]}`;
  const command = (): Command => {
    if (random() < 0.01) return delRange(key(), '');
    if (random() < 0.5) return put(key(), 'x'.repeat(int(12)));
    const keys = new Set([key(), key(), key()]);
    const success = [...keys].map((each): TxnOperation => ({ type: 'delete', key: bytes(each) }));
    return {
      type: 'txn',
      origin: { session: 0, sequence: 0, lowestUnanswered: 0 },
      compares: [],
      success,
      failure: [],
    };
  };
  let pagesMax = 0;
  // With an unlucky seed, it takes more slots until a count needs several pages.
  for (let slot = 0; slot < 150 || (pagesMax <= 3 && slot < 1_000); slot += 1) {
    await run(state, Array.from({ length: 1 + int(6) }, command));
    if (random() < 0.2) await flush(state);
    const [from, to] = random() < 0.2 ? ['', ''] : [key(), random() < 0.3 ? '' : key()];
    const at = random() < 0.5 || state.revision === 0 ? 0 : Math.max(1, state.revision - int(60));
    const scanned = await total(state, false, from, to, at);
    const counted = await total(state, true, from, to, at);
    pagesMax = Math.max(pagesMax, counted.pages);
    if (counted.count !== scanned.count || counted.revision !== scanned.revision)
      t.same(counted, scanned, `slot ${slot}, from ${from} to ${to} at ${at}`);
  }
  t.ok(pagesMax > 3, `${pagesMax} pages`);

  // Writes continue between the pages of a count.
  const before = (await total(state, false, '\u0000', '')).count;
  const first = scanRequest({ from: bytes('\u0000'), to: bytes(''), countOnly: true });
  let page: ScanPage = await call((done) => state.scan(first, done));
  let count = page.count;
  while (page.next !== null) {
    await run(state, [put(key(), 'new'), delRange('b', 'c'), put(`b${int(100)}`, '')]);
    const next = { ...first, from: page.next, revision: page.revision };
    page = await call((done) => state.scan(next, done));
    count += page.count;
  }
  t.equal(count, before);
});
