/** Tests RangeStream on a follower in a cluster of real replicas. */
import { KEY_BYTES_MAX } from '@kvd/store-protocol';
import { connect } from 'node:http2';
import { test } from 'tap';
import { startDaemonCluster } from '../../../../test/support/daemon-cluster.js';
import { until } from '../../../../test/support/kvd-process.js';
import { RangeRequest, RangeResponse, RangeStreamResponse } from '../src/codec/kv-messages.js';
import type { DraftOf, MessageOf } from '../src/codec/message.js';
import { GrpcCall } from './grpc-client.js';
import { getText } from './http-client.js';
import { base64, enableAuth, revisionOf, startMembers } from './json-cluster.js';

type Request = DraftOf<typeof RangeRequest>;
type Chunk = MessageOf<typeof RangeResponse>;

const RANGE = { path: '/etcdserverpb.KV/Range', request: RangeRequest, response: RangeResponse };
const STREAM = { path: '/etcdserverpb.KV/RangeStream', request: RangeRequest, response: RangeStreamResponse };
const COMPACTED = '11 etcdserver: mvcc: required revision has been compacted';
const under = (prefix: string): Request => ({
  key: Buffer.from(`${prefix}/`),
  range_end: Buffer.from(`${prefix}0`),
});

test('RangeStream', async (t) => {
  const { leader, follower } = await startMembers(t, startDaemonCluster);
  const session = connect(`http://127.0.0.1:${follower.port}`);
  t.teardown(() => session.destroy());

  /** Reads a stream to its end. `afterFirst` runs after the first chunk, while the client is not reading. */
  const stream = async (
    request: Request,
    { token = '', afterFirst = async (): Promise<unknown> => undefined } = {},
  ): Promise<{ chunks: Chunk[]; status: string }> => {
    const call = new GrpcCall(session, STREAM, request, token ? { token } : {});
    const chunks: Chunk[] = [];
    for await (const { range_response: chunk } of call.responses()) {
      chunks.push(chunk as Chunk);
      if (chunks.length === 1) await afterFirst();
    }
    return { chunks, status: call.status };
  };
  const merged = (chunks: readonly Chunk[]): object => ({
    ...chunks.at(-1),
    kvs: chunks.flatMap(({ kvs }) => kvs),
  });
  const range = async (request: Request): Promise<Chunk | undefined> => {
    let response: Chunk | undefined;
    for await (response of new GrpcCall(session, RANGE, request).responses());
    return response;
  };

  const success = Array.from({ length: 100 }, (_, i) => ({
    request_put: { key: base64(`small/${100 + i}`), value: base64(String(i % 7)) },
  }));
  const past = revisionOf(await leader.post('kv/txn', { success }));
  await leader.put('small/100', 'changed');
  await leader.post('kv/deleterange', { key: base64('small/150') });
  const LARGE_KEYS = 8;
  // Two of these values do not fit in a chunk.
  for (let i = 0; i < LARGE_KEYS; i += 1) await leader.put(`large/${10 + i}`, 'x'.repeat(530_000));
  for (const letter of 'abc') await leader.put('longest/'.padEnd(KEY_BYTES_MAX, letter));

  await t.test('the merged chunks equal the response of Range', async (t) => {
    const variants: Request[] = [
      {},
      ...[-1, 1, 10, 11, 30, 98, 99, 100].map((limit) => ({ limit })),
      { key: Buffer.from('small/110\0'), limit: 11 },
      { revision: past },
      { revision: past, limit: 55 },
      { revision: 1 },
      { serializable: true },
      { keys_only: true },
      { count_only: true },
      { sort_order: 1 },
      { sort_target: 3, limit: 20 },
      { key: Buffer.from('small/101'), range_end: Buffer.alloc(0) },
      { key: Buffer.from('z') },
      under('nothing'),
      { ...under('longest'), limit: 1 },
      under('large'),
      { ...under('large'), sort_target: 3 },
    ];
    for (const variant of variants) {
      const request = { ...under('small'), ...variant };
      const expected = await range(request);
      const { chunks, status } = await stream(request);
      const same =
        Buffer.compare(RangeResponse.encode(merged(chunks)), RangeResponse.encode(expected ?? {})) === 0;
      const isBare = chunks.slice(0, -1).every(({ header, more, count }) => !header && !more && count === 0);
      t.strictSame(
        { status, same, isBare },
        { status: '0', same: true, isBare: true },
        JSON.stringify(variant),
      );
    }
    const { chunks } = await stream({ ...under('small'), limit: 35 });
    t.strictSame(
      chunks.map(({ kvs }) => kvs.length),
      [10, 20, 5],
    );
    t.match(chunks.at(-1), { more: true, count: 99 });
    for (const sort_target of [0, 3])
      t.equal(
        (await stream({ ...under('large'), sort_target })).chunks.length,
        LARGE_KEYS,
        'at most 1 MiB each',
      );
  });

  await t.test(
    'every page has the count of its range, wherever it starts, and a sort sees all pages',
    async (t) => {
      const keyAt = (index: number): string => `paged/${String(index).padStart(2, '0')}`;
      for (let index = 11; index >= 0; index -= 1) await leader.put(keyAt(index), 'x'.repeat(300_000));
      const read = (key: string, more: object) =>
        follower.post('kv/range', { key: base64(key), range_end: base64('paged0'), ...more });
      for (const [key, count] of [
        ['paged/', 12],
        [`${keyAt(1)}\0`, 10],
        [keyAt(4), 8],
        [keyAt(9), 3],
        [keyAt(3), 9],
        [keyAt(3), 9],
      ] as const)
        t.match(await read(key, { limit: 2, keys_only: true }), { count: `${count}`, more: true });
      const oldest = await read('paged/', { limit: 2, sort_target: 'CREATE' });
      t.same(
        oldest.kvs?.map(({ key }) => key),
        [base64(keyAt(11)), base64(keyAt(10))],
      );
      t.match(oldest, { count: '12', more: true });
      t.equal((await read('paged/', {})).kvs?.length, 12, 'a response that is sent in pieces');
    },
  );

  await t.test('requests that cannot be streamed are refused', async (t) => {
    const refusals: [Request, string][] = [
      [{ sort_order: 2 }, '12 RangeStream does not support custom sort orders'],
      [{ sort_order: 1, sort_target: 4 }, '12 RangeStream does not support custom sort orders'],
      [{ min_mod_revision: 2 }, '12 RangeStream does not support revision filters'],
      [{ key: Buffer.alloc(0) }, '3 etcdserver: key is not provided'],
      [{ revision: 1e9 }, '11 etcdserver: mvcc: required revision is a future revision'],
    ];
    for (const [variant, status] of refusals)
      t.strictSame(await stream({ ...under('small'), ...variant }), { chunks: [], status });
  });

  await t.test('changes made while the client is slow are not in the stream', async (t) => {
    const before = await range({ ...under('large'), keys_only: true });
    const { chunks } = await stream(under('large'), { afterFirst: () => leader.put('large/99') });
    t.equal(chunks.flatMap(({ kvs }) => kvs).length, LARGE_KEYS);
    t.match(chunks.at(-1), { count: LARGE_KEYS, header: { revision: before?.header?.revision } });
  });

  await t.test(
    'the server applies backpressure instead of reading ahead, so a compaction ends the stream',
    async (t) => {
      const afterFirst = async (): Promise<void> => {
        // Each of these takes longer than the server would need for a page.
        for (let i = 0; i < 2 * LARGE_KEYS; i += 1) await range({ ...under('large'), limit: 1 });
        revisionOf(await follower.post('kv/compaction', { revision: await leader.put('other') }));
      };
      const { chunks, status } = await stream(under('large'), { afterFirst });
      t.equal(status, COMPACTED);
      t.ok(chunks.length <= 4 && chunks.every(({ header }) => header === null), `${chunks.length} chunks`);
      t.strictSame(await stream({ ...under('small'), revision: past }), { chunks: [], status: COMPACTED });
    },
  );

  await t.test('a client that disconnects cancels the call', async () => {
    const call = new GrpcCall(session, STREAM, under('large'));
    for await (const _ of call.responses()) break;
    const labels = 'grpc_method="RangeStream",grpc_service="etcdserverpb.KV",grpc_type="server_stream"';
    await until(async () => {
      const page = await getText(`http://127.0.0.1:${follower.port}/metrics`);
      return page.includes(`grpc_server_handled_total{grpc_code="Canceled",${labels}} 1\n`);
    }, 'the call to be counted as canceled');
  });

  await t.test('read permission on the whole range is required for the duration of the stream', async (t) => {
    const { root, reader: token } = await enableAuth(follower, 'large');
    const DENIED = '7 etcdserver: permission denied';
    t.strictSame(await stream(under('large')), { chunks: [], status: '3 etcdserver: user name is empty' });
    const wider = { ...under('large'), range_end: Buffer.from('z'), limit: 1 };
    t.strictSame(await stream(wider, { token }), { chunks: [], status: DENIED });
    const revision = revisionOf(await follower.post('kv/range', { key: base64('a') }, root));
    t.equal((await stream({ ...under('large'), revision, keys_only: true }, { token })).status, '0');
    const afterFirst = () => follower.post('auth/user/revoke', { name: 'reader', role: 'reader' }, root);
    t.equal((await stream(under('large'), { token, afterFirst })).status, DENIED);
  });
});
