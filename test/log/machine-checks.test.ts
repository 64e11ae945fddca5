/** Slips in a machine that would silently change acknowledged data, and the starts at which its state is in doubt. */
import { once } from 'node:events';
import { cpSync, existsSync, lstatSync, renameSync, rmSync, truncateSync } from 'node:fs';
import path from 'node:path';
import { json } from 'node:stream/consumers';
import { type ApplyContext, type Log, Rejection, replayLog, type StatePosition } from '@kvd/log-library';
import { test } from 'tap';
import { Counter, logCluster, PATIENT, until } from './support/counter-logs.js';

type Chunks = AsyncIterable<Uint8Array>;
type Storage = { state: Counter['state'] };

const emptyStorage = (): Storage => ({ state: { total: 0, index: 0 } });

/** Every change reaches its storage at once. */
class Stored extends Counter {
  constructor(readonly storage: Storage) {
    super();
    this.state = storage.state;
  }

  durableIndex(): number {
    return this.state.index;
  }

  override apply(amount: number, context: ApplyContext): number {
    super.apply(amount, context);
    this.storage.state = this.state;
    return this.state.total;
  }

  override async restore(chunks: Chunks): Promise<void> {
    await super.restore(chunks);
    this.storage.state = this.state;
  }
}

/** Its migration is not idempotent, and may fail after it has changed the storage. */
class Migrating extends Stored {
  version = 2;
  oldestVersion = 1;
  failsHalfway = false;

  migrations = {
    2: (): void => {
      this.state = { ...this.state, total: 100 * this.state.total + 1 };
      this.storage.state = this.state;
      if (this.failsHalfway) throw new Error('half-way');
    },
  };
}

for (const [when, deposit] of Object.entries({ 'after a command': 5, 'of a new cluster': 0 }))
  test(`a migration ${when} takes effect once, through a failure and through restarts`, async (t) => {
    const { open, closeAll } = await logCluster(t, 1);
    const storage = emptyStorage();
    if (deposit > 0) await (await open(new Stored(storage))).submit(deposit, PATIENT);
    await closeAll();
    const failing = Object.assign(new Migrating(storage), { failsHalfway: true });
    const error: unknown = await open(failing).then(
      async (log) => (await once(log, 'error'))[0],
      (thrown: unknown) => thrown,
    );
    t.match(error, { code: 'KVD_MACHINE_FAILED', message: /half-way/ });
    for (let start = 0; start < 3; start++) {
      await closeAll();
      const log = await open(new Migrating(storage));
      await until(async () => (await log.status()).version === 2);
      t.equal(await log.read(() => storage.state.total, PATIENT), 100 * deposit + 1);
      if (start === 2) await log.submit(1, PATIENT);
    }
    await closeAll();
    const later = new Migrating(storage);
    await open(later);
    t.match(later, { restores: 0, state: { total: 100 * deposit + 2 } }, 'a later command ends the doubt');
  });

test('a snapshot() that cannot work shows at the first start', async (t) => {
  const { open } = await logCluster(t, 1);
  const warned = once(process, 'warning');
  const log = await open(Object.assign(new Counter(), { snapshot: () => ['text'] as never }));
  t.match(await warned, [{ message: /snapshot\(\) failed: each chunk/ }]);
  t.match(await log.status(), { snapshotError: /each chunk/ });
});

test('all replicas stop if each is outvoted on another command', async (t) => {
  const { openThree } = await logCluster(t, 3);
  const logs = await openThree((id) =>
    Object.assign(new Counter(), {
      apply(amount: number): number {
        if (amount === id) throw new Rejection('bad luck');
        return 0;
      },
    }),
  );
  for (const log of logs) await log.submit(9, PATIENT);
  const errors = Promise.all(logs.map(async (log) => (await once(log, 'error'))[0] as unknown));
  await Promise.allSettled([1, 2, 3].map((amount) => logs[0].submit(amount, PATIENT)));
  for (const error of await errors)
    t.match(error, { code: 'KVD_STATE_DIVERGED', message: /at index [456], and no state has a majority/ });
});

