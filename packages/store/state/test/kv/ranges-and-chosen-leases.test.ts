/** The features that cluster version 4 adds to the state machine: range compares, and leases with client-chosen ids. */
import {
  type Command,
  type CommandResult,
  type Comparison,
  type LeasesPage,
  NO_ORIGIN,
  type RangeCompare,
  type TxnOperation,
} from '@kvd/store-protocol';
import type { SnapshotReader } from '@kvd/log-core';
import { test } from 'tap';
import { createMemoryState } from '../../src/memory-state.js';
import type { KvState } from '../../src/kv-state.js';
import { apply, bytes, call, del, delRange, flush, install, put, readSnapshot, run } from '../helpers.js';

const MEMBER = { replicaId: 1, incarnation: 'ab'.repeat(16), role: 'voter', address: '127.0.0.1:1' } as const;
const LONG = 2n ** 62n + 5n;
const LONG_NUMBER = 2 ** 52 + 5;

/** A state with the given cluster version in effect from slot 2 on. */
async function stateAt(level: number): Promise<KvState> {
  const state = createMemoryState();
  const clusterId = 'cd'.repeat(16);
  const configuration = { clusterId, alpha: 1, replaces: 0, members: [MEMBER], acceptQuorum: 0, level };
  await apply(state, { type: 'configuration', configuration });
  return state;
}

function when(...ranges: readonly RangeCompare[]): Command {
  const failure: readonly TxnOperation[] = [{ type: 'get', key: bytes('none') }];
  return { type: 'txn', origin: NO_ORIGIN, compares: [], ranges, success: [], failure };
}

const range = (from: string, to: string) => ({ from: bytes(from), to: bytes(to) });
const count = (from: string, to: string, comparison: Comparison, number: number): RangeCompare => ({
  ...range(from, to),
  target: 'count',
  comparison,
  number,
});

async function holds(state: KvState, ...ranges: readonly RangeCompare[]): Promise<boolean | string> {
  const [result] = await run(state, [when(...ranges)]);
  return result?.type === 'txn' ? result.succeeded : codeOf(result);
}

const codeOf = (result: CommandResult | undefined): string =>
  result?.type === 'error' ? result.code : String(result?.type);

const grant = (id?: bigint): Command => {
  return { type: 'lease-grant', origin: NO_ORIGIN, ttlMs: 5000, ...(id !== undefined && { id }) };
};

function attach(key: string, lease: number): Command {
  const success: readonly TxnOperation[] = [{ type: 'put', key: bytes(key), value: bytes('v'), lease }];
  return { type: 'txn', origin: NO_ORIGIN, compares: [], success, failure: [] };
}

function leasesOf(state: KvState, lease = 0): LeasesPage['leases'] {
  return state.leases({ type: 'leases', timeoutMs: 1, consistency: 'stale', lease, after: 0 }).leases;
}

test('a range compare sees keys on disk, in memory, and written earlier in the batch', async (t) => {
  const state = await stateAt(4);
  await run(state, [put('a1', 'x'), put('a2', 'y'), put('b', 'z')]);
  await flush(state);
  await run(state, [put('a3', 'x'), del('a2')]);
  t.equal(await holds(state, count('a', 'b', '=', 2)), true);
  t.equal(await holds(state, count('a', '', '=', 3)), true, 'without an end');
  t.equal(await holds(state, count('a', 'b', '>', 2)), false);
  const modified = { ...range('a', 'b'), target: 'mod-revision', number: 4 } as const;
  t.equal(await holds(state, { ...modified, comparison: '<' }), false, 'a3 is newer');
  t.equal(await holds(state, { ...modified, to: bytes('a3'), comparison: '<' }), true);
  const valued = { ...range('a', 'b'), target: 'value', value: bytes('x') } as const;
  t.equal(await holds(state, { ...valued, comparison: '=' }), true);
  t.equal(await holds(state, { ...valued, to: bytes('c'), comparison: '=' }), false);
  t.equal(
    await holds(state, { ...valued, ...range('q', 'r'), comparison: '=' }),
    true,
    'no key, no exception',
  );
  t.equal(await holds(state, count('a', 'b', '=', 2), count('b', 'c', '=', 0)), false, 'all must hold');
  const [, , third] = await run(state, [put('a4', 'x'), delRange('a1', 'a4'), when(count('a', 'b', '=', 1))]);
  t.match(third, { type: 'txn', succeeded: true });
});

