/** Keys change, and cancellations are clean, only by what a step or the operator has said (docs/internals/WORKFLOWS.md, "Effects"). */
import { type Job, op, PermanentError, type Queue, type RetryOptions, type StepOptions } from '@kvd/client';
import t, { type Test } from 'tap';
import { kvctlBin, runProgram } from '../../support/cluster.js';
import { until } from '../../support/kvd-process.js';
import {
  DAY_MS,
  follower,
  kv,
  MODES,
  newQueue,
  QUIET,
  raise,
  reaches,
  start,
  startWork,
  waitsFor,
  warnings,
} from './support/workflow-cluster.js';

type Task = (job: Job) => Promise<unknown>;

/** It applies each key once. While it is down, a charge loses its response, and a refund has no effect. */
class Bank {
  charges = 0;
  readonly down: Set<string>;
  private readonly keys = new Set<string>();

  constructor(...down: ('charge' | 'refund')[]) {
    this.down = new Set(down);
  }

  readonly charge = (job: Job, name = 'charge'): Promise<unknown> =>
    job.step(name, ({ idempotencyKey }) => {
      if (this.isNew(idempotencyKey)) this.charges += 1;
      if (this.down.has('charge')) raise(new PermanentError('504'));
    });

  refund(undoes?: StepOptions['undoes']): Task {
    const refund = ({ idempotencyKey }: { readonly idempotencyKey: string }): void => {
      if (this.down.has('refund')) raise(new PermanentError('503'));
      if (this.isNew(idempotencyKey)) this.charges = 0;
    };
    return (job) => job.step('refund', refund, { undoes });
  }

  private isNew(key: string): boolean {
    return this.keys.size < this.keys.add(key).size;
  }
}

const step =
  (name: string, undoes?: string): Task =>
  (job) =>
    job.step(name, () => null, { undoes });
const inOrder =
  (...tasks: Task[]): Task =>
  async (job) => {
    for (const task of tasks) await task(job);
  };
const saga =
  (body: Task, undo: Task): Task =>
  (job) =>
    body(job).catch((error: unknown) => job.nonCancelable(undo).then(() => raise(error)));
const confirmed: Task = (job) => job.waitFor('confirmed');

function serve(t: Test, handler: Task): Queue {
  const queue = newQueue();
  const worker = queue.workflow(handler, QUIET);
  t.teardown(() => worker.close({ timeoutMs: 0 }));
  return queue;
}

/** Runs the job until it has failed, and then brings the bank back. */
async function failed(t: Test, bank: Bank, handler: Task, options = {}): Promise<Queue> {
  const queue = await start(t, handler, options);
  await reaches(queue, 'failed');
  bank.down.clear();
  return queue;
}

async function paidOnce(t: Test, queue: Queue, bank: Bank): Promise<void> {
  await queue.result('a');
  t.equal(bank.charges, 1);
}

async function isClean(queue: Queue): Promise<boolean> {
  await queue.requestCancel('a');
  await reaches(queue, 'failed');
  return (await queue.get('a'))?.canceled === true;
}

const kvctl = (...words: string[]): ReturnType<typeof runProgram> =>
  runProgram(kvctlBin, ['-e', follower, ...words]);
const http = async (method: string, path: string): Promise<number> =>
  (await fetch(`http://${follower}/v1/queues/${path}`, { method })).status;

/** Each causes the charge in a call named `charge`, and refunds it with this option. */
const SHAPES: Record<string, (t: Test, bank: Bank, undoes?: string) => Task> = {
  'a step': (_, bank, undoes) => saga(bank.charge, bank.refund(undoes)),
  'a nested step': (_, bank, undoes) =>
    saga((job) => job.step('charge', () => bank.charge(job, 'card')), bank.refund(undoes)),
  'a child': (t, bank, undoes) => {
    const payments = serve(t, bank.charge);
    return saga((job) => job.call('charge', payments, null, { id: 'payment' }), bank.refund(undoes));
  },
  'a step in another branch': (_, bank, undoes) => (job) =>
    job.all([bank.charge, saga(async (job) => bank.down.size > 0 && confirmed(job), bank.refund(undoes))]),
};

