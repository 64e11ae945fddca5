/** What `queue.workflow()` promises, and what `work()` shares with it. The client is connected to a follower. */
import { AsyncLocalStorage } from 'node:async_hooks';
import { setTimeout as sleep } from 'node:timers/promises';
import { connect, type Job, KvdError, op, PermanentError, type Queue } from '@kvd/client';
import { tokenIdOf } from '@kvd/store-protocol';
import t from 'tap';
import { runProgram } from '../../support/cluster.js';
import { until } from '../../support/kvd-process.js';
import {
  DAY_MS,
  follower,
  kv,
  MODES,
  newQueue,
  outcomesOf,
  QUIET,
  raise,
  reaches,
  start,
  warnings,
} from './support/workflow-cluster.js';

class CardDeclined extends Error {
  details = { reasons: ['funds'], at: new Date(5) };
}

for (const [mode, options] of MODES) {
  t.test(`a saga compensates once, and its retry needs from (${mode})`, async (t) => {
    const effects: string[] = [];
    const keys = new Set<string>();
    let isDeclined = true;
    const handler = async (job: Job): Promise<string> => {
      await job.step('reserve', ({ idempotencyKey }) => {
        effects.push('reserve');
        keys.add(idempotencyKey);
      });
      try {
        await job.step(
          'charge',
          ({ attempt, idempotencyKey }) => {
            effects.push(`charge ${attempt}`);
            keys.add(idempotencyKey);
            if (isDeclined) throw new Error(`declined ${attempt}`);
          },
          { attempts: 4 },
        );
      } catch (error) {
        await job.step('release', () => effects.push('release'));
        await job.sleep('cool down', 1);
        throw error;
      }
      return 'booked';
    };
    const queue = await start(t, handler, options);
    await t.rejects(queue.result('a'), { message: /declined 4/ });
    t.strictSame(effects.splice(0), ['reserve', 'charge 1', 'charge 2', 'charge 3', 'charge 4', 'release']);
    t.equal(keys.size, 2, 'each step has one idempotency key');
    t.strictSame(await outcomesOf(queue), [
      '1 reserve done',
      '2 charge failed',
      '3 release done',
      '4 cool down timeout',
    ]);

    isDeclined = false;
    await t.rejects(queue.retry('a'), { code: 'KVD_BAD_REQUEST', message: /'release'.*'from'/ });
    await t.rejects(queue.retry('a', { from: 'typo' }), { code: 'KVD_BAD_REQUEST', message: /'typo'/ });
    t.equal((await queue.get('a'))?.state, 'failed');
    await queue.retry('a', { from: 'reserve', undone: ['charge'] });
    t.equal(await queue.result('a'), 'booked');
    t.strictSame(effects, ['reserve', 'charge 1']);
    t.equal(keys.size, 4, 'both steps have new keys');
  });

  t.test(`an error keeps its class, cause and fields, also from a child (${mode})`, async (t) => {
    const thrown = (): Error => new CardDeclined('no', { cause: new KvdError('KVD_TIMEOUT', 'slow') });
    const children = newQueue();
    const childWorker = children.workflow(() => raise(Object.assign(thrown(), { code: 'E_CARD' })), QUIET);
    t.teardown(() => childWorker.close());
    const handler = async (job: Job): Promise<unknown> => {
      const ofStep = await job.step('s', () => raise(thrown()), { attempts: 1 }).catch((error) => error);
      const ofChild = await job.call<Error>('c', children).catch((error) => error);
      await job.sleep('nap', 1);
      return [ofStep, ofChild.cause].map((error) => [
        error instanceof CardDeclined && error.cause instanceof KvdError && error.cause.code,
        error.details.at.getTime(),
        error.code ?? null,
      ]);
    };
    const queue = await start(t, handler, { ...options, errorClasses: [CardDeclined] });
    t.strictSame(await queue.result('a'), [
      ['KVD_TIMEOUT', 5, null],
      ['KVD_TIMEOUT', 5, 'E_CARD'],
    ]);
  });

  t.test(
    `a requested cancellation reaches the children, and the handler compensates (${mode})`,
    async (t) => {
      const effects: string[] = [];
      const handler = async (job: Job): Promise<void> => {
        try {
          await (job.id === 'a'
            ? Promise.all(['b', 'c', 'd'].map((id) => job.call('child', queue, null, { id })))
            : job.waitFor('never'));
        } catch (error) {
          await job.nonCancelable(async (job) => {
            await job.sleep('grace', 1);
            await job.step('undo', () => effects.push(`${job.id} ${(error as KvdError).code}`));
          });
          throw error;
        }
      };
      const queue = newQueue();
      await start(t, handler, options, queue);
      for (const id of ['b', 'c', 'd']) await reaches(queue, 'suspended', id);
      t.equal(await queue.requestCancel('a'), true);
      const ids = ['a', 'b', 'c', 'd'];
      for (const id of ids) await t.rejects(queue.result(id), { message: /asked to cancel/ });
      t.strictSame(
        effects.toSorted(),
        ids.map((id) => `${id} KVD_JOB_CANCELED`),
      );
      t.strictSame([await queue.requestCancel('a'), await queue.requestCancel('missing')], [true, false]);
    },
  );

  t.test(`a job finishes only when it has read all signals, if it asks for that (${mode})`, async (t) => {
    const queue = newQueue();
    const handler = async (job: Job): Promise<void> => {
      const items: unknown[] = [];
      do items.push(await job.waitFor('item'));
      while (!(await job.finishIfSignalsRead(items, op.add(`${queue.name}/carts`, 1))));
    };
    await kv
      .txn()
      .then(
        op.enqueue(queue.name, null, { id: 'a' }),
        ...[1, 2, 3].map((n) => op.signal(queue.name, 'a', 'item', n)),
      )
      .commit();
    await start(t, handler, options, queue);
    t.strictSame(await queue.result('a'), [1, 2, 3]);
    t.equal((await kv.get(`${queue.name}/carts`))?.text(), '1');
  });
}

