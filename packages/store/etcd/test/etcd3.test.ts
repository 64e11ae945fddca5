/** Tests three real replicas with npm's etcd3, the usual etcd client for Node.js, together with kvd's own client. */
import { startDaemonCluster } from '../../../../test/support/daemon-cluster.js';
import { KvdProcess, until } from '../../../../test/support/kvd-process.js';
import { connect as connectHttp2 } from 'node:http2';
import { freePorts } from '@kvd/processes';
import { Etcd3 } from 'etcd3';
import { test } from 'tap';
import { PutRequest } from '../src/codec/kv-messages.js';
import { postJson, send } from './http-client.js';

test('applications written for etcd run on kvd, and their data is visible to all clients', async (t) => {
  const etcdPorts = await freePorts(3);
  const cluster = await startDaemonCluster(t, {
    replicas: 3,
    flagsOf: (id) => ['--etcd', `127.0.0.1:${etcdPorts[id - 1]}`],
  });
  const etcd = new Etcd3({ hosts: etcdPorts.map((port) => `http://127.0.0.1:${port}`) });
  t.teardown(() => etcd.close());
  const kv = await cluster.connect();
  t.teardown(() => kv.close());

  await t.test(
    'a new cluster is at revision 1, as in etcd, and a key has its revisions, version and lease',
    async (t) => {
      t.match(await etcd.getAll().exec(), { header: { revision: '1' }, count: '0' });
      t.match(await etcd.put('a').value('1').exec(), { header: { revision: '2' } });
      const { kvs } = await etcd.get('a').exec();
      t.match(kvs, [{ create_revision: '2', mod_revision: '2', version: '1', lease: '0' }]);
    },
  );

  await t.test(
    'writes through the etcd API are readable through the native API, and vice versa',
    async (t) => {
      t.equal((await kv.get('a'))?.text(), '1');
      await kv.put('b', 'from kvd');
      t.equal(await etcd.get('b').string(), 'from kvd');
      t.equal(await etcd.get('nothing'), null);
    },
  );

  await t.test('each operation of a transaction sees the effects of the preceding ones', async (t) => {
    const done = await etcd
      .if('a', 'Value', '==', '1')
      .and('nothing', 'Create', '==', 0)
      .then(etcd.get('a'), etcd.put('a').value('2'), etcd.get('a'), etcd.delete().key('b'))
      .else(etcd.get('a'))
      .commit();
    const values = done.responses.map(({ response_range: range }) =>
      range?.kvs.map(({ value }) => String(value)),
    );
    t.strictSame([done.succeeded, values[0], values[2]], [true, ['1'], ['2']]);
    const deletion = done.responses[3]?.response_delete_range;
    t.match(deletion, { deleted: '1' });
    const refused = await etcd
      .if('a', 'Value', '==', '1')
      .then(etcd.delete().all())
      .else(etcd.get('a'))
      .commit();
    t.match(refused, {
      succeeded: false,
      responses: [{ response_range: { kvs: [{ value: Buffer.from('2') }] } }],
    });
  });

  await t.test('each page of a read at a past revision reports how many keys remain', async (t) => {
    for (let i = 10; i < 35; i += 1) await etcd.put(`left/${i}`).value('1');
    const { header } = await etcd.get('left/34').exec();
    await etcd.delete().key('left/30');
    await etcd.put('left/99').value('later');
    const pages: string[] = [];
    for (let key = 'left/'; key !== '';) {
      const range = { key: Buffer.from(key), range_end: Buffer.from('left0'), revision: header.revision };
      const { kvs, count, more } = await etcd.kv.range({ ...range, limit: 10 });
      pages.push(`${kvs.length} of ${count}`);
      key = more ? `${String(kvs.at(-1)?.key)}\0` : '';
    }
    t.strictSame(pages, ['10 of 25', '10 of 15', '5 of 5']);
  });

  await t.test('a watcher receives changes from its requested start revision onward', async (t) => {
    const watch = await etcd.watch().prefix('w').startRevision('2').create();
    t.teardown(() => watch.cancel());
    const told: string[] = [];
    const end = new Promise<void>((resolve) => {
      watch.on('put', ({ key, value }) => void told.push(`${String(key)}=${String(value)}`));
      watch.on('delete', ({ key }) => {
        told.push(`no ${String(key)}`);
        resolve();
      });
    });
    await kv.put('w1', 'x');
    await etcd.put('w2').value('y');
    await etcd.delete().key('w1');
    await end;
    t.strictSame(told, ['w1=x', 'w2=y', 'no w1']);
  });

  await t.test(
    'a watch from a past revision gets several revisions in one response, on every replica',
    async (t) => {
      for (const port of etcdPorts) {
        const url = `http://127.0.0.1:${port}/v3`;
        const key = Buffer.from('earlier').toString('base64');
        const { header } = (await postJson(`${url}/kv/put`, { key, value: 'MQ==' })) as {
          readonly header: { readonly revision: string };
        };
        await postJson(`${url}/kv/put`, { key, value: 'Mg==' });
        const body = await send(`${url}/watch`, { create_request: { key, start_revision: header.revision } });
        let told = '';
        for await (const part of body) {
          told += Buffer.from(part as Uint8Array).toString();
          if (told.includes('"events"') && told.endsWith('\n')) break;
        }
        const { result } = JSON.parse(told.trim().split('\n')[1] ?? '') as { readonly result: object };
        t.match(result, { events: [{ kv: { value: 'MQ==' } }, { kv: { value: 'Mg==' } }] });
      }
    },
  );

  await t.test('revoking a lease deletes its keys, and a lock has only one holder', async (t) => {
    // The client may keep a timer, and thus the process, alive for this long after the lease has ended.
    const seconds = 10;
    const lease = etcd.lease(seconds);
    await lease.put('leased').value('x').exec();
    t.equal((await kv.get('leased'))?.lease, Number(await lease.grant()));
    await lease.revoke();
    t.equal(await etcd.get('leased'), null);
    await t.rejects(etcd.put('leased').value('x').lease('999').exec(), {
      message: /requested lease not found/,
    });
    const lock = etcd.lock('lock').ttl(seconds);
    await lock.acquire();
    await t.rejects(etcd.lock('lock').ttl(seconds).acquire());
    await lock.release();
  });

  await t.test('the JSON gateway is served on the same port', async (t) => {
    const post = (path: string, message: object): Promise<unknown> =>
      postJson(`http://127.0.0.1:${etcdPorts[1]}${path}`, message);
    const [key, ID] = [Buffer.from('json').toString('base64'), '7587862094925391611'];
    t.match(await post('/v3/lease/grant', { TTL: 60, ID }), { ID, TTL: '60' });
    t.match(await post('/v3/kv/put', { key, value: 'MQ==', lease: ID }), { header: { member_id: '2' } });
    t.match(await post('/v3/kv/range', { key }), { kvs: [{ key, value: 'MQ==', lease: ID }], count: '1' });
    t.match(await post('/v3/lease/keepalive', { ID }), { result: { ID, TTL: '60' } });
    const inner = {
      compare: [{ key, target: 'VERSION', version: 1 }],
      success: [{ requestDeleteRange: { key } }],
    };
    const some = { key, range_end: 'AA==', result: 'GREATER', target: 'CREATE', create_revision: '0' };
    const txn = { compare: [some], success: [{ request_txn: inner }, { requestRange: { key } }] };
    const done = { succeeded: true, responses: [{ response_delete_range: { deleted: '1' } }] };
    t.match(await post('/v3/kv/txn', txn), { succeeded: true, responses: [{ response_txn: done }] });
    t.match(await post('/v3/kv/range', {}), { code: 3, message: 'etcdserver: key is not provided' });
    const notBase64 = { code: 3, message: 'key must be a base64 string' };
    t.match(await post('/v3/kv/put', { key: '/registry/a.b', value: 'MQ==' }), notBase64);
    t.match(await post('/v3/maintenance/snapshot', {}), { code: 12, message: /kvctl snapshot save/ });
  });

  await t.test('requests that etcd rejects are rejected before anything is applied', async (t) => {
    const post = (path: string, message: object): Promise<unknown> =>
      postJson(`http://127.0.0.1:${etcdPorts[0]}/v3/${path}`, message);
    const key = Buffer.from('refused').toString('base64');
    const put = { requestPut: { key, value: 'MQ==' } };
    const future = { requestRange: { key, revision: '1000000' } };
    t.match(await post('kv/txn', { success: [put, future] }), { code: 11, message: /future revision/ });
    const without = { requestPut: { key, lease: '-5' } };
    t.match(await post('kv/txn', { success: [without] }), { code: 5, message: /lease not found/ });
    t.match(await post('kv/range', { key, range_end: key, revision: '1000000' }), { code: 11 });
    t.equal(await etcd.get('refused'), null);
    // Deleting an empty range does not count as a second change of a key. The revision stays the same until something
    // changes.
    const [empty, all] = [
      { requestDeleteRange: { key: 'eg==', range_end: 'eg==' } },
      { requestDeleteRange: { key: 'eQ==', range_end: 'ew==' } },
    ];
    const done = await post('kv/txn', { success: [empty, all, { requestRange: { key } }, put] });
    const { header, responses } = done as {
      readonly header: { readonly revision: string };
      readonly responses: readonly {
        readonly response_range?: { readonly header: { readonly revision: string } };
      }[];
    };
    t.equal(responses.length, 4);
    t.equal(Number(responses[2]?.response_range?.header.revision), Number(header.revision) - 1);
    t.match(await post('lease/grant', { TTL: 60 }), { TTL: '60' });
    t.match(await post('lease/timetolive', { ID: '0' }), { TTL: '-1' });
  });

  await t.test('a replica that shuts down drains its clients before it rejects any request', async (t) => {
    const leader = await cluster.leader();
    const session = connectHttp2(`http://127.0.0.1:${etcdPorts[leader - 1]}`);
    session.on('error', () => undefined);
    t.teardown(() => session.destroy());
    const message = Buffer.from(PutRequest.encode({ key: Buffer.from('stopped'), value: Buffer.from('x') }));
    const prefix = Buffer.alloc(5);
    prefix.writeUInt32BE(message.length, 1);
    const answers: unknown[] = [];
    const headers = {
      ':method': 'POST',
      ':path': '/etcdserverpb.KV/Put',
      'content-type': 'application/grpc',
    };
    let begin: () => void = () => undefined;
    const begun = new Promise<void>((resolve) => (begin = resolve));
    const put = (): void => {
      if (session.closed || session.destroyed) return;
      const stream = session.request(headers);
      const note = (answer: object): void => {
        if ('grpc-status' in answer) answers.push(answer['grpc-status']);
        begin();
      };
      stream.on('response', note);
      stream.on('trailers', note);
      stream.on('error', () => undefined);
      stream.on('close', put);
      stream.resume();
      stream.end(Buffer.concat([prefix, message]));
    };
    for (let i = 0; i < 8; i += 1) put();
    await begun;
    await cluster.stop(leader);
    t.strictSame([...new Set(answers)], ['0']);
    await cluster.start(leader);
    await cluster.waitReady();
  });

  await t.test('a leader change loses no write and applies none twice', async (t) => {
    // Only a process can be killed, so one takes the place of a replica and becomes the leader.
    const leader = (await cluster.leader()) === 1 ? 2 : 1;
    await cluster.stop(leader);
    const kvd = await new KvdProcess(t, cluster.argumentsOf(leader)).ready();
    await until(async () => {
      const current = await cluster.leader();
      if (current === leader) return true;
      const url = `http://127.0.0.1:${etcdPorts[current - 1]}/v3/maintenance/transfer-leadership`;
      await postJson(url, { targetID: leader });
      return false;
    }, 'the process to lead');
    const live = etcdPorts.filter((_, i) => i + 1 !== leader);
    const others = new Etcd3({ hosts: live.map((port) => `http://127.0.0.1:${port}`) });
    t.teardown(() => others.close());
    const before = Number((await others.getAll().exec()).header.revision);
    const puts = Array.from({ length: 40 }, (_, i) => others.put(`p${i}`).value('x').exec());
    await kvd.kill('SIGKILL');
    await Promise.all(puts);
    const { kvs, header } = await others.getAll().prefix('p').exec();
    t.strictSame([kvs.length, Number(header.revision) - before], [40, 40]);
  });
});
