/**
 * The life cycle of a job, beyond what conformance.test.ts runs through every interface. Most tests
 * connect to a follower. Those about time use a cluster with a manual clock. A link names the report about another queue
 * whose scenario a test repeats.
 */
import { writeFileSync } from 'node:fs';
import path from 'node:path';
import { connect, type Job, type KvdClient, op, type Queue } from '@kvd/client';
import { CLUSTER_VERSION, type TxnOperation } from '@kvd/store-protocol';
import { startCluster as startTestCluster } from '@kvd/test';
import t from 'tap';
import { RoundTripCounter } from '../benchmarks/support/round-trip-counter.js';
import { jsonLines, kvctlBin, runProgram, startCluster } from '../support/cluster.js';
import { until } from '../support/kvd-process.js';
import {
  cluster,
  DEADLINE,
  errorOf,
  follower,
  hang,
  HOUR_MS,
  kv,
  reaches,
  runUntilCrash,
  work,
  workflow,
} from './support/life-cycle.js';

const CANCELED = { code: 'KVD_JOB_FAILED', message: /cancel/ };
const CONDITION_FALSE = { code: 'KVD_CONDITION_FALSE' };

const manualCluster = await startTestCluster({ manualClock: true, ...DEADLINE });
const manual = await manualCluster.connect(DEADLINE);
t.teardown(async () => {
  await manual.close();
  await manualCluster.stop();
});

const advance = (ms: number) => manualCluster.advance(ms, { handlerWaitMs: 0 });
const commit = (client: KvdClient, ...operations: readonly TxnOperation[]) =>
  client
    .txn()
    .then(...operations)
    .commit();

const fail = (): never => {
  throw new Error('out of paper');
};

/** The kinds of key, such as `job` or `step`, in which a job of the queue is still stored. */
async function leftovers(client: KvdClient, { name }: Queue): Promise<string[]> {
  const keys = await client.list({ prefix: `kvd/queue/${name}/` });
  const kinds = new Set(keys.map(({ key }) => key.split('/')[3] as string));
  return [...kinds].filter((kind) => !['worker', 'started', 'completed', 'paused'].includes(kind));
}

async function post(endpoint: string, route: string, body?: string) {
  const init = { method: 'POST', body: body ?? null, headers: { 'content-type': 'application/json' } };
  const response = await fetch(`http://${endpoint}/v1/queues/${route}`, init);
  return { status: response.status, json: JSON.parse((await response.text()) || '{}') as { claim?: string } };
}

t.test(
  'result() gives the same error after op.cancel as after cancel(), in every unfinished state',
  async (t) => {
    const queue = kv.queue('cancel');
    const handlers: Record<string, (job: Job) => unknown> = {
      running: hang,
      suspended: (job) => job.waitFor('never'),
    };
    workflow(t, queue, (job) => handlers[String(job.data)]?.(job));
    for (const state of ['delayed', 'running', 'suspended', 'waiting'] as const) {
      if (state === 'waiting') await queue.pause();
      const errors: string[] = [];
      for (const cancel of [() => queue.cancel(state), () => commit(kv, op.cancel('cancel', state))]) {
        await queue.add(state, { id: state, attempts: 1, delayMs: state === 'delayed' ? HOUR_MS : 0 });
        await reaches(queue, state, state);
        await cancel();
        errors.push(await errorOf(queue, state));
      }
      t.match(errors[0], /^KVD_JOB_FAILED .*cancel/, state);
      t.equal(errors[1], errors[0], state);
    }
  },
);

