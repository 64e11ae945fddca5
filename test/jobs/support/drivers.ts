/**
 * The drivers of the conformance suite. Each one operates a queue, and runs its worker, through one interface of kvd.
 *
 * A job's data is its plan: one action for each run of the handler, separated by spaces. So one worker serves all cases.
 */
import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import path from 'node:path';
import { type EnqueueOptions, type Job, type JobState, type KvdClient, PermanentError } from '@kvd/client';
import { JOB_OPTIONS, type JobOptionName, parameterOfJobOption } from '@kvd/store-protocol';
import { jsonLines, kvctlBin, root, runProgram } from '../../support/cluster.js';
import { until } from '../../support/kvd-process.js';

export type Action =
  /** Completes without a result. */
  | 'finish'
  /** Completes with RESULT. */
  | 'return'
  | 'fail'
  /** Fails permanently. */
  | 'give-up'
  /** Runs until the worker learns that it has lost the job. */
  | 'hang'
  | 'release'
  /** Releases the job with RELEASE_DELAY_MS. */
  | 'release-later'
  /** Both record the number of the attempt as a step. The second one returns the step's result. */
  | 'step-and-fail'
  | 'step-and-return'
  /** Sleeps for SLEEP_MS. */
  | 'sleep'
  /** Calls a child in the job's own queue and in the group `g`. */
  | 'call';

export const RESULT = { pages: 3 };
export const RELEASE_DELAY_MS = 5_000;
export const SLEEP_MS = 1_000.5;
/** No lease expires during a test, however busy the machine is. */
const TTL_MS = 600_000;

export interface Driver {
  readonly queue: string;
  /** Matches the error that the actions `fail` and `give-up` leave. */
  readonly error: RegExp;
  add(plan: string, options: EnqueueOptions): Promise<unknown>;
  retry(id: string): Promise<unknown>;
  retryAll(): Promise<number>;
  cancel(id: string): Promise<unknown>;
  clear(state?: JobState): Promise<number>;
  /** What the worker has done so far: `run ID ATTEMPT`, `hanging ID` and `interrupted ID`. */
  log(): readonly string[];
  stop(): Promise<void>;
}

export interface Target {
  readonly kv: KvdClient;
  readonly endpoint: string;
}

/** Records a run, and returns its action. */
function beginRun(log: string[], job: { id: string; attempt: number; data: unknown }): Action {
  const earlierRuns = log.filter((line) => line.startsWith(`run ${job.id} `)).length;
  log.push(`run ${job.id} ${job.attempt}`);
  return String(job.data).split(' ')[earlierRuns] as Action;
}

async function follow(log: string[], queue: string, job: Job): Promise<unknown> {
  switch (beginRun(log, job)) {
    case 'finish':
      return undefined;
    case 'return':
      return RESULT;
    case 'fail':
      throw new Error('out of paper');
    case 'give-up':
      throw new PermanentError('out of paper');
    case 'hang':
      log.push(`hanging ${job.id}`);
      await once(job.signal, 'abort');
      return log.push(`interrupted ${job.id}`);
    case 'release':
      return job.release();
    case 'release-later':
      return job.release({ delayMs: RELEASE_DELAY_MS });
    case 'step-and-fail':
      await job.step('print', () => job.attempt);
      throw new Error('out of paper');
    case 'step-and-return':
      return job.step('print', () => job.attempt);
    case 'sleep':
      await job.sleep('nap', SLEEP_MS);
      // A handler that has stayed in memory goes on with the action that a replay would begin with.
      return follow(log, queue, job);
    case 'call':
      return job.call('child', queue, null, { group: 'g' });
  }
}

/** Like an HTTP worker, the client's workers here both wait and retry the job as a whole. */
const WORK_OPTIONS = { ttlMs: TTL_MS, onFailed: () => undefined };

function clientOperations(kv: KvdClient, name: string, log: readonly string[]): Omit<Driver, 'stop'> {
  const queue = kv.queue(name);
  return {
    queue: name,
    error: /out of paper/,
    add: (plan, options) => queue.add(plan, options),
    retry: (id) => queue.retry(id),
    retryAll: () => queue.retryAll(),
    cancel: (id) => queue.cancel(id),
    clear: (state) => queue.clear(state && { state }),
    log: () => log,
  };
}

export function clientDriver({ kv }: Target): Driver {
  const log: string[] = [];
  const worker = kv.queue('client').workWithWaits((job) => follow(log, 'client', job), WORK_OPTIONS);
  return { ...clientOperations(kv, 'client', log), stop: () => worker.close({ timeoutMs: 1_000 }) };
}

/** Each run has a worker of its own, which has told the cluster that it is shutting down before the action begins. */
export function closingWorkerDriver({ kv }: Target): Driver {
  const log: string[] = [];
  let isStopped = false;
  const takesNoJobs = async (): Promise<boolean> =>
    (await kv.list({ prefix: 'kvd/queue/closing/worker/' })).every((key) => key.text().includes('"room":0'));
  const startWorker = () =>
    kv.queue('closing').workWithWaits(async (job) => {
      // As in a signal handler, the call comes from outside the job, so it waits for the job.
      setImmediate(() => void replaceWorker());
      await until(takesNoJobs, 'the worker to take no more jobs');
      return follow(log, 'closing', job);
    }, WORK_OPTIONS);
  let worker = startWorker();
  async function replaceWorker(): Promise<void> {
    await worker.close();
    if (!isStopped) worker = startWorker();
  }
  return {
    ...clientOperations(kv, 'closing', log),
    stop: () => {
      isStopped = true;
      return worker.close({ timeoutMs: 1_000 });
    },
  };
}

