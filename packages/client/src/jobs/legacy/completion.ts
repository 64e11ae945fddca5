/**
 * Recognizes a completion that has no record: one in a cluster without capability `job-life-cycle`, or by a worker that
 * deletes the job's keys itself. Those delete `running/ID` before `job/ID`, whereas a cancellation deletes it afterward.
 */
import type { QueueKeys } from '@kvd/protocol';
import type { HistoryRevision } from '../../reads.js';

export function wasCompletedWithoutRecord(
  keys: QueueKeys,
  events: HistoryRevision['events'],
  id: string,
): boolean {
  const deleted = events.filter(({ type }) => type === 'delete').map((event) => event.keyText());
  const runningIndex = deleted.indexOf(keys.keyOf('running', id));
  return runningIndex >= 0 && runningIndex < deleted.indexOf(keys.keyOf('job', id));
}
