/**
 * kvd's client in the `peers` benchmark, which compares kvd with other systems. Besides keys, it uses a journal (kvd's
 * append-only list of records) and a job queue, both named after the benchmark.
 */
import { connect as connectKvd } from '@kvd/client';
import { type JobData, JobTracker } from './job-tracker.js';
import { type Connect, WORKER_CONCURRENCY } from './system-client.js';

const STALE = { consistency: 'stale' } as const;

export const connect: Connect = async (endpoints) => {
  const client = await connectKvd({ endpoints, timeoutMs: 30_000 });
  const journal = client.journal('peers');
  const queue = client.queue<JobData>('peers');
  const tracker = new JobTracker();
  const startWorker = () =>
    queue.work(
      async (job) => {
        await job.finish();
        tracker.onCompleted(job.data);
      },
      { concurrency: WORKER_CONCURRENCY },
    );
  // The worker is started by the first job, so that it does not affect the other measurements.
  let worker: ReturnType<typeof startWorker> | undefined;
  return {
    put: (key, value) => client.put(key, value),
    append: (value) => journal.append(value),
    job: (text) => {
      worker ??= startWorker();
      return tracker.addAndWait(text, (data) => queue.add(data));
    },
    get: async (key) => (await client.get(key))?.value,
    stale: async (key) => (await client.get(key, STALE))?.value,
    close: () => client.close(),
  };
};
