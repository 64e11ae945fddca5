/** Tests the HTTP endpoints for browsing data on a real replica: folder listings, search and restore. */
/* oxlint-disable unicorn/no-thenable -- the `then` of a transaction in JSON is a list, which nobody awaits */
import { type Test, test } from 'tap';
import { tokenIdOf } from '@kvd/store-protocol';
import type { Reply } from './http-call.js';
import { linesOf, refuses, type Send, serve } from './one-replica.js';

/** Puts the keys, encoded as latin1 (one byte per character). */
async function put(send: Send, ...keys: readonly string[]): Promise<void> {
  for (const key of keys) await send('PUT', `/v1/kv?key=${percent(key)}`, `of ${key}`);
}

const percent = (bytes: string): string =>
  [...Buffer.from(bytes, 'latin1')].map((byte) => `%${byte.toString(16).padStart(2, '0')}`).join('');

/** Returns a folder listing in short form: keys and folders as strings, and the continuation key. */
async function shown(send: Send, query: string): Promise<unknown[]> {
  const reply = await send('GET', `/v1/folders${query}`);
  const text = (fields: Record<string, unknown>, name: string): string | undefined =>
    (fields[name] as string | undefined) ??
    (fields[`${name}Base64`] === undefined
      ? undefined
      : Buffer.from(String(fields[`${name}Base64`]), 'base64').toString('latin1'));
  return linesOf(reply).map((line) => {
    const next = text(line, 'next');
    return text(line, 'folder') ?? text(line, 'key') ?? { next };
  });
}

async function loadMany(t: Test, send: Send, prefix: string, count: number): Promise<void> {
  for (let from = 0; from < count; from += 1_000) {
    const then = Array.from({ length: Math.min(1_000, count - from) }, (_, i) => ({
      put: { key: `${prefix}${String(from + i).padStart(6, '0')}`, value: '1' },
    }));
    t.equal((await send('POST', '/v1/txn', { then })).status, 200);
  }
}

test('a folder listing contains its keys and subfolders', async (t) => {
  const send = await serve(t);
  await put(send, 'a', 'a/', 'a/1', 'a/b/1', 'a/b/2', 'a/b/c/1', 'a/c', 'a0', 'b/1', '/', '//x');
  t.same(await shown(send, ''), ['/', 'a', 'a/', 'a0', 'b/']);
  t.same(await shown(send, '?prefix=a/'), ['a/', 'a/1', 'a/b/', 'a/c']);
  t.same(await shown(send, '?prefix=/'), ['/', '//']);
  t.same(await shown(send, '?prefix=a/b/&delimiter=/'), ['a/b/1', 'a/b/2', 'a/b/c/']);
  t.same(await shown(send, '?prefix=none/'), []);
  t.same(await shown(send, '?prefix=a/&from=a/1&to=a/c'), ['a/1', 'a/b/'], 'a part of it');
  t.same(await shown(send, '?to=a/b/2'), ['/', 'a', 'a/'], 'the end is in a folder');
  t.same(await shown(send, '?prefix=a/&delimiter=b/'), ['a/', 'a/1', 'a/b/', 'a/c'], 'any delimiter');
  const [, entry] = linesOf(await send('GET', '/v1/folders?prefix=a/'));
  t.same(entry, { key: 'a/1', createRevision: 3, modRevision: 3, version: 1 });
  t.equal((await send('GET', '/v1/folders')).headers['kvd-revision'], '11');
  t.equal((await send('HEAD', '/v1/folders')).status, 200);
  const bad = { method: 'GET', status: 400, code: 'KVD_BAD_REQUEST' };
  await refuses(t, send, { ...bad, path: '/v1/folders?delimiter=', message: /the delimiter is empty/ });
  await refuses(t, send, { ...bad, path: '/v1/folders?reverse', message: /unknown query/ });
  await refuses(t, send, { ...bad, path: '/v1/folders?revision=99', code: 'KVD_FUTURE_REVISION' });
  await refuses(t, send, {
    ...bad,
    method: 'POST',
    path: '/v1/folders',
    status: 405,
    code: /ALLOWED/ as never,
  });
});

