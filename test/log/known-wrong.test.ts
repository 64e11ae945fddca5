/** A state that is known to be wrong never serves, whatever a restart has lost or changed. */
import { once } from 'node:events';
import { cpSync, globSync, rmSync } from 'node:fs';
import { type ApplyContext, openLog, recoverLog, Rejection } from '@kvd/log-library';
import { test } from 'tap';
import { filesOf } from './support/closed-logs.js';
import { Counter, logCluster, PATIENT, until } from './support/counter-logs.js';

/** Takes a fee from each amount, and rejects the amount `refused`. With `storage`, its state outlives it. */
class Account extends Counter {
  constructor(
    private readonly rules: { fee?: number; refused?: number } = {},
    private readonly storage?: { state: Counter['state'] },
  ) {
    super();
    if (storage !== undefined)
      Object.assign(this, { state: storage.state, durableIndex: () => storage.state.index });
  }

  override apply(amount: number, context: ApplyContext): number {
    if (amount === this.rules.refused) throw new Rejection('not here');
    const total = super.apply(amount - (this.rules.fee ?? 0), context);
    if (this.storage !== undefined) this.storage.state = this.state;
    return total;
  }

  override async restore(chunks: AsyncIterable<Uint8Array>): Promise<void> {
    await super.restore(chunks);
    if (this.storage !== undefined) this.storage.state = this.state;
  }
}

class HashedAccount extends Account {
  hash(): number {
    return this.state.total;
  }
}

const newStorage = () => ({ state: { total: 0, index: 0 } });
const loseJournal = (data: string) => {
  for (const file of filesOf(data, 'snapshots', /^applied-/)) rmSync(file);
};

test('a database that was overruled is repaired after a power failure', async (t) => {
  const storage = newStorage();
  let wrongState = storage.state;
  // The copy is what a power failure leaves at this moment.
  const log = (line: string): void => {
    if (!line.includes('"state-diverged"') || wrongState.index > 0) return;
    wrongState = storage.state;
    cpSync(dataOf(3), `${dataOf(3)}.copy`, {
      recursive: true,
      filter: (file) => !/reserve$|applied-/.test(file),
    });
  };
  const { open, openThree, dataOf } = await logCluster(t, 3, { log });
  const [first, , third] = await openThree((id) =>
    id === 3 ? new Account({}, storage) : new Account({ refused: 9 }),
  );
  await third.submit(9, PATIENT);
  await until(() => wrongState.index > 0);
  await third.close();
  rmSync(dataOf(3), { recursive: true });
  cpSync(`${dataOf(3)}.copy`, dataOf(3), { recursive: true });
  const machine = new Account({ refused: 9 }, { state: wrongState });
  const reopened = await open(machine, 3);
  t.equal(await reopened.read(() => machine.state.total, PATIENT), 0);
  t.equal(await first.submit(1, PATIENT), 1);
});

test('if every replica was outvoted, the one that the operator chooses is recovered', async (t) => {
  const { openThree, closeAll, dataOf } = await logCluster(t, 3);
  const storage = newStorage();
  const logs = await openThree((id) => new Account({ refused: id }, id === 1 ? storage : undefined));
  for (const log of logs) await log.submit(9, PATIENT);
  const stopped = Promise.all(logs.map((log) => once(log, 'error')));
  await Promise.allSettled([1, 2, 3].map((amount) => logs[0].submit(amount, PATIENT)));
  await stopped;
  await closeAll();
  await recoverLog({ data: dataOf(1) });
  await using recovered = await openLog({ data: dataOf(1), machine: new Account({}, storage) });
  t.equal(await recovered.submit(1, PATIENT), storage.state.total);
});

test('two databases that differ go on waiting for the third after a power failure', async (t) => {
  const { open, openThree, closeAll, dataOf } = await logCluster(t, 3);
  const storages = [newStorage(), newStorage(), newStorage()];
  const machineOf = (id: number, refused = 9) => new Account({ refused }, storages[id - 1]);
  const [first, second, third] = await openThree((id) => machineOf(id, id === 2 ? 0 : 9));
  await third.read(() => undefined, PATIENT);
  await third.close();
  await second.submit(9, PATIENT);
  for (const log of [first, second])
    await until(async () => /differ at index 1/.test((await log.status()).reason));
  await closeAll();
  for (const id of [1, 2]) loseJournal(dataOf(id));
  const [, wrong] = await Promise.all([open(machineOf(1), 1), open(machineOf(2), 2)]);
  await until(async () => /differ at index 1/.test((await wrong.status()).reason));
  await open(machineOf(3), 3);
  await until(async () => (await wrong.status()).ready);
  t.equal(await wrong.submit(1, PATIENT), 1);
});

const CHANGED = { code: 'KVD_MACHINE_FAILED', index: 1, message: /another hash\(\).*new version/ };

test('changed rules without a new version stop every replica, and the original ones still start', async (t) => {
  const { open, openThree, closeAll, dataOf } = await logCluster(t, 3);
  const logs = await openThree(() => new HashedAccount());
  await logs[0].transferLeadership(1, PATIENT);
  await logs[1].submit(500, PATIENT);
  await until(() => [1, 2, 3].every((id) => globSync('**/agreed-hash', { cwd: dataOf(id) }).length > 0));
  for (const log of logs.toReversed()) await log.close();
  await closeAll();
  for (const id of [1, 2, 3]) await t.rejects(open(new HashedAccount({ fee: 10 }), id), CHANGED);
  const [first] = await openThree(() => new HashedAccount());
  t.equal(await first.submit(1, PATIENT), 501);
});

test('a database that changed rules have rebuilt is refused at every start, until they are undone', async (t) => {
  const { open } = await logCluster(t, 1);
  const log = await open(new HashedAccount({}, newStorage()));
  await log.submit(500, PATIENT);
  await log.close();
  const storage = newStorage();
  await t.rejects(open(new HashedAccount({ fee: 10 }, storage)), CHANGED);
  await t.rejects(open(new HashedAccount({ fee: 10 }, storage)), CHANGED);
  t.equal(await (await open(new HashedAccount({}, storage))).submit(1, PATIENT), 501);
});

test('databases whose replay has contradicted an outcome are rebuilt when the old rules are back', async (t) => {
  const { open, openThree, closeAll } = await logCluster(t, 3);
  const logs = await openThree(() => new Account({ refused: 9 }, newStorage()));
  await t.rejects(logs[0].submit(9, PATIENT), { code: 'KVD_REJECTED' });
  for (const log of logs) await log.submit(1, PATIENT);
  await closeAll();
  const storages = [newStorage(), newStorage(), newStorage()];
  for (const id of [1, 2, 3])
    await t.rejects(open(new Account({}, storages[id - 1]), id), { code: 'KVD_MACHINE_FAILED', index: 1 });
  const [first] = await openThree((id) => new Account({ refused: 9 }, storages[id - 1]));
  t.equal(await first.submit(1, PATIENT), 4);
});

test('a database whose index lags is not used if no snapshot can rebuild it', async (t) => {
  const { open, dataOf } = await logCluster(t, 1);
  const log = await open(new Account({}, newStorage()));
  for (const amount of [1, 2]) await log.submit(amount, PATIENT);
  await log.close();
  rmSync(`${dataOf(1)}/kvd-log/snapshots/initial-snapshot`);
  await t.rejects(open(new Account({}, { state: { total: 3, index: 1 } })), { code: 'KVD_STORAGE' });
});
