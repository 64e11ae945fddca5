/**
 * Checks behavior observed in etcd 3.7.4 against a follower in a cluster of real replicas. If KVD_TEST_ETCD is the
 * path of an etcd binary, the same checks run against three etcd members.
 */
import { spawn } from 'node:child_process';
import { on, once } from 'node:events';
import { connect as connectHttp2 } from 'node:http2';
import path from 'node:path';
import { freePorts } from '@kvd/processes';
import { type Test, test } from 'tap';
import { WebSocket } from 'ws';
import { startPausableCluster } from '../../../../test/support/daemon-cluster.js';
import { until } from '../../../../test/support/kvd-process.js';
import { RangeRequest, WatchRequest } from '../src/codec/kv-messages.js';
import { FRAME_HEADER_BYTES, writeFrameHeader } from '../src/server/grpc-frames.js';
import { getText, postJson, send } from './http-client.js';

const ETCD = process.env['KVD_TEST_ETCD'];
const onlyKvd = { skip: ETCD === undefined ? false : 'etcd differs here' };
const DENIED = { message: 'etcdserver: permission denied' };
const base64 = (text: string): string => Buffer.from(text).toString('base64');

/** The response fields that these tests inspect. */
interface Json {
  readonly header?: { readonly member_id: string };
  readonly [field: string]: unknown;
}

interface Members {
  readonly ports: readonly number[];
  /** Makes the other members unresponsive to the one at `port`. Returns a function that ends this. */
  freezeOthers(port: number): () => void;
}

async function startThree(t: Test): Promise<Members> {
  const ports = await freePorts(6);
  if (ETCD === undefined) {
    const { links } = await startPausableCluster(t, {
      replicas: 3,
      flagsOf: (id) => ['--etcd', `127.0.0.1:${ports[id - 1]}`],
    });
    const freezeOthers = (): (() => void) => {
      links.pause();
      return () => links.resume();
    };
    return { ports: ports.slice(0, 3), freezeOthers };
  }
  const dir = t.testdir();
  const url = (i: number): string => `http://127.0.0.1:${ports[i]}`;
  const children = [0, 1, 2].map((i) => {
    const flags = {
      name: `m${i}`,
      'data-dir': path.join(dir, `m${i}`),
      'listen-client-urls': url(i),
      'advertise-client-urls': url(i),
      'listen-peer-urls': url(i + 3),
      'initial-advertise-peer-urls': url(i + 3),
      'initial-cluster': [0, 1, 2].map((each) => `m${each}=${url(each + 3)}`).join(),
    };
    const words = Object.entries(flags).map(([name, value]) => `--${name}=${value}`);
    const child = spawn(ETCD, words, { stdio: 'ignore' });
    t.teardown(() => child.kill('SIGKILL'));
    return child;
  });
  const freezeOthers = (port: number): (() => void) => {
    const others = children.filter((_, i) => ports[i] !== port);
    for (const child of others) child.kill('SIGSTOP');
    return () => {
      for (const child of others) child.kill('SIGCONT');
    };
  };
  return { ports: ports.slice(0, 3), freezeOthers };
}

async function postTo(port: number, call: string, body: object, token = ''): Promise<Json> {
  const headers = token ? { authorization: token } : {};
  return (await postJson(`http://127.0.0.1:${port}/v3/${call}`, body, headers)) as Json;
}

