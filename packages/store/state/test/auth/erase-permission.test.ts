/** The permission to erase: what it allows, and which commands can grant it. */
import {
  ANY_ERASE,
  clusterVersionOfCommand,
  type Command,
  decodeCommand,
  encodeCommand,
  erasuresVisibleTo,
  type ErasureTarget,
  NO_ORIGIN,
  prefixEnd,
  type TokenAccess,
  tokenIdOf,
  versionOf,
} from '@kvd/store-protocol';
import { test } from 'tap';
import { Cluster, WALL } from '../auth-cluster.js';
import { bytes, keyed, put } from '../helpers.js';

const RIGHTS = { admin: false, grants: [], endsMs: 0, rate: 0 };

function create(
  name: string,
  access: TokenAccess,
  ...prefixes: string[]
): Command & { type: 'token-create' } {
  const ranges = prefixes.map((prefix) => ({ access, from: bytes(prefix), to: prefixEnd(bytes(prefix)) }));
  return {
    type: 'token-create',
    origin: NO_ORIGIN,
    name,
    token: tokenIdOf(name),
    rights: RIGHTS,
    more: { ranges, roles: [] },
  };
}

const erase = (target: ErasureTarget): Command => ({ type: 'erase', origin: NO_ORIGIN, target });
const prefix = (text: string): ErasureTarget => ({ type: 'prefix', prefix: bytes(text) });

test('a token may erase, and see erasures of, only what its permission covers entirely', async (t) => {
  const cluster = await Cluster.start(versionOf('erasure'));
  await cluster.as(
    'root',
    create('writer', 'write', ''),
    create('eraser', 'erase', 'patient/', 'kvd/queue/mail/', 'kvd/queue/half/job/', 'kvd/journal/audit/'),
  );
  await cluster.reload();
  const allowed: ErasureTarget[] = [
    { type: 'key', key: bytes('patient/1') },
    prefix('patient/'),
    { type: 'job', queue: 'mail', id: 'a' },
    { type: 'journal-entry', journal: 'audit', index: 1 },
  ];
  const denied: ErasureTarget[] = [
    { type: 'key', key: bytes('patient') },
    prefix('patient'),
    { type: 'job', queue: 'half', id: 'a' },
    { type: 'journal-entry', journal: 'other', index: 1 },
  ];
  for (const target of [...allowed, ...denied]) {
    t.match(await cluster.as('writer', erase(target)), { code: 'KVD_FORBIDDEN', message: /may not erase/ });
    t.match(await cluster.as('writer', keyed('k', erase(target))), { code: 'KVD_FORBIDDEN' });
  }
  for (const target of allowed) t.match(await cluster.as('eraser', erase(target)), { type: 'erased' });
  for (const target of denied) {
    t.match(await cluster.as('eraser', erase(target)), { code: 'KVD_FORBIDDEN' });
    t.match(await cluster.as('root', erase(target)), { type: 'erased' });
  }
  t.match(await cluster.as('eraser', erase({ type: 'key', key: bytes('x') })), {
    message: /may not erase "x"$/,
  });
  t.match(await cluster.as('eraser', erase(prefix('x'))), {
    message: /may not erase all keys with the prefix "x"$/,
  });
  t.match(await cluster.as('eraser', put('patient/1', '')), { code: 'KVD_FORBIDDEN' });

  const { state } = cluster;
  const page = { erasures: state.erasures.list(0, 100), next: 8, members: [] };
  const visibleTo = (name: string): number[] =>
    erasuresVisibleTo(
      page,
      (required) => state.refusalOf(() => required, tokenIdOf(name), WALL) === null,
    ).erasures.map(({ id }) => id);
  t.same(visibleTo('eraser'), [1, 2, 3, 4]);
  t.equal(visibleTo('root').length, 8);
  t.equal(
    state.refusalOf(() => ANY_ERASE, tokenIdOf('eraser'), WALL),
    null,
  );
  t.match(
    state.refusalOf(() => ANY_ERASE, tokenIdOf('writer'), WALL),
    { code: 'KVD_FORBIDDEN' },
  );
});

test('an update grants and removes the permission, and keeps the quota', async (t) => {
  const cluster = await Cluster.start(versionOf('erasure'));
  const { more = { ranges: [], roles: [] } } = create('app', 'erase', 'a/');
  const update = { type: 'token-update', origin: NO_ORIGIN, name: 'app', rights: RIGHTS } as const;
  const quota = { maxKeys: 5, maxBytes: null, rateBytes: null };
  await cluster.as('root', { ...create('app', 'write', 'a/'), quota }, { ...update, more });
  t.match(await cluster.as('app', erase(prefix('a/'))), { type: 'erased' });
  t.equal(cluster.state.authReport(tokenIdOf('app'), WALL, false).tokens[0]?.quota?.maxKeys, 5);
  await cluster.as('root', update);
  t.match(await cluster.as('app', erase(prefix('a/'))), { code: 'KVD_FORBIDDEN' });
});

test('only a command of the cluster version of erasures can grant the permission', async (t) => {
  const quota = { maxKeys: 5, maxBytes: null, rateBytes: null };
  const withErase = encodeCommand({ ...create('app', 'erase', 'a/'), quota });
  const withWrite = encodeCommand({ ...create('app', 'write', 'a/'), quota });
  t.equal(clusterVersionOfCommand(withErase), versionOf('erasure'));
  t.equal(clusterVersionOfCommand(withWrite), versionOf('quotas'));
  // The second byte is the type number.
  const inOlderForm = Uint8Array.from(withErase).fill(withWrite[1] as number, 1, 2);
  t.throws(() => decodeCommand(inOlderForm), { message: /no such access/ });
});
