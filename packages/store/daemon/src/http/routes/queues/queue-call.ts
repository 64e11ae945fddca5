/**
 * QueueCall, the request context of the routes under /v1/queues/NAME and /v1/schedules/NAME. A queue is stored as
 * ordinary keys, so a route changes it by committing a transaction (TxnParts: compares, success and failure
 * operations).
 */
import { type HttpResponse, jsonResponse } from '@kvd/host';
import {
  hasChangedJob,
  type JobsPage,
  type JobsQuery,
  type JobsRequest,
  QueueKeys,
  type Revision,
  type TxnParts,
  wireFieldsOf,
} from '@kvd/store-protocol';
import type { HttpCall } from '../../call.js';
import { type KeyedRequest, once } from '../../keyed-request.js';
import {
  type Mutation,
  prepareMutation,
  sendMutation,
  successOf,
  type SuccessResult,
  type TxnResult,
} from '../../mutations.js';
import { badRequest, percentDecode, type Query } from '../../query.js';
import { httpErrorResponse } from '../../respond.js';
import type { RouteHandler } from '../../route.js';
import { isSameJob } from './preconditions.js';

/** How and how long to read. */
export type ReadOptions = Partial<Omit<JobsRequest, 'type' | 'queue' | 'of' | 'name' | 'after' | 'limit'>>;

export class QueueCall<Body = unknown> {
  /** Builds the names of this queue's keys, and the transactions that change them. */
  readonly keys: QueueKeys;
  /** The path segment after the queue name: a job id or a schedule id. */
  readonly id: string;

  constructor(
    readonly call: HttpCall<Body>,
    readonly keyed?: KeyedRequest,
  ) {
    const [queue = '', id = ''] = call.rawKey.split('/').map((part) => percentDecode(part).toString());
    this.keys = new QueueKeys(queue);
    this.id = id;
  }

  get query(): Query {
    return this.call.query;
  }

  get body(): Body {
    return this.call.body;
  }

  /** Reads jobs; by default, the one job named in the path. */
  async readJobs(
    query: JobsQuery = { type: 'job', id: this.id, waitsForEnd: false },
    options: ReadOptions = {},
  ): Promise<JobsPage> {
    const { call, keys } = this;
    const defaults = { timeoutMs: call.timeoutMs, consistency: 'linearizable' } as const;
    const request = {
      type: 'jobs',
      queue: keys.queue,
      ...wireFieldsOf(query),
      ...defaults,
      ...options,
    } as const;
    return call.read('jobs', request, call.request.socket);
  }

  /** The revision at which the sender saw what the request changes, if the request is conditional. */
  get seenRevision(): Revision | undefined {
    return this.query.integer('if_unchanged_since');
  }

  /**
   * Changes the job in the path, and responds with its id.
   * @param change a transaction whose first operation changes the job, and whose compares are further preconditions
   * @param resourceName such as 'failed job', for the response 404 if the job's state does not allow the change
   */
  async changeJob(
    change: TxnParts,
    resourceName: string,
    reason?: (clientReason: string) => string,
  ): Promise<HttpResponse> {
    const mutate = prepareMutation(this.call, reason);
    const compares = [...change.compares, ...isSameJob(this.keys, this.id, this.seenRevision)];
    return mutate({ type: 'txn', ...change, compares }, (result) => {
      if (result.type !== 'txn' || !result.succeeded) return hasChangedResponse(`job '${this.id}'`);
      return hasChangedJob(result) ? jsonResponse(200, { id: this.id }) : this.notFound(resourceName);
    });
  }

  /**
   * Commits the transaction and responds with `json`.
   * @param refusal the response if its compares fail
   */
  async commitAndRespond(parts: TxnParts, json: object, refusal?: HttpResponse): Promise<HttpResponse> {
    const mutate = prepareMutation(this.call);
    return mutate({ type: 'txn', ...parts }, (result) =>
      refusal === undefined || succeeded(result) ? jsonResponse(200, json) : refusal,
    );
  }

  /**
   * Performs a write without responding, for requests that consist of several writes.
   * @throws KvdError if it was not executed, or its outcome is unknown
   */
  async mutate(command: Mutation): Promise<SuccessResult> {
    return successOf(await sendMutation(this.call, command));
  }

  /** Like mutate(), for a transaction. */
  async transact(parts: TxnParts): Promise<TxnResult> {
    return (await this.mutate({ type: 'txn', ...parts })) as TxnResult;
  }

  /** Like transact(), for the one transaction whose result the request's Idempotency-Key stores (keyed-request.ts). */
  conclude(parts: TxnParts): Promise<TxnResult> {
    return this.keyed?.conclude(parts) ?? this.transact(parts);
  }

  /** Like mutate(), but returns whether the conditions held. */
  async commit(parts: TxnParts): Promise<boolean> {
    return succeeded(await this.mutate({ type: 'txn', ...parts }));
  }

  notFound(resourceName: string): HttpResponse {
    return httpErrorResponse('KVD_NOT_FOUND', `there is no ${resourceName} '${this.id}'`);
  }
}

/** Adapts a handler of the routes below a queue name to the router. */
export function onQueue<Body>(
  handler: (queue: QueueCall<Body>) => Promise<HttpResponse | void>,
): RouteHandler<Body> {
  return (call) => handler(new QueueCall(call));
}

/** Like onQueue(), for a handler that runs inside once(). */
export function onQueueOnce<Body>(
  handler: (queue: QueueCall<Body>) => Promise<HttpResponse>,
  respond?: (queue: QueueCall, result: TxnResult) => Promise<HttpResponse> | HttpResponse,
): RouteHandler<Body> {
  return (call) =>
    once(
      call,
      (keyed) => handler(new QueueCall(call, keyed)),
      respond && ((result) => respond(new QueueCall(call), result)),
    );
}

/** The response to a request whose precondition is false. */
export function hasChangedResponse(subject: string): HttpResponse {
  return httpErrorResponse('KVD_CONDITION_FALSE', `${subject} has changed in the meantime; nothing was done`);
}

const succeeded = (result: SuccessResult): boolean => result.type === 'txn' && result.succeeded;

/** @throws KvdError KVD_BAD_REQUEST if the parameter is missing or empty. `meaning` describes it in the message. */
export function requiredText(query: Query, name: string, meaning: string): string {
  const text = query.utf8(name);
  if (text === undefined || text === '') throw badRequest(`${meaning} is missing: add the parameter ${name}`);
  return text;
}

/** A 200 response whose body is already JSON text. */
export const rawJsonResponse = (json: string): HttpResponse => ({
  ...jsonResponse(200, {}),
  body: `${json}\n`,
});
