/** What the steps of the job dispatcher (job-dispatcher.ts) work on. */
import type { ClockReading } from '@kvd/store-service';
import type { EndedAttempt } from './job-events.js';
import type { QueueIndex } from './queue-index.js';
import type { RevisionDraft } from './revision-draft.js';

/** A revision that the dispatcher is completing. */
export interface OpenRevision {
  readonly draft: RevisionDraft;
  readonly now: ClockReading;
  /** Queues whose timers have fired. */
  readonly due: readonly QueueIndex[];
  readonly endedAttempts: readonly EndedAttempt[];
}
