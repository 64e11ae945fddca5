/** What cluster version 5 adds to the state machine: transactions and slots with many ranges. */
import { deepStrictEqual, strictEqual } from 'node:assert';
import {
  type Command,
  type CommandResult,
  encodeCommand,
  NO_ORIGIN,
  type RangeCompare,
  type TxnOperation,
} from '@kvd/store-protocol';
import { test } from 'tap';
import { CommandTally } from '../../src/kv/delete-ranges.js';
import { DeleteSet } from '../../src/kv/delete-set.js';
import { type KeyRange, MemoryContent, MemoryStore, type RangeReader } from '@kvd/storage';
import { KvState } from '../../src/kv-state.js';
import { putRecord } from '../../src/kv/kv-record.js';
import { initialStateOps, freshState } from '../../src/persistence/state-loader.js';
import { apply, batch, bytes, delRange, flush, keyed, put, randomFrom, run } from '../helpers.js';
import { testSeed } from '../../../../../test/support/random.js';

const MEMBER = { replicaId: 1, incarnation: 'ab'.repeat(16), role: 'voter', address: '127.0.0.1:1' } as const;

class CountingStore extends MemoryStore {
  readers = 0;

  override range(...ranges: readonly KeyRange[]): RangeReader {
    this.readers += 1;
    return super.range(...ranges);
  }
}

/** A state whose cluster version is `level` from slot 2 on. */
async function stateAt(
  level: number,
  bulkDeleteKeysMin = 256,
): Promise<KvState & { readonly reads: CountingStore }> {
  const content = new MemoryContent();
  content.apply(initialStateOps());
  const reads = new CountingStore(content);
  const options = {
    cacheBytes: 0,
    outOfLineBytes: 8,
    spanRevisions: 50,
    versionLayout: 'spans',
    bulkDeleteKeysMin,
  } as const;
  const state = Object.assign(new KvState(reads, freshState(), options), { reads });
  const clusterId = 'cd'.repeat(16);
  const configuration = { clusterId, alpha: 1, replaces: 0, members: [MEMBER], acceptQuorum: 0, level };
  await apply(state, { type: 'configuration', configuration });
  return state;
}

const shelf = (i: number): string => `s${String(i).padStart(3, '0')}/`;
const deletion = (i: number): TxnOperation => {
  return { type: 'delete-range', from: bytes(shelf(i)), to: bytes(`${shelf(i).slice(0, -1)}0`) };
};

function txn(success: readonly TxnOperation[], ranges?: readonly RangeCompare[]): Command {
  return { type: 'txn', origin: NO_ORIGIN, compares: [], ...(ranges && { ranges }), success, failure: [] };
}

const reap = (count: number): Command => txn(Array.from({ length: count }, (_, i) => deletion(i)));

const codeOf = (result: CommandResult | undefined): string =>
  result?.type === 'error' ? result.code : String(result?.type);

test('a transaction deletes 256 ranges at once, in memory and on disk', async (t) => {
  const state = await stateAt(5);
  for (const on of ['a', 'b']) {
    await run(
      state,
      Array.from({ length: 256 }, (_, i) => put(`${shelf(i)}${on}`, on)),
    );
    if (on === 'a') await flush(state);
  }
  await run(state, [put('other', '')]);
  const { revision } = state;
  const [result] = await run(state, [reap(256)]);
  t.match(result, { type: 'txn', revision: revision + 1 });
  const deleted = result?.type === 'txn' ? result.results : [];
  deepStrictEqual(deleted, Array<object>(256).fill({ type: 'deleted', deleted: 2 }));
  t.equal(state.revision, revision + 1, 'in one revision');
  t.equal(state.get(bytes(`${shelf(255)}b`)), null);
  t.ok(state.get(bytes('other')));
});

test('below cluster version 5 a transaction with many ranges is rejected, however it is wrapped', async (t) => {
  const state = await stateAt(4);
  await run(state, [put(`${shelf(0)}a`, '')]);
  const { contentHash } = state;
  const noted = { type: 'noted', principal: 'me', reason: '', command: encodeCommand(reap(5)) } as const;
  const token = 'ef'.repeat(16);
  const wrapped = [reap(5), noted, keyed('k', reap(5)), keyed('l', noted)];
  const asked = wrapped.map(
    (command): Command => ({ type: 'asked', token, command: encodeCommand(command) }),
  );
  const results = await run(state, [...wrapped, ...asked]);
  t.same(new Set(results.map(codeOf)), new Set(['KVD_LEVEL_TOO_LOW']));
  t.equal(state.contentHash, contentHash);
  t.equal(codeOf((await run(state, [reap(4)]))[0]), 'txn');
});

