/** Starts and aborts the tasks of whileLeader(). The application's code runs outside the log's main loop. */
import { KvdError, messageOf, onAbort } from '@kvd/protocol';
import type { LeaderTask } from '../api.js';
import type { MachinePorts } from '../ports.js';
import { Waiters } from '../waiting.js';

/** A task that has failed is started again after this long. */
const RESTART_MS = 1_000;

export class LeaderTasks {
  /** The replica checks them in its main loop, and closes them when it stops. */
  readonly waiters = new Waiters();

  /** @param leadership returns a number that is different for each leadership, or 0 while no task may run */
  constructor(
    private readonly ports: Pick<MachinePorts, 'steadyMs' | 'trace' | 'onWarning'>,
    private readonly leadership: () => number,
  ) {}

  /** @throws KvdError KVD_BAD_REQUEST */
  add(task: LeaderTask): () => void {
    if (typeof task !== 'function')
      throw new KvdError('KVD_BAD_REQUEST', 'whileLeader() takes a function that receives an AbortSignal');
    const stopped = new AbortController();
    void this.runWhileLeading(task, stopped.signal);
    return () => stopped.abort(new KvdError('KVD_CLOSED', 'the task was stopped'));
  }

  /** A run is aborted when its leadership ends, also if the task has returned. The next begins only when both have ended. */
  private async runWhileLeading(task: LeaderTask, stopped: AbortSignal): Promise<void> {
    const { ports, waiters } = this;
    for (let restartAtMs = 0; ;) {
      await waiters.until(
        () => stopped.aborted || (this.leadership() !== 0 && ports.steadyMs() >= restartAtMs),
      );
      if (stopped.aborted || waiters.isClosed) return;
      const leadership = this.leadership();
      if (leadership === 0) continue;
      const run = new AbortController();
      const abort = (reason: string): void => run.abort(new KvdError('KVD_CLOSED', reason));
      const unwatch = onAbort(stopped, () => run.abort(stopped.reason));
      const isOver = (): boolean =>
        run.signal.aborted || waiters.isClosed || this.leadership() !== leadership;
      const ended = waiters
        .until(isOver)
        .then(() => abort(waiters.isClosed ? 'the log is closed' : 'this replica no longer leads'));
      await Promise.try(task, run.signal).catch((error: unknown) => {
        // Throwing is the usual way to obey a signal.
        if (isOver()) return;
        ports.trace.event('error', 'leader-task-failed', { error: messageOf(error) });
        restartAtMs = ports.steadyMs() + RESTART_MS;
        abort('the task has failed');
        ports.onWarning?.(`a task of whileLeader() failed, and will be started again: ${messageOf(error)}`);
      });
      await ended.then(unwatch);
    }
  }
}
