/**
 * The rules of job queues that depend on the cluster version, as they are today. A slot of an earlier version must be
 * applied exactly as its release did, because an archive replays it. earlier-versions/rules.ts overrides these rules for it.
 *
 * To read today's behavior, take every `rules.NAME` as true, and skip the folder `earlier-versions/`.
 */

export const CURRENT_RULES = {
  // Keys
  /** Malformed keys count as absent, and the keys of STRICT_KINDS are indexed (malformed-records.ts). */
  validatesKeys: true,
  /** When a job takes over an id, the dispatcher deletes the keys that the earlier job has left. */
  dispatcherReplacesJobs: true,
  /** A revision that deletes `running/ID` and `job/ID` of a job that has not completed deletes `running/ID` last. */
  deletesRunningKeyLast: true,

  // Dispatch
  /** A revision first records completions, and ends the attempts that no worker will end. */
  endsAttemptsFirst: true,
  /** Rule J1: jobs can belong to groups. */
  hasGroups: true,
  /** Jobs are dispatched in a revision with a bulk deletion too, unless that deletes keys of queues. */
  dispatchesWithBulkDeletions: true,
  /** The key of a worker that has lost a job is rewritten only if the worker is registered. */
  notifiesOnlyRegisteredWorkers: true,
  /** A job start leaves the rate limit's window by the wall clock too, so that the manual clock of a test can skip it. */
  limitsRateByWallClock: true,

  // Attempts
  /** Only the jobs that a lost worker had started lose an attempt, and the crash is recorded. */
  recordsCrashes: true,
  /** A job's `attempts` is read whatever the size and the layout of its record. */
  parsesAttempts: true,
  /** The retry of a failed job deletes its crash record. */
  retryForgetsCrashes: true,
  /** A job can return to its queue with a delay. */
  delaysRequeues: true,
  /** Rule J7: most jobs start before their start report is committed. */
  defersStartReports: true,
  /** Rule J8: the state machine fails a job that has lost its last attempt, and offers the failure to a worker. */
  decidesFinalFailure: true,
  /** Rule J9: other jobs overtake one that waits to run alone. */
  overtakesSuspects: true,
  /** The state machine ends attempts, suspensions and the retention of failed jobs at their deadlines. */
  enforcesDeadlines: true,
  /** A job's result or error is refused if its record would exceed the size of a value. */
  limitsOutcomeSize: true,
  /** Rule J12: a request to cancel can be final. */
  hasFinalCancellation: true,
  /** Rule J14: a request to cancel records who has asked. A final one also applies to a release, and to a job that has failed. */
  tracksCancelRequests: true,
  /** A worker's `keepMs` can extend the hour for which a job reserves its id by default. */
  extendsIdRetention: true,
  /** Rule J14: a retry leaves a request to cancel in force, and a failed job can be asked to cancel. */
  keepsCancelRequests: true,
  /** The failure of a child says that it is one, so that `retryAll()` skips it after its link is gone. */
  marksFailedChildren: true,
  /** Rule J21: a job that completes despite a request to cancel is retained, so that it can show the request. */
  retainsCanceledJobs: true,
  /** Rules J21 and H18: a release or a retry leaves a sign that the job has run, and a retry one that an attempt was cut off. */
  marksEarlierRuns: true,

  // Schedules
  /** Each run of a schedule is its own revision. */
  isolatesScheduleRuns: true,
  /** A schedule passes `group` and `maxBackoffMs` on to its jobs. */
  schedulesGroupedJobs: true,
  /** A schedule passes its named options, such as `jitter`, on to its jobs. */
  schedulesNamedOptions: true,
  /** A run that adds its job removes the field `skipped` from the schedule. */
  clearsSkipReason: true,
  /** The fields of a schedule that a run does not change keep their text. */
  keepsScheduleText: true,
  /** The leader can bring a schedule's next run forward after a wrong clock has postponed it. */
  hasScheduleRewind: true,

  // Workflows
  /** A waiting handler stays with its worker, and `resume/ID` leads the job back there. */
  tracksHandlers: true,
  /** A job that reaches a wait is no longer suspected of crashing workers. */
  suspensionClearsSuspicion: true,
  /** A job's signals and ended waits have one order, whatever their names. */
  ordersEvents: true,
  /** Rule H3: a wait can be withdrawn, and added again. */
  withdrawsWaits: true,
  /** Unread signals outlast the completion of their job, and pass to its successor. */
  keepsUnreadSignals: true,
  /** A child is refused if its ancestors hold all slots of its group. */
  refusesGroupDeadlocks: true,
  /** A child whose result could not be stored counts as failed for its parent. */
  reportsResultErrors: true,
  /** Rule J11: the times of a job's signals follow the log, and not the leader's clock. */
  hasJobClocks: true,
  /** The call records of a structured workflow do not count toward the limit on its waits. */
  hasCallRecords: true,
  /** Rule J15: a child that has ended stays linked to its parent. */
  retainsChildren: true,
  /** Rule H14: the key `resume/ID` of a postponed job does not mean that it has reached a suspension. */
  postponesJobs: true,
  /** Rule J19: the id and the idempotency keys of a child follow from its parent's call. */
  derivesChildIdentity: true,
  /** Rule J20: a signal-with-start delivers its signal, or fails its transaction. */
  signalsWithStart: true,
  /** Rule J22: a job with a compensation due is deleted only with `force`. */
  keepsDueCompensations: true,
  /** The number of a signal may have 16 digits, which the revisions of a restored cluster need. */
  hasLongSignalNumbers: true,
} as const;

export type QueueRules = { readonly [Rule in keyof typeof CURRENT_RULES]: boolean };

/** Holds the rules in effect, which change with the cluster version. */
export interface RulesHolder {
  readonly rules: QueueRules;
}
