/** Generators for every command type, with every field at the extremes that the codec accepts. */
import {
  type Command,
  type Compare,
  encodeCommand,
  type GuardableCommand,
  JOB_ATTEMPTS_MAX,
  JOB_DATA_BYTES_MAX,
  JOB_DELAY_MS_MAX,
  JOB_PRIORITY_MAX,
  KEY_BYTES_MAX,
  KvdError,
  LEASE_TTL_MS_MAX,
  LEASE_TTL_MS_MIN,
  NO_ORIGIN,
  INTERNAL_TOKEN,
  type RangeCompare,
  TOKEN_RATE_MAX,
  tokenIdOf,
  type TxnOperation,
} from '@kvd/store-protocol';
import * as fc from 'fast-check';
import { anyKey, jobId, mostly, name, oddValue, reservedEntry, START_MS } from './odd-values.js';

/** What exists before the generated commands: see `PRELUDE` in replicas.ts. */
export const SESSION = 2 * 2 ** 16;
export const LEASE = 7;
export const WORKER_TOKEN = tokenIdOf('worker');

const MAX = Number.MAX_SAFE_INTEGER;
const one = fc.constantFrom;
const flag = fc.boolean();
const uint = one(0, 1, 2, 5, 256, 2 ** 31, 2 ** 32, START_MS, START_MS + 1_000, 8.64e15 + 1, MAX - 1, MAX);
const positive = uint.filter((number) => number > 0);
const duration = one(0, 0, 1, 1_000, JOB_DELAY_MS_MAX);
const session = mostly(fc.constant(SESSION), positive, 8);
const lease = mostly(fc.constant(LEASE), uint, 8);
const text = (bytesMax: number) => one('', '\0', '\x01', '\ud83d\ude00', 't'.repeat(bytesMax));
const list = <T>(item: fc.Arbitrary<T>, maxLength = 3) => fc.array(item, { maxLength });
const maybe = <T>(item: fc.Arbitrary<T>) => fc.option(item, { freq: 2 });

const origin = mostly(
  fc.constant(NO_ORIGIN),
  fc.tuple(session, positive, positive).map(([id, a, b]) => ({
    session: id,
    sequence: Math.max(a, b),
    lowestUnanswered: a === b ? a : 1,
  })),
  5,
);
const value = oddValue();
const json = mostly(fc.constant(Buffer.from('{"n":1}')), oddValue(JOB_DATA_BYTES_MAX), 1);
const idempotencyKey = one('k', 'worker\0k', '\0', '\xff'.repeat(256)).map((key) =>
  Buffer.from(key, 'latin1'),
);
const bound = mostly(
  one('', 'kvd/', 'kvd0', 'kvd/queue/q/job/', 'kvd/queue/q/r', 'kvd/queue/q/w').map((key) =>
    Buffer.from(key),
  ),
  anyKey,
);
const range = { from: bound, to: bound };
const journal = mostly(name, fc.constant('object/q'));

/** Generates the fields of one member of a union. Each field needs a generator, or this does not compile. */
function variant<Union extends { readonly type: string }>() {
  return <Type extends Union['type']>(
    type: Type,
    fields: {
      [Field in keyof Omit<Extract<Union, { type: Type }>, 'type'>]: fc.Arbitrary<
        Extract<Union, { type: Type }>[Field]
      >;
    },
  ) => fc.record({ type: fc.constant(type), ...fields }) as fc.Arbitrary<unknown> as fc.Arbitrary<Union>;
}
const operationOf = variant<TxnOperation>();
const commandOf = variant<Command>();

const job = {
  queue: name,
  data: json,
  id: mostly(jobId, fc.constant('')),
  delayMs: duration,
  attempts: one(1, 3, JOB_ATTEMPTS_MAX),
  backoffMs: duration,
};
const terms = fc.record({
  priority: one(0, 1, JOB_PRIORITY_MAX, -JOB_PRIORITY_MAX),
  startMs: uint,
  attemptTimeoutMs: duration,
  keepMs: duration,
});
const label = one('x', 'a/b', 'é"\\', 'n'.repeat(256));
const groupedJob = { ...job, terms, group: fc.option(label), maxBackoffMs: fc.option(duration) };
const wait = fc.record({ queue: name, id: jobId, claim: mostly(one(0), uint, 8), name: label });
const named = fc.record({ jitter: one(0, 0.5, 1), keepFailedMs: duration }, { requiredKeys: [] });
const anyJob = { queue: name, id: jobId, required: mostly(one(false), flag) };
const attempt = { ...anyJob, claim: mostly(one(0), uint, 8), byWorker: flag };
const reservedPut = fc
  .tuple(reservedEntry, one(0, LEASE))
  .map(([entry, id]): TxnOperation => ({ type: 'put', ...entry, lease: id }));

