/**
 * The metrics of job queues (METRICS.md, "Job queues"). They differ from token to token, because they contain the
 * names of queues, so each scrape selects the queues for its token.
 *
 * Rule: a scrape has series for at most QUEUES_MAX queues, and its cost does not depend on the number of jobs.
 */
import {
  queuePermission,
  readPermission,
  type RequiredPermission,
  type Revision,
  type TokenId,
} from '@kvd/store-protocol';
import type { QueueStatistics } from '@kvd/state';
import { byName, defineMetrics, type Reading, withTimeout } from '@kvd/host';
import { RevisionTimes } from './revision-times.js';

export interface QueueMetricSources {
  readonly statistics: (nowMs: number) => readonly QueueStatistics[];
  readonly revision: () => Revision;
  /** The time of a revision or, if that has been compacted, of the next retained one. Null if there is none. */
  readonly timeOfRevision: (revision: Revision) => Promise<number | null>;
  /** The clock by which revisions are stamped and jobs become due. */
  readonly nowMs: () => number;
  readonly isAllowed: (permission: RequiredPermission, token: TokenId) => boolean;
}

const QUEUES_MAX = 100;
/** This many of the places go to the queues in which a job has failed most recently. */
const FAILING_QUEUES_MAX = 25;
/** A scrape waits no longer for the history, so that a stalled disk does not hide the other metrics. */
const HISTORY_TIMEOUT_MS = 2_000;
/** Shows the metrics of all queues to a token that may not read their jobs. No key is stored there. */
const ALL_QUEUES_PERMISSION = readPermission(Buffer.from('kvd/metrics/queues'));
const STATES = ['waiting', 'delayed', 'running', 'suspended', 'failed', 'canceled'] as const;

interface ReportedQueue extends QueueStatistics {
  readonly oldestWaitingSeconds: number;
}

/** What one scrape reports. */
interface ScrapedQueues {
  readonly queues: readonly ReportedQueue[];
  /** The number of queues without series, by the value of the label `reason`. */
  readonly omitted: Readonly<Record<'limit' | 'permission', number>>;
}

export const QUEUE_METRICS = defineMetrics<ScrapedQueues>([
  [
    'kvd_queue_jobs queue state',
    'Jobs of the queue in each state',
    byQueue(({ jobs }) => byName(STATES, (state) => jobs[state])),
  ],
  [
    'kvd_queue_oldest_waiting_seconds queue',
    'How long the oldest job that is ready to run has been ready, or 0 if there is none',
    byQueue((queue) => queue.oldestWaitingSeconds),
  ],
  ['kvd_queue_paused queue', '1 while the queue is paused', byQueue((queue) => queue.isPaused)],
  [
    'kvd_queue_completed_total queue',
    'Jobs that have completed',
    byQueue((queue) => queue.outcomes.completed),
  ],
  [
    'kvd_queue_failed_total queue',
    'Jobs that have failed and need a person, including canceled ones whose compensation has failed or was skipped',
    byQueue((queue) => queue.outcomes.failed),
  ],
  [
    'kvd_queue_canceled_total queue',
    'Jobs that have ended with a clean cancellation',
    byQueue((queue) => queue.outcomes.canceled),
  ],
  [
    'kvd_queue_failed_attempts_total queue',
    'Attempts that workers have reported as failed, including the last attempts of failed jobs',
    byQueue((queue) => queue.outcomes.failedAttempts),
  ],
  [
    'kvd_queue_postponed_total queue',
    'How often a worker has postponed a job, because its code could not replay the history',
    byQueue((queue) => queue.outcomes.postponed),
  ],
  [
    'kvd_queues_omitted reason',
    `Queues without series, because of the limit of ${QUEUES_MAX} queues or because the token lacks permission`,
    ({ omitted }) => omitted,
  ],
]);

function byQueue(read: (queue: ReportedQueue) => Reading): (scraped: ScrapedQueues) => Reading {
  return ({ queues }) => Object.fromEntries(queues.map((queue) => [queue.name, read(queue)]));
}

export class QueueMetrics {
  readonly #times: RevisionTimes;

  constructor(private readonly sources: QueueMetricSources) {
    this.#times = new RevisionTimes(sources.timeOfRevision);
  }

  async scrape(token: TokenId): Promise<ScrapedQueues> {
    const { sources } = this;
    const nowMs = sources.nowMs();
    const all = sources.statistics(nowMs);
    const visible = sources.isAllowed(ALL_QUEUES_PERMISSION, token)
      ? all
      : all.filter(({ name }) => sources.isAllowed(queuePermission('read', name), token));
    const selected = selectQueues(visible);

    // Read before the wait below, during which the state may change or be closed.
    const addedMs = new Map(selected.map((queue) => [queue, queue.oldestReadyMs()]));
    this.#times.mark(sources.revision(), nowMs, new Set(readyRevisionsOf(all)));
    await withTimeout(HISTORY_TIMEOUT_MS, this.#times.lookUp(readyRevisionsOf(selected)));
    const reported = selected.map((queue): ReportedQueue => {
      const readyMs =
        queue.oldestReady === null ? nowMs : (addedMs.get(queue) ?? this.#times.estimate(queue.oldestReady));
      const sinceMs = Math.min(nowMs, readyMs, queue.overdueSinceMs ?? nowMs);
      return { ...queue, oldestWaitingSeconds: Math.round(nowMs - sinceMs) / 1e3 };
    });
    const omitted = { limit: visible.length - selected.length, permission: all.length - visible.length };
    return { queues: reported, omitted };
  }
}

function readyRevisionsOf(queues: readonly QueueStatistics[]): Revision[] {
  return queues.flatMap(({ oldestReady }) => oldestReady ?? []);
}

/** Chooses the queues that an alert could be about: those with recent failures, and those that have waited longest. */
function selectQueues(queues: readonly QueueStatistics[]): readonly QueueStatistics[] {
  if (queues.length <= QUEUES_MAX) return queues;
  const failing = queues.filter(({ outcomes }) => outcomes.lastFailure > 0);
  failing.sort((a, b) => b.outcomes.lastFailure - a.outcomes.lastFailure);
  const selected = new Set(failing.slice(0, FAILING_QUEUES_MAX));
  // The sort is stable, so idle queues stay in name order, and the same ones are chosen at every scrape.
  for (const queue of queues.toSorted((a, b) => waitingRank(a) - waitingRank(b) || jobsIn(b) - jobsIn(a))) {
    if (selected.size === QUEUES_MAX) break;
    selected.add(queue);
  }
  return [...selected];
}

/** Lower for a queue that has waited longer. Revisions are in the order of their times, so no time is looked up. */
function waitingRank({ isPaused, oldestReady, overdueSinceMs }: QueueStatistics): number {
  const notWaiting = Number.MAX_SAFE_INTEGER;
  if (isPaused) return notWaiting;
  return oldestReady ?? (overdueSinceMs === null ? notWaiting : notWaiting - 1);
}

function jobsIn({ jobs }: QueueStatistics): number {
  return jobs.waiting + jobs.delayed + jobs.running + jobs.suspended + jobs.failed;
}