t.test('one transaction completes one job and cancels another of the same worker', async (t) => {
  const queue = kv.queue('race');
  work(t, queue, (job) => (job.data ? job.finish(op.cancel('race', 'loser')) : hang(job)), 2);
  await queue.add(null, { id: 'loser' });
  await reaches(queue, 'loser', 'running');
  await queue.add(true, { id: 'winner' });
  t.equal(await queue.result('winner', DEADLINE), undefined);
  await t.rejects(queue.result('loser', DEADLINE), CANCELED);

  for (const id of ['first', 'second']) await queue.add(null, { id });
  await reaches(queue, 'second', 'running');
  await commit(kv, op.cancel('race', 'first'), op.complete('race', 'second'));
  await t.rejects(queue.result('first', DEADLINE), CANCELED);
  t.equal(await queue.result('second', DEADLINE), undefined);
});

t.test("operations follow the job's own options, its claim and `required`", async (t) => {
  const queue = manual.queue('operations');
  const claimOf = async () => (await reaches(queue, 'a', 'running')).claim;
  const delayOf = async () => ((await reaches(queue, 'a', 'delayed')).startMs ?? 0) - (await manual.now());
  await queue.add(null, { id: 'a', attempts: 2, backoffMs: 7_000, keepMs: HOUR_MS });
  t.equal((await queue.get('a'))?.claim, undefined, 'a waiting job has no claim');
  for (const build of [op.complete, op.fail, op.release, op.retry, op.runNow]) {
    for (const id of ['a', 'missing']) {
      await t.rejects(commit(manual, op.put('mark', ''), build('operations', id)), CONDITION_FALSE);
      const { results } = await commit(manual, build('operations', id, { required: false }));
      t.match(results, [{ type: 'job-changed', state: null }]);
    }
  }
  t.equal(await manual.get('mark'), undefined, 'a refused transaction changes nothing');

  work(t, queue, hang, 10);
  const stale = await claimOf();
  await commit(manual, op.release('operations', 'a', { claim: stale, delayMs: 500 }));
  t.equal(await delayOf(), 500);
  await commit(manual, op.runNow('operations', 'a'));
  const claim = await claimOf();
  await t.rejects(commit(manual, op.complete('operations', 'a', { claim: stale })), CONDITION_FALSE);
  await commit(manual, op.fail('operations', 'a', { claim, error: 'first' }));
  t.equal(await delayOf(), 7_000);
  await commit(manual, op.runNow('operations', 'a'));
  await commit(manual, op.fail('operations', 'a', { claim: await claimOf(), error: 'second' }));
  t.match(await queue.get('a'), { state: 'failed', attempt: 2, error: 'second' });
  await commit(manual, op.retry('operations', 'a'));
  await commit(manual, op.complete('operations', 'a', { claim: await claimOf(), result: 7 }));
  await advance(HOUR_MS - 1);
  t.match(await queue.get('a'), { state: 'done', attempt: 1, result: 7 });
  await advance(1);
  t.equal(await queue.get('a'), undefined);
});

t.test('a handler is interrupted when an operation ends its attempt', async (t) => {
  const queue = kv.queue('outside');
  const jobs = new Map<string, Job>();
  work(t, queue, (job) => jobs.set(job.id, job) && hang(job));
  const ends = {
    complete: () => op.complete('outside', 'complete', { result: 1 }),
    fail: () => op.fail('outside', 'fail', { permanent: true }),
    release: () => op.release('outside', 'release', { delayMs: HOUR_MS }),
    optional: (claim: number) => op.complete('outside', 'optional', { claim, required: false }),
  };
  for (const [id, end] of Object.entries(ends)) {
    await queue.add(null, { id });
    await until(() => jobs.has(id), `the handler of '${id}' to start`);
    await commit(kv, end((await queue.get(id))?.claim ?? 0));
    await until(() => jobs.get(id)?.signal.aborted === true, `the signal of '${id}'`);
    t.match(jobs.get(id)?.signal.reason, { code: 'KVD_LOCK_LOST' });
  }
});

