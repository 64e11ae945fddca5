/** A request about a queue, /v1/queues/NAME/… or /v1/schedules/NAME/…, and what all of them need. */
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
import type { Call } from './call.js';
import { type Mutation, readMutation, send, type Success } from './mutations.js';
import { percentDecode, type Query } from './query.js';
import { type Answer, errorAnswer, jsonAnswer } from './respond.js';

export class QueueCall {
  readonly keys: QueueKeys;
  /** The parts of the path behind the name of the queue. */
  readonly path: readonly string[];
  /** The first of them: a job or a schedule. */
  readonly id: string;

  constructor(readonly call: Call) {
    const [queue = '', ...path] = call.rawKey.split('/').map((part) => percentDecode(part).toString());
    this.keys = new QueueKeys(queue);
    this.path = path;
    this.id = path[0] ?? '';
  }

  /** Refuses other parameters than these. */
  query(...names: readonly string[]): Query {
    return this.call.query(...names);
  }

  /** The body as JSON that stays as it was sent, or as a text. Undefined: there is none. */
  async body(): Promise<JsonText | string | undefined> {
    const body = readPlainText(await this.call.body(JOB_DATA_BYTES_MAX));
    try {
      return new JsonText(body);
    } catch {
      return body || undefined;
    }
  }

  /** Default: the job of the path. @throws KvdError KVD_LEVEL_TOO_LOW: the cluster does not hand out jobs */
  async ask(asked: Partial<JobsRequest> = {}): Promise<JobsPage> {
    const { call, keys, id } = this;
    const plain = { of: 'one', name: id, after: 0, limit: 0, consistency: 'linearizable' } as const;
    const request = {
      type: 'jobs',
      queue: keys.queue,
      timeoutMs: call.timeoutMs,
      ...plain,
      ...asked,
    } as const;
    return call.read('jobs', request, call.request.socket);
  }

  /** Does the change that was asked for. Answers `json`, or that there is no such `thing` if a condition is false. */
  async answer(
    parts: TxnParts,
    json: object,
    thing = '',
    reason?: (given: string) => string,
  ): Promise<Answer> {
    const mutate = readMutation(this.call, reason);
    // Older replicas would not heed it.
    await this.ask();
    return mutate({ type: 'txn', ...parts }, (result) =>
      thing === '' || succeeded(result) ? jsonAnswer(200, json) : this.notFound(thing),
    );
  }

  /** Does one of several changes. @throws KvdError when it was not done, or nobody knows */
  async change(command: Mutation): Promise<Success> {
    const response = await send(this.call, command);
    if (response.type === 'error') throw new KvdError(response.code, response.message, response.outcome);
    if (response.type !== 'result') throw new Error(`a mutation was answered with "${response.type}"`);
    if (response.result.type === 'error') throw new KvdError(response.result.code, response.result.message);
    return response.result;
  }

  /** As change(). Says whether the conditions held. */
  async commit(parts: TxnParts): Promise<boolean> {
    return succeeded(await this.change({ type: 'txn', ...parts }));
  }

  notFound(thing: string): Answer {
    return errorAnswer('KVD_NOT_FOUND', `there is no ${thing} '${this.id}'`);
  }
}

const succeeded = (result: Success): boolean => result.type === 'txn' && result.succeeded;

export const textAnswer = (json: string): Answer => ({ ...jsonAnswer(200, {}), body: `${json}\n` });
