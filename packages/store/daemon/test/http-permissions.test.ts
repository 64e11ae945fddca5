/** Tests that over HTTP a permission error takes precedence over any validation error in the request. */
import { join } from 'node:path';
import { freePorts } from '@kvd/processes';
import { tokenIdOf } from '@kvd/store-protocol';
import { test } from 'tap';
import { startDaemon } from '../src/daemon/daemon.js';
import { optionsOf, ports, untilReady } from './daemons.js';
import { call } from './http-call.js';

/** Invalid requests, and whether a token that may write `app/` receives the validation error. */
const WRONG = [
  ['POST', '/v1/compact', false],
  ['POST', '/v1/members', false],
  ['POST', '/v1/auth', false],
  ['PUT', '/v1/chaos', false],
  ['PUT', '/v1/kv/other?lease=x', false],
  ['DELETE', '/v1/kv?key=other&if_revision=x', false],
  ['POST', '/v1/journals/audit?x', false],
  ['PUT', '/v1/kv/app/1?lease=x', true],
  ['DELETE', '/v1/kv?prefix=', true],
  ['POST', '/v1/queues/mail?attempts=x', true],
  ['PUT', '/v1/schedules/mail/daily', true],
] as const;

test('a token without permission gets 403 for an invalid request, at the leader, a follower and a witness', async (t) => {
  const directory = t.testdir({});
  const found = await freePorts(3);
  const peers = `${found.map((port, i) => `${i + 1}=127.0.0.1:${port}`).join(',')}/witness`;
  const daemons = await Promise.all(
    found.map(async (_, i) => startDaemon(await optionsOf(i + 1, peers, join(directory, `${i}`)), ports)),
  );
  t.teardown(() => Promise.all(daemons.map((daemon) => daemon.stop())));
  for (const daemon of daemons.slice(0, 2)) await untilReady(t, daemon);
  const [admin, writer, reader] = ['kvd_admin', 'kvd_writer', 'kvd_reader'];
  const statusOf = async (
    port: number,
    token: string,
    method: string,
    path: string,
    body: string,
  ): Promise<number> => (await call(port, method, path, body, { Authorization: `Bearer ${token}` })).status;
  for (const change of [
    { enable: { name: 'admin', id: tokenIdOf(admin) } },
    { create: { name: 'writer', id: tokenIdOf(writer), write: ['app/'] } },
    { create: { name: 'reader', id: tokenIdOf(reader), allKeys: ['read'] } },
  ])
    t.equal(await statusOf(found[0] ?? 0, admin, 'POST', '/v1/auth', JSON.stringify(change)), 200);
  for (const port of found) {
    // The response is delayed until this replica has all three tokens.
    await call(port, 'GET', '/v1/auth');
    for (const [method, path, isForWriter] of WRONG) {
      const statuses: number[] = [];
      for (const token of [admin, writer, reader])
        statuses.push(await statusOf(port, token, method, path, method === 'DELETE' ? '' : '{'));
      t.strictSame(statuses, [400, isForWriter ? 400 : 403, 403], `${method} ${path} at ${port}`);
    }
    t.equal(await statusOf(port, reader, 'POST', '/v1/txn', '{'), 400, 'a transaction may only read');
    if (port === found[2]) continue;
    // A bound of 0 cannot be met locally, so a follower forwards the read with its token.
    for (const bound of ['max_staleness_ms=0', 'min_revision=0']) {
      t.equal(await statusOf(port, writer, 'GET', `/v1/kv/app/1?${bound}`, ''), 404, bound);
      t.equal(await statusOf(port, writer, 'GET', `/v1/kv/other?${bound}`, ''), 403, bound);
    }
  }
});
