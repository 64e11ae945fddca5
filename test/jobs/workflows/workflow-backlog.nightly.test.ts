/** A workflow that catches up with many or large signals and results receives them in the order of their events. */
import { type Job, op, type Queue } from '@kvd/client';
import { JOB_DATA_BYTES_MAX } from '@kvd/store-protocol';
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

/** Resolves with the result of `task`, or with 'deadline' if the sleep of this name ends first. */
async function beforeDeadline(job: Job, name: string, task: (job: Job) => unknown): Promise<unknown> {
  return (await job.race({ task, deadline: (job) => job.sleep(name, DAY_MS).then(() => 'deadline') })).value;
}

async function listen(job: Job, name: string, received: unknown[] = []): Promise<never> {
  for (;;) received.push(await job.waitFor(name));
}

for (const [mode, options] of MODES)
  for (const [branches, bytes] of [
    [1, 70_000],
    [20, 1],
  ] as const)
    t.test(`a deadline follows earlier signals: ${branches} of ${bytes} bytes (${mode})`, async (t) => {
      const claims = Array.from({ length: branches }, (_, claim) => claim);
      const settle = (claim: number) => (job: Job) =>
        beforeDeadline(job, `end ${claim}`, async (job) => {
          for (const name of ['order', 'document', 'approval']) await job.waitFor(`${name} ${claim}`);
          return 'approved';
        });
      const queue = await start(t, (job) => job.all(claims.map(settle)), options);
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
    });

t.test('a deadline separates the signals of more branches than one transaction holds', async (t) => {
  const lots = Array.from({ length: 520 }, (_, lot) => `bid ${lot}`);
  const queue = await start(t, async (job) => {
    const seconds: unknown[] = lots.map(() => null);
    const bidOn = (lot: string, index: number) => async (job: Job) => {
      await job.waitFor(lot);
      seconds[index] = await job.waitFor(lot);
    };
    await beforeDeadline(job, 'end', (job) => job.all(lots.map(bidOn)));
    return seconds;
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
    const call = (part: number) => async (job: Job) =>
      events.push((await job.call(`part ${part}`, children, part)) === result);
    await job.race({ notes: (job) => listen(job, 'note', events), parts: (job) => job.all(parts.map(call)) });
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
      const received: unknown[] = [];
      await job.all([
        async (job) => received.push(await job.waitFor('attachment').then(() => 'attachment')),
        async (job) => {
          for (const _note of notes) received.push(await job.waitFor('note'));
          received.push(await job.waitFor('approval'));
        },
      ]);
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
    t.strictSame(await queue.result('a'), [...notes, 'approved', 'attachment']);
  });

t.test('interleaved signals of many branches arrive in order, with one move for each', async (t) => {
  const branches = Array.from({ length: 300 }, (_, branch) => [`order ${branch}`, `payment ${branch}`]);
  const queue = await start(t, async (job) => {
    const received: unknown[] = [];
    const receive = (names: string[]) => async (job: Job) => {
      for (const name of names) received.push(await job.waitFor(name));
    };
    await job.all(branches.map(receive));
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
  for await (const { key, version } of kv.scan({ prefix: `kvd/queue/${queue.name}/wait/a/` }))
    if (!key.includes('/kvd:calls/')) writes += version;
  t.ok(writes >= names.length && writes <= 3 * names.length, `${writes} writes`);
});

t.test('a late signal of the largest size precedes a deadline', async (t) => {
  const data = 'x'.repeat(JOB_DATA_BYTES_MAX - 2);
  const queue = await start(t, (job) =>
    beforeDeadline(job, 'end', async (job) => {
      await job.waitFor('order');
      return (await job.waitFor('document')) === data;
    }),
  );
  await waitsFor(queue, 'order');
  await queue.pause();
  await queue.signal('a', 'order');
  await queue.signal('a', 'document', data);
  await passDeadline(queue, 'end');
  await queue.resume();
  t.equal(await queue.result('a'), true);
});

/** The second is too large to be moved ahead, so the waits that have ended before it is received are moved behind it. */
async function sendNotes(queue: Queue): Promise<void> {
  for (const note of ['first', 'x'.repeat(JOB_DATA_BYTES_MAX - 2)]) await queue.signal('a', 'note', note);
}

t.test('erasing a parent spares a later job with the id of a child whose wait was moved', async (t) => {
  const reviews = newQueue();
  const queue = await start(t, async (job) => {
    await job.race({
      notes: (job) => listen(job, 'note'),
      calls: (job) => Promise.all(['kept', 'reused'].map((id) => job.call(id, reviews, 'child', { id }))),
    });
  });
  await waitsFor(queue, 'note');
  await queue.pause();
  await sendNotes(queue);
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
    await job.race({
      notes: (job) => listen(job, 'note'),
      review: (job) => job.call('review', reviews, 'secret', { id: 'r' }),
    });
  });
  await waitsFor(queue, 'note');
  await queue.pause();
  await sendNotes(queue);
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
    const race = (job: Job): unknown =>
      job.race({ loser: (job) => job.waitFor('loser'), winner: (job) => job.waitFor('winner') });
    return (await job.all([(job) => job.waitFor('last').then(() => 'done'), race]))[0];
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
    const winner = await beforeDeadline(job, 'end', (job) =>
      job
        .call('review', reviews, null, { id: 'r' })
        .catch(() => undefined)
        .then(() => 'child'),
    );
    return [winner, await job.waitFor(`after ${String(winner)}`)];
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
  const queue = await start(t, (job) => beforeDeadline(job, 'end', (job) => listen(job, 'bid')));
  await waitsFor(queue, 'bid');
  await queue.pause();
  for (const bid of [1, 2]) await queue.signal('a', 'bid', bid);
  await passDeadline(queue, 'end');
  const key = `kvd/queue/${queue.name}/wait/a/end`;
  const { endMs, ...fields } = JSON.parse((await kv.get(key))?.text() ?? '');
  await kv.put(key, JSON.stringify({ endMs, unexpected: true, ...fields }));
  await queue.resume();
  t.equal(await queue.result('a'), 'deadline');
});
