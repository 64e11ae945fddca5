/**
 * Evaluates the operation `record-step`.
 *
 * Rule: the first result of a step stays, unless the operation asks to replace it.
 * Why: a worker may send a step again after a lost response. With `required`, the repetition aborts its transaction, so
 *   the operations that commit with a step are applied once.
 */
import { JOB_STEPS_MAX, type RecordStep, stepKey, VALUE_BYTES_MAX } from '@kvd/store-protocol';
import { crc32Of } from '@kvd/storage';
import { errorResult } from '../apply/batches.js';
import { valueOf } from '../kv/kv-record.js';
import { type BranchJobs, type JobBranch, type Outcome, requirementFailed } from './job-branch.js';
import type { KeyChange } from './job-changes.js';
import { headOfStep, RESULT_FIELD } from './records.js';

const BEFORE_NAME = Buffer.from('{"name":');
const BEFORE_RESULT = Buffer.from(RESULT_FIELD);
const BEFORE_EVENT = Buffer.from(',"event":');
const AFTER_FIELDS = Buffer.from('}');

const TOO_MANY_STEPS = errorResult('KVD_TOO_LARGE', `a job can have at most ${JOB_STEPS_MAX} steps`);
const STEP_TOO_LARGE = errorResult('KVD_TOO_LARGE', `a step takes more than ${VALUE_BYTES_MAX} bytes`);
const NOT_RECORDED = { type: 'step-recorded', recorded: false } as const;

export function recordStep(operation: RecordStep, branch: JobBranch, jobs: BranchJobs): Outcome {
  const target = jobs.targetOf(operation.queue, operation.id);
  const { id, prefix, queue } = target;
  const refuse = (reason: string): Outcome =>
    operation.required ? requirementFailed(operation, reason) : NOT_RECORDED;
  if (queue === undefined || !jobs.isHeld(target, operation.claim))
    return refuse('is not running under this claim');

  const value = Buffer.concat([
    BEFORE_NAME,
    operation.name,
    BEFORE_RESULT,
    operation.result,
    ...(operation.event.length === 0 ? [] : [BEFORE_EVENT, operation.event]),
    AFTER_FIELDS,
  ]);
  if (value.length > VALUE_BYTES_MAX) return STEP_TOO_LARGE;
  const head = headOfStep(value);
  const job = jobs.inBranch(target);
  const { steps: newSteps } = job;
  if (!operation.replaces) {
    const isStoredAs = (number: number): boolean => {
      const record = branch.storedRecordOf(prefix + stepKey(id, number));
      return record !== null && headOfStep(valueOf(record)).equals(head);
    };
    if (
      newSteps.some((each) => each.equals(head)) ||
      queue.extras.stepsWithHash(id, crc32Of(head)).some(isStoredAs)
    )
      return refuse('already has this step');
  }

  const number = queue.extras.lastStepNumber(id) + newSteps.length + 1;
  if (number > JOB_STEPS_MAX) return TOO_MANY_STEPS;
  newSteps.push(head);
  const counters = operation.resetsAttempts && !job.hasResetAttempts ? ['tries', 'crashes'] : [];
  job.hasResetAttempts ||= operation.resetsAttempts;
  const changes: KeyChange[] = [
    [stepKey(id, number), value],
    ...counters.map((kind): KeyChange => [`${kind}/${id}`, null]),
  ];
  return jobs.write(target, changes) ?? { type: 'step-recorded', recorded: true };
}
