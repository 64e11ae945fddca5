/** What happens to the losers of races in a workflow, and in which order signals and deadlines count. */
import { setTimeout as sleep } from 'node:timers/promises';
import { type Job, op } from '@kvd/client';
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
  raise,
  start,
  waitsFor,
} from './support/workflow-cluster.js';

for (const [mode, options] of MODES) {
  t.test(
    `an async function that has lost a race leaves the signal to the next round (${mode})`,
    async (t) => {
      const handler = async (job: Job): Promise<unknown> => {
        const ask = async (): Promise<unknown> => {
          await job.step('mail', () => undefined);
          return job.waitFor('ok');
        };
        for (let round = 1; ; round += 1)
          if (await Promise.race([ask(), job.sleep('week', DAY_MS)])) return round;
      };
      const queue = await start(t, handler, options);
      await waitsFor(queue, 'ok');
      await queue.runNow('a');
      await waitsFor(queue, 'ok#2');
      await queue.signal('a', 'ok', true);
      t.equal(await queue.result('a'), 2);
    },
  );

  t.test(
    `a step that has lost a race gets no further attempt, unless it is awaited again (${mode})`,
    async (t) => {
      const effects: string[] = [];
      const handler = async (job: Job): Promise<void> => {
        const task = ({ attempt }: { attempt: number }): unknown =>
          attempt === 1 ? raise(new Error('busy')) : effects.push('charge');
        const charge = job.step('charge', task, { backoffMs: DAY_MS });
        await Promise.race([charge, job.waitFor('abort')]);
        await job.waitFor('go');
        await job.step('release', () => effects.push('release'));
        await charge;
      };
      const queue = await start(t, handler, options);
      await waitsFor(queue, 'charge#backoff1');
      await queue.signal('a', 'abort');
      await waitsFor(queue, 'go');
      t.equal(await queue.runNow('a'), true, 'the backoff ends');
      await waitsFor(queue, 'go');
      await queue.signal('a', 'go');
      await queue.result('a');
      t.strictSame(effects, ['release', 'charge']);
    },
  );

  t.test(`a wait that an async function has outrun takes no signal (${mode})`, async (t) => {
    const handler = async (job: Job): Promise<unknown> => {
      const succeed = async (): Promise<unknown> => job.step('s', () => 1);
      const fail = async (): Promise<unknown> => raise(await succeed());
      await Promise.race([job.waitFor('x'), succeed()]);
      await Promise.any([succeed(), job.waitFor('x').then(String)]);
      await Promise.all([job.waitFor('x'), fail()]).catch(() => undefined);
      await job.waitFor('go');
      return job.waitFor('x', { timeoutMs: 0 });
    };
    const queue = await start(t, handler, options);
    await waitsFor(queue, 'go');
    await queue.signal('a', 'x', 'kept');
    await queue.signal('a', 'go');
    t.equal(await queue.result('a'), 'kept');
  });

  t.test(`a wait inside an async function that has lost a race takes no signal (${mode})`, async (t) => {
    const handler = async (job: Job): Promise<unknown> => {
      const inner = async (): Promise<unknown> => String(await job.waitFor('x'));
      const withTimeout = async (): Promise<unknown> => Promise.race([inner(), job.sleep('long', DAY_MS)]);
      const afterStep = job.step('s', () => 1).then(() => job.waitFor('x'));
      const reminded = inner();
      await Promise.race([inner(), withTimeout(), afterStep, reminded, Promise.resolve()]);
      await Promise.any([inner(), Promise.resolve()]);
      await job.waitFor('go');
      return [await reminded, await job.waitFor('x', { timeoutMs: 0 })];
    };
    const queue = await start(t, handler, options);
    await waitsFor(queue, 'go');
    for (const data of [1, 2]) await queue.signal('a', 'x', data);
    await queue.signal('a', 'go');
    t.strictSame(await queue.result('a'), ['1', 2]);
  });

  t.test(
    `a function that loses a race after its wait was added gives the signal back (${mode})`,
    async (t) => {
      const handler = async (job: Job): Promise<unknown> => {
        const approval = async (): Promise<unknown> => `approved by ${String(await job.waitFor('x'))}`;
        const pending = approval();
        await job.step('mail', () => undefined);
        for (const name of ['first', 'second']) await Promise.race([pending, job.sleep(name, 1)]);
        await job.waitFor('go');
        return job.waitFor('x', { timeoutMs: 0 });
      };
      const queue = await start(t, handler, options);
      await waitsFor(queue, 'go');
      await queue.signal('a', 'x', 'kept');
      await queue.signal('a', 'go');
      t.equal(await queue.result('a'), 'kept');
    },
  );

  t.test(`a function that lost a race through another promise can be awaited again (${mode})`, async (t) => {
    const handler = async (job: Job): Promise<unknown> => {
      const approval = (async () => `approved by ${String(await job.waitFor('x'))}`)();
      await Promise.race([approval.then(String), job.sleep('soon', 50)]);
      return Promise.race([approval.then(String), job.sleep('late', DAY_MS)]);
    };
    const queue = await start(t, handler, options);
    await waitsFor(queue, 'late');
    await queue.signal('a', 'x', 'ann');
    t.equal(await queue.result('a'), 'approved by ann');
  });

  t.test(
    `one of many losers is noticed when it is awaited again through another promise (${mode})`,
    async (t) => {
      const handler = async (job: Job): Promise<unknown> => {
        const votes = Array.from({ length: 30 }, async (_, index) =>
          String(await job.waitFor(`vote ${index}`)),
        );
        await Promise.race([...votes.map((vote) => vote.then(String)), job.sleep('soon', 50)]);
        const vote = await Promise.race([votes[15]?.then(String), job.sleep('late', DAY_MS)]);
        await job.sleep('end', 1);
        return vote;
      };
      const queue = await start(t, handler, options);
      await waitsFor(queue, 'late');
      await queue.signal('a', 'vote 15', 'yes');
      t.equal(await queue.result('a'), 'yes');
    },
  );

  t.test(`a loser that is awaited again keeps its place before a newer wait (${mode})`, async (t) => {
    const handler = async (job: Job): Promise<unknown> => {
      const next = async (): Promise<unknown> => String(await job.waitFor('x'));
      const first = next();
      await Promise.race([first, job.sleep('soon', 50)]);
      return Promise.all([first, next()]);
    };
    const queue = await start(t, handler, options);
    await waitsFor(queue, 'x#2');
    for (const data of [1, 2]) await queue.signal('a', 'x', data);
    t.strictSame(await queue.result('a'), ['1', '2']);
  });

  for (const isCatchingUp of [false, true])
    t.test(
      `losers that are awaited again get their turns back${isCatchingUp ? ' after an outage' : ''} (${mode})`,
      async (t) => {
        const votes = Array.from({ length: 14 }, (_, vote) => vote);
        const handler = async (job: Job): Promise<unknown> => {
          const next = (vote: number): Promise<unknown> =>
            vote % 2 === 0 ? job.waitFor('x') : (async () => Number(await job.waitFor('x')))();
          const losers = votes.slice(0, -2).map(next);
          await Promise.race([...losers, job.sleep('soon', 1)]);
          const newer = votes.slice(-2).map(next);
          await job.waitFor('go');
          return (await Promise.all([...losers, ...newer].toReversed())).toReversed();
        };
        const queue = await start(t, handler, options);
        await waitsFor(queue, 'go');
        if (isCatchingUp) await queue.pause();
        await queue.signal('a', 'go');
        if (!isCatchingUp) await waitsFor(queue, 'x');
        for (const vote of votes) await queue.signal('a', 'x', vote);
        await queue.resume();
        t.strictSame(await queue.result('a'), votes);
      },
    );

  t.test(`a replay does not cancel a function that has lost a race (${mode})`, async (t) => {
    const queue = newQueue();
    const effects: string[] = [];
    const handler = async (job: Job): Promise<void> => {
      const loser = async (): Promise<void> => {
        try {
          await job.waitFor('x');
        } catch {
          await job.step('undo', () => effects.push('undo'));
        }
      };
      await Promise.race([loser(), job.sleep('soon', 50)]);
      await job.step('cancel', () => queue.requestCancel('a'), { cancelable: false });
      await job.step('next', () => undefined).catch(() => job.sleep('rest', 50));
      await job.sleep('end', 50).catch(() => undefined);
    };
    await start(t, handler, options, queue);
    await queue.result('a');
    t.strictSame(effects, []);
  });

  t.test(`a loser goes on if the workflow needs the lock that it holds (${mode})`, async (t) => {
    const handler = async (job: Job): Promise<unknown> => {
      let unlock!: () => void;
      const unlocked = new Promise<void>((resolve) => {
        unlock = resolve;
      });
      const holder = async (): Promise<void> => {
        await job.waitFor('x');
        unlock();
      };
      await Promise.race([holder(), job.sleep('soon', 1)]);
      await unlocked;
      await job.sleep('end', 50);
      return 'done';
    };
    const queue = await start(t, handler, options);
    await until(async () => (await outcomesOf(queue)).includes('1 soon timeout'), 'the end of the race');
    await queue.signal('a', 'x');
    t.equal(await queue.result('a'), 'done');
  });

  t.test(`a replay keeps the signal of a loser that is awaited after a timer (${mode})`, async (t) => {
    const handler = async (job: Job): Promise<unknown> => {
      const approval = job.waitFor('x');
      await Promise.race([approval, job.sleep('soon', 1)]);
      await sleep(30);
      return Promise.race([approval, job.sleep('late', DAY_MS)]);
    };
    const queue = await start(t, handler, options);
    await waitsFor(queue, 'late');
    await queue.signal('a', 'x', 'ann');
    t.equal(await queue.result('a'), 'ann');
  });

  for (const hasStep of [false, true])
    for (const end of ['deadline', 'signal'])
      t.test(
        `signals count if they were sent before the ${end}, ${hasStep ? 'with' : 'without'} a step (${mode})`,
        async (t) => {
          const handler = async (job: Job): Promise<unknown> => {
            const closing = (end === 'deadline' ? job.sleep('end', DAY_MS) : job.waitFor('end')).then(
              () => 'closed',
            );
            for (const bids = []; ; ) {
              const bid = await Promise.race([job.waitFor('bid'), closing]);
              if (bid === 'closed') return bids;
              bids.push(hasStep ? await job.step('acknowledge', () => bid) : bid);
            }
          };
          const queue = await start(t, handler, options);
          await waitsFor(queue, 'bid');
          await queue.pause();
          for (const bid of [1, 2, 3]) await queue.signal('a', 'bid', bid);
          await (end === 'deadline' ? passDeadline(queue, 'end') : queue.signal('a', 'end'));
          await queue.signal('a', 'bid', 'too late');
          await queue.resume();
          t.strictSame(await queue.result('a'), [1, 2, 3]);
          t.equal((await queue.get('a'))?.unreadSignals, 1);
        },
      );

  for (const hasStep of [false, true])
    for (const first of ['deadline', 'child'])
      t.test(
        `after an outage, the ${first} still ends the race that it has won, ${hasStep ? 'with' : 'without'} a step (${mode})`,
        async (t) => {
          const reviews = newQueue();
          const handler = async (job: Job): Promise<unknown> => {
            const review = job.call('review', reviews).then(() => ({ end: 'child' }));
            const deadline = job.sleep('end', DAY_MS).then(() => ({ end: 'deadline' }));
            for (const notes = []; ; ) {
              const next = await Promise.race([job.waitFor<{ end?: string }>('note'), review, deadline]);
              if (next?.end !== undefined) return [...notes, next.end];
              notes.push(hasStep ? await job.step('acknowledge', () => next) : next);
            }
          };
          const queue = await start(t, handler, options);
          await waitsFor(queue, 'note');
          await queue.pause();
          for (const note of [1, 2, 3]) await queue.signal('a', 'note', note);
          if (first === 'deadline') await passDeadline(queue, 'end');
          await endChild(t, queue, 'review', reviews);
          if (first === 'child') await passDeadline(queue, 'end');
          await queue.signal('a', 'note', 'too late');
          await queue.resume();
          t.strictSame(await queue.result('a'), [1, 2, 3, first]);
          t.equal((await queue.get('a'))?.unreadSignals, 1);
        },
      );

  t.test(`concurrent waits for one signal receive it in the order of their calls (${mode})`, async (t) => {
    const votes = Array.from({ length: 12 }, (_, vote) => vote);
    const queue = await start(t, (job) => Promise.all(votes.map(() => job.waitFor('vote'))), options);
    for (const vote of votes) await queue.signal('a', 'vote', vote);
    t.strictSame(await queue.result('a'), votes);
  });

  for (const shape of ['a race in each round', 'a race of the whole loop'])
    t.test(
      `each of many branches gets the signals sent before its deadline, in ${shape} (${mode})`,
      async (t) => {
        const lots = Array.from({ length: 24 }, (_, lot) => lot);
        const auction = async (job: Job, lot: number): Promise<unknown[]> => {
          const bids: unknown[] = [];
          const closing = job.sleep(`end ${lot}`, DAY_MS);
          const collect = async (orEnd: (bid: Promise<unknown>) => Promise<unknown>): Promise<void> => {
            for (;;) {
              const bid = await orEnd(job.waitFor(`bid ${lot}`));
              if (bid === undefined) return;
              bids.push(bid);
            }
          };
          if (shape === 'a race in each round') await collect((bid) => Promise.race([bid, closing]));
          else await Promise.race([collect((bid) => bid), closing]);
          return bids;
        };
        const queue = await start(t, (job) => Promise.all(lots.map((lot) => auction(job, lot))), options);
        const bidOnAll = (bid: unknown): Promise<unknown> =>
          Promise.all(lots.map((lot) => queue.signal('a', `bid ${lot}`, bid)));
        await waitsFor(queue, 'bid 0');
        await queue.pause();
        for (const bid of [1, 2, 3]) await bidOnAll(bid);
        await Promise.all(lots.map((lot) => passDeadline(queue, `end ${lot}`)));
        await bidOnAll('too late');
        await queue.resume();
        t.strictSame(
          await queue.result('a'),
          lots.map(() => [1, 2, 3]),
        );
        t.equal((await queue.get('a'))?.unreadSignals, lots.length);
      },
    );

  t.test(`in each of many branches, a child that was too late loses to the deadline (${mode})`, async (t) => {
    const lots = Array.from({ length: 12 }, (_, lot) => lot);
    const appraisals = newQueue();
    const auction = async (job: Job, lot: number): Promise<unknown[]> => {
      const bids: unknown[] = [];
      const collect = async (): Promise<void> => {
        for (;;) bids.push(await job.waitFor(`bid ${lot}`));
      };
      const appraise = async (): Promise<string> =>
        `child ${String(await job.call(`value ${lot}`, appraisals))}`;
      const deadline = job.sleep(`end ${lot}`, DAY_MS).then(() => 'deadline');
      const end = await Promise.race([collect(), appraise(), deadline]);
      return [...bids, end];
    };
    const queue = await start(t, (job) => Promise.all(lots.map((lot) => auction(job, lot))), options);
    await waitsFor(queue, 'bid 0');
    await queue.pause();
    for (const bid of [1, 2]) await Promise.all(lots.map((lot) => queue.signal('a', `bid ${lot}`, bid)));
    await Promise.all(lots.map((lot) => passDeadline(queue, `end ${lot}`)));
    await Promise.all(lots.map((lot) => endChild(t, queue, `value ${lot}`, appraisals)));
    await queue.resume();
    t.strictSame(
      await queue.result('a'),
      lots.map(() => [1, 2, 'deadline']),
    );
  });

  t.test(`a replay keeps the order in which many branches have called children (${mode})`, async (t) => {
    const guests = Array.from({ length: 12 }, (_, guest) => guest);
    const cards = newQueue();
    const invite = async (job: Job, guest: number): Promise<unknown> => {
      await Promise.race([job.waitFor(`opened ${guest}`), job.sleep(`end ${guest}`, DAY_MS)]);
      if (guest === 0) await job.waitFor('paid');
      return job.call('card', cards, guest);
    };
    const queue = await start(t, (job) => Promise.all(guests.map((guest) => invite(job, guest))), options);
    await waitsFor(queue, 'opened 0');
    await queue.pause();
    await queue.signal('a', 'paid');
    for (const guest of guests) await queue.signal('a', `opened ${guest}`);
    await Promise.all(guests.map((guest) => passDeadline(queue, `end ${guest}`)));
    await queue.resume();
    await waitsFor(queue, `card#${guests.length}`);
    const printer = cards.work((job) => job.data, QUIET);
    t.teardown(() => printer.close());
    t.strictSame(await queue.result('a'), guests);
  });

  t.test(
    `a listener receives the signals that were sent before the one that ends the job (${mode})`,
    async (t) => {
      const handler = async (job: Job): Promise<unknown> => {
        const items: unknown[] = [];
        void (async () => {
          for (;;) items.push(await job.waitFor('item'));
        })();
        return [await Promise.race([job.waitFor('reject'), job.waitFor('approve')]), items];
      };
      const queue = await start(t, handler, options);
      await waitsFor(queue, 'approve');
      const names = ['item', 'item', 'item', 'approve', 'item', 'reject'];
      await kv
        .txn()
        .then(...names.map((name, index) => op.signal(queue.name, 'a', name, index)))
        .commit();
      t.strictSame(await queue.result('a'), [3, [0, 1, 2]]);
    },
  );
}

