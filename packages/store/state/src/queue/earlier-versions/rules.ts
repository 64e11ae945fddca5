/**
 * The queue rules of older cluster versions. Each release is stated as its difference from the next one. A new rule
 * is switched off here for the last release that lacks it, and so for all before it.
 */
import { supports } from '@kvd/store-protocol';
import { CURRENT_RULES, type QueueRules } from '../queue-rules.js';

/** Release 0.11.0 lacks the capabilities of cluster version 14. */
const RULES_OF_0_11: QueueRules = {
  ...CURRENT_RULES,
  keepsDueCompensations: false,
  hasLongSignalNumbers: false,
};

/** Release 0.10.0 lacks the capabilities of cluster version 13. */
const RULES_OF_0_10: QueueRules = {
  ...RULES_OF_0_11,
  retainsCanceledJobs: false,
  marksEarlierRuns: false,
  derivesChildIdentity: false,
  signalsWithStart: false,
};

/** Release 0.9.0 lacks the capabilities of cluster version 12. */
const RULES_OF_0_9: QueueRules = {
  ...RULES_OF_0_10,
  extendsIdRetention: false,
  postponesJobs: false,
  keepsCancelRequests: false,
  marksFailedChildren: false,
};

/** Release 0.8.0 lacks the capabilities `tracked-cancellation` and `retained-children`. */
const RULES_OF_0_8: QueueRules = { ...RULES_OF_0_9, tracksCancelRequests: false, retainsChildren: false };

/** Release 0.7.0 lacks the capabilities `final-cancellation`, `schedule-rewind` and `call-records`. */
const RULES_OF_0_7: QueueRules = {
  ...RULES_OF_0_8,
  hasFinalCancellation: false,
  hasScheduleRewind: false,
  hasCallRecords: false,
};

/** Release 0.6.0 lacks the capability `log-ordered-signals`. */
const RULES_OF_0_6: QueueRules = { ...RULES_OF_0_7, hasJobClocks: false };

/** Release 0.5.0 lacks the capabilities `job-life-cycle` and `event-history`. Its workers decide what becomes of a job. */
const RULES_OF_0_5: QueueRules = {
  ...RULES_OF_0_6,
  deletesRunningKeyLast: false,
  endsAttemptsFirst: false,
  limitsRateByWallClock: false,
  parsesAttempts: false,
  defersStartReports: false,
  // The next worker fails a job that has no attempts left.
  decidesFinalFailure: false,
  // A job that has to run alone blocks its queue until a worker is idle.
  overtakesSuspects: false,
  enforcesDeadlines: false,
  limitsOutcomeSize: false,
  schedulesNamedOptions: false,
  tracksHandlers: false,
  suspensionClearsSuspicion: false,
  ordersEvents: false,
  withdrawsWaits: false,
  keepsUnreadSignals: false,
  refusesGroupDeadlocks: false,
  reportsResultErrors: false,
};

/** Release 0.4.0 lacks the capability `strict-queues`. It indexes malformed keys, and knows no steps, waits or groups. */
const RULES_OF_0_4: QueueRules = {
  ...RULES_OF_0_5,
  validatesKeys: false,
  dispatcherReplacesJobs: false,
  hasGroups: false,
  dispatchesWithBulkDeletions: false,
  notifiesOnlyRegisteredWorkers: false,
  recordsCrashes: false,
  retryForgetsCrashes: false,
  delaysRequeues: false,
  isolatesScheduleRuns: false,
  schedulesGroupedJobs: false,
  clearsSkipReason: false,
  // It parses the record and serializes it again, and all replicas must store the same bytes.
  keepsScheduleText: false,
};

export function queueRulesAt(clusterVersion: number): QueueRules {
  if (supports(clusterVersion, 'due-compensations')) return CURRENT_RULES;
  if (supports(clusterVersion, 'clean-cancellation')) return RULES_OF_0_11;
  if (supports(clusterVersion, 'extended-id-retention')) return RULES_OF_0_10;
  if (supports(clusterVersion, 'tracked-cancellation')) return RULES_OF_0_9;
  if (supports(clusterVersion, 'final-cancellation')) return RULES_OF_0_8;
  if (supports(clusterVersion, 'log-ordered-signals')) return RULES_OF_0_7;
  if (supports(clusterVersion, 'job-life-cycle')) return RULES_OF_0_6;
  if (supports(clusterVersion, 'strict-queues')) return RULES_OF_0_5;
  return RULES_OF_0_4;
}
