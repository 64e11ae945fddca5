/** replayLog(): the states that it reaches, where it starts, and point-in-time recovery. */
import { cpSync } from 'node:fs';
import path from 'node:path';
import {
  inspectLog,
  type LogEntry,
  openLog,
  recoverLog,
  replayLog,
  restoreLog,
  storedEntries,
} from '@kvd/log-library';
import { type Test, test } from 'tap';
import { seededRandom, testSeed } from '../support/random.js';
import { backupOf, collect, Digest, emptyDirectory, submitRange, textOf } from './support/closed-logs.js';
import { Counter, logCluster, PATIENT, until } from './support/counter-logs.js';
import { StoredCounter } from './support/recovery.js';

const SEED = testSeed();
const SHORT_LOG = { snapshotSlots: 10, alpha: 8 };
const EAGER_TRUNCATION = { snapshotSlots: 2, alpha: 2 };

test(`a replay to any index gives the state that the live machine had there (KVD_TEST_SEED=${SEED})`, async (t) => {
  const fraction = seededRandom(SEED);
  const random = (bound: number): number => Math.floor(fraction() * bound);
  const { open, dataOf } = await logCluster(t, 1, { ...SHORT_LOG, retainBytes: 2 ** 30 });
  const digests = new Map([[0, '']]);
  const backups: Buffer[][] = [];
  let live: LogEntry<string>[] = [];
  for (const version of [1, 2, 2 + random(2)]) {
    const machine = new Digest(version);
    const log = await open(machine);
    for (let batches = 2 + random(2); batches > 0; batches -= 1) {
      // The few ids cause retries and conflicts, which get no index.
      const submit = () =>
        log.submit(`${random(3)}${random(5) === 0 ? '!' : ''}`, {
          ...PATIENT,
          ...(random(3) === 0 && { id: `id ${random(8)}` }),
        });
      await Promise.allSettled(Array.from({ length: 1 + random(6) }, submit));
      if (random(4) === 0) backups.push(await backupOf(log));
    }
    live = await collect(log.entries({ from: 1, follow: false }));
    await log.close();
    for (const [index, digest] of machine.digests) digests.set(index, digest);
  }
  const data = dataOf(1);
  t.strictSame(await collect(storedEntries({ data })), live);
  for (const [toIndex, digest] of digests) {
    const machine = new Digest(3);
    const applied: LogEntry<string>[] = [];
    const backup = backups[random(backups.length + 1)];
    const replay = await replayLog({
      data,
      backup,
      machine,
      toIndex,
      onApplied: ({ result: _result, events: _events, ...entry }) => applied.push(entry),
    });
    t.strictSame([replay.index, machine.state.digest], [toIndex, digest], `index ${toIndex}`);
    t.strictSame(applied, live.slice(machine.restoredAt ?? 0, toIndex));
  }
});

test('two replays find the first command that a nondeterministic apply() treats differently', async (t) => {
  class Lottery extends Counter {
    override apply(amount: number, context: Parameters<Counter['apply']>[1]): number {
      return super.apply(amount === 7 ? amount + Math.random() : amount, context);
    }
  }
  const { openThree, closeAll, dataOf } = await logCluster(t, 3);
  const machines = [new Lottery(), new Lottery(), new Lottery()];
  const logs = await openThree((id) => machines[id - 1] as Lottery);
  await Promise.all([1, 2, 3, 7, 4, 7].map((amount) => logs[0].submit(amount, PATIENT)));
  for (const log of logs) await log.read(() => undefined, PATIENT);
  await closeAll();
  t.not(machines[0]?.state.total, machines[1]?.state.total, 'the replicas differ');

  const statesOf = async (data: string): Promise<Map<number, string>> => {
    const machine = new Lottery();
    const states = new Map<number, string>();
    await replayLog({
      data,
      machine,
      onApplied: ({ index }) => states.set(index, JSON.stringify(machine.state)),
    });
    return states;
  };
  const [first, second] = await Promise.all([statesOf(dataOf(1)), statesOf(dataOf(1))]);
  t.equal(
    [...first.keys()].find((index) => first.get(index) !== second.get(index)),
    4,
  );
});