t.test('finishWith() commits a result together with operations, or neither', async (t) => {
  const queue = kv.queue('finish-with');
  work(t, queue, async (job) => {
    const refusal = await job.finishWith(new Map(), op.add('invoices', 1)).catch(({ code }) => code);
    for (const result of [null, 'paid', { paid: true }])
      await t.rejects(job.finish(result as never), {
        code: 'KVD_BAD_REQUEST',
        message: /job.finishWith/,
      });
    await job.finishWith({ refusal }, op.add('invoices', 1));
    return 'ignored';
  });
  t.strictSame(await queue.result((await queue.add(null)).id, DEADLINE), { refusal: 'KVD_BAD_REQUEST' });
  t.equal((await kv.get('invoices'))?.text(), '1');
});

t.test('a result that cannot be stored rejects result() and the call of a parent', async (t) => {
  const [checks, payments] = [kv.queue('checks'), kv.queue('payments')];
  work(t, checks, (job) => (job.data === 'large' ? 'x'.repeat(1_100_000) : new Map()));
  workflow(t, payments, (job) => job.call('check', 'checks', job.data));
  for (const id of ['large', 'instance']) {
    await checks.add(id, { id });
    t.match(await reaches(checks, id, 'done'), { attempt: 1, resultError: /cannot be stored/ });
    await t.rejects(checks.result(id), {
      code: 'KVD_RESULT_LOST',
      message: /is done, but its result cannot/,
    });
    await payments.add(id, { id });
    t.match(await errorOf(payments, id), /^KVD_JOB_FAILED .*cannot be stored/);
  }
});

t.test('HTTP refuses a step that is declared as JSON and contains NaN', async (t) => {
  await kv.queue('stats').add(null, { id: 'may' });
  const { claim } = (await post(follower, 'stats/take?wait_ms=60000')).json;
  const step = (body: string) => post(follower, `stats/may/step?claim=${claim}&name=summary`, body);
  t.match(await step('{"rows": 0, "mean": NaN}'), { status: 400 });
  t.match(await step('{"rows": 0, "mean": null}'), { status: 200 });
});

t.test('a request that the same version refuses is not blamed on an older one', async (t) => {
  const queue = kv.queue('blame');
  let outcome: string | undefined;
  work(t, queue, async (job) => {
    const finished = job.finish(op.fail('blame', job.id, { permanent: true })).then(() => 'no error');
    outcome = await finished.catch(({ code }) => code);
  });
  await queue.add(null);
  await until(() => outcome !== undefined, 'finish()');
  t.not(outcome, 'KVD_LEVEL_TOO_LOW');
});

t.test('a job with keepMs continues as a successor with the same id', async (t) => {
  const queue = kv.queue('plans', { keepMs: HOUR_MS });
  work(t, queue, (job) =>
    job.data === 3 ? 'year 3' : job.finish(op.enqueue('plans', Number(job.data) + 1, { id: job.id })),
  );
  await queue.add(1, { id: 'ann' });
  t.equal(await queue.result('ann', DEADLINE), 'year 3');
});

t.test('add() to result() takes two commits in a row', async (t) => {
  const counter = await RoundTripCounter.start();
  const client = await counter.run(() => connect({ endpoints: counter.address }));
  t.teardown(async () => {
    await counter.run(() => client.close());
    counter.close();
  });
  const queue = client.queue('q');
  const addAndAwait = async () => queue.result((await queue.add(null)).id);
  await counter.run(() => {
    queue.work(() => 'done', { ttlMs: HOUR_MS });
    return addAndAwait();
  });
  t.strictSame(await counter.count(addAndAwait), { result: 'done', trips: [2, 2] });
});