for (const size of [1, 3])
  test(`a damaged initial snapshot never lets a migration run twice, in a cluster of ${size}`, async (t) => {
    const { open, dataOf } = await logCluster(t, size);
    const storage = emptyStorage();
    const ids = [1, 2, 3].slice(0, size);
    const [log] = await Promise.all(
      ids.map((id) => open(new Migrating(id === 1 ? storage : emptyStorage()), id)),
    );
    await log?.read(() => undefined, PATIENT);
    await until(() => storage.state.total === 1);
    await log?.close();
    const file = path.join(dataOf(1), 'kvd-log/snapshots/initial-snapshot');
    truncateSync(file, 10);
    if (size > 1) return void t.equal(await (await open(new Migrating(storage))).submit(1, PATIENT), 2);
    for (let start = 0; start < 2; start++)
      await t.rejects(open(new Migrating(storage)), {
        code: 'KVD_STORAGE',
        message: /initial-snapshot is damaged.* nothing was changed.* delete that file/,
      });
    t.equal(storage.state.total, 1);
    rmSync(file);
    t.equal(await (await open(new Migrating(emptyStorage()))).submit(1, PATIENT), 2, 'the remedy works');
  });

test('a durableIndex() that does not advance gets no command twice, and causes a warning', async (t) => {
  const { open, closeAll } = await logCluster(t, 1);
  const storage = emptyStorage();
  let stuckAt = 0;
  const stuck = () =>
    Object.assign(new Stored(storage), {
      durableIndex: () => stuckAt,
      restore(this: Stored, chunks: Chunks, position?: StatePosition) {
        stuckAt = position?.index ?? 0;
        return Stored.prototype.restore.call(this, chunks);
      },
    });
  const warned = once(process, 'warning');
  for (let start = 1; start <= 6; start++) {
    // Only restore() stores the index, so from the fifth start on, it is stuck at that of the backup.
    const log = await open(stuck());
    if (start === 3) await (await log.backup(PATIENT)).toArray();
    t.equal(await log.submit(5, PATIENT), 5 * start);
    await closeAll();
  }
  t.match(await warned, [
    { message: /durableIndex\(\) is 0, although the machine has accepted later commands/ },
  ]);
});

test('a durableIndex() that is forgotten for some commands gets none of them twice, also after a crash', async (t) => {
  const { open, closeAll, dataOf } = await logCluster(t, 1);
  const storage = emptyStorage();
  /** Stores no index for an even amount. */
  class Forgetful extends Stored {
    override apply(amount: number, context: ApplyContext): number {
      return super.apply(amount, amount % 2 === 0 ? { ...context, index: this.state.index } : context);
    }
  }
  const log = await open(new Forgetful(storage));
  for (const amount of [1, 2]) await log.submit(amount, PATIENT);
  await until(() => existsSync(path.join(dataOf(1), 'kvd-log/snapshots/initial-snapshot')));
  const crashed = `${dataOf(1)}-crashed`;
  cpSync(dataOf(1), crashed, { recursive: true, filter: (file) => !lstatSync(file).isSocket() });
  const storageAtCrash = { ...storage };
  await closeAll();
  t.equal(await (await open(new Forgetful(storage))).submit(11, PATIENT), 14);
  await closeAll();
  const current = new Forgetful(storage);
  await open(current);
  t.equal(current.restores, 0, 'a machine whose index is current is not rebuilt');
  await closeAll();
  rmSync(dataOf(1), { recursive: true });
  renameSync(crashed, dataOf(1));
  t.equal(await (await open(new Forgetful(storageAtCrash))).submit(11, PATIENT), 14);
});

