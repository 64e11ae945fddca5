/**
 * Authorization: the permissions that each request requires, and whether a token has them. The state machine's own
 * cases are in packages/store/state.
 */
import t from 'tap';
import { NO_ORIGIN } from '../src/commands/command-fields.js';
import type { Command } from '../src/commands/commands.js';
import { op, type TxnOperation } from '../src/operations/operations.js';
import { prefixEnd } from '../src/prefix.js';
import {
  requiredPermissionsOfRequest,
  requiredPermissionsOfWatch,
  type Request,
} from '../src/requests/requests.js';
import { requiredPermissionsOfCommand } from '../src/auth/command-permissions.js';
import { type Principal, principalOf, type OwnerLookup, refusalOf } from '../src/auth/authorize.js';
import { KeyRanges } from '../src/auth/key-ranges.js';
import type { RequiredPermission } from '../src/auth/required-permission.js';
import { encodeCommand } from '../src/commands/command-codec.js';
import { INTERNAL_TOKEN, tokenIdOf } from '../src/auth/tokens.js';
import type { Access, Grant } from '../src/auth/token-records.js';

const utf8 = (text: string): Uint8Array => Buffer.from(text);
const origin = { session: 7, sequence: 1, lowestUnanswered: 1 };
const grant = (access: Access, prefix: string): Grant => ({ access, prefix: utf8(prefix) });

function token(name: string, grants: readonly Grant[], admin = false): Principal {
  return principalOf({ name, rights: { admin, grants } });
}

/**
 * Session 7 and lease 70 belong to the token 'writer', and 8 and 80 to another token. Lease 71 predates authentication.
 */
const owners: OwnerLookup = {
  sessionOwner: (session) =>
    new Map([
      [7, 'writer'],
      [8, 'other'],
    ]).get(session),
  leaseOwner: (lease) =>
    new Map([
      [70, 'writer'],
      [71, ''],
      [72, ''],
      [80, 'other'],
    ]).get(lease),
  keysOfLease: (lease) => [utf8(lease === 71 ? 'a/leased' : 'b/leased')],
};

const WHO: Readonly<Record<string, Principal | null>> = {
  nobody: null,
  elsewhere: token('elsewhere', [grant('write', 'z/')]),
  reader: token('reader', [grant('read', 'a/')]),
  writer: token('writer', [grant('write', 'a/')]),
  admin: token('admin', [], true),
};

function allowed(needs: readonly RequiredPermission[]): string {
  const names = Object.keys(WHO).filter((name) => refusalOf(needs, WHO[name] ?? null, owners) === null);
  return names.join(' ');
}

const put = (key: string): Command => ({ type: 'put', origin: NO_ORIGIN, key: utf8(key), value: utf8('1') });
const EVERYBODY = 'nobody elsewhere reader writer admin';
const ANY_TOKEN = 'elsewhere reader writer admin';

