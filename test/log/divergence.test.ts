/** Replicas whose histories or states differ notice it, and those that agree raise no alarm. */
import { once } from 'node:events';
import { cpSync, renameSync, rmSync } from 'node:fs';
import { buffer } from 'node:stream/consumers';
import type { ApplyContext } from '@kvd/machine';
import type { Log } from '@kvd/log-library';
import { type Test, test } from 'tap';
import { Counter, logCluster, PATIENT, until } from './support/counter-logs.js';

class HashedCounter extends Counter {
  hashes = 0;

  hash(): number {
    this.hashes += 1;
    return this.state.total;
  }
}

/** Has its state in `storage`, which outlives it. */
class StoredCounter extends HashedCounter {
  constructor(private readonly storage: { state: Counter['state'] }) {
    super();
  }

  durableIndex(): number {
    this.state = this.storage.state;
    return this.state.index;
  }

  override apply(amount: number, context: ApplyContext): number {
    const total = super.apply(amount, context);
    this.storage.state = this.state;
    return total;
  }

  override async restore(chunks: AsyncIterable<Uint8Array>): Promise<void> {
    await super.restore(chunks);
    this.storage.state = this.state;
  }
}

const untilReady = (log: Log<number, number>) => until(async () => (await log.status()).ready);

test('a restored directory with another history is never ready with it, and takes over that of the quorum', async (t) => {
  const { open, openThree, closeAll, dataOf } = await logCluster(t, 3);
  const copy = (id: number) => cpSync(dataOf(id), `${dataOf(id)}.copy`, { recursive: true });
  await (await openThree(() => new Counter()))[0].submit(1, PATIENT);
  await closeAll();
  copy(1);
  copy(2);
  const [, , newest] = await openThree(() => new Counter());
  for (let i = 0; i < 20; i++) await newest.submit(1000, PATIENT);
  await closeAll();
  for (const id of [1, 2]) {
    rmSync(dataOf(id), { recursive: true });
    renameSync(`${dataOf(id)}.copy`, dataOf(id));
  }

  const [first, second] = await Promise.all([open(new Counter(), 1), open(new Counter(), 2)]);
  t.equal(await first.submit(2, PATIENT), 3);
  // A replica that has yet to learn that slot could learn it from the third. Then no history might have a majority.
  await second.read(() => undefined, PATIENT);
  const machine = new Counter();
  const third = await open(machine, 3);
  t.equal(machine.state.total, 20_001, 'it starts with its own history');
  const read = third.read(() => machine.state.total, PATIENT);
  await untilReady(third);
  // If it takes part in an election, the quorum appends its later commands. Only the quorum's history has the 2.
  t.equal(machine.state.total % 1000, 3);
  t.equal((await read) % 1000, 3);
  const total = await third.submit(1, PATIENT);
  t.equal(total % 1000, 4);
  t.equal(await first.submit(1, PATIENT), total + 1);
});

test('a leader whose hash differs from the majority is restored from a peer', async (t) => {
  const { openThree } = await logCluster(t, 3);
  const machines = [new HashedCounter(), new HashedCounter(), new HashedCounter()] as const;
  const [first, second] = await openThree((id) => machines[id - 1] as Counter);
  await first.submit(1, PATIENT);
  await first.transferLeadership(1, PATIENT);
  const reader = first.entries({ from: 3 }).next();
  machines[0].state = { total: 500, index: 1 };
  await second.submit(1, PATIENT);
  await t.rejects(reader, { code: 'KVD_STATE_DIVERGED' });
  t.equal(await first.read(() => machines[0].state.total, PATIENT), 2);
  t.strictSame(
    machines.map(({ restores }) => restores > 0),
    [true, false, false],
  );
});