test('a restore from inside a batch continues the version and the ids up to that point', async (t) => {
  const { open, dataOf } = await logCluster(t, 1);
  const log = await open(new Digest(2));
  await Promise.all([1, 2, 3, 4].map((index) => log.submit(textOf(index), { ...PATIENT, id: `${index}` })));
  await log.close();

  for (const toIndex of [0, 2]) {
    const machine = new Digest(2);
    const replay = await replayLog({ data: dataOf(1), machine, toIndex });
    const data = emptyDirectory(t);
    t.strictSame(await restoreLog({ from: await replay.backup(), data, id: 2 }), { index: toIndex });
    const continued = new Digest(2);
    const restored = await openLog({ data, machine: continued });
    t.strictSame(continued.state, machine.state);
    const first = await restored.submit('new', PATIENT);
    const [second, third] = toIndex === 0 ? [first + 1, first + 2] : [2, first + 1];
    t.equal(await restored.submit(textOf(2), { ...PATIENT, id: '2' }), second, 'applied once, before or now');
    t.equal(await restored.submit(textOf(3), { ...PATIENT, id: '3' }), third, 'applied anew');
    t.match(await restored.status(), { id: 2, version: 2 });
    await restored.close();
  }
});

/** A log of 100 commands that has dropped its beginning, with a backup at index 5. */
async function truncatedLog(t: Test) {
  const { open, dataOf } = await logCluster(t, 1, SHORT_LOG);
  const machine = new Digest();
  const log = await open(machine);
  await submitRange(log, 1, 5);
  const early = await backupOf(log);
  await submitRange(log, 6, 95);
  await until(async () => (await log.status()).firstIndex > 20);
  const late = await backupOf(log);
  await submitRange(log, 96, 97);
  await backupOf(log);
  await submitRange(log, 98, 100);
  await log.close();
  return { data: dataOf(1), early, late, digests: machine.digests };
}

test('a replay starts from the latest state that is not past the target, and says what it can reach', async (t) => {
  const { data, early, late, digests } = await truncatedLog(t);
  for (const [options, index, restoredAt] of [
    [{ data }, 100, 97],
    [{ data, backup: late, toIndex: 96 }, 96, 95],
    [{ data, backup: late, toIndex: 98 }, 98, 97],
    [{ data, backup: early, toIndex: 5 }, 5, 5],
    [{ backup: late }, 95, 95],
  ] as const) {
    const machine = new Digest();
    t.equal((await replayLog({ ...options, machine })).index, index);
    t.strictSame([machine.restoredAt, machine.state.digest], [restoredAt, digests.get(index)]);
  }
  const machine = new Digest();
  await t.rejects(replayLog({ data, backup: early, machine, toIndex: 6 }), {
    code: 'KVD_COMPACTED',
    message: /toIndex can be 5, or 97 to 100$/,
  });
  await t.rejects(replayLog({ data, backup: early, machine, toTimeMs: 1 }), { code: 'KVD_COMPACTED' });
  await t.rejects(replayLog({ data, machine, toIndex: 101 }), {
    code: 'KVD_BAD_REQUEST',
    message: /97 to 100/,
  });
  t.strictSame([machine.restoredAt, machine.digests.size], [null, 0], 'the machine was not called');
});

test('a log that retains every command is replayed from the start', async (t) => {
  const { open, dataOf } = await logCluster(t, 1, {
    ...EAGER_TRUNCATION,
    retainBytes: 2 ** 30,
    idRetentionMs: 1,
  });
  const live = new Digest(2);
  const log = await open(live);
  // The id expires at once, which the replay has to know.
  while (live.state.index < 30) await log.submit('again', { ...PATIENT, id: 'one' });
  const backup = await backupOf(log);
  await log.close();
  const data = dataOf(1);
  const machine = new Digest(2);
  await t.rejects(replayLog({ data, machine, toIndex: 99 }), { message: /toIndex can be 0 to 30$/ });
  const replay = await replayLog({ data, backup, machine, toIndex: 7 });
  t.strictSame([machine.restoredAt, machine.state.digest], [0, live.digests.get(7)]);
  const restored = emptyDirectory(t);
  await restoreLog({ from: await replay.backup(), data: restored });
  const continued = await openLog({ data: restored, machine: new Digest(2) });
  t.equal((await continued.status()).index, 7);
  await continued.close();
});

