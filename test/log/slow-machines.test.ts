/** A machine's snapshot(), restore() and apply() may take any time, also during a shutdown. */
import { openLog } from '@kvd/log-library';
import { test } from 'tap';
import { Counter, logCluster, PATIENT, until } from './support/counter-logs.js';

/** Its snapshot() and restore() wait from hold() until release(). */
class HeldCounter extends Counter {
  waiting = 0;
  release = (): void => undefined;
  #released = Promise.resolve();

  hold(): this {
    this.#released = new Promise((resolve) => {
      this.release = resolve;
    });
    return this;
  }

  async #wait(): Promise<void> {
    this.waiting += 1;
    await this.#released;
  }

  override snapshot(): never {
    const chunks = super.snapshot();
    const wait = () => this.#wait();
    return (async function* () {
      await wait();
      yield* chunks;
    })() as never;
  }

  override async restore(chunks: AsyncIterable<Uint8Array>): Promise<void> {
    await super.restore(chunks);
    // A start restores the initial state.
    if (this.state.index > 0) await this.#wait();
  }
}

async function withRestoringThird(t: Parameters<typeof logCluster>[0], machine: HeldCounter) {
  const cluster = await logCluster(t, 3, { snapshotSlots: 10, alpha: 4 });
  const [first, second, third] = await cluster.openThree(() => new Counter());
  await third.submit(1, PATIENT);
  await third.close();
  const writeUntilTruncated = async (): Promise<void> => {
    const { index } = await first.status();
    for (const log of [first, second])
      while ((await log.status()).firstIndex <= index + 10) await first.submit(1, PATIENT);
  };
  await writeUntilTruncated();
  const returned = await cluster.open(machine, 3);
  machine.hold();
  await until(() => machine.waiting > 0 && machine.restores > 0);
  return { first, second, third: returned, writeUntilTruncated };
}

test('a replica votes and keeps up with the log during restore(), and needs only one', async (t) => {
  const machine = new HeldCounter();
  const { first, second, third, writeUntilTruncated } = await withRestoringThird(t, machine);
  const { restores } = machine;
  await writeUntilTruncated();
  await second.close();
  const total = await first.submit(1, PATIENT);
  machine.release();
  t.equal(await third.read(() => machine.state.total, PATIENT), total);
  t.equal(machine.restores, restores);
});

test('close() does not wait for restore() or snapshot(), and reports no error', async (t) => {
  const { third } = await withRestoringThird(t, new HeldCounter());
  const machine = new HeldCounter();
  const alone = await (await logCluster(t, 1)).open(machine);
  await alone.submit(1);
  machine.hold().waiting = 0;
  const backup = t.rejects(alone.backup(), { code: 'KVD_CLOSED' });
  await until(() => machine.waiting > 0);
  for (const log of [third, alone]) log.on('error', (error) => t.error(error));
  await Promise.all([third.close(), alone.close(), backup]);
});

test('addMember() of a learner waits for its state', async (t) => {
  const listen = '127.0.0.1:0';
  const { openThree, dataOf } = await logCluster(t, 3);
  const [first] = await openThree(() => new Counter());
  for (let i = 0; i < 300; i++) await first.submit(1, PATIENT);
  const machine = new (class extends Counter {
    override apply(...call: Parameters<Counter['apply']>): number {
      Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, 5);
      return super.apply(...call);
    }
  })();
  const learner = await openLog({ id: 4, listen, join: first.address ?? '', data: dataOf(4), machine });
  t.teardown(() => learner.close());
  await first.addMember(4, { learner: true });
  t.equal(machine.state.total, 300);
});

test('status() names the member that a new version waits for', async (t) => {
  const { open, openThree } = await logCluster(t, 3);
  const upgraded = () => Object.assign(new HeldCounter(), { version: 2, oldestVersion: 1 });
  const [first, second, third] = await openThree((id) => (id === 3 ? new Counter() : upgraded()));
  const untilAllSay = async (reason: RegExp): Promise<void> => {
    for (const log of [first, second]) await until(async () => reason.test((await log.status()).reason));
  };
  await untilAllSay(/^version 2 waits for replica 3, which has not reported that version$/);
  t.strictSame(
    (await first.status()).members.map(({ version }) => version),
    [2, 2, 1],
  );
  await third.close();
  await untilAllSay(/^version 2 waits for replica 3, which is not connected$/);
  const slow = upgraded().hold();
  await open(slow, 3);
  await untilAllSay(/version 2 waits for the snapshot of replica 3$/);
  slow.release();
  await untilAllSay(/^$/);
  t.match(await first.status(), { version: 2 });
});
