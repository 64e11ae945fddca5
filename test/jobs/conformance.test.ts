/**
 * One table of cases for a job's life cycle, run through every interface (support/drivers.ts). The cluster has a manual
 * clock, so the cases compare delays exactly. They observe the queue with the TypeScript client. The cases for
 * repairing workflows are in repair-conformance.test.ts.
 */
import type { EnqueueOptions, JobState, JobView, Queue } from '@kvd/client';
import { startCluster } from '@kvd/test';
import t, { type Test } from 'tap';
import { kvctlBin, runProgram } from '../support/cluster.js';
import { until } from '../support/kvd-process.js';
import {
  type Action,
  clientDriver,
  closingWorkerDriver,
  type Driver,
  httpDriver,
  kvctlDriver,
  RELEASE_DELAY_MS,
  RESULT,
  SLEEP_MS,
  type Target,
} from './support/drivers.js';

t.setTimeout(600_000);

const HOUR_MS = 3_600_000;
const DEADLINE = { timeoutMs: 60_000 };

const cluster = await startCluster({ manualClock: true, ...DEADLINE });
const kv = await cluster.connect(DEADLINE);
t.teardown(async () => {
  await kv.close();
  await cluster.stop();
});
const advance = (ms: number) => cluster.advance(ms, { handlerWaitMs: 0 });

let jobCount = 0;

/** A job of a case. */
class Subject {
  constructor(
    private readonly driver: Driver,
    private readonly queue: Queue,
    readonly id: string,
  ) {}

  /** The value of `job.attempt` in each run so far. */
  get attempts(): number[] {
    const runs = this.driver.log().filter((line) => line.startsWith(`run ${this.id} `));
    return runs.map((line) => Number(line.split(' ')[2]));
  }

  result(): Promise<unknown> {
    return this.queue.result(this.id, DEADLINE);
  }

  view(): Promise<JobView | undefined> {
    return this.queue.get(this.id);
  }

  /** Waits until the job has this state after so many runs. */
  async reaches(state: JobState, runs = 1): Promise<JobView> {
    let view: JobView | undefined;
    const isThere = async (): Promise<boolean> => {
      const hasRun = this.attempts.length >= runs;
      view = await this.view();
      return hasRun && view?.state === state;
    };
    await until(isThere, `${this.id} to be ${state} after ${runs} runs`, () => JSON.stringify(view));
    return view as JobView;
  }

  logs(event: 'hanging' | 'interrupted'): Promise<void> {
    return until(() => this.driver.log().includes(`${event} ${this.id}`), `${this.id} to be ${event}`);
  }

  /** Lets the delay after each of the first `runs` runs pass, and returns the delays. */
  async passDelays(runs: number): Promise<number[]> {
    const delays: number[] = [];
    for (let run = 1; run <= runs; run += 1) {
      const { startMs = 0 } = await this.reaches('delayed', run);
      const delayMs = startMs - (await kv.now());
      delays.push(delayMs);
      await advance(delayMs);
    }
    return delays;
  }
}

interface Context {
  readonly driver: Driver;
  readonly queue: Queue;
  readonly add: (plan: readonly Action[], options?: EnqueueOptions) => Promise<Subject>;
}

