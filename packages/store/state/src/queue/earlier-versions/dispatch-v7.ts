/** The steps of a revision in releases 0.4.0 and 0.5.0, which record no completions and time no attempts. */
import type { ClockReading } from '@kvd/store-service';
import type { KeyRecordChange } from '../../kv/kv-record.js';
import type { LostAttempts } from '../lost-attempts.js';
import type { OpenRevision } from '../open-revision.js';
import type { QueueIndex } from '../queue-index.js';
import type { QueueRules } from '../queue-rules.js';
import type { RevisionDraft } from '../revision-draft.js';

/** What these releases need from the job dispatcher. */
interface DispatchSteps {
  readonly lostAttempts: LostAttempts;
  resolveWaits(revision: OpenRevision): void;
  runTimers(revision: OpenRevision): void;
  admitJobs(revision: OpenRevision): void;
  renewBudget(): void;
  dispatchWaitingJobs(draft: RevisionDraft, queue: QueueIndex, now: ClockReading): void;
}

export function advanceQueuesV7(
  dispatcher: DispatchSteps,
  revision: OpenRevision,
  rules: QueueRules,
): readonly KeyRecordChange[] {
  const { draft, due, now } = revision;
  dispatcher.resolveWaits(revision);
  dispatcher.runTimers(revision);
  // Release 0.4.0 dispatches with the budget that its timers have left.
  if (rules.hasGroups) {
    dispatcher.admitJobs(revision);
    dispatcher.renewBudget();
  }
  for (const queue of new Set([...draft.queues, ...due])) {
    dispatcher.lostAttempts.requeueJobsOfLostWorkers(draft, queue, now.wallMs);
    dispatcher.dispatchWaitingJobs(draft, queue, now);
  }
  return draft.allChanges;
}
