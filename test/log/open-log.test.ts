/** The life cycle of logs in one process: opening, events, members, TLS and closing. */
import { once } from 'node:events';
import { mkdirSync, readdirSync, readFileSync, renameSync, rmSync, writeFileSync } from 'node:fs';
import type { IncomingMessage } from 'node:http';
import https from 'node:https';
import { buffer } from 'node:stream/consumers';
import { inspectLog, replayLog, restoreLog } from '@kvd/log-library';
import { test } from 'tap';
import { TestAuthority } from '../security/support/certificates.js';
import { until } from '../support/kvd-process.js';
import { Counter, Counters, freeAddress, PATIENT } from './support/counters.js';

test("a sole voter leads and has every command when it is open, beside the machine's own files", async (t) => {
  const logs = new Counters(t);
  mkdirSync(logs.path('a/state'), { recursive: true });
  writeFileSync(logs.path('a/log'), 'mine');
  for (const [round, listen] of [undefined, undefined, '127.0.0.1:0'].entries()) {
    const machine = new Counter();
    const log = await logs.open('a', { machine, listen, snapshotSlots: 4 });
    const events: unknown[] = [];
    log.on('leadership', (isLeader) => events.push(isLeader)).on('close', () => events.push('close'));
    t.strictSame(
      [log.isLeader, machine.total, log.address === null],
      [true, 10 * round, listen === undefined],
    );
    for (let i = 0; i < 10; i++) await log.submit(1, PATIENT);
    await Promise.all([log.close(), log.close()]);
    t.strictSame(events, [true, false, 'close']);
    await t.rejects(log.submit(1), { code: 'KVD_CLOSED' });
  }
  t.strictSame(readdirSync(logs.path('a')).sort(), ['kvd-log', 'log', 'state']);
  t.equal(readFileSync(logs.path('a/log'), 'utf8'), 'mine');
});

test('after a failure, the error listener can open the same directory and port', async (t) => {
  const logs = new Counters(t);
  const listen = await freeAddress();
  const faulty = Object.assign(new Counter(), {
    apply() {
      throw new Error('a bug');
    },
  });
  const log = await logs.open('a', { listen, machine: faulty });
  const refused = t.rejects(log.submit(7, PATIENT));
  t.match(await once(log, 'error'), [{ name: 'KvdError', message: /a bug/ }]);
  await t.rejects(logs.open('a', { listen, machine: faulty }), {
    message: /a bug/,
    cause: { message: 'a bug' },
  });
  await refused;
  const machine = new Counter();
  await logs.open('a', { listen, machine });
  t.equal(machine.total, 7);
});

for (const part of ['log', 'acknowledged', 'identity.json'])
  test(`the only replica changes nothing when it has lost its ${part}, and its snapshot can be restored`, async (t) => {
    const logs = new Counters(t);
    const listen = part === 'log' ? await freeAddress() : undefined;
    const log = await logs.open('a', { listen });
    await log.submit(7, PATIENT);
    await buffer(await log.backup(PATIENT));
    await log.close();
    const [file, moved] = [logs.path(`a/kvd-log/${part}`), logs.path('moved')];
    renameSync(file, moved);
    await t.rejects(logs.open('a', { listen }), {
      code: 'KVD_STORAGE',
      message: /is damaged.*no other replica; nothing was changed.*replayLog/,
    });

    const replay = await replayLog({ data: logs.path('a'), machine: new Counter(), toIndex: 1 });
    await restoreLog({ from: await replay.backup(), data: logs.path('b') });
    renameSync(moved, file);
    for (const name of ['a', 'b']) {
      const machine = new Counter();
      await logs.open(name, { machine, listen: name === 'a' ? listen : undefined });
      t.equal(machine.total, 7);
    }
  });

test('the files of a quarantined replica can be replayed', async (t) => {
  const logs = new Counters(t);
  const peers = { 1: await freeAddress(), 2: await freeAddress() };
  const both = await Promise.all([logs.open('a', { id: 1, peers }), logs.open('b', { id: 2, peers })]);
  await both[0].submit(7, PATIENT);
  await buffer(await both[0].backup(PATIENT));
  for (const log of both) await log.close();
  rmSync(logs.path('a/kvd-log/log'), { recursive: true });
  await (await logs.open('a', { id: 1, peers })).close();

  const data = logs.path('a/kvd-log/set-aside/1-log-lost');
  t.match(await inspectLog({ data }), { snapshotIndex: 1, recoverable: false });
  const machine = new Counter();
  await replayLog({ data, machine, toIndex: 1 });
  t.equal(machine.total, 7);
});

test('a witness keeps the quorum, and a replica opens without one', async (t) => {
  const logs = new Counters(t);
  const peers = { 1: await freeAddress(), 2: await freeAddress(), 3: `${await freeAddress()}/witness` };
  const unused = new Counter();
  const a = await logs.open('a', { id: 1, peers });
  t.match(await a.status(), { ready: false });
  const b = await logs.open('b', { id: 2, peers });
  await logs.open('c', { id: 3, peers, machine: unused });
  await a.submit(1, PATIENT);
  await b.submit(1, PATIENT);
  await b.transferLeadership(1, PATIENT);
  await a.close();
  t.equal(await b.submit(1, PATIENT), 3);
  t.equal(unused.total, 0);
});

test('with mutual TLS, only holders of a replica certificate take part, and a removed one closes', async (t) => {
  const logs = new Counters(t);
  const ours = new TestAuthority(logs.path('ours'), 'ours');
  const theirs = new TestAuthority(logs.path('theirs'), 'theirs');
  const tlsOf = (issuer: TestAuthority, name: string, hosts = ['127.0.0.1']) => {
    const { cert, key } = issuer.issue({ name, hosts });
    return { tlsCa: ours.ca, tlsCert: cert, tlsKey: key };
  };
  const peers = { 1: await freeAddress(), 2: await freeAddress() };
  const tls = tlsOf(ours, 'replica');
  const a = await logs.open('a', { id: 1, peers, ...tls });
  for (const [name, options, refusal] of [
    ['plain', {}, /plain-refused/],
    ['stranger', tlsOf(theirs, 'stranger'), /peer-refused".*remoteAddress.*certificate/],
    ['elsewhere', tlsOf(ours, 'elsewhere', ['elsewhere.invalid']), /peer-refused".*elsewhere\.invalid/],
  ] as const) {
    const refused = await logs.open(name, { id: 2, peers, ...options });
    await logs.untilLogged('a', refusal);
    t.equal((await a.status()).clusterId, '', name);
    await refused.close();
  }
  const request = https.get(`https://${peers[1]}/log/status`, { ca: readFileSync(ours.ca) });
  const [response] = (await once(request, 'response')) as [IncomingMessage];
  t.equal(response.resume().statusCode, 401);

  const b = await logs.open('b', { id: 2, peers, ...tls });
  await b.submit(1, PATIENT);
  const c = await logs.open('c', { id: 3, join: [peers[1]], listen: await freeAddress(), ...tls });
  await b.addMember(3, PATIENT);
  const events: string[] = [];
  a.on('error', () => events.push('error')).on('close', () => events.push('close'));
  await c.removeMember(1, PATIENT);
  await until(() => events.includes('close'), 'the removed replica to close');
  t.strictSame(events, ['close']);
  t.equal(await c.submit(1, PATIENT), 2);
  await t.rejects(logs.open('a', tls), { code: 'KVD_UNAVAILABLE', message: /was removed/ });
});
