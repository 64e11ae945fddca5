/**
 * Every row of LIMITS.md is tested at its limit and far past it, with the figures that the page gives. After each case, neither
 * the replica nor this process, which holds the clients, may have exceeded a cap on memory. A row without a case fails.
 */
import { on, once } from 'node:events';
import { connect } from 'node:net';
import { setTimeout as sleep } from 'node:timers/promises';
import { compare, KvdError, op } from '@kvd/client';
import { parseCommandLine } from '@kvd/daemon';
import { dialWebSocket } from '@kvd/socket';
import {
  attemptEnd,
  type Command,
  decodeServerFrame,
  encodeClientHello,
  encodeRequest,
  EXTENDED_WELCOME_HEADER,
  isExemptFromQuota,
  NO_ORIGIN,
  recordStepOperation,
  tokenIdOf,
} from '@kvd/store-protocol';
import t from 'tap';
import { encodeError } from '../../packages/sdk/client/src/jobs/replay/error-codec.js';
import { ApplyResultCache } from '../../packages/sdk/client/src/replicate/result-cache.js';
import { waitOf } from '../../packages/store/state/test/queue/workflow-fixture.js';
import { parseTopology } from '../../packages/tools/kvctl/src/cluster/topology.js';
import { envVariable } from '../../packages/tools/kvctl/src/program/emit-each.js';
import { Counters } from '../log/support/counters.js';
import { kvctlBin, runProgram } from '../support/cluster.js';
import { until } from '../support/kvd-process.js';
import { IS_FULL_RUN } from '../support/scale.js';
import {
  BAD_REQUEST,
  bound,
  capacity,
  type Case,
  check,
  large,
  MIB,
  OVERLOADED,
  testedBy,
  textBound,
  times,
  TOO_LARGE,
} from './support/cases.js';
import { readRows } from './support/page.js';
import { keyAt, parseFile, Replica, startState } from './support/subjects.js';

/** It includes garbage, and the pages of LevelDB's files that are mapped into memory. */
const MEMORY_CAP_BYTES = 1536 * MIB;
const LARGE_MEMORY_CAP_BYTES = 4096 * MIB;
const PATIENT = { timeoutMs: 300_000 };
const INVALID = /^KVD_(BAD_REQUEST|TOO_LARGE)/;
const STATE = 'packages/store/state/test';
const DAEMON = 'packages/store/daemon/test';
const ATTEMPT = { queue: 'q', id: 'p', required: true, claim: 0, byWorker: false };
const origin = NO_ORIGIN;

const replica = await Replica.start(t);
const { kv } = replica;
const queue = kv.queue('idle');

const bytes = (text: string): Buffer => Buffer.from(text);
const base64 = (text: string): string => bytes(text).toString('base64');
const nested = (levels: number): string => `${'['.repeat(levels)}1${']'.repeat(levels)}`;
const nestedValue = (levels: number): unknown =>
  times(levels, () => 0).reduce<unknown>((inner) => [inner], 1);

/** A range of `count` empty keys, or of all that are seeded. */
async function smallKeys(count: number, prefix = 'small', seeded = 60_000) {
  await replica.seed(prefix, seeded);
  return { from: bytes(keyAt(prefix, 0)), to: bytes(keyAt(prefix, count)) };
}

/** A range of `count` values of a million bytes. */
const LARGE_KEYS = 140;
const MEGABYTE = 'x'.repeat(1e6);
async function largeKeys(count: number, prefix = 'large', seeded = LARGE_KEYS) {
  await replica.seed(prefix, seeded, MEGABYTE);
  return { from: keyAt(prefix, 0), to: keyAt(prefix, count) };
}

async function compareRanges(sizes: readonly number[]): Promise<unknown> {
  const ranges = [];
  for (const size of sizes)
    ranges.push({ ...(await smallKeys(size)), target: 'count', comparison: '=', number: size } as const);
  return kv.transact({ compares: [], ranges, success: [], failure: [] });
}

/** Reads `size` bytes in a transaction, from values of at most 512 KiB. */
async function getBytes(size: number, ...writes: ReturnType<typeof op.put>[]): Promise<unknown> {
  const part = MIB / 2;
  await kv.put('part', new Uint8Array(part));
  await kv.put('rest', new Uint8Array(size % part));
  return replica.commit([...times(Math.floor(size / part), () => op.get('part')), op.get('rest'), ...writes]);
}

const etcdGets = (count: number, key = 'a'): object[] =>
  times(count, () => ({ request_range: { key: base64(key) } }));

const openObject = (name: string) =>
  kv.replicate(name, { version: 1, initial: () => ({}), apply: () => null });
const withObject = async (
  name: string,
  use: (object: Awaited<ReturnType<typeof openObject>>) => unknown,
): Promise<void> => {
  const object = await openObject(name);
  try {
    await use(object);
  } finally {
    await object.close();
  }
};

