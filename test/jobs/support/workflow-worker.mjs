// The worker program of the workflow drill: node workflow-worker.mjs ENDPOINTS. Its jobs record what they do in keys
// under trace/, in the same transactions as their steps. A job can carry a fault: the program then prints the job's id,
// and sends itself that signal in the middle of the job. It exits when its stdin is closed.
import { once } from 'node:events';
import { connect, op } from '@kvd/client';

// The cache is smaller than a round of jobs, so that some handlers continue in memory and others are replayed.
const OPTIONS = { concurrency: 64, ttlMs: 2_000, maxCachedJobs: 4 };
const CHILD_OPTIONS = { attempts: 1_000, backoffMs: 0 };

const kv = await connect({ endpoints: process.argv[2], connectTimeoutMs: 60_000, timeoutMs: 60_000 });
const trace = (id, event, details = null) => op.put(`trace/${id}/${event}`, JSON.stringify(details));
const faultedJobs = new Set();

/** Injects the job's fault if this is its stage. The step makes sure that only one process does so. */
async function injectFault(job, stage) {
  if (job.data.fault?.stage !== stage) return;
  const pid = await job.step('choose the victim', () => process.pid);
  if (pid !== process.pid || faultedJobs.has(job.id)) return;
  faultedJobs.add(job.id);
  console.log(job.id);
  process.kill(process.pid, job.data.fault.signal);
}

async function runWorkflow(job) {
  const { children, sleepMs, timeoutMs, throwsOnce, expectsNoThirdSignal } = job.data;
  await job.transact('begin', trace(job.id, 'begin'));
  await injectFault(job, 0);

  // The first signal was sent with the job. The second races with the timeout, and must be kept if it loses.
  const signals = [await job.waitFor('go')];
  const inTime = await job.waitFor('go', { timeoutMs });
  signals.push(inTime ?? (await job.waitFor('go')));
  if (expectsNoThirdSignal) signals.push((await job.waitFor('go', { timeoutMs: 1 })) ?? 'none');
  await injectFault(job, 1);

  await job.sleep('rest', sleepMs);
  await injectFault(job, 2);

  const results = await Promise.all(
    Array.from({ length: children }, (_, index) =>
      job.call(`child ${index}`, 'children', { parent: job.id, index }, CHILD_OPTIONS),
    ),
  );
  await job.transact('record', trace(job.id, 'record', { signals, results }), op.add('total', 1));
  await injectFault(job, 3);

  await job.step('check', ({ attempt }) => {
    if (throwsOnce && attempt === 1) throw new Error('the first attempt fails');
  });
  await job.finish(trace(job.id, 'end', { pid: process.pid, timedOut: inTime === undefined }));
}

async function runChild(job) {
  const { parent, index } = job.data;
  await job.transact('run', trace(parent, `child ${index}`));
  return `result ${index} for ${parent}`;
}

const workers = [
  kv.queue('workflows').workflow(runWorkflow, OPTIONS),
  kv.queue('children').work(runChild, OPTIONS),
];
const exitWithError = ({ target }) => {
  console.error(target.reason);
  process.exit(1);
};
for (const worker of workers) worker.signal.addEventListener('abort', exitWithError);
await once(process.stdin.resume(), 'end');
for (const worker of workers) worker.signal.removeEventListener('abort', exitWithError);
await Promise.all(workers.map((worker) => worker.close()));
await kv.close();