t.test('observing the inputs of a race does not change its winner', async (t) => {
  const queue = await start(t, async (job) => {
    const [done, pending] = [Promise.resolve('done'), new Promise(() => undefined)];
    await job.sleep('start', 1);
    const peek = (promise: Promise<unknown>): Promise<unknown> =>
      Promise.race([promise, Promise.resolve('pending')]);
    const rejected = await Promise.any([
      Promise.reject(new Error('a')),
      Promise.reject(new Error('b')),
    ]).catch(({ errors }) => errors.map(String));
    return [await peek(done), await peek(done), await peek(pending), await peek(pending), rejected];
  });
  t.strictSame(await queue.result('a'), ['done', 'done', 'pending', 'pending', ['Error: a', 'Error: b']]);
});

t.test('a promise that is raced a second time wins if it settles first', async (t) => {
  const queue = await start(t, async (job) => {
    const resolvers: (() => void)[] = [];
    const pending = (name: string): Promise<string> =>
      new Promise((resolve) => resolvers.push(() => resolve(name)));
    const stopped = pending('stopped');
    await Promise.race([job.sleep('start', 1), stopped]);
    const winner = Promise.race([stopped, pending('work')]);
    for (const resolve of resolvers) resolve();
    return winner;
  });
  t.equal(await queue.result('a'), 'stopped');
});