for (const [shape, handlerOf] of Object.entries(SHAPES)) {
  t.test(`${shape} that a step undoes gets a new key`, async (t) => {
    const bank = new Bank('charge');
    const queue = await failed(t, bank, inOrder(step('reserve'), handlerOf(t, bank, 'charge')));
    await t.rejects(queue.retry('a', { force: true }), /--from charge$/);
    await t.rejects(queue.retry('a', { from: 'reserve' }), /would repeat 'reserve',/);
    await queue.retry('a', { from: 'reserve', standing: ['reserve'] });
    await paidOnce(t, queue, bank);
  });

  for (const statement of ['undone', 'standing'])
    t.test(`${shape} about which nothing is said needs a statement, such as ${statement}`, async (t) => {
      const bank = statement === 'undone' ? new Bank('charge') : new Bank('charge', 'refund');
      const queue = await failed(t, bank, inOrder(step('reserve'), handlerOf(t, bank)));
      const { message } = (await queue
        .retry('a', { from: 'reserve' })
        .catch((error: unknown) => error)) as Error;
      t.match(message, /would repeat .*'charge'/);
      const command = message.split('\n').find((line) => line.includes(`--${statement} charge`)) ?? '';
      t.match(await kvctl(...command.trim().split(' ').slice(1)), { code: 0 });
      await paidOnce(t, queue, bank);
    });
}

t.test('a refund that has failed says nothing, not even about a charge that has succeeded', async (t) => {
  const bank = new Bank('refund');
  const ship: Task = (job) => job.step('ship', () => bank.down.size > 0 && raise(new PermanentError('no')));
  const queue = await failed(t, bank, saga(inOrder(bank.charge, ship), bank.refund('charge')));
  await t.rejects(
    queue.retry('a', { from: 'charge', standing: ['ship', 'refund'] }),
    /would repeat 'charge'/,
  );
  t.equal(
    await http('POST', `${queue.name}/a/retry?from=charge&standing=charge&standing=ship&standing=refund`),
    200,
  );
  await paidOnce(t, queue, bank);
});

t.test(
  'from does not keep a step that has been undone, and takes only statements that make sense',
  async (t) => {
    const bank = new Bank('charge');
    const queue = await failed(
      t,
      bank,
      saga(inOrder(step('reserve'), bank.charge), inOrder(bank.refund('charge'), step('release', 'reserve'))),
    );
    await t.rejects(queue.retry('a', { from: 'charge' }), /has undone a step.*--from reserve$/s);
    await t.rejects(queue.retry('a', { from: 'reserve', undone: ['chrage'] }), /no call named 'chrage'/);
    await t.rejects(queue.retry('a', { from: 'reserve', undone: ['charge'], standing: ['charge'] }), /both/);
    await t.rejects(queue.retry('a', { from: 'reserve', standing: ['charge'] }), /has undone 'charge'/);
    await t.rejects(queue.retry('a', { undone: ['charge'] }), /together with 'from'/);
    await t.rejects(queue.retry('a', { from: 'reserve', undone: 'charge' as never }), /expected a list/);
  },
);

t.test('the advice keeps the key of a success that nothing has undone', async (t) => {
  const bank = new Bank('refund');
  const ship: Task = (job) => job.step('ship', () => bank.down.size > 0 && raise(new PermanentError('no')));
  const queue = await failed(
    t,
    bank,
    saga(inOrder(step('reserve'), bank.charge, ship), step('release', 'reserve')),
  );
  await t.rejects(queue.retry('a'), /--from reserve --standing charge$/);
  await queue.retry('a', { from: 'reserve', standing: ['charge', 'ship'] });
  await paidOnce(t, queue, bank);
});

for (const undoes of ['reserve', undefined])
  t.test(
    `a charge whose refund was never reached needs a statement, ${undoes ? 'with' : 'without'} undoes`,
    async (t) => {
      const bank = new Bank('refund');
      const failsOnce =
        (name: string, options?: StepOptions): Task =>
        (job) =>
          job.step(name, () => bank.down.size > 0 && raise(new PermanentError('no')), options);
      const undo = inOrder(failsOnce('release', { undoes }), bank.refund('charge'));
      const queue = await failed(
        t,
        bank,
        saga(inOrder(step('reserve'), bank.charge, failsOnce('ship')), undo),
      );
      const standing = ['reserve', 'ship', 'release'];
      await t.rejects(queue.retry('a', { from: 'reserve', standing }), /would repeat 'charge',/);
      await queue.retry('a', { from: 'reserve', standing: [...standing, 'charge'] });
      await paidOnce(t, queue, bank);
    },
  );

