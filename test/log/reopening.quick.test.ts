/** Machines that would get a command twice, and values that would arrive changed. */
import { once } from 'node:events';
import { readFileSync, rmSync, writeFileSync } from 'node:fs';
import path from 'node:path';
import { json } from 'node:stream/consumers';
import { runInNewContext } from 'node:vm';
import { type Machine, openLog, replayLog } from '@kvd/log-library';
import { test } from 'tap';
import { Counter, logCluster, PATIENT } from './support/counter-logs.js';

/** Each machine is a new object, but all have their state in the same variable. */
function sharedState() {
  const state = { total: 0, failsAt: 0 };
  const machine = (more: Partial<Machine<number, number>> = {}): Machine<number, number> => ({
    apply(amount) {
      state.total += amount;
      if (amount === state.failsAt) throw new RangeError('half-way');
      return state.total;
    },
    snapshot: () => [Buffer.from(JSON.stringify(state.total))],
    restore: async (chunks) => void (state.total = (await json(chunks)) as number),
    ...more,
  });
  return { state, machine };
}

test('a state that outlives its log counts each command once', async (t) => {
  const { open, closeAll } = await logCluster(t, 1);
  const { state, machine } = sharedState();
  const sameObject = machine();
  for (const [round, each] of [sameObject, sameObject, machine(), machine()].entries()) {
    const log = await open(each);
    t.equal(state.total, 5 * round);
    await log.submit(5, { id: `round-${round}` });
    t.equal(await log.submit(5, { id: 'round-0' }), 5, 'the outcomes of ids are rebuilt');
    await closeAll();
  }
});

test('a command that apply() has left half done counts once', async (t) => {
  const { open } = await logCluster(t, 1);
  const { state, machine } = sharedState();
  state.failsAt = 7;
  const log = await open(machine());
  const failed = once(log, 'error');
  await t.rejects(log.submit(7));
  await failed;
  state.failsAt = 0;
  await open(machine());
  t.equal(state.total, 7);
});

test('a regular snapshot of index 0 is restored too', async (t) => {
  const { open, closeAll } = await logCluster(t, 1);
  const { state, machine } = sharedState();
  const log = await open(machine());
  await (await log.backup(PATIENT)).toArray();
  await log.submit(5);
  await closeAll();
  await open(machine());
  t.equal(state.total, 5);
});

test('the migration of a new cluster is not repeated', async (t) => {
  const { open, closeAll } = await logCluster(t, 1);
  const { state, machine } = sharedState();
  const migrating = () =>
    machine({ version: 2, oldestVersion: 1, migrations: { 2: () => void (state.total += 100) } });
  await (await open(migrating())).submit(5, PATIENT);
  await closeAll();
  t.equal(await (await open(migrating())).submit(1, PATIENT), 106);
});

test('a damaged initial snapshot is written again', async (t) => {
  const { open, closeAll, dataOf } = await logCluster(t, 1);
  await (await open(new Counter())).submit(5);
  await closeAll();
  const file = path.join(dataOf(1), 'kvd-log/snapshots/initial-snapshot');
  writeFileSync(file, readFileSync(file).subarray(0, -3));
  const machine = new Counter();
  for (const restores of [0, 1]) {
    await open(machine);
    t.match(machine, { state: { total: 5 }, restores });
    await closeAll();
  }
});

test('a machine of another log is refused', async (t) => {
  const { open, closeAll, dataOf } = await logCluster(t, 1);
  const machine = new Counter();
  await (await open(machine)).submit(5);
  const code = 'KVD_BAD_REQUEST';
  await t.rejects(openLog({ data: dataOf(2), machine }), { code, message: /still open/ });
  await closeAll();
  await t.rejects(openLog({ data: dataOf(2), machine }), { code, message: /pass a new machine/ });
  // With this file, a replay would begin by restoring the machine.
  rmSync(path.join(dataOf(1), 'kvd-log/snapshots/initial-snapshot'));
  await t.rejects(replayLog({ data: dataOf(1), machine }), { code, message: /pass a new machine/ });
  t.equal(machine.state.total, 5);
});

test('a generator function as snapshot() is refused', async (t) => {
  const { open } = await logCluster(t, 1);
  function* chunks(): Generator<Uint8Array> {
    yield Buffer.from('0');
  }
  async function* laterChunks(): AsyncGenerator<Uint8Array> {
    yield* chunks();
  }
  for (const snapshot of [chunks, laterChunks, chunks.bind(null)])
    await t.rejects(open(sharedState().machine({ snapshot })), {
      code: 'KVD_BAD_REQUEST',
      message: /must not be a generator function/,
    });
});

test('an instance arrives with all its data, or is refused', async (t) => {
  class Money {
    readonly currency = 'EUR';
    readonly #cents = 5;
    get cents(): number {
      return this.#cents;
    }
  }
  class Price extends Money {}
  class Order {
    readonly cents = 5;
  }
  const { open } = await logCluster(t, 1);
  const log = await open<unknown, unknown>({
    apply: (command) => (command === 'price' ? { price: new Price() } : command),
    snapshot: () => [],
    restore() {},
  });
  const hidden = Object.defineProperty(new Order(), 'secret', { value: 1 });
  for (const bad of [new Money(), [{ price: new Price() }], hidden, Object.create({ cents: 5 })])
    await t.rejects(log.submit(bad), { code: 'KVD_BAD_REQUEST', message: /an instance of .*plain objects/ });
  await t.rejects(log.submit({ order: [new Price()] }), { message: /an instance of Price with methods/ });
  await t.rejects(log.submit('price'), { code: 'KVD_RESULT_LOST', message: /an instance of Price/ });
  const bare: unknown = Object.assign(Object.create(null), { cents: 5 });
  for (const good of [new Order(), bare, runInNewContext('({ cents: 5 })')])
    t.strictSame(await log.submit(good), { cents: 5 });
});
