/** An erasure removes values from the results that are stored for retries, and the requests are not executed again. */
import {
  type Command,
  type CommandResult,
  decodeResult,
  encodeResult,
  NO_ORIGIN,
  op,
  type Origin,
  type TxnOperation,
  versionOf,
} from '@kvd/store-protocol';
import type { SnapshotReader } from '@kvd/log-core';
import { test } from 'tap';
import { ResultIndex } from '../../src/session/result-index.js';
import { encodeStoredResult } from '../../src/session/stored-result.js';
import { Cluster } from '../auth-cluster.js';
import { bytes, call, flush, keyed, put, readSnapshot, text } from '../helpers.js';

const MARKER = 'a-value-to-be-erased';
const REDACTED = { type: 'error', code: 'KVD_SEQUENCE_FORGOTTEN', message: /^this request was applied/ };

function txn(success: readonly TxnOperation[], origin: Origin = NO_ORIGIN): Command {
  return { type: 'txn', origin, compares: [], success, failure: [] };
}

function erase(prefix: string): Command {
  return { type: 'erase', origin: NO_ORIGIN, target: { type: 'prefix', prefix: bytes(prefix) } };
}

/** Opens a session, and returns a function that makes its origins. */
async function openSession(cluster: Cluster): Promise<(sequence: number, lowest?: number) => Origin> {
  const opened = await cluster.as('root', { type: 'open-session' });
  const session = opened.type === 'session' ? opened.session : 0;
  return (sequence, lowestUnanswered = 1) => ({ session, sequence, lowestUnanswered });
}

/** Flushes, and searches all records on disk. */
async function diskHas(cluster: Cluster, value: string): Promise<boolean> {
  await flush(cluster.state);
  const reader = await call<SnapshotReader>((done) => cluster.state.openSnapshot(done));
  const chunks = await readSnapshot(reader, 1_000_000);
  reader.close();
  return Buffer.concat(chunks).includes(value);
}

const valueOf = (cluster: Cluster, key: string): string =>
  text(cluster.state.get(bytes(key))?.value ?? bytes('absent'));

/** A result as a client receives it. */
const received = (result: CommandResult): CommandResult => decodeResult(encodeResult(result));

const VERSIONS = [versionOf('erasure'), versionOf('stored-idempotency-keys')];

for (const [size, value] of [
  ['small', MARKER],
  ['large', MARKER.repeat(200)],
] as const)
  for (const restarts of [false, true])
    for (const version of VERSIONS)
      test(`version ${version}: a ${size} value that transactions read is erased${restarts ? ' after a restart' : ''}`, async (t) => {
        const cluster = await Cluster.start(version);
        const origin = await openSession(cluster);
        await cluster.as('root', put('patient/1', value), put('patient0', 'other'));
        const reads = [op.get('patient/1'), op.add('runs', 1)];
        // The last two store one result under two keys.
        const inSession = txn(reads, origin(1));
        const requests = [inSession, keyed('a', txn(reads)), keyed('b', inSession), keyed('c', inSession)];
        await cluster.as('root', ...requests);
        const unrelated = txn([op.get('patient0'), op.get('patient/2'), op.add('other-runs', 1)], origin(2));
        const first = await cluster.as('root', unrelated);
        t.ok(await diskHas(cluster, MARKER));
        if (restarts) await cluster.reload();

        await cluster.as('root', erase('patient/'));
        t.notOk(await diskHas(cluster, MARKER));
        await cluster.reload();
        for (const request of requests) t.match(await cluster.as('root', request), REDACTED);
        for (const query of [
          { type: 'outcome', session: origin(1).session, sequence: 1 },
          { type: 'keyed-outcome', idempotencyKey: bytes('a') },
        ] as const)
          t.same(await cluster.as('root', query), { type: 'outcome', outcome: { status: 'answered' } });
        t.equal(valueOf(cluster, 'runs'), '2');
        t.match(await cluster.as('root', keyed('a', put('x', ''))), { code: 'KVD_IDEMPOTENCY_CONFLICT' });
        t.same(received(await cluster.as('root', unrelated)), received(first));
      });

