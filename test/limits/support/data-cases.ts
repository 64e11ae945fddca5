/** The cases for the limits of keys, transactions, leases and sessions. */
import { compare, op } from '@kvd/client';
import {
  BAD_REQUEST,
  bound,
  capacity,
  type CasesOfRows,
  check,
  large,
  MIB,
  OVERLOADED,
  testedBy,
  textBound,
  times,
  TOO_LARGE,
} from './cases.js';
import {
  etcdGets,
  INVALID,
  kv,
  largeKeys,
  origin,
  replica,
  smallKeys,
  STATE,
  stateCapacity,
} from './fixture.js';

async function compareRanges(sizes: readonly number[]): Promise<unknown> {
  const ranges = [];
  for (const size of sizes)
    ranges.push({ ...(await smallKeys(size)), target: 'count', comparison: '=', number: size } as const);
  return kv.transact({ compares: [], ranges, success: [], failure: [] });
}

/** Reads `size` bytes in a transaction, from values of at most 512 KiB. */
async function getBytes(size: number, ...writes: ReturnType<typeof op.put>[]): Promise<unknown> {
  const part = MIB / 2;
  await kv.put('part', new Uint8Array(part));
  await kv.put('rest', new Uint8Array(size % part));
  return replica.commit([...times(Math.floor(size / part), () => op.get('part')), op.get('rest'), ...writes]);
}

export const DATA_CASES: CasesOfRows = {
  // Keys and values
  'key size': (max) => [
    textBound(max, TOO_LARGE, (key) => kv.put(key, '')),
    check((t) => t.rejects(kv.put('', '')).then(() => undefined)),
  ],
  'value size': (max) => [
    textBound(max, TOO_LARGE, (value) => kv.put('a', value)),
    bound(max, /^413/, (size) => replica.http('/v1/kv/a', { method: 'PUT', body: new Uint8Array(size) }), {
      far: 4 * max,
    }),
  ],
  'keys that `list()` returns without a `limit`': (max) =>
    bound(max, TOO_LARGE, async (count) => kv.list(await smallKeys(count))),
  'one deletion of a prefix or range, or one erasure': (keys, size) => [
    testedBy(`${STATE}/kv/ranges.ci.test.ts`, 'a range with too many keys is refused'),
    large(
      bound(keys, TOO_LARGE, async (count) => kv.deleteRange(await smallKeys(count, 'doomed', 2 * keys)), {
        far: 2 * keys,
      }),
    ),
    large(
      bound(Math.floor(size / 1e6), TOO_LARGE, async (count) =>
        kv.deleteRange(await largeKeys(count, 'deleted')),
      ),
    ),
    testedBy(`${STATE}/erasure/erase.test.ts`, 'an erasure that is too large has no effect'),
  ],
  'erasure records, until you remove old ones': () =>
    testedBy(`${STATE}/erasure/erasure-records.test.ts`, 'a token that fills the table'),
  'principal (the author of a change)': (max) =>
    textBound(max, INVALID, (principal) => kv.put('a', '', { principal })),
  'reason for a change': (max) => textBound(max, INVALID, (reason) => kv.put('a', '', { reason })),
  'timeout of an operation': (max) =>
    bound(max, BAD_REQUEST, (timeoutMs) => kv.get('a', { timeoutMs }), { far: 2 ** 53 }),

  // Transactions
  'transaction size': (max) =>
    bound(
      max,
      TOO_LARGE,
      (size) => replica.commit(times(64, (i) => op.put(`t${i}`, new Uint8Array(size / 64)))),
      { overhead: 1024 },
    ),
  compares: (onKeys, onRanges) => [
    bound(onKeys, TOO_LARGE, (count) =>
      kv.transact({ compares: times(count, () => compare.exists('a')), success: [], failure: [] }),
    ),
    bound(onRanges, TOO_LARGE, (count) => compareRanges(times(count, () => 1))),
  ],
  'keys in compared ranges': (inOne, inAll) => [
    bound(inOne, TOO_LARGE, (count) => compareRanges([count])),
    bound(
      inAll,
      TOO_LARGE,
      (count) => compareRanges(times(Math.ceil(count / inOne), (i) => Math.min(inOne, count - i * inOne))),
      { far: 2 * inAll },
    ),
  ],
  'operations in a branch': (all, onRanges) => [
    bound(all, TOO_LARGE, (count) => replica.commit(times(count, (i) => op.put(`o${i}`, '')))),
    bound(onRanges, TOO_LARGE, (count) => replica.commit(times(count, (i) => op.deletePrefix(`none/${i}/`)))),
  ],
  'data returned by gets': (readOnly, writing) => [
    bound(readOnly, TOO_LARGE, (size) => getBytes(size), { far: 500 * MIB, overhead: 256 }),
    bound(writing, TOO_LARGE, (size) => getBytes(size, op.put('a', '')), { far: 500 * MIB, overhead: 256 }),
  ],
  'all deletions together': () =>
    testedBy(`${STATE}/kv/many-ranges.test.ts`, 'the ranges of a transaction share combined limits'),
  'operations in a transaction of the etcd API': (inBranch, inAll) => [
    bound(inBranch, /too many operations/, (count) => replica.etcd('txn', { success: etcdGets(count) })),
    bound(
      inAll,
      /too many operations/,
      (count) => {
        const success = times(64, () => ({ request_txn: { failure: etcdGets(inAll / 64 - 1) } }));
        return replica.etcd('txn', { success, failure: etcdGets(count - inAll) });
      },
      { far: 5 * inAll },
    ),
  ],

  // Leases, locks and sessions
  leases: (max) =>
    // The two workers of startState() have a lease each.
    stateCapacity(max - 2, OVERLOADED, () => ({ type: 'lease-grant', origin, ttlMs: 60_000 })),
  'TTL of a key': (max) => bound(max, BAD_REQUEST, (ttlMs) => kv.put('ttl', '', { ttlMs })),
  'TTL of a lease': (min, max) => {
    const grant = (ttlMs: number) =>
      replica.http('/v1/leases', { method: 'POST', body: JSON.stringify({ ttlMs }) });
    return [bound(max, /^400/, grant), bound(-min, /^400/, (negated) => grant(-negated), { far: 0 })];
  },
  'keys attached to one lease': (max) =>
    capacity(max, TOO_LARGE, async () => {
      const { id: lease } = await kv.lease.grant({ ttlMs: 3_600_000 });
      return (numbers) => replica.commit(numbers.map((i) => op.put(`leased/${i}`, '', { lease })));
    }),
  'value of a lock or an election': (max) =>
    textBound(max, TOO_LARGE, async (value) => (await kv.lock.acquire('lock', { value })).release()),
  'sessions (one for each client that writes)': () =>
    testedBy(`${STATE}/session/result-store.ci.test.ts`, 'abandoned sessions neither block new ones'),
  'time that a session outlives a client that was not closed': () =>
    testedBy(`${STATE}/session/sessions.ci.test.ts`, 'a session expires by cluster time and never early'),
  'idempotency keys (the HTTP header `Idempotency-Key`, and the `id` of a journal append)': (max) => [
    textBound(max, INVALID, (id) => kv.journal('ids').append('', { id })),
    bound(max, /^4(00|13)/, (length) =>
      replica.http('/v1/kv/a', { method: 'PUT', headers: { 'Idempotency-Key': 'i'.repeat(length) } }),
    ),
    testedBy(`${STATE}/session/result-store.ci.test.ts`, 'a token that fills its space is refused'),
  ],
  'time that an idempotency key is remembered': () =>
    testedBy(`${STATE}/session/sessions.ci.test.ts`, 'is reusable after its TTL'),
};
