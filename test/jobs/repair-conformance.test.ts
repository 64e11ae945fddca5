/**
 * The part of the conformance suite in which an operator inspects, retries and cancels workflows. Every interface
 * (support/operators.ts) runs the same cases, at a follower, and with a token that may only use the queue.
 */
import { connect, type Job, type JobState, PermanentError } from '@kvd/client';
import t, { type Test } from 'tap';
import { jsonLines, kvctlBin, runProgram, startCluster } from '../support/cluster.js';
import { until } from '../support/kvd-process.js';
import { clientOperator, httpOperator, kvctlOperator, type Operator } from './support/operators.js';

t.setTimeout(600_000);

const QUEUE = 'trips';

const cluster = await startCluster({ replicas: 2 });
const endpoint = cluster.address(3 - (await cluster.leader()));
async function createToken(KVCTL_TOKEN: string, ...words: readonly string[]): Promise<string> {
  const ended = await runProgram(kvctlBin, ['-e', endpoint, '-o', 'json', ...words], {
    env: { KVCTL_TOKEN },
  });
  return String(jsonLines(ended)[0]?.['token']);
}
const admin = await createToken('', 'auth', 'enable');
const token = await createToken(admin, 'token', 'create', 'app', '--write', `kvd/queue/${QUEUE}/`);
const kv = await connect({ endpoints: [endpoint], token, timeoutMs: 60_000 });
const queue = kv.queue<keyof typeof HANDLERS>(QUEUE);

/** The steps that have run in the current case. */
let runs: string[] = [];
let isCardDeclined = true;

function step(job: Job, name: string): Promise<unknown> {
  return job.step(name, () => {
    runs.push(name);
    if (name === 'charge' && isCardDeclined) throw new PermanentError('card declined');
    return name.length;
  });
}

async function compensating(job: Job, action: () => Promise<unknown>): Promise<unknown> {
  await step(job, 'reserve');
  try {
    return await action();
  } catch (error) {
    await job.nonCancelable((job) => step(job, 'release'));
    throw error;
  }
}

const HANDLERS = {
  plain: async (job: Job) => [await step(job, 'reserve'), await step(job, 'charge')],
  saga: (job: Job) => compensating(job, () => step(job, 'charge')),
  approval: (job: Job) => compensating(job, () => job.waitFor('approved')),
  trial: (job: Job) => job.waitFor('over').then(() => step(job, 'charge')),
  parent: (job: Job) => job.call('book', QUEUE, 'plain'),
  varied: async (job: Job) => {
    await job.step('send', ({ attempt }) => (attempt < 2 ? Promise.reject(new Error('busy')) : 'sent'), {
      backoffMs: 1,
    });
    await job.waitFor('go');
    await step(job, 'send');
    await step(job, 'charge');
  },
};

const worker = queue.workflow((job) => HANDLERS[job.data](job), {
  ttlMs: 600_000,
  onFailed: () => undefined,
});
t.teardown(async () => {
  await worker.close();
  await kv.close();
  await cluster.close();
});

async function reaches(id: string, state: JobState): Promise<void> {
  await until(async () => (await queue.get(id))?.state === state, `${id} to be ${state}`);
}

/** Adds a job whose id is the name of its handler. */
async function add(id: keyof typeof HANDLERS, state: JobState): Promise<void> {
  await queue.add(id, { id });
  await reaches(id, state);
}