/** Every command type. `satisfies` makes a missing type a compile error. */
const COMMANDS = {
  'open-session': [{ type: 'open-session' }, ANY_TOKEN],
  'keep-alive': [{ type: 'keep-alive', session: 7 }, 'writer admin'],
  'close-session': [{ type: 'close-session', session: 8 }, 'admin'],
  put: [put('a/1'), 'writer admin'],
  delete: [{ type: 'delete', origin, key: utf8('a/1') }, 'writer admin'],
  'delete-range': [{ type: 'delete-range', origin, from: utf8('a/'), to: utf8('a0') }, 'writer admin'],
  txn: [
    {
      type: 'txn',
      origin: NO_ORIGIN,
      compares: [],
      success: [{ type: 'get', key: utf8('a/1') }],
      failure: [],
    },
    'reader writer admin',
  ],
  'lease-grant': [{ type: 'lease-grant', origin: NO_ORIGIN, ttlMs: 1_000 }, 'elsewhere reader writer admin'],
  'lease-revoke': [{ type: 'lease-revoke', origin: NO_ORIGIN, lease: 70 }, 'writer admin'],
  'lease-keep-alive': [{ type: 'lease-keep-alive', lease: 80 }, 'admin'],
  'rewind-expiry-clock': [{ type: 'rewind-expiry-clock', fromMs: 1 }, 'admin'],
  'expire-keys': [{ type: 'expire-keys', keys: [utf8('a/1')] }, 'admin'],
  'expire-leases': [{ type: 'expire-leases', leases: [70] }, EVERYBODY],
  compact: [{ type: 'compact', revision: 1 }, 'admin'],
  guarded: [
    {
      type: 'guarded',
      origin: NO_ORIGIN,
      historyFrom: 1,
      authRevision: 0,
      command: { type: 'compact', revision: 1 },
    },
    'admin',
  ],
  'compact-programs': [{ type: 'compact-programs', revision: 1 }, 'admin'],
  'set-retention': [{ type: 'set-retention', origin: NO_ORIGIN, keepRevisions: 1, keepMs: 1 }, 'admin'],
  erase: [{ type: 'erase', origin: NO_ORIGIN, target: { type: 'key', key: utf8('a/1') } }, 'admin'],
  'forget-erasures': [{ type: 'forget-erasures', origin: NO_ORIGIN, through: 1 }, 'admin'],
  'complete-erasures': [{ type: 'complete-erasures', through: 1 }, 'admin'],
  'tend-queues': [{ type: 'tend-queues', queues: ['a'], times: [] }, 'admin'],
  'keep-journal': [
    { type: 'keep-journal', origin: NO_ORIGIN, journal: 'a', keepEntries: 1, keepMs: 1 },
    'admin',
  ],
  outcome: [{ type: 'outcome', session: 8, sequence: 1 }, 'admin'],
  'keyed-outcome': [{ type: 'keyed-outcome', idempotencyKey: utf8('k') }, ANY_TOKEN],
  'store-response': [{ type: 'store-response', text: '{}' }, ANY_TOKEN],
  keyed: [{ type: 'keyed', idempotencyKey: utf8('k'), command: encodeCommand(put('a/1')) }, 'writer admin'],
  noted: [
    { type: 'noted', principal: 'admin', reason: '', command: encodeCommand(put('a/1')) },
    'writer admin',
  ],
  asked: [{ type: 'asked', token: INTERNAL_TOKEN, command: encodeCommand(put('a/1')) }, 'writer admin'],
  'token-create': [
    {
      type: 'token-create',
      origin: NO_ORIGIN,
      name: 'x',
      token: tokenIdOf('x'),
      rights: { admin: true, grants: [], endsMs: 0, rate: 0 },
    },
    'admin',
  ],
  'token-update': [
    {
      type: 'token-update',
      origin: NO_ORIGIN,
      name: 'x',
      rights: { admin: true, grants: [], endsMs: null, rate: null },
    },
    'admin',
  ],
  'token-limit': [
    {
      type: 'token-limit',
      origin: NO_ORIGIN,
      name: 'x',
      limits: { endsMs: null, rate: 1 },
      quota: { maxKeys: 0, maxBytes: null, rateBytes: 1 },
    },
    'admin',
  ],
  'token-rotate': [{ type: 'token-rotate', origin: NO_ORIGIN, name: 'x', token: tokenIdOf('x') }, 'admin'],
  'token-password': [
    { type: 'token-password', origin: NO_ORIGIN, name: 'x', password: { hash: 'h', login: tokenIdOf('y') } },
    'admin',
  ],
  'token-role': [{ type: 'token-role', origin: NO_ORIGIN, name: 'x', role: 'r', given: true }, 'admin'],
  'role-create': [{ type: 'role-create', origin: NO_ORIGIN, role: 'r' }, 'admin'],
  'role-delete': [{ type: 'role-delete', origin: NO_ORIGIN, role: 'r' }, 'admin'],
  'role-grant': [
    {
      type: 'role-grant',
      origin: NO_ORIGIN,
      role: 'r',
      grant: { access: 'write-only', from: utf8('a'), to: utf8('b') },
      given: true,
    },
    'admin',
  ],
  'auth-resume': [{ type: 'auth-resume', origin: NO_ORIGIN }, 'admin'],
  'login-key': [{ type: 'login-key', origin: NO_ORIGIN, key: utf8('k') }, 'admin'],
  'token-revoke': [{ type: 'token-revoke', origin: NO_ORIGIN, name: 'x' }, 'admin'],
  'auth-enable': [{ type: 'auth-enable', origin: NO_ORIGIN, name: 'x', token: tokenIdOf('x') }, 'admin'],
  'auth-disable': [{ type: 'auth-disable', origin: NO_ORIGIN }, 'admin'],
} as const satisfies { readonly [Type in Command['type']]: readonly [Command, string] };

const how = { timeoutMs: 1_000, consistency: 'linearizable' } as const;
const range = { from: utf8('a/'), to: utf8('a0') };
const scan = {
  ...how,
  type: 'scan',
  limit: 0,
  keysOnly: false,
  countOnly: false,
  revision: 0,
  reverse: false,
} as const;