test('a folder listing is paginated, and names may contain any bytes', async (t) => {
  const send = await serve(t);
  const keys = ['\0/1', '\n/1', '\u00ff/1', '\u00ff\u00ff', '\u00ff\u00ff/\u00ff', '<b>&"/1', 'ä\u0080/x'];
  await put(send, ...keys);
  const all = ['\0/', '\n/', '<b>&"/', 'ä\u0080/', '\u00ff/', '\u00ff\u00ff', '\u00ff\u00ff/'];
  t.same(await shown(send, ''), all);
  t.same(await shown(send, `?delimiter=${percent('\u00ff')}`), [
    '\0/1',
    '\n/1',
    '<b>&"/1',
    'ä\u0080/x',
    '\u00ff',
  ]);
  for (const limit of [1, 2, 6, 7]) {
    const found: unknown[] = [];
    for (let from = '', pages = 0; pages < 8; pages += 1) {
      const page = await shown(send, `?limit=${limit}&from=${percent(from)}`);
      const last = page.at(-1) as string | { next: string };
      found.push(...page.filter((line) => typeof line === 'string'));
      if (typeof last === 'string') break;
      t.equal(page.length, limit + 1);
      from = last.next;
    }
    t.same(found, all, `${limit} at a time`);
  }
});

test('a folder can be listed at a past revision, even if everything in it has changed since', async (t) => {
  const send = await serve(t);
  await loadMany(t, send, 'big/', 3_000);
  await loadMany(t, send, 'mid/x/', 40);
  await put(send, 'z');
  const revision = Number((await send('GET', '/v1/kv')).headers['kvd-revision']);
  await loadMany(t, send, 'big/', 3_000);
  await loadMany(t, send, 'new/', 2_000);
  await send('DELETE', '/v1/kv?prefix=mid/');
  t.same(await shown(send, `?revision=${revision}`), ['big/', 'mid/', 'z']);
  t.same(await shown(send, `?revision=${revision}&prefix=mid/`), ['mid/x/']);
  t.same(await shown(send, ''), ['big/', 'new/', 'z']);
  t.equal((await shown(send, '?prefix=big/')).length, 3_000, 'a folder without folders');
  t.same((await shown(send, '?prefix=big/&limit=2500')).at(-1), { next: 'big/002500' });
});

const present = async (send: Send, prefix: string): Promise<string[]> =>
  linesOf(await send('GET', `/v1/kv?prefix=${prefix}`)).map(
    ({ key, value }) => `${String(key)}=${String(value)}`,
  );
const revisionOf = async (send: Send): Promise<number> =>
  Number((await send('GET', '/v1/kv?limit=1')).headers['kvd-revision']);

test('a deleted folder is restored in one transaction that records a reason', async (t) => {
  const send = await serve(t);
  await put(send, 'a/1', 'a/2', 'a/\u00ff\0', 'b');
  const revision = await revisionOf(send);
  await send('DELETE', '/v1/kv?prefix=a/');
  const plan = linesOf(await send('POST', '/v1/restore', { prefix: 'a/', revision, plan: true }));
  t.match(plan, [
    { type: 'put', key: 'a/1', value: 'of a/1', modRevision: 1, previous: undefined },
    { type: 'put', key: 'a/2' },
    { type: 'put', keyBase64: Buffer.from('a/\u00ff\0', 'latin1').toString('base64') },
    { put: 3, deleted: 0, same: 0, transactions: 1, ifUnchangedSince: revision + 1 },
  ]);
  t.same(await present(send, 'a/'), [], 'a plan changes nothing');
  const done = await send('POST', '/v1/restore', { prefix: 'a/', revision });
  t.same(done.json(), { revision: revision + 2, put: 3, deleted: 0, same: 0 });
  t.equal((await present(send, 'a/')).length, 3);
  const [last] = linesOf(await send('GET', '/v1/history?reverse&limit=1'));
  t.match(last, { revision: revision + 2, reason: `restored as of revision ${revision}` });
  const again = await send('POST', '/v1/restore', { prefix: 'a/', revision });
  t.same(again.json(), { revision: revision + 2, put: 0, deleted: 0, same: 3 }, 'nothing is left to do');
});