t.test('a permanent error ends the attempts of a step, and a timeout fires its signal', async (t) => {
  const reasons: string[] = [];
  const queue = await start(t, async (job) => {
    let attempts = 0;
    await job.step('p', () => raise(new PermanentError(`attempt ${++attempts}`))).catch(() => undefined);
    const hang = ({ signal }: { signal: AbortSignal }): Promise<never> =>
      new Promise(() => signal.addEventListener('abort', () => reasons.push(signal.reason.code)));
    const code = await job.step('t', hang, { timeoutMs: 5, attempts: 2 }).catch((error) => error.code);
    return [attempts, code];
  });
  t.strictSame(await queue.result('a'), [1, 'KVD_TIMEOUT']);
  t.strictSame(reasons, ['KVD_TIMEOUT', 'KVD_TIMEOUT']);
});

t.test('a step runs in the async context of its call, also when it is retried', async (t) => {
  const tenant = new AsyncLocalStorage<string>();
  const stepOf = (job: Job) =>
    job.step('s', ({ attempt }) => (attempt === 1 ? raise(new Error('busy')) : tenant.getStore()));
  const queue = await start(t, (job) =>
    Promise.all(['ann', 'bob'].map((name) => tenant.run(name, stepOf, job))),
  );
  t.strictSame(await queue.result('a'), ['ann', 'bob']);
});

t.test('a step that is called while the suspension completes is recorded', async (t) => {
  const ids = Array.from({ length: 16 }, (_, microtasks) => String(microtasks));
  const payments: string[] = [];
  const handler = async (job: Job): Promise<void> => {
    void job.sleep('rest', DAY_MS);
    // The response to this put arrives together with that to the suspension.
    await new Promise((resolve) => setImmediate(resolve));
    await kv.put('beside the suspension', '');
    for (let left = Number(job.id); left > 0; left -= 1) await Promise.resolve();
    await job.step('pay', () => payments.push(job.id));
  };
  const queue = await start(t, handler);
  await queue.result('a');
  for (const id of ids) {
    await queue.result((await queue.add(null, { id })).id);
    t.match(await queue.history(id), [{ name: 'pay' }]);
  }
  t.strictSame(payments, ['a', ...ids]);
});

t.test('a cancellation reaches an attempt that begins by reopening a step', async (t) => {
  const queue = newQueue();
  const worker = queue.work(async (job) => {
    if (job.attempt === 2) await queue.requestCancel('a');
    await job.step('s', () => job.attempt > 1 || raise(new Error('once more')));
    await job.step('next', ({ signal }) => sleep(DAY_MS, null, { signal }), { interruptible: true });
  }, QUIET);
  t.teardown(() => worker.close());
  await queue.add(null, { id: 'a', backoffMs: 0 });
  await t.rejects(queue.result('a'), { message: /asked to cancel/ });
});