t.test('a child that its parent has undone is not retried by itself', async (t) => {
  const bank = new Bank('charge');
  const payments = serve(t, bank.charge);
  const pay: Task = (job) => job.call('pay', payments, null, { id: 'a' });
  const queue = await failed(t, bank, saga(pay, bank.refund('pay')));
  for (const options of [{}, { from: 'charge', undone: ['charge'] }])
    await t.rejects(
      payments.retry('a', options),
      new RegExp(`has undone 'pay'.* ${queue.name} a --from pay$`, 's'),
    );
  await queue.retry('a', { from: 'pay' });
  await paidOnce(t, queue, bank);
});

t.test(
  'a compensation that throws outside of a step stays due, unless it passes on the failure',
  async (t) => {
    const bank = new Bank('charge');
    const broken = await failed(
      t,
      bank,
      saga(
        bank.charge,
        inOrder(async () => raise(new TypeError('bug'))),
      ),
    );
    await t.rejects(broken.drop('a'), /compensation due/);
    bank.down.add('charge');
    const rethrown = await failed(t, bank, (job) =>
      bank
        .charge(job)
        .catch((error: unknown) =>
          job.nonCancelable(inOrder(bank.refund('charge'), async () => raise(error))),
        ),
    );
    await t.resolves(rethrown.drop('a'));
  },
);

t.test('a name means the call of the own branch, and an ambiguous one means none', async (t) => {
  const bank = new Bank('charge');
  const pay = saga(bank.charge, bank.refund('charge'));
  await (await failed(t, bank, (job) => job.all([pay, pay]))).retry('a', { from: 'charge' });
  const both: Task = (job) =>
    Promise.allSettled([bank.charge(job), bank.charge(job)]).then(() => raise(new Error('no')));
  bank.down.add('charge');
  const queue = await failed(t, bank, saga(both, bank.refund('charge')));
  await t.rejects(queue.retry('a', { from: 'charge' }), /would repeat 'charge', 'charge#2'/);
  t.match(warnings.join(), /several calls are named 'charge'/);
});

for (const beginsPatched of [false, true])
  t.test(`a retry does not change a patch that was ${beginsPatched} for a step that has begun`, async (t) => {
    const bank = new Bank('charge');
    const handler = inOrder(step('reserve'), async (job) => {
      const hasCall = beginsPatched || bank.down.size === 0;
      await bank.charge(job, hasCall && (await job.patched('api')) ? 'new' : 'old');
    });
    const queue = await failed(t, bank, handler);
    await queue.retry('a', { from: 'reserve', standing: [beginsPatched ? 'new' : 'old'] });
    await paidOnce(t, queue, bank);
  });

for (const [mode, options] of MODES)
  for (const undoes of ['charge', undefined])
    t.test(
      `the cancellation of a job whose charge has failed is ${undoes ? '' : 'not '}clean, ${mode}`,
      async (t) => {
        const bank = new Bank('charge');
        const body = inOrder((job) => bank.charge(job).catch(() => undefined), confirmed);
        const queue = await start(t, saga(body, bank.refund(undoes)), options);
        await waitsFor(queue, 'confirmed');
        t.equal(await isClean(queue), undoes !== undefined);
      },
    );

t.test(
  'neither a nested failure nor one that a retry has forgotten is hidden by a cancellation',
  async (t) => {
    const bank = new Bank('charge');
    const nested = await start(
      t,
      inOrder((job) => job.step('pay', () => bank.charge(job).catch(() => null)), confirmed),
    );
    await waitsFor(nested, 'confirmed');
    t.notOk(await isClean(nested));

    const queue = await start(
      t,
      inOrder((job) => job.waitFor('go'), bank.charge),
    );
    await queue.signal('a', 'go');
    await reaches(queue, 'failed');
    await queue.retry('a', { from: 'go', standing: ['charge'] });
    await waitsFor(queue, 'go');
    t.notOk(await isClean(queue));
  },
);