test('a restore reverts keys to their past values, unless they were changed after the plan', async (t) => {
  const send = await serve(t);
  await put(send, 'a', 'b', 'c');
  await send('PUT', '/v1/kv/b', 'new');
  await send('PUT', '/v1/kv/d', 'new');
  await send('DELETE', '/v1/kv/c');
  const asked = { prefix: '', revision: 3, ifUnchangedSince: 6 };
  await send('PUT', '/v1/kv/b', 'newer');
  const changed = { path: '/v1/restore', status: 409, code: 'KVD_CONDITION_FALSE' };
  await refuses(t, send, {
    ...changed,
    body: asked,
    message: /^changed since revision 6: b; nothing was done$/,
  });
  t.same(await present(send, ''), ['a=of a', 'b=newer', 'd=new']);
  const headers = { 'Kvd-Reason': 'oops', 'Idempotency-Key': 'k' };
  const body = { ...asked, ifUnchangedSince: 7 };
  for (const attempt of ['first', 'second']) {
    const done = await send('POST', '/v1/restore', body, headers);
    t.same(done.json(), { revision: 8, put: 2, deleted: 1, same: 1 }, attempt);
  }
  t.same(await present(send, ''), ['a=of a', 'b=of b', 'c=of c']);
  t.match(linesOf(await send('GET', '/v1/history?from_revision=8')), [{ reason: 'oops' }]);
  t.match((await send('POST', '/v1/restore', { key: 'b', revision: 4 })).json(), { put: 1, deleted: 0 });
  t.same(await present(send, 'b'), ['b=new']);
  const bad = { path: '/v1/restore', status: 400, code: 'KVD_BAD_REQUEST' };
  await refuses(t, send, { ...bad, body: { revision: 1 }, message: /^prefix: is missing/ });
  await refuses(t, send, { ...bad, body: { prefix: 'a' }, message: /^revision: is missing/ });
  await refuses(t, send, {
    ...bad,
    body: { prefix: 'a', key: 'a', revision: 1 },
    message: /^key: cannot be combined with/,
  });
  await refuses(t, send, { ...bad, body: { prefix: 'a', revision: 1, plan: 1 }, message: /^plan: must be/ });
  await refuses(t, send, {
    ...bad,
    headers,
    body: { prefix: 'a', revision: 1 },
    message: /ifUnchangedSince/,
  });
  await refuses(t, send, { ...bad, body: { prefix: 'a', revision: 99 }, code: 'KVD_FUTURE_REVISION' });
  await refuses(t, send, { ...bad, method: 'GET', status: 405, code: 'KVD_METHOD_NOT_ALLOWED' });
  await send('POST', '/v1/compact', { revision: 5 });
  await refuses(t, send, { ...bad, body: { prefix: 'a', revision: 1 }, status: 410, code: 'KVD_COMPACTED' });
});

test('a key that already matched the target at plan time but was modified later is a conflict', async (t) => {
  const send = await serve(t);
  await put(send, 'a/1', 'a/2', 'b', '\xff');
  const changed = { path: '/v1/restore', status: 409, code: 'KVD_CONDITION_FALSE' };
  const body = { prefix: 'a/', revision: 4, ifUnchangedSince: 4 };
  t.match((await send('POST', '/v1/restore', body)).json(), { put: 0, deleted: 0, same: 2 });
  await send('PUT', '/v1/kv/b', 'new');
  t.match((await send('POST', '/v1/restore', body)).json(), { same: 2 }, 'b is no part of it');
  await send('PUT', '/v1/kv/a/2', 'new');
  await refuses(t, send, { ...changed, body, message: /since revision 4: a\/2; / });
  await send('DELETE', '/v1/kv/a/1');
  await refuses(t, send, { ...changed, body, message: /: a\/2, a\/1; / });
  await put(send, ...[3, 4, 5, 6, 7].map((n) => `a/${n}`));
  await refuses(t, send, { ...changed, body, message: /: a\/2, a\/1, a\/3, a\/4, a\/5 and others; / });
  await put(send, '\xff');
  const bytes = { keyBase64: '/w==', revision: 4, ifUnchangedSince: 4 };
  await refuses(t, send, { ...changed, body: bytes, message: /: base64:\/w==; / });
  t.match((await send('POST', '/v1/restore', { prefix: 'a/', revision: 4 })).json(), { put: 2, deleted: 5 });
});

