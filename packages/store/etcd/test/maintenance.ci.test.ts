/**
 * Tests the maintenance and cluster calls that scripts use (hashes, alarms, defragmentation and members), over gRPC and
 * JSON, on each replica.
 */
import { once } from 'node:events';
import { connect as connectHttp2 } from 'node:http2';
import type { AddressInfo } from 'node:net';
import { freePorts } from '@kvd/processes';
import type { MembersReport } from '@kvd/store-protocol';
import { Etcd3 } from 'etcd3';
import { test } from 'tap';
import { startDaemonCluster } from '../../../../test/support/daemon-cluster.js';
import { until } from '../../../../test/support/kvd-process.js';
import { FakeReplica } from '../../daemon/test/fake-replica.js';
import type { EtcdPorts } from '../src/ports.js';
import { EtcdServer } from '../src/server/etcd-server.js';
import { FRAME_HEADER_BYTES, writeFrameHeader } from '../src/server/grpc-frames.js';
import { HashKVRequest, HashKVResponse } from '../src/services/maintenance-service.js';
import { getText, issueToken, postJson } from './http-client.js';

interface Hash {
  readonly hash: number;
  readonly hash_revision: string;
  readonly compact_revision: string;
  readonly header: { readonly revision: string };
}

function post(port: number, path: string, message: object, token?: string): Promise<unknown> {
  const headers = token === undefined ? {} : { authorization: `Bearer ${token}` };
  return postJson(`http://127.0.0.1:${port}/v3/${path}`, message, headers);
}

/** Calls HashKV over gRPC. npm's etcd3 has this call, but looks it up under the wrong name. */
async function hashByGrpc(port: number, revision: number, token = ''): Promise<unknown> {
  const session = connectHttp2(`http://127.0.0.1:${port}`);
  const stream = session.request({
    ':method': 'POST',
    ':path': '/etcdserverpb.Maintenance/HashKV',
    'content-type': 'application/grpc',
    token,
  });
  let message = '';
  const note = (headers: object): void => {
    if ('grpc-message' in headers) message = decodeURIComponent(String(headers['grpc-message']));
  };
  stream.on('response', note);
  stream.on('trailers', note);
  stream.end(writeFrameHeader(HashKVRequest.encode({ revision }, FRAME_HEADER_BYTES)));
  const parts: Buffer[] = [];
  for await (const part of stream) parts.push(part as Buffer);
  session.close();
  return message === ''
    ? HashKVResponse.decode(Buffer.concat(parts).subarray(FRAME_HEADER_BYTES))
    : { message };
}