test('a follower responds as an etcd follower does', async (t) => {
  const members = await startThree(t);
  let port = 0;
  await until(async () => {
    const all = await Promise.all(
      members.ports.map((each) => postTo(each, 'maintenance/status', {}).catch((): Json => ({}))),
    );
    port = members.ports.find((_, i) => all[i]?.leader !== all[i]?.header?.member_id) ?? 0;
    return all.every(({ leader }) => leader !== undefined);
  }, 'a leader');
  const post = (call: string, body: object, token = ''): Promise<Json> => postTo(port, call, body, token);
  const watch = async (t: Test, key: string): Promise<readonly [WebSocket, () => Promise<Json>]> => {
    const socket = new WebSocket(`ws://127.0.0.1:${port}/v3/watch`);
    t.teardown(() => socket.terminate());
    const messages = on(socket, 'message');
    await once(socket, 'open');
    socket.send(JSON.stringify({ create_request: { key: base64(key) } }));
    return [socket, async () => JSON.parse(String((await messages.next()).value?.[0])) as Json];
  };

  await t.test('a progress request is answered right after a watch is created', async (t) => {
    await post('kv/put', { key: base64('other') });
    const [socket, next] = await watch(t, 'quiet');
    socket.send(JSON.stringify({ progress_request: {} }));
    t.match(await next(), { result: { created: true } });
    // Nothing else would make the replica send a message for this watch for several seconds.
    const late = new Promise((resolve) => setTimeout(resolve, 4_000, 'late').unref());
    t.match(await Promise.race([next(), late]), { result: { watch_id: '-1', header: { revision: '2' } } });
  });

  await t.test('idle connections are kept open longer than load balancers keep them', onlyKvd, async (t) => {
    const { headers } = (await send(`http://127.0.0.1:${port}/version`)).resume();
    t.equal(headers['keep-alive'], 'timeout=75');
  });

  await t.test(
    'a put with ignore_value or ignore_lease keeps the value or lease of an existing key',
    async (t) => {
      const [key, large] = [base64('kept'), base64('x'.repeat(5_000))];
      const { ID } = await post('lease/grant', { TTL: 600 });
      for (const keeps of [{ ignore_value: true }, { ignore_lease: true }])
        t.match(await post('kv/put', { key, ...keeps }), { message: 'etcdserver: key not found' });
      await post('kv/put', { key, value: large });
      t.match(await post('kv/put', { key, lease: ID, ignore_value: true, prev_kv: true }), {
        prev_kv: { value: large },
      });
      t.match(await post('kv/range', { key }), { kvs: [{ value: large, lease: ID, version: '2' }] });
      await post('kv/put', { key, value: base64('new'), ignore_lease: true });
      await post('kv/put', { key, ignore_value: true, ignore_lease: true });
      t.match(await post('kv/range', { key }), { kvs: [{ value: base64('new'), lease: ID, version: '4' }] });
      const success = [
        { request_put: { key: base64('first') } },
        { request_put: { key: base64('none'), ignore_value: true } },
      ];
      t.match(await post('kv/txn', { success }), { message: 'etcdserver: key not found' });
      t.notOk((await post('kv/range', { key: base64('first') })).kvs, 'nothing of the transaction is done');
    },
  );

  await t.test(
    'the differences listed in docs/reference/ETCD.md are rejected with descriptive errors',
    onlyKvd,
    async (t) => {
      const key = base64('nested');
      const nested = (operation: object): object => ({ request_txn: { success: [operation] } });
      const success = [nested({ request_put: { key } }), nested({ request_delete_range: { key } })];
      t.match(await post('kv/txn', { success }), { code: 3, message: /changes a key at most once/ });
      t.match(await post('auth/user/add', { name: 'two words', password: 'p' }), {
        code: 3,
        message: /name/,
      });
      t.match(await post('lease/grant', { TTL: 5, ID: -5 }), { code: 3, message: /from 1 to 2\^63 - 1/ });
      const value = Buffer.alloc(1024 * 1024 + 1).toString('base64');
      t.match(await post('kv/put', { key, value }), { message: 'etcdserver: request is too large' });
    },
  );

  await t.test("/metrics has the names that etcd's dashboards and alerts use", async (t) => {
    const page = await getText(`http://127.0.0.1:${port}/metrics`);
    const labels = 'grpc_method="Put",grpc_service="etcdserverpb.KV",grpc_type="unary"';
    for (const line of [
      'etcd_server_has_leader 1',
      'etcd_server_is_leader 0',
      'etcd_server_leader_changes_seen_total [1-9]',
      'etcd_server_proposals_(committed|applied)_total [1-9]',
      'etcd_server_proposals_failed_total 0',
      'etcd_server_proposals_pending \\d',
      'etcd_server_quota_backend_bytes [1-9]',
      'etcd_mvcc_db_total_size_in_bytes \\d',
      'etcd_mvcc_db_total_size_in_use_in_bytes \\d',
      'etcd_disk_wal_fsync_duration_seconds_bucket{le="8.192"} [1-9]',
      'etcd_disk_backend_commit_duration_seconds_bucket{le="0.001"} \\d',
      'etcd_network_client_grpc_received_bytes_total [1-9]',
      'etcd_network_client_grpc_sent_bytes_total [1-9]',
      'etcd_network_peer_received_bytes_total{From="\\w+"} [1-9]',
      'etcd_network_peer_sent_bytes_total{To="\\w+"} [1-9]',
      `grpc_server_started_total{${labels}} [1-9]`,
      `grpc_server_handled_total{grpc_code="OK",${labels}} [1-9]`,
      `grpc_server_handled_total{grpc_code="InvalidArgument",${labels}} [1-9]`,
      `grpc_server_handled_total{grpc_code="Unavailable",${labels}} 0`,
      'process_resident_memory_bytes [1-9]',
    ])
      t.ok(new RegExp(`^${line}`, 'm').test(page), line);
  });

  await t.test('without a leader, calls that require one fail, and other watches wait', async (t) => {
    const session = connectHttp2(`http://127.0.0.1:${port}`);
    t.teardown(() => session.destroy());
    /** Returns the final status of the call. A watch is left open. */
    const ask = (method: 'KV/Range' | 'Watch/Watch', onData = (): void => undefined): Promise<unknown> => {
      const call = session.request({
        ':method': 'POST',
        ':path': `/etcdserverpb.${method}`,
        'content-type': 'application/grpc',
        te: 'trailers',
        hasleader: 'true',
      });
      const key = Buffer.from('later');
      if (method === 'KV/Range')
        call.end(writeFrameHeader(RangeRequest.encode({ key, serializable: true }, FRAME_HEADER_BYTES)));
      else call.write(writeFrameHeader(WatchRequest.encode({ create_request: { key } }, FRAME_HEADER_BYTES)));
      return new Promise((resolve) => {
        const onHeaders = (headers: Readonly<Record<string, string | undefined>>): void => {
          if (headers['grpc-status'] !== undefined)
            resolve(`${headers['grpc-status']} ${headers['grpc-message'] ?? ''}`);
        };
        call.on('response', onHeaders).on('trailers', onHeaders).on('data', onData);
      });
    };
    const NO_LEADER = '14 etcdserver: no leader';
    t.equal(await ask('KV/Range'), '0 ');
    let isCreated = false;
    const asking = ask('Watch/Watch', () => void (isCreated = true));
    const [, patient] = await watch(t, 'later');
    await patient();
    await until(() => isCreated, 'the watch to begin');

    const thaw = members.freezeOthers(port);
    const frozenMs = performance.now();
    try {
      t.equal(await asking, NO_LEADER);
      t.comment(`the watch ended after ${Math.round(performance.now() - frozenMs)} ms`);
      t.equal(await ask('KV/Range'), NO_LEADER, 'even a read that needs none');
      t.equal(await ask('Watch/Watch'), NO_LEADER);
      const [, newer] = await watch(t, 'later');
      t.match(await newer(), { result: { created: true } }, 'a watch begins without a leader');
      // kvd's native clients are redirected to another replica after 10 s.
      await until(() => performance.now() - frozenMs > 12_000, 'that time to pass');
      thaw();
      await until(async () => (await post('kv/put', { key: base64('later') })).header !== undefined, 'a put');
      for (const next of [patient, newer])
        t.match(await next(), { result: { events: [{ kv: { key: base64('later') } }] } });
    } finally {
      thaw();
    }
  });

  await t.test('users have the same permissions as in etcd', async (t) => {
    t.match(await post('auth/status', {}), { authRevision: '1' });
    for (const name of ['root', 'writer', 'reader', 'nobody'])
      await post('auth/user/add', { name, password: 'p' });
    for (const name of ['root', 'writer', 'reader']) {
      await post('auth/role/add', { name });
      await post('auth/user/grant', { user: name, role: name });
    }
    for (const [name, permType] of [
      ['writer', 'WRITE'],
      ['reader', 'READ'],
    ])
      await post('auth/role/grant', {
        name,
        perm: { permType, key: base64('svc/'), range_end: base64('svc0') },
      });
    t.match(await post('auth/status', {}), { authRevision: '13' }, 'each change counts');
    await post('auth/enable', {});
    const logIn = async (name: string): Promise<string> =>
      String((await post('auth/authenticate', { name, password: 'p' })).token);
    const [root, writer] = [await logIn('root'), await logIn('writer')];
    const told = await Promise.all(members.ports.map((each) => postTo(each, 'auth/status', {})));
    t.match(told, [{ enabled: true }, { enabled: true }, { enabled: true }], 'told without a login');
    t.equal(new Set(told.map(({ authRevision }) => authRevision)).size, 1, 'all members count alike');

    for (const name of ['reader', 'nobody'])
      t.match(await post('lease/grant', { TTL: 60 }, await logIn(name)), { TTL: '60' }, name);
    t.match(await post('lease/grant', { TTL: 60 }), { message: 'etcdserver: user name is empty' });

    const key = base64('svc/a');
    const { ID } = await post('lease/grant', { TTL: 600 }, writer);
    await post('kv/put', { key, lease: ID }, writer);
    await post('kv/put', { key, value: base64('2'), ignore_lease: true }, writer);
    await post('kv/txn', { success: [{ request_put: { key, lease: ID, ignore_value: true } }] }, writer);
    t.match(await post('kv/range', { key }, root), {
      kvs: [{ value: base64('2'), lease: ID, version: '3' }],
    });
    t.match(await post('kv/put', { key, ignore_value: true, prev_kv: true }, writer), DENIED);
    t.match(
      await post('kv/put', { key: base64('none'), ignore_value: true }, writer),
      DENIED,
      'not "key not found"',
    );
    t.match(await post('lease/timetolive', { ID }, writer), { grantedTTL: '600' });
    t.match(await post('lease/timetolive', { ID, keys: true }, writer), DENIED);
    t.match(await post('lease/timetolive', { ID, keys: true }, root), { keys: [key] });
  });
});
