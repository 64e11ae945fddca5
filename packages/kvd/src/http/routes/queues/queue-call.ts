/**
 * QueueCall, the request context of the routes under /v1/queues/NAME and /v1/schedules/NAME. A queue is stored as
 * ordinary keys, so a route changes it by committing a transaction (TxnParts: compares, success and failure
 * operations).
 */
import {
  JOB_DATA_BYTES_MAX,
  type JobsPage,
  type JobsRequest,
  JsonText,
  KvdError,
  QueueKeys,
  readPlainText,
  type TxnParts,
  type Capability,
  supports,
  versionOf,
} from '@kvd/protocol';
import type { HttpCall } from '../../call.js';
import { type Mutation, prepareMutation, sendMutation, type SuccessResult } from '../../mutations.js';
import { badRequest, percentDecode, type Query } from '../../query.js';
import { type HttpResponse, httpErrorResponse, jsonResponse } from '../../respond.js';

export class QueueCall {
  /** Builds the names of this queue's keys, and the transactions that change them. */
  readonly keys: QueueKeys;
  /** The path segments after the queue name. */
  readonly path: readonly string[];
  /** The first of those segments: a job id or a schedule id. */
  readonly id: string;

  constructor(readonly call: HttpCall) {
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
   * Reads jobs; by default, the one job named in the path. `of` says what to read, and sets the meaning of `name`:
   *
   * - 'one': the job with the id `name`.
   * - a job state: a page of the jobs in that state, starting at the cursor `name`.
   * - 'worker': the jobs dispatched to the worker `name`.
   *
   * @throws KvdError KVD_LEVEL_TOO_LOW if the cluster version is too old for queues
   */
  async readJobs(overrides: Partial<JobsRequest> = {}): Promise<JobsPage> {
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

  /** Whether the cluster has this capability, whose version must be 7 or higher. */
  async clusterSupports(capability: Capability): Promise<boolean> {
    try {
      const { version } = await this.call.read('cluster-version', { type: 'cluster-version' });
      return supports(version, capability);
    } catch (error) {
      // The cluster version is too old even for this request.
      if (isVersionTooLow(error)) return false;
      throw error;
    }
  }

  /**
   * Guards a feature that is written with ordinary operations, which an older cluster would accept and then ignore.
   * @throws KvdError KVD_LEVEL_TOO_LOW
   */
  async requireWorkflows(feature: string): Promise<void> {
    if (await this.clusterSupports('workflows')) return;
    throw new KvdError(
      'KVD_LEVEL_TOO_LOW',
      `${feature} requires cluster version ${versionOf('workflows')}: upgrade all replicas, and finalize the upgrade`,
      'not-done',
    );
  }

  /**
   * Commits the transaction and responds with `json`.
   * @param resourceName such as 'job'. If given, a transaction whose compares fail gets 404, "there is no job …".
   * @param reason maps the client's Kvd-Reason header to the reason that the history records
   */
  async commitAndRespond(
    parts: TxnParts,
    json: object,
    resourceName = '',
    reason?: (clientReason: string) => string,
  ): Promise<HttpResponse> {
    const mutate = prepareMutation(this.call, reason);
    // This read fails if the cluster version is too old for queues, in which case the write would not be honored.
    await this.readJobs();
    return mutate({ type: 'txn', ...parts }, (result) =>
      resourceName === '' || succeeded(result) ? jsonResponse(200, json) : this.notFound(resourceName),
    );
  }

  /**
   * Performs a write without responding, for requests that consist of several writes.
   * @throws KvdError if it was not executed, or its outcome is unknown
   */
  async mutate(command: Mutation): Promise<SuccessResult> {
    const response = await sendMutation(this.call, command);
    if (response.type === 'error') throw new KvdError(response.code, response.message, response.outcome);
    if (response.type !== 'result') throw new Error(`unexpected response to a write: "${response.type}"`);
    if (response.result.type === 'error') throw new KvdError(response.result.code, response.result.message);
    return response.result;
  }

  /** Like mutate(), but returns whether the conditions held. */
  async commit(parts: TxnParts): Promise<boolean> {
    return succeeded(await this.mutate({ type: 'txn', ...parts }));
  }

  notFound(resourceName: string): HttpResponse {
    return httpErrorResponse('KVD_NOT_FOUND', `there is no ${resourceName} '${this.id}'`);
  }
}

const succeeded = (result: SuccessResult): boolean => result.type === 'txn' && result.succeeded;

export const isVersionTooLow = (error: unknown): boolean =>
  error instanceof KvdError && error.code === 'KVD_LEVEL_TOO_LOW';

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