for (const version of VERSIONS)
  test(`version ${version}: a sum is erased with its counter, and not with another`, async (t) => {
    const cluster = await Cluster.start(version);
    const origin = await openSession(cluster);
    // These keys make the stored result too large for a block.
    const many = Array.from({ length: 30 }, (_, i) => op.add(`visits/${'x'.repeat(200)}${i}`, 1));
    const failing = [{ key: bytes('absent'), target: 'exists', exists: true }] as const;
    const requests: Command[] = [
      txn([op.add('visits/1', 5)], origin(1)),
      txn(many, origin(2)),
      keyed('a', txn([op.add('visits/2', 5)])),
      keyed('b', {
        type: 'txn',
        origin: NO_ORIGIN,
        compares: failing,
        success: [],
        failure: [op.add('visits/3', 1)],
      }),
      {
        type: 'guarded',
        origin: origin(3),
        historyFrom: 0,
        authRevision: 0,
        command: {
          type: 'txn',
          origin: NO_ORIGIN,
          compares: [],
          success: [op.add('visits/4', 1)],
          failure: [],
        },
      },
      // A retry with other operations gets the sum of the first attempt.
      keyed('c', txn([op.add('elsewhere', 5)], origin(1))),
    ];
    const results: CommandResult[] = [];
    for (const request of requests) results.push(await cluster.as('root', request));
    await cluster.reload();
    await cluster.as('root', erase('elsewhere'));
    for (const [i, request] of requests.entries()) t.same(await cluster.as('root', request), results[i]);
    await cluster.as('root', erase('visits/'));
    for (const request of requests) t.match(await cluster.as('root', request), REDACTED);
    t.equal(valueOf(cluster, 'visits/1'), 'absent');
    await cluster.reload();
  });

test('a sum from before the upgrade is stored without its key, so any erasure removes it', async (t) => {
  const cluster = await Cluster.start(versionOf('erasure') - 1);
  const origin = await openSession(cluster);
  const request = txn([op.add('visits', 5)], origin(1));
  const result = await cluster.as('root', request);
  const stored = cluster.state.model.sessions.get(origin(1).session)?.results.get(1) as CommandResult;
  t.same(encodeStoredResult(stored), encodeResult(result));
  await cluster.setLevel(versionOf('erasure'));
  await cluster.as('root', erase('elsewhere'));
  t.match(await cluster.as('root', request), REDACTED);
  t.equal(valueOf(cluster, 'visits'), '5');
});

for (const restarts of [false, true])
  test(`a block is rewritten if it has a discarded result${restarts ? ', also after a restart' : ''}`, async (t) => {
    const cluster = await Cluster.start(versionOf('erasure'));
    const origin = await openSession(cluster);
    await cluster.as(
      'root',
      put('patient/1', MARKER),
      txn([op.get('patient/1'), op.put('a', '')], origin(1)),
    );
    await flush(cluster.state);
    // An empty transaction acknowledges the result without storing one, which would rewrite the block.
    await cluster.as('root', txn([], origin(2, 2)));
    if (restarts) await cluster.reload();
    await cluster.as('root', erase('patient/'));
    t.notOk(await diskHas(cluster, MARKER));
    await cluster.reload();
  });

test('the index finds a result without reading the others', async (t) => {
  const index = new ResultIndex<number>();
  let reads = 0;
  for (let i = 0; i < 5_000; i += 1) {
    const results = [{ type: 'added', value: 1n }] as const;
    const stored = {
      type: 'txn',
      revision: i,
      succeeded: true,
      counterKeys: [`key/${i}`],
      get results() {
        reads += 1;
        return results;
      },
    } as const;
    index.add(stored, i);
    if (i === 4_321) index.delete(stored);
  }
  reads = 0;
  const found = index.find([{ from: 'key/4320', to: 'key/4323' }]);
  t.same([...found.values()], [4_320, 4_322]);
  t.equal(reads, 0);
});
