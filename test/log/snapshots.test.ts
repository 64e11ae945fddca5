/** When replicas take snapshots, and what happens if that fails. */
import type { StatePosition } from '@kvd/log-library';
import { test } from 'tap';
import { Counter, logCluster, PATIENT, until } from './support/counter-logs.js';

test('replicas take their snapshots at different indexes', async (t) => {
  const { openThree } = await logCluster(t, 3, { snapshotSlots: 60 });
  const indexes: number[] = [];
  const [log] = await openThree(() => ({
    apply: () => undefined,
    restore: () => undefined,
    snapshot({ index }: StatePosition) {
      if (index > 0) indexes.push(index);
      return [];
    },
  }));
  while (indexes.length < 6) await log.submit(1, PATIENT);
  const sorted = indexes.toSorted((a, b) => a - b);
  t.ok(
    sorted.every((index, at) => index - (sorted[at - 1] ?? 0) >= 5),
    sorted.join(),
  );
});

for (const [where, failing] of Object.entries({
  'the call': (): never => {
    throw new Error('out of memory');
  },
  'a chunk': () =>
    (function* () {
      yield Buffer.from('{');
      throw new Error('out of memory');
    })(),
}))
  test(`a snapshot that fails in ${where} is reported and retried, and stops nothing`, async (t) => {
    const { open, closeAll } = await logCluster(t, 1, { snapshotSlots: 5 });
    const machine = Object.assign(new Counter(), { snapshot: failing as Counter['snapshot'] });
    const log = await open(machine);
    while ((await log.status()).snapshotError === '') await log.submit(1);
    const total = await log.submit(1);
    t.match(await log.status(), {
      ready: true,
      snapshotIndex: 0,
      snapshotError: /snapshot\(\) failed: out of memory/,
    });
    Reflect.deleteProperty(machine, 'snapshot');
    await until(async () => (await log.status()).snapshotIndex === total);
    t.equal((await log.status()).snapshotError, '');
    await closeAll();
    t.equal(await (await open(new Counter())).submit(1), total + 1);
  });

test('truncation keeps up with thousands of slots per tick', async (t) => {
  const timing = { electionTimeoutMs: 8_000, heartbeatMs: 2_000, tickMs: 1_000 };
  const { open } = await logCluster(t, 1, { snapshotSlots: 100, ...timing });
  const log = await open(new Counter());
  const firstIndexes = new Set([1]);
  const indexAtStep: number[] = [];
  while (firstIndexes.size < 5) {
    await log.submit(1);
    const { index, firstIndex } = await log.status();
    if (!firstIndexes.has(firstIndex)) indexAtStep.push(index);
    firstIndexes.add(firstIndex);
  }
  t.ok(
    (await log.status()).firstIndex > (indexAtStep[1] as number),
    'it has passed the end of two ticks ago',
  );
});