test('two replicas that differ say so, and wait for the third to decide', async (t) => {
  const { open, openThree } = await logCluster(t, 3);
  const machines = [new HashedCounter(), new HashedCounter(), new HashedCounter()] as const;
  const [first, second, third] = await openThree((id) => machines[id - 1] as Counter);
  await third.submit(1, PATIENT);
  await second.read(() => undefined, PATIENT);
  await third.close();
  machines[1].state = { total: 500, index: 1 };
  const submitted = first.submit(1, PATIENT);
  for (const log of [first, second]) {
    await until(async () => /states of the replicas differ/.test((await log.status()).reason));
    t.match(await log.status(), { ready: false });
  }
  await open(new HashedCounter(), 3);
  t.equal(await submitted, 2);
  t.equal(await second.read(() => machines[1].state.total, PATIENT), 2);
});

/** Replica 1 is corrupted while replica 3 is down and far behind. Its snapshots then have the state of `when`. */
async function contest(t: Test, when: 'before' | 'after') {
  const cluster = await logCluster(t, 3, { snapshotSlots: 10, alpha: 4 });
  const machines = [new HashedCounter(), new HashedCounter(), new HashedCounter()] as const;
  const [first, second, third] = await cluster.openThree((id) => machines[id - 1] as Counter);
  await third.submit(1, PATIENT);
  await third.close();
  const isTruncated = async (log: Log<number, number>) => (await log.status()).firstIndex > 10;
  while (!(await isTruncated(first)) || !(await isTruncated(second))) await first.submit(1, PATIENT);
  // A backup waits until its snapshot has been compared.
  for (const log of [first, second]) (await log.backup(PATIENT)).destroy();
  const total = machines[0].state.total + 1;
  machines[0].state = { ...machines[0].state, total: 1_000_000 };
  void first.submit(1).catch(() => undefined);
  for (const log of [first, second])
    await until(async () => /states of the replicas differ/.test((await log.status()).reason));
  if (when === 'after')
    for (const log of [first, second]) (await log.backup({ ...PATIENT, stale: true })).destroy();
  return { ...cluster, machines, first, second, total };
}

test('a copy of a contested state decides nothing, also after a restart', async (t) => {
  const { open, machines, second, total } = await contest(t, 'after');
  for (let start = 0; start < 2; start++) {
    const machine = new HashedCounter();
    const third = await open(machine, 3);
    await until(() => machine.hashes > 0);
    await t.rejects(
      second.read(() => undefined, { timeoutMs: 2_000 }),
      { message: /states of the replicas differ/ },
    );
    await third.close();
  }
  t.equal(machines[1].state.total, total);
  t.strictSame([machines[0].restores, machines[1].restores], [0, 0]);
});

test('a contest goes on without the replica that differs, also after a restart', async (t) => {
  const { open, first, second } = await contest(t, 'after');
  const machine = new HashedCounter();
  const third = await open(machine, 3);
  await until(async () => /states of the replicas differ/.test((await third.status()).reason));
  await Promise.all([first, second, third].map((log) => log.close()));
  const [reopened] = await Promise.all([1, 3].map((id) => open(new HashedCounter(), id)));
  await until(async () => (await reopened?.status())?.leader !== 0);
  await t.rejects(async () => reopened?.submit(1, { timeoutMs: 3_000 }), {
    message: /states of the replicas differ/,
  });
});

class BusyCounter extends Counter {
  hash(): number {
    throw new Error('the database is busy');
  }
}

for (const [name, Machine] of Object.entries({ throws: BusyCounter, 'is missing': Counter }))
  test(`a contest goes on while hash() ${name} at the replicas that differ`, async (t) => {
    const { open, first, second } = await contest(t, 'after');
    await Promise.all([first, second].map((log) => log.close()));
    const logs = await Promise.all([1, 2].map((id) => open(new Machine(), id)));
    for (const log of logs)
      await until(async () => /hash\(\) fails or is missing/.test((await log.status()).reason));
    const read = (log: Log<number, number>) => log.read(() => undefined, { timeoutMs: 2_000 });
    await Promise.all(logs.map((log) => t.rejects(read(log), { message: /states of the replicas differ/ })));
  });