test('a range compare over more than 10,000 keys is rejected, whether they are in memory or on disk', async (t) => {
  const state = await stateAt(4);
  const many = Array.from({ length: 10_000 }, (_, i) => put(`k${String(i).padStart(5, '0')}`, ''));
  for (const half of [many.slice(5000), many.slice(0, 5000)]) await run(state, half);
  await flush(state);
  t.equal(await holds(state, count('k', 'l', '=', 10_000)), true);
  await run(state, [put('k99999', '')]);
  t.equal(await holds(state, count('k', 'l', '>', 0)), 'KVD_TOO_LARGE', 'one more, in memory');
  t.equal(await holds(state, count('k', 'k99999', '=', 10_000)), true);
  await flush(state);
  t.equal(await holds(state, count('k', 'l', '>', 0)), 'KVD_TOO_LARGE', 'on disk');
  const [, result] = await run(state, [del('k00000'), when(count('k', 'l', '=', 10_000))]);
  t.match(result, { succeeded: true }, 'a deletion before it in the batch makes room');
});

test('a client can choose a lease id, which cannot be granted again while the lease exists', async (t) => {
  const state = await stateAt(4);
  const results = await run(state, [grant(7n), grant(7n), grant(LONG), grant(LONG), grant()]);
  t.same(results.map(codeOf), ['lease', 'KVD_LEASE_EXISTS', 'lease', 'KVD_LEASE_EXISTS', 'lease']);
  t.match(results[2], { lease: LONG_NUMBER });
  await run(state, [attach('a', LONG_NUMBER), attach('b', 7)]);
  t.match(state.get(bytes('a')), { lease: LONG_NUMBER, leaseId: LONG });
  t.notOk('leaseId' in (state.get(bytes('b')) ?? {}));

  // The next slot would assign this id to its first lease.
  const next = (state.appliedThrough + 2) * 2 ** 16;
  await run(state, [grant(BigInt(next))]);
  const [skipped] = await run(state, [grant()]);
  t.match(skipped, { type: 'lease', lease: next + 1 });
  const ids = leasesOf(state).map(({ lease }) => lease);
  t.equal(ids.length, 5);
  t.same(
    ids,
    [...ids].sort((a, b) => a - b),
    'they are listed in order',
  );
});

test('a migrated lease keeps its remaining TTL, and a keep-alive restores the full TTL', async (t) => {
  const state = await stateAt(4);
  await run(state, [{ type: 'lease-grant', origin: NO_ORIGIN, ttlMs: 5000, id: 7n, leftMs: 900 }]);
  t.match(leasesOf(state), [{ lease: 7, ttlMs: 5000, remainingMs: 900 }]);
  await run(state, [{ type: 'lease-keep-alive', lease: 7 }]);
  t.match(leasesOf(state), [{ remainingMs: 5000 }]);
});

test('a reused lease id has only its own keys, also on disk and in a snapshot', async (t) => {
  const state = await stateAt(4);
  const revoke = (lease: number): Command => ({ type: 'lease-revoke', origin: NO_ORIGIN, lease });
  for (const [id, lease] of [
    [7n, 7],
    [LONG, LONG_NUMBER],
  ] as const) {
    await run(state, [grant(id), attach('old', lease), attach('both', lease)]);
    await flush(state);
    await run(state, [revoke(lease), grant(id), attach('both', lease), revoke(lease), grant(id)]);
    await run(state, [attach('both', lease), attach('new', lease)]);
    const keys = () => leasesOf(state, lease)[0]?.keys.map((key) => Buffer.from(key).toString());
    t.same(keys(), ['both', 'new']);
    await flush(state);
    await call<void>((done) => state.reload(done));
    t.same(keys(), ['both', 'new'], 'after a restart');
    await run(state, [revoke(lease)]);
  }
  await run(state, [grant(LONG), attach('a', LONG_NUMBER)]);
  await flush(state);
  const other = await stateAt(4);
  const reader = await call<SnapshotReader>((done) => state.openSnapshot(done));
  await install(other, await readSnapshot(reader), reader.slot);
  t.match(leasesOf(other, LONG_NUMBER), [{ leaseId: LONG, keys: [bytes('a')] }]);
  t.match(other.get(bytes('a')), { leaseId: LONG });
  t.equal(other.contentHash, state.contentHash);
});

test('below cluster version 4, range compares and chosen lease ids are rejected, so that members of an older release agree', async (t) => {
  const state = await stateAt(3);
  const results = await run(state, [grant(7n), when(count('', '', '=', 0)), grant()]);
  t.same(results.map(codeOf), ['KVD_LEVEL_TOO_LOW', 'KVD_LEVEL_TOO_LOW', 'lease']);
});
