/** The field `rejected` of entries, and which commands a closed directory shows, after stops, crashes and repairs. */
import { rmSync } from 'node:fs';
import type * as library from '@kvd/log-library';
import { type ApplyContext, type Log, Rejection, recoverLog, storedEntries } from '@kvd/log-library';
import { test } from 'tap';
import { PREVIOUS_RELEASE, releasedLogLibrary } from '../support/released.js';
import { backupOf, collect, emptyDirectory, filesOf } from './support/closed-logs.js';
import { Counter, logCluster, PATIENT, until } from './support/counter-logs.js';
import { freeAddress } from './support/counters.js';
import { runUntilKilled } from './support/recovery.js';

const AMOUNTS = [1, -2, 3, -4, 5];
const REJECTED = AMOUNTS.map((amount) => amount < 0);

const submitAll = (log: Log<number, number>) =>
  Promise.allSettled(AMOUNTS.map((amount) => log.submit(amount, PATIENT)));
const rejectedIn = async (entries: AsyncIterable<library.LogEntry>) =>
  (await collect(entries)).map(({ rejected }) => rejected);

async function rejectedAt(log: Log<number, number>) {
  await log.read(() => undefined, PATIENT);
  return rejectedIn(log.entries({ from: 1, follow: false }));
}

class StoredCounter extends Counter {
  constructor(state = { total: 0, index: 0 }) {
    super();
    this.state = state;
  }

  durableIndex(): number {
    return this.state.index;
  }
}

test('after a clean stop, every directory has every acknowledged command with its outcome', async (t) => {
  const { openThree, dataOf } = await logCluster(t, 3);
  const logs = await openThree(() => new Counter());
  await logs[0].transferLeadership(1, PATIENT);
  await submitAll(logs[0]);
  // A replica outside the quorum may never have received a command, which its directory cannot know.
  await logs[2].read(() => undefined, PATIENT);
  await logs[2].close();
  await submitAll(logs[0]);
  await logs[0].close();
  await logs[1].close();
  for (const id of [1, 2])
    t.strictSame(await rejectedIn(storedEntries({ data: dataOf(id) })), [...REJECTED, ...REJECTED]);
});

test('after a crash inside apply(), the tools say that commands may follow, and a recovery keeps them', async (t) => {
  const root = emptyDirectory(t);
  const addresses = [await freeAddress(), await freeAddress(), await freeAddress()];
  t.ok(await runUntilKilled('applying-cluster.mjs', root, AMOUNTS.length, ...addresses));
  const data = `${root}/2`;
  await t.rejects(collect(storedEntries({ data })), { code: 'KVD_STORAGE', message: /later commands/ });
  t.strictSame(await recoverLog({ data }), { index: 5 });
});

test('a machine with its own storage keeps its outcomes across a restart, and lost ones are unknown', async (t) => {
  const { open, dataOf } = await logCluster(t, 1);
  const machine = new StoredCounter();
  const first = await open(machine);
  await submitAll(first);
  await first.close();
  const second = await open(new StoredCounter(machine.state));
  t.strictSame(await rejectedAt(second), REJECTED);
  await second.close();
  for (const file of filesOf(dataOf(1), 'snapshots', /^applied-/)) rmSync(file);
  t.strictSame(await rejectedAt(await open(new StoredCounter(machine.state))), Array(5).fill(undefined));
});

test('outcomes that a replica has lost come from a peer, also if its index was stored meanwhile', async (t) => {
  const { open, openThree, closeAll, dataOf } = await logCluster(t, 3, { retainBytes: 2 ** 20 });
  const logs = await openThree(() => new StoredCounter());
  await submitAll(logs[0]);
  for (const log of logs) await rejectedAt(log);
  await closeAll();
  for (const file of filesOf(dataOf(1), 'snapshots', /^applied-|commands-/)) rmSync(file);
  const stored = () => new StoredCounter({ total: 9, index: 5 });
  const log = await open(stored());
  (await log.backup({ ...PATIENT, stale: true })).destroy();
  await Promise.all([open(stored(), 2), open(stored(), 3)]);
  await until(async () => !(await rejectedAt(log)).includes(undefined));
  await log.close();
  t.strictSame(await rejectedIn(storedEntries({ data: dataOf(1) })), REJECTED);
});

test('the outcomes of a machine that has diverged are replaced by those of the majority', async (t) => {
  class Picky extends Counter {
    refused = 0;

    override apply(amount: number, context: ApplyContext): number {
      if (amount === this.refused) throw new Rejection('not here');
      return super.apply(amount, context);
    }

    hash(): number {
      return this.state.total;
    }
  }
  const { openThree, dataOf } = await logCluster(t, 3, { retainBytes: 2 ** 20 });
  const faulty = Object.assign(new Picky(), { refused: 3 });
  const [first, , third] = await openThree((id) => (id === 3 ? faulty : new Picky()));
  await submitAll(first);
  await until(() => faulty.state.total === 9);
  await until(async () => !(await rejectedAt(third).catch(() => [undefined])).includes(undefined));
  t.strictSame(await rejectedAt(third), REJECTED);
  await third.close();
  t.strictSame(await rejectedIn(storedEntries({ data: dataOf(3) })), REJECTED);
});

test('while a member runs the previous release, that release can read the index and the outcomes that this one has written', async (t) => {
  const old: typeof library = await import(releasedLogLibrary(PREVIOUS_RELEASE));
  const { open, optionsOf } = await logCluster(t, 3, { retainBytes: 2 ** 20 });
  const openOld = (id: number) => old.openLog({ ...optionsOf(id), machine: new Counter() });
  const [first, , third] = await Promise.all([open(new Counter(), 1), open(new Counter(), 2), openOld(3)]);
  await submitAll(first);
  t.strictSame(await rejectedAt(first), REJECTED);
  await backupOf(first as never);
  await first.close();
  const rolledBack = await openOld(1);
  const entries = await collect(rolledBack.entries({ from: 1, follow: false }));
  t.strictSame(await rejectedAt(rolledBack), REJECTED);
  await Promise.all([rolledBack.close(), third.close()]);
  t.strictSame(
    entries.map(({ command }) => command),
    AMOUNTS,
  );
  t.strictSame(await rejectedIn(storedEntries({ data: optionsOf(1).data })), REJECTED);
});
