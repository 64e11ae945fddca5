/** The states of a job, and their numbers on the wire. */

/**
 * The state of a job. A `waiting` job waits for a worker, or for earlier jobs of its group. A `delayed` job waits for its
 * start time or its next attempt. A `running` job is held by a worker. A `suspended` job sleeps, or waits for a signal or
 * a child job. A `failed` job has exhausted its attempts, and a `done` job has completed.
 *
 * These events change the state. In any other state, an event has no effect.
 *
 * | event | caused by | from | to |
 * |---|---|---|---|
 * | due | the end of a delay or a backoff | `delayed` | `waiting` |
 * | dispatch | a worker with free capacity | `waiting` | `running` |
 * | complete | a handler that returns, `job.finish()`, `op.complete()` | `running` | `done` |
 * | fail | a handler that throws, `op.fail()` | `running` | `delayed`, or `failed` if the attempt was the last or the failure is permanent |
 * | time out | `attemptTimeoutMs` | `running` | `delayed`, or `failed` if the attempt was the last |
 * | worker lost | the end of the worker's lease | `running` | `waiting`, or `failed` if the crash used up the last attempt |
 * | release | `job.release()`, `op.release()`, the shutdown of a worker | `running` | `waiting`, or `delayed` with `delayMs` |
 * | suspend | a handler that awaits a sleep, a signal or a child job | `running` | `suspended`, or `waiting` if a wait has ended meanwhile |
 * | wait ends | a signal, a timer, the end of a child job | `suspended` | `waiting` |
 * | run now | `runNow()`, `op.runNow()` | `delayed`, or `suspended` in a sleep | `waiting` |
 * | retry | `retry()`, `retryAll()`, `op.retry()` | `failed` | `waiting` |
 * | cancel | `cancel()`, `op.cancel()` | any state but `done` | deleted |
 * | remove | `clear()`; `drop()` for a job that is `done` or `failed` | any state | deleted |
 * | retention ends | `keepMs`, `keepFailedMs` | `done`, `failed` | deleted |
 */
export type JobState = 'waiting' | 'delayed' | 'running' | 'suspended' | 'failed' | 'done';

/** A state's index is its number on the wire. '' marks an unused number. */
export const JOB_STATES = ['', 'waiting', 'delayed', 'running', 'failed', 'done', 'suspended'] as const;
