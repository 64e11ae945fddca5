/** The request context and shared helpers of the queue routes, /v1/queues/NAME/… and /v1/schedules/NAME/…. */
import {
  JOB_DATA_BYTES_MAX,
  type JobsPage,
  type JobsRequest,
  JsonText,
  KvdError,
  QueueKeys,
  readPlainText,
  type TxnParts,
} from '@kvd/protocol';
import type { Call } from '../../call.js';
import { type Mutation, readMutation, send, type Success } from '../../mutations.js';
import { percentDecode, type Query } from '../../query.js';
import { type HttpResponse, httpErrorResponse, jsonResponse } from '../../respond.js';

export class QueueCall {
  readonly keys: QueueKeys;
  /** The path segments after the queue name. */
  readonly path: readonly string[];
  /** The first of those segments: a job id or a schedule id. */
  readonly id: string;

  constructor(readonly call: Call) {
    const [queue = '', ...path] = call.rawKey.split('/').map((part) => percentDecode(part).toString());
    this.keys = new QueueKeys(queue);
    this.path = path;
    this.id = path[0] ?? '';
  }

  /** Parses the query, rejecting any parameter that is not listed. */
  query(...names: readonly string[]): Query {
    return this.call.query(...names);
  }

  /** Returns the body as verbatim JSON, as a string if it is not JSON, or undefined if it is empty. */
  async body(): Promise<JsonText | string | undefined> {
    const body = readPlainText(await this.call.body(JOB_DATA_BYTES_MAX));
    try {
      return new JsonText(body);
    } catch {
      return body || undefined;
    }
  }

  /**
   * Reads jobs, by default the job named in the path.
   * @throws KvdError KVD_LEVEL_TOO_LOW if the cluster version does not support job dispatch
   */
  async ask(overrides: Partial<JobsRequest> = {}): Promise<JobsPage> {
    const { call, keys, id } = this;
    const defaults = { of: 'one', name: id, after: 0, limit: 0, consistency: 'linearizable' } as const;
    const request = {
      type: 'jobs',
      queue: keys.queue,
      timeoutMs: call.timeoutMs,
      ...defaults,
      ...overrides,
    } as const;
    return call.read('jobs', request, call.request.socket);
  }

  /** Performs the requested write. Responds with `json`, or with "there is no `thing`" if a condition is false. */
  async answer(
    parts: TxnParts,
    json: object,
    thing = '',
    reason?: (given: string) => string,
  ): Promise<HttpResponse> {
    const mutate = readMutation(this.call, reason);
    // Check the cluster version first, because older replicas would not honor the write.
    await this.ask();
    return mutate({ type: 'txn', ...parts }, (result) =>
      thing === '' || succeeded(result) ? jsonResponse(200, json) : this.notFound(thing),
    );
  }

  /**
   * Performs one of the several writes of a request.
   * @throws KvdError if it was not executed, or its outcome is unknown
   */
  async change(command: Mutation): Promise<Success> {
    const response = await send(this.call, command);
    if (response.type === 'error') throw new KvdError(response.code, response.message, response.outcome);
    if (response.type !== 'result') throw new Error(`unexpected response to a write: "${response.type}"`);
    if (response.result.type === 'error') throw new KvdError(response.result.code, response.result.message);
    return response.result;
  }

  /** Like change(), but returns whether the conditions held. */
  async commit(parts: TxnParts): Promise<boolean> {
    return succeeded(await this.change({ type: 'txn', ...parts }));
  }

  notFound(thing: string): HttpResponse {
    return httpErrorResponse('KVD_NOT_FOUND', `there is no ${thing} '${this.id}'`);
  }
}

const succeeded = (result: Success): boolean => result.type === 'txn' && result.succeeded;

export const rawJsonResponse = (json: string): HttpResponse => ({
  ...jsonResponse(200, {}),
  body: `${json}\n`,
});