test('toTimeMs selects the last command that is not later, unless the source ends before that time', async (t) => {
  const { open, dataOf } = await logCluster(t, 1);
  const log = await open(new Digest());
  await submitRange(log, 1, 10);
  const backup = await backupOf(log);
  await submitRange(log, 11, 20);
  const entries = await collect(log.entries({ follow: false }));
  await log.close();
  const timeOf = (index: number): number => entries[index - 1]?.timeMs ?? 0;
  for (const toTimeMs of [0, timeOf(4), timeOf(10), timeOf(15) - 1, timeOf(20)]) {
    const { index } = await replayLog({ data: dataOf(1), machine: new Digest(), toTimeMs });
    t.equal(index, entries.filter(({ timeMs }) => timeMs <= toTimeMs).length);
  }
  const refusal = {
    code: 'KVD_BAD_REQUEST',
    message: /cannot show that no command has followed.*toIndex can be/,
  };
  const toTimeMs = timeOf(20) + 3_600_000;
  for (const source of [{ data: dataOf(1) }, { backup }, { data: dataOf(1), backup }])
    await t.rejects(replayLog({ ...source, machine: new Digest(), toTimeMs }), refusal);
});

test('a backup of another history is refused, and one of an ancestor is not', async (t) => {
  const { open, dataOf } = await logCluster(t, 1);
  const log = await open(new Digest());
  await submitRange(log, 1, 3);
  const common = await backupOf(log);
  await log.close();
  const [twin, restored, recovered] = ['twin', 'restored', 'recovered'].map((name) =>
    path.join(emptyDirectory(t), name),
  ) as [string, string, string];
  for (const copy of [twin, recovered]) cpSync(dataOf(1), copy, { recursive: true });
  await restoreLog({ from: common, data: restored });
  await recoverLog({ data: recovered });
  const backups = new Map<string, Buffer[]>();
  for (const data of [dataOf(1), twin, restored, recovered]) {
    const each = await openLog({ data, machine: new Digest() });
    await submitRange(each, 4, 6);
    backups.set(data, await backupOf(each));
    await each.close();
  }
  for (const data of [twin, restored, recovered]) {
    const toIndex = (await inspectLog({ data })).index - 1;
    t.equal((await replayLog({ data, backup: common, machine: new Digest(), toIndex })).index, toIndex);
    await t.rejects(replayLog({ data, backup: backups.get(dataOf(1)), machine: new Digest() }), {
      code: 'KVD_WRONG_CLUSTER',
    });
  }
  t.equal((await replayLog({ data: recovered, machine: new Digest(), toIndex: 2 })).index, 2);
});

test('a machine with its own storage is replayed only if that is empty', async (t) => {
  const { open, dataOf } = await logCluster(t, 1);
  const log = await open(new StoredCounter());
  for (const amount of [1, 2]) await log.submit(amount, PATIENT);
  (await log.backup(PATIENT)).destroy();
  for (const amount of [4, 8]) await log.submit(amount, PATIENT);
  await log.close();
  for (const toIndex of [1, 3]) {
    const machine = new StoredCounter();
    await replayLog({ data: dataOf(1), machine, toIndex });
    t.equal(machine.total, 2 ** toIndex - 1);
  }
  const used = new StoredCounter(15, 4);
  await t.rejects(replayLog({ data: dataOf(1), machine: used }), {
    code: 'KVD_BAD_REQUEST',
    message: /empty/,
  });
  t.equal(used.total, 15);
});

test('a failure of the machine names its command, and one of onApplied is passed on', async (t) => {
  const { open, dataOf } = await logCluster(t, 1);
  const log = await open(new Digest(2));
  await submitRange(log, 1, 3);
  await log.close();
  const data = dataOf(1);
  const problem = new Error('a bug');
  const fail = (): never => {
    throw problem;
  };
  const failing = Object.assign(new Digest(2), { apply: fail });
  await t.rejects(replayLog({ data, machine: failing }), {
    code: 'KVD_MACHINE_FAILED',
    index: 1,
    cause: problem,
  });
  await t.rejects(replayLog({ data, machine: new Digest(1) }), {
    code: 'KVD_MACHINE_FAILED',
    message: /version 2/,
  });
  t.equal(
    await replayLog({ data, machine: new Digest(2), onApplied: async () => fail() }).catch((e) => e),
    problem,
  );
  const withTimer = Object.assign(new Digest(2), { nextTimer: fail });
  t.equal((await replayLog({ data, machine: withTimer })).index, 3, 'no timer is looked at');
});