/** A log whose machine returns as many bytes as a numeric command says. */
const openLog = (logs: Counters) =>
  logs.open('log', {
    machine: {
      apply: (size: unknown) => (typeof size === 'number' ? new Uint8Array(size) : 0),
      snapshot: () => [],
      restore: () => undefined,
    } as never,
  });
const log = await openLog(new Counters(t));
const submit = (command: unknown, options = {}): Promise<unknown> =>
  log.submit(command as number, { ...PATIENT, ...options });
/** Waits for all, and throws the first error. */
async function allOf(calls: readonly Promise<unknown>[]): Promise<void> {
  const failure = (await Promise.allSettled(calls)).find((outcome) => outcome.status === 'rejected');
  if (failure !== undefined) throw failure.reason as Error;
}

const daemonFlags = (...flags: string[]) =>
  parseCommandLine(['--id', '1', '--data', 'unused', ...flags], {}, '0');
const peers = (count: number): string => times(count, (i) => `${i + 1}=127.0.0.1:${i + 1}`).join();

const rangeGrant = (number: number) =>
  ({ access: 'read', from: bytes(`${number}`), to: bytes(`${number}z`) }) as const;
function createToken(name: string, prefixes = 1, ranges = 0): Command {
  const grants = times(prefixes, (i) => ({ access: 'read', prefix: bytes(`${i}/`) }) as const);
  const rights = { admin: false, grants, endsMs: 0, rate: 0 };
  return {
    type: 'token-create',
    origin,
    name,
    token: tokenIdOf(name),
    rights,
    more: { ranges: times(ranges, rangeGrant), roles: [] },
  };
}
const createRole = (number: number): Command => ({ type: 'role-create', origin, role: `r${number}` });
const applyAlone = async (command: Command): Promise<void> => (await startState()).apply(command);

/** The capacity of the state machine for what a command adds. */
const stateCapacity = (
  limit: number,
  refusal: RegExp,
  add: (number: number) => Command,
  ...setup: Command[]
): Case =>
  capacity(limit, refusal, async () => {
    const { apply } = await startState();
    for (const command of setup) await apply(command);
    return (numbers) => apply(...numbers.map(add));
  });
const inTxn = (
  ...success: ReturnType<typeof op.enqueue | typeof op.wait | typeof op.signal | typeof recordStepOperation>[]
): Command => ({ type: 'txn', origin, compares: [], success, failure: [] });

async function search(query: string): Promise<{ readonly more?: boolean; readonly next?: string }> {
  return (await (await replica.http(`/v1/json/search?${query}`)).json()) as object;
}

/** Adds a job with `count` keys of a million bytes below `folder`, and returns its path. */
async function jobWith(folder: 'step' | 'wait', count: number): Promise<string> {
  const jobs = replica.newQueue();
  await jobs.add(null, { id: 'j' });
  const value =
    folder === 'step'
      ? `"s"\n"${MEGABYTE}"`
      : JSON.stringify({ endMs: 1, outcome: 'signal', value: MEGABYTE });
  for (let i = 1; i <= count; i += 1)
    await kv.put(
      `kvd/queue/${jobs.name}/${folder}/j/${String(i).padStart(folder === 'step' ? 16 : 1, '0')}`,
      value,
    );
  return `/v1/queues/${jobs.name}/j`;
}

