/** A planted bug for each rule that the explorer checks. */
import { Cancellations } from '../../../../../packages/sdk/client/src/jobs/replay/structured/cancellations.js';
import { WaitOrder } from '../../../../../packages/sdk/client/src/jobs/replay/wait-order.js';
import { QueueIndex } from '../../../../../packages/store/state/src/queue/queue-index.js';
import { JobOperations } from '../../../../../packages/store/state/src/queue/job-operations.js';
import { wrap } from '../../../../../packages/verify/sim/src/bugs/patch.js';
import type { Violation } from './oracle.js';

export interface ExplorerBug {
  readonly name: string;
  readonly rule: Violation['rule'];
  /** The beginning of the name of a small scope that shows it. Default: any. */
  readonly scope?: string;
  /** Returns the function that removes it. */
  readonly plant: () => () => void;
}

export const EXPLORER_BUGS: readonly ExplorerBug[] = [
  {
    name: 'a transaction is sent after a request to cancel',
    rule: 1,
    scope: 'one call',
    plant: () => wrap(Cancellations.prototype, 'preventUnbegun', () => () => undefined),
  },
  {
    name: 'a step begins without a look at the signals that have arrived',
    rule: 2,
    scope: 'a signal and a step',
    plant: () => wrap(WaitOrder.prototype, 'checkBeforeEffect', () => () => undefined),
  },
  {
    name: 'a failed child expires while its parent can be retried',
    rule: 4,
    scope: 'a step and then a child',
    plant: () =>
      wrap(QueueIndex.prototype, 'refreshRetention', (refresh, queue) => (id) => {
        const restore = wrap(queue.waits, 'linkOf', () => () => undefined);
        refresh(id);
        restore();
      }),
  },
  {
    name: 'a canceled child keeps its backoff',
    rule: 1,
    plant: () =>
      wrap(
        JobOperations.prototype,
        'run',
        (run) => (operation) =>
          run(operation.type === 'run-job-now' ? { ...operation, id: 'another job' } : operation),
      ),
  },
  {
    name: 'a retry does not take over the id of its own child',
    rule: 3,
    scope: 'a child and then a step',
    plant: () => wrap(JobOperations.prototype, 'enqueue', (enqueue) => (operation) => enqueue(operation)),
  },
];