test('the cluster version of a slot determines the range limit of its batch, so an old log gives the old results', async (t) => {
  const many = Array.from({ length: 17 }, () => delRange('x', 'y'));
  const [before, after] = [await stateAt(4), await stateAt(5)];
  t.same((await run(before, many)).map(codeOf), [...Array<string>(16).fill('deleted'), 'KVD_OVERLOADED']);
  t.same((await run(after, many)).map(codeOf), Array<string>(17).fill('deleted'));
  const most = Array.from({ length: 1025 }, () => delRange('x', 'y'));
  t.same((await run(after, most)).map(codeOf).slice(1023), ['deleted', 'KVD_OVERLOADED']);
  // A member at cluster version 4 cannot decode the first command, so its ranges do not count.
  const results = await run(before, [reap(20), delRange('x', 'y')]);
  t.same(results.map(codeOf), ['KVD_LEVEL_TOO_LOW', 'deleted']);
});

test('the ranges of a transaction share combined limits, which 4 deletions and 8 compares cannot reach', async (t) => {
  const keys = new DeleteSet();
  const record = putRecord(bytes('k'), bytes(''), null, {
    revision: 1,
    lease: { id: 0 },
    outOfLineBytes: 512,
  });
  for (let i = 0; i < 100_000; i += 1) keys.add(String(i), record, false);
  const inSlot = { deleted: 0 };
  const [first, ...others] = Array.from({ length: 4 }, () => new CommandTally(inSlot));
  const range = deletion(0) as Extract<TxnOperation, { type: 'delete-range' }>;
  for (let i = 0; i < 4; i += 1) t.equal(first?.addAndCheck(range, keys), null);
  const one = new DeleteSet();
  one.add('k', record);
  t.match(first?.addAndCheck(range, one), { code: 'KVD_TOO_LARGE' });
  inSlot.deleted = 400_000;
  for (const tally of others) for (let i = 0; i < 4; i += 1) t.equal(tally.addAndCheck(range, keys), null);
  t.match(
    new CommandTally(inSlot).addAndCheck(range, one),
    { code: 'KVD_OVERLOADED' },
    '1,600,000 in a slot',
  );

  const state = await stateAt(5);
  const stored = Array.from({ length: 8000 }, (_, i) => put(`k${i}`, ''));
  await run(state, stored);
  await flush(state);
  const compare = {
    from: bytes('k'),
    to: bytes('l'),
    target: 'count',
    comparison: '=',
    number: 8000,
  } as const;
  const compares = (count: number): Command => txn([], Array<RangeCompare>(count).fill(compare));
  t.match((await run(state, [compares(10)]))[0], { succeeded: true });
  t.equal(codeOf((await run(state, [compares(11)]))[0]), 'KVD_TOO_LARGE');
});

test('prefetching stops once a transaction is certain to be rejected', async (t) => {
  const state = await stateAt(5);
  for (const half of [0, 1])
    await run(
      state,
      Array.from({ length: 5001 }, (_, i) => put(`k${half}${i}`, '')),
    );
  await flush(state);
  const compare = { from: bytes('k'), to: bytes('l'), target: 'count', comparison: '>', number: 0 } as const;
  const command = txn([], Array<RangeCompare>(256).fill(compare));
  const { readers } = state.reads;
  const refusal = await new Promise((resolve) => {
    state.prefetch(encodeCommand(command), resolve);
  });
  t.match(refusal, { code: 'KVD_TOO_LARGE' });
  t.equal(state.reads.readers, readers + 1, 'before it is proposed');
  t.equal(codeOf((await run(state, [command]))[0]), 'KVD_TOO_LARGE');
  t.equal(state.reads.readers, readers + 2, 'before it is applied');
});

test('deleting many ranges in bulk or key by key gives the same results and hashes', async (t) => {
  const seed = testSeed();
  t.comment(`seed ${seed}`);
  const random = randomFrom(seed);
  const int = (below: number): number => Math.floor(random() * below);
  const states = [await stateAt(5, 1), await stateAt(5, Number.POSITIVE_INFINITY)];
  const key = (): string => `${shelf(int(40))}${int(12)}`;
  const command = (): Command => {
    const kind = int(4);
    if (kind === 0) return delRange(shelf(int(20)), shelf(20 + int(20)));
    if (kind === 1) return put(key(), 'x'.repeat(int(20)));
    if (kind === 2) {
      const keys = new Set(Array.from({ length: 60 }, key));
      return txn([...keys].map((each) => ({ type: 'put', key: bytes(each), value: bytes('v'), lease: 0 })));
    }
    const shelves = Array.from({ length: 40 }, (_, i) => i).filter(() => random() < 0.5);
    return txn([
      ...shelves.map(deletion),
      { type: 'get', key: bytes(key()) },
      { type: 'put', key: bytes('other'), value: bytes('z'), lease: 0 },
    ]);
  };
  let deleted = 0;
  for (let slot = 0; slot < 150; slot += 1) {
    const value = batch(Array.from({ length: 1 + int(4) }, command));
    const [together, single] = await Promise.all(states.map((state) => apply(state, value)));
    deepStrictEqual(together, single);
    strictEqual(states[0]?.stateHash, states[1]?.stateHash, `slot ${slot}`);
    for (const state of states) if (random() < 0.2) await flush(state);
    for (const result of single ?? [])
      if (result.type === 'txn')
        deleted += result.results.filter((each) => each.type === 'deleted' && each.deleted > 0).length;
  }
  t.ok(deleted > 200, `transactions deleted ${deleted} ranges that had keys`);
});