const REQUESTS = {
  mutate: [{ type: 'mutate', timeoutMs: 1_000, command: encodeCommand(put('a/1')) }, 'writer admin'],
  get: [{ ...how, type: 'get', key: utf8('a/1'), revision: 0 }, 'reader writer admin'],
  scan: [{ ...scan, ...range }, 'reader writer admin'],
  leases: [{ ...how, type: 'leases', lease: 0, after: 0 }, 'admin'],
  journal: [{ ...how, type: 'journal', journal: 'a', from: 1, limit: 0 }, 'admin'],
  journals: [{ ...how, type: 'journals', after: '' }, 'admin'],
  jobs: [{ ...how, type: 'jobs', queue: 'a', of: 'waiting', name: '', after: 0, limit: 0 }, 'admin'],
  queues: [{ ...how, type: 'queues', name: 'a', after: '' }, 'admin'],
  history: [
    { ...how, ...range, type: 'history', start: { revision: 0, index: 0 }, limit: 0 },
    'reader writer admin',
  ],
  'history-back': [
    { ...how, ...range, type: 'history-back', before: { revision: 0, index: 0 }, limit: 0 },
    'reader writer admin',
  ],
  members: [{ type: 'members', timeoutMs: 1_000, change: null, plan: false, force: false }, 'admin'],
  auth: [{ ...how, type: 'auth', list: true }, 'admin'],
  now: [{ type: 'now', timeoutMs: 1_000 }, ANY_TOKEN],
  erasures: [{ type: 'erasures', timeoutMs: 1_000, after: 0, limit: 0 }, 'admin'],
  'erased-keys': [
    {
      type: 'erased-keys',
      timeoutMs: 1_000,
      access: 'write',
      versions: [{ key: utf8('a/1'), revision: 1 }],
      copiedMs: null,
    },
    'writer admin',
  ],
  'cluster-version': [{ type: 'cluster-version', timeoutMs: 1_000 }, ANY_TOKEN],
  'revision-at': [
    { type: 'revision-at', timeoutMs: 1_000, consistency: 'stale', atMs: 1, nowMs: 2 },
    ANY_TOKEN,
  ],
} as const satisfies { readonly [Type in Request['type']]: readonly [Request, string] };

t.test('each command type is allowed only for tokens with the required permission', async (t) => {
  for (const [type, [command, who]] of Object.entries(COMMANDS))
    t.equal(allowed(requiredPermissionsOfCommand(command)), who, type);
});

t.test('each request type is allowed only for tokens with the required permission', async (t) => {
  for (const [type, [request, who]] of Object.entries(REQUESTS))
    t.equal(allowed(requiredPermissionsOfRequest(request)), who, type);
  t.equal(
    allowed(requiredPermissionsOfRequest({ ...how, type: 'auth', list: false })),
    EVERYBODY,
    'who am I',
  );
  t.equal(
    allowed(requiredPermissionsOfRequest({ ...how, type: 'leases', lease: 70, after: 0 })),
    'writer admin',
    'one lease',
  );
  t.equal(allowed(requiredPermissionsOfWatch(range)), 'reader writer admin', 'watch');
});

t.test('access to a journal requires write or read permission on its entries', async (t) => {
  const who = (access: 'read' | 'write', prefix: string) => token('someone', [grant(access, prefix)]);
  const may = (needs: readonly RequiredPermission[], asker: Principal) =>
    refusalOf(needs, asker, owners) === null;
  const keep = requiredPermissionsOfCommand(COMMANDS['keep-journal'][0]);
  const one = requiredPermissionsOfRequest(REQUESTS.journal[0]);
  const all = requiredPermissionsOfRequest(REQUESTS.journals[0]);
  t.same(
    [keep, one, all].map((needs) => may(needs, who('write', 'kvd/journal/a/'))),
    [true, true, false],
  );
  t.same(
    [keep, one, all].map((needs) => may(needs, who('read', 'kvd/journal/'))),
    [false, true, true],
  );
  t.notOk(may(one, who('write', 'kvd/journal/ab/')));
});

t.test(
  'appending an entry or enqueuing a job requires write permission on all keys of the journal or queue',
  async (t) => {
    const may = (operation: TxnOperation, access: 'read' | 'write', prefix: string): boolean => {
      const txn = {
        type: 'txn',
        origin: NO_ORIGIN,
        compares: [],
        success: [],
        failure: [operation],
      } as const;
      return (
        refusalOf(requiredPermissionsOfCommand(txn), token('someone', [grant(access, prefix)]), owners) ===
        null
      );
    };
    for (const [operation, prefix] of [
      [op.append('a', 'x'), 'kvd/journal/a/'],
      [op.enqueue('a', 'x', { id: 'y' }), 'kvd/queue/a/'],
    ] as const) {
      t.ok(may(operation, 'write', prefix), prefix);
      t.ok(may(operation, 'write', 'kvd/'));
      for (const other of [`${prefix}0`, `${prefix}job/`, prefix.replace('a/', 'ab/')])
        t.notOk(may(operation, 'write', other), other);
      t.notOk(may(operation, 'read', prefix));
    }
  },
);