// https://github.com/taskforcesh/bullmq/pull/992, https://github.com/taskforcesh/bullmq/issues/1644
t.test(
  'clear() removes thousands of jobs with their children, and spares what is added meanwhile',
  async (t) => {
    const [queue, children] = [kv.queue('large'), kv.queue('large-children')];
    const addMany = (count: number, add: (i: number) => Promise<unknown>) =>
      Promise.all(Array.from({ length: count }, (_, i) => add(i)));
    const parent = async (job: Job) => {
      await job.step('begin', () => 1);
      await job.call('child', children);
    };
    const { worker } = workflow(t, queue, parent, 50);
    await addMany(50, () => queue.add(null));
    await until(async () => (await queue.status()).suspended === 50, 'the parents');
    await worker.close();
    await addMany(3_000, (i) =>
      queue.add(i, {
        priority: i % 3,
        group: i % 2 ? `g${i % 20}` : undefined,
        delayMs: i % 5 ? 0 : HOUR_MS,
      }),
    );

    let isCleared = false;
    const clearing = queue.clear().finally(() => {
      isCleared = true;
    });
    await until(async () => (await kv.count({ prefix: 'kvd/queue/large/job/' })) < 3_050, 'clear() to begin');
    let added = 0;
    do {
      await queue.add('new', { group: 'g1' });
      added += 1;
    } while (!isCleared);
    t.equal(await clearing, 3_050);
    t.match(await queue.status(), { waiting: added, delayed: 0, suspended: 0 });
    await until(async () => (await leftovers(kv, children)).length === 0, 'the children to be canceled');
    const last = work(t, queue, () => undefined);
    await until(async () => (await leftovers(kv, queue)).length === 0, 'the group to run, and leave no keys');
    t.strictSame(last.failures, []);
  },
);

// https://github.com/taskforcesh/bullmq/issues/4311
t.test("clearing a child's queue rejects the parent's call, and frees the child's id", async (t) => {
  const [parents, children] = [kv.queue('parents'), kv.queue('children')];
  workflow(t, parents, (job) => job.call('child', children, null, { id: 'child' }));
  await parents.add(null, { id: 'parent' });
  await reaches(parents, 'parent', 'suspended');
  t.equal(await children.clear(), 1);
  await t.rejects(parents.result('parent', DEADLINE), CANCELED);
  await t.rejects(children.result('child', DEADLINE), CANCELED);
  t.match(await children.add(null, { id: 'child' }), { added: true });
});

// https://github.com/taskforcesh/bullmq/issues/2982
t.test('clear() removes the jobs of a schedule, which continues', async (t) => {
  const queue = manual.queue('drained');
  await queue.schedule('hourly', { everyMs: HOUR_MS });
  t.teardown(() => queue.unschedule('hourly'));
  for (let hour = 0; hour < 2; hour += 1) {
    await advance(HOUR_MS);
    t.equal(await queue.clear(), 1);
  }
});

t.test('a one-time schedule that has run can be declared again', async (t) => {
  const queue = manual.queue('once');
  const time = new Date((await manual.now()) + HOUR_MS);
  const day = `${time.getUTCDate()} ${time.getUTCMonth() + 1} * ${time.getUTCFullYear()}`;
  const cron = `0 ${time.getUTCMinutes()} ${time.getUTCHours()} ${day}`;
  await queue.schedule('launch', { cron });
  await advance(2 * HOUR_MS);
  await queue.schedule('launch', { cron });
  const url = `${manualCluster.url}/v1/schedules/once/launch?cron=${encodeURIComponent(cron)}`;
  t.strictSame(await (await fetch(url, { method: 'PUT' })).json(), { id: 'launch' });
  await advance(HOUR_MS);
  t.match(await queue.schedules(), [{ id: 'launch', nextMs: null }]);
  t.match(await queue.status(), { waiting: 1 });
  await t.rejects(queue.schedule('late', { cron: '0 0 0 1 1 * 2020' }), { code: 'KVD_BAD_REQUEST' });
});

