/** Plugs fair scheduling into the log, which knows nothing of tokens. */
import type { PendingRequest, Scheduler } from '@kvd/log-core';
import type { KvRequest } from '../requests/kv-request.js';
import type { FairScheduler } from './fair-scheduler.js';
import { FairWriteQueue } from './fair-write-queue.js';
import { ForwardThrottle } from './forward-throttle.js';

export function logSchedulerOf(scheduler: FairScheduler): Scheduler {
  return {
    writes: new FairWriteQueue(scheduler),
    reads: {
      mayServe: (pending: PendingRequest) => scheduler.mayRead((pending as KvRequest).token),
      onNextTurn: () => scheduler.onNextTurn(),
    },
    forwards: new ForwardThrottle(scheduler),
  };
}
