/** The options and the results of the methods of a queue. */
import type { JobState, KvdError, QueueConcurrency, QueueLimit, QueueOptions } from '@kvd/store-protocol';
import type { MutationOptions, ReadOptions } from '../options.js';
import type { Jsonified } from './json-types.js';
import type { StandardSchema } from './schema.js';

/** Options of `kv.queue()`. */
export interface TypedQueueOptions<Data, Parsed> extends QueueOptions {
  /**
   * Validates the data of jobs, and gives it its type. Invalid data is refused when it is added, and fails its job permanently
   * if it was added in another way. The handler receives the schema's output.
   *
   * - `add()`, `schedule()`, `op.enqueue()` and `job.call()` refuse invalid data with KVD_BAD_REQUEST, and name the
   *   field. The last two cannot wait, so they also refuse an asynchronous schema.
   * - The schema validates the data as it is stored, in which a `Date` is a string. So `z.coerce.date()` gives the
   *   handler a `Date`. Fields that the schema strips from its output are still stored.
   * - It runs before every attempt and replay, so it must be deterministic. A workflow's worker runs it twice, and
   *   warns if the outputs differ.
   * - `add()`, `op.enqueue()` and `job.call()` store the default of a missing field with the data. They cannot do so if
   *   the default is not JSON, is inside an array, or is transformed or renamed. Such a default is computed again in
   *   each attempt.
   *
   * To type the result too, write
   * `kv.queue<z.input<typeof schema>, Result, z.output<typeof schema>>(name, { schema })`.
   */
  readonly schema?: StandardSchema<Data, Parsed> | undefined;
}

/** The settings of a queue, as `queue.settings()` returns them. */
export interface QueueSettings {
  /** True between `queue.pause()` and `queue.resume()`. */
  readonly paused: boolean;
  /** The rate limit, or null if there is none. */
  readonly limit: QueueLimit | null;
  /** The concurrency limits. Missing if the queue has the defaults: no total, and 1 job per group. */
  readonly concurrency?: QueueConcurrency;
}

/** A job that has exhausted its attempts, as `queue.failed()` lists it. */
export interface FailedJob<Data = unknown> {
  /** The id of the job, which `queue.retry()` and `queue.drop()` take. */
  readonly id: string;
  /** The job's data after a JSON round trip. */
  readonly data: Jsonified<Data>;
  /** Returns the data as the JSON text that was sent. */
  readonly text: () => string;
  /** The maximum number of attempts that the job was added with. */
  readonly attempts: number;
  /** What the last attempt threw. */
  readonly error: string;
  /** When the last attempt failed, in ms since 1970. */
  readonly failedMs: number;
  /** True if the job was asked to cancel, so that a retry only repeats its compensations. Otherwise missing. */
  readonly cancelRequested?: true;
}

/** Options of `queue.failed()`. */
export interface FailedOptions extends ReadOptions {
  /** Lists the jobs that have ended with a clean cancellation, instead of those that need a person. Default: false. */
  readonly canceled?: boolean | undefined;
}

/** Options of `queue.cancel()` and `queue.drop()`. */
export interface DeleteJobOptions extends MutationOptions {
  /** Deletes a job even if it, or a descendant, has a compensation due. That compensation then never runs. Default: false. */
  readonly force?: boolean | undefined;
}

/** Options of `queue.clear()`. */
export interface ClearOptions extends DeleteJobOptions {
  /** Removes only the jobs in this state. `failed` includes clean cancellations. Default: all jobs. */
  readonly state?: JobState | undefined;
}

/** Options of `queue.retryAll()`. */
export interface RetryAllOptions extends MutationOptions {
  /** Called for each workflow that is not retried, because `retry()` would refuse it. Default: emits one process warning. */
  readonly onRefused?: ((error: KvdError) => void) | undefined;
}

/** Options of `queue.retry()`. */
export interface RetryOptions extends MutationOptions {
  /**
   * The name of an outcome in `queue.history()`. The job forgets it and all later ones, and continues from there. Default:
   * only what has failed runs again.
   *
   * - A step that had succeeded runs again with a new `idempotencyKey`. A transaction commits again, and a child that was done is added again.
   *   If the retry goes back across a step with `undoes` or a failed compensation, each success that no step has undone must be in `undone` or `standing`.
   * - A step or a child that had failed gets new keys if a step with `undoes` has undone it. Any other must be in `undone` or `standing`.
   * - Later signals are received again. If the outcome is that of a `waitFor()`, the job waits for a new signal there.
   * - A canceled job stays canceled, unless the outcome is `kvd:cancel`. An earlier outcome is refused without `revoke`.
   * - It is refused if the job would keep the result of a step that it has undone, or while one of its children has not ended.
   */
  readonly from?: string | undefined;
  /** The calls that `from` repeats and whose effects are gone. A step gets a new `idempotencyKey`, and a child is replaced. Default: none. */
  readonly undone?: readonly string[] | undefined;
  /** The calls that `from` repeats and whose effects stand, or never happened. A step keeps its key, and a failed child continues. It cannot name what a step has undone. Default: none. */
  readonly standing?: readonly string[] | undefined;
  /** Lets a `from` that precedes a request to cancel revoke that request, so that the job runs again. Default: such a retry is refused. */
  readonly revoke?: 'kvd:cancel' | undefined;
  /**
   * Repeats only the failed call, although steps have run in reaction to it. Use it if those have undone nothing, like an audit step in a
   * `finally` block, or if you have corrected a handler that threw an error of its own. It is refused after a step with `undoes`. Whatever has succeeded keeps its outcome. For a canceled job, it needs `from: 'kvd:cancel'`, and says that nothing ahead
   * of the request was undone. It is refused with any other `from`. Default: false.
   */
  readonly force?: boolean | undefined;
}
