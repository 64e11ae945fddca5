/**
 * Lets a worker complete or fail a queue job even when its auth token has exhausted its storage quota.
 *
 * Rule: from cluster version 7 on, a transaction that only moves jobs to another state, each with a short error or
 *   result, is exempt from quotas.
 * Why: a job whose completion is rejected would run again forever, and block the jobs behind it.
 * Why the usage stays bounded: a move leaves at most three small keys for an existing job, and adding jobs is not
 *   exempt.
 */
import type { TxnOperation } from '../operations/operations.js';
import { isQuotaError } from './quotas.js';

/** The size of an error or a result, as JSON, that a quota never refuses. */
export const EXEMPT_JOB_VALUE_BYTES_MAX = 512;
const NO_VALUE = new Uint8Array(0);

export function isExemptFromQuota(operations: readonly TxnOperation[]): boolean {
  return operations.every((each) => {
    const causeBytes = each.type === 'fail-job' ? Buffer.byteLength(each.cause) : 0;
    return (movedValueOf(each)?.length ?? Infinity) + causeBytes <= EXEMPT_JOB_VALUE_BYTES_MAX;
  });
}

/** The result or error that an operation stores when it moves a job to another state. Null for any other operation. */
export function movedValueOf(operation: TxnOperation): Uint8Array | null {
  switch (operation.type) {
    case 'move-job':
      return operation.value;
    case 'complete-job':
      return operation.result;
    case 'fail-job':
      return operation.error;
    case 'release-job':
    case 'suspend-job':
    case 'retry-job':
    case 'run-job-now':
    case 'resume-job':
    case 'request-cancel':
    case 'withdraw-wait':
    case 'move-wait':
      return NO_VALUE;
    default:
      return null;
  }
}

/** Commits a job's failed attempt. If the quota rejects the write, retries with the error truncated to the exempt size. */
export async function failWithinQuota<T>(error: string, commit: (error: string) => Promise<T>): Promise<T> {
  try {
    return await commit(error);
  } catch (refusal) {
    if (!isQuotaError(refusal)) throw refusal;
    return commit(truncated(error));
  }
}

function truncated(text: string): string {
  const encoder = new TextEncoder();
  const characters = Array.from(text).slice(0, EXEMPT_JOB_VALUE_BYTES_MAX);
  while (encoder.encode(JSON.stringify(characters.join(''))).length > EXEMPT_JOB_VALUE_BYTES_MAX)
    characters.pop();
  return characters.join('');
}