t.test('malformed records stop only their own job', async (t) => {
  const [queue, others] = [newQueue(), newQueue()];
  const keyOf = (rest: string): string => `kvd/queue/${queue.name}/${rest}`;
  await others.add(null, { id: 'unrelated' });
  const edits: Record<string, () => Promise<unknown>> = {
    a: () => kv.put(keyOf('wait/a/c'), '{"endMs":1}'),
    nullChild: () => kv.put(keyOf('wait/nullChild/c'), '{"sinceMs":1,"untilMs":1,"child":null}'),
    forged: async () => {
      const child = { queue: others.name, id: 'unrelated' };
      await kv
        .txn()
        .then(
          op.put(keyOf('wait/forged/c'), JSON.stringify({ sinceMs: 1, child })),
          op.requestCancel(queue.name, 'forged'),
        )
        .commit();
    },
  };
  await start(t, (job) => job.call('c', others), { maxCachedJobs: 0 }, queue);
  for (const [id, edit] of Object.entries(edits)) {
    await queue.add(null, { id });
    await reaches(queue, 'suspended', id);
    await edit();
    await queue.requestCancel(id);
    await until(async () => {
      const { state, postponed } = (await queue.get(id)) ?? {};
      return state === 'failed' || postponed !== undefined;
    }, `job ${id} to stop`);
    await queue.cancel(id, { force: true });
  }
  warnings.length = 0;
  t.strictSame(await others.history('unrelated'), []);
});

t.test('a job whose record becomes invalid while its handler is cached fails', async (t) => {
  const queue = await start(t, (job) => job.waitFor('go'));
  await reaches(queue, 'suspended');
  await kv.put(`kvd/queue/${queue.name}/job/a`, '{"data":null,"attempts":-1}');
  await queue.signal('a', 'go');
  await t.rejects(queue.result('a'), { message: /not valid/ });
});

t.test('a backoff is durable, and frees the worker', async (t) => {
  const queue = newQueue();
  const handler = (job: Job): unknown =>
    job.step('s', ({ attempt }) => (attempt === 1 ? raise(new Error('busy')) : attempt), {
      backoffMs: DAY_MS,
    });
  const first = queue.workflow(handler, QUIET);
  await queue.add(null, { id: 'a' });
  await reaches(queue, 'suspended');
  await first.close();
  t.match(await queue.history('a'), [{ name: 's', outcome: 'retrying', error: 'Error: busy' }]);
  await start(t, handler, {}, queue);
  t.equal(await queue.runNow('a'), true);
  t.equal(await queue.result('a'), 2);
});

t.test('a cancellation during a step waits for its outcome', async (t) => {
  let isRunning = false;
  const queue = await start(t, async (job) => {
    const charge = ({ signal }: { signal: AbortSignal }): Promise<string> => {
      isRunning = true;
      return new Promise((resolve) => signal.addEventListener('abort', () => resolve('charged')));
    };
    const charged = await job.step('charge', charge, { interruptible: true });
    return job
      .step('ship', () => 'shipped')
      .catch((error) => job.step('refund', () => `${charged}, ${error.code}`, { cancelable: false }));
  });
  await until(async () => isRunning, 'the step to start');
  await queue.requestCancel('a');
  t.equal(await queue.result('a'), 'charged, KVD_JOB_CANCELED');
});

t.test(
  'waiting handlers stay in memory up to maxCachedJobs, and the others are evicted and replayed',
  async (t) => {
    const ids = ['a', 'b', 'c', 'd', 'e'];
    const starts: string[] = [];
    const evicted: string[] = [];
    const handler = (job: Job): unknown => {
      starts.push(job.id);
      job.signal.addEventListener('abort', () => evicted.push(job.id));
      return job.waitFor('go');
    };
    const queue = await start(t, handler, { maxCachedJobs: 2 });
    for (const id of ids.slice(1)) await queue.add(null, { id });
    await until(async () => evicted.length === 3, 'three evictions');
    for (const id of ids) await queue.signal(id, 'go', id);
    t.strictSame(await Promise.all(ids.map((id) => queue.result(id))), ids);
    t.strictSame(evicted, ['a', 'b', 'c']);
    t.strictSame(starts, [...ids, 'a', 'b', 'c']);
  },
);

