/**
 * Detects whether a call is awaited by one of the client's own tasks, as when a job handler awaits `worker.close()`.
 * Such a call must not wait for that task, or the two would deadlock. The worker runs each handler inside a function
 * with a unique name (runNamedTask), and the call looks for such a name among its awaiters (awaitingTaskName).
 *
 * It reads the async stack trace, which lists exactly the functions that await the call. AsyncLocalStorage would also
 * match calls that a handler merely starts, and would slow down every promise in the process. On a runtime without
 * async stack traces nothing is detected, and the call waits for its timeout.
 */

const FRAMES_MAX = 200;
let lastTask = 0;

/** Returns a unique function name that awaitingTaskName() can recognize in a stack trace. */
export function newTaskName(): string {
  lastTask += 1;
  return `kvdTask${lastTask}`;
}

/** Runs `work` in a function with this name, which then appears in the stack trace of everything that it awaits. */
export function runNamedTask(name: string, work: () => unknown): Promise<unknown> {
  const named = {
    async [name](): Promise<unknown> {
      // Without this await, the function would leave the stack trace.
      const result = await work();
      return result;
    },
  }[name] as () => Promise<unknown>;
  return named();
}

/** The name of the task that awaits the caller, if any. The caller must await this. */
export async function awaitingTaskName(): Promise<string | undefined> {
  // After this, the functions that were on the stack have reached their `await`.
  await new Promise((resolve) => setImmediate(resolve));
  // oxlint-disable-next-line typescript/unbound-method
  const { stackTraceLimit, prepareStackTrace } = Error;
  Reflect.set(Error, 'stackTraceLimit', FRAMES_MAX);
  // The usual formatter renames functions when source maps are enabled.
  Reflect.set(Error, 'prepareStackTrace', (_: Error, sites: readonly NodeJS.CallSite[]) =>
    sites.map((site) => site.getFunctionName()).join(' '),
  );
  const { stack } = new Error();
  Reflect.set(Error, 'prepareStackTrace', prepareStackTrace);
  Reflect.set(Error, 'stackTraceLimit', stackTraceLimit);
  return /\bkvdTask\d+\b/.exec(String(stack))?.[0];
}
