/** The span of `job.transact()`, whose write is committed later and outside the caller's context. */
import type { AsyncResource } from 'node:async_hooks';
import { currentInstrumentation } from '@kvd/store-protocol';
import { traceCall } from '../../tracing.js';
import { deferred } from './deferred.js';
import type { Write } from './write-queue.js';

/** The span starts when the write's turn has come, because it may be dropped until then. It must be committed alone. */
export function tracedWrite(write: Write, caller: AsyncResource): Write {
  if (currentInstrumentation() === undefined) return write;
  const span = deferred<void>();
  return {
    ...write,
    operations: () => {
      caller.runInAsyncScope(() => traceCall('txn', () => span.promise)).catch(() => undefined);
      return write.operations();
    },
    onCommitted: (revision) => {
      span.resolve();
      write.onCommitted(revision);
    },
    onFailed: (error) => {
      span.reject(error);
      write.onFailed(error);
    },
  };
}