const CASES: Record<string, (t: Test, operator: Operator) => Promise<void>> = {
  'the history has the outcomes in order, and no internal records': async (t, operator) => {
    await add('varied', 'suspended');
    await queue.signal('varied', 'go', { by: 'ann' });
    await reaches('varied', 'failed');
    const events = await operator.history(QUEUE, 'varied');
    t.equal(events.length, 4);
    t.match(events, [
      { position: 1, name: 'send', type: 'step', outcome: 'done', value: 'sent', attempt: 2 },
      { position: 2, name: 'go', type: 'signal', outcome: 'signal', value: { by: 'ann' } },
      { position: 3, name: 'send#2', type: 'step', outcome: 'done', value: 4 },
      { position: 4, name: 'charge', type: 'step', outcome: 'failed', error: /card declined/ },
    ]);
  },

  'a retry runs only the failed step again': async (t, operator) => {
    await add('plain', 'failed');
    isCardDeclined = false;
    await operator.retry(QUEUE, 'plain');
    await reaches('plain', 'done');
    t.strictSame(runs, ['reserve', 'charge', 'charge']);
  },

  'a retry repairs a failed child, which keeps its steps': async (t, operator) => {
    await add('parent', 'failed');
    isCardDeclined = false;
    await operator.retry(QUEUE, 'parent');
    await reaches('parent', 'done');
    t.strictSame(runs, ['reserve', 'charge', 'charge']);
  },

  'a workflow that has compensated is retried only from a step': async (t, operator) => {
    await add('saga', 'failed');
    isCardDeclined = false;
    await t.rejects(operator.retry(QUEUE, 'saga'), { code: 'KVD_BAD_REQUEST', message: /ran 'release'/ });
    await t.rejects(operator.retry(QUEUE, 'saga', { from: 'fly' }), {
      code: 'KVD_BAD_REQUEST',
      message: /'fly'/,
    });
    await t.rejects(operator.retry(QUEUE, 'saga', { from: 'reserve' }), { message: /--standing charge$/ });
    await operator.retry(QUEUE, 'saga', {
      from: 'reserve',
      undone: ['reserve', 'charge'],
      standing: ['release'],
    });
    await reaches('saga', 'done');
    t.strictSame(runs, ['reserve', 'charge', 'release', 'reserve', 'charge']);
  },

  'force repeats only the failed step, and cannot be combined with from': async (t, operator) => {
    await add('saga', 'failed');
    isCardDeclined = false;
    await t.rejects(operator.retry(QUEUE, 'saga', { from: 'reserve', force: true }), {
      code: 'KVD_BAD_REQUEST',
      message: /combined/,
    });
    await operator.retry(QUEUE, 'saga', { force: true });
    await reaches('saga', 'done');
    t.strictSame(runs, ['reserve', 'charge', 'release', 'charge']);
  },

  'a failed job can be asked to cancel': async (t, operator) => {
    await add('plain', 'failed');
    await operator.requestCancel(QUEUE, 'plain');
    await reaches('plain', 'failed');
    // Nothing has compensated for the failed charge, so the job still needs a person.
    t.strictSame([await operator.canceledIds(QUEUE), runs], [[], ['reserve', 'charge']]);
    t.match(await queue.get('plain'), { state: 'failed', cancelRequested: true });
  },

  'retry all reports a workflow that has compensated, and retries the others': async (t, operator) => {
    await add('saga', 'failed');
    await add('plain', 'failed');
    isCardDeclined = false;
    t.match(await operator.retryAll(QUEUE), { retried: 1, refusal: /job 'saga' ran 'release'/ });
    await reaches('plain', 'done');
    t.match(await queue.get('saga'), { state: 'failed' });
  },

  'retry all leaves a canceled job alone, which is listed as such and runs again only with from': async (
    t,
    operator,
  ) => {
    await add('trial', 'suspended');
    await operator.requestCancel(QUEUE, 'trial');
    await reaches('trial', 'failed');
    await add('plain', 'failed');
    t.strictSame(await operator.canceledIds(QUEUE), ['trial']);
    isCardDeclined = false;
    t.strictSame(await operator.retryAll(QUEUE), { retried: 1, refusal: '' });
    t.match(await queue.get('trial'), { state: 'failed', cancelRequested: true });
    for (const options of [{}, { force: true }])
      await t.rejects(operator.retry(QUEUE, 'trial', options), {
        message: /'from' set to 'kvd:cancel'/,
      });
    await operator.retry(QUEUE, 'trial', { from: 'kvd:cancel' });
    await queue.signal('trial', 'over');
    await reaches('trial', 'done');
  },

  'a workflow that is asked to cancel compensates, and can be started over': async (t, operator) => {
    await add('approval', 'suspended');
    await operator.requestCancel(QUEUE, 'approval');
    await reaches('approval', 'failed');
    const types = (await operator.history(QUEUE, 'approval')).map(({ type }) => type);
    t.strictSame(types, ['step', 'cancel', 'step']);
    await t.rejects(operator.retry(QUEUE, 'approval', { from: 'reserve' }), {
      message: /'revoke' to 'kvd:cancel'/,
    });
    await operator.retry(QUEUE, 'approval', { from: 'reserve', revoke: 'kvd:cancel' });
    await reaches('approval', 'suspended');
    t.strictSame(runs, ['reserve', 'release', 'reserve']);
  },

  'a missing job is not found, and another queue is forbidden': async (t, operator) => {
    for (const [name, code] of Object.entries({ [QUEUE]: 'KVD_NOT_FOUND', other: 'KVD_FORBIDDEN' })) {
      await t.rejects(operator.history(name, 'a'), { code });
      await t.rejects(operator.retry(name, 'a', { from: 'reserve' }), { code });
      await t.rejects(operator.requestCancel(name, 'a'), { code });
    }
  },
};

const OPERATORS = { 'the TypeScript client': clientOperator, HTTP: httpOperator, kvctl: kvctlOperator };

for (const [operatorName, operatorOf] of Object.entries(OPERATORS))
  t.test(operatorName, async (t) => {
    for (const [name, run] of Object.entries(CASES)) {
      runs = [];
      isCardDeclined = true;
      await t.test(name, (t) => run(t, operatorOf({ kv, endpoint, token })));
      await queue.clear({ force: true });
    }
  });
