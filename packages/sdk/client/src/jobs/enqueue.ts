/** Builds the operation that adds a job, for `queue.add()`, `op.enqueue()` and `job.call()`. */
import {
  type DataOfQueue,
  type Enqueue,
  type EnqueueOptions,
  type JsonText,
  op,
  queueNameOf,
  type QueueOptions,
  type QueueReference,
} from '@kvd/store-protocol';
import { badRequest } from '../checks.js';
import { rememberCaller } from '../tracing.js';
import { withDefaults } from './job-defaults.js';
import { type DataSchema, isPromise } from './schema.js';

/** What a queue object adds to its name. It may come from another copy of the package. */
interface QueueSettings {
  readonly defaults?: QueueOptions;
  readonly schema?: DataSchema | undefined;
}

/**
 * Adds a job to a queue, unless one with the same id exists, in which case `added` is false and nothing is changed.
 * `data` is any value that JSON can represent, or a JsonText, which is stored verbatim. If `queue` is the result of
 * `kv.queue()`, its type, its schema and its default options apply.
 *
 * @throws KvdError KVD_BAD_REQUEST: the data is not JSON or does not match the schema, or the schema is asynchronous
 */
export function enqueue<Queue extends QueueReference>(
  queue: Queue,
  data: DataOfQueue<Queue> | JsonText,
  options?: EnqueueOptions,
): Enqueue;
/** Adds a job to the queue with this name. */
export function enqueue(queue: string, data: unknown, options?: EnqueueOptions): Enqueue;
export function enqueue(queue: QueueReference, data: unknown, options?: EnqueueOptions): Enqueue {
  const { defaults = {}, schema } = (typeof queue === 'object' ? (queue ?? {}) : {}) as QueueSettings;
  const name = queueNameOf(queue);
  const stored = schema === undefined ? data : schema.toStored(data, false);
  if (schema !== undefined && isPromise(stored)) {
    stored.catch(() => undefined);
    throw badRequest(
      `the schema of queue '${name}' is asynchronous or has thrown, and only add() and schedule() can wait for it. Validate the data first, and pass the queue's name`,
    );
  }
  const extra: unknown = arguments[3];
  const merged = withDefaults(options ?? {}, defaults);
  return rememberCaller(Reflect.apply(op.enqueue, undefined, [name, stored, merged, extra]) as Enqueue);
}