t.test('every part of a transaction is authorized (GHSA-rfx7-8w68-q57q, GHSA-x35m-3gp4-4fh5)', async (t) => {
  const txn = (parts: Partial<Extract<Command, { type: 'txn' }>>): string =>
    allowed(
      requiredPermissionsOfCommand({
        type: 'txn',
        origin: NO_ORIGIN,
        compares: [],
        success: [],
        failure: [],
        ...parts,
      }),
    );
  const foreign = utf8('b/1');
  const own = utf8('a/1');
  t.equal(txn({ compares: [{ key: foreign, target: 'exists', exists: true }] }), 'admin', 'a compare');
  t.equal(txn({ success: [{ type: 'get', key: foreign }] }), 'admin', 'a get');
  t.equal(
    txn({ failure: [{ type: 'put', key: foreign, value: own, lease: 0 }] }),
    'admin',
    'the other branch',
  );
  t.equal(txn({ success: [{ type: 'add', key: foreign, delta: 1n }] }), 'admin', 'an add');
  t.equal(
    txn({ success: [{ type: 'put', key: own, value: own, lease: 70 }] }),
    'writer admin',
    'an own lease',
  );
  t.equal(txn({ success: [{ type: 'put', key: own, value: own, lease: 80 }] }), 'admin', 'a foreign lease');
  t.equal(
    txn({ success: [{ type: 'delete-range', from: own, to: utf8('') }] }),
    'admin',
    'beyond the prefix',
  );
  t.equal(txn({}), ANY_TOKEN, 'an empty transaction');
});

t.test('an open-ended range requires more than a prefix permission (GHSA-xg4h-6gfc-h4m8)', async (t) => {
  const watch = (from: string, to: string): string =>
    allowed(requiredPermissionsOfWatch({ from: utf8(from), to: utf8(to) }));
  t.equal(watch('a/1', ''), 'admin');
  t.equal(watch('a/1', 'a01'), 'admin');
  t.equal(watch('a', 'a0'), 'admin');
  t.equal(watch('', 'a0'), 'admin');
  t.equal(watch('a/1', 'a/2'), 'reader writer admin');
});

t.test('a lease that predates authentication requires write permission on all its keys', async (t) => {
  t.equal(allowed([{ type: 'lease', lease: 71 }]), 'writer admin');
  t.equal(allowed([{ type: 'lease', lease: 72 }]), 'admin');
});

t.test('adjacent ranges jointly cover a range', async (t) => {
  const prefix = (text: string) => ({ from: utf8(text), to: prefixEnd(utf8(text)) });
  const ranges = new KeyRanges([...['b', 'a', 'd', 'a/x'].map(prefix), { from: utf8('c'), to: utf8('cc') }]);
  t.ok(ranges.covers(utf8('a'), utf8('c')));
  t.ok(ranges.covers(utf8('a'), utf8('cb')));
  t.notOk(ranges.covers(utf8('a'), utf8('d')));
  t.notOk(ranges.covers(utf8('a'), utf8('')));
  t.ok(ranges.has(utf8('b')));
  t.notOk(ranges.has(utf8('cc')));
  t.ok(new KeyRanges([prefix('')]).covers(utf8(''), utf8('')));
  const last = { from: Uint8Array.of(0xff), to: new Uint8Array(0) };
  t.ok(new KeyRanges([last]).covers(Uint8Array.of(0xff, 1), utf8('')));
  t.ok(new KeyRanges([]).isEmpty);
});

t.test(
  'write-only permission allows only changes that reveal nothing about the previous value',
  async (t) => {
    const ranges = [{ access: 'write-only', from: utf8('a'), to: utf8('b') }] as const;
    const asker = principalOf({ name: 'someone', rights: { admin: false, grants: [] }, ranges });
    const may = (command: Command): boolean =>
      refusalOf(requiredPermissionsOfCommand(command), asker, owners) === null;
    const txn = (operation: TxnOperation): Command => ({
      type: 'txn',
      origin: NO_ORIGIN,
      compares: [],
      success: [operation],
      failure: [],
    });
    t.ok(may(put('a/1')));
    t.notOk(may(put('b')));
    t.notOk(may(txn({ type: 'get', key: utf8('a/1') })));
    t.notOk(may(txn({ type: 'add', key: utf8('a/1'), delta: 1n })), 'its sum tells');
  },
);
