/**
 * The parameter `if_unchanged_since`, with which a request applies only to the job or the schedule that its sender has
 * seen. The conditions are compares of the transaction that makes the change, so nothing can come in between.
 */
import {
  type Compare,
  type CompareNumber,
  isJobId,
  type QueueKeys,
  type Revision,
} from '@kvd/store-protocol';

/** An absent key passes, because its revisions count as 0. */
function notAfter(revision: Revision, key: string, target: CompareNumber = 'mod-revision'): Compare {
  return { key: Buffer.from(key), target, comparison: '<', number: revision + 1 };
}

/** The job has not ended since the revision, and no other job has taken its id. */
export function isSameJob(keys: QueueKeys, id: string, revision: Revision | undefined): Compare[] {
  if (revision === undefined || !isJobId(id)) return [];
  return [
    notAfter(revision, keys.keyOf('job', id)),
    notAfter(revision, keys.keyOf('done', id)),
    // This key is also modified when a worker reports the failure.
    notAfter(revision, keys.keyOf('failed', id), 'create-revision'),
  ];
}

/** The job has begun no other sleep or backoff since the revision. */
export function isSameDelay(keys: QueueKeys, id: string, revision: Revision | undefined): Compare[] {
  if (revision === undefined || !isJobId(id)) return [];
  return [
    notAfter(revision, keys.keyOf('suspended', id), 'create-revision'),
    notAfter(revision, keys.keyOf('tries', id)),
  ];
}

/** The schedule has not been declared again since the revision. Every declaration writes its data, and no run does. */
export function isSameSchedule(keys: QueueKeys, id: string, revision: Revision | undefined): Compare[] {
  return revision === undefined ? [] : [notAfter(revision, keys.keyOf('scheduled', id))];
}