t.test('the age of the oldest job survives compaction and a restart', async (t) => {
  const single = await startCluster({ replicas: 1 });
  const client = await single.connect();
  t.teardown(async () => {
    await client.close();
    await single.close();
  });
  const ageSeconds = async (): Promise<number> => {
    const metrics = await (await fetch(`http://${single.address(1)}/metrics`)).text();
    return Number(/^kvd_queue_oldest_waiting_seconds\{.*\} (.+)$/m.exec(metrics)?.[1]);
  };
  await until(async () => (await single.status(1))?.level === CLUSTER_VERSION, 'the cluster version');
  await client.queue('stuck').add(null);
  const addedMs = Date.now();
  await until(async () => (await ageSeconds()) >= 2, 'the job to age');
  for (const value of ['1', '2']) await client.put('later', value);
  await client.compact(await client.revision());
  await single.stop(1);
  await single.restart(1);
  const leastSeconds = (Date.now() - addedMs) / 1_000 - 0.1;
  const seconds = await ageSeconds();
  t.ok(seconds >= leastSeconds, `${seconds} s, and at least ${leastSeconds} s`);
});

// https://github.com/timgit/pg-boss/issues/132, https://github.com/timgit/pg-boss/issues/389
t.test('a timeout of months follows the manual clock, and onFailed is called once', async (t) => {
  const queue = manual.queue('timeout');
  const attemptTimeoutMs = 2_400 * HOUR_MS;
  let job: Job | undefined;
  const { worker, failures } = work(t, queue, (started) => {
    job = started;
    return hang(started);
  });
  await queue.add(null, { id: 'a', attempts: 1, attemptTimeoutMs });
  await until(() => job !== undefined, 'the handler');
  await advance(attemptTimeoutMs - 1);
  t.match(await queue.get('a'), { state: 'running' });
  await advance(1);
  await until(() => failures.length > 0 && job?.signal.aborted === true, 'onFailed and the signal');
  t.match(job?.signal.reason, { code: 'KVD_TIMEOUT' });
  await t.rejects(async () => job?.finishWith('late'), { code: 'KVD_LOCK_LOST' });
  await worker.close();
  t.equal(failures.length, 1);
  t.match(await queue.get('a'), { state: 'failed', attempt: 1 });
});

t.test(
  "a job's signal has fired when result() reports a timeout that the cluster noticed first",
  async (t) => {
    const queue = manual.queue('timeout-order');
    let job: Job | undefined;
    const worker = queue.work((running) => new Promise(() => (job = running)), { onFailed: () => undefined });
    t.teardown(() => worker.close({ timeoutMs: 1 }));
    await queue.add(null, { id: 'a', attempts: 1, attemptTimeoutMs: HOUR_MS });
    await until(() => job !== undefined, 'the attempt');
    const reason = manual
      .queue('timeout-order')
      .result('a')
      .catch(() => job?.signal.reason);
    await advance(HOUR_MS);
    t.match(await reason, { code: 'KVD_TIMEOUT' });
  },
);

t.test('onFailed is called once for each job whose worker and cluster both notice its timeout', async (t) => {
  const queue = kv.queue('both');
  const { worker, failures } = work(t, queue, hang, 20);
  const ids = Array.from({ length: 20 }, (_, i) => String(i).padStart(2, '0'));
  await Promise.all(ids.map((id, i) => queue.add(null, { id, attempts: 1, attemptTimeoutMs: 50 + 10 * i })));
  await until(
    () => failures.length >= ids.length,
    'onFailed',
    () => failures.join(),
  );
  await worker.close();
  t.strictSame(failures.map((failure) => failure.slice(0, 2)).sort(), ids);
});

t.test('a rate limit follows the manual clock', async (t) => {
  const queue = manual.queue('limited');
  await queue.setLimit({ jobs: 2, perMs: HOUR_MS });
  const hours: number[] = [];
  const startMs = await manual.now();
  work(t, queue, async () => hours.push(Math.floor(((await manual.now()) - startMs) / HOUR_MS)), 10);
  for (let i = 0; i < 5; i += 1) await queue.add(null);
  await manualCluster.advance(3 * HOUR_MS, { handlerWaitMs: 60_000 });
  t.strictSame(hours, [0, 0, 1, 1, 2]);
});