t.test('a refund whose failure is caught needs a person, and a retry repeats it', async (t) => {
  const bank = new Bank('refund');
  const undo = inOrder(
    (job) =>
      bank
        .refund('charge')(job)
        .catch(() => undefined),
    step('release'),
  );
  const queue = await start(t, saga(inOrder(bank.charge, confirmed), undo));
  await waitsFor(queue, 'confirmed');
  t.notOk(await isClean(queue));
  bank.down.clear();
  t.equal(await queue.retryAll(), 1);
  await until(async () => (await queue.get('a'))?.canceled === true, 'the refund');
  t.equal(bank.charges, 0);
});

t.test('a cancellation is clean if that of its child is', async (t) => {
  const bank = new Bank('refund');
  const children = serve(t, saga(inOrder(bank.charge, confirmed), bank.refund('charge')));
  const queue = await start(t, (job) => job.call('pay', children, null, { id: 'a' }));
  await waitsFor(children, 'confirmed');
  t.notOk(await isClean(queue));
  bank.down.clear();
  await children.retryAll();
  await until(async () => (await children.get('a'))?.canceled === true, 'the refund');
  await queue.retry('a');
  await until(async () => (await queue.get('a'))?.canceled === true, 'the parent');
});

for (const isReplayed of [false, true])
  t.test(
    `a refund ${isReplayed ? 'in another run says nothing about' : 'waits for'} a charge that outlasts its timeout`,
    async (t) => {
      const events: string[] = [];
      const response = Promise.withResolvers<void>();
      const slow = (): Promise<unknown> => response.promise.then(() => events.push('charge'));
      const charge: Task = (job) =>
        job.step('charge', slow, { timeoutMs: 1, attempts: 1 }).catch(() => undefined);
      const refund: Task = (job) => job.step('refund', () => events.push('refund'), { undoes: 'charge' });
      const queue = await start(t, saga(inOrder(charge, confirmed), inOrder(step('begin'), refund)), {
        alwaysReplay: isReplayed,
        ...(isReplayed && { maxCachedJobs: 0 }),
      });
      await waitsFor(queue, 'confirmed');
      const clean = isClean(queue);
      if (!isReplayed) {
        await until(
          async () => (await queue.history('a')).some(({ name }) => name === 'begin'),
          'the compensation',
        );
        response.resolve();
      }
      t.same([await clean, events], isReplayed ? [false, ['refund']] : [true, ['charge', 'refund']]);
    },
  );

t.test('a refund waits for a child in another branch', async (t) => {
  const bank = new Bank();
  const children = serve(t, (job) => job.nonCancelable(inOrder(confirmed, bank.charge)));
  const pay: Task = (job) => job.call('pay', children, null, { id: 'a' });
  const queue = await start(t, (job) => job.all([pay, saga((job) => job.waitFor('x'), bank.refund('pay'))]));
  await waitsFor(children, 'confirmed');
  await queue.requestCancel('a');
  await until(async () => (await children.get('a'))?.cancelRequested === true, 'the request');
  await reaches(queue, 'suspended');
  await children.signal('a', 'confirmed');
  await reaches(queue, 'failed');
  t.equal(bank.charges, 0);
});

t.test('no deletion drops a compensation that is due, unless it has force', async (t) => {
  const queue = await start(t, saga(inOrder(step('charge'), confirmed), step('refund')));
  type Deletion = (id: string, force: boolean) => Promise<unknown>;
  const check = (isDone: boolean): unknown => isDone || raise(new Error('compensation due'));
  const deletions: Record<string, Deletion> = {
    cancel: (id, force) => queue.cancel(id, { force }),
    erase: (id, force) => queue.erase(id, { force }),
    clear: (_, force) => queue.clear({ state: 'waiting', force }),
    txn: (id, force) =>
      kv
        .txn()
        .then(op.cancel(queue, id, { force }))
        .commit(),
    http: async (id, force) => check((await http('DELETE', `${queue.name}/${id}?force=${force}`)) === 200),
    kvctl: async (id, force) =>
      check((await kvctl('queue', 'cancel', queue.name, id, ...(force ? ['--force'] : []))).code === 0),
  };
  for (const id of Object.keys(deletions)) await queue.add(null, { id });
  for (const id of Object.keys(deletions)) await reaches(queue, 'suspended', id);
  await queue.pause();
  for (const [id, remove] of Object.entries(deletions)) {
    await queue.requestCancel(id);
    await t.rejects(remove(id, false), /compensation due/, id);
    t.ok(await queue.get(id));
    await remove(id, true);
    t.notOk(await queue.get(id));
  }
  t.ok(await queue.cancel('a'), 'a job that nobody has asked to cancel has none due');
});