const OPERATIONS: Record<TxnOperation['type'], fc.Arbitrary<TxnOperation>> = {
  get: operationOf('get', { key: anyKey }),
  put: fc.oneof(
    operationOf('put', { key: anyKey, value, lease }),
    operationOf('put', { key: anyKey, value, lease: one(0), keepLease: one(true) }),
    operationOf('put', { key: anyKey, value, lease, keeps: fc.record({ value: flag, lease: flag }) }),
  ),
  add: operationOf('add', { key: anyKey, delta: one(0n, 1n, -1n, 2n ** 53n, 2n ** 63n - 1n, -(2n ** 63n)) }),
  delete: operationOf('delete', { key: anyKey }),
  'delete-range': operationOf('delete-range', range),
  append: fc.oneof(
    operationOf('append', { journal, value }),
    operationOf('append', { journal, value, ifLast: uint }),
  ),
  enqueue: fc.oneof(
    operationOf('enqueue', job),
    operationOf('enqueue', { ...job, terms }),
    operationOf('enqueue', groupedJob),
    operationOf('enqueue', { ...groupedJob, named }),
  ),
  'move-job': operationOf('move-job', {
    queue: name,
    id: jobId,
    to: one('waiting', 'delayed', 'failed', 'done', 'suspended'),
    claim: mostly(one(0), uint, 8),
    delayMs: duration,
    keepMs: duration,
    value: json,
  }),
  'complete-job': operationOf('complete-job', {
    ...attempt,
    result: json,
    resultError: one('', '","result":'),
    defaultKeepMs: duration,
    ifSignalsRead: flag,
  }),
  'fail-job': operationOf('fail-job', {
    ...attempt,
    error: json,
    permanent: flag,
    cause: one('', '{}', '","value":', '\0'.repeat(4_096)),
  }),
  'release-job': operationOf('release-job', { ...attempt, delayMs: duration }),
  'suspend-job': operationOf('suspend-job', {
    ...attempt,
    cached: fc.option(fc.record({ seenSequence: uint, recheckMs: duration })),
  }),
  'resume-job': operationOf('resume-job', { ...anyJob, claim: mostly(one(0), uint) }),
  'request-cancel': fc.oneof(
    operationOf('request-cancel', anyJob),
    operationOf('request-cancel', { ...anyJob, isFinal: fc.boolean() }),
  ),
  'retry-job': operationOf('retry-job', anyJob),
  'run-job-now': operationOf('run-job-now', anyJob),
  'remove-job': operationOf('remove-job', {
    ...anyJob,
    state: one('any', 'ended', 'waiting', 'running'),
    addedByRevision: fc.option(uint),
  }),
  'record-step': operationOf('record-step', {
    ...attempt,
    name: json,
    result: json,
    replaces: flag,
    event: json,
    resetsAttempts: flag,
  }),
  'cancel-job': operationOf('cancel-job', { queue: name, id: jobId }),
  'signal-job': operationOf('signal-job', { queue: name, id: jobId, name: label, data: json }),
  'add-wait': operationOf('add-wait', { wait, signal: fc.option(label), timeoutMs: fc.option(duration) }),
  'move-wait': operationOf('move-wait', { wait, before: maybe(uint) }),
  'withdraw-wait': operationOf('withdraw-wait', { wait, signal: fc.option(label), reopens: flag }),
  'call-job': operationOf('call-job', { wait, ...groupedJob }),
};
const operation = fc.oneof(reservedPut, ...Object.values(OPERATIONS));

const comparison = one('=', '!=', '<', '>');
const target = one('version', 'create-revision', 'mod-revision', 'lease');
const compare: fc.Arbitrary<Compare> = fc.oneof(
  fc.record({ key: anyKey, target: one('exists'), exists: flag }),
  fc.record({ key: anyKey, target: one('value'), comparison, value }),
  fc.record({ key: anyKey, target, comparison, number: uint }),
);
const rangeCompare: fc.Arbitrary<RangeCompare> = fc.oneof(
  fc.record({ ...range, target: one('value'), comparison, value }),
  fc.record({ ...range, target: fc.oneof(target, one('count')), comparison, number: uint }),
);

