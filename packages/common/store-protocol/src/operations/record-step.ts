/** The `record-step` operation of a transaction: stores the result of a step of a running job. See operation.ts. */
import { bool, VALUE_BYTES_MAX } from '@kvd/protocol';
import { newKeyPermission } from '../auth/required-permission.js';
import { versionOf } from '../capabilities.js';
import { boundedBytes } from '../commands/command-fields.js';
import { queuePrefix } from '../queue/queues.js';
import { type AttemptReference, attemptFields } from './job-events.js';
import type { OperationDescription } from './operation.js';

/** Appends a step to those of a running job. The state machine numbers it, and enforces the limit on steps. */
export interface RecordStep extends AttemptReference {
  /** Identifies this kind of operation. */
  readonly type: 'record-step';
  /** The name of the step, as a JSON string in UTF-8. */
  readonly name: Uint8Array;
  /** JSON in UTF-8. */
  readonly result: Uint8Array;
  /** Whether the step supersedes an earlier one with this name. Otherwise the earlier one stays. */
  readonly replaces: boolean;
  /** The step's place in the job's event history, as JSON in UTF-8 (step-records.ts), or empty. */
  readonly event: Uint8Array;
  /** Whether the job gets all its attempts again, because it has made progress. */
  readonly resetsAttempts: boolean;
}

/** The result of recording a step. */
export interface StepRecorded {
  /** Identifies this kind of result. */
  readonly type: 'step-recorded';
  /** False if the job already has this step, or is not running under the claim. */
  readonly recorded: boolean;
}

/** `result` and `event` are JSON text. */
export function recordStepOperation(
  { queue, id, required, claim, byWorker }: AttemptReference,
  {
    name,
    result,
    event = '',
  }: { readonly name: string; readonly result: string; readonly event?: string | undefined },
  { replaces = false, resetsAttempts = false } = {},
): RecordStep {
  return {
    type: 'record-step',
    queue,
    id,
    required,
    claim,
    byWorker,
    name: Buffer.from(JSON.stringify(name)),
    result: Buffer.from(result),
    replaces,
    event: Buffer.from(event),
    resetsAttempts,
  };
}

export const recordStep = {
  encodings: [
    {
      number: 30,
      clusterVersion: versionOf('job-life-cycle'),
      fields: {
        ...attemptFields,
        name: boundedBytes('name of a step', VALUE_BYTES_MAX),
        result: boundedBytes('result of a step', VALUE_BYTES_MAX),
        replaces: bool('replaces'),
        event: boundedBytes('event of a step', VALUE_BYTES_MAX),
        resetsAttempts: bool('resetsAttempts'),
      },
    },
  ],
  requiredPermissions: ({ queue }) => [newKeyPermission(queuePrefix(queue))],
  result: {
    type: 'step-recorded',
    number: 12,
    fields: { recorded: bool('recorded') },
    json: ({ recorded }) => ({ step: recorded }),
    hasChanged: ({ recorded }) => recorded,
  },
  json: {},
  build: {},
} satisfies OperationDescription<RecordStep, StepRecorded>;