test('scripts written for etcd get the responses that they expect from every replica', async (t) => {
  const ports = await freePorts(4);
  const portOf = (id: number): number => ports[id - 1] ?? 0;
  const cluster = await startDaemonCluster(t, {
    replicas: 3,
    flagsOf: (id) => ['--etcd', `127.0.0.1:${portOf(id)}`],
  });
  const kv = await cluster.connect();
  t.teardown(() => kv.close());
  const leader = await cluster.leader();
  const follower = leader === 1 ? 2 : 1;
  const clientOf = (id: number, auth?: { readonly username: string; readonly password: string }): Etcd3 => {
    const etcd = new Etcd3({ hosts: `http://127.0.0.1:${portOf(id)}`, ...(auth && { auth }) });
    t.teardown(() => etcd.close());
    return etcd;
  };
  const hashOf = async (id: number, revision = 0): Promise<Hash> =>
    (await post(portOf(id), 'maintenance/hashkv', { revision })) as Hash;

  await t.test('all replicas have the same hash at a revision, now and later', async (t) => {
    const empty = await hashOf(leader);
    t.match(empty, { hash: Number, hash_revision: '1', compact_revision: '-1', header: { revision: '1' } });
    const known = [empty.hash];
    for (const value of ['1', '2', '3', '4']) {
      const revision = (await kv.put('a', value)).revision + 1;
      // A follower waits for the revision.
      const found = await Promise.all(cluster.ids.map((id) => hashOf(id, revision)));
      t.equal(new Set(found.map(({ hash }) => hash)).size, 1);
      t.ok(found.every(({ hash_revision }) => hash_revision === String(revision)));
      known.push(found[0]?.hash ?? 0);
    }
    t.equal(new Set(known).size, known.length, 'each change changes it');
    await cluster.stop(follower);
    await cluster.restart(follower);
    for (const [i, hash] of known.entries()) t.match(await hashOf(follower, i + 1), { hash });

    const etcd = clientOf(follower);
    const { revision } = (await etcd.put('b').value('1').exec()).header;
    const { hash } = await hashOf(leader, Number(revision));
    const found = { hash, compact_revision: -1, hash_revision: Number(revision) };
    t.match(await hashByGrpc(portOf(follower), Number(revision)), found);
    t.match(await etcd.maintenance.hash(), { hash, header: { revision } });
  });

  await t.test('a revision without a hash is rejected as in etcd', async (t) => {
    await post(portOf(leader), 'kv/compaction', { revision: '3' });
    t.match(await hashOf(leader, 3), { hash: Number, compact_revision: '3' });
    for (const id of [leader, follower]) {
      t.match(await hashOf(id, 1_000), { code: 11, message: /required revision is a future revision/ });
      t.match(await hashOf(id, 2), { code: 11, message: /required revision has been compacted/ });
      t.match(await hashOf(id, -1), { code: 11 });
    }
  });

  await t.test('defragmentation is a no-op, and no alarm is raised', async (t) => {
    for (const id of [leader, follower]) {
      t.strictSame(await post(portOf(id), 'maintenance/defragment', {}), {});
      t.strictSame(Object.keys((await post(portOf(id), 'maintenance/alarm', {})) as object), ['header']);
      const { maintenance } = clientOf(id);
      await maintenance.defragment();
      for (const action of ['Activate', 'Deactivate', 'Get'] as const)
        t.match(await maintenance.alarm({ action, memberID: id, alarm: 'Nospace' }), { alarms: [] }, action);
      const status = await maintenance.status();
      t.match(status, { version: /^3\./, leader: String(leader), header: { member_id: String(id) } });
      const told = (await post(portOf(id), 'maintenance/status', {})) as Record<string, string>;
      for (const field of ['dbSize', 'dbSizeInUse', 'raftIndex', 'raftTerm', 'raftAppliedIndex'])
        t.ok(Number(told[field]) > 0, field);
      t.ok(Number(told.dbSizeQuota) > Number(told.dbSize), 'the quota is what fits on the disk');
      t.match(told, { storageVersion: /^3\./, downgradeInfo: {} });
    }
    const snapshot = { code: 12, message: /kvctl snapshot save FILE/ };
    t.match(await post(portOf(follower), 'maintenance/snapshot', {}), snapshot);
  });

  await t.test('a member can be added only once it is running', async (t) => {
    const { cluster: members } = clientOf(follower);
    const add = (address: string): Promise<unknown> =>
      post(portOf(follower), 'cluster/member/add', { peerURLs: [`http://${address}`] });
    const start = /kvd --id ID --join 127.0.0.1:\d+,.* --listen 127.0.0.1:1 .*kvctl member add ID/;
    t.match(await add('127.0.0.1:1'), { code: 9, message: start });
    await t.rejects(members.memberAdd({ peerURLs: ['http://127.0.0.1:1'] }), { message: start });
    t.match(await add(cluster.address(leader)), { code: 9, message: /Peer URLs already exists/ });

    const id = await cluster.join();
    await until(async () => {
      const report = await getText(`http://${cluster.address(leader)}/v1/members`);
      const { waiting = [] } = JSON.parse(report) as Partial<MembersReport>;
      return waiting.some((each) => each.id === id);
    }, 'the replica to wait');
    t.match(await add('127.0.0.1:1'), { message: new RegExp(`kvctl member add ${id}$`) });
    const url = `http://${cluster.address(id)}`;
    const added = await members.memberAdd({ peerURLs: [url] });
    t.match(added.member, { ID: String(id), peerURLs: [url] });
    t.equal(added.members.length, 4);
    await cluster.waitReady([id]);

    const update = (ID: number, address: string): Promise<unknown> =>
      post(portOf(follower), 'cluster/member/update', { ID, peerURLs: [`http://${address}`] });
    const restart = new RegExp(`start replica ${id} again, .* --advertise 127.0.0.1:1$`);
    t.match(await update(id, '127.0.0.1:1'), { code: 9, message: restart });
    t.match(await update(id, cluster.address(id)), { members: { length: 4 } });
    t.match(await update(99, '127.0.0.1:1'), { code: 5, message: /member not found/ });
  });

  await t.test(
    'with authentication enabled, maintenance and membership changes require an admin',
    async (t) => {
      const admin = await issueToken(cluster.address(leader), 'enable', { name: 'admin' });
      const permissions = { allKeys: ['read', 'write'] };
      const ben = await issueToken(cluster.address(leader), 'create', { name: 'ben', ...permissions }, admin);
      const calls = {
        'maintenance/hash': {},
        'maintenance/hashkv': {},
        'maintenance/defragment': {},
        'maintenance/alarm': { action: 'DEACTIVATE' },
        'cluster/member/add': { peerURLs: [`http://${cluster.address(leader)}`] },
        'cluster/member/update': { ID: leader, peerURLs: [`http://${cluster.address(leader)}`] },
      };
      for (const id of [leader, follower])
        for (const [path, message] of Object.entries(calls)) {
          t.match(await post(portOf(id), path, message), { message: /user name is empty/ }, path);
          t.match(
            await post(portOf(id), path, message, ben),
            { code: 7, message: /permission denied/ },
            path,
          );
          const answer = (await post(portOf(id), path, message, admin)) as { readonly message?: string };
          t.match(answer.message ?? 'already exists', /already exists/, path);
        }
      t.match(
        await post(portOf(follower), 'maintenance/alarm', {}, ben),
        { header: {} },
        'all may list alarms',
      );
      t.match(await hashByGrpc(portOf(follower), 0, ben), { message: 'etcdserver: permission denied' });
      t.match(await hashByGrpc(portOf(follower), 0, admin), { hash: Number });
      const asBen = clientOf(follower, { username: 'ben', password: ben });
      await t.rejects(asBen.maintenance.defragment(), { message: /permission denied/ });
    },
  );
});

