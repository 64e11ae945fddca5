/** A new version of `apply()`, and programs that have dropped the rules of the old one. */
import { rmSync } from 'node:fs';
import type { ApplyContext } from '@kvd/machine';
import { test } from 'tap';
import { Counter, logCluster, PATIENT, until } from './support/counter-logs.js';

/** Version 2 counts every amount a hundredfold. */
class BothRules extends Counter {
  version = 2;

  override apply(amount: number, context: ApplyContext): number {
    return super.apply(context.version === 1 ? amount : 100 * amount, context);
  }
}

class NewRulesOnly extends Counter {
  version = 2;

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

test('a program that drops the old rules too early is refused, if it says so', async (t) => {
  const { open, closeAll } = await logCluster(t, 1);
  await (await open(new Counter())).submit(1);
  await closeAll();
  const declared = () => Object.assign(new NewRulesOnly(), { oldestVersion: 2 });
  await t.rejects(open(declared()), { code: 'KVD_MACHINE_FAILED', index: 1, message: /needs version 1/ });
  t.equal(
    await (await open(new BothRules())).submit(1, PATIENT),
    101,
    'the only member has the version at once',
  );
  await closeAll();
  t.equal(await (await open(declared())).submit(1, PATIENT), 201);
});
