/** The HTTP routes that signal a job, ask it to cancel, or run it now, and that set or show a queue's concurrency limits. */
import { type HttpResponse, jsonResponse } from '@kvd/host';
import { DEFAULT_QUEUE_CONCURRENCY, op, parseRecordJson, type QueueConcurrency } from '@kvd/store-protocol';
import { prepareMutation } from '../../mutations.js';
import type { JobValue } from '../../request-body.js';
import { type QueueCall, requiredText } from './queue-call.js';

/** POST …/ID/signal?name=N. The body is the signal's data. */
export async function signalJob(queue: QueueCall<JobValue>): Promise<HttpResponse> {
  const name = requiredText(queue.query, 'name', 'the name of the signal');
  const mutate = prepareMutation(queue.call);
  const signal = op.signal(queue.keys.queue, queue.id, name, queue.body);
  return mutate({ type: 'txn', compares: [], success: [signal], failure: [] }, (result) => {
    const [first] = result.type === 'txn' ? result.results : [];
    const isSignaled = first?.type === 'job-signaled' && first.signaled;
    return isSignaled ? jsonResponse(200, { id: queue.id }) : queue.notFound('unfinished job');
  });
}

/** POST …/ID/request-cancel: asks a job to cancel itself, so that it can compensate. */
export async function requestCancel(queue: QueueCall): Promise<HttpResponse> {
  return queue.changeJob('request-cancel', 'unfinished job');
}

/** POST …/ID/run-now: ends the delay of a job, or its earliest sleep. */
export async function runJobNow(queue: QueueCall): Promise<HttpResponse> {
  return queue.changeJob('run-now', 'delayed or sleeping job');
}

/** POST …/settings/concurrency[?total=N][&per_group=N]. A limit that is left out returns to its default. */
export async function setConcurrency(queue: QueueCall): Promise<HttpResponse> {
  const { query } = queue;
  const limits: QueueConcurrency = {
    total: query.integer('total') ?? DEFAULT_QUEUE_CONCURRENCY.total,
    perGroup: query.integer('per_group') ?? DEFAULT_QUEUE_CONCURRENCY.perGroup,
  };
  return queue.commitAndRespond(queue.keys.concurrency(limits), limits);
}

/** GET …/settings/concurrency. The path has two segments, because a single one would be the id of a job. */
export async function getConcurrency(queue: QueueCall): Promise<HttpResponse> {
  const consistency = queue.query.consistency();
  const key = Buffer.from(`${queue.keys.prefix}concurrency`);
  const { entry } = await queue.call.read('entry', { type: 'get', key, revision: 0, ...consistency });
  const stored = (parseRecordJson(Buffer.from(entry?.value ?? []).toString()) ?? {}) as Record<
    string,
    unknown
  >;
  const limitOf = (name: keyof QueueConcurrency): number | null => {
    const value = stored[name];
    return Number.isSafeInteger(value) && Number(value) > 0 ? Number(value) : DEFAULT_QUEUE_CONCURRENCY[name];
  };
  return jsonResponse(200, { total: limitOf('total'), perGroup: limitOf('perGroup') });
}