test('a replica whose disk is full raises a NOSPACE alarm', async (t) => {
  const full = [1, 3];
  const ports = {
    replica: new FakeReplica(),
    logins: { idOf: () => null },
    certificateIdentityOf: () => ({ token: '', refusal: null }),
    replicaClientOf: () => ({}),
    refusalOf: () => null,
    adminRefusalOf: () => null,
    onAuthenticated: () => undefined,
    checkOrigin: () => true,
    diskBytes: () => 1,
    diskFreeBytes: () => 0,
    membersWithFullDisk: () => full,
  } as unknown as EtcdPorts;
  const etcd = new EtcdServer(ports);
  const { server } = etcd;
  server.listen(0, '127.0.0.1');
  await once(server, 'listening');
  t.teardown(() => etcd.close(0));
  const { port } = server.address() as AddressInfo;
  const alarms = (message: object): Promise<unknown> => post(port, 'maintenance/alarm', message);
  const both = [
    { memberID: '1', alarm: 'NOSPACE' },
    { memberID: '3', alarm: 'NOSPACE' },
  ];
  t.match(await alarms({}), { alarms: both });
  t.match(await alarms({ alarm: 'NOSPACE' }), { alarms: both });
  t.strictSame(Object.keys((await alarms({ alarm: 'CORRUPT' })) as object), ['header']);
  const errors = ['memberID:1 alarm:NOSPACE', 'memberID:3 alarm:NOSPACE'];
  t.match(await post(port, 'maintenance/status', {}), { errors });
  await alarms({ action: 'DEACTIVATE', memberID: '1', alarm: 'NOSPACE' });
  t.match(await alarms({}), { alarms: both }, 'it ends when there is room');
  full.length = 0;
  t.notOk(((await alarms({})) as { readonly alarms?: unknown }).alarms);
});