// https://github.com/payloadcms/payload/issues/16318, https://github.com/taskforcesh/bullmq/issues/3505,
// https://github.com/timgit/pg-boss/issues/529
t.test('jitter and keepFailedMs apply to queue defaults, schedules and child calls', async (t) => {
  const added = { jitter: 0.5, keepFailedMs: 10 * HOUR_MS };
  const retries = { attempts: 2, backoffMs: HOUR_MS };
  const ids = ['a', 'b', 'c', 'd', 'e'];
  const schedule = async (queue: Queue, options: object): Promise<void> => {
    for (const id of ids) await queue.schedule(id, { everyMs: HOUR_MS }, null, options);
    await advance(HOUR_MS);
    for (const id of ids) await queue.unschedule(id);
  };
  const call = async (child: Queue, options: object): Promise<void> => {
    const parents = manual.queue(`${child.name}-parents`);
    // A failed child is kept until its parent has completed.
    workflow(t, parents, (job) => job.call('child', child, null, options).catch(() => null));
    for (const id of ids) await parents.add(null, { id });
  };
  const sources: Record<string, (name: string) => Promise<unknown>> = {
    'add-defaults': (name) => Promise.all(ids.map(() => manual.queue(name, added).add(null, retries))),
    'schedule-options': (name) => schedule(manual.queue(name), { ...added, ...retries }),
    'schedule-defaults': (name) => schedule(manual.queue(name, added), retries),
    'call-options': (name) => call(manual.queue(name), { ...added, ...retries }),
    'call-defaults': (name) => call(manual.queue(name, added), retries),
  };
  for (const [name, addJobs] of Object.entries(sources)) {
    await addJobs(name);
    const queue = manual.queue(name);
    const { worker } = work(t, queue, fail, 5);
    await until(async () => (await queue.status()).delayed === ids.length, `${name}: the backoff`);
    const nowMs = await manual.now();
    const delays = new Set<number>();
    for await (const { startMs = 0 } of queue.jobs()) delays.add(startMs - nowMs);
    const isInRange = [...delays].every((ms) => ms >= HOUR_MS / 2 && ms <= HOUR_MS);
    t.ok(delays.size > 1 && isInRange, `${name}: ${[...delays].join()}`);
    await advance(HOUR_MS);
    await until(async () => (await queue.status()).failed === ids.length, `${name}: the failures`);
    await worker.close();
    if (name.startsWith('call')) for (const id of ids) await manual.queue(`${name}-parents`).result(id);
    await advance(added.keepFailedMs);
    t.strictSame(await leftovers(manual, queue), [], name);
  }
});

// https://github.com/taskforcesh/bullmq/issues/1171
t.test('keepFailedMs also deletes a job that has crashed out, but not one that was retried', async (t) => {
  const queue = manual.queue('expired', { keepFailedMs: HOUR_MS });
  for (const id of ['retried', 'stalled']) {
    await queue.add('poison', { id, attempts: 1 });
    await runUntilCrash(t, manual, manualCluster.endpoints[0] as string, [queue.name]);
  }
  await queue.retry('retried');
  await advance(HOUR_MS);
  t.equal(await queue.get('stalled'), undefined);
  t.match(await queue.get('retried'), { state: 'waiting' });
});

// https://github.com/taskforcesh/bullmq/issues/1629
t.test('with keepFailedMs: 0, onFailed and a parent still learn of the failure', async (t) => {
  const [queue, parents] = [kv.queue('unkept', { keepFailedMs: 0 }), kv.queue('unkept-parents')];
  const { failures } = work(t, queue, fail);
  workflow(t, parents, (job) => job.call('child', queue, null, { id: 'child', attempts: 1 }));
  const { id } = await parents.add(null);
  t.match(await errorOf(parents, id), /out of paper/);
  // A failed child is kept for the retry of its parent.
  await parents.drop(id);
  await until(async () => failures.length > 0 && (await queue.get('child')) === undefined, 'the deletion');
  t.strictSame(failures, ['child: out of paper']);
  t.match(await errorOf(queue, 'child'), /^KVD_NOT_FOUND/);
});

