/**
 * Detects whether a call is awaited by one of the client's own tasks, as when a job handler awaits `worker.close()`.
 * Such a call must not wait for that task, or the two would deadlock. The worker runs each handler inside a function
 * with a unique name (TaskRunner), and the call looks for such a name among its awaiters (awaitingTaskName).
 *
 * It reads the async stack trace, which lists exactly the functions that await the call. AsyncLocalStorage would also
 * match calls that a handler merely starts, and would slow down every promise in the process. On a runtime without
 * async stack traces nothing is detected, and the call waits for its timeout.
 */
import { runInNewContext } from 'node:vm';
import { sharedAcrossCopies } from '@kvd/store-protocol';
import { setImmediate } from '@kvd/socket';

const FRAMES_MAX = 200;
/**
 * A script that returns the names of the functions on the stack, and then of those that await the current microtask. It runs in
 * a context of its own, so that the settings of the application's `Error` are neither used nor changed.
 */
const LIST_AWAITERS = `
  Error.stackTraceLimit = ${FRAMES_MAX};
  Error.prepareStackTrace = (_, sites) => sites.map((site) => site.getFunctionName()).join(' ');
  new Error().stack`;
/** A stack trace shows the tasks of every copy of this package, so their names must differ. */
const tasks = sharedAcrossCopies('tasks', { last: 0 });
/** Creating a function with a new name is slow, so the runners of tasks that have ended are used again. */
const freeRunners: TaskRunner[] = [];

/** Runs the parts of one task in a function whose name awaitingTaskName() can recognize in a stack trace. */
export class TaskRunner {
  /** No other task that is running has this name. */
  readonly name: string;
  /** Runs `work` in the named function, which then appears in the stack trace of everything that `work` awaits. */
  readonly run: (work: () => unknown) => Promise<unknown>;
  private runningCalls = 0;

  static acquire(): TaskRunner {
    return freeRunners.pop() ?? new TaskRunner();
  }

  private constructor() {
    tasks.last += 1;
    this.name = `kvdTask${tasks.last}`;
    this.run = {
      [this.name]: async (work: () => unknown): Promise<unknown> => {
        this.runningCalls += 1;
        try {
          return await work();
        } finally {
          this.runningCalls -= 1;
        }
      },
    }[this.name] as TaskRunner['run'];
  }

  /** Called when the task has ended. A handler that still runs, as after its timeout, keeps the name for good. */
  release(): void {
    if (this.runningCalls === 0) freeRunners.push(this);
  }
}

/** The name of the task that awaits the caller, if any. The caller must await this. */
export async function awaitingTaskName(): Promise<string | undefined> {
  // After this, the functions that were on the stack have reached their `await`.
  await new Promise((resolve) => setImmediate(resolve));
  return /\bkvdTask\d+\b/.exec(String(runInNewContext(LIST_AWAITERS)))?.[0];
}
