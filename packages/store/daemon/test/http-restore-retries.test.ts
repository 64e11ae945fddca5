/** Tests POST /v1/restore with an Idempotency-Key on a real replica. */
import { test } from 'tap';
import { tokenIdOf } from '@kvd/store-protocol';
import { refuses, type Send, serve } from './one-replica.js';

const KEYED = { 'Idempotency-Key': 'k' };

async function revisionOf(reply: ReturnType<Send>): Promise<number> {
  return ((await reply).json() as { revision: number }).revision;
}

test('a retry gets the original result although the restore would now be planned differently', async (t) => {
  const send = await serve(t);
  await send('POST', '/v1/leases', { ttlMs: 600_000, lease: '7' });
  const situations = [
    { name: 'erased', query: '', change: () => send('POST', '/v1/erase', { key: 'erased/a' }) },
    { name: 'revoked', query: '?lease=7', change: () => send('DELETE', '/v1/leases/7') },
  ];
  for (const { name, query, change } of situations) {
    const revision = await revisionOf(send('PUT', `/v1/kv/${name}/a${query}`, 'old'));
    await send('PUT', `/v1/kv/${name}/a`, 'new');
    const ifUnchangedSince = await revisionOf(send('PUT', `/v1/kv/${name}/b`, 'new'));
    const body = { prefix: `${name}/`, revision, ifUnchangedSince };
    const headers = { 'Idempotency-Key': name };
    const expected = { revision: ifUnchangedSince + 1, put: 1, deleted: 1, same: 0 };
    t.same((await send('POST', '/v1/restore', body, headers)).json(), expected);
    await change();
    t.same((await send('POST', '/v1/restore', body, headers)).json(), expected, name);
    t.equal((await send('GET', `/v1/kv/${name}/a`)).status, 404, 'it is not applied again');
  }
});

test('another restore with the same Idempotency-Key is refused each time', async (t) => {
  const send = await serve(t);
  for (const key of ['a/1', 'a/2', 'a/3']) await send('PUT', `/v1/kv/${key}`, 'x');
  const body = { prefix: 'a/', revision: 2, ifUnchangedSince: 3 };
  t.equal((await send('POST', '/v1/restore', body, KEYED)).status, 200);
  const conflict = { path: '/v1/restore', headers: KEYED, status: 409, code: 'KVD_IDEMPOTENCY_CONFLICT' };
  await refuses(t, send, { ...conflict, body: { ...body, revision: 1 } });
  await refuses(t, send, { ...conflict, body: { ...body, revision: 1 } });
});

test("another token's write with the same Idempotency-Key does not bypass ifUnchangedSince", async (t) => {
  const send = await serve(t);
  await send('PUT', '/v1/kv/a/1', 'old');
  await send('PUT', '/v1/kv/a/1', 'new');
  const [admin, app] = ['a', 'b'].map((letter) => `kvd_${letter.repeat(43)}`) as [string, string];
  const as = (token: string): Record<string, string> => ({ Authorization: `Bearer ${token}` });
  await send('POST', '/v1/auth', { enable: { name: 'admin', id: tokenIdOf(admin) } });
  await send('POST', '/v1/auth', { create: { name: 'app', id: tokenIdOf(app), write: ['a/'] } }, as(admin));
  t.equal((await send('PUT', '/v1/kv/a/2', 'x', { ...as(app), ...KEYED })).status, 200);
  await refuses(t, send, {
    path: '/v1/restore',
    body: { prefix: 'a/', revision: 1, ifUnchangedSince: 2 },
    headers: { ...as(admin), ...KEYED },
    status: 409,
    code: 'KVD_CONDITION_FALSE',
    message: /changed since revision 2: a\/2/,
  });
});