test('a restored key is reattached to its lease, or is left out if that lease no longer exists', async (t) => {
  const send = await serve(t);
  const grant = async (): Promise<string> =>
    String(((await send('POST', '/v1/leases', { ttlMs: 600_000 })).json() as { lease: string }).lease);
  const [alive, gone] = [await grant(), await grant()];
  await send('PUT', `/v1/kv/a?lease=${alive}`, '1');
  await send('PUT', `/v1/kv/b?lease=${gone}`, '1');
  await send('DELETE', `/v1/leases/${gone}`);
  await send('DELETE', '/v1/kv/a');
  const body = { prefix: '', revision: 2 };
  const plan = linesOf(await send('POST', '/v1/restore', { ...body, plan: true }));
  t.match(plan, [
    { key: 'a', lease: alive },
    { put: 1, withoutLease: 1 },
  ]);
  t.match((await send('POST', '/v1/restore', body)).json(), { put: 1, withoutLease: 1 });
  t.match(linesOf(await send('GET', '/v1/kv')), [{ key: 'a', lease: alive }]);
  t.match((await send('POST', '/v1/restore', body)).json(), { put: 0, same: 1, withoutLease: 1 });
});

test('a restore too large for one transaction is rejected with its size, or is applied in parts', async (t) => {
  const send = await serve(t);
  await loadMany(t, send, 'many/', 1_100);
  const large = Buffer.alloc(1024 * 1024, 'x');
  for (const key of ['large/1', 'large/2']) await send('PUT', `/v1/kv/${key}`, large);
  const revision = await revisionOf(send);
  for (const prefix of ['many/', 'large/']) {
    await send('DELETE', `/v1/kv?prefix=${prefix}`);
    const body = { prefix, revision };
    const tooLarge = { path: '/v1/restore', status: 413, code: 'KVD_TOO_LARGE' };
    const size = prefix === 'many/' ? /changes 1100 keys/ : /changes 2 keys, with 2097308 bytes/;
    await refuses(t, send, { ...tooLarge, body, message: size });
    t.same(await present(send, prefix), []);
    const done = (await send('POST', '/v1/restore', { ...body, parts: true })).json();
    t.match(done, { put: prefix === 'many/' ? 1_100 : 2, transactions: 2 });
    const again = (await send('POST', '/v1/restore', { ...body, parts: true })).json();
    t.match(again, { revision: (done as { revision: number }).revision, put: 0, transactions: 0 });
  }
  t.same((await send('GET', '/v1/kv?count_only')).json(), { count: 1_102 });
});

