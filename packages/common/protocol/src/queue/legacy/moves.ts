/**
 * How callers change a job in a cluster without capability `job-life-cycle`. There the caller decides the job's next state,
 * and writes it with `move-job` or with plain deletions. No I/O.
 */
import { countedAttempt } from '../../json/job-json.js';
import { jsonMembers } from '../../json/json-scan.js';
import type { AttemptEnd, JobChanged } from '../../operations/job-events.js';
import type { MoveJob } from '../../operations/move-job.js';
import type { StoredJob } from '../../requests/responses.js';
import { DEFAULT_JOB_MAX_BACKOFF_MS } from '../job-options.js';
import type { JobRecord } from '../queues.js';

/** Returns the move that has the effect of the operation on this job, whose parsed record is `record`. */
export function moveOf(
  operation: AttemptEnd,
  job: Pick<StoredJob, 'attempt' | 'notes'>,
  record: JobRecord,
): MoveJob {
  const attempt = countedAttempt(job);
  const { queue, id, claim } = operation;
  const move = {
    type: 'move-job',
    queue,
    id,
    claim,
    delayMs: 0,
    keepMs: 0,
    value: new Uint8Array(0),
  } as const;
  switch (operation.type) {
    case 'complete-job':
      // Such a cluster cannot record that a result is missing, and the parent must not go on without it.
      if (operation.resultError !== '' && jsonMembers(Buffer.from(job.notes).toString()).has('parent'))
        return { ...move, to: 'failed', value: Buffer.from(JSON.stringify(operation.resultError)) };
      return {
        ...move,
        to: 'done',
        value: operation.result,
        keepMs: record.keepMs ?? operation.defaultKeepMs,
      };
    case 'fail-job': {
      const { attempts, backoffMs, maxBackoffMs = DEFAULT_JOB_MAX_BACKOFF_MS } = record;
      if (operation.permanent || attempt >= attempts)
        return { ...move, to: 'failed', value: operation.error };
      // A backoff of 0 stays 0. Multiplying would give NaN once the power overflows to Infinity.
      const delayMs = backoffMs && Math.min(backoffMs * 2 ** (attempt - 1), maxBackoffMs);
      return { ...move, to: 'delayed', value: operation.error, delayMs };
    }
    case 'release-job':
      return { ...move, to: 'waiting', delayMs: operation.delayMs };
    case 'suspend-job':
      return { ...move, to: 'suspended' };
  }
}

/** The job's state after an operation that has changed it: a move names that state, and otherwise the result does. */
export function stateAfter(
  operation: AttemptEnd | MoveJob,
  result: { readonly type: string } | undefined,
): JobChanged['state'] {
  if (operation.type !== 'move-job') return (result as JobChanged).state;
  return operation.to === 'waiting' && operation.delayMs > 0 ? 'delayed' : operation.to;
}