t.test(
  'a failed compensation is due until it has succeeded, also for the parent of a compensating child',
  async (t) => {
    const bank = new Bank('charge', 'refund');
    const queue = await failed(t, bank, saga(bank.charge, bank.refund('charge')));
    await t.rejects(queue.drop('a'), /compensation due/);
    await queue.retry('a');
    await reaches(queue, 'failed');
    await t.resolves(queue.drop('a'));

    const children = serve(t, saga(new Bank('charge').charge, confirmed));
    const parents = await start(t, (job) => job.call('pay', children, null, { id: 'a' }));
    await waitsFor(children, 'confirmed');
    await t.rejects(parents.cancel('a'), /compensation due/);
  },
);

t.test('kvctl drops and clears a failed job with a compensation due only with --force', async (t) => {
  for (const [command, ...words] of [
    ['drop', 'a'],
    ['clear', '--state', 'failed'],
  ] as const) {
    const bank = new Bank('charge', 'refund');
    const queue = await failed(t, bank, saga(bank.charge, bank.refund('charge')));
    t.match((await kvctl('queue', command, queue.name, ...words)).stderr, /compensation due/);
    t.ok(await queue.get('a'));
    await kvctl('queue', command, queue.name, ...words, '--force');
    t.notOk(await queue.get('a'));
  }
});

t.test('a retry after a missed deadline is refused, and its advice completes the job', async (t) => {
  const bank = new Bank();
  const deadline: Task = async (job) =>
    (await job.waitFor('confirmed', { timeoutMs: 0 })) ?? raise(new Error('late'));
  await t.rejects((await failed(t, bank, deadline)).retry('a'), /error of its own/);
  const queue = await failed(t, bank, saga(inOrder(bank.charge, deadline), bank.refund('charge')));
  await queue.signal('a', 'confirmed', true);
  await t.rejects(queue.retry('a'), /--from charge$/);
  await queue.retry('a', { from: 'charge' });
  await paidOnce(t, queue, bank);
});

t.test(
  'a corrected bug needs from only if the job has compensated, and no retry leaves it postponed',
  async (t) => {
    const bank = new Bank();
    const body = inOrder(
      bank.charge,
      async () => bank.down.size > 0 && raise(new TypeError('bug')),
      step('confirm'),
    );
    const run = (handler: Task): Promise<Queue> => {
      bank.charges = 0;
      bank.down.add('the correction');
      return failed(t, bank, handler);
    };
    const plain = await run(body);
    await plain.retry('a');
    await paidOnce(t, plain, bank);

    await t.rejects((await run(saga(body, bank.refund()))).retry('a'), /ran 'refund'/);

    const audited = await run(saga(body, step('audit')));
    await audited.retry('a', { force: true });
    await paidOnce(t, audited, bank);

    const unprotected = await run((job) =>
      body(job).catch((error: unknown) =>
        bank
          .refund()(job)
          .then(() => raise(error)),
      ),
    );
    await unprotected.retry('a');
    await t.rejects(unprotected.result('a'), /retry it with 'from'/);
    await unprotected.retry('a', { from: 'charge' });
    await paidOnce(t, unprotected, bank);
  },
);

t.test(
  'a failed job that was canceled afterward is revived by the command that its refusal shows',
  async (t) => {
    const bank = new Bank('charge');
    const queue = await failed(t, bank, saga(bank.charge, bank.refund('charge')));
    t.ok(await isClean(queue));
    await t.rejects(
      queue.retry('a', { from: 'charge', revoke: 'kvd:cancel' }),
      /would stay canceled.*--from refund --revoke kvd:cancel$/s,
    );
    await queue.retry('a', { from: 'refund', revoke: 'kvd:cancel' });
    await paidOnce(t, queue, bank);
  },
);

