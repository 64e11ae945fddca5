/** A workflow that catches up with many or large signals and results receives them in the order of their events. */
import { type Job, op, type Queue } from '@kvd/client';
import { JOB_DATA_BYTES_MAX } from '@kvd/protocol';
import t from 'tap';
import { until } from '../../support/kvd-process.js';
import {
  DAY_MS,
  endChild,
  kv,
  MODES,
  newQueue,
  outcomesOf,
  passDeadline,
  QUIET,
  start,
  waitsFor,
} from './support/workflow-cluster.js';

for (const [mode, options] of MODES)
  for (const [branches, bytes] of [
    [1, 70_000],
    [20, 1],
  ] as const)
    t.test(
      `a deadline that is raced only later follows earlier signals: ${branches} of ${bytes} bytes (${mode})`,
      async (t) => {
        const claims = Array.from({ length: branches }, (_, claim) => claim);
        const settle = async (job: Job, claim: number): Promise<unknown> => {
          const deadline = job.sleep(`end ${claim}`, DAY_MS).then(() => 'deadline');
          await job.waitFor(`order ${claim}`);
          await job.waitFor(`document ${claim}`);
          return Promise.race([job.waitFor(`approval ${claim}`).then(() => 'approved'), deadline]);
        };
        const queue = await start(
          t,
          (job) => Promise.all(claims.map((claim) => settle(job, claim))),
          options,
        );
        await waitsFor(queue, 'order 0');
        await queue.pause();
        for (const claim of claims)
          for (const name of ['order', 'document', 'approval'])
            await queue.signal('a', `${name} ${claim}`, 'x'.repeat(bytes));
        await Promise.all(claims.map((claim) => passDeadline(queue, `end ${claim}`)));
        await queue.resume();
        t.strictSame(
          await queue.result('a'),
          claims.map(() => 'approved'),
        );
      },
    );

t.test('a deadline separates the signals of more branches than one transaction holds', async (t) => {
  const lots = Array.from({ length: 520 }, (_, lot) => `bid ${lot}`);
  const queue = await start(t, (job) => {
    const closing = job.sleep('end', DAY_MS);
    const bidOn = (lot: string): Promise<unknown> => Promise.race([job.waitFor(lot), closing]);
    return Promise.all(lots.map((lot) => bidOn(lot).then(async () => (await bidOn(lot)) ?? null)));
  });
  const bid = (names: string[], data: string): Promise<unknown> =>
    kv
      .txn()
      .then(...names.map((name) => op.signal(queue, 'a', name, data)))
      .commit();
  await waitsFor(queue, 'end');
  await queue.pause();
  await bid(lots, 'first');
  await bid(
    lots.filter((_, i) => i % 2 === 0),
    'in time',
  );
  await passDeadline(queue, 'end');
  await bid(
    lots.filter((_, i) => i % 2 === 1),
    'too late',
  );
  await queue.resume();
  t.strictSame(
    await queue.result('a'),
    lots.map((_, i) => (i % 2 === 0 ? 'in time' : null)),
  );
});

t.test('children with large results follow the signals that were sent before they ended', async (t) => {
  const [parts, result] = [Array.from({ length: 5 }, (_, part) => part), 'é'.repeat(200_000)];
  const children = newQueue();
  const queue = await start(t, async (job) => {
    const events: unknown[] = [];
    const listen = async (): Promise<void> => {
      for (;;) events.push(await job.waitFor('note'));
    };
    const call = async (part: number): Promise<unknown> =>
      events.push((await job.call(`part ${part}`, children, part)) === result);
    await Promise.race([listen(), Promise.all(parts.map(call))]);
    return events;
  });
  await waitsFor(queue, 'note');
  await queue.pause();
  for (const note of [1, 2, 3]) await queue.signal('a', 'note', note);
  const worker = children.work(() => result, QUIET);
  t.teardown(() => worker.close());
  const hasEnded = async (part: number): Promise<boolean> =>
    (await outcomesOf(queue)).some((line) => line.endsWith(`part ${part} done`));
  for (const part of parts) await until(() => hasEnded(part), 'the end of a child');
  await queue.resume();
  t.strictSame(await queue.result('a'), [1, 2, 3, ...parts.map(() => true)]);
});