t.test('a cancellation spares protected steps, and is raised at the next call', async (t) => {
  const queue = newQueue();
  const handler = async (job: Job): Promise<unknown> => {
    await job.step(
      'work',
      async ({ signal }) => {
        await queue.requestCancel('a');
        await until(async () => signal.aborted, 'the request');
      },
      { interruptible: true },
    );
    const cleaned = await job.step('clean up', ({ signal }) => !signal.aborted, { cancelable: false });
    return job.step('next', () => 'ran').catch((error) => [cleaned, error.code, error.message]);
  };
  await start(t, handler, {}, queue);
  t.match(await queue.result('a'), [true, 'KVD_JOB_CANCELED', /asked to cancel/]);
});

t.test(
  'after a cancellation, the step of a lost worker runs again, so that its outcome is known',
  async (t) => {
    const queue = newQueue();
    let charges = 0;
    const handler = async (job: Job): Promise<unknown> => {
      const charged = await job.step('charge', () =>
        ++charges === 1 ? new Promise(() => undefined) : 'charged',
      );
      return job.waitFor('confirmed').catch(() => `refunded what was ${String(charged)}`);
    };
    await start(t, handler, {}, queue);
    await until(async () => charges === 1, 'the charge');
    await queue.pause();
    await kv
      .txn()
      .then(op.deletePrefix(`kvd/queue/${queue.name}/worker/`))
      .commit();
    await reaches(queue, 'waiting');
    await queue.requestCancel('a');
    await queue.resume();
    t.equal(await queue.result('a'), 'refunded what was charged');
    warnings.length = 0;
  },
);

t.test(
  'a cancellation does not end the process of a handler that has a function in the background',
  async (t) => {
    const program = `
    import { connect } from '@kvd/client';
    const kv = await connect({ endpoints: ['${follower}'], timeoutMs: 60_000 });
    const queue = kv.queue('listening');
    queue.workflow(async (job) => {
      void (async () => {
        for (;;) await job.sleep('poll', 60_000);
      })();
      await job.step('ask', () => queue.requestCancel(job.id));
      return job.sleep('long', 60_000).catch(() => job.step('undo', () => 'undone', { cancelable: false }));
    });
    console.log(await queue.result((await queue.add(null)).id));
    await kv.close();
    void Promise.reject(new Error('a rejection of the application'));`;
    const { stdout, stderr } = await runProgram('--input-type=module', ['--eval', program]);
    t.match([stdout, stderr], [/undone/, /a rejection of the application/]);
  },
);

t.test('a cancellation that a handler without calls cannot receive is reported', async (t) => {
  const queue = newQueue();
  await queue.add(null, { id: 'a' });
  await queue.requestCancel('a');
  await start(t, () => 'done', {}, queue);
  await queue.result('a');
  t.match(warnings.splice(0).at(-1), /completes, although it was asked to cancel/);
});

t.test('a handler that continues after a timer of its own resumes its job', async (t) => {
  const queue: Queue = newQueue();
  const handler = async (job: Job): Promise<unknown> => {
    void job.sleep('rest', DAY_MS);
    await reaches(queue, 'suspended');
    return job.step('s', () => 'continued');
  };
  await start(t, handler, {}, queue);
  t.equal(await queue.result('a'), 'continued');
});

t.test('a replay writes nothing', async (t) => {
  const written: number[][] = [];
  const queue = newQueue();
  // The cluster's revision would also count the writes of the queue itself, and of earlier tests.
  const noteRevisions = async (): Promise<void> => {
    const revisions: number[] = [];
    for (const prefix of [
      'replayed',
      ...['step', 'wait', 'notes'].map((kind) => `kvd/queue/${queue.name}/${kind}/`),
    ])
      for await (const { modRevision } of kv.scan({ prefix })) revisions.push(modRevision);
    written.push(revisions);
  };
  const handler = async (job: Job): Promise<void> => {
    await noteRevisions();
    await job.setProgress(1);
    await job.transact('t', op.add('replayed', 1));
    await job.step('s', () => raise(new Error('no')), { attempts: 1 }).catch(() => job.setProgress(2));
    await job.waitFor('go');
    await noteRevisions();
  };
  await start(t, handler, { maxCachedJobs: 0 }, queue);
  await reaches(queue, 'suspended');
  await queue.signal('a', 'go');
  await queue.result('a');
  t.equal(written[1]?.length, 5, 'the counter, two steps, the wait and the progress');
  t.strictSame(written.slice(1), [written[1], written[1]]);
});

