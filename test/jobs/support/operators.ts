/** The drivers of repair-conformance.test.ts. Each one inspects, retries and cancels workflows through one interface of kvd. */
import type { JobHistoryEvent, JobView, KvdClient, RetryOptions } from '@kvd/client';
import { jsonLines, kvctlBin, runProgram } from '../../support/cluster.js';

/** A request that fails rejects with an error whose `code` is that of the interface. */
export interface Operator {
  history(queue: string, id: string): Promise<readonly JobHistoryEvent[]>;
  retry(queue: string, id: string, options?: RetryOptions): Promise<unknown>;
  /** `refusal` is the reason why a job was not retried, or empty. */
  retryAll(queue: string): Promise<{ readonly retried: number; readonly refusal: string }>;
  requestCancel(queue: string, id: string): Promise<unknown>;
  /** The failed jobs that are listed as canceled. */
  canceledIds(queue: string): Promise<readonly string[]>;
}

function idsOfCanceled(jobs: readonly unknown[]): string[] {
  return (jobs as readonly JobView[]).filter(({ cancelRequested }) => cancelRequested).map(({ id }) => id);
}

/** A list becomes one pair for each of its items. */
function pairsOf(options: RetryOptions = {}): [name: string, value: string][] {
  return Object.entries(options).flatMap(([name, value]: [string, unknown]) =>
    [value].flat().map((each): [string, string] => [name, String(each)]),
  );
}

export interface Access {
  /** Connected to `endpoint` with `token`. */
  readonly kv: KvdClient;
  readonly endpoint: string;
  readonly token: string;
}

function errorOf(json: string): Error {
  const { code, message } = JSON.parse(json) as { readonly code: string; readonly message: string };
  return Object.assign(new Error(message), { code });
}

export function clientOperator({ kv }: Access): Operator {
  return {
    history: (queue, id) => kv.queue(queue).history(id),
    retry: (queue, id, options) => kv.queue(queue).retry(id, options),
    retryAll: async (queue) => {
      let refusal = '';
      const onWarning = ({ message }: Error): void => void (refusal = message);
      process.once('warning', onWarning);
      const retried = await kv.queue(queue).retryAll();
      await new Promise(setImmediate);
      process.off('warning', onWarning);
      return { retried, refusal };
    },
    canceledIds: async (queue) => {
      const jobs: unknown[] = [];
      for await (const job of kv.queue(queue).failed({ canceled: true })) jobs.push(job);
      return idsOfCanceled(jobs);
    },
    requestCancel: async (queue, id) => {
      if (!(await kv.queue(queue).requestCancel(id))) throw errorOf('{"code":"KVD_NOT_FOUND"}');
    },
  };
}

export function httpOperator({ endpoint, token }: Access): Operator {
  const request = async <T>(method: string, route: string): Promise<T[]> => {
    const headers = { Authorization: `Bearer ${token}`, 'Kvd-Timeout-Ms': '60000' };
    const response = await fetch(`http://${endpoint}/v1/queues/${route}`, { method, headers });
    const text = await response.text();
    if (!response.ok) throw errorOf(text);
    return text.split('\n').flatMap((line) => (line === '' ? [] : (JSON.parse(line) as T)));
  };
  return {
    history: (queue, id) => request('GET', `${queue}/${id}/history`),
    retry: (queue, id, options) =>
      request('POST', `${queue}/${id}/retry?${new URLSearchParams(pairsOf(options))}`),
    retryAll: async (queue) => {
      const [body] = await request<{ retried: number; refused?: { message: string }[] }>(
        'POST',
        `${queue}/retry`,
      );
      return { retried: Number(body?.retried), refusal: body?.refused?.[0]?.message ?? '' };
    },
    canceledIds: async (queue) => idsOfCanceled(await request('GET', `${queue}?state=failed&canceled=true`)),
    requestCancel: (queue, id) => request('POST', `${queue}/${id}/request-cancel`),
  };
}

export function kvctlOperator({ endpoint, token }: Access): Operator {
  const run = (...words: readonly string[]) =>
    runProgram(kvctlBin, ['queue', ...words, '-e', endpoint, '--timeout', '60000', '-o', 'json'], {
      env: { KVCTL_TOKEN: token },
    });
  const kvctl = async (...words: readonly string[]): Promise<unknown[]> => {
    const ended = await run(...words);
    if (ended.code !== 0) throw errorOf(ended.stderr);
    return jsonLines(ended);
  };
  return {
    history: async (queue, id) => (await kvctl('history', queue, id)) as JobHistoryEvent[],
    retry: (queue, id, options) =>
      kvctl(
        'retry',
        queue,
        id,
        ...pairsOf(options).flatMap(([name, value]) => (name === 'force' ? '--force' : [`--${name}`, value])),
      ),
    retryAll: async (queue) => {
      const ended = await run('retry', queue, '--all');
      const refusal = ended.code === 1 ? errorOf(ended.stderr).message : '';
      return { retried: Number(jsonLines(ended)[0]?.['retried']), refusal };
    },
    canceledIds: async (queue) => {
      const { stdout } = await runProgram(
        kvctlBin,
        ['queue', 'list', queue, '-e', endpoint, '--timeout', '60000'],
        { env: { KVCTL_TOKEN: token } },
      );
      return idsOfCanceled(await kvctl('failed', queue, '--canceled')).filter((id) =>
        new RegExp(`^${id}\tfailed\t.*\tcanceled$`, 'm').test(stdout),
      );
    },
    requestCancel: (queue, id) => kvctl('request-cancel', queue, id),
  };
}