t.test('a step of work() gets its context without any option', async (t) => {
  const queue = await startWork(t, (job) => job.step('charge', ({ idempotencyKey }) => idempotencyKey));
  t.match(await queue.result('a'), /^[0-9a-f]{32}$/);
});

t.test(
  'in the record of an earlier release, only a failure that nothing has followed needs no statement',
  async (t) => {
    const storedEarlier = async (bank: Bank, handler: Task): Promise<Queue> => {
      const queue = await failed(t, bank, inOrder(step('reserve'), handler));
      await t.rejects(queue.retry('a', { from: 'reserve' }), /may or may not stand/);
      for await (const { key, value } of kv.scan({ prefix: `kvd/queue/${queue.name}/step/` }))
        await kv.put(key, Buffer.from(value).toString().replace('"hasUndoes":true,', ''));
      return queue;
    };
    const bank = new Bank('charge');
    const unfollowed = await storedEarlier(bank, bank.charge);
    await unfollowed.retry('a', { from: 'reserve' });
    await paidOnce(t, unfollowed, bank);
    const paused = new Bank('charge');
    const waiting = await storedEarlier(
      paused,
      inOrder(async (job) => paused.down.size > 0 || confirmed(job), paused.charge),
    );
    await waiting.retry('a', { from: 'reserve' });
    await waitsFor(waiting, 'confirmed');
    t.notOk(await isClean(waiting), 'its effect may stand');
    for (const shape of ['a step', 'a nested step', 'a step in another branch']) {
      const bank = new Bank('charge');
      const queue = await storedEarlier(bank, SHAPES[shape]?.(t, bank) as Task);
      await t.rejects(queue.retry('a', { from: 'reserve' }), /may or may not stand/, shape);
    }
  },
);

t.test('a name that matches no call leads to no advice that could keep an undone step', async (t) => {
  const bank = new Bank('charge');
  const body = inOrder(step('reserve'), bank.charge);
  const misspelled = await failed(t, bank, saga(body, step('release', 'reserv')));
  await t.rejects(misspelled.retry('a', { force: true }), /--from STEP$/);

  bank.down.add('charge');
  const undo = inOrder(step('recall', 'ship'), bank.refund('charge'), step('release', 'reserve'));
  const unreached = await failed(t, bank, saga(inOrder(body, step('ship')), undo));
  await t.rejects(unreached.retry('a'), /--from reserve$/);
});

for (const attempts of [1, 2])
  t.test(
    `a refund that may have overtaken the first of ${attempts} attempts leaves the charge in doubt`,
    async (t) => {
      const hangOnce = ({ attempt }: { readonly attempt: number }): unknown =>
        attempt > 1 || new Promise(() => undefined);
      const charge: Task = (job) =>
        job.step('charge', hangOnce, { timeoutMs: 20, attempts }).catch(() => undefined);
      const run = async (end: Task): Promise<Queue> => {
        const body = inOrder(charge, confirmed, end);
        const queue = await start(t, saga(body, step('refund', 'charge')), {
          alwaysReplay: true,
          maxCachedJobs: 0,
        });
        await waitsFor(queue, 'confirmed');
        return queue;
      };
      t.notOk(await isClean(await run(step('ship'))));
      const queue = await run((job) => job.step('ship', () => raise(new PermanentError('no'))));
      await queue.signal('a', 'confirmed');
      await reaches(queue, 'failed');
      await t.rejects(queue.retry('a', { force: true }), /--from charge$/);
      await t.rejects(
        queue.retry('a', { from: 'charge', standing: ['ship'] }),
        /would repeat 'charge'.* was still running/,
      );
    },
  );