const revisionOf = async (queue: Queue, wait: string): Promise<number | undefined> =>
  (await kv.get(`kvd/queue/${queue.name}/wait/a/${wait}`))?.modRevision;

for (const [mode, options] of MODES)
  t.test(`a backlog of signals precedes a large value, which is not rewritten (${mode})`, async (t) => {
    const notes = Array.from({ length: 100 }, (_, note) => note);
    const handler = async (job: Job): Promise<unknown> => {
      const attachment = job.waitFor('attachment').then(() => 'attachment');
      const received = [];
      for (const _note of notes) received.push(await job.waitFor('note'));
      received.push(await Promise.race([job.waitFor('approval'), attachment]));
      await attachment;
      await job.step('record', () => undefined);
      await job.waitFor('end');
      return received;
    };
    const queue = await start(t, handler, options);
    await waitsFor(queue, 'note');
    await queue.pause();
    for (const note of notes) await queue.signal('a', 'note', note);
    await queue.signal('a', 'approval', 'approved');
    await queue.signal('a', 'attachment', 'x'.repeat('alwaysReplay' in options ? 1 : 900_000));
    const revision = await revisionOf(queue, 'attachment');
    await queue.resume();
    await until(async () => (await revisionOf(queue, 'end')) !== undefined, 'the last wait');
    t.equal(await revisionOf(queue, 'attachment'), revision);
    t.strictSame(
      (await queue.history('a')).slice(-3).map(({ name }) => name),
      ['approval', 'attachment', 'record'],
    );
    await queue.signal('a', 'end');
    t.strictSame(await queue.result('a'), [...notes, 'approved']);
  });

t.test('interleaved signals of many branches arrive in order, with one move for each', async (t) => {
  const branches = Array.from({ length: 300 }, (_, branch) => [`order ${branch}`, `payment ${branch}`]);
  const queue = await start(t, async (job) => {
    const received: unknown[] = [];
    const listen = async (names: string[]): Promise<void> => {
      for (const name of names) received.push(await job.waitFor(name));
    };
    await Promise.all(branches.map(listen));
    return received;
  });
  await waitsFor(queue, 'order 0');
  await queue.pause();
  const names = branches.flat();
  await kv
    .txn()
    .then(...names.map((name) => op.signal(queue, 'a', name, name)))
    .commit();
  await queue.resume();
  t.strictSame(await queue.result('a'), names);
  let writes = 0;
  for await (const { version } of kv.scan({ prefix: `kvd/queue/${queue.name}/wait/a/` })) writes += version;
  t.ok(writes >= names.length && writes <= 3 * names.length, `${writes} writes`);
});

t.test('a late signal of the largest size precedes a deadline', async (t) => {
  const data = 'x'.repeat(JOB_DATA_BYTES_MAX - 2);
  const queue = await start(t, async (job) => {
    const deadline = job.sleep('end', DAY_MS).then(() => 'deadline');
    await job.waitFor('order');
    return Promise.race([job.waitFor('document').then((document) => document === data), deadline]);
  });
  await waitsFor(queue, 'order');
  await queue.pause();
  await queue.signal('a', 'order');
  await queue.signal('a', 'document', data);
  await passDeadline(queue, 'end');
  await queue.resume();
  t.equal(await queue.result('a'), true);
});

t.test('erasing a parent spares a later job with the id of a child whose wait was moved', async (t) => {
  const reviews = newQueue();
  const queue = await start(t, async (job) => {
    const calls = ['kept', 'reused'].map((id) => job.call(id, reviews, 'child', { id }));
    while ((await Promise.race([job.waitFor('note'), ...calls])) === 'note')
      await job.step('file', () => undefined);
  });
  await waitsFor(queue, 'note');
  await queue.pause();
  for (let note = 0; note < 3; note += 1) await queue.signal('a', 'note', 'note');
  const worker = reviews.work(() => undefined, QUIET);
  t.teardown(() => worker.close());
  for (const id of ['kept', 'reused']) await reviews.result(id);
  for (const kind of ['job', 'done']) await kv.delete(`kvd/queue/${reviews.name}/${kind}/reused`);
  await reviews.add('unrelated', { id: 'reused' });
  await reviews.result('reused');
  await queue.resume();
  await queue.result('a');
  t.match((await kv.get(`kvd/queue/${queue.name}/wait/a/reused`))?.text(), /"endRevision"/);
  await queue.erase('a');
  t.equal(await reviews.get('kept'), undefined);
  t.equal((await reviews.get('reused'))?.data, 'unrelated');
});

