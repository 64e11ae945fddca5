/** Reads a job's `attempts` as release 0.5.0 does, for clusters without capability `job-life-cycle`. */
import { DEFAULT_JOB_ATTEMPTS } from '@kvd/store-protocol';
import { asBuffer } from '@kvd/storage';
import { asNonNegativeInteger, parseJsonFields } from '../records.js';
import type { RevisionDraft } from '../revision-draft.js';

/** A larger job is not read, and the default is assumed. */
const READ_JOB_BYTES_MAX = 64 * 1024;
const JOB_TAIL_BYTES = 128;

export function attemptsOfV7(draft: RevisionDraft, jobKey: string): number {
  const job = draft.valueOf(jobKey, READ_JOB_BYTES_MAX);
  const tail = job === null ? '' : asBuffer(job).subarray(-JOB_TAIL_BYTES).toString('latin1');
  const start = tail.lastIndexOf('"attempts":');
  if (start < 0) return DEFAULT_JOB_ATTEMPTS;
  const { attempts } = parseJsonFields(Buffer.from(`{${tail.slice(start)}`));
  return asNonNegativeInteger(attempts) ?? DEFAULT_JOB_ATTEMPTS;
}
