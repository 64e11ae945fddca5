/**
 * A job whose handler crashes its process is found, and harms no other job. A link names the report about another queue
 * whose scenario a test repeats.
 */
import { connect } from '@kvd/client';
import t from 'tap';
import { until } from '../support/kvd-process.js';
import { PREVIOUS_RELEASE, releasedClient } from '../support/released.js';
import {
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

const previousClient = await releasedClient(PREVIOUS_RELEASE);

t.test('a handler that crashes its process at once is found, and counts its attempts', async (t) => {
  const queue = kv.queue('synchronous');
  await queue.add('poison', { id: 'bad', attempts: 3 });
  const runs: string[] = [];
  for (let crash = 0; crash < 3; crash += 1) await runUntilCrash(t, kv, follower, [queue.name], runs);
  t.strictSame(runs, ['bad 1', 'bad 2', 'bad 3']);
  t.match(await queue.get('bad'), { state: 'failed', attempt: 3, error: /crashed/ });
});

// https://github.com/taskforcesh/bullmq/issues/3282
for (const [version, open] of Object.entries({ current: connect, previous: previousClient.connect })) {
  t.test(
    `a job that has crashed out fails without a worker, and ${version} workers report it once`,
    async (t) => {
      const name = `crashed-${version}`;
      await kv.queue(name).add('poison', { id: 'bad', attempts: 1 });
      await runUntilCrash(t, kv, follower, [name]);
      t.match(await kv.queue(name).get('bad'), { state: 'failed', error: /crashed/ });
      t.match(await errorOf(kv.queue(name), 'bad'), /^KVD_JOB_FAILED .*crashed/);

      const client = await open({ endpoints: follower, ...DEADLINE });
      t.teardown(() => client.close());
      const queue = client.queue(name);
      const runs: string[] = [];
      const start = () => work(t, queue, ({ id }) => runs.push(id));
      const workers = [start(), start(), start()];
      await until(() => workers.some(({ failures }) => failures.length > 0), 'onFailed');
      await Promise.all(workers.map(({ worker }) => worker.close()));
      const last = start();
      await queue.result((await queue.add(null, { id: 'next' })).id, DEADLINE);
      await last.worker.close();
      t.match(
        [...workers, last].flatMap(({ failures }) => failures).join('\n'),
        /^bad: [^\n]*crashed[^\n]*$/,
      );
      t.strictSame(runs, ['next']);
      t.match(await queue.get('bad'), { state: 'failed' });
    },
  );
}

// https://github.com/OptimalBits/bull/issues/2188
t.test('a suspect that waits for an idle worker does not hold back the jobs behind it', async (t) => {
  const queue = kv.queue('suspect');
  await queue.add('poison', { id: 'suspect', attempts: 2 });
  await runUntilCrash(t, kv, follower, [queue.name]);
  await queue.pause();
  for (const id of ['long 1', 'long 2']) await queue.add('long', { id, priority: 1 });
  for (let i = 0; i < 2; i += 1) work(t, queue, (job) => (job.data === 'long' ? hang(job) : 'done'), 2);
  await until(async () => (await kv.count({ prefix: 'kvd/queue/suspect/worker/' })) === 2, 'two workers');
  await queue.resume();
  t.equal(await queue.result((await queue.add('short')).id, DEADLINE), 'done');
  t.match(await queue.get('suspect'), { state: 'waiting' });
  await queue.cancel('long 1');
  await queue.cancel('long 2');
  t.equal(await queue.result('suspect', DEADLINE), 'done');
});

t.test('a worker warns that a suspect needs a second worker for the job that it awaits', async (t) => {
  const queue = kv.queue('awaiting-suspect');
  await queue.add('poison', { id: 'suspect', attempts: 2 });
  await runUntilCrash(t, kv, follower, [queue.name]);
  const warnings: string[] = [];
  const onWarning = ({ message }: Error): number => warnings.push(message);
  process.on('warning', onWarning);
  t.teardown(() => process.off('warning', onWarning));
  work(
    t,
    queue,
    async (job) => (job.id === 'suspect' ? queue.result((await queue.add('other')).id) : 'done'),
    2,
  );
  await until(async () => warnings.some((each) => /'suspect'.*second worker/.test(each)), 'the warning');
  work(t, queue, () => 'done', 1);
  t.equal(await queue.result('suspect', DEADLINE), 'done');
});

t.test('a suspect that has run until it was suspended resumes beside other jobs', async (t) => {
  const queue = kv.queue('resumed');
  await queue.add('poison', { id: 'workflow', attempts: 2 });
  await runUntilCrash(t, kv, follower, [queue.name]);
  workflow(t, queue, (job) => (job.id === 'long' ? hang(job) : job.waitFor('go')), 10);
  await reaches(queue, 'workflow', 'suspended');
  await queue.add(null, { id: 'long' });
  await reaches(queue, 'long', 'running');
  await queue.signal('workflow', 'go', 'gone');
  t.equal(await queue.result('workflow', DEADLINE), 'gone');
});

t.test('a poison job does not fail a job with one attempt in another queue of its process', async (t) => {
  const [pictures, mails] = [kv.queue('pictures'), kv.queue('mails', { keepMs: HOUR_MS })];
  const runs: string[] = [];
  await mails.add(null, { id: 'mail', attempts: 1 });
  const crashed = runUntilCrash(t, kv, follower, ['pictures', 'mails'], runs);
  await until(() => runs.includes('mail 1'), 'the mail to start');
  await pictures.add('poison', { id: 'bad' });
  await crashed;
  while ((await pictures.get('bad'))?.state !== 'failed' && runs.length < 20)
    await runUntilCrash(t, kv, follower, ['pictures', 'mails'], runs);
  t.match(await pictures.get('bad'), { state: 'failed' });
  work(t, mails, () => 'done');
  t.equal(await mails.result('mail', DEADLINE), 'done', runs.join(', '));
});