t.test('erasing a parent still erases its child after a load has rewritten the moved wait', async (t) => {
  const reviews = newQueue();
  const queue = await start(t, async (job) => {
    const review = job.call('review', reviews, 'secret', { id: 'r' });
    while ((await Promise.race([job.waitFor('note'), review])) === 'note')
      await job.step('file', () => undefined);
  });
  await waitsFor(queue, 'note');
  await queue.pause();
  for (let note = 0; note < 3; note += 1) await queue.signal('a', 'note', 'note');
  await endChild(t, queue, 'review', reviews);
  await queue.resume();
  await queue.result('a');
  const entries = await Promise.all(
    [`${reviews.name}/job/r`, `${reviews.name}/done/r`, `${queue.name}/wait/a/review`].map((key) =>
      kv.get(`kvd/queue/${key}`),
    ),
  );
  t.match(entries[2]?.text(), /"endRevision"/);
  await kv
    .txn()
    .then(...entries.flatMap((entry) => (entry ? op.put(entry.key, entry.value) : [])))
    .commit();
  t.match(await reviews.get('r'), { state: 'done', data: 'secret' });
  await queue.erase('a');
  t.equal(await reviews.get('r'), undefined);
});

t.test('a malformed signal does not stall a replay', async (t) => {
  const handler = async (job: Job): Promise<unknown> => {
    const last = job.waitFor('last').then(() => 'done');
    await Promise.race([job.waitFor('loser'), job.waitFor('winner')]);
    return last;
  };
  const queue = await start(t, handler, { alwaysReplay: true });
  await waitsFor(queue, 'winner');
  await queue.signal('a', 'winner');
  await until(async () => (await queue.get('a'))?.waits?.['loser'] === undefined, 'the withdrawal');
  await kv.put(`kvd/queue/${queue.name}/signal/a/loser/0000000000000001`, '{"sentMs":"x","data":1}');
  await queue.signal('a', 'last');
  t.equal(await queue.result('a'), 'done');
});

t.test('erasing a child does not change the race that it has won', async (t) => {
  const reviews = newQueue();
  const handler = async (job: Job): Promise<unknown> => {
    const deadline = job.sleep('end', DAY_MS).then(() => 'deadline');
    const review = job.call('review', reviews, null, { id: 'r' }).catch(() => undefined);
    const winner = await Promise.race([review.then(() => 'child'), deadline]);
    await deadline;
    return [winner, await job.waitFor(`after ${winner}`)];
  };
  const queue = await start(t, handler, { maxCachedJobs: 0 });
  await waitsFor(queue, 'end');
  await queue.pause();
  await endChild(t, queue, 'review', reviews);
  await passDeadline(queue, 'end');
  await reviews.erase('r');
  for (const winner of ['child', 'deadline']) await queue.signal('a', `after ${winner}`);
  await queue.resume();
  t.strictSame(await queue.result('a'), ['child', null]);
});

t.test('a wait whose record cannot be moved does not stall its job', async (t) => {
  const queue = await start(t, async (job) => {
    const closing = job.sleep('end', DAY_MS);
    while (await Promise.race([job.waitFor('bid'), closing]));
    return 'closed';
  });
  await waitsFor(queue, 'bid');
  await queue.pause();
  for (const bid of [1, 2]) await queue.signal('a', 'bid', bid);
  await passDeadline(queue, 'end');
  const key = `kvd/queue/${queue.name}/wait/a/end`;
  const { endMs, ...fields } = JSON.parse((await kv.get(key))?.text() ?? '');
  await kv.put(key, JSON.stringify({ endMs, unexpected: true, ...fields }));
  await queue.resume();
  t.equal(await queue.result('a'), 'closed');
});