const CASES = {
  'a job completes with a result': async (t, { add }) => {
    const job = await add(['return']);
    t.strictSame(await job.result(), RESULT);
    t.strictSame(job.attempts, [1]);
  },

  'a job that completes without a result is deleted at once': async (t, { add }) => {
    const job = await add(['finish'], { keepMs: 0 });
    t.equal(await job.result(), undefined);
    t.equal(await job.view(), undefined);
  },

  'the backoff doubles, up to maxBackoffMs': async (t, { add }) => {
    const options = { attempts: 5, backoffMs: 1_000, maxBackoffMs: 5_000 };
    const job = await add(['fail', 'fail', 'fail', 'fail', 'return'], options);
    t.strictSame(await job.passDelays(4), [1_000, 2_000, 4_000, 5_000]);
    t.strictSame(await job.result(), RESULT);
    t.strictSame(job.attempts, [1, 2, 3, 4, 5]);
  },

  'jitter shortens a backoff by at most its fraction, also at maxBackoffMs': async (t, { add }) => {
    const options = { attempts: 4, backoffMs: HOUR_MS, maxBackoffMs: HOUR_MS, jitter: 0.25 };
    const job = await add(['fail', 'fail', 'fail', 'finish'], options);
    const delays = await job.passDelays(3);
    for (const delayMs of delays) t.ok(delayMs >= 0.75 * HOUR_MS && delayMs <= HOUR_MS, `${delayMs} ms`);
    t.ok(new Set(delays).size > 1, 'the delays differ');
    await job.result();
  },

  'a job fails when its attempts are exhausted': async (t, { add, driver }) => {
    const job = await add(['fail', 'fail'], { attempts: 2, backoffMs: 0 });
    await t.rejects(job.result(), { code: 'KVD_JOB_FAILED', message: driver.error });
    t.match(await job.view(), { state: 'failed', attempt: 2, error: driver.error });
    t.strictSame(job.attempts, [1, 2]);
  },

  'a permanent failure is not retried': async (t, { add, driver }) => {
    const job = await add(['give-up'], { attempts: 5 });
    t.match(await job.reaches('failed'), { attempt: 1, error: driver.error });
  },

  'an attempt that times out fails, and its handler is interrupted': async (t, { add }) => {
    const job = await add(['hang', 'return'], { attemptTimeoutMs: HOUR_MS, backoffMs: 2_000 });
    await job.logs('hanging');
    await advance(HOUR_MS - 1);
    t.match(await job.view(), { state: 'running' });
    await advance(1);
    t.match(await job.reaches('delayed'), { error: new RegExp(`${HOUR_MS} ms`) });
    await job.logs('interrupted');
    t.strictSame(await job.passDelays(1), [2_000]);
    t.strictSame(await job.result(), RESULT);
    t.strictSame(job.attempts, [1, 2]);
  },

  'a released job keeps its attempt': async (t, { add }) => {
    const job = await add(['release', 'return'], { attempts: 1 });
    t.strictSame(await job.result(), RESULT);
    t.strictSame(job.attempts, [1, 1]);
  },

  'a job that is released with a delay waits for it': async (t, { add }) => {
    const job = await add(['release-later', 'return'], { attempts: 1 });
    t.strictSame(await job.passDelays(1), [RELEASE_DELAY_MS]);
    t.strictSame(await job.result(), RESULT);
    t.strictSame(job.attempts, [1, 1]);
  },

  'a step is recorded once, and survives a retry': async (t, { add, driver }) => {
    const job = await add(['step-and-fail', 'step-and-fail', 'step-and-fail', 'step-and-return'], {
      attempts: 2,
      backoffMs: 0,
    });
    await job.reaches('failed', 2);
    await driver.retry(job.id);
    t.equal(await job.result(), 1, 'the result is that of the first attempt');
    t.strictSame(job.attempts, [1, 2, 1, 2]);
  },

  'a fractional sleep is rounded up': async (t, { add }) => {
    const job = await add(['sleep', 'return'], { attempts: 1 });
    await job.reaches('suspended');
    await advance(Math.floor(SLEEP_MS));
    t.match(await job.view(), { state: 'suspended' });
    await advance(1);
    t.strictSame(await job.result(), RESULT);
  },

  "a child in its parent's queue and group is refused": async (t, { add, queue }) => {
    const job = await add(['call'], { group: 'g' });
    t.match(await job.reaches('failed'), { attempt: 1, error: /group/ });
    t.match(await queue.status(), { waiting: 0, suspended: 0, failed: 1 });
  },

  'retry gives a failed job all its attempts again': async (t, { add, driver }) => {
    const job = await add(['fail', 'fail', 'fail', 'return'], { attempts: 2, backoffMs: 0 });
    await job.reaches('failed', 2);
    await driver.retry(job.id);
    t.strictSame(await job.result(), RESULT);
    t.strictSame(job.attempts, [1, 2, 1, 2]);
    await t.rejects(driver.retry(job.id), { message: /no failed job/ });
  },

  "retry all keeps a group's order, whatever the ids and priorities": async (t, { add, driver }) => {
    const jobs: Subject[] = [];
    for (const [id, priority] of Object.entries({ c: 0, a: 5, b: -5 }))
      jobs.push(await add(['give-up', 'return'], { id, priority, group: 'g' }));
    for (const job of jobs) await job.reaches('failed');
    t.equal(await driver.retryAll(), 3);
    for (const job of jobs) await job.result();
    const runs = driver.log().filter((line) => /^run [abc] /.test(line));
    t.strictSame(runs.slice(3), ['run c 1', 'run a 1', 'run b 1']);
  },

  'canceling a running job interrupts its handler': async (t, { add, driver }) => {
    const job = await add(['hang']);
    await job.logs('hanging');
    await driver.cancel(job.id);
    await t.rejects(job.result(), { code: 'KVD_JOB_FAILED', message: /cancel/ });
    await job.logs('interrupted');
    t.equal(await job.view(), undefined);
  },

  'a finished job and its id are retained for an hour': async (t, { add, queue }) => {
    const job = await add(['finish']);
    await job.reaches('done');
    await advance(HOUR_MS - 1);
    t.match(await queue.add('finish', { id: job.id }), { added: false });
    await advance(1);
    t.equal(await job.view(), undefined);
  },

  'keepFailedMs counts from the failure, and then deletes the job': async (t, { add }) => {
    const job = await add(['fail', 'fail'], { attempts: 2, keepFailedMs: HOUR_MS });
    await job.passDelays(1);
    await job.reaches('failed', 2);
    await advance(HOUR_MS - 1);
    t.match(await job.view(), { state: 'failed' });
    await advance(1);
    t.equal(await job.view(), undefined);
  },

  'clear removes the jobs in one state, or all': async (t, { add, driver, queue }) => {
    await (await add(['give-up'])).reaches('failed');
    await add(['finish'], { delayMs: HOUR_MS });
    const running = await add(['hang']);
    await running.logs('hanging');
    t.equal(await driver.clear('failed'), 1);
    t.match(await queue.status(), { failed: 0, delayed: 1, running: 1 });
    t.equal(await driver.clear(), 2);
    await running.logs('interrupted');
    t.equal(await kv.count({ prefix: `kvd/queue/${queue.name}/job/` }), 0);
  },
} satisfies Record<string, (t: Test, context: Context) => Promise<void>>;