/** The cases of each row, given its figures. */
const CASES: Readonly<Record<string, (...figures: number[]) => Case | readonly Case[]>> = {
  // Keys and values
  'key size': (max) => [
    textBound(max, TOO_LARGE, (key) => kv.put(key, '')),
    check((t) => t.rejects(kv.put('', '')).then(() => undefined)),
  ],
  'value size': (max) => [
    textBound(max, TOO_LARGE, (value) => kv.put('a', value)),
    bound(max, /^413/, (size) => replica.http('/v1/kv/a', { method: 'PUT', body: new Uint8Array(size) }), {
      far: 4 * max,
    }),
  ],
  'keys that `list()` returns without a `limit`': (max) =>
    bound(max, TOO_LARGE, async (count) => kv.list(await smallKeys(count))),
  'one deletion of a prefix or range, or one erasure': (keys, size) => [
    testedBy(`${STATE}/persistence/kv-state.ci.test.ts`, 'a range with too many keys is refused'),
    large(
      bound(keys, TOO_LARGE, async (count) => kv.deleteRange(await smallKeys(count, 'doomed', 2 * keys)), {
        far: 2 * keys,
      }),
    ),
    large(
      bound(Math.floor(size / 1e6), TOO_LARGE, async (count) =>
        kv.deleteRange(await largeKeys(count, 'deleted')),
      ),
    ),
    testedBy(`${STATE}/erasure/erase.test.ts`, 'an erasure that is too large has no effect'),
  ],
  'erasure records, until you remove old ones': () =>
    testedBy(`${STATE}/erasure/erasure-records.test.ts`, 'a token that fills the table'),
  'principal (the author of a change)': (max) =>
    textBound(max, INVALID, (principal) => kv.put('a', '', { principal })),
  'reason for a change': (max) => textBound(max, INVALID, (reason) => kv.put('a', '', { reason })),
  'timeout of an operation': (max) =>
    bound(max, BAD_REQUEST, (timeoutMs) => kv.get('a', { timeoutMs }), { far: 2 ** 53 }),

  // Transactions
  'transaction size': (max) =>
    bound(
      max,
      TOO_LARGE,
      (size) => replica.commit(times(64, (i) => op.put(`t${i}`, new Uint8Array(size / 64)))),
      { overhead: 1024 },
    ),
  compares: (onKeys, onRanges) => [
    bound(onKeys, TOO_LARGE, (count) =>
      kv.transact({ compares: times(count, () => compare.exists('a')), success: [], failure: [] }),
    ),
    bound(onRanges, TOO_LARGE, (count) => compareRanges(times(count, () => 1))),
  ],
  'keys in compared ranges': (inOne, inAll) => [
    bound(inOne, TOO_LARGE, (count) => compareRanges([count])),
    bound(
      inAll,
      TOO_LARGE,
      (count) => compareRanges(times(Math.ceil(count / inOne), (i) => Math.min(inOne, count - i * inOne))),
      { far: 2 * inAll },
    ),
  ],
  'operations in a branch': (all, onRanges) => [
    bound(all, TOO_LARGE, (count) => replica.commit(times(count, (i) => op.put(`o${i}`, '')))),
    bound(onRanges, TOO_LARGE, (count) => replica.commit(times(count, (i) => op.deletePrefix(`none/${i}/`)))),
  ],
  'data returned by gets': (readOnly, writing) => [
    bound(readOnly, TOO_LARGE, (size) => getBytes(size), { far: 500 * MIB, overhead: 256 }),
    bound(writing, TOO_LARGE, (size) => getBytes(size, op.put('a', '')), { far: 500 * MIB, overhead: 256 }),
  ],
  'all deletions together': () =>
    testedBy(`${STATE}/kv/many-ranges.test.ts`, 'the ranges of a transaction share combined limits'),
  'operations in a transaction of the etcd API': (inBranch, inAll) => [
    bound(inBranch, /too many operations/, (count) => replica.etcd('txn', { success: etcdGets(count) })),
    bound(
      inAll,
      /too many operations/,
      (count) => {
        const success = times(64, () => ({ request_txn: { failure: etcdGets(inAll / 64 - 1) } }));
        return replica.etcd('txn', { success, failure: etcdGets(count - inAll) });
      },
      { far: 5 * inAll },
    ),
  ],

  // Leases, locks and sessions
  leases: (max) =>
    // The two workers of startState() have a lease each.
    stateCapacity(max - 2, OVERLOADED, () => ({ type: 'lease-grant', origin, ttlMs: 60_000 })),
  'TTL of a key': (max) => bound(max, BAD_REQUEST, (ttlMs) => kv.put('ttl', '', { ttlMs })),
  'TTL of a lease': (min, max) => {
    const grant = (ttlMs: number) =>
      replica.http('/v1/leases', { method: 'POST', body: JSON.stringify({ ttlMs }) });
    return [bound(max, /^400/, grant), bound(-min, /^400/, (negated) => grant(-negated), { far: 0 })];
  },
  'keys attached to one lease': (max) =>
    capacity(max, TOO_LARGE, async () => {
      const { id: lease } = await kv.lease.grant({ ttlMs: 3_600_000 });
      return (numbers) => replica.commit(numbers.map((i) => op.put(`leased/${i}`, '', { lease })));
    }),
  'value of a lock or an election': (max) =>
    textBound(max, TOO_LARGE, async (value) => (await kv.lock.acquire('lock', { value })).release()),
  'sessions (one for each client that writes)': () =>
    testedBy(`${STATE}/session/result-store.ci.test.ts`, 'abandoned sessions neither block new ones'),
  'time that a session outlives a client that was not closed': () =>
    testedBy(`${STATE}/persistence/kv-state.ci.test.ts`, 'a session expires by cluster time and never early'),
  'idempotency keys (the HTTP header `Idempotency-Key`, and the `id` of a journal append)': (max) => [
    textBound(max, INVALID, (id) => kv.journal('ids').append('', { id })),
    bound(max, /^4(00|13)/, (length) =>
      replica.http('/v1/kv/a', { method: 'PUT', headers: { 'Idempotency-Key': 'i'.repeat(length) } }),
    ),
    testedBy(`${STATE}/session/result-store.ci.test.ts`, 'a token that fills its space is refused'),
  ],
  'time that an idempotency key is remembered': () =>
    testedBy(`${STATE}/persistence/kv-state.ci.test.ts`, 'is reusable after its TTL'),

  // Job queues and journals
  'journals and queues in a cluster': () =>
    testedBy(`${STATE}/journal/journals.ci.test.ts`, 'a token that creates too many journals'),
  'journals without a retention policy': () =>
    testedBy(`${STATE}/journal/journals.ci.test.ts`, 'a token that creates too many journals'),
  'name of a journal or queue': (max) => [
    textBound(max, INVALID, (name) => kv.journal(name).append('')),
    textBound(max, INVALID, (name) => kv.queue(name).add(null)),
  ],
  'journal entry': (max) => textBound(max, TOO_LARGE, (entry) => kv.journal('j').append(entry)),
  'entries in one `appendAll()`': (max) =>
    bound(max, TOO_LARGE, (count) => kv.journal('j').appendAll(times(count, () => ''))),
  'job data': (size, reserved) =>
    bound(size - reserved, TOO_LARGE, (length) => queue.add('x'.repeat(length - 2))),
  'result or progress of a job': (max) => [
    textBound(max, TOO_LARGE, (result) => replica.inJob((job) => job.finishWith(result)), 1024),
    textBound(max, TOO_LARGE, (progress) => replica.inJob((job) => job.setProgress(progress)), 1024),
  ],
  'result or error of a job whose token has reached its quota': (max) =>
    bound(max, /counts/, (length) => {
      if (!isExemptFromQuota([attemptEnd.complete(ATTEMPT, 'x'.repeat(length))]))
        throw new Error('it counts toward the quota');
    }),
  'stored error of an attempt': (max) =>
    check(async (t) => {
      const jobs = replica.newQueue();
      const worker = jobs.work(({ data }) => Promise.reject(new Error('x'.repeat(data as number))), {
        onFailed: () => undefined,
      });
      t.teardown(() => worker.close());
      for (const length of [max, 32 * MIB]) {
        await jobs.add(length, { id: `${length}`, attempts: 1 });
        await t.rejects(jobs.result(`${length}`));
        t.equal((await jobs.get(`${length}`))?.error?.length, max);
      }
    }),
  'stored error of a step, with its causes and fields': (max) =>
    check(async (t) => {
      const storedLength = (fields: number): number => {
        const error = Object.assign(
          new KvdError('KVD_TIMEOUT', ''),
          { stack: '' },
          ...times(fields, (i) => ({ [`f${i}`]: 'x'.repeat(1_000) })),
        );
        return JSON.stringify(encodeError(error)).length;
      };
      t.ok(storedLength(max / 1024 - 2) > max - 3_000, 'what fits is kept');
      t.ok(storedLength(20_000) < 1.1 * max);
    }),
  'job id': (max) => textBound(max, INVALID, (id) => queue.add(null, { id })),
  'attempts of a job': (max) => bound(max, BAD_REQUEST, (attempts) => queue.add(null, { attempts })),
  'priority of a job': (max) =>
    [1, -1].map((sign) => bound(max, BAD_REQUEST, (size) => queue.add(null, { priority: sign * size }))),
  'delay, sleep, backoff, attempt timeout or retention of a job': (max) => [
    ...['delayMs', 'backoffMs', 'attemptTimeoutMs', 'keepMs'].map((option) =>
      bound(max, BAD_REQUEST, (ms) => queue.add(null, { [option]: ms })),
    ),
    bound(max, BAD_REQUEST, (timeoutMs) => applyAlone(inTxn(op.wait(waitOf('p', 'w'), { timeoutMs })))),
  ],
  'nesting in the data, result, progress or steps of a job': (max) => [
    bound(max, INVALID, (levels) => queue.add(nestedValue(levels)), { far: 1e6 }),
    bound(max, INVALID, (levels) => replica.inJob((job) => job.setProgress(nestedValue(levels))), {
      far: 1e6,
    }),
    bound(max, INVALID, (levels) => replica.inJob((job) => job.finishWith(nestedValue(levels))), {
      far: 1e6,
    }),
  ],
  'steps of a job': (count, size) => {
    const step = (name: string, result: string): Command =>
      inTxn(recordStepOperation(ATTEMPT, { name, result }));
    return [
      stateCapacity(count, TOO_LARGE, (i) => step(`s${i}`, '1')),
      textBound(size, TOO_LARGE, (text) => applyAlone(step('s', `"${text}"`)), 1024),
    ];
  },
  'sleeps, waits for signals and child jobs of a job': (max) =>
    stateCapacity(max, TOO_LARGE, (i) => inTxn(op.wait(waitOf('p', `w${i}`), { timeoutMs: 1_000 }))),
  'signals that a job has not received': (count, size) => [
    stateCapacity(count, TOO_LARGE, () => inTxn(op.signal('q', 'p', 'go'))),
    textBound(size, TOO_LARGE, (data) => applyAlone(inTxn(op.signal('q', 'p', 'go', data))), 4096),
  ],
  'name of a group': (max) => textBound(max, INVALID, (group) => queue.add(null, { group })),
  'name of a signal': (max) =>
    textBound(max, INVALID, (name) => applyAlone(inTxn(op.signal('q', 'p', name)))),
  'name of a wait': (max) =>
    textBound(max, INVALID, (name) => applyAlone(inTxn(op.wait(waitOf('p', name), { timeoutMs: 1 })))),
  'steps, waits and signals of all the jobs that one command deletes': () =>
    testedBy(`${STATE}/queue/queues.test.ts`, 'one command deletes a bounded number of steps'),
  'descendants that are erased together with a job': (max) =>
    large(
      bound(
        max,
        TOO_LARGE,
        async (count) => {
          const { apply, commit } = await startState();
          // A job has too few waits for that many children, so the first child has the other half.
          const call = (i: number) =>
            op.call(
              i < count / 2 ? waitOf('p', `w${i}`) : waitOf('c0', `w${i}`, 'children'),
              op.enqueue('children', null, { id: `c${i}` }),
            );
          for (let first = 0; first < count; first += 500)
            await commit(...times(Math.min(500, count - first), (i) => call(first + i)));
          await apply({ type: 'erase', origin, target: { type: 'job', queue: 'q', id: 'p' } });
        },
        { far: 2 * max },
      ),
    ),
  'concurrency of a worker': (max) =>
    bound(max, BAD_REQUEST, (concurrency) =>
      replica
        .newQueue()
        .work(() => undefined, { concurrency })
        .close(),
    ),
  'cron expression': (length, items, itemLength) => {
    const schedule = (cron: string) => queue.schedule('s', { cron });
    return [
      bound(length, BAD_REQUEST, (size) => schedule('0 0 1 1'.padEnd(size - 1).concat('*')), {
        far: 32 * MIB,
      }),
      bound(
        items,
        BAD_REQUEST,
        (count) => schedule(`${times(count, (i) => `${i % 30}-${30 + Math.floor(i / 30)}`).join()} 0 1 1 *`),
        { far: 900 },
      ),
      bound(itemLength, BAD_REQUEST, (size) => schedule(`${'1'.padStart(size, '0')} 0 1 1 *`)),
    ];
  },
  'cron expression and options of a schedule, as JSON': () =>
    testedBy(`${STATE}/queue/queues.test.ts`, 'a schedule that would be too large for the queue is refused'),
  'record of a schedule or a worker': (max) =>
    bound(max, /ignored/, async (size) => {
      const { cluster, commit } = await startState();
      await commit(op.put('kvd/queue/q/schedule/s', '{"everyMs":1000'.padEnd(size - 1).concat('}')));
      if (cluster.state.dueQueueWork(cluster).schedules.length === 0) throw new Error('it is ignored');
    }),

  // Replicated objects
  'name of a replicated object': (max) =>
    textBound(max, INVALID, (name) => withObject(name, (object) => object.do(1))),
  'command, as JSON': (max, overhead) =>
    textBound(max, TOO_LARGE, (command) => withObject('o', (object) => object.do(command)), overhead + 20),
  'command ids': (size, count) => [
    textBound(size, INVALID, (id) => withObject('ids', (object) => object.do(1, { id }))),
    capacity(count, OVERLOADED, async () => {
      const cache = new ApplyResultCache();
      return (numbers) => {
        const { code } =
          numbers
            .map((i) =>
              cache.applyOnce(`${i}`, { key: `${i}`, fingerprint: '' }, 1, () => ({
                code: 'done',
                text: '',
              })),
            )
            .at(-1) ?? {};
        if (code !== 'done') throw new Error(code);
      };
    }),
  ],
  'results kept for a process that has fallen behind': (max) =>
    bound(max, /forgotten/, (count) => {
      const cache = new ApplyResultCache();
      for (let i = 0; i < count; i += 1)
        cache.applyOnce(`${i}`, undefined, 1, () => ({ code: 'done', text: '' }));
      if (cache.get('0', undefined) === undefined) throw new Error('the first is forgotten');
    }),

  // Your own state machine
  'a command, encoded': (max) =>
    bound(max, TOO_LARGE, (size) => submit(new Uint8Array(size - 5)), { far: 1024 * MIB }),
  'a result, encoded': (max) =>
    bound(max, /^KVD_RESULT_LOST/, (size) => submit(size - 5, { id: `${size}` }), { far: 1024 * MIB }),
  'nesting in a command or a result': (max) =>
    bound(max, BAD_REQUEST, (levels) => submit(nestedValue(levels)), { far: 1e6 }),
  'pending commands at one replica': (count, size) => [
    large(bound(count, OVERLOADED, (calls) => allOf(times(calls, () => submit(null))), { far: 2 * count })),
    bound(size / MIB, OVERLOADED, (calls) => {
      const command = new Uint8Array(MIB - 5);
      return allOf(times(calls, () => submit(command)));
    }),
  ],
  'pending reads at one replica': (max) =>
    large(
      bound(max, OVERLOADED, (calls) => allOf(times(calls, () => log.read(() => 0, PATIENT))), {
        far: 2 * max,
      }),
    ),
  'an `id`': (max) => textBound(max, BAD_REQUEST, (id) => submit(null, { id })),
  'memory for the ids within `idRetentionMs`, each with its result and about 40 bytes': (max) =>
    large(
      capacity(
        max / MIB,
        OVERLOADED,
        async (t) => {
          const own = await openLog(new Counters(t));
          return ([number]) => own.submit(MIB - 5, { ...PATIENT, id: `${number}` });
        },
        1,
      ),
    ),

  // Members and tokens
  'members of a cluster': (max) =>
    bound(max, /the limit is/, (count) => daemonFlags('--peers', peers(count))),
  'name of a site': (max) =>
    bound(max, /a site name has/, (length) => daemonFlags('--peers', peers(1), '--site', 's'.repeat(length))),
  tokens: () => testedBy(`${STATE}/session/result-store.ci.test.ts`, 'at the limit on tokens'),
  'name of a token': (max) => textBound(max, INVALID, (name) => applyAlone(createToken(name))),
  'permissions of a token': (max) => [
    bound(max, INVALID, (count) => applyAlone(createToken('t', count))),
    bound(max, INVALID, (count) => applyAlone(createToken('t', 0, count))),
  ],
  roles: (roles, permissions, ofToken) => [
    stateCapacity(roles, OVERLOADED, createRole),
    stateCapacity(
      permissions,
      OVERLOADED,
      (i) => ({ type: 'role-grant', origin, role: 'r0', grant: rangeGrant(i), given: true }),
      createRole(0),
    ),
    capacity(
      ofToken,
      OVERLOADED,
      async () => {
        const { apply } = await startState();
        await apply(...times(roles, createRole), createToken('t'));
        return ([number]) =>
          apply({ type: 'token-role', origin, name: 't', role: `r${number}`, given: true });
      },
      1,
    ),
  ],

  // Connections and requests
  'connections on each port': () => testedBy(`${DAEMON}/http.test.ts`, 'excess connections are dropped'),
  'requests in flight': () =>
    testedBy(`${DAEMON}/client-listener.test.ts`, 'pending requests are bounded by count and bytes'),
  'writes waiting to enter the log': () =>
    testedBy('packages/store/service/test/fair-scheduling.test.ts', 'command is admitted to a full queue'),
  watches: () => [
    testedBy(`${DAEMON}/client-listener.test.ts`, 'a watch above the limit ends immediately'),
    testedBy('packages/store/service/test/watch-hub.test.ts', 'the number of watches is limited'),
  ],
  'concurrent backups': () =>
    testedBy(`${DAEMON}/http-snapshot.test.ts`, 'at most two snapshots run concurrently'),
  'concurrent streams of the log to archives': (max) =>
    capacity(
      max,
      /^429/,
      async (t) => {
        // fetch() ends a response that has been garbage collected.
        const streams: Response[] = [];
        t.teardown(() => Promise.all(streams.map(async ({ body }) => body?.cancel())));
        return async () => streams.push(await replica.http('/v1/log'));
      },
      1,
    ),
  'concurrent calls of the etcd API': () =>
    testedBy('packages/store/etcd/test/http2.test.ts', 'canceled calls count toward the concurrency limit'),
  'keys and values in a response of the etcd API': (max) => {
    const read = async (count: number): Promise<void> => {
      const { from, to } = await largeKeys(count);
      await replica.etcd('range', { key: base64(from), range_end: base64(to) });
    };
    const concurrently = check(async (t) => {
      const gets = { success: etcdGets(128, (await largeKeys(1)).from) };
      const outcomes = await Promise.allSettled(
        times(8, (i) => (i % 2 === 0 ? replica.etcd('txn', gets) : read(LARGE_KEYS))),
      );
      for (const outcome of outcomes)
        if (outcome.status === 'rejected') t.match(outcome.reason, { message: /^(429|503)/ });
    });
    return [bound(Math.floor(max / 1e6), /would exceed the limit/, read), large(concurrently)];
  },

  // HTTP requests
  'concurrent HTTP requests': () => [
    testedBy(`${DAEMON}/http.test.ts`, 'requests above the concurrency limit are rejected'),
    testedBy(`${DAEMON}/http-watch.test.ts`, 'one token cannot use up the watch limit'),
  ],
  'concurrent scans, searches, history reads and restores': () =>
    testedBy(`${DAEMON}/http.test.ts`, 'scans above the concurrency limit are queued'),
  'large bodies in transit': () => testedBy(`${DAEMON}/body.test.ts`, 'stalled large uploads do not block'),
  'unread responses': (max) => [
    testedBy(`${DAEMON}/client-listener.test.ts`, 'unread responses of all clients together'),
    check(async (t) => {
      await kv.put('unread', new Uint8Array(1e6));
      const get = {
        type: 'get',
        ...PATIENT,
        consistency: 'stale',
        key: bytes('unread'),
        revision: 0,
      } as const;
      const hello = encodeClientHello({ type: 'client-hello', protocolVersion: 1, clusterId: '', name: '' });
      const frame = Buffer.concat([hello, ...times(60, (at) => encodeRequest(at + 1, get))]);
      const options = { headers: { [EXTENDED_WELCOME_HEADER]: '1' } };
      const dial = () =>
        dialWebSocket(replica.cluster.endpoints[0] ?? '', '/client', options, null).on(
          'error',
          () => undefined,
        );
      const sockets = times(Math.ceil((10 * max) / 60e6), dial);
      await Promise.all(sockets.map((ws) => once(ws, 'open')));
      for (const ws of sockets) {
        ws.pause();
        ws.send(frame);
      }
      // The kernel's buffers take some responses, which leaves room for a few more. So a client that reads asks for many at once.
      const countServed = async (): Promise<number> => {
        const ws = dial().once('open', () => ws.send(frame));
        const types: string[] = [];
        for await (const [data] of on(ws, 'message')) {
          decodeServerFrame(data, {
            onWelcome: () => undefined,
            onWatchMessage: () => undefined,
            onResponse: (_id, { type }) => void types.push(type),
          });
          if (types.length === 60) break;
        }
        ws.terminate();
        return types.filter((type) => type !== 'error').length;
      };
      await until(async () => (await countServed()) < 60, 'a refusal');
      await until(async () => (await countServed()) === 60, 'the eviction of the stalled clients');
      t.pass();
      for (const ws of sockets) ws.terminate();
    }),
  ],
  'path and headers': (max) =>
    // A client that is still sending when the replica closes the connection may not see the response.
    bound(
      max,
      /^431|fetch failed/,
      (length) => replica.http('/livez', { headers: { padding: 'x'.repeat(length) } }),
      { overhead: 512 },
    ),
  'search text': (max, ignoringCase) => [
    bound(max, /^4(00|13)/, (length) => search(`prefix=none&text=${'x'.repeat(length)}`)),
    bound(ignoringCase, /^4(00|13)/, (length) =>
      search(`prefix=none&ignore_case=true&text=${'x'.repeat(length)}`),
    ),
  ],
  'data that one search request examines': (keys, size) =>
    check(async (t) => {
      await smallKeys(0);
      await largeKeys(0);
      for (const [prefix, limit] of [
        ['small', keys],
        ['large', size / 1e6],
      ] as const) {
        const examined = Number((await search(`prefix=${prefix}/&text=absent`)).next?.split('/')[1]);
        t.ok(examined >= limit && examined < 1.2 * limit, `${examined} keys of ${prefix}`);
      }
    }),
  'history of a job in one response': (max) =>
    large(
      bound(
        Math.floor(max / 1e6),
        /^413/,
        async (count) => (await replica.http(`${await jobWith('step', count)}/history`)).body?.cancel(),
        { far: 400 },
      ),
    ),
  'waits of a job in one response': (max) =>
    large(
      bound(
        Math.floor(max / 1e6),
        /left out/,
        async (count) => {
          const job = (await (await replica.http(await jobWith('wait', count))).json()) as {
            waitsOmitted?: boolean;
          };
          if (job.waitsOmitted === true) throw new Error('some are left out');
        },
        { far: 200 },
      ),
    ),
  'time to send the headers': () =>
    testedBy(`${DAEMON}/http.test.ts`, 'a slow or idle client is disconnected'),
  'time to send the whole request': () =>
    testedBy(`${DAEMON}/http.test.ts`, 'a slow or idle client is disconnected'),
  'time that a response may remain unread': (max) =>
    large(
      check(async (t) => {
        await largeKeys(0);
        const [host = '', port] = replica.cluster.address(1).split(':');
        const socket = connect(Number(port), host).on('error', () => undefined);
        socket.write(`GET /v1/kv?prefix=large/ HTTP/1.1\r\nHost: ${host}\r\nConnection: close\r\n\r\n`);
        await sleep(2 * max);
        let received = 0;
        await once(
          socket.on('data', ({ length }: Buffer) => (received += length)),
          'close',
        ).catch(() => undefined);
        t.ok(received < (LARGE_KEYS * 1e6) / 2, 'the replica has closed the connection');
      }),
    ),

  // Files for kvctl load
  'file size': (whole, line) => [
    bound(whole, /may be larger than/, (size) => parseFile('a.env', '#'.padEnd(size)), { far: 2 * whole }),
    bound(
      line,
      /longer than/,
      (size) => parseFile('a.jsonl', `{"key":"b","value":""}\n${'{"key":"a","value":""'.padEnd(size - 1)}}`),
      { far: 8 * line },
    ),
  ],
  nesting: (inSettings, inJson) => [
    bound(inSettings, /nest/, (levels) => parseFile('a.yaml', `${'- '.repeat(levels)}a`), { far: 500_000 }),
    bound(inSettings, /nest/, (levels) => parseFile('a.toml', `${'a.'.repeat(levels - 1)}a = 1`), {
      far: 10_000,
    }),
    bound(inJson, /levels/, (levels) => parseFile('a.json', `{"a":${nested(levels - 1)}}`), { far: 1e7 }),
  ],
  'entries, rows or settings, including empty ones': (max) => [
    testedBy('packages/tools/kvctl/test/load-refusals.ci.test.ts', 'many.env'),
    large(bound(max, /entries/, (count) => parseFile('a.env', 'A=1\n'.repeat(count)), { far: 7e6 })),
  ],
  'columns of a table': (max) =>
    bound(max, /columns/, (count) => parseFile('a.csv', `key,value\na${','.repeat(count - 1)}`), {
      far: 3e7,
    }),
  'values in a JSON document': (max) =>
    large(
      bound(
        max,
        /values/,
        (count) => parseFile('a.json', `[{"key":"a","value":"","more":[${'0,'.repeat(count - 6)}0]}]`),
        { far: 1.5e7 },
      ),
    ),
  'keys and values of all settings': (max) =>
    bound(
      Math.floor(max / 1e6),
      /expand to more/,
      (count) => parseFile('a.yaml', `a: &a ${MEGABYTE}\nb: [${'*a,'.repeat(count - 1)}]`),
      { far: 100_000 },
    ),
  'indicators in YAML (commas, opening brackets, and `:`, `-` or `?` before a space)': (max) => [
    testedBy('packages/tools/kvctl/test/load-refusals.ci.test.ts', 'long.yaml'),
    large(bound(max, /indicators/, (count) => parseFile('a.yaml', '- a\n'.repeat(count)), { far: 7e6 })),
  ],
  'names that the merge keys of a YAML file copy': (max) =>
    large(
      bound(
        max / 1_000,
        /merge/,
        (count) =>
          parseFile(
            'a.yaml',
            `a: &a {${times(1_000, (i) => `k${i}: 1`).join()}}\nb:\n${'- <<: *a\n'.repeat(count)}`,
          ),
        { overhead: 1 },
      ),
    ),
  'tokens in TOML (names, values and punctuation)': (max) =>
    large(
      bound(
        max / 3,
        /tokens of TOML/,
        (count) => parseFile('a.toml', times(count, (i) => `k${i}=1\n`).join('')),
        { far: max },
      ),
    ),
  'a string or number in TOML': (max) =>
    bound(max, /at most/, (length) => parseFile('a.toml', `a = "${'x'.repeat(length - 2)}"`), { far: 3e7 }),

  // Other limits of kvctl
  'entries that `SCAN` lists in a script': (max) =>
    check(async (t) => {
      await smallKeys(0);
      const { stdout } = await runProgram(
        kvctlBin,
        ['run', '-', '-e', replica.cluster.address(1), '--timeout', '60000'],
        { input: 'SCAN small/\n' },
      );
      t.equal(stdout.match(/^ {2}small\//gm)?.length, max);
    }),
  'value that is passed to a program in an environment variable': (max) =>
    textBound(max, /left out/, (value) => {
      if (envVariable('V', bytes(value))['V'] !== value) throw new Error('it is left out');
    }),
  'replicas with which a local cluster starts': (max) =>
    bound(max, /at most/, (count) => parseTopology(`a=${count}`), { far: 1e12 }),
  'simulated round trip between its sites': (max) =>
    bound(max, /exceeds the maximum/, (ms) => parseTopology('a=1,b=1', `a-b=${ms}`)),
};

const rows = readRows().filter(({ limit }) => !/^(no fixed limit|not enforced)/.test(limit));

t.test('every row has a case, and every case a row', async (t) => {
  t.same(Object.keys(CASES).sort(), rows.map(({ item }) => item).sort());
});

// The system reports only the peak of a process's memory, so the large cases come last.
for (const isLarge of IS_FULL_RUN ? [false, true] : [false])
  for (const { item, figures } of rows) {
    const cases = [CASES[item]?.(...figures) ?? []]
      .flat()
      .filter((each) => (each.isLarge ?? false) === isLarge);
    if (cases.length === 0) continue;
    t.test(isLarge ? `large: ${item}` : item, async (t) => {
      for (const each of cases) await each.run(t);
      const cap = isLarge ? LARGE_MEMORY_CAP_BYTES : MEMORY_CAP_BYTES;
      const peaks = { replica: replica.peakBytes, clients: 1024 * process.resourceUsage().maxRSS };
      for (const [name, peak] of Object.entries(peaks))
        t.ok(peak <= cap, `${name}: ${Math.round(peak / MIB)} MiB`);
    });
  }
