/** The table `migrations`: each function runs once on each state, and a program that would change the past is refused. */
import type * as library from '@kvd/log-library';
import { type ClientsOptions, type Log, openLog, replayLog, type StatePosition } from '@kvd/log-library';
import { test } from 'tap';
import { releasedLogLibrary } from '../support/released.js';
import { Counter, logCluster, PATIENT, until } from './support/counter-logs.js';

/** Its migration for version N appends the digit N to the total. */
function program(version: number, migrated: readonly number[], oldestVersion = 1): Counter {
  function migrate(this: Counter, position: StatePosition): void {
    this.state = { ...this.state, total: 10 * this.state.total + position.version };
  }
  const migrations = Object.fromEntries(migrated.map((each) => [each, migrate]));
  return Object.assign(new Counter(), { version, oldestVersion, migrations });
}

async function totalAt(version: number, log: Pick<Log, 'read'>, machine: Counter): Promise<number> {
  await until(() => log.read((context) => context.version === version, PATIENT));
  return log.read(() => machine.state.total, PATIENT);
}

test('each migration runs once and in order, through restarts, skipped versions and a replay', async (t) => {
  const { open, closeAll, dataOf } = await logCluster(t, 1);
  await (await open(new Counter())).submit(9, PATIENT);
  const totals = [];
  for (const version of [2, 3, 3, 7, 7]) {
    await closeAll();
    const machine = program(
      version,
      [7, 5, 3, 2].filter((each) => each <= version),
    );
    totals.push(await totalAt(version, await open(machine), machine));
  }
  t.strictSame(totals, [92, 923, 923, 92357, 92357]);
  await closeAll();
  const replayed = program(8, [2, 3, 5, 7, 8]);
  await replayLog({ data: dataOf(1), machine: replayed });
  t.equal(replayed.state.total, 92357);
});

test('a new cluster runs all migrations before its first read', async (t) => {
  const machine = program(4, [2, 3]);
  const log = await (await logCluster(t, 1)).open(machine);
  t.strictSame(await log.read((context) => [context, machine.state.total], PATIENT), [
    { index: 0, version: 4 },
    23,
  ]);
});

test('a program that would repeat a change of version with other migrations is refused', async (t) => {
  const { open, closeAll, dataOf } = await logCluster(t, 1);
  await (await open(new Counter())).submit(9, PATIENT);
  await closeAll();
  await (await open(program(4, [2, 4]))).submit(1, PATIENT);
  await closeAll();
  for (const [migrated, message] of [
    [[], /lacks migrations\[2\]/],
    [[4, 5], /from version 1 to 4 after index 1.* lacks migrations\[2\]/],
    [[2, 5], /lacks migrations\[4\]/],
    [[2, 3, 4], /migrations\[3\] did not run there/],
  ] as const) {
    const refusal = { code: 'KVD_MACHINE_FAILED', message };
    await t.rejects(open(program(5, migrated, 4)), refusal);
    await t.rejects(replayLog({ data: dataOf(1), machine: program(5, migrated, 4) }), refusal);
  }
  const machine = program(5, [2, 4, 5], 4);
  t.equal(await totalAt(5, await open(machine), machine), 9255);
});

test('a version waits while the leader has a program that lacks one of its migrations', async (t) => {
  const { open, openThree, closeAll } = await logCluster(t, 3);
  await (await openThree(() => new Counter()))[0].submit(9, PATIENT);
  await closeAll();
  const logs = await openThree((id) => program(2, id === 1 ? [] : [2]));
  await logs[0].transferLeadership(1, PATIENT);
  const reason = /same migrations: replica 1 has \[\], replica 2 has \[2\], replica 3 has \[2\]/;
  for (const log of logs) await until(async () => reason.test((await log.status()).reason));
  t.equal(await logs[1].submit(1, PATIENT), 10, 'commands go on in the old version');
  await logs[0].close();
  const machine = program(2, [2]);
  t.equal(await totalAt(2, await open(machine, 1), machine), 102);
});

