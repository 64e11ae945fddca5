/** The span of `job.transact()`, whose write is committed later and outside the caller's context. */
import type { AsyncResource } from 'node:async_hooks';
import { currentInstrumentation } from '@kvd/protocol';
import { traceCall } from '../../tracing.js';
import type { Write } from './write-queue.js';

/** The span starts when the write's turn has come, because it may be dropped until then. It must be committed alone. */
export function tracedWrite(write: Write, caller: AsyncResource): Write {
  if (currentInstrumentation() === undefined) return write;
  let span: { readonly end: () => void; readonly fail: (error: unknown) => void } | undefined;
  const untilSettled = (): Promise<void> =>
    new Promise((end, fail) => {
      span = { end, fail };
    });
  return {
    ...write,
    operations: () => {
      caller.runInAsyncScope(() => traceCall('txn', untilSettled)).catch(() => undefined);
      return write.operations();
    },
    onCommitted: (revision) => {
      span?.end();
      write.onCommitted(revision);
    },
    onFailed: (error) => {
      span?.fail(error);
      write.onFailed(error);
    },
  };
}
