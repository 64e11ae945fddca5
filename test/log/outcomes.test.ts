/** The field `rejected` of entries, and which commands a closed directory shows, after stops, crashes and repairs. */
import { once } from 'node:events';
import { rmSync } from 'node:fs';
import type * as library from '@kvd/log-library';
import {
  type ApplyContext,
  type Log,
  Rejection,
  recoverLog,
  replayLog,
  storedEntries,
} from '@kvd/log-library';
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
const rejectedIn = async (entries: AsyncIterable<library.UncertainLogEntry>) =>
  (await collect(entries)).map(({ rejected }) => rejected);

async function rejectedAt(log: Log<number, number>) {
  await log.read(() => undefined, PATIENT);
  return rejectedIn(log.entries({ from: 1, follow: false, unknownOutcomes: true }));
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

/** Has no hash(). */
class Picky extends Counter {
  constructor(public refused = 0) {
    super();
  }

  override apply(amount: number, context: ApplyContext): number {
    if (amount === this.refused) throw new Rejection('not here');
    return super.apply(amount, context);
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

test('after a crash inside apply(), the tools never end silently, and a recovery keeps them', async (t) => {
  const root = emptyDirectory(t);
  const addresses = [await freeAddress(), await freeAddress(), await freeAddress()];
  t.ok(await runUntilKilled('applying-cluster.mjs', root, AMOUNTS.length, ...addresses));
  const data = `${root}/2`;
  // The replica may or may not have recorded that the last command is committed.
  const found = await collect(storedEntries({ data, unknownOutcomes: true })).then(
    ({ length }) => `${length} commands`,
    String,
  );
  t.match(found, /^5 commands$|later commands/);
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
  const third = await open(new StoredCounter(machine.state));
  t.strictSame(await rejectedAt(third), Array(5).fill(undefined));
  await t.rejects(collect(third.entries({ from: 2 })), { code: 'KVD_OUTCOME_UNKNOWN', index: 2 });
  await t.rejects(collect(third.entries({ unknownOutcomes: 1 as never })), { code: 'KVD_BAD_REQUEST' });
  await third.close();
  await t.rejects(collect(storedEntries({ data: dataOf(1) })), { code: 'KVD_OUTCOME_UNKNOWN', index: 1 });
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
  const { openThree, dataOf } = await logCluster(t, 3, { retainBytes: 2 ** 20 });
  const faulty = new Picky(3);
  const [first, , third] = await openThree((id) => (id === 3 ? faulty : new Picky()));
  await submitAll(first);
  await until(() => faulty.state.total === 9);
  await until(async () => !(await rejectedAt(third).catch(() => [undefined])).includes(undefined));
  t.strictSame(await rejectedAt(third), REJECTED);
  t.match(await third.metrics(), /^kvd_machine_divergences\S* 1$/m);
  t.match(await third.metrics(), /^kvd_damage_repaired{part="state"\S* 0$/m);
  await third.close();
  t.strictSame(await rejectedIn(storedEntries({ data: dataOf(3) })), REJECTED);
});

test('a replica that diverges again after its repair stops, and names the index', async (t) => {
  const { openThree } = await logCluster(t, 3);
  const faulty = new Picky(3);
  const [first, , third] = await openThree((id) => (id === 3 ? faulty : new Picky()));
  const stopped = once(third, 'error');
  await first.transferLeadership(1, PATIENT);
  await first.submit(3, PATIENT);
  await until(async () => faulty.state.total === 3 && (await third.status()).ready);
  await first.submit(3, PATIENT);
  t.match((await stopped)[0], { code: 'KVD_STATE_DIVERGED', index: 2, message: /at index 2.*same program/ });
  t.equal(await first.submit(1, PATIENT), 7);
});

test('two replicas whose outcomes differ serve nothing until the third decides', async (t) => {
  const { open, openThree, dataOf } = await logCluster(t, 3);
  const faulty = new Picky(3);
  const [first, second, third] = await openThree((id) => (id === 2 ? faulty : new Picky()));
  await third.read(() => undefined, PATIENT);
  await third.close();
  await first.transferLeadership(1, PATIENT);
  await first.submit(3, PATIENT);
  for (const log of [first, second])
    await until(async () => /differ at index 1/.test((await log.status()).reason));
  await t.rejects(
    second.read(() => undefined, { timeoutMs: 200 }),
    { code: 'KVD_TIMEOUT' },
  );
  await second.close();
  await t.rejects(collect(storedEntries({ data: dataOf(2) })), { code: 'KVD_OUTCOME_UNKNOWN', index: 1 });
  await open(new Picky(), 3);
  t.equal(await first.submit(1, PATIENT), 4);
});

test('two voters whose outcomes differ both stop', async (t) => {
  const { open } = await logCluster(t, 2);
  const logs = await Promise.all([open(new Picky(), 1), open(new Picky(3), 2)]);
  const stopped = Promise.any(
    logs.map((log) =>
      once(
        log.on('error', () => undefined),
        'error',
      ),
    ),
  );
  await logs[0].submit(3, PATIENT).catch(() => undefined);
  t.match((await stopped)[0], {
    code: 'KVD_STATE_DIVERGED',
    message: /at index 1, and no state has a majority/,
  });
});

test('a changed rule without a new version stops a start and a replay, and damages nothing', async (t) => {
  const { open, dataOf } = await logCluster(t, 1, { retainBytes: 2 ** 20 });
  const first = await open(new Picky());
  await submitAll(first);
  // The index gets only slots that the log on disk has as chosen.
  await first.submit(1, PATIENT);
  await first.close();
  const contradiction = { code: 'KVD_MACHINE_FAILED', index: 3, message: /index 3.*new version/ };
  await t.rejects(open(new Picky(3)), contradiction);
  await t.rejects(replayLog({ data: dataOf(1), machine: new Picky(3) }), contradiction);
  t.strictSame((await replayLog({ data: dataOf(1), machine: new Picky(3), skip: [1] })).rejected, [3]);
  t.comment('the index has the outcomes too');
  for (const file of filesOf(dataOf(1), 'snapshots', /^applied-/)) rmSync(file);
  await t.rejects(open(new Picky(3)), contradiction);
  t.strictSame(await rejectedAt(await open(new Picky())), [...REJECTED, false]);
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
  t.strictSame(
    entries.map(({ rejected }) => rejected),
    REJECTED,
  );
  await Promise.all([rolledBack.close(), third.close()]);
  t.strictSame(
    entries.map(({ command }) => command),
    AMOUNTS,
  );
  t.strictSame(await rejectedIn(storedEntries({ data: optionsOf(1).data })), REJECTED);
});
