/** A new version of `apply()`, and programs that have dropped the rules of the old one. */
import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { rmSync } from 'node:fs';
import path from 'node:path';
import type { ApplyContext, Migrations, StatePosition } from '@kvd/machine';
import { test } from 'tap';
import { Counter, logCluster, PATIENT, until } from './support/counter-logs.js';

/** Version 2 counts every amount a hundredfold. */
class BothRules extends Counter {
  version = 2;
  oldestVersion = 1;

  override apply(amount: number, context: ApplyContext): number {
    return super.apply(context.version === 1 ? amount : 100 * amount, context);
  }
}

class NewRulesOnly extends Counter {
  version = 2;
  oldestVersion = 2;

  override apply(amount: number, context: ApplyContext): number {
    return super.apply(100 * amount, context);
  }
}

test('a version takes effect when the last member has it, and the old rules are then never needed', async (t) => {
  const { open, openThree, closeAll, dataOf } = await logCluster(t, 3);
  const [first, , third] = await openThree((id) => (id === 3 ? new Counter() : new BothRules()));
  t.equal(await first.submit(1, PATIENT), 1);
  await third.close();
  t.equal(await first.submit(1, PATIENT), 2, 'a member that is down may return with the old program');
  await open(new BothRules(), 3);
  await until(async () => (await first.status()).version === 2);
  t.equal(await first.submit(1, PATIENT), 102);

  await closeAll();
  await t.rejects(open(new Counter()), {
    code: 'KVD_MACHINE_FAILED',
    message: /version 2 .* only version 1/,
  });
  // The log still begins at its first slot, which the replica without a disk must not replay.
  rmSync(dataOf(3), { recursive: true });
  const machines = [new NewRulesOnly(), new NewRulesOnly(), new NewRulesOnly()];
  for (const [at, log] of (await openThree((id) => machines[id - 1] as Counter)).entries())
    t.equal(await log.read(() => machines[at]?.state.total, PATIENT), 102);
});

test('a program that drops the old rules too early is refused', async (t) => {
  const { open, closeAll } = await logCluster(t, 1);
  await (await open(new Counter())).submit(1);
  await closeAll();
  const undeclared = Object.assign(new NewRulesOnly(), { oldestVersion: undefined });
  await t.rejects(open(undeclared), { code: 'KVD_BAD_REQUEST', message: /oldestVersion must say/ });
  await t.rejects(open(new NewRulesOnly()), {
    code: 'KVD_MACHINE_FAILED',
    index: 1,
    message: /needs version 1/,
  });
  t.equal(
    await (await open(new BothRules())).submit(1, PATIENT),
    101,
    'the only member has the version at once',
  );
  await closeAll();
  t.equal(await (await open(new NewRulesOnly())).submit(1, PATIENT), 201);
});

/** Version 2 counts in cents. */
class Migrating extends Counter {
  version = 2;
  oldestVersion = 1;
  readonly calls: string[] = [];

  readonly migrations: Migrations<Migrating> = {
    2({ version, index }) {
      this.calls.push(`migration to ${version} at ${index}`);
      this.state = { ...this.state, total: 100 * this.state.total };
    },
  };

  override snapshot(position?: StatePosition): Iterable<Uint8Array> {
    this.calls.push(`snapshot of ${position?.version} at ${position?.index}`);
    return super.snapshot();
  }
}

test('every replica is migrated before the first read of its version', async (t) => {
  const { open, openThree, closeAll, dataOf } = await logCluster(t, 3);
  await (await openThree(() => new Counter()))[0].submit(3, PATIENT);
  await closeAll();
  const machines = [new Migrating(), new Migrating(), new Migrating()];
  const logs = await openThree((id) => machines[id - 1] as Counter);
  for (const [at, log] of logs.entries()) {
    await until(async () => (await log.status()).version === 2);
    t.equal(await log.read(() => machines[at]?.state.total, PATIENT), 300);
    // A replica that was closed early takes its initial snapshot only now.
    const calls = machines[at]?.calls.filter((call) => call !== 'snapshot of 1 at 0');
    t.strictSame([...new Set(calls)], ['snapshot of 1 at 1', 'migration to 2 at 1']);
  }

  t.comment('a restart replays the migration, and a new disk gets a snapshot from after it');
  await closeAll();
  rmSync(dataOf(3), { recursive: true });
  const restarted = [new Migrating(), new Migrating(), new Migrating()];
  const reopened = await Promise.all(restarted.map((machine, at) => open(machine, at + 1)));
  for (const [at, log] of reopened.entries())
    t.equal(await log.read(() => restarted[at]?.state.total, PATIENT), 300);
});

test('a cluster that begins with a later version is migrated before anything else', async (t) => {
  const machine = new Migrating();
  await (await logCluster(t, 1)).open(machine);
  t.strictSame(machine.calls, ['migration to 2 at 0', 'snapshot of 2 at 0']);
});

test('a version takes effect although a snapshot blocks its replica for several election timeouts', async (t) => {
  const { open, openThree, closeAll, optionsOf } = await logCluster(t, 3);
  await (await openThree(() => new Counter()))[0].submit(1, PATIENT);
  await closeAll();
  const program = path.join(import.meta.dirname, 'support/slow-snapshot.mjs');
  const child = spawn(process.execPath, [program, JSON.stringify(optionsOf(3))], { stdio: 'inherit' });
  const [log] = await Promise.all([open(new BothRules(), 1), open(new BothRules(), 2)]);
  while ((await log.status()).version < 2 && child.exitCode === null) await log.submit(1, PATIENT);
  t.equal(child.exitCode, null);
  child.kill('SIGKILL');
  await once(child, 'exit');
});
