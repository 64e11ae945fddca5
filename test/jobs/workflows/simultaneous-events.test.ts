/** Events with the same timestamp win races in the order in which they happened. A manual clock gives them all one timestamp. */
import type { Job } from '@kvd/client';
import { startCluster } from '@kvd/test';
import t from 'tap';
import { until } from '../../support/kvd-process.js';

const cluster = await startCluster({ manualClock: true, timeoutMs: 60_000 });
const kv = await cluster.connect({ timeoutMs: 60_000 });
t.teardown(() => kv.close().then(() => cluster.stop()));
// Jobs leave signals unread on purpose.
process.removeAllListeners('warning');

const WORKERS = [{}, { alwaysReplay: true }, { maxCachedJobs: 0 }];
const TIMELINES = [
  ['note', 'note', 'note', 'child', 'note'],
  ['note', 'note', 'note', 'child', 'stop'],
  ['note', 'note', 'note', 'stop', 'child'],
  ['note', 'child', 'note', 'stop', 'note'],
];
let lastQueue = 0;

for (const timeline of TIMELINES)
  t.test(`a backlog of ${timeline.join(', ')} is read in order`, async (t) => {
    for (const options of WORKERS) {
      const [queue, children] = [kv.queue(`q${++lastQueue}`), kv.queue(`q${++lastQueue}`)];
      const handler = async (job: Job): Promise<unknown[]> => {
        const events: unknown[] = [];
        const { value } = await job.race({
          notes: async (job) => {
            for (;;) events.push(await job.waitFor('note'));
          },
          child: (job) => job.call('child', children),
          stop: (job) => job.waitFor('stop'),
        });
        return [...events, value];
      };
      const worker = queue.workflow(handler, { ttlMs: 600_000, ...options });
      t.teardown(() => worker.close());
      await queue.add(null, { id: 'a' });
      await until(async () => (await queue.get('a'))?.state === 'suspended', 'the suspension');

      await queue.pause();
      for (const event of timeline) {
        if (event !== 'child') {
          await queue.signal('a', event, event);
          continue;
        }
        const childWorker = children.work(() => event, { ttlMs: 600_000 });
        await until(async () => (await queue.get('a'))?.waits?.['child']?.outcome === 'done', 'the child');
        await childWorker.close();
      }
      await queue.resume();

      const expected = timeline.slice(0, timeline.findIndex((event) => event !== 'note') + 1);
      t.strictSame(await queue.result('a'), expected, JSON.stringify(options));
    }
  });
