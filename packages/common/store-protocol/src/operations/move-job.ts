/**
 * The operation `move-job`, with which releases up to 0.5.0 named a job's next state. No client
 * builds it any more, but old slots contain it. This file describes its wire format and permissions; see operation.ts.
 */
import { bool, stringEnum, uint } from '@kvd/protocol';
import { boundedBytes } from '../commands/command-fields.js';
import { versionOf } from '../capabilities.js';
import { nameCodec } from '../journal/journals.js';
import { JOB_DATA_BYTES_MAX, JOB_DELAY_MS_MAX } from '../limits.js';
import type { JobState } from '../queue/job-state.js';
import { queuePrefix } from '../queue/queues.js';
import { newKeyPermission } from '../auth/required-permission.js';
import { bounded, jobId } from './enqueue.js';
import type { OperationDescription, ResultDescription } from './operation.js';

/**
 * The states that a job can be moved to. `waiting`: the job may start immediately, a failed job gets all its attempts
 * again, and a suspended job ends its sleep. `delayed`: an attempt has failed, and the next one starts after a delay.
 * `suspended`: the job runs again when one of its waits has ended.
 *
 * @hidden
 */
export type JobTarget = Exclude<JobState, 'running'>;

// A target's index is its number on the wire. '' marks an unused number. `suspended` requires capability `workflows`.
const OLD_TARGETS = ['', 'waiting', 'delayed', 'failed', 'done'] as const;
const TARGETS = [...OLD_TARGETS, 'suspended'] as const;

/**
 * Moves a job to another state. Only a running job can move to a state other than `waiting`.
 *
 * @hidden
 */
export interface MoveJob {
  /** Identifies this kind of operation. */
  readonly type: 'move-job';
  /** The name of the queue. */
  readonly queue: string;
  /** The id of the job. */
  readonly id: string;
  /** The job's new state. */
  readonly to: JobTarget;
  /** The job's result or error, as JSON in UTF-8. Empty if there is none. */
  readonly value: Uint8Array;
  /** Moves the job only if it is still running under this claim. 0: unconditional. */
  readonly claim: number;
  /** The delay in ms, when moving to `delayed` or `waiting`. */
  readonly delayMs: number;
  /** With `done`: how long the job and its id are retained, in ms. */
  readonly keepMs: number;
}

/** @hidden */
export interface JobMoved {
  /** Identifies this kind of result. */
  readonly type: 'job-moved';
  /** False if there is no such job, or another worker holds it. */
  readonly moved: boolean;
}

/** How the result is encoded: `number` is its type number on the wire, and `json` its form in a JSON response. */
const result: ResultDescription<JobMoved> = {
  type: 'job-moved',
  number: 7,
  fields: { moved: bool('moved') },
  json: ({ moved }) => ({ moveJob: moved }),
  hasChanged: ({ moved }) => moved,
};

/** The codecs in wire order. Their string arguments name the fields in error messages. */
const moveFields = {
  queue: nameCodec('queue'),
  id: jobId,
  to: stringEnum<JobTarget>('target of a job', OLD_TARGETS),
  claim: uint('claim'),
  delayMs: bounded('delayMs', 0, JOB_DELAY_MS_MAX),
  keepMs: bounded('keepMs', 0, JOB_DELAY_MS_MAX),
  value: boundedBytes('result of a job', JOB_DATA_BYTES_MAX),
};

export const moveJob = {
  encodings: [
    {
      number: 15,
      clusterVersion: versionOf('workflows'),
      fields: { ...moveFields, to: stringEnum<JobTarget>('target of a job', TARGETS) },
      matches: ({ to }) => to === 'suspended',
    },
    { number: 10, clusterVersion: versionOf('jobs'), fields: moveFields },
  ],
  requiredPermissions: ({ queue }) => [newKeyPermission(queuePrefix(queue))],
  result,
  json: {},
  build: {},
} satisfies OperationDescription<MoveJob, JobMoved>;