const always = (success: fc.Arbitrary<readonly TxnOperation[]>) =>
  commandOf('txn', { origin, compares: one([]), success, failure: one([]) });

/** As many operations as fit, each with a long name, to make the result as large as possible. */
const longTxn = always(
  fc.tuple(one('i', 'é', '名'), one(20, 160, 1_024), flag).map(([letter, count, isJob]) =>
    Array.from({ length: count }, (_, i): TxnOperation => {
      const id = `${i}${letter.repeat(340)}`;
      if (!isJob)
        return { type: 'put', key: Buffer.from(`kvd/queue/q/job/${id}`), value: Buffer.of(), lease: LEASE };
      return {
        type: 'enqueue',
        queue: 'q',
        id,
        data: Buffer.from('1'),
        delayMs: 0,
        attempts: 1,
        backoffMs: 0,
      };
    }),
  ),
);

const tokenName = one('worker', 'root', 'kvd-backup', '__proto__', '名'.repeat(42), 'n'.repeat(128));
const token = one(WORKER_TOKEN, tokenIdOf('other'), INTERNAL_TOKEN, 'f'.repeat(32));
const longest = Buffer.alloc(KEY_BYTES_MAX, 0xff);
const grants = fc.oneof(
  list(fc.record({ access: one('read', 'write'), prefix: bound })),
  fc.constant(Array.from({ length: 64 }, () => ({ access: 'write' as const, prefix: longest }))),
);
const grant = fc.record({ access: one('read', 'write', 'write-only'), ...range });
const more = fc.record({ ranges: list(grant), roles: list(tokenName, 1) });
const password = fc.record({ hash: text(256), login: token });
const quota = fc.record({ maxKeys: maybe(uint), maxBytes: maybe(uint), rateBytes: maybe(uint) });
const rate = one(0, 1, TOKEN_RATE_MAX);
const limits = { endsMs: maybe(uint), rate: maybe(rate) };
const ttlMs = one(LEASE_TTL_MS_MIN, LEASE_TTL_MS_MAX);

/** A new type of command needs an entry here, or this does not compile. */
const COMMANDS: Record<
  Exclude<Command['type'], 'keyed' | 'noted' | 'asked' | 'guarded'>,
  fc.Arbitrary<Command>
