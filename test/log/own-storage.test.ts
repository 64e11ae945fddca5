/** Starts of a machine that has `durableIndex()`, and of one whose snapshot is damaged. */
import { once } from 'node:events';
import { cpSync, readdirSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import path from 'node:path';
import { test } from 'tap';
import { Counter, logCluster, PATIENT, until } from './support/counter-logs.js';

/** `state` is what its storage holds at the start. */
class Stored extends Counter {
  constructor(state = { total: 0, index: 0 }) {
    super();
    this.state = state;
  }

  durableIndex(): number {
    return this.state.index;
  }
}

const storedThrough = (index: number) => new Stored({ total: index, index });

function filesOf(data: string, prefix: string): string[] {
  const names = readdirSync(data, { recursive: true, encoding: 'utf8' });
  return names.filter((name) => path.basename(name).startsWith(prefix)).map((name) => path.join(data, name));
}

test('the machine gets exactly what its storage lacks, or is rebuilt if that has gone back', async (t) => {
  const { open, closeAll, dataOf } = await logCluster(t, 1, { snapshotSlots: 200 });
  const log = await open(new Stored());
  while ((await log.status()).snapshotIndex === 0) await log.submit(1);
  for (const id of ['a', 'b', 'c']) await log.submit(1, { id });
  const { index, snapshotIndex } = await log.status();
  const start = async (machine: Stored) => {
    await closeAll();
    t.equal(await (await open(machine)).submit(1, { id: 'a' }), index - 2);
    t.equal(machine.state.total, index);
    return { restores: machine.restores, applied: machine.applied.length };
  };
  const rebuilt = { restores: 1, applied: index - snapshotIndex };
  t.strictSame(await start(storedThrough(index)), { restores: 0, applied: 0 });
  t.strictSame(await start(storedThrough(index - 2)), rebuilt);
  t.comment('a power failure takes the last commits, and the notes about them');
  await closeAll();
  for (const file of filesOf(dataOf(1), 'applied-')) rmSync(file);
  t.strictSame(await start(storedThrough(index - 2)), { restores: 0, applied: 2 });
  t.strictSame(await start(storedThrough(snapshotIndex - 1)), rebuilt);

  const ahead = storedThrough(index + 1);
  await t.rejects(start(ahead), { code: 'KVD_MACHINE_FAILED', message: /do not belong together/ });
  t.equal(ahead.restores + ahead.applied.length, 0);

  const interrupted = Object.assign(new Stored(), { restore: () => Promise.reject(new Error('half-way')) });
  await t.rejects(start(interrupted), { code: 'KVD_MACHINE_FAILED', message: /half-way/ });
  t.strictSame(
    await start(new Stored({ total: -1, index })),
    rebuilt,
    'the index of a partial restore is not believed',
  );
});

test('storage that is ahead of its log is given up only if a peer has the data', async (t) => {
  const alone = await logCluster(t, 1);
  await t.rejects(alone.open(storedThrough(5)), {
    message: /no other replica.*only copy of the data, so keep it/,
  });

  const { open, openThree, dataOf } = await logCluster(t, 3);
  const [first] = await openThree(() => new Stored());
  await first.submit(7, PATIENT);
  await first.close();
  rmSync(dataOf(1), { recursive: true });
  await t.rejects(open(new Stored({ total: 7, index: 1 })), {
    message:
      /If another member is ready and has this data, move the machine's storage aside.*Otherwise.*keep it/,
  });
  const empty = new Stored();
  t.equal(await (await open(empty)).read(() => empty.state.total, PATIENT), 7);
});

test('after its disk was rolled back, a machine is rebuilt from its peers, whatever it holds', async (t) => {
  const { open, openThree, dataOf } = await logCluster(t, 3);
  const [first, second] = await openThree(() => new Stored());
  await first.submit(1, PATIENT);
  await first.close();
  cpSync(dataOf(1), dataOf(9), { recursive: true });
  const later = await open(storedThrough(1));
  await later.transferLeadership(1, PATIENT);
  for (let count = 0; count < 20; count++) await later.submit(1, PATIENT);
  await later.close();
  rmSync(dataOf(1), { recursive: true });
  cpSync(dataOf(9), dataOf(1), { recursive: true });
  t.match(await once(await open(storedThrough(1)), 'error'), [{ message: /the next start .* resyncs/ }]);
  const wrong = new Stored({ total: -5, index: 1 });
  const log = await open(wrong);
  await until(async () => (await log.status()).ready);
  await second.submit(1, PATIENT);
  t.equal(await log.read(() => wrong.state.total, PATIENT), 22);
});

test('an outcome that a power failure has lost comes from a peer, and is never recomputed', async (t) => {
  const { openThree, closeAll, dataOf } = await logCluster(t, 3);
  for (const log of await openThree(() => new Stored()))
    t.equal(await log.submit(1, { id: 'a', ...PATIENT }), 1);
  const restartWithoutOutcomes = async (...ids: number[]) => {
    await closeAll();
    for (const file of ids.flatMap((id) => filesOf(dataOf(id), 'outcomes-'))) rmSync(file);
    return (await openThree(() => storedThrough(1)))[0];
  };
  t.equal(await (await restartWithoutOutcomes(1, 2)).submit(1, { id: 'a', ...PATIENT }), 1);
  const log = await restartWithoutOutcomes(3);
  await t.rejects(log.submit(1, { id: 'a', ...PATIENT }), { code: 'KVD_RESULT_LOST' });
  t.equal(await log.submit(1, PATIENT), 2);
});

test('a damaged snapshot never reaches the machine, and is replaced', async (t) => {
  const { open, openThree, dataOf } = await logCluster(t, 3, { snapshotSlots: 20 });
  const [first] = await openThree(() => new Counter());
  let total = 0;
  while ((await first.status()).snapshotIndex < 400) total = await first.submit(1, PATIENT);
  await first.close();
  const files = filesOf(dataOf(1), 'snapshot-');
  t.ok(files.length > 0);
  for (const file of files)
    writeFileSync(file, readFileSync(file, 'latin1').replace('"total":', '"tatal":'), 'latin1');
  const machine = new Counter();
  t.equal(await (await open(machine)).read(() => machine.state.total, PATIENT), total);
});
