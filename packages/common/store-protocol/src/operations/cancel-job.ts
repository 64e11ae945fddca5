/** The `cancel-job` operation of a transaction: deletes a job that is not done. See operation.ts. */
import { bool, checkOptionNames } from '@kvd/protocol';
import { newKeyPermission } from '../auth/required-permission.js';
import { versionOf } from '../capabilities.js';
import { checkName, nameCodec } from '../journal/journals.js';
import { queueNameOf, type QueueReference } from '../queue/queue-reference.js';
import { queuePrefix } from '../queue/queues.js';
import { checkGivenJobId, jobId } from './enqueue.js';
import { checkFlag, readerOf } from './job-events.js';
import type { OperationDescription } from './operation.js';

/** Cancels a job, and with it its child jobs. */
export interface CancelJob {
  /** Identifies this kind of operation. */
  readonly type: 'cancel-job';
  /** The name of the queue. */
  readonly queue: string;
  /** The id of the job. */
  readonly id: string;
  /** Whether the job is deleted even if it has a compensation due. */
  readonly force?: boolean;
}

/** Options of `op.cancel()`. */
export interface CancelOptions {
  /** Deletes the job even if it, or a descendant, has a compensation due. That compensation then never runs. Default: false. */
  readonly force?: boolean | undefined;
}

/** The result of `op.cancel()`. */
export interface JobCanceled {
  /** Identifies this kind of result. */
  readonly type: 'job-canceled';
  /** False if there is no such job, or it is done. */
  readonly canceled: boolean;
}

function buildCancelJob(reference: QueueReference, id: string, options?: CancelOptions): CancelJob {
  const { force = false } = checkOptionNames('cancel', options ?? {}, ['force']);
  const queue = queueNameOf(reference);
  checkName('queue', queue);
  checkGivenJobId(id);
  return { type: 'cancel-job', queue, id, ...(checkFlag('force', force) && { force }) };
}

const fields = { queue: nameCodec('queue'), id: jobId };

export const cancelJob = {
  encodings: [
    {
      number: 42,
      clusterVersion: versionOf('due-compensations'),
      fields: { ...fields, force: bool('force') },
      matches: (operation) => operation.force !== undefined,
    },
    { number: 17, clusterVersion: versionOf('workflows'), fields },
  ],
  requiredPermissions: ({ queue }) => [newKeyPermission(queuePrefix(queue))],
  result: {
    type: 'job-canceled',
    number: 9,
    fields: { canceled: bool('canceled') },
    json: ({ canceled }) => ({ cancel: canceled }),
    hasChanged: ({ canceled }) => canceled,
  },
  json: { cancel: readerOf(buildCancelJob, ['force']) },
  build: {
    /** Cancels a job and its child jobs, as `queue.cancel()` does. If there is no such job, `canceled` is false. */
    cancel: buildCancelJob,
  },
} satisfies OperationDescription<CancelJob, JobCanceled>;
