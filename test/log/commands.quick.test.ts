/** What `submit()` and `read()` promise: values, order, ids, limits, and failures of `apply()`. */
import { once } from 'node:events';
import { isDeepStrictEqual } from 'node:util';
import { runInNewContext } from 'node:vm';
import { type KvdError, Rejection } from '@kvd/log-library';
import { test } from 'tap';
import { Counter, logCluster, PATIENT } from './support/counter-logs.js';

const stateless = <Command, Result>(apply: (command: Command) => Result) => ({
  apply,
  snapshot: () => [],
  restore: (chunks: AsyncIterable<Uint8Array>) => Array.fromAsync(chunks).then(() => undefined),
});

test('commands are applied once and in order, wherever they are submitted', async (t) => {
  const { openThree } = await logCluster(t, 3);
  const machines = [new Counter(), new Counter(), new Counter()] as const;
  const logs = await openThree((id) => machines[id - 1] as Counter);
  const submitting = Promise.all(
    logs.map((log) => Promise.all(Array.from({ length: 2_000 }, () => log.submit(1, PATIENT)))),
  );
  await logs[0].transferLeadership(2);
  await logs[0].transferLeadership(3);
  const totals = await submitting;
  const upTo6000 = Array.from({ length: 6_000 }, (_, at) => at + 1).join();
  for (const own of totals) t.equal(own.join(), own.toSorted((a, b) => a - b).join());
  t.equal(
    totals
      .flat()
      .sort((a, b) => a - b)
      .join(),
    upTo6000,
  );
  for (const [at, log] of logs.entries())
    t.equal(await log.read(() => machines[at]?.applied.map(({ index }) => index).join(), PATIENT), upTo6000);

  await Promise.all([logs[1].close(), logs[2].close()]);
  await t.rejects(
    logs[0].read(() => 0, { timeoutMs: 200 }),
    { code: 'KVD_TIMEOUT' },
  );
  const aborter = new AbortController();
  const aborted = logs[0].submit(1, { signal: aborter.signal });
  aborter.abort();
  await t.rejects(aborted, { code: 'KVD_CLOSED', outcome: 'not-done' });
});

test('an id keeps its outcome through snapshots and restarts', async (t) => {
  const { open, closeAll } = await logCluster(t, 1, { snapshotSlots: 20 });
  const first = await open(new Counter());
  t.strictSame(await Promise.all([first.submit(5, { id: 'a' }), first.submit(5, { id: 'a' })]), [5, 5]);
  await t.rejects(first.submit(-1, { id: 'b' }), { code: 'KVD_REJECTED', message: '-1 is not positive' });
  while ((await first.status()).snapshotIndex < 2) await first.submit(1);
  const total = await first.submit(1, { id: 'c' });
  await closeAll();
  const machine = new Counter();
  const log = await open(machine);
  t.equal(machine.restores, 1);
  t.equal(await log.submit(5, { id: 'a' }), 5);
  t.equal(await log.submit(1, { id: 'c' }), total);
  await t.rejects(log.submit(-1, { id: 'b' }), { code: 'KVD_REJECTED', message: '-1 is not positive' });
  await t.rejects(log.submit(6, { id: 'a' }), { code: 'KVD_IDEMPOTENCY_CONFLICT' });
  t.equal(machine.state.total, total);
});

test('a retry gets the same Rejection as the first attempt, also from a snapshot', async (t) => {
  const { open, closeAll } = await logCluster(t, 1, { snapshotSlots: 20 });
  const message = `${'long '.repeat(1_000)}\ud83d`;
  const machine = () =>
    stateless((isRejected: boolean) => {
      const cause = Object.assign(new Error('below', { cause: [1n] }), { code: 'E_BELOW' });
      if (isRejected) throw Object.assign(new Rejection(message, { cause }), { name: 'Overdrawn', cents: 5 });
    });
  const log = await open(machine());
  const attempt = (at: typeof log) => at.submit(true, { id: 'a' }).catch((error: KvdError) => error);
  const describe = (error: unknown): unknown =>
    error instanceof Error
      ? [error.constructor, error.message, { ...(error as object), cause: describe(error.cause) }]
      : error;
  const first = await attempt(log);
  t.match(first, { code: 'KVD_REJECTED', cause: { cents: 5 } });
  t.equal(first?.message, message);
  const retries = [await attempt(log)];
  while ((await log.status()).snapshotIndex === 0) await log.submit(false);
  await closeAll();
  retries.push(await attempt(await open(machine())));
  for (const retry of retries) t.strictSame(describe(retry), describe(first));
  t.strictSame({ ...(retries[0]?.cause as object) }, { name: 'Overdrawn', cents: 5 });
});

test('a value arrives the same, with or without binary data beside it', async (t) => {
  const log = await (await logCluster(t, 1)).open(stateless((command: unknown) => command));
  const values = [
    0,
    -0,
    { at: [-0, 1] },
    5n,
    32,
    -1,
    1e300,
    Number.NaN,
    '',
    '\uFEFFé\ud83d',
    null,
    true,
    [],
    { toJSON: 1, a: [{}] },
  ];
  for (const value of [...values, '\0'.repeat(500_000)]) {
    t.ok(isDeepStrictEqual(await log.submit(value), value));
    t.ok(isDeepStrictEqual(await log.submit([value, Uint8Array.of(1)]), [value, Uint8Array.of(1)]));
  }
  t.strictSame(await log.submit({ omitted: undefined, list: [undefined] }), { list: [null] });
  t.strictSame(await log.submit(runInNewContext('[new Date(5), Uint8Array.of(1), {}]')), [
    new Date(5),
    Uint8Array.of(1),
    {},
  ]);
});