test('a search finds text in keys and values, and returns excerpts', async (t) => {
  const send = await serve(t);
  const long = `${'é'.repeat(300)}needle${'é'.repeat(300)}`;
  for (const [key, value] of Object.entries({
    'a/needle': 'x',
    'a/b': 'a needle.',
    'b/Needle': long,
    c: 'NEEDLE',
  }))
    await send('PUT', `/v1/kv/${key}`, value);
  await send('PUT', '/v1/kv/d', Buffer.from([0xff, 0, 0x4e, 0xc3, 0x84]));
  const search = async (query: string): Promise<Record<string, unknown>[]> =>
    linesOf(await send('GET', `/v1/search?${query}`));
  const keys = async (query: string): Promise<unknown[]> => (await search(query)).map(({ key }) => key);
  t.match(await search('text=needle'), [
    { key: 'a/b', excerpt: 'a needle.', modRevision: 2 },
    { key: 'a/needle', value: undefined, excerpt: undefined },
    { key: 'b/Needle', excerpt: /^é{20}needleé{77}$/ },
  ]);
  t.same(await keys('text=needle&in=keys'), ['a/needle']);
  t.same(await keys('text=needle&in=values&prefix=a/'), ['a/b']);
  t.same(await keys('text=NEEDLE&ignore_case'), ['a/b', 'a/needle', 'b/Needle', 'c']);
  t.same(await keys('text=%C3%89NEEDLE&ignore_case'), ['b/Needle']);
  t.same(await keys('text=n&ignore_case&from=c'), ['c', 'd']);
  t.match(
    await search('text=+needle.+a/&words'),
    [{ key: 'a/b', excerpt: 'a needle.' }],
    'words in any order',
  );
  t.match(await search('text=needle&words&limit=2'), [
    {},
    { key: 'a/needle', excerpt: String },
    { more: true },
  ]);
  t.match(await search('text=%ff%00'), [{ key: 'd', excerptBase64: '/wBOw4Q=' }]);
  t.same(await keys('text=x&revision=1'), ['a/needle']);
  t.match(await search('text=e&limit=1&in=keys'), [
    { key: 'a/needle', createRevision: 1, modRevision: 1, version: 1 },
    { more: true, keys: 2, next: 'b/Needle' },
  ]);
  const [, rest] = await search('text=e&limit=1&in=keys&from=b/Needle');
  t.equal(rest, undefined, 'nothing else has it');
  t.same(await keys('text=.&in=values&ignore_case'), ['a/b'], 'a dot is a dot');
  const bad = { method: 'GET', status: 400, code: 'KVD_BAD_REQUEST' };
  await refuses(t, send, { ...bad, path: '/v1/search', message: /text parameter is missing/ });
  await refuses(t, send, { ...bad, path: '/v1/search?text=+&words', message: /1 to 16 words/ });
  await refuses(t, send, { ...bad, path: '/v1/search?text=a&in=all', message: /^in: must be/ });
  await refuses(t, send, { ...bad, path: '/v1/search?text=%ff&ignore_case', message: /UTF-8/ });
  const tooLong = { ...bad, message: /^text: must have at most/ };
  await refuses(t, send, { ...tooLong, path: `/v1/search?text=${'a'.repeat(257)}&ignore_case` });
  await refuses(t, send, { ...tooLong, path: `/v1/search?text=${'a'.repeat(1_025)}` });
});

test('a search stops after a bounded amount of work and returns a continuation key', async (t) => {
  const send = await serve(t);
  await loadMany(t, send, 'many/', 58_000);
  await put(send, 'z');
  const [last] = linesOf(await send('GET', '/v1/search?text=z&in=keys'));
  t.match(last, { more: true, keys: Number, next: /^many\/05/ });
  t.match(linesOf(await send('GET', `/v1/search?text=z&in=keys&from=${String(last?.['next'])}`)), [
    { key: 'z' },
  ]);
});

test('a token can search and restore only the keys it may read and write', async (t) => {
  const send = await serve(t);
  await put(send, 'a/x/1', 'a/y/1', 'b/1');
  const [admin, app] = ['a', 'b'].map((letter) => `kvd_${letter.repeat(43)}`) as [string, string];
  const asking = (token: string): Record<string, string> => ({ Authorization: `Bearer ${token}` });
  const enable = { name: 'admin', id: tokenIdOf(admin) };
  t.same((await send('POST', '/v1/auth', { enable })).json(), { status: 'ok' });
  const rights = { name: 'app', id: tokenIdOf(app), read: ['a/'], write: ['a/x/'] };
  t.equal((await send('POST', '/v1/auth', { create: rights }, asking(admin))).status, 200);
  const search = (query: string): Promise<Reply> =>
    send('GET', `/v1/search?text=of&${query}`, undefined, asking(app));
  t.match(linesOf(await search('prefix=a/')), [{ key: 'a/x/1' }, { key: 'a/y/1' }]);
  t.equal((await search('')).status, 403);
  const restore = (body: object): Promise<Reply> =>
    send('POST', '/v1/restore', { revision: 3, ...body }, asking(app));
  await send('DELETE', '/v1/kv/a/x/1', undefined, asking(admin));
  t.match((await restore({ prefix: 'a/' })).json(), { put: 1, same: 1 });
  await send('DELETE', '/v1/kv?prefix=a/', undefined, asking(admin));
  t.equal((await restore({ prefix: 'a/' })).status, 403, 'one of the keys is not its own');
  t.equal((await restore({ prefix: '' })).status, 403);
  t.match((await restore({ prefix: 'a/x/' })).json(), { put: 1 });
  t.match(linesOf(await send('GET', '/v1/kv?keys_only', undefined, asking(admin))), [
    { key: 'a/x/1' },
    { key: 'b/1' },
  ]);
});