test('reads, queries and check are told the version in effect, and not that of their program', async (t) => {
  const { open, openThree, optionsOf } = await logCluster(t, 3);
  const [first, ...others] = await openThree(() => new Counter());
  await first.submit(9, PATIENT);
  await first.close();
  const machine = program(2, [2]);
  const checked: number[] = [];
  const clients: ClientsOptions = {
    check(_command, _caller, { version }) {
      checked.push(version);
      return false;
    },
    queries: { version: (_args, _caller, { version }) => version },
  };
  await using log = await openLog({ ...optionsOf(1), machine, clients });
  const callAsClient = async (): Promise<unknown> => {
    const post = (route: string) =>
      fetch(`http://${log.address}/v1/log/${route}`, { method: 'POST', body: '1' });
    await (await post('commands')).text();
    return (await post('queries/version')).json();
  };
  t.strictSame(await log.read(({ version }) => [version, machine.state.total], PATIENT), [1, 9]);
  t.match(await callAsClient(), { result: 1 });
  for (const [at, other] of others.entries()) {
    await other.close();
    await open(program(2, [2]), at + 2);
  }
  t.equal(await totalAt(2, log, machine), 92);
  t.match(await callAsClient(), { result: 2 });
  t.strictSame(checked, [1, 2]);
});

test('a migration that upgrade() of release 0.11.0 has made is repeated from the table', async (t) => {
  const { open, optionsOf } = await logCluster(t, 1);
  const old: typeof library = await import(releasedLogLibrary('0.11.0'));
  const before = await old.openLog({ ...optionsOf(1), machine: new Counter() });
  await before.submit(9, PATIENT);
  await before.close();
  const upgrading = Object.assign(new Counter(), {
    version: 2,
    oldestVersion: 1,
    upgrade: () => void (upgrading.state.total = 92),
  });
  const after = await old.openLog({ ...optionsOf(1), machine: upgrading });
  t.equal(await after.submit(1, PATIENT), 93);
  await after.close();
  await t.rejects(open(program(3, [3])), {
    code: 'KVD_MACHINE_FAILED',
    message: /no migration from version 1 to 2/,
  });
  const machine = program(3, [2, 3]);
  t.equal(await totalAt(3, await open(machine), machine), 933);
});

test('a machine with upgrade(), or with a table that cannot work, is refused', async (t) => {
  const { open } = await logCluster(t, 1);
  const step = (): void => undefined;
  for (const [fields, message] of [
    [{ upgrade: step }, /upgrade\(\) is no longer supported.* migrations = \{ 2\(\)/],
    [{ migrations: [step] }, /must be a table/],
    [{ migrations: new Map([[2, step]]) }, /must be a table/],
    [{ migrations: step }, /must be a table/],
    [{ migrations: null }, /must be a table/],
    [{ migrations: { 1: step } }, /the key 1,/],
    [{ migrations: { v2: step } }, /the key v2,/],
    [{ migrations: { 3: step } }, /the key 3, .* which is 2/],
    [{ migrations: { 2: step }, version: 1 }, /the key 2, .* which is 1/],
    [{ migrations: { 2: 'ALTER TABLE' } }, /migrations\[2\] must be a synchronous function/],
    [{ migrations: { 2: async () => undefined } }, /migrations\[2\] must be a synchronous function/],
  ] as const)
    await t.rejects(open(Object.assign(new Counter(), { version: 2, oldestVersion: 1 }, fields)), {
      code: 'KVD_BAD_REQUEST',
      message,
    });
  const withData = Object.assign(new Counter(), { migrations: new Map([['vm', 2]]), upgrade: 'gold' });
  t.equal(
    await (await open(withData as Counter)).submit(1, PATIENT),
    1,
    'a machine without versions may have data under these names',
  );
});