test('a restore() that ends before its chunks is refused, and never replaces the state later', async (t) => {
  const { open, closeAll } = await logCluster(t, 1);
  await (await open(new Counter())).submit(5, PATIENT);
  await closeAll();
  let lateRestores = 0;
  const hasty = (chunks: Chunks): void => void json(chunks).then(() => (lateRestores += 1));
  for (const restore of [hasty, (chunks: Chunks) => void setImmediate(hasty, chunks), () => undefined])
    await t.rejects(open(Object.assign(new Counter(), { restore })), {
      code: 'KVD_MACHINE_FAILED',
      message: /ended before it had read all chunks/,
    });
  const failing = (chunks: Chunks): never => {
    hasty(chunks);
    throw new TypeError('a promise is not iterable');
  };
  await t.rejects(open(Object.assign(new Counter(), { restore: failing })), {
    message: /restore\(\) failed/,
  });
  const exact: Counter = Object.assign(new Counter(), {
    async restore(chunks: Chunks) {
      for await (const chunk of chunks) return void (exact.state = JSON.parse(Buffer.from(chunk).toString()));
    },
  });
  t.equal(await (await open(exact)).submit(1, PATIENT), 6, 'it need not ask for the end');
  t.equal(lateRestores, 0);
});

test('a restore() that changes hash() is refused, at a start and in a replay', async (t) => {
  class Hashed extends Counter {
    hash(): number {
      return this.state.total;
    }
  }
  const lossy = () =>
    Object.assign(new Hashed(), { restore: async (chunks: Chunks) => void (await json(chunks)) });
  const { open, closeAll, dataOf } = await logCluster(t, 1);
  const log = await open(new Hashed());
  await log.submit(5, PATIENT);
  await (await log.backup(PATIENT)).toArray();
  await closeAll();
  const refusal = { code: 'KVD_MACHINE_FAILED', message: /snapshot at index 1: hash\(\) differs/ };
  await t.rejects(open(lossy()), refusal);
  await t.rejects(replayLog({ data: dataOf(1), machine: lossy() }), refusal);
  for (const [at, machine] of [new Counter(), new Hashed()].entries()) {
    t.equal(
      await (await open(machine)).submit(1, PATIENT),
      6 + at,
      'a program may remove hash(), and add it',
    );
    await closeAll();
  }
});

for (const [kind, empty] of Object.entries({
  'in memory': () => new Counter(),
  'with storage': () => new Stored(emptyStorage()),
}))
  test(`a new member ${kind} starts from the cluster's initial state`, async (t) => {
    const { open, openThree, dataOf } = await logCluster(t, 3);
    const [first, , third] = await openThree(() =>
      Object.assign(empty(), { state: { total: 1000, index: 0 } }),
    );
    await first.submit(1, PATIENT);
    await third.close();
    rmSync(dataOf(3), { recursive: true });
    const machine = empty();
    const replaced = await open(machine, 3);
    t.equal(await replaced.read(() => machine.state.total, PATIENT), 1001);
    t.match(machine, { restores: 1, applied: { length: 0 } });
    const entries = await Array.fromAsync(replaced.entries({ from: 1, follow: false }));
    t.match(entries, [{ index: 1, command: 1, rejected: false }], 'it has the whole log');
  });

test('a leader whose snapshot() has blocked for long hands over before the next', async (t) => {
  const { openThree } = await logCluster(t, 3, { electionTimeoutMs: 900 });
  let slowId = 0;
  const wasLeader: boolean[] = [];
  const logs: Log<number, number>[] = await openThree((id) =>
    Object.assign(new Counter(), {
      snapshot(): Uint8Array[] {
        if (id !== slowId) return [];
        wasLeader.push(logs[id - 1]?.isLeader === true);
        Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, 310);
        return [];
      },
    }),
  );
  for (const log of logs) await log.submit(1, PATIENT);
  const log = logs[0] as Log<number, number>;
  slowId = 1;
  for (let round = 0; round < 2; round++) {
    await log.transferLeadership(1, PATIENT);
    await log.submit(1, PATIENT);
    await (await log.backup(PATIENT)).toArray();
  }
  t.strictSame(wasLeader.slice(0, 2), [true, false]);
});