for (const kind of ['child', 'transaction'])
  t.test(
    `a ${kind} that has succeeded, and that nothing has undone, is repeated only if it is undone`,
    async (t) => {
      const bank = new Bank('charge');
      const invoices = serve(t, step('send'));
      const invoice: Task = (job) =>
        kind === 'child'
          ? job.call('invoice', invoices, null)
          : job.transact('invoice', op.put('invoice', ''));
      const undo = inOrder(bank.refund('charge'), step('release', 'reserve'));
      const queue = await failed(t, bank, saga(inOrder(step('reserve'), invoice, bank.charge), undo));
      await t.rejects(queue.retry('a'), /effect of 'invoice' happens again/);
      await t.rejects(queue.retry('a', { from: 'reserve' }), /--from reserve --undone invoice$/);
      await t.rejects(queue.retry('a', { from: 'reserve', standing: ['invoice'] }), /cannot be 'standing'/);
      await queue.retry('a', { from: 'reserve', undone: ['invoice'] });
      await paidOnce(t, queue, bank);
    },
  );

for (const when of ['during its compensation', 'and the error is caught', 'and the parent fails'])
  t.test(`a cancellation is not clean if a child is deleted ${when}`, async (t) => {
    const children = serve(
      t,
      saga(inOrder(step('charge'), confirmed), (job) => job.waitFor('refunded')),
    );
    const pay: Task = (job) => job.call('pay', children, null, { id: 'a' });
    const queue = await start(
      t,
      when === 'and the error is caught' ? (job) => pay(job).catch(() => confirmed(job)) : pay,
    );
    await waitsFor(children, 'confirmed');
    if (when === 'during its compensation') {
      await queue.requestCancel('a');
      await waitsFor(children, 'refunded');
    }
    await children.cancel('a', { force: true });
    if (when === 'and the error is caught') await waitsFor(queue, 'confirmed');
    else await reaches(queue, 'failed');
    if (when !== 'during its compensation') await queue.requestCancel('a');
    await reaches(queue, 'failed');
    t.notOk((await queue.get('a'))?.canceled);
    await t.rejects(queue.retry('a'), /'pay' failed, may have had an effect/);
  });

for (const [mode, options] of MODES)
  t.test(`a child that its parent deletes unstarted has had no effect, ${mode}`, async (t) => {
    const children = newQueue();
    const queue = await start(t, (job) => job.call('pay', children, null, { id: 'a' }), options);
    await waitsFor(queue, 'pay');
    t.ok(await isClean(queue));
    t.notOk(await children.get('a'));
  });

t.test(
  'in a loop, the name of a call that a cancellation has rejected does not mean an earlier one',
  async (t) => {
    const bank = new Bank();
    const queue = newQueue();
    const month = saga(bank.charge, bank.refund('charge'));
    const cancel: Task = (job) =>
      job.nonCancelable(
        inOrder(
          (job) => job.step('cancel', () => queue.requestCancel('a')),
          (job) => job.sleep('pause', 1),
        ),
      );
    await start(t, inOrder(month, cancel, month), {}, queue);
    await reaches(queue, 'failed');
    await t.rejects(queue.retry('a'), /--from STEP --revoke kvd:cancel$/);
  },
);

t.test('an interruptible step whose first attempt has failed leaves a cancellation clean', async (t) => {
  const queue = await start(t, (job) =>
    job.step('search', () => raise(new Error('503')), {
      interruptible: true,
      attempts: 2,
      backoffMs: DAY_MS,
    }),
  );
  await reaches(queue, 'suspended');
  t.ok(await isClean(queue));
});

t.test('the key of a nested step follows from its own count, as it does in release 0.11.0', async (t) => {
  const keys: string[] = [];
  const card: Task = (job) =>
    job.step('card', ({ idempotencyKey }) => keys.push(idempotencyKey) && raise(new PermanentError('504')));
  const queue = await start(t, (job) => job.step('pay', () => card(job)));
  const retry = async (options: RetryOptions): Promise<void> => {
    await reaches(queue, 'failed');
    await queue.retry('a', options);
    await reaches(queue, 'failed');
  };
  await retry({ from: 'pay', undone: ['pay'] });
  // That release ignores the count of the prefix.
  for await (const { key, value } of kv.scan({ prefix: `kvd/queue/${queue.name}/step/` }))
    await kv.put(key, Buffer.from(value).toString().replace('"pay > ":1', '"unused":1'));
  await retry({});
  await retry({ from: 'pay', undone: ['pay'] });
  t.same(
    keys.map((key) => keys.indexOf(key)),
    [0, 1, 1, 3],
  );
});