interface DriverRow {
  readonly start: (target: Target) => Driver;
  /** The cases that the interface cannot express. */
  readonly without?: readonly (keyof typeof CASES)[];
}

const DRIVERS: Record<string, DriverRow> = {
  'the TypeScript client': { start: clientDriver },
  'a worker that is shutting down': { start: closingWorkerDriver },
  HTTP: { start: httpDriver },
  kvctl: {
    start: kvctlDriver,
    without: [
      // A program has no request for a release. kvctl releases a job only when it is interrupted itself.
      'a released job keeps its attempt',
      'a job that is released with a delay waits for it',
      // A program has no request for a step either. Its rounds are steps, which kvctl-workflows.nightly.test.ts covers.
      'a step is recorded once, and survives a retry',
    ],
  },
};

for (const [driverName, { start, without = [] }] of Object.entries(DRIVERS)) {
  t.test(driverName, async (t) => {
    const driver = start({ kv, endpoint: cluster.endpoints[0] as string });
    t.teardown(() => driver.stop());
    const queue = kv.queue(driver.queue);
    const add: Context['add'] = async (plan, options) => {
      jobCount += 1;
      const id = options?.id ?? `job-${jobCount}`;
      await driver.add(plan.join(' '), { ...options, id });
      return new Subject(driver, queue, id);
    };
    for (const [name, run] of Object.entries(CASES)) {
      if ((without as readonly string[]).includes(name)) continue;
      await t.test(name, (t) => run(t, { driver, queue, add }));
      // A failed case may leave the worker stuck, and each later case would wait for its deadline.
      if (!t.passing()) break;
      await queue.clear();
    }
  });
}

t.test('the flags of kvctl queue schedule reach the jobs', async (t) => {
  const flags = ['--jitter', '0.25', '--keep-failed', '60', '-e', cluster.endpoints[0] as string];
  const { code, stderr } = await runProgram(kvctlBin, [
    'queue',
    'schedule',
    'flags',
    's',
    '3600s',
    '1',
    ...flags,
  ]);
  t.equal(code, 0, stderr);
  await advance(HOUR_MS);
  const [job] = await kv.list({ prefix: 'kvd/queue/flags/job/' });
  t.match(JSON.parse(job?.text() ?? '{}'), { jitter: 0.25, keepFailedMs: 60_000 });
});
