/** aroundApply(): many commands in one transaction of a machine's own storage. */
import { spawnSync } from 'node:child_process';
import { once } from 'node:events';
import { mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import path from 'node:path';
import { json } from 'node:stream/consumers';
import { fileURLToPath } from 'node:url';
import { type ApplyContext, Rejection, replayLog } from '@kvd/log-library';
import { test } from 'tap';
import { logCluster, PATIENT } from './support/counter-logs.js';

/** `committed` is its storage. `calls` has the indexes of each transaction, and the name of every other call. */
class Bank {
  committed = { index: 0, total: 0 };
  calls: (number[] | string)[] = [];
  private open: { total: number; indexes: number[] } | null = null;

  durableIndex = (): number => this.committed.index;

  aroundApply(run: () => number): void {
    const open = { total: this.committed.total, indexes: [] };
    this.open = open;
    try {
      this.committed = { index: run(), total: open.total };
      this.calls.push(open.indexes);
    } finally {
      this.open = null;
    }
  }

  apply(amount: number, { index }: ApplyContext): number {
    if (this.open === null || amount === 13) throw new Error('it cannot be applied');
    this.open.indexes.push(index);
    if (amount < 0) throw new Rejection('negative');
    return (this.open.total += amount);
  }

  snapshot(): Uint8Array[] {
    this.calls.push(this.open === null ? 'snapshot' : 'snapshot in a transaction');
    return [Buffer.from(JSON.stringify(this.committed))];
  }

  async restore(chunks: AsyncIterable<Uint8Array>): Promise<void> {
    this.committed = (await json(chunks)) as Bank['committed'];
  }
}

const codeOf = ({ code }: { code: string }): string => code;

test('commands share a transaction, which every replica and a replay open only for new commands', async (t) => {
  const { openThree, closeAll, dataOf } = await logCluster(t, 3, { retainBytes: 2 ** 20 });
  const banks = [new Bank(), new Bank(), new Bank()];
  const logs = await openThree((id) => banks[id - 1] as Bank);
  const submit = (amount: number) => logs[1].submit(amount, { id: String(amount), ...PATIENT }).catch(codeOf);
  const amounts = Array.from({ length: 100 }, (_, at) => (at === 99 ? -1 : 100 + at));
  const outcomes = await Promise.all(amounts.map(submit));
  t.strictSame([outcomes[0], outcomes[1], outcomes[99]], [100, 201, 'KVD_REJECTED']);
  t.strictSame(await Promise.all(amounts.map(submit)), outcomes, 'a retry gets the same outcomes');
  const indexes = amounts.map((_, at) => at + 1);
  for (const [at, log] of logs.entries()) {
    const { committed, calls } = await log.read(() => banks[at] as Bank, PATIENT);
    t.strictSame([committed, calls.flat()], [{ index: 100, total: outcomes[98] }, ['snapshot', ...indexes]]);
    t.ok(calls.length < 50 && calls.every(({ length }) => length > 0));
  }
  await closeAll();
  const replayed = new Bank();
  await replayLog({ data: dataOf(2), machine: replayed, skip: [1], toIndex: 3 });
  t.strictSame(
    [replayed.committed, replayed.calls.flat()],
    [{ index: 3, total: 203 }, ['snapshot', 1, 2, 3, 2, 3]],
  );
});

test('a migration and its snapshot are outside every transaction', async (t) => {
  const { open, closeAll } = await logCluster(t, 1);
  const bank = new Bank();
  await (await open(bank)).submit(1, PATIENT);
  await closeAll();
  const migrations = { 2: () => void bank.snapshot() };
  const log = await open(Object.assign(bank, { version: 2, oldestVersion: 1, migrations }));
  while ((await log.status()).version < 2) await log.submit(1, PATIENT);
  await log.submit(1, PATIENT);
  t.strictSame(new Set(bank.calls.filter((call) => typeof call === 'string')), new Set(['snapshot']));
});

const FAILURES: Record<
  string,
  [amounts: number[], aroundApply: (bank: Bank, run: () => number) => unknown, RegExp]
> = {
  'apply() throws': [
    [2, 13],
    (bank, run) => Bank.prototype.aroundApply.call(bank, run),
    /apply\(\) failed at index 3/,
  ],
  'it hides that apply() has thrown': [
    [2, 13],
    (bank, run) => {
      try {
        Bank.prototype.aroundApply.call(bank, run);
      } catch {
        // The log must notice all the same.
      }
    },
    /apply\(\) failed at index 3/,
  ],
  'the commit fails': [
    [2, 3],
    (bank, run) =>
      Bank.prototype.aroundApply.call(bank, () => {
        run();
        throw new Rejection('disk full');
      }),
    /aroundApply\(\) failed for the commands from index 2 on: disk full/,
  ],
  'it does not call run()': [[2, 3], () => undefined, /without calling run\(\)/],
  'it calls run() twice': [
    [2, 3],
    (bank, run) => Bank.prototype.aroundApply.call(bank, () => run() && run()),
    /exactly once/,
  ],
  'it is asynchronous': [
    [2, 3],
    async (bank, run) => {
      await Promise.resolve();
      Bank.prototype.aroundApply.call(bank, run);
    },
    /must be synchronous/,
  ],
};
for (const [name, [amounts, aroundApply, message]] of Object.entries(FAILURES))
  test(`no command of a transaction counts as applied if ${name}`, async (t) => {
    const { open, closeAll } = await logCluster(t, 1);
    const bank = new Bank();
    const log = await open(bank);
    await log.submit(1, PATIENT);
    bank.aroundApply = (run) => aroundApply(bank, run) as undefined;
    const stopped = once(log, 'error');
    const outcomes = amounts.map((amount) =>
      log.submit(amount, { id: String(amount), ...PATIENT }).catch(codeOf),
    );
    t.strictSame(await Promise.all(outcomes), ['KVD_OUTCOME_UNKNOWN', 'KVD_OUTCOME_UNKNOWN']);
    t.match((await stopped)[0], { code: 'KVD_MACHINE_FAILED', message });
    await closeAll();
    t.strictSame(bank.committed, { index: 1, total: 1 });

    const corrected = Object.assign(new Bank(), { committed: bank.committed });
    corrected.apply = (amount, context) =>
      Bank.prototype.apply.call(corrected, amount === 13 ? 0 : 10 * amount, context);
    await (await open(corrected)).read(() => undefined, PATIENT);
    await closeAll();
    t.equal(await (await open(corrected)).submit(2, { id: '2', ...PATIENT }), 21, 'the later outcome counts');
  });

test('after a crash at any point, each command is applied once, and no result is lost', async (t) => {
  const root = mkdtempSync(path.join(tmpdir(), 'kvd-transactions-'));
  t.teardown(() => rmSync(root, { recursive: true }));
  const program = fileURLToPath(new URL('./support/transactional.mjs', import.meta.url));
  const run = (...args: string[]) =>
    JSON.parse(spawnSync(process.execPath, [program, ...args], { encoding: 'utf8' }).stdout);
  const expected = { outcomes: [1, 'not two', 2, 3, 4, 5], state: { index: 6, amounts: [1, 3, 4, 5, 6] } };
  // The number of transactions differs from run to run, so each point has a count of its own.
  const leastPasses = {
    'before run': 2,
    'in apply': 6,
    'before the commit': 2,
    'after the commit': 2,
    'after the results': 2,
  };
  for (const [point, least] of Object.entries(leastPasses)) {
    let crashes = 0;
    for (; ; crashes += 1) {
      const data = path.join(root, `${point} ${crashes}`);
      if (!run(data, point, String(crashes + 1)).killed) break;
      t.strictSame(run(data), expected, `${point}, pass ${crashes + 1}`);
    }
    t.ok(crashes >= least, `${crashes} crashes ${point}`);
  }
});
