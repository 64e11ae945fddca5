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
import type { JobTransition } from '../queue/queue-changes.js';
import { isQuotaError } from './quotas.js';

/** The size of an error or a result, as JSON, that a quota never refuses. */
export const EXEMPT_JOB_VALUE_BYTES_MAX = 512;

export function isExemptFromQuota(operations: readonly TxnOperation[]): boolean {
  return operations.every(
    (each) => each.type === 'move-job' && each.value.length <= EXEMPT_JOB_VALUE_BYTES_MAX,
  );
}

/**
 * Commits a job's failed attempt, whose error message is `transition.value`. If the quota rejects the write, retries
 * with the message truncated to the exempt size.
 */
export async function failWithinQuota<T>(
  transition: JobTransition,
  commit: (transition: JobTransition) => Promise<T>,
): Promise<T> {
  try {
    return await commit(transition);
  } catch (error) {
    const { value } = transition;
    if (!isQuotaError(error) || typeof value !== 'string') throw error;
    return commit({ ...transition, value: truncated(value) });
  }
}

function truncated(text: string): string {
  const encoder = new TextEncoder();
  const characters = Array.from(text).slice(0, EXEMPT_JOB_VALUE_BYTES_MAX);
  while (encoder.encode(JSON.stringify(characters.join(''))).length > EXEMPT_JOB_VALUE_BYTES_MAX)
    characters.pop();
  return characters.join('');
}