test('a Buffer arrives as a Buffer in apply(), in a result, in a retry and at a reader', async (t) => {
  const { open } = await logCluster(t, 1);
  const log = await open(stateless((command: unknown) => command));
  const values = [Buffer.from('first'), { text: Buffer.from('hello'), bytes: Uint8Array.of(1) }];
  for (const [at, value] of values.entries())
    for (const options of [{}, { id: `${at}` }, { id: `${at}` }])
      t.ok(isDeepStrictEqual(await log.submit(value, options), value));
  const commands = await Array.fromAsync(log.entries({ follow: false }), ({ command }) => command);
  t.ok(isDeepStrictEqual(commands, [values[0], values[0], values[1], values[1]]));
  t.ok(
    isDeepStrictEqual(await log.submit(new TextEncoder().encode('first'), { id: '0' }), values[0]),
    'a retry is recognized although an earlier release has sent its Buffer as a Uint8Array',
  );
});

test('commands and results are copies, and what cannot be copied is refused', async (t) => {
  const { open } = await logCluster(t, 1);
  const seen: unknown[] = [];
  const log = await open(
    stateless((command: unknown) => (command === 'map' ? new Map() : (seen.push(command), seen))),
  );
  const make = () => ({
    bytes: Uint8Array.of(1, 2),
    at: new Date(5),
    big: 2n ** 62n,
    [`\uFEFF${'€'.repeat(63)}`]: [`\uFEFF${'x'.repeat(300)}`, { cutEmoji: '😀'.repeat(200).slice(0, -1) }],
    list: [2 ** 40, 0.5, null],
  });
  const command = make();
  const results = Promise.all([log.submit(command), log.submit('next')]);
  command.bytes.fill(0);
  t.strictSame(await results, [[make()], [make(), 'next']]);
  const cycle: unknown[] = [];
  cycle.push(cycle);
  for (const bad of [
    new Map(),
    [new Set()],
    { f() {} },
    Float64Array.of(1),
    Object.assign([], { 1: 'after a hole' }),
    Object.assign([1], { length: 2 ** 32 - 1 }),
    Object.assign([], { 1: 'as many fields as holes', name: 'a' }),
    Object.assign([1], { name: 'a' }),
    Object.assign(new Date(5), { zone: 'UTC' }),
    { [Symbol('key')]: 1 },
    new (class extends Array {})(),
    new (class extends Date {})(),
    new (class extends Uint8Array {})(1),
    2n ** 64n,
    cycle,
    JSON.parse('{"__proto__":1}'),
  ])
    await t.rejects(log.submit(bad), { code: 'KVD_BAD_REQUEST' });
  await t.rejects(log.submit(new Uint8Array(2 ** 20)), { code: 'KVD_TOO_LARGE' });
  await t.rejects(log.submit(1, { id: '' }), { code: 'KVD_BAD_REQUEST' });
  t.equal(seen.length, 2);
  await t.rejects(log.submit('map'), { code: 'KVD_RESULT_LOST', message: /was applied.*Map/ });
});

test('too many pending commands are refused until others have ended', async (t) => {
  const { open } = await logCluster(t, 1);
  const log = await open(stateless(({ length }: Uint8Array) => length));
  const command = new Uint8Array(1_000_000);
  const outcomes = await Promise.all(
    Array.from({ length: 70 }, () => log.submit(command, PATIENT).catch(({ code }) => code)),
  );
  t.strictSame([...new Set(outcomes)], [command.length, 'KVD_OVERLOADED']);
  t.equal(await log.submit(command, PATIENT), command.length);
});

test('a slow machine yields to the event loop within a batch, also during a replay', async (t) => {
  const { open, closeAll } = await logCluster(t, 1);
  let inThisTurn = 0;
  let mostInOneTurn = 0;
  const machine = stateless(() => {
    Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, 2);
    if (inThisTurn++ === 0) setImmediate(() => (inThisTurn = 0));
    mostInOneTurn = Math.max(mostInOneTurn, inThisTurn);
  });
  const log = await open(machine);
  await Promise.all(Array.from({ length: 100 }, () => log.submit(null, PATIENT)));
  await closeAll();
  t.equal((await (await open({ ...machine })).status()).index, 100);
  t.ok(mostInOneTurn < 25, `${mostInOneTurn} commands in one turn`);
});

test('an exception in apply() stops the replica, and corrected code continues with that command', async (t) => {
  const { open } = await logCluster(t, 1);
  const cause = new RangeError('unlucky');
  class Buggy extends Counter {
    override apply(...args: Parameters<Counter['apply']>): number {
      const total = super.apply(...args);
      if (args[0] === 13) throw cause;
      return total;
    }
  }
  const buggy = new Buggy();
  const log = await open(buggy);
  const failed = once(log, 'error');
  const outcomes = await Promise.all(
    [1, 13, 100].map((amount) => log.submit(amount, { id: `${amount}` }).catch(({ code }) => code)),
  );
  t.strictSame(outcomes, [1, 'KVD_OUTCOME_UNKNOWN', 'KVD_OUTCOME_UNKNOWN']);
  const [error] = await failed;
  t.match(error, { code: 'KVD_MACHINE_FAILED', index: 2, message: /index 2: .*unlucky/ });
  t.equal(error.cause, cause);
  t.equal(buggy.applied.length, 2);
  await t.rejects(
    log.read(() => 0),
    { code: 'KVD_CLOSED' },
  );
  await t.rejects(open(new Buggy()), { code: 'KVD_MACHINE_FAILED', index: 2 });
  await t.rejects(open(stateless(async () => 0)), { code: 'KVD_MACHINE_FAILED', message: /synchronous/ });
  const corrected = new Counter();
  t.equal(await (await open(corrected)).submit(13, { id: '13' }), 14);
  t.equal(corrected.state.total, 114);
});
