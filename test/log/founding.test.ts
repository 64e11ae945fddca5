/** A cluster has one initial state, whatever its founders begin with. */
import { rmSync } from 'node:fs';
import type * as library from '@kvd/log-library';
import { replayLog } from '@kvd/log-library';
import { test } from 'tap';
import { PREVIOUS_RELEASE, releasedLogLibrary } from '../support/released.js';
import { Counter, logCluster, PATIENT } from './support/counter-logs.js';

const seeded = (total: number) => Object.assign(new Counter(), { state: { total, index: 0 } });

for (const [seeds, expected, restores] of [
  [[7, 7, 7], 7, [0, 0, 0]],
  [[0, 7, 7], 7, [1, 0, 0]],
  [[0, 600, 700], 600, [1, 0, 1]],
] as const)
  test(`founders that begin with ${seeds.join(', ')} all serve ${expected}, also after a restart`, async (t) => {
    const { openThree, closeAll } = await logCluster(t, 3);
    for (const commands of [0, 1]) {
      const machines = seeds.map(seeded);
      const logs = await openThree((id) => machines[id - 1] as Counter);
      const totals = logs.map((log, at) => log.read(() => machines[at]?.state.total, PATIENT));
      t.strictSame(await Promise.all(totals), Array(3).fill(expected + commands));
      if (commands === 0)
        t.strictSame(
          machines.map((machine) => machine.restores),
          restores,
        );
      t.equal(await logs[0].submit(1, PATIENT), expected + commands + 1);
      await closeAll();
    }
  });

test('an empty founder that answers first does not replace the state of slow ones', async (t) => {
  const { openThree } = await logCluster(t, 3);
  const { promise: isReleased, resolve: release } = Promise.withResolvers<void>();
  const slow = () => {
    const machine = seeded(700);
    const chunks = machine.snapshot();
    async function* later() {
      await isReleased;
      yield* chunks;
    }
    return Object.assign(machine, { snapshot: () => later() as never });
  };
  const [first] = await openThree((id) => (id === 1 ? seeded(0) : slow()));
  await t.rejects(
    first.read(() => undefined, { timeoutMs: 4_000 }),
    { code: 'KVD_TIMEOUT' },
  );
  t.match(await first.status(), { ready: false, reason: /have not agreed on the initial state/ });
  release();
  t.equal(await first.submit(1, PATIENT), 701);
});

test('a replay from the start begins with the saved initial state', async (t) => {
  const { open, dataOf } = await logCluster(t, 1);
  const log = await open(seeded(700));
  await log.submit(1, PATIENT);
  await log.close();
  const machine = new Counter();
  await replayLog({ data: dataOf(1), machine });
  t.equal(machine.state.total, 701);
});

test('the first command outlives the only founder that began with the chosen state', async (t) => {
  const { openThree } = await logCluster(t, 3);
  const [first, second] = await openThree(seeded);
  t.equal(await first.submit(10, PATIENT), 11);
  await first.close();
  t.equal(await second.submit(10, PATIENT), 21);
});

test('a new member gets the initial state across releases, in both directions', async (t) => {
  const old: typeof library = await import(releasedLogLibrary(PREVIOUS_RELEASE));
  for (const isJoinerOld of [true, false]) {
    const { open, optionsOf, dataOf } = await logCluster(t, 3);
    const openAs = (isOld: boolean, id: number, machine: Counter) =>
      isOld ? old.openLog({ ...optionsOf(id), machine }) : open(machine, id);
    const founders = await Promise.all(
      [1, 2, 3].map((id) => openAs(isJoinerOld === (id === 3), id, seeded(7))),
    );
    await founders[0]?.submit(1, PATIENT);
    await founders[2]?.close();
    rmSync(dataOf(3), { recursive: true });
    const machine = seeded(0);
    const joiner = await openAs(isJoinerOld, 3, machine);
    t.equal(await joiner.read(() => machine.state.total, PATIENT), 8);
    await Promise.all([...founders, joiner].map((log) => log.close()));
  }
});