t.test('a closing worker hands a workflow over between its steps', async (t) => {
  const queue = newQueue();
  const effects: string[] = [];
  let closed: Promise<void> | undefined;
  const handlerOf = (name: string) => async (job: Job) => {
    for (const step of ['one', 'two', 'three'])
      await job.step(step, async () => {
        if (step === 'two') closed ??= first.close();
        await sleep(1);
        effects.push(`${name} ${step}`);
      });
    return job.attempt;
  };
  const first = queue.workflow(handlerOf('first'), QUIET);
  await queue.add(null, { id: 'a' });
  await until(async () => closed !== undefined, 'the second step');
  await closed;
  await start(t, handlerOf('second'), {}, queue);
  t.equal(await queue.result('a'), 1);
  t.strictSame(effects, ['first one', 'first two', 'second three']);
});

t.test('a retry continues with the failed child, which keeps its steps', async (t) => {
  const effects: string[] = [];
  let isDown = true;
  const queue = newQueue();
  const handler = async (job: Job): Promise<unknown> => {
    await job.step('first', () => effects.push(job.id));
    if (job.id === 'a') return job.call('child', queue, null, { id: 'b', attempts: 1 });
    return job.step('second', () => (isDown ? raise(new Error('down')) : 'repaired'));
  };
  await start(t, handler, {}, queue);
  await t.rejects(queue.result('a'), { message: /down/ });
  isDown = false;
  await queue.retry('a');
  t.equal(await queue.result('a'), 'repaired');
  t.strictSame(effects, ['a', 'b']);
});

t.test("a grandchild in its ancestor's group is refused", async (t) => {
  const queue = newQueue();
  await queue.add(null, { id: 'a', group: 'g' });
  const handler = (job: Job): unknown =>
    job.call('c', queue, null, job.id === 'a' ? { id: 'b' } : { group: 'g' });
  await start(t, handler, {}, queue);
  await t.rejects(queue.result('a'), { message: /would wait for that ancestor forever/ });
});

t.test('unread signals are reported', async (t) => {
  t.strictSame(warnings, []);
  const queue = newQueue();
  await queue.add(null, { id: 'a' });
  await queue.signal('a', 'unread');
  await start(t, () => undefined, {}, queue);
  await queue.result('a');
  t.equal((await queue.get('a'))?.unreadSignals, 1);
  await until(async () => warnings.length === 1, 'the warning');
  t.match(warnings, [/1 unread signal/]);
});

t.test("a token that may write only the workflow's queue can run, cancel and repair it", async (t) => {
  const auth = (body: object): Promise<Response> =>
    fetch(`http://${follower}/v1/auth`, {
      method: 'POST',
      body: JSON.stringify(body),
      headers: 'create' in body ? { Authorization: 'Bearer kvd_admin' } : {},
    });
  await auth({ enable: { name: 'admin', id: tokenIdOf('kvd_admin') } });
  await auth({ create: { name: 'app', id: tokenIdOf('kvd_app'), write: ['kvd/queue/own/'] } });
  const limited = await connect({ endpoints: [follower], token: 'kvd_app', timeoutMs: 60_000 });
  t.teardown(() => limited.close());
  const handler = async (job: Job): Promise<unknown> => {
    await job.step('flaky', ({ attempt }) => (attempt === 1 ? raise(new Error('busy')) : attempt));
    await job.race({ go: (job) => job.waitFor('go'), nap: (job) => job.sleep('nap', 1) });
    return job.waitFor('go');
  };
  const queue = await start(t, handler, { alwaysReplay: true }, limited.queue('own'));
  await until(async () => (await queue.get('a'))?.waits?.['go#2'] !== undefined, 'the last wait');
  await queue.requestCancel('a');
  await t.rejects(queue.result('a'), { message: /asked to cancel/ });
  await queue.retry('a', { from: 'kvd:cancel' });
  await queue.signal('a', 'go', 'resumed');
  t.equal(await queue.result('a'), 'resumed');
  t.strictSame(await outcomesOf(queue), ['1 flaky done', '2 nap timeout', '3 go#2 signal']);
  await t.rejects(limited.queue('q1').history('a'), { code: 'KVD_FORBIDDEN' });
  await t.rejects(limited.queue('q1').requestCancel('a'), { code: 'KVD_FORBIDDEN' });
});