test('a hash() that has failed once is tried again, and decides a contest in an idle cluster', async (t) => {
  const { open, machines, first, total } = await contest(t, 'before');
  const machine = new HashedCounter();
  const hash = (): number => {
    if (machine.hashes++ === 0) throw new Error('the database is busy');
    return machine.state.total;
  };
  await open(Object.assign(machine, { hash }), 3);
  t.equal(await first.read(() => machines[0].state.total, PATIENT), total);
});

test('a copy of a state on which the majority had agreed decides, and the repair is counted', async (t) => {
  const { open, machines, first, total } = await contest(t, 'before');
  await open(new HashedCounter(), 3);
  t.equal(await first.read(() => machines[0].state.total, PATIENT), total);
  t.match(await first.metrics(), /kvd_damage_repaired{[^}]*part="divergence"[^}]*} 1/);
});

test('no backup has a state that is overruled', async (t) => {
  const { openThree } = await logCluster(t, 3, { electionTimeoutMs: 2_000 });
  const machines = [new HashedCounter(), new HashedCounter(), new HashedCounter()] as const;
  const [first] = await openThree((id) => machines[id - 1] as Counter);
  await first.submit(1, PATIENT);
  const unread = await first.backup({ ...PATIENT, stale: true });
  machines[0].state = { total: 500, index: 1 };
  await first.submit(1, PATIENT);
  const bytes = await first.backup(PATIENT).then(buffer, (error: Error) => Buffer.from(error.message));
  t.notOk(bytes.includes('"total":501'));
  await t.rejects(buffer(unread), { code: 'KVD_STATE_DIVERGED' });
});

test('without a majority, all replicas stop and say where they parted', async (t) => {
  const { openThree } = await logCluster(t, 3);
  const logs = await openThree(
    (id) =>
      new (class extends HashedCounter {
        override apply(amount: number, context: ApplyContext): number {
          return super.apply(context.index === 2 ? id : amount, context);
        }
      })(),
  );
  const errors = logs.map((log) => once(log, 'error'));
  for (const log of logs) await untilReady(log);
  await logs[0].submit(1, PATIENT);
  await logs[0].submit(1, PATIENT);
  for (const [error] of await Promise.all(errors))
    t.match(error, {
      code: 'KVD_STATE_DIVERGED',
      message: /(between index 0 and|at) index 2,.*hash\(\) returns different values/,
    });
});

test('restarts and a deployment that adds hash() raise no alarm, but a changed database does', async (t) => {
  const { open, openThree, closeAll } = await logCluster(t, 3);
  const storages = [1, 2, 3].map(() => ({ state: new Counter().state }));
  const machines: StoredCounter[] = [];
  const machineOf = (id: number, hasHash: boolean) => {
    const machine = new StoredCounter(storages[id - 1] as never);
    machines.push(machine);
    return hasHash ? machine : Object.assign(machine, { hash: undefined });
  };
  const logs = await openThree((id) => machineOf(id, false));
  for (const id of [1, 2, 3]) {
    await logs[id - 1]?.submit(id, PATIENT);
    await logs[id - 1]?.close();
    await untilReady((logs[id - 1] = await open(machineOf(id, true), id)));
  }
  t.ok(machines.slice(3).every(({ hashes }) => hashes > 0));
  t.ok(machines.every(({ restores }) => restores === 0));

  await closeAll();
  const [, , changed] = storages;
  Object.assign(changed ?? {}, { state: { total: 77, index: 3 } });
  await Promise.all([1, 2].map(async (id) => untilReady(await open(machineOf(id, true), id))));
  await untilReady(await open(machineOf(3, true), 3));
  t.equal(changed?.state.total, 6);
});

test('a hash() that fails causes a warning, and stops nothing', async (t) => {
  const { open } = await logCluster(t, 1);
  const warned = once(process, 'warning');
  const log = await open(Object.assign(new Counter(), { hash: () => ({}) as never }));
  await log.submit(1);
  t.match((await warned)[0].message, /hash\(\) failed .* must return a string/);
  t.equal(await log.submit(1), 2);
});
