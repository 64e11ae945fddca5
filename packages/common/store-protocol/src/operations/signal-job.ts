/** The `signal-job` operation of a transaction: sends a signal to a job (WORKFLOWS.md). See operation.ts. */
import { bool } from '@kvd/protocol';
import { newKeyPermission } from '../auth/required-permission.js';
import { versionOf } from '../capabilities.js';
import { boundedBytes } from '../commands/command-fields.js';
import { checkName, nameCodec } from '../journal/journals.js';
import { writeJson } from '../json/json-text.js';
import { JOB_DATA_BYTES_MAX, SIGNAL_NAME_BYTES_MAX } from '../limits.js';
import { queueNameOf, type QueueReference } from '../queue/queue-reference.js';
import { queuePrefix } from '../queue/queues.js';
import { checkLabel, labelCodec } from '../queue/waits.js';
import { checkGivenJobId, jobId, readName } from './enqueue.js';
import type { OperationDescription } from './operation.js';

/** Sends a signal to a job. It is kept until the job waits for it. */
export interface SignalJob {
  /** Identifies this kind of operation. */
  readonly type: 'signal-job';
  /** The name of the queue. */
  readonly queue: string;
  /** The id of the job. */
  readonly id: string;
  /** The name of the signal. */
  readonly name: string;
  /** JSON in UTF-8. */
  readonly data: Uint8Array;
}

/** The result of `op.signal()`. */
export interface JobSignaled {
  /** Identifies this kind of result. */
  readonly type: 'job-signaled';
  /** False if there is no such job, or it is done. The signal is then discarded. */
  readonly signaled: boolean;
}

function buildSignalJob(reference: QueueReference, id: string, name: string, data?: unknown): SignalJob {
  const queue = queueNameOf(reference);
  checkName('queue', queue);
  checkGivenJobId(id);
  checkLabel('the name of a signal', name, SIGNAL_NAME_BYTES_MAX);
  return { type: 'signal-job', queue, id, name, data: Buffer.from(writeJson(data ?? null, 'data')) };
}

export const signalJob = {
  encodings: [
    {
      number: 16,
      clusterVersion: versionOf('workflows'),
      fields: {
        queue: nameCodec('queue'),
        id: jobId,
        name: labelCodec('the name of a signal', SIGNAL_NAME_BYTES_MAX),
        data: boundedBytes('data of a signal', JOB_DATA_BYTES_MAX),
      },
    },
  ],
  requiredPermissions: ({ queue }) => [newKeyPermission(queuePrefix(queue))],
  result: {
    type: 'job-signaled',
    number: 8,
    fields: { signaled: bool('signaled') },
    json: ({ signaled }) => ({ signal: signaled }),
    hasChanged: ({ signaled }) => signaled,
  },
  json: {
    signal: (fields) => {
      const queue = readName(fields, 'queue');
      const id = readName(fields, 'id');
      const name = readName(fields, 'name');
      const data = fields.take('data');
      fields.end('queue, id, name, data');
      return buildSignalJob(queue, id, name, data);
    },
  },
  build: {
    /**
     * Sends a signal to a job, which receives it from `job.waitFor(name)`, now or later. `data` is any JSON value, and
     * null if it is left out. If there is no such job, or it is done, `signaled` is false.
     *
     * After `op.enqueue()` with the same id (signal-with-start), the signal is never discarded. That operation then replaces a
     * completed job with the default `keepMs`. If any other completed or canceled job holds the id, the transaction fails with
     * KVD_CONDITION_FALSE. This requires cluster version 13.
     */
    signal: buildSignalJob,
  },
} satisfies OperationDescription<SignalJob, JobSignaled>;