interface TakenJob {
  readonly id: string;
  readonly attempt: number;
  readonly data: unknown;
  readonly claim: string;
  readonly steps?: { readonly print?: number };
}

export function httpDriver({ endpoint }: Target): Driver {
  const log: string[] = [];
  let isStopped = false;
  const send = async (route: string, body?: unknown, method = 'POST') => {
    const init = { method, body: body === undefined ? null : JSON.stringify(body) };
    const response = await fetch(`http://${endpoint}/v1/queues/http${route}`, init);
    return { status: response.status, text: await response.text() };
  };
  const request = async <T>(route: string, body?: unknown, method = 'POST'): Promise<T> => {
    const { status, text } = await send(route, body, method);
    if (status >= 300) throw new Error(`${method} ${route}: ${status} ${text}`);
    return JSON.parse(text || 'null') as T;
  };

  async function run(job: TakenJob): Promise<unknown> {
    const route = (verb: string, query = ''): string => `/${job.id}/${verb}?claim=${job.claim}${query}`;
    const step = async (): Promise<number> => {
      // The request is repeated on purpose: the first result must win.
      await request(route('step', '&name=print'), job.attempt);
      await request(route('step', '&name=print'), -1);
      return job.steps?.print ?? job.attempt;
    };
    const isLost = async (): Promise<boolean> =>
      isStopped || (await send(route('keep-alive'))).text.includes('KVD_LOCK_LOST');
    switch (beginRun(log, job)) {
      case 'finish':
        return request(route('finish'));
      case 'return':
        return request(route('finish'), RESULT);
      case 'fail':
        return request(route('fail'), 'out of paper');
      case 'give-up':
        return request(route('fail', '&permanent'), 'out of paper');
      case 'hang':
        log.push(`hanging ${job.id}`);
        await until(isLost, 'the claim to be lost');
        return log.push(`interrupted ${job.id}`);
      case 'release':
        return request(route('release'));
      case 'release-later':
        return request(route('release', `&delay_ms=${RELEASE_DELAY_MS}`));
      case 'step-and-fail':
        await step();
        return request(route('fail'), 'out of paper');
      case 'step-and-return':
        return request(route('finish'), await step());
      case 'sleep':
        await request(route('wait', `&name=nap&timeout_ms=${SLEEP_MS}`));
        return request(route('suspend'));
      case 'call': {
        const { status, text } = await send(route('call', '&name=child&child_queue=http&group=g'));
        return status === 400 ? request(route('fail', '&permanent'), text) : request(route('suspend'));
      }
    }
  }

  async function work(): Promise<void> {
    while (!isStopped) {
      const job = await request<TakenJob | null>(`/take?wait_ms=1000&ttl_ms=${TTL_MS}`);
      if (job !== null) await run(job);
    }
  }

  const working = work();
  const parameterOf = ([name, value]: [string, unknown]): string =>
    `${parameterOfJobOption(name as JobOptionName)}=${String(value)}`;
  return {
    queue: 'http',
    error: /out of paper/,
    add: (plan, options) => request(`?${Object.entries(options).map(parameterOf).join('&')}`, plan),
    retry: (id) => request(`/${id}/retry`),
    retryAll: async () => (await request<{ retried: number }>('/retry')).retried,
    cancel: (id) => request(`/${id}`, undefined, 'DELETE'),
    clear: async (state) =>
      (await request<{ removed: number }>(state ? `/clear?state=${state}` : '/clear')).removed,
    log: () => log,
    stop: () => {
      isStopped = true;
      return working;
    },
  };
}

export function kvctlDriver({ endpoint }: Target): Driver {
  const directory = mkdtempSync(path.join(tmpdir(), 'kvd-conformance-'));
  const logFile = path.join(directory, 'log');
  writeFileSync(logFile, '');
  const connection = ['-e', endpoint, '--timeout', '60000'];
  const kvctl = async (command: string, ...words: readonly string[]): Promise<Record<string, unknown>> => {
    const ended = await runProgram(kvctlBin, [
      'queue',
      command,
      'kvctl',
      ...words,
      ...connection,
      '-o',
      'json',
    ]);
    if (ended.code !== 0)
      throw new Error(`kvctl queue ${command} exited with ${ended.code}: ${ended.stderr}`);
    return jsonLines(ended)[0] ?? {};
  };
  const flagOf = ([name, value]: [string, unknown]): string => {
    const { flag, kind } = JOB_OPTIONS[name as JobOptionName];
    return `--${flag}=${kind === 'duration' ? Number(value) / 1_000 : String(value)}`;
  };
  const flags = ['--workflow', '--permanent-exit-code', '65', '--ttl', String(TTL_MS / 1_000), ...connection];
  const program = ['sh', path.join(root, 'test/jobs/support/planned-job.sh'), logFile];
  const worker = spawn(process.execPath, [kvctlBin, 'queue', 'work', 'kvctl', ...flags, '--', ...program], {
    stdio: 'ignore',
  });
  const closed = once(worker, 'close');
  return {
    queue: 'kvctl',
    error: /sh exited with/,
    add: (plan, options) => kvctl('add', plan, ...Object.entries(options).map(flagOf)),
    retry: (id) => kvctl('retry', id),
    retryAll: async () => Number((await kvctl('retry', '--all'))['retried']),
    cancel: (id) => kvctl('cancel', id),
    clear: async (state) => Number((await kvctl('clear', state ? `--state=${state}` : '--all'))['removed']),
    log: () => readFileSync(logFile, 'utf8').split('\n'),
    stop: async () => {
      worker.kill();
      await closed;
      rmSync(directory, { recursive: true });
    },
  };
}