// https://github.com/Automattic/kue/issues/1025, https://github.com/zoolutions/pgbus/pull/110
t.test('the backoff stays within maxBackoffMs after more attempts than a number has bits', async (t) => {
  const queue = manual.queue('persistent');
  const times: number[] = [];
  work(t, queue, async () => times.push(await manual.now()) && fail());
  await queue.add(null, { id: 'a', attempts: 70, backoffMs: 1_000, maxBackoffMs: 1_000, jitter: 0.1 });
  await manualCluster.advance(70_000, { handlerWaitMs: 60_000 });
  t.match(await queue.get('a'), { state: 'failed', attempt: 70 });
  const delays = times.slice(1).map((ms, i) => ms - (times[i] as number));
  t.ok(Math.min(...delays) >= 900 && Math.max(...delays) <= 1_000, delays.join());
});

// It enables authentication, so it comes last.
t.test('a token that may only write the queue can use it, also when its quota is full', async (t) => {
  const tokenFile = path.join(cluster.dir, 'token');
  const kvctl = async (...words: readonly string[]): Promise<string> => {
    const ended = await runProgram(kvctlBin, [...words, '-o', 'json', '-e', follower, '--timeout', '60000']);
    if (ended.code !== 0) throw new Error(`kvctl ${words.join(' ')}: ${ended.stderr}`);
    return String(jsonLines(ended)[0]?.['token']);
  };
  const token = await kvctl('token', 'create', 'app', '--write', 'kvd/queue/own/');
  writeFileSync(tokenFile, await kvctl('auth', 'enable'));
  const client = await connect({ endpoints: follower, token, ...DEADLINE });
  t.teardown(() => client.close());
  const queue = client.queue('own', { jitter: 0.5, keepFailedMs: HOUR_MS });
  await t.rejects(client.queue('large').clear(), { code: 'KVD_FORBIDDEN' });
  await t.rejects(commit(client, op.retry('large', 'a')), { code: 'KVD_FORBIDDEN' });

  const handlers: Record<string, (job: Job) => unknown> = {
    plain: () => undefined,
    large: () => 'x'.repeat(5_000),
    failing: fail,
    slow: hang,
    outside: hang,
  };
  await queue.pause();
  const { failures } = work(t, queue, (job) => handlers[job.id]?.(job), 10);
  for (const id of Object.keys(handlers))
    await queue.add(null, { id, attempts: 2, backoffMs: 1, attemptTimeoutMs: id === 'slow' ? 50 : HOUR_MS });
  await until(async () => (await client.count({ prefix: 'kvd/queue/own/worker/' })) === 1, 'the worker');
  await kvctl('token', 'update', 'app', '--max-keys', '1', '--max-bytes', '1', '--token-file', tokenFile);
  await t.rejects(queue.add(null), { message: /quota exceeded/ });
  await queue.resume();

  t.equal(await queue.result('plain', DEADLINE), undefined);
  t.match(await reaches(queue, 'large', 'done'), { resultError: /quota exceeded/ });
  await until(() => failures.length === 2, 'the failure and the timeout');
  await commit(client, op.release('own', 'outside', { delayMs: HOUR_MS }));
  await commit(client, op.runNow('own', 'outside'));
  const { claim = 0 } = await reaches(queue, 'outside', 'running');
  // The replica reports this start. The worker has to write the same key again for the last attempt of 'failing'.
  const reportedClaim = async () =>
    Number((await client.list({ prefix: 'kvd/queue/own/started/' }))[0]?.text());
  await until(async () => (await reportedClaim()) >= claim, 'the start report');
  await queue.retry('failing');
  await until(() => failures.length === 3, 'the retry');
  await commit(client, op.complete('own', 'outside', { result: 1 }));
  t.equal(await queue.clear({ state: 'failed' }), 2);
  t.equal(await queue.clear(), 3);
});
