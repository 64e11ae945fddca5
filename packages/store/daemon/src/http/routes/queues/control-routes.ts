/** The HTTP routes that signal a job, ask it to cancel, or run it now, and that set or show a queue's concurrency limits. */
import { type HttpResponse, jsonResponse } from '@kvd/host';
import {
  type Compare,
  DEFAULT_QUEUE_CONCURRENCY,
  op,
  parseRecordJson,
  type QueueConcurrency,
} from '@kvd/store-protocol';
import type { JobValue } from '../../request-body.js';
import { isSameDelay } from './preconditions.js';
import { hasChangedResponse, type QueueCall, requiredText } from './queue-call.js';

/** POST …/ID/signal?name=N. The body is the signal's data. */
export async function signalJob(queue: QueueCall<JobValue>): Promise<HttpResponse> {
  const name = requiredText(queue.query, 'name', 'the name of the signal');
  const signal = op.signal(queue.keys.queue, queue.id, name, queue.body);
  return queue.changeJob({ compares: [], success: [signal], failure: [] }, 'unfinished job');
}

/** POST …/ID/request-cancel: asks a job to cancel itself, so that it can compensate. */
export async function requestCancel(queue: QueueCall): Promise<HttpResponse> {
  return queue.changeJob(queue.keys.change('request-cancel', queue.id), 'unfinished job');
}

/** POST …/ID/run-now: ends the delay of a job, or its earliest sleep. */
export async function runJobNow(queue: QueueCall): Promise<HttpResponse> {
  const { keys, id, seenRevision } = queue;
  const compares = isSameDelay(keys, id, seenRevision);
  return queue.changeJob({ ...keys.change('run-now', id), compares }, 'delayed or sleeping job');
}

/** POST …/settings/concurrency[?total=N][&per_group=N]. A limit that is left out returns to its default. */
export async function setConcurrency(queue: QueueCall): Promise<HttpResponse> {
  const { query } = queue;
  const limits: QueueConcurrency = {
    total: query.integer('total') ?? DEFAULT_QUEUE_CONCURRENCY.total,
    perGroup: query.integer('per_group') ?? DEFAULT_QUEUE_CONCURRENCY.perGroup,
  };
  const revision = query.integer('if_revision');
  const key = Buffer.from(`${queue.keys.prefix}concurrency`);
  const compares: Compare[] =
    revision === undefined ? [] : [{ key, target: 'mod-revision', comparison: '=', number: revision }];
  const change = { ...queue.keys.concurrency(limits), compares };
  return queue.commitAndRespond(change, limits, hasChangedResponse('the concurrency setting'));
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
