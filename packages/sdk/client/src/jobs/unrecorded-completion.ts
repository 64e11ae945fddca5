/**
 * Recognizes a completion that has no record: one in the history of a release before 0.6.0, or in a transaction that
 * deletes the job's keys itself. Those delete `running/ID` before `job/ID`, whereas a cancellation deletes it afterward.
 */
import type { QueueKeys } from '@kvd/store-protocol';

export function wasCompletedWithoutRecord(keys: QueueKeys, deleted: readonly string[], id: string): boolean {
  const runningIndex = deleted.indexOf(keys.keyOf('running', id));
  return runningIndex >= 0 && runningIndex < deleted.indexOf(keys.keyOf('job', id));
}