> = {
  'open-session': commandOf('open-session', { principal: text(256) }),
  'keep-alive': commandOf('keep-alive', { session }),
  'close-session': commandOf('close-session', { session }),
  put: commandOf('put', { origin, key: anyKey, value }),
  delete: commandOf('delete', { origin, key: anyKey }),
  'delete-range': commandOf('delete-range', { origin, ...range }),
  txn: commandOf('txn', {
    origin,
    compares: list(compare, 2),
    ranges: list(rangeCompare, 2),
    success: list(operation),
    failure: list(operation),
  }),
  'lease-grant': fc.oneof(
    commandOf('lease-grant', { origin, ttlMs }),
    commandOf('lease-grant', {
      origin,
      ttlMs,
      id: one(BigInt(LEASE), 2n ** 53n - 1n, 2n ** 53n, 2n ** 63n - 1n),
      leftMs: one(1, LEASE_TTL_MS_MIN),
    }),
  ),
  'lease-revoke': commandOf('lease-revoke', { origin, lease }),
  'lease-keep-alive': commandOf('lease-keep-alive', { lease }),
  'rewind-expiry-clock': commandOf('rewind-expiry-clock', { fromMs: uint }),
  'expire-keys': commandOf('expire-keys', { keys: list(anyKey) }),
  'expire-leases': commandOf('expire-leases', { leases: list(lease) }),
  'tend-queues': commandOf('tend-queues', {
    queues: list(name),
    times: list(fc.record({ queue: name, id: jobId, atMs: mostly(one(0, START_MS), uint), nextMs: uint })),
  }),
  compact: commandOf('compact', { revision: uint }),
  'compact-programs': commandOf('compact-programs', { revision: uint }),
  'set-retention': commandOf('set-retention', { origin, keepRevisions: uint, keepMs: uint }),
  'keep-journal': commandOf('keep-journal', { origin, journal, keepEntries: uint, keepMs: uint }),
  erase: commandOf('erase', {
    origin,
    target: fc.oneof(
      fc.record({ type: one('key' as const), key: anyKey }),
      fc.record({ type: one('prefix' as const), prefix: anyKey }),
      fc.record({ type: one('job' as const), queue: name, id: jobId }),
      fc.record({ type: one('journal-entry' as const), journal, index: positive }),
    ),
  }),
  'forget-erasures': commandOf('forget-erasures', { origin, through: uint }),
  'complete-erasures': commandOf('complete-erasures', { through: uint }),
  outcome: commandOf('outcome', { session, sequence: positive }),
  'keyed-outcome': commandOf('keyed-outcome', { idempotencyKey }),
  'store-response': commandOf('store-response', { text: fc.option(text(64 * 1024)) }),
  'token-create': commandOf('token-create', {
    origin,
    name: tokenName,
    token,
    rights: fc.record({ admin: flag, grants, endsMs: uint, rate }),
    more,
    password: maybe(password),
    quota,
  }),
  'token-rotate': commandOf('token-rotate', { origin, name: tokenName, token }),
  'token-update': commandOf('token-update', {
    origin,
    name: tokenName,
    rights: fc.record({ admin: flag, grants, ...limits }),
    more,
    quota,
  }),
  'token-limit': commandOf('token-limit', { origin, name: tokenName, limits: fc.record(limits), quota }),
  'token-password': commandOf('token-password', { origin, name: tokenName, password }),
  'token-role': commandOf('token-role', { origin, name: tokenName, role: tokenName, given: flag }),
  'token-revoke': commandOf('token-revoke', { origin, name: tokenName }),
  'role-create': commandOf('role-create', { origin, role: tokenName }),
  'role-delete': commandOf('role-delete', { origin, role: tokenName }),
  'role-grant': commandOf('role-grant', { origin, role: tokenName, grant, given: flag }),
  'auth-enable': commandOf('auth-enable', { origin, name: tokenName, token }),
  'auth-resume': commandOf('auth-resume', { origin }),
  'auth-disable': commandOf('auth-disable', { origin }),
  'login-key': commandOf('login-key', { origin, key: one(0, 31, 32).map((bytes) => Buffer.alloc(bytes, 1)) }),
};

/** The codec refuses the types that cannot be guarded. */
const guarded = commandOf('guarded', {
  origin,
  historyFrom: mostly(one(0), uint),
  authRevision: mostly(one(0), uint),
  command: fc.oneof(...Object.values(COMMANDS)) as fc.Arbitrary<GuardableCommand>,
});

const plainCommand = fc.oneof(
  { weight: 3, arbitrary: guarded },
  { weight: 16, arbitrary: always(fc.array(reservedPut, { minLength: 1, maxLength: 3 })) },
  { weight: 8, arbitrary: always(fc.tuple(fc.oneof(OPERATIONS.enqueue, OPERATIONS['move-job']))) },
  { weight: 6, arbitrary: always(fc.tuple(operation)) },
  { weight: 12, arbitrary: fc.oneof(...Object.values(COMMANDS)) },
  { weight: 1, arbitrary: longTxn },
);

/** A command as it is stored in the log. */
export interface LoggedCommand {
  readonly command: Command;
  readonly bytes: Uint8Array;
}

/** A command that the codec accepts, wrapped in a token and optionally in a note and an idempotency key. */
export const loggedCommand: fc.Arbitrary<LoggedCommand> = fc
  .record({
    command: plainCommand,
    note: mostly(one(null), fc.record({ principal: text(256), reason: text(1_024) }), 6),
    key: mostly(one(null), idempotencyKey),
    asker: one(INTERNAL_TOKEN, WORKER_TOKEN),
  })
  .map(({ command, note, key, asker }) => {
    try {
      let bytes = encodeCommand(command);
      if (note !== null) bytes = encodeCommand({ type: 'noted', ...note, command: bytes });
      if (key !== null) bytes = encodeCommand({ type: 'keyed', idempotencyKey: key, command: bytes });
      return { command, bytes: encodeCommand({ type: 'asked', token: asker, command: bytes }) };
    } catch (error) {
      // A transaction that changes a key twice or is too long never gets into the log.
      if (error instanceof KvdError && error.code !== 'KVD_INTERNAL') return null;
      throw error;
    }
  })
  .filter((logged) => logged !== null);
